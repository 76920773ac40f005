//! `information_schema.columns`.

use hypertide_meta::{
    Image,
    catalog::{Relation, SequenceOptions},
};
use hypertide_sql::pg_types::{catalog::format_type, pg_type::PgType};

use super::{
    domains::{domain_of, underlying_type},
    sizes, standard_tables, tables_and_views,
    types::TypeNames,
    yes_or_no,
};
use crate::{
    columns::ColumnDescription,
    pg_catalog::{
        definitions::{DefinitionSource, default_tree},
        oid,
    },
    row_source::SystemTableContext,
    typed_row::typed_row,
};

/// Greatest size of a character in UTF-8.
const CHARACTER_BYTES_MAX: i64 = 4;
/// The size that PostgreSQL reports for texts without a declared length.
const TEXT_BYTES_MAX: i64 = 1 << 30;

typed_row! {
    /// Row of `information_schema.columns`.
    pub(crate) struct ColumnInformationRow {
        table_schema: Text,
        table_name: Text,
        column_name: Text,
        ordinal_position: Int4,
        column_default: Option<Definition>,
        is_nullable: Text,
        data_type: Text,
        character_maximum_length: Option<Int4>,
        character_octet_length: Option<Int4>,
        numeric_precision: Option<Int4>,
        numeric_precision_radix: Option<Int4>,
        numeric_scale: Option<Int4>,
        datetime_precision: Option<Int4>,
        interval_type: Option<Text>,
        domain_schema: Option<Text>,
        domain_name: Option<Text>,
        udt_schema: Text,
        udt_name: Text,
        collation_schema: Option<Text>,
        collation_name: Option<Text>,
        dtd_identifier: Text,
        is_self_referencing: Text = "NO".into(),
        is_identity: Text,
        identity_generation: Option<Text>,
        identity_start: Option<Text>,
        identity_increment: Option<Text>,
        identity_maximum: Option<Text>,
        identity_minimum: Option<Text>,
        identity_cycle: Text,
        is_generated: Text,
        generation_expression: Option<Definition>,
        is_updatable: Text,
    }
}

/// The relation of a column.
struct ColumnOwner<'a> {
    schema: &'a str,
    name: &'a str,
    oid: i64,
    is_updatable: bool,
}

pub(crate) fn columns(context: &SystemTableContext<'_>) -> Vec<ColumnInformationRow> {
    let image = context.snapshot.defining();
    let mut rows = Vec::new();
    for relation in tables_and_views(context) {
        let owner = ColumnOwner {
            schema: relation.schema(),
            name: relation.name(),
            oid: oid::of_relation(relation.id()),
            is_updatable: matches!(relation, Relation::Table(_)),
        };
        let hints = &image.catalog.storage_hints(relation.id()).columns;
        let described = ColumnDescription::all(relation).into_iter().zip(relation.columns());
        for (number, (column, named)) in (1..).zip(described) {
            let identity =
                column.identity_always.and_then(|_| find_sequence(image, relation, column.name));
            let mut row = column_row(image, &owner, number, column, identity);
            row.collation_name = hints
                .get(&named.stored)
                .and_then(|own| own.collation.clone())
                .or(row.collation_name);
            row.collation_schema = row.collation_name.as_ref().map(|_| "pg_catalog".to_owned());
            rows.push(row);
        }
    }
    for table in standard_tables() {
        let owner = ColumnOwner {
            schema: table.schema,
            name: table.name,
            oid: table.oid,
            is_updatable: false,
        };
        rows.extend(
            (1..)
                .zip(table.describe_columns())
                .map(|(number, column)| column_row(image, &owner, number, column, None)),
        );
    }
    rows
}

/// Returns the row of a column that has nothing but this type.
pub(super) fn describe_type(image: &Image, declared: PgType) -> ColumnInformationRow {
    let owner = ColumnOwner { schema: "", name: "", oid: 0, is_updatable: false };
    column_row(image, &owner, 1, ColumnDescription::plain("", declared), None)
}

fn find_sequence<'a>(
    image: &'a Image,
    relation: Relation<'_>,
    name: &str,
) -> Option<&'a SequenceOptions> {
    let column = relation.columns().into_iter().find(|column| column.name == name)?;
    let mut owned = image.catalog.owned_sequences(relation.id());
    owned.find(|(_, owner)| owner.stored == column.stored).map(|(sequence, _)| &sequence.options)
}

fn column_row(
    image: &Image,
    owner: &ColumnOwner<'_>,
    number: i64,
    column: ColumnDescription<'_>,
    identity: Option<&SequenceOptions>,
) -> ColumnInformationRow {
    let domain = domain_of(image, &column);
    let pg_type = underlying_type(image, &column);
    let [length, precision, scale, fraction] = sizes(pg_type);
    let TypeNames { data_type, udt_schema, udt_name } = TypeNames::of(image, pg_type);
    let plain = PgType::of(pg_type.oid);
    let is_text = matches!(plain, PgType::TEXT | PgType::VARCHAR | PgType::BPCHAR);
    let interval = (plain == PgType::INTERVAL).then(|| format_type(pg_type));
    ColumnInformationRow {
        table_schema: owner.schema.into(),
        table_name: owner.name.into(),
        column_name: column.name.into(),
        ordinal_position: number,
        column_default: column
            .default
            .map(|text| DefinitionSource::of_default(&text, column.pg_type)),
        is_nullable: yes_or_no(column.nullable && domain.is_none_or(|(_, own)| !own.is_not_null)),
        domain_schema: domain.map(|(own, _)| own.header.schema.clone()),
        domain_name: domain.map(|(own, _)| own.header.name.clone()),
        data_type,
        character_maximum_length: length,
        character_octet_length: is_text
            .then(|| length.map_or(TEXT_BYTES_MAX, |length| length * CHARACTER_BYTES_MAX)),
        numeric_precision: precision,
        numeric_precision_radix: if plain == PgType::NUMERIC {
            Some(10)
        } else {
            precision.and(Some(2))
        },
        numeric_scale: scale,
        datetime_precision: fraction,
        interval_type: interval
            .and_then(|name| Some(name.strip_prefix("interval ")?.to_ascii_uppercase())),
        udt_schema,
        udt_name,
        collation_schema: None,
        collation_name: domain.and_then(|(_, own)| own.collation.clone()),
        dtd_identifier: number.to_string(),
        is_identity: yes_or_no(column.identity_always.is_some()),
        identity_generation: column
            .identity_always
            .map(|always| if always { "ALWAYS" } else { "BY DEFAULT" }.into()),
        identity_start: identity.map(|options| options.start.to_string()),
        identity_increment: identity.map(|options| options.increment.to_string()),
        identity_maximum: identity.map(|options| options.max.to_string()),
        identity_minimum: identity.map(|options| options.min.to_string()),
        identity_cycle: yes_or_no(identity.is_some_and(|options| options.cycle)),
        is_generated: if column.generation_expression.is_some() { "ALWAYS" } else { "NEVER" }
            .into(),
        generation_expression: column.generation_expression.map(|text| {
            DefinitionSource::Expression(default_tree(&text, column.pg_type), owner.oid)
        }),
        is_updatable: yes_or_no(owner.is_updatable),
    }
}
