//! The row counts that a client has received under a write id, which its retry receives again.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Number of runs after which no further statement is recorded. The catalog keeps them for a day.
const RUNS_MAX: usize = 256;

/// The row counts of the writing statements of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportedCounts {
    /// The first statements that commit, as runs of a count and the number of statements that had it.
    runs: Arc<[(u64, u64)]>,
    /// Hashes and counts, in the order of the hashes, for statements that were undone and so have no position. They
    /// take precedence over `runs`, so they include each statement that commits and that a retry could mistake for one of them.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub undoable: Arc<[(u64, u64)]>,
}

impl ReportedCounts {
    /// Returns true if no statement is recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// Returns the count of the statement at a position.
    #[must_use]
    pub fn get(&self, mut position: u64) -> Option<u64> {
        for &(count, statements) in self.runs.iter() {
            match position.checked_sub(statements) {
                Some(later) => position = later,
                None => return Some(count),
            }
        }
        None
    }

    /// Returns the count of a statement by the first of its hashes that is known, or else by its position.
    #[must_use]
    pub fn find(&self, hashes: [u64; 2], position: u64) -> Option<u64> {
        let search = |hash| {
            let at = self.undoable.binary_search_by_key(hash, |(own, _)| *own).ok()?;
            self.undoable.get(at).map(|(_, count)| *count)
        };
        hashes.iter().find_map(search).or_else(|| self.get(position))
    }

    /// Records the next statement, unless there are too many runs.
    pub fn push(&mut self, count: u64) {
        if self.runs.len() == RUNS_MAX {
            return;
        }
        match Arc::make_mut(&mut self.runs) {
            [.., (last, statements)] if *last == count => *statements += 1,
            runs => self.runs = runs.iter().copied().chain([(count, 1)]).collect(),
        }
    }

    /// Returns the size of the counts, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.runs) + size_of_val(&*self.undoable)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn stored_counts_are_found_by_either_hash_before_the_position() {
        let stored = r#"{"runs":[[3,1]],"undoable":[[7,5],[9,2]]}"#;
        let counts: ReportedCounts = serde_json::from_str(stored).expect("the stored form");
        let found = [[7, 9], [8, 9], [8, 6]].map(|hashes| counts.find(hashes, 0));
        assert_eq!(found, [Some(5), Some(2), Some(3)]);
        assert_eq!(counts.find([8, 6], 1), None);
    }

    proptest! {
        #[test]
        fn each_recorded_statement_has_its_own_count(all in prop::collection::vec(0..3_u64, 0..600)) {
            let mut counts = ReportedCounts::default();
            all.iter().for_each(|count| counts.push(*count));
            let kept: Vec<u64> = (0..).map_while(|position| counts.get(position)).collect();
            prop_assert!(all.starts_with(&kept));
            prop_assert_eq!(kept.chunk_by(u64::eq).count(), all.chunk_by(u64::eq).count().min(RUNS_MAX));
            prop_assert!(kept == all || counts.runs.len() == RUNS_MAX);
        }
    }
}
