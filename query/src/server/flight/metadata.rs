//! Metadata for clients: catalogs, schemas, tables and properties of the server.

use std::{
    collections::BTreeSet,
    iter::repeat_n,
    sync::{Arc, LazyLock},
};

use arrow::{
    array::{ArrayRef, Int32Array, RecordBatch, StringArray, UInt8Array},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use arrow_flight::sql::{
    CommandGetCatalogs, CommandGetDbSchemas, CommandGetPrimaryKeys, CommandGetSqlInfo,
    CommandGetTableTypes, CommandGetTables, SqlInfo, SqlNullOrdering, SqlSupportedCaseSensitivity,
    SqlSupportedTransaction,
    metadata::{SqlInfoData, SqlInfoDataBuilder},
};
use hypertide_meta::{
    Image,
    catalog::{ReferentialAction, Table, TableLink},
};
use hypertide_runtime::{Error, SqlState};
use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};

use super::sent_columns::SentColumns;

/// Table types.
const TABLE: &str = "TABLE";
const VIEW: &str = "VIEW";
/// Schemas that always exist.
const SCHEMAS: [&str; 4] =
    ["information_schema", "pg_catalog", "public", "timescaledb_information"];

/// Properties of the server.
static SQL_INFO: LazyLock<SqlInfoData> = LazyLock::new(|| {
    let mut facts = SqlInfoDataBuilder::new();
    facts.append(SqlInfo::FlightSqlServerName, "Hypertide");
    facts.append(SqlInfo::FlightSqlServerVersion, env!("CARGO_PKG_VERSION"));
    facts.append(SqlInfo::FlightSqlServerArrowVersion, arrow::ARROW_VERSION);
    facts.append(SqlInfo::FlightSqlServerReadOnly, false);
    facts.append(SqlInfo::FlightSqlServerSql, true);
    facts.append(SqlInfo::FlightSqlServerSubstrait, false);
    facts.append(SqlInfo::FlightSqlServerTransaction, SqlSupportedTransaction::Transaction as i32);
    facts.append(SqlInfo::FlightSqlServerCancel, false);
    facts.append(SqlInfo::FlightSqlServerBulkIngestion, true);
    facts.append(SqlInfo::FlightSqlServerIngestTransactionsSupported, true);
    facts.append(SqlInfo::SqlDdlCatalog, false);
    facts.append(SqlInfo::SqlDdlTable, true);
    facts.append(
        SqlInfo::SqlIdentifierCase,
        SqlSupportedCaseSensitivity::SqlCaseSensitivityLowercase as i32,
    );
    facts.append(SqlInfo::SqlIdentifierQuoteChar, "\"");
    facts.append(
        SqlInfo::SqlQuotedIdentifierCase,
        SqlSupportedCaseSensitivity::SqlCaseSensitivityCaseInsensitive as i32,
    );
    facts.append(SqlInfo::SqlAllTablesAreSelectable, true);
    facts.append(SqlInfo::SqlNullOrdering, SqlNullOrdering::SqlNullsSortedHigh as i32);
    facts.build().expect("the facts have the types that their union has")
});

fn metadata(error: impl std::fmt::Display) -> Error {
    Error::new(SqlState("XX000"), format!("metadata: {error}"))
}

/// Returns the schema of a response with server properties.
pub(super) fn sql_info_schema() -> SchemaRef {
    SqlInfoDataBuilder::schema().clone().into()
}

/// Returns the requested properties of the server, or all of them if none are named.
pub(super) fn sql_info(query: CommandGetSqlInfo) -> Result<RecordBatch, Error> {
    query.into_builder(&SQL_INFO).build().map_err(metadata)
}

/// Returns the only catalog that a session can read: its database.
pub(super) fn catalogs(query: CommandGetCatalogs, image: &Image) -> Result<RecordBatch, Error> {
    let mut catalogs = query.into_builder();
    catalogs.append(image.catalog.database_name());
    catalogs.build().map_err(metadata)
}

