//! The row counts of writes that ROLLBACK TO has undone under a write id.
//!
//! A retry may leave out any of these writes, so they have no position, and it finds them by their *content*: the hash of
//! text and data. Where writes of one content had different counts, their *place* tells them apart: the hash of the
//! content and of the writes that stood before it. Of several runs in one place the last counts, since only it can commit.

use std::{collections::BTreeMap, sync::Arc};

/// Greatest number of hashes that a commit stores. Each takes 16 bytes of the catalog, for as long as the write id.
const HASHES_MAX: usize = 4096;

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
        let Self { standing, undone_by_content: by_content, undone_by_place: mut by_place } = self;
        for write in &standing {
            by_place.remove(&write.place);
        }
        let differs = |write: &&ReportedWrite| {
            by_content.get(&write.content).is_some_and(|rows| *rows != write.rows)
        };
        let entry = |write: &ReportedWrite| (write.place, write.rows);
        let mut counts = by_content.clone();
        counts.extend(by_place.values().chain(&standing).filter(differs).map(entry));
        if counts.len() <= HASHES_MAX {
            return counts.into_iter().collect();
        }
        // A content without all its exceptions could mislead a write that commits. A place cannot.
        by_place.values().take(HASHES_MAX).map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_stores_a_limited_number_of_counts() {
        for undone in [0, HASHES_MAX, HASHES_MAX + 1] {
            let mut history = WriteHistory::default();
            for content in 0..=undone as u64 {
                history.record(0, ReportedWrite { content, place: !content, rows: 1 });
            }
            assert_eq!(history.into_undone_counts(1).len(), undone.min(HASHES_MAX));
        }
    }

    #[test]
    fn many_commits_of_an_undone_content_leave_the_undone_places() {
        let mut history = WriteHistory::default();
        history.record(0, ReportedWrite { content: 0, place: 1, rows: 7 });
        history.record(1, ReportedWrite { content: 0, place: u64::MAX, rows: 8 });
        for (position, place) in (1..).take(HASHES_MAX).enumerate() {
            history.record(position, ReportedWrite { content: 0, place, rows: 9 });
        }
        assert_eq!(*history.into_undone_counts(HASHES_MAX), [(u64::MAX, 8)]);
    }
}
