//! Holds back the decisions of appends for a moment, so that the next `Prepare` to a data node can carry them.
//!
//! A data node that lacks a decision asks for it before a scan. That is correct but slower, so decisions wait only during a
//! run of commits in which this access node sends no query. They wait longer for more disks, since such commits take longer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use hypertide_distributed::LatencyTracker;
use hypertide_proto::{decision::Decision, ids::Rid};

/// Age at which a decision is sent on its own, and the longest pause within a run, for each [`HOLD_DISKS`] of a commit.
pub(super) const HOLD_TIME: Duration = Duration::from_millis(20);
const HOLD_DISKS: usize = 8;
/// Number of commits that make a run.
const RUN_COMMITS: u64 = 4;

/// The waiting decisions of an access node.
#[derive(Debug)]
pub struct DecisionOutbox {
    fragments: LatencyTracker,
    state: Mutex<OutboxState>,
}

#[derive(Debug, Default)]
struct OutboxState {
    /// The decisions for each disk, with the time at which the first is due.
    held: BTreeMap<Rid, (Instant, Vec<Decision>)>,
    /// True while a task sends the overdue decisions.
    has_sender: bool,
    run_commits: u64,
    /// Time at which the run ends, and the number of answered fragments at its last commit.
    last_commit: Option<(Instant, u64)>,
}

impl DecisionOutbox {
    /// Creates an outbox that learns of queries from the tracker of their fragments.
    pub fn new(fragments: LatencyTracker) -> Self {
        Self { fragments, state: Mutex::default() }
    }

    /// Counts a commit on so many disks. Returns true if another one is likely to precede the next query.
    pub(super) fn count_commit(&self, disks: usize, now: Instant) -> bool {
        let fragments = self.fragments.answer_count();
        let mut state = self.lock();
        let last = state.last_commit.replace((now + hold_time(disks), fragments));
        let continues = last.is_some_and(|(end, seen)| now < end && seen == fragments);
        state.run_commits = if continues { state.run_commits + 1 } else { 1 };
        state.run_commits >= RUN_COMMITS
    }

    /// Returns true during a run of commits.
    pub fn is_in_run(&self) -> bool {
        let state = self.lock();
        state.run_commits >= RUN_COMMITS
            && state.last_commit.is_some_and(|(end, _)| Instant::now() < end)
    }

    /// Keeps a decision for these disks. Returns true if the caller must start the task that calls [`Self::take_overdue`].
    pub(super) fn hold(&self, disks: BTreeSet<Rid>, decision: &Decision, now: Instant) -> bool {
        let mut state = self.lock();
        let due = now + hold_time(disks.len());
        for rid in disks {
            state.held.entry(rid).or_insert((due, Vec::new())).1.push(decision.clone());
        }
        !std::mem::replace(&mut state.has_sender, true)
    }

    /// Removes and returns the decisions for a disk.
    pub(super) fn take(&self, rid: Rid) -> Vec<Decision> {
        self.lock().held.remove(&rid).map_or_else(Vec::new, |(_, decisions)| decisions)
    }

    /// Removes and returns the decisions that have waited long enough. `None` if none is waiting: the sending task then ends.
    pub(super) fn take_overdue(&self, now: Instant) -> Option<Vec<(Rid, Vec<Decision>)>> {
        let mut state = self.lock();
        state.has_sender = !state.held.is_empty();
        let overdue = state.held.extract_if(.., |_, (due, _)| *due <= now);
        let overdue = overdue.map(|(rid, (_, decisions))| (rid, decisions)).collect();
        state.has_sender.then_some(overdue)
    }

    fn lock(&self) -> MutexGuard<'_, OutboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hold_time(disks: usize) -> Duration {
    HOLD_TIME * disks.div_ceil(HOLD_DISKS).max(1) as u32
}

#[cfg(test)]
mod tests {
    use hypertide_proto::{
        decision::Fate,
        ids::{AccessId, Boot, Incarnation, NodeId, TxnId},
    };

    use super::*;

    #[test]
    fn a_query_or_a_pause_ends_a_run() {
        let fragments = LatencyTracker::default();
        let outbox = DecisionOutbox::new(fragments.clone());
        let run = |now| [(); 5].map(|()| outbox.count_commit(2, now));
        let start = Instant::now();
        assert_eq!(run(start), [false, false, false, true, true]);
        fragments.answered(Duration::ZERO);
        assert_eq!(run(start), [false, false, false, true, true]);
        assert_eq!(run(start + HOLD_TIME), [false, false, false, true, true]);
        assert!(
            outbox.count_commit(48, start + HOLD_TIME)
                && outbox.count_commit(48, start + 5 * HOLD_TIME)
        );
    }

    #[test]
    fn a_decision_leaves_once_for_each_disk() {
        let outbox = DecisionOutbox::new(LatencyTracker::default());
        let disks = [1, 2].map(|node| Rid { node: NodeId(node), incarnation: Incarnation(1) });
        let txn = |seq| TxnId { access: AccessId(1), boot: Boot(1), seq };
        let decisions = [1, 2].map(|seq| Decision { txn: txn(seq), fate: Fate::Aborted });
        let now = Instant::now();
        let starts_sender = |decision| outbox.hold(disks.into(), decision, now);
        assert_eq!(decisions.each_ref().map(starts_sender), [true, false]);
        assert_eq!(outbox.take(disks[0]), decisions);
        assert_eq!(outbox.take_overdue(now), Some(vec![]));
        assert_eq!(
            outbox.take_overdue(now + HOLD_TIME),
            Some(vec![(disks[1], decisions.to_vec())])
        );
        assert_eq!(outbox.take_overdue(now + HOLD_TIME), None);
        assert!(starts_sender(&decisions[0]));
    }
}
