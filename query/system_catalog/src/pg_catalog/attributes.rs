//! Columns and their defaults in `pg_catalog`.

use std::sync::LazyLock;

use arrow::{array::RecordBatch, compute::concat_batches};
use hypertide_meta::{Image, catalog::Relation};
use hypertide_proto::wire::meta::StatusReply;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};

use super::{data::TypeDetails, definitions::default_tree, indexes::index_columns, oid};
use crate::{
    columns::{ColumnDescription, older_value},
    indexes::RelationIndex,
    row_source::{RowSource, SystemTableContext},
    table_ddl::storage_clauses::option_array,
    typed_row::{TypedColumn, TypedRow as _, typed_row},
    user_types::{attribute_type, composite_types},
};

/// Names and types of the system columns, which have the numbers from -1 down.
const SYSTEM_COLUMNS: [(&str, &str); 6] = [
    ("ctid", "tid"),
    ("xmin", "xid"),
    ("cmin", "cid"),
    ("xmax", "xid"),
    ("cmax", "cid"),
    ("tableoid", "oid"),
];

typed_row! {
    /// Row of `pg_attribute`.
    pub(crate) struct AttributeRow {
        attrelid: Oid,
        attname: Name,
        atttypid: Oid,
        attlen: Int2,
        attnum: Int2,
        attndims: Int4,
        atttypmod: Int4,
        attnotnull: Bool,
        atthasdef: Bool,
        attidentity: Char,
        attgenerated: Char,
        attisdropped: Bool = false,
        attislocal: Bool = true,
        attinhcount: Int4 = 0,
        attcollation: Oid,
        attstorage: Char,
        attcompression: Char,
        attstattarget: Int4,
        attacl: Option<AclArray> = None,
        attoptions: Option<TextArray>,
        attfdwoptions: Option<TextArray> = None,
        attcacheoff: Int4 = -1,
        attbyval: Bool,
        attalign: Char,
        atthasmissing: Bool,
        attmissingval: Option<TextArray>,
    }
}

/// The rows of `pg_attribute`. Most belong to system tables, and are computed once.
pub(crate) struct AttributeSource;

impl RowSource for AttributeSource {
    fn columns(&self) -> &'static [TypedColumn] {
        AttributeRow::COLUMNS
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        static OF_SYSTEM: LazyLock<Result<RecordBatch, Error>> =
            LazyLock::new(|| AttributeRow::batch(&attributes_of_system()));
        let own = AttributeRow::batch(&attributes_of_users(context))?;
        Ok(concat_batches(own.schema_ref(), [&own, &OF_SYSTEM.clone()?])?)
    }
}

fn attributes_of_users(context: &SystemTableContext<'_>) -> Vec<AttributeRow> {
    let image: &Image = context.snapshot.defining();
    let session = (context.session)();
    let mut rows: Vec<_> = image
        .catalog
        .relations()
        .flat_map(|relation| relation_attributes(image, relation))
        .collect();
    for index in RelationIndex::all(&image.catalog) {
        for (number, (name, pg_type)) in (1_i64..).zip(index_columns(&session, &index)) {
            let column = ColumnDescription::plain(&name, pg_type);
            rows.push(attribute(oid::of_index(&index), number, &column));
        }
    }
    for own in composite_types(&image.catalog) {
        for (number, field) in (1_i64..).zip(own.attributes()) {
            let column =
                ColumnDescription::plain(&field.name, PgType::of_column(field.column_type));
            let PgType { oid, modifier } = attribute_type(field);
            rows.push(AttributeRow {
                atttypid: oid.into(),
                atttypmod: modifier.into(),
                ..attribute(oid::of_relation(own.id), number, &column)
            });
        }
    }
    let stored = image.catalog.relations().filter(|own| !matches!(own, Relation::View(_)));
    rows.extend(stored.flat_map(|own| system_attributes(oid::of_relation(own.id()))));
    rows
}

fn attributes_of_system() -> Vec<AttributeRow> {
    let mut rows = Vec::new();
    for (oid, table) in oid::system_tables() {
        for (number, column) in (1_i64..).zip(table.describe_columns()) {
            rows.push(attribute(oid, number, &column));
        }
        if !table.is_view() {
            rows.extend(system_attributes(oid));
        }
    }
    rows
}

