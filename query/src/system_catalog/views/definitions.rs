//! `hypertide.definitions`, `hypertide.other_definitions` and `hypertide.parts`: the statements that recreate tables, views
//! and sequences, and conditions to export a table in parts.

use hypertide_meta::Image;

use super::rows::{
    Kind::{BigInt, Bool, Int, Text},
    Rows,
};
use crate::system_catalog::{relation_ddl, table_ddl};

/// `hypertide.definitions`: the statements that recreate each table, in order.
pub(super) fn definitions(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("table_schema", Text),
        ("table_name", Text),
        // Never reused for another table.
        ("table_id", BigInt),
        ("position", Int),
        ("statement", Text),
        // True if the statement must run after the rows are restored, because it compresses them or
        // could drop them.
        ("after_data", Bool),
    ]);
    for table in image.catalog.tables() {
        for (at, definition) in table_ddl::definitions(image, table).into_iter().enumerate() {
            rows.push([
                table.schema.as_str().into(),
                table.name.as_str().into(),
                table.id.0.into(),
                (at + 1).into(),
                definition.statement.into(),
                definition.after_data.into(),
            ]);
        }
    }
    rows
}

/// `hypertide.other_definitions`: the statements that recreate the views, and the sequences that belong to no table.
pub(super) fn other_definitions(image: &Image) -> Rows {
    let mut rows = Rows::new(&[("position", Int), ("statement", Text)]);
    for (at, statement) in relation_ddl::other_definitions(&image.catalog).into_iter().enumerate() {
        rows.push([(at + 1).into(), statement.into()]);
    }
    rows
}

/// `hypertide.parts`: for each table, conditions such that every row satisfies exactly one, oldest rows first.
pub(super) fn parts(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("table_schema", Text),
        ("table_name", Text),
        ("position", Int),
        ("condition", Text),
    ]);
    for table in image.catalog.tables() {
        for (at, condition) in table_ddl::parts(image, table).into_iter().enumerate() {
            rows.push([
                table.schema.as_str().into(),
                table.name.as_str().into(),
                (at + 1).into(),
                condition.into(),
            ]);
        }
    }
    rows
}
