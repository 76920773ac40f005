//! The features of a table that a write must attend to.
//!
//! Each shortcut destructures [`WriteNeeds`] without `..`, and that in turn the table. So a new feature does not compile until
//! each shortcut either handles or excludes it.

use hypertide_meta::catalog::Table;
use hypertide_proto::schema::TableSchema;

/// The work that a write to one table needs beside storing its rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteNeeds {
    /// Rows go to several chunks.
    pub(crate) routing: bool,
    /// It has checks, generated columns or domains with constraints.
    pub(crate) row_rules: bool,
    pub(crate) unique_keys: bool,
    pub(crate) triggers: bool,
    /// Its policies apply to some roles.
    pub(crate) policies: bool,
    /// It has foreign keys, or those of other tables reference it.
    pub(crate) foreign_keys: bool,
}

impl WriteNeeds {
    pub(crate) fn of(table: &Table) -> Self {
        let Table {
            id: _,
            schema: _,
            name: _,
            owner: _,
            columns: TableSchema { columns: _, keys, checks: _ },
            version: _,
            oldest: _,
            dropped: _,
            kind: _,
            created_ms: _,
            trial: _,
            materialized: _,
            foreign_keys,
            referenced_by: _,
            replaced_up_to: _,
            triggers,
            disabled_keys: _,
            copies: _,
            security,
        } = table;
        Self {
            routing: table.hypertable().is_some(),
            row_rules: table.columns.has_row_expressions(),
            unique_keys: !keys.is_empty(),
            triggers: !triggers.is_empty(),
            policies: security.is_enabled,
            foreign_keys: !foreign_keys.is_empty() || table.is_referenced(),
        }
    }
}
