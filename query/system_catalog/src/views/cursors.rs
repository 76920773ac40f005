//! `pg_cursors`.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use hypertide_sql::parser::CursorOptions;

use crate::{row_source::SystemTableContext, typed_row::typed_row};

/// The facts about a cursor that never change.
#[derive(Debug)]
pub struct CursorDeclaration {
    pub name: String,
    pub options: CursorOptions,
    statement: Arc<str>,
    created: DateTime<Utc>,
}

impl CursorDeclaration {
    pub fn new(name: &str, options: CursorOptions, statement: &Arc<str>) -> Self {
        Self {
            name: name.to_owned(),
            options,
            statement: Arc::clone(statement),
            created: Utc::now(),
        }
    }
}

typed_row! {
    /// Row of `pg_cursors`.
    pub(crate) struct CursorRow {
        name: Text,
        statement: Text,
        is_holdable: Bool,
        is_binary: Bool,
        is_scrollable: Bool,
        creation_time: TimestampTz,
    }
}

pub(crate) fn cursors(context: &SystemTableContext<'_>) -> Vec<CursorRow> {
    let rows = context.cursors.iter().map(|cursor| CursorRow {
        name: cursor.name.clone(),
        statement: cursor.statement.as_ref().to_owned(),
        is_holdable: cursor.options.is_holdable,
        is_binary: cursor.options.is_binary,
        is_scrollable: cursor.options.scrolls == Some(true),
        creation_time: cursor.created.timestamp_micros(),
    });
    rows.collect()
}