fn system_attributes(relation: i64) -> impl Iterator<Item = AttributeRow> {
    (1_i64..).zip(SYSTEM_COLUMNS).map(move |(number, (name, type_name))| {
        let entry = catalog().type_named(type_name).expect("the type is built in");
        let column = ColumnDescription::plain(name, PgType::of(entry.oid));
        AttributeRow { attnotnull: true, attstattarget: 0, ..attribute(relation, -number, &column) }
    })
}

fn relation_attributes(image: &Image, relation: Relation<'_>) -> Vec<AttributeRow> {
    let columns = (1..).zip(ColumnDescription::all(relation));
    let mut rows: Vec<_> = columns
        .map(|(number, column)| attribute(oid::of_relation(relation.id()), number, &column))
        .collect();
    let hints = &image.catalog.storage_hints(relation.id()).columns;
    let letter = |word: &String| if word == "extended" { Some('x') } else { word.chars().next() };
    for (row, column) in rows.iter_mut().zip(relation.columns()) {
        row.attcollation =
            super::user_types::domain_collation(image, row.atttypid, row.attcollation);
        let stored =
            image.catalog.table(relation.id()).and_then(|table| table.columns.column(&column.name));
        row.attmissingval =
            stored.and_then(|column| older_value(image, column)).map(|text| vec![text]);
        row.atthasmissing = row.attmissingval.is_some();
        if let Some(hints) = hints.get(&column.stored) {
            row.attstattarget = hints.statistics_target.map_or(row.attstattarget, i64::from);
            row.attstorage = hints.storage.as_ref().and_then(letter).unwrap_or(row.attstorage);
            row.attcompression =
                hints.compression.as_ref().and_then(letter).unwrap_or(row.attcompression);
            row.attcollation =
                super::data::column_collation(hints.collation.as_deref(), row.attcollation);
            row.attoptions = option_array(&hints.parameters);
        }
    }
    rows
}

/// Returns every column with the OID of its relation and its number there.
fn numbered_columns(image: &Image) -> impl Iterator<Item = (i64, i64, ColumnDescription<'_>)> {
    image.catalog.relations().flat_map(|relation| {
        let oid = oid::of_relation(relation.id());
        (1..)
            .zip(ColumnDescription::all(relation))
            .map(move |(number, column)| (oid, number, column))
    })
}

fn attribute(relation: i64, number: i64, column: &ColumnDescription<'_>) -> AttributeRow {
    let PgType { oid, modifier } = column.declared_type();
    let entry = catalog().type_entry(column.pg_type.oid);
    let is_generated = column.generation_expression.is_some();
    let details = TypeDetails::of(column.pg_type);
    AttributeRow {
        attrelid: relation,
        attname: column.name.into(),
        atttypid: oid.into(),
        attlen: entry.map_or(-1, |entry| entry.length.into()),
        attnum: number,
        attcollation: details.collation,
        attstorage: details.storage,
        attcompression: '\0',
        attstattarget: -1,
        attoptions: None,
        atthasmissing: false,
        attmissingval: None,
        attalign: details.alignment,
        attbyval: entry.is_some_and(|entry| matches!(entry.length, 1 | 2 | 4 | 8)),
        attndims: catalog().type_entry(oid).is_some_and(|entry| entry.category == 'A').into(),
        atttypmod: modifier.into(),
        attnotnull: !column.nullable,
        atthasdef: column.default.is_some() || is_generated,
        attidentity: column.identity_always.map_or('\0', |always| if always { 'a' } else { 'd' }),
        attgenerated: if is_generated { 's' } else { '\0' },
    }
}

typed_row! {
    /// Row of `pg_attrdef`.
    pub(crate) struct ColumnDefaultRow {
        oid: Oid,
        adrelid: Oid,
        adnum: Int2,
        adbin: NodeTree,
    }
}

pub(crate) fn defaults(image: &Image) -> Vec<ColumnDefaultRow> {
    let rows = numbered_columns(image).filter_map(|(oid, adnum, column)| {
        let adbin = default_tree(&column.default.or(column.generation_expression)?, column.pg_type);
        Some(ColumnDefaultRow { oid: oid::of_default(oid, adnum), adrelid: oid, adnum, adbin })
    });
    rows.collect()
}
