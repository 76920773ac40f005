//! The row counts of writes that ROLLBACK TO has undone under a write id.
//!
//! A retry may leave out any of these writes, so they have no position, and it finds them by their *content*: the hash of
//! text and data. Where writes of one content had different counts, their *place* tells them apart: the hash of the
//! content and of the writes that stood before it. Of several runs in one place the last counts, since only it can commit.

use std::{collections::BTreeMap, sync::Arc};

/// Number of hashes over which a commit stores none. Their record then stays far below the size of a message.
const HASHES_MAX: usize = 65_536;

/// A writing statement that has reported its row count.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReportedWrite {
    pub(super) content: u64,
    pub(super) place: u64,
    pub(super) rows: u64,
}

/// The writes of a block under a write id. It outlasts ROLLBACK TO.
#[derive(Debug, Default)]
pub(in crate::session) struct WriteHistory {
    /// The last write, and those that stood before it.
    standing: Vec<ReportedWrite>,
    /// The row count of the last undone write of each content.
    undone_by_content: BTreeMap<u64, u64>,
    /// The last undone write of each place.
    undone_by_place: BTreeMap<u64, ReportedWrite>,
}

impl WriteHistory {
    /// Records a write that follows `position` others which are not undone.
    pub(super) fn record(&mut self, position: usize, write: ReportedWrite) {
        self.undo_from(position);
        self.standing.push(write);
    }

    fn undo_from(&mut self, position: usize) {
        for write in self.standing.drain(position.min(self.standing.len())..) {
            self.undone_by_content.insert(write.content, write.rows);
            self.undone_by_place.insert(write.place, write);
        }
    }

    /// Returns the hashes and counts that a commit of `committed` writes stores, in the order of the hashes.
    pub(super) fn into_undone_counts(mut self, committed: usize) -> Arc<[(u64, u64)]> {
        self.undo_from(committed);
        let Self { standing, undone_by_content: mut counts, undone_by_place: mut by_place } = self;
        let namesakes = standing.into_iter().filter(|write| counts.contains_key(&write.content));
        by_place.extend(namesakes.map(|write| (write.place, write)));
        by_place.retain(|_, write| counts[&write.content] != write.rows);
        counts.extend(by_place.into_iter().map(|(place, write)| (place, write.rows)));
        // With only some of them, a write that commits could get the count of an undone one.
        if counts.len() > HASHES_MAX { Arc::default() } else { counts.into_iter().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_stores_all_undone_counts_or_none() {
        for (undone, stored) in [(0, 0), (HASHES_MAX, HASHES_MAX), (HASHES_MAX + 1, 0)] {
            let mut history = WriteHistory::default();
            for content in 0..=undone as u64 {
                history.record(0, ReportedWrite { content, place: !content, rows: 1 });
            }
            assert_eq!(history.into_undone_counts(1).len(), stored);
        }
    }
}
