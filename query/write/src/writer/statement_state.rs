//! The part of a writer that lives as long as one statement.

use std::{collections::BTreeSet, sync::Arc};

use hypertide_proto::ids::TableId;
use hypertide_runtime::statistics::TableCounters;

use super::{PostponedWrite, Writer, reserve::StatementPlaces};
use crate::references::StatementKeys;

/// The state of one statement. It is taken out of the writer as a whole while nested statements run.
#[derive(Debug, Default)]
pub struct StatementState {
    pub(super) places: StatementPlaces,
    /// Its number for the moves of rows.
    pub(super) number: u64,
    /// The keys that foreign keys have to check when it ends.
    pub keys: StatementKeys,
    /// The rows that it has changed, for the statistics views.
    pub changes: Vec<(TableId, TableCounters)>,
    /// The tables that its triggers and functions have changed.
    pub nested_writes: BTreeSet<TableId>,
    /// True if it is a transaction of its own, writes once, and reads nothing of its own afterwards.
    pub may_postpone: bool,
    pub(super) postponed: Option<Arc<PostponedWrite>>,
    /// The log entry by which a group has committed it.
    pub committed_at: Option<u64>,
}

impl Writer {
    /// Begins an attempt of a statement. It keeps the places that earlier attempts have waited for.
    pub fn begin_statement(&mut self) {
        let places = std::mem::take(&mut self.statement.places);
        self.statement = StatementState { places, ..StatementState::default() };
        self.renumber_statement();
    }

    /// Lets the running statement move rows that it has moved before, as a referential action may.
    pub fn renumber_statement(&mut self) {
        self.statement.number = self.row_moves.next_statement();
    }
}
