//! Ordered appends: the point of a write is its unique key of time and series, and clients compete for the keys.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::{ChunkId, Csn, TxnId};

use super::{
    cluster::{Bug, Cluster},
    writes::HASH_END,
};

const SERIES: u64 = 3;
/// Greatest number of seconds by which a row is late.
const LATE_MAX: u64 = 6;
/// One in this many lookups finds the filters evicted.
const EVICTED_EVERY: u64 = 10;

/// The ordered appends of a run.
#[derive(Debug, Default)]
pub(crate) struct OrderedAppends {
    pub(crate) is_enabled: bool,
    /// Number of statements whose key had a row.
    pub(crate) found_keys: u64,
    attempts: BTreeMap<TxnId, AppendAttempt>,
}

#[derive(Clone, Copy, Debug)]
struct AppendAttempt {
    /// Time and series.
    key: (i64, i64),
    chunk: ChunkId,
    /// The chunk's last commit at the snapshot.
    last: Csn,
    /// The node that looks up the key.
    asked: usize,
}

/// The newest time of each series of a replica.
#[derive(Clone, Debug)]
pub(crate) struct KeyFilter {
    followed: Csn,
    newest: BTreeMap<i64, i64>,
}

impl Cluster {
    /// Returns a key with the current time, or a late one.
    pub(crate) fn draw_key(&mut self) -> Vec<i64> {
        let time = (self.now / 1_000).saturating_sub(self.below(2) * self.below(LATE_MAX));
        vec![time as i64, (self.below(SERIES) * (HASH_END / SERIES)) as i64]
    }

    /// Begins an attempt in the chunk that the write has just found, and searches the earlier generations.
    pub(crate) fn take_snapshot(&mut self, write: usize) {
        let statement = &self.writes[write];
        let Some(chunk) = statement.chunk.as_ref().filter(|_| self.ordered.is_enabled) else {
            return;
        };
        let attempt = AppendAttempt {
            key: (statement.point[0], statement.point[1]),
            chunk: chunk.id,
            last: chunk.last_csn,
            asked: Self::node_of(chunk.in_sync[0]),
        };
        self.ordered.attempts.insert(statement.txn, attempt);
        let is_sealed = |row: AppendAttempt| row.key == attempt.key && row.chunk != attempt.chunk;
        if self.bug != Some(Bug::SealedNotSearched) && self.committed_rows().any(is_sealed) {
            self.refuse_key(write);
        }
    }

    /// Returns true if the node stores the part of a write.
    pub(crate) fn admit_ordered(&mut self, write: usize, node: usize) -> bool {
        let txn = self.writes[write].txn;
        let Some(&attempt) = self.ordered.attempts.get(&txn) else { return true };
        if node == attempt.asked {
            if self.data[node].point(attempt.chunk).0 < attempt.last
                && self.bug != Some(Bug::LookupIncomplete)
            {
                return false;
            }
            if self.finds_row(node, attempt) {
                self.refuse_key(write);
                return false;
            }
        }
        // Decisions that the snapshot has may arrive between the lookup and the reservation.
        let is_seen = |other: TxnId| {
            let mut commits = self.writes.iter().flat_map(|write| &write.commits);
            commits.any(|(_, txn, csn)| *txn == other && *csn <= attempt.last)
        };
        let competes = |other: TxnId| {
            other != txn && self.ordered.attempts[&other].key == attempt.key && !is_seen(other)
        };
        if self.bug != Some(Bug::NoReservation)
            && self.data[node].unseen_txns(attempt.chunk, attempt.last).any(competes)
        {
            self.writes[write].deadline = 0;
            return false;
        }
        true
    }

    /// Lets the filter follow its replica, and reads the replica only for a doubtful key.
    fn finds_row(&mut self, node: usize, attempt: AppendAttempt) -> bool {
        if self.below(EVICTED_EVERY) == 0 {
            self.data[node].filters.clear();
        }
        let data = &mut self.data[node];
        let followed = match self.bug {
            Some(Bug::FilterNotLoaded) => data.point(attempt.chunk).0,
            _ => Csn(0),
        };
        let filter = data
            .filters
            .entry(attempt.chunk)
            .or_insert(KeyFilter { followed, newest: BTreeMap::new() });
        let commits = data.replicas.get(&attempt.chunk).into_iter().flatten();
        let mut rows = commits.map(|commit| (commit.csn, self.ordered.attempts[&commit.txn].key));
        for (csn, (time, series)) in rows.clone() {
            if csn > filter.followed {
                filter.followed = csn;
                let newest = filter.newest.entry(series).or_insert(time);
                *newest = time.max(*newest);
            }
        }
        let (time, series) = attempt.key;
        filter.newest.get(&series).is_some_and(|newest| time <= *newest)
            && rows.any(|(csn, key)| csn <= attempt.last && key == attempt.key)
    }

    /// Ends a statement at its next step, which aborts its transaction.
    fn refuse_key(&mut self, write: usize) {
        self.ordered.found_keys += 1;
        let statement = &mut self.writes[write];
        statement.is_refused = true;
        statement.chunk = None;
        statement.deadline = 0;
    }

    fn committed_rows(&self) -> impl Iterator<Item = AppendAttempt> {
        let commits = self.writes.iter().flat_map(|write| &write.commits);
        let kept = commits.filter(|(chunk, _, csn)| !self.gave_up(*chunk, *csn));
        kept.filter_map(|(_, txn, _)| self.ordered.attempts.get(txn).copied())
    }

    /// Checks that no key has two rows.
    pub(crate) fn check_keys(&self) -> Result<(), String> {
        let mut keys = BTreeSet::new();
        match self.committed_rows().find(|row| !keys.insert(row.key)) {
            Some(row) => Err(format!("key {:?} has two rows", row.key)),
            None => Ok(()),
        }
    }
}