/// Returns the schemas that match the query.
pub(super) fn schemas(query: CommandGetDbSchemas, image: &Image) -> Result<RecordBatch, Error> {
    let tables = image.catalog.relations().map(|relation| relation.schema());
    let names: BTreeSet<&str> = SCHEMAS.into_iter().chain(tables).collect();
    let mut schemas = query.into_builder();
    for name in names {
        schemas.append(image.catalog.database_name(), name);
    }
    schemas.build().map_err(metadata)
}

/// Returns the tables and views that match the query.
pub(super) fn tables(query: CommandGetTables, image: &Image) -> Result<RecordBatch, Error> {
    let mut tables = query.into_builder();
    for table in image.catalog.tables() {
        let schema = SentColumns::new(&table.columns.to_arrow()).schema();
        let (place, name) = (&table.schema, &table.name);
        let kind = if table.materialized.is_some() { VIEW } else { TABLE };
        tables
            .append(image.catalog.database_name(), place, name, kind, &schema)
            .map_err(metadata)?;
    }
    for view in image.catalog.views() {
        let fields = view.query.columns.iter().map(|column| {
            let pg_type = PgType::of(column.type_oid).with_modifier(column.type_modifier);
            pg_type.field(&column.name, catalog().arrow_type(pg_type))
        });
        let schema = SentColumns::new(&Schema::new(fields.collect::<Vec<_>>())).schema();
        tables
            .append(
                image.catalog.database_name(),
                &view.header.schema,
                &view.header.name,
                VIEW,
                &schema,
            )
            .map_err(metadata)?;
    }
    tables.build().map_err(metadata)
}

/// Returns the table types.
pub(super) fn table_types(query: CommandGetTableTypes) -> Result<RecordBatch, Error> {
    let mut types = query.into_builder();
    types.append(TABLE);
    types.append(VIEW);
    types.build().map_err(metadata)
}

/// Returns the columns of a table's primary key.
pub(super) fn primary_keys(
    query: &CommandGetPrimaryKeys,
    image: &Image,
) -> Result<RecordBatch, Error> {
    let tables = image
        .catalog
        .tables()
        .filter(|table| is_named(image, table, &query.catalog, &query.db_schema, &query.table));
    let mut rows = Vec::new();
    for table in tables {
        for key in table.columns.keys.iter().filter(|key| key.primary) {
            for (number, position) in (1..).zip(table.columns.key_positions(key)) {
                let column = table.columns.columns.get(position).expect("a key names columns");
                rows.push((&table.schema, number, &column.name, &key.name));
            }
        }
    }
    rows.sort_unstable();
    let columns: Vec<ArrayRef> = vec![
        Arc::new(StringArray::from_iter_values(repeat_n(
            image.catalog.database_name(),
            rows.len(),
        ))),
        Arc::new(StringArray::from_iter_values(rows.iter().map(|(schema, ..)| schema))),
        Arc::new(StringArray::from_iter_values(repeat_n(&query.table, rows.len()))),
        Arc::new(StringArray::from_iter_values(rows.iter().map(|(.., column, _)| column))),
        Arc::new(Int32Array::from_iter_values(rows.iter().map(|(_, number, ..)| *number))),
        Arc::new(StringArray::from_iter_values(rows.iter().map(|(.., key)| key))),
    ];
    RecordBatch::try_new(primary_keys_schema(), columns).map_err(metadata)
}

/// Returns the schema of a list of primary keys.
pub(super) fn primary_keys_schema() -> SchemaRef {
    let text = |name: &str| Field::new(name, DataType::Utf8, true);
    let fields = vec![
        text("catalog_name"),
        text("db_schema_name"),
        Field::new("table_name", DataType::Utf8, false),
        Field::new("column_name", DataType::Utf8, false),
        Field::new("key_sequence", DataType::Int32, false),
        text("key_name"),
    ];
    SchemaRef::new(Schema::new(fields))
}

