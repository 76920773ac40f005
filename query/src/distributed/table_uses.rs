//! The snapshots at which a transaction block first read, or first altered, each table.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use hypertide_meta::catalog::Catalog;
use hypertide_proto::ids::{Csn, TableId};

/// The first snapshot for each table. A rollback to a savepoint forgets none, since the client has seen the rows.
#[derive(Debug, Default)]
pub(crate) struct TableUses(Mutex<BTreeMap<TableId, Csn>>);

impl TableUses {
    pub(crate) fn note_use(&self, table: TableId, snapshot: Csn) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(table).or_insert(snapshot);
    }

    /// Moves the snapshot of a table past a commit that the block's own client made outside the block, unless the
    /// catalogs before and after it show a write of others.
    pub(crate) fn pass_own_commit(
        &self,
        table: TableId,
        commit: Csn,
        rows: u64,
        before: &Catalog,
        after: &Catalog,
    ) {
        let mut uses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(first) = uses.get_mut(&table) else { return };
        let written =
            |catalog: &Catalog| catalog.chunks_of(table).map(|chunk| chunk.rows).sum::<u64>();
        let mut chunks = before.chunks_of(table).chain(after.chunks_of(table));
        if chunks.all(|chunk| chunk.last_csn <= *first || chunk.last_csn == commit)
            && written(after) == written(before) + rows
        {
            *first = commit.max(*first);
        }
    }

    pub(crate) fn first_use(&self, table: TableId) -> Option<Csn> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&table).copied()
    }
}
