//! The state of a statement while nested ones use its writer.

use std::{collections::BTreeSet, mem::swap};

use hypertide_proto::ids::TableId;

use super::{NotedKeys, StatementPlaces, TableCounters, Writer};

/// All of a writer that belongs to one statement.
#[derive(Debug, Default)]
pub struct SuspendedStatement {
    places: StatementPlaces,
    keys: NotedKeys,
    changes: Vec<(TableId, TableCounters)>,
    nested_writes: BTreeSet<TableId>,
    /// Its number for the moves of rows.
    number: u64,
}

impl Writer {
    /// Suspends the running statement, and resumes the other one.
    pub fn swap_statement(&mut self, other: &mut SuspendedStatement) {
        swap(&mut self.places, &mut other.places);
        swap(&mut self.row_moves.statement, &mut other.number);
        swap(&mut self.changes, &mut other.changes);
        swap(&mut self.nested_writes, &mut other.nested_writes);
        swap(&mut self.references.added, &mut other.keys.added);
        swap(&mut self.references.removed, &mut other.keys.removed);
        swap(&mut self.references.orphaning, &mut other.keys.orphaning);
        swap(&mut self.references.has_run_actions, &mut other.keys.has_run_actions);
    }
}
