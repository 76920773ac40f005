//! The snapshots at which a transaction block first read, or first altered, each table.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use hypertide_meta::catalog::{Catalog, Table};
use hypertide_proto::ids::{Csn, TableId};

/// The first snapshot for each table. A rollback to a savepoint forgets none, since the client has seen the rows.
#[derive(Debug, Default)]
pub struct TableUses(Mutex<FirstUses>);

#[derive(Debug, Default)]
struct FirstUses {
    snapshots: BTreeMap<TableId, Csn>,
    /// The table that was first read under each schema and name.
    names: BTreeMap<(String, String), TableId>,
    /// The last read of each table: its number among all reads, and its snapshot.
    last_reads: BTreeMap<TableId, (u64, Csn)>,
    read_count: u64,
    /// The first snapshot at which a statement read each table and stored what it found.
    copies: BTreeMap<TableId, Csn>,
    /// The first snapshot at which the client got whole rows of each table, unless a statement has copied the table since.
    exports: BTreeMap<TableId, Csn>,
}

impl TableUses {
    pub fn note_use(&self, table: TableId, snapshot: Csn) {
        self.lock().snapshots.entry(table).or_insert(snapshot);
    }

    pub fn note_read(&self, table: &Table, snapshot: Csn) {
        self.note_use(table.id, snapshot);
        let uses = &mut *self.lock();
        uses.names.entry(name_of(table)).or_insert(table.id);
        uses.read_count += 1;
        uses.last_reads.insert(table.id, (uses.read_count, snapshot));
    }

    /// Returns a mark between the reads so far and later ones.
    pub fn read_count(&self) -> u64 {
        self.lock().read_count
    }

    /// Notes that a statement with this snapshot may have stored rows of the chosen tables among those that it read since `mark`.
    pub fn note_copies(&self, mark: u64, snapshot: Csn, is_chosen: impl Fn(TableId) -> bool) {
        let FirstUses { last_reads, copies, exports, .. } = &mut *self.lock();
        for (table, (number, _)) in &*last_reads {
            if *number > mark && is_chosen(*table) {
                copies.entry(*table).or_insert(snapshot);
                exports.remove(table);
            }
        }
    }

    /// Notes that the client has got whole rows of the chosen tables among those that were read since `mark`.
    pub fn note_exports(&self, mark: u64, is_chosen: impl Fn(TableId) -> bool) {
        let FirstUses { last_reads, exports, .. } = &mut *self.lock();
        for (table, (number, snapshot)) in &*last_reads {
            if *number > mark && is_chosen(*table) {
                exports.entry(*table).or_insert(*snapshot);
            }
        }
    }

    pub fn first_export(&self, table: TableId) -> Option<Csn> {
        self.lock().exports.get(&table).copied()
    }

    pub fn first_copy(&self, table: TableId) -> Option<Csn> {
        self.lock().copies.get(&table).copied()
    }

    pub fn last_read(&self, table: TableId) -> Option<Csn> {
        self.lock().last_reads.get(&table).map(|(_, snapshot)| *snapshot)
    }

    /// Returns true if a table that the block has read has another name or other columns `now` than in its `view`.
    pub fn has_read_redefined(&self, view: &Catalog, now: &Catalog) -> bool {
        !view.shares_definitions(now)
            && self.lock().snapshots.keys().filter_map(|id| view.table(*id)).any(|old| {
                now.table(old.id).is_none_or(|new| {
                    name_of(new) != name_of(old) || new.columns.columns != old.columns.columns
                })
            })
    }

    /// Returns true if the block has read another table under the name of this one.
    pub fn has_read_namesake(&self, table: &Table) -> bool {
        self.lock().names.get(&name_of(table)).is_some_and(|read| *read != table.id)
    }

    /// Forgets the name of a table that the block's own client has replaced outside the block.
    pub fn pass_own_replacement(&self, table: &Table) {
        self.lock().names.retain(|_, read| *read != table.id);
    }

    /// Moves the snapshot of a table past a commit that the block's own client made outside the block, unless the
    /// catalogs before and after it show a write of others.
    pub fn pass_own_commit(
        &self,
        table: TableId,
        commit: Csn,
        rows: u64,
        before: &Catalog,
        after: &Catalog,
    ) {
        let mut uses = self.lock();
        let Some(first) = uses.snapshots.get_mut(&table) else { return };
        let written = |catalog: &Catalog| catalog.written(table).rows;
        let mut chunks = before.chunks_of(table).chain(after.chunks_of(table));
        if chunks.all(|chunk| chunk.last_csn <= *first || chunk.last_csn == commit)
            && written(after) == written(before) + rows
        {
            *first = commit.max(*first);
            uses.copies.entry(table).and_modify(|first| *first = commit.max(*first));
            uses.exports.entry(table).and_modify(|first| *first = commit.max(*first));
            uses.last_reads.entry(table).and_modify(|(_, last)| *last = commit.max(*last));
        }
    }

    pub fn first_use(&self, table: TableId) -> Option<Csn> {
        self.lock().snapshots.get(&table).copied()
    }

    fn lock(&self) -> MutexGuard<'_, FirstUses> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn name_of(table: &Table) -> (String, String) {
    (table.schema.clone(), table.name.clone())
}
