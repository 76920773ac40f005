//! `hypertide.definitions`, `hypertide.other_definitions` and `hypertide.parts`: the statements that recreate tables, views
//! and sequences, and conditions to export a table in parts.

use hypertide_meta::Image;

use crate::system_catalog::{
    relation_ddl::{
        self,
        materialized::{saved_rows, saved_table},
    },
    table_ddl,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Rows of `hypertide.definitions`: the statements that recreate each table, in order.
    pub(crate) struct TableDefinitionRow {
        table_schema: Text,
        table_name: Text,
        /// Never reused for another table.
        table_id: Int8,
        position: Int4,
        statement: Text,
        /// True if the statement must run after the rows are restored, because it compresses them or
        /// could drop them.
        after_data: Bool,
    }
}

pub(crate) fn definitions(image: &Image) -> Vec<TableDefinitionRow> {
    let mut rows = Vec::new();
    for table in image.catalog.tables() {
        let table = &saved_table(&image.catalog, table);
        for (at, definition) in table_ddl::definitions(image, table).into_iter().enumerate() {
            rows.push(TableDefinitionRow {
                table_schema: table.schema.clone(),
                table_name: table.name.clone(),
                table_id: signed(table.id.0),
                position: signed(at + 1),
                statement: definition.statement,
                after_data: definition.after_data,
            });
        }
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.other_definitions`: the statements that recreate the views, and the sequences that belong to no table.
    pub(crate) struct OtherDefinitionRow {
        position: Int4,
        statement: Text,
    }
}

pub(crate) fn other_definitions(image: &Image) -> Vec<OtherDefinitionRow> {
    let mut rows = Vec::new();
    for (at, statement) in relation_ddl::other_definitions(&image.catalog).into_iter().enumerate() {
        rows.push(OtherDefinitionRow { position: signed(at + 1), statement });
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.parts`: for each table, conditions such that every row satisfies exactly one, oldest rows first.
    pub(crate) struct TablePartRow {
        table_schema: Text,
        table_name: Text,
        position: Int4,
        condition: Text,
        /// For a materialized view, the item of FROM to read in its place.
        rows_from: Option<Text>,
    }
}

pub(crate) fn parts(image: &Image) -> Vec<TablePartRow> {
    let mut rows = Vec::new();
    for table in image.catalog.tables() {
        let rows_from = saved_rows(&image.catalog, table);
        let table = &saved_table(&image.catalog, table);
        for (at, condition) in table_ddl::parts(image, table).into_iter().enumerate() {
            rows.push(TablePartRow {
                table_schema: table.schema.clone(),
                table_name: table.name.clone(),
                position: signed(at + 1),
                condition,
                rows_from: rows_from.clone(),
            });
        }
    }
    rows
}
