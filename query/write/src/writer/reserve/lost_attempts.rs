//! Records of the attempts of a statement that have lost rows to a commit. A later attempt compares its own rows with them.

use std::collections::BTreeSet;

use hypertide_meta::catalog::Table;
use hypertide_proto::ids::{Csn, TableId};

use crate::{row_places::has_keyless_rows, writer::Writer};

/// The attempts of the running statement that have lost rows.
#[derive(Debug)]
pub struct LostAttempts {
    /// Snapshot of the first one.
    pub snapshot: Csn,
    /// The tables whose rows they were changing or locking.
    pub targets: BTreeSet<TableId>,
}

/// The rows of one table that an attempt has found.
#[derive(Debug)]
pub(super) struct MatchedRows {
    count: u64,
    /// `None` unless keys identify all of them.
    places: Option<BTreeSet<u64>>,
}

impl Writer {
    /// Returns the earlier attempts of the running statement that have lost rows.
    pub const fn lost_attempts(&self) -> Option<&LostAttempts> {
        self.statement.places.lost_attempts.as_ref()
    }

    /// Notes a failed attempt at a snapshot, if it has lost rows of its `targets`.
    pub fn note_failed_attempt(&mut self, snapshot: Csn, targets: impl Iterator<Item = TableId>) {
        if self.statement.places.has_lost_rows {
            let first = || LostAttempts { snapshot, targets: BTreeSet::new() };
            self.statement.places.lost_attempts.get_or_insert_with(first).targets.extend(targets);
        }
    }

    /// Returns the number of rows that the current attempt has updated or deleted in a table.
    pub fn count_matches(&self, table: &Table) -> u64 {
        let changes = self.statement.changes.iter().filter(|(id, _)| *id == table.id);
        changes.map(|(_, rows)| rows.updated + rows.deleted).sum()
    }

    /// Keeps the rows that a failed attempt had matched, if it is the first to lose one of them.
    pub fn note_matches(&mut self, table: &Table, count: u64) {
        if self.statement.places.has_lost_rows
            && !self.statement.places.first_matches.contains_key(&table.id)
        {
            let places = self.find_key_places(table).filter(|places| places.len() as u64 >= count);
            self.statement.places.first_matches.insert(table.id, MatchedRows { count, places });
        }
    }

    /// Returns true if the `count` rows that the last attempt has matched include some that the first had not. Below a LIMIT,
    /// other rows take the place of lost ones in PostgreSQL too, so only their number is compared.
    pub fn has_gained_rows(&mut self, table: &Table, count: u64, is_limited: bool) -> bool {
        let Some(first) = self.statement.places.first_matches.remove(&table.id) else {
            return false;
        };
        // A row that both attempts have found gives them at least one common place.
        let common = first.places.filter(|_| !is_limited).zip(self.find_key_places(table));
        let common = common.map(|(first, last)| first.intersection(&last).count() as u64);
        count > first.count || common.is_some_and(|common| count > common)
    }

    /// Returns the places that the current attempt has asked for in a table, if all are those of keys.
    fn find_key_places(&self, table: &Table) -> Option<BTreeSet<u64>> {
        if !self.has_scopes() || has_keyless_rows(table) {
            return None;
        }
        let image = self.context.catalog.image();
        let mut all = BTreeSet::new();
        for wanted in self.statement.places.won.values().chain(self.statement.places.lost.values())
        {
            if image.catalog.chunk(wanted.chunk)?.table == table.id {
                all.extend(wanted.places.as_ref()?);
            }
        }
        Some(all)
    }
}
