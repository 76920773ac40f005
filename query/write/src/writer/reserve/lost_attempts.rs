//! Records of the attempts of a statement that have lost rows to a commit. A later attempt compares its own rows with them.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::ids::{Csn, TableId};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;

use super::row_wait::{ChunkPlaces, add_places};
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

    /// Returns true if the `count` rows that the last attempt has matched may include one that the first had not. Only keys can
    /// prove the opposite, and only if none was removed meanwhile: another row may have it now.
    pub fn may_have_other_rows(&self, table: &Table, count: u64) -> bool {
        let places = &self.statement.places;
        let Some(first) = places.first_matches.get(&table.id) else { return false };
        let both = first.places.as_ref().zip(self.find_key_places(table));
        let are_same = count <= first.count
            && !places.has_lost_keys
            && both.is_some_and(|(first, last)| last.is_subset(first));
        count > 0 && !are_same
    }

    /// Notes the tombstones that a commit has refused, and asks whether it has removed one of their keys. Returns the error of the attempt.
    pub(super) async fn lose_rows(
        &mut self,
        table: &Table,
        tombstones: &[(Chunk, Tombstone)],
    ) -> Error {
        add_places(&mut self.statement.places.lost, tombstones);
        if self.has_scopes() && !has_keyless_rows(table) && !self.statement.places.has_lost_keys {
            let mut removed = ChunkPlaces::new();
            add_places(&mut removed, tombstones);
            self.drop_undisturbed(&mut removed).await;
            self.statement.places.has_lost_keys = !removed.is_empty();
        }
        self.run_again()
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
