//! The snapshots at which a transaction block first read, or first altered, each table.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use hypertide_proto::ids::{Csn, TableId};

/// The first snapshot for each table. A rollback to a savepoint forgets none, since the client has seen the rows.
#[derive(Debug, Default)]
pub(crate) struct TableUses(Mutex<BTreeMap<TableId, Csn>>);

impl TableUses {
    pub(crate) fn note_use(&self, table: TableId, snapshot: Csn) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(table).or_insert(snapshot);
    }

    pub(crate) fn first_use(&self, table: TableId) -> Option<Csn> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&table).copied()
    }
}