/// Returns true if a request names this table.
pub(super) fn is_named(
    image: &Image,
    table: &Table,
    catalog: &Option<String>,
    schema: &Option<String>,
    name: &str,
) -> bool {
    table.name == name
        && schema.as_ref().is_none_or(|schema| *schema == table.schema)
        && catalog.as_ref().is_none_or(|catalog| catalog == image.catalog.database_name())
}

/// Returns the columns of the wanted foreign keys.
pub(super) fn foreign_keys(
    image: &Image,
    is_wanted: &dyn Fn(&TableLink<'_>) -> bool,
) -> Result<RecordBatch, Error> {
    let mut links: Vec<_> = image.catalog.foreign_keys().filter(is_wanted).collect();
    links.sort_by_key(|&TableLink { child, key, parent }| {
        [&parent.schema, &parent.name, &child.schema, &child.name, &key.name]
    });
    let rule = |action| match action {
        ReferentialAction::Cascade => 0,
        ReferentialAction::Restrict => 1,
        ReferentialAction::SetNull => 2,
        ReferentialAction::NoAction => 3,
        ReferentialAction::SetDefault => 4,
    };
    let text = |text: &str| -> ArrayRef { Arc::new(StringArray::from(vec![text])) };
    let schema = foreign_keys_schema();
    let mut rows = Vec::new();
    for link in links {
        for (number, (referenced, own)) in
            (1..).zip(link.parent_columns().into_iter().zip(link.child_columns()))
        {
            let mut row: Vec<ArrayRef> = Vec::new();
            for (table, column) in [(link.parent, referenced), (link.child, own)] {
                row.extend(
                    [image.catalog.database_name(), &table.schema, &table.name, &column.name]
                        .map(text),
                );
            }
            row.push(Arc::new(Int32Array::from_value(number, 1)));
            row.extend([text(&link.key.name), text(&link.unique_key().name)]);
            for action in [link.key.on_update, link.key.on_delete] {
                row.push(Arc::new(UInt8Array::from_value(rule(action), 1)));
            }
            rows.push(RecordBatch::try_new(Arc::clone(&schema), row).map_err(metadata)?);
        }
    }
    arrow::compute::concat_batches(&schema, &rows).map_err(metadata)
}

/// Returns the schema of a list of foreign keys.
pub(super) fn foreign_keys_schema() -> SchemaRef {
    let text = |name: &str, nullable| Field::new(name, DataType::Utf8, nullable);
    let mut fields = Vec::new();
    for side in ["pk", "fk"] {
        fields.push(text(&format!("{side}_catalog_name"), true));
        fields.push(text(&format!("{side}_db_schema_name"), true));
        fields.push(text(&format!("{side}_table_name"), false));
        fields.push(text(&format!("{side}_column_name"), false));
    }
    fields.push(Field::new("key_sequence", DataType::Int32, false));
    fields.push(text("fk_key_name", true));
    fields.push(text("pk_key_name", true));
    fields.push(Field::new("update_rule", DataType::UInt8, false));
    fields.push(Field::new("delete_rule", DataType::UInt8, false));
    SchemaRef::new(Schema::new(fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_found_by_number() {
        let all = sql_info(CommandGetSqlInfo { info: Vec::new() }).unwrap();
        assert!(all.num_rows() > 10);
        let one = CommandGetSqlInfo { info: vec![SqlInfo::FlightSqlServerName as u32] };
        assert_eq!(sql_info(one).unwrap().num_rows(), 1);
    }

    #[test]
    fn there_is_one_catalog_and_two_kinds_of_tables() {
        assert_eq!(
            catalogs(CommandGetCatalogs {}, &Image { applied: 0, catalog: Default::default() })
                .unwrap()
                .num_rows(),
            1
        );
        assert_eq!(table_types(CommandGetTableTypes {}).unwrap().num_rows(), 2);
        assert_eq!(primary_keys_schema().fields().len(), 6);
        assert_eq!(foreign_keys_schema().fields().len(), 13);
    }
}
