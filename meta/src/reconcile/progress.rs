//! Copies of replicas in progress and completed, as the leader remembers them. The planner leaves them alone, and
//! operators can list them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::{
    ids::{ChunkId, NodeId, Rid},
    wire::meta::{RebalanceStatus, Transfer},
};
use tokio::sync::Notify;

use super::{departures::Departure, plan::Reason};
use crate::catalog::Catalog;

/// Pause after a first failure. Each further failure doubles it, up to the maximum.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Pause after a rewrite, until the node has reported the new state.
const REPORT_PAUSE: Duration = Duration::from_secs(3);
/// Pause after a failed rewrite.
const REWRITE_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Maximum number of completed copies that are listed.
const DONE_SHOWN: usize = 32;

/// The phase of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The existing data is being copied. Commits do not need the replica yet.
    Copying,
    /// Commits need the replica, which fetches the commits that it missed during copying.
    Joining,
    /// The replica is in sync.
    Done,
    /// The copy failed and will be retried.
    Failed,
}

/// A copy of a replica.
#[derive(Clone, Debug)]
struct Job {
    target: Rid,
    source: Rid,
    reason: Reason,
    phase: Phase,
    begun: Instant,
    bytes: u64,
    whole: bool,
    failures: u32,
    /// Bytes of the running call, which `bytes` does not count yet.
    call_bytes: u64,
    /// Time of the next attempt; `None` while one runs.
    failed: Option<Instant>,
    /// Error of the last failed attempt, until one succeeds.
    error: String,
}

/// The copies and rewrites that the planner has to take into account. The fields are those of [`super::plan::Scene`].
#[derive(Clone, Debug, Default)]
pub(super) struct JobStates {
    pub(super) running: BTreeMap<(ChunkId, NodeId), NodeId>,
    pub(super) failed: BTreeSet<(ChunkId, NodeId)>,
    pub(super) compressing: BTreeMap<(ChunkId, NodeId), bool>,
    pub(super) leaving: BTreeMap<ChunkId, NodeId>,
}

/// All copies that this leader has started.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    jobs: BTreeMap<(ChunkId, NodeId), Job>,
    done: VecDeque<Transfer>,
    /// Replicas that are being rewritten (`None`), or whose rewrite ended, with the time from which another one may
    /// start.
    rewrites: BTreeMap<(ChunkId, NodeId), Option<Instant>>,
    /// Replicas that a move has replaced and that are to be removed.
    leaving: BTreeMap<ChunkId, NodeId>,
    /// Wakes the control loop when a copy or a move has ended. At two plans a second, many small chunks would take minutes.
    pub(super) advanced: Arc<Notify>,
    /// Sealing chunks whose holders a task awaits.
    pub(super) sealing: BTreeSet<ChunkId>,
    /// Replicas that hand their reservations over before their removal; true once they may leave.
    pub(super) departures: BTreeMap<Departure, bool>,
    copies_done: u64,
    moves_done: u64,
    bytes_copied: u64,
}

impl Jobs {
    /// Returns the state of all copies and rewrites, and forgets what is over. The catalog must be read while this is
    /// locked: then it has the replicas of all copies that have ended.
    pub(super) fn states(&mut self, catalog: &Catalog, now: Instant) -> JobStates {
        self.forget_failed(now);
        self.departures.retain(|departure, _| departure.find_chunk(catalog).is_some());
        self.leaving.retain(|chunk, node| {
            let chunk = catalog.chunk(*chunk);
            chunk.is_some_and(|chunk| chunk.in_sync.iter().any(|rid| rid.node == *node))
        });
        let running = self.jobs.iter().filter(|(_, job)| job.failed.is_none());
        let waits = |job: &Job| job.failed.is_some_and(|until| until > now);
        let failed = self.jobs.iter().filter(|(_, job)| waits(job));
        JobStates {
            running: running.map(|(key, job)| (*key, job.source.node)).collect(),
            failed: failed.map(|(key, _)| *key).collect(),
            leaving: self.leaving.clone(),
            compressing: self.compressing(now),
        }
    }

    /// Records that a surplus replica of the chunk was removed.
    pub(super) fn left(&mut self, chunk: ChunkId) {
        if self.leaving.remove(&chunk).is_some() {
            self.advanced.notify_one();
        }
    }

    /// Forgets the replicas that moves have replaced, because another node leads now and removes them.
    pub(super) fn forget_moves(&mut self) {
        self.leaving.clear();
    }

    /// Records the start of a copy.
    pub(crate) fn begin(&mut self, chunk: ChunkId, target: Rid, source: Rid, reason: Reason) {
        let key = (chunk, target.node);
        let (failures, error) =
            self.jobs.remove(&key).map(|job| (job.failures, job.error)).unwrap_or_default();
        let (phase, begun) = (Phase::Copying, Instant::now());
        let job = Job {
            target,
            source,
            reason,
            phase,
            begun,
            bytes: 0,
            whole: false,
            failures,
            call_bytes: 0,
            failed: None,
            error,
        };
        self.jobs.insert(key, job);
    }

    /// Records the bytes that the running call of a copy has fetched so far.
    pub(super) fn note_call_bytes(&mut self, key: (ChunkId, NodeId), bytes: u64) {
        if let Some(job) = self.jobs.get_mut(&key) {
            job.call_bytes = bytes;
        }
    }

    /// Records the progress of a copy at the end of a call.
    pub(crate) fn advance(
        &mut self,
        key: (ChunkId, NodeId),
        phase: Phase,
        bytes: u64,
        whole: bool,
    ) {
        if let Some(job) = self.jobs.get_mut(&key) {
            job.phase = phase;
            job.bytes += bytes;
            job.call_bytes = 0;
            job.whole |= whole;
            self.bytes_copied += bytes;
        }
    }

    /// Records the end of a copy. Returns its size in bytes and its duration.
    pub(crate) fn end(&mut self, key: (ChunkId, NodeId)) -> Option<(u64, Duration)> {
        let mut job = self.jobs.remove(&key)?;
        job.phase = Phase::Done;
        job.error.clear();
        self.copies_done += 1;
        if job.reason == Reason::Rebalance {
            self.moves_done += 1;
            self.leaving.insert(key.0, job.source.node);
        }
        self.advanced.notify_one();
        self.done.push_back(transfer(key.0, &job));
        if self.done.len() > DONE_SHOWN {
            self.done.pop_front();
        }
        Some((job.bytes, job.begun.elapsed()))
    }

    /// Records the failure of a copy. Returns the number of its failures.
    pub(crate) fn fail(&mut self, key: (ChunkId, NodeId), why: String) -> u32 {
        let Some(job) = self.jobs.get_mut(&key) else { return 0 };
        let doubled = RETRY_PAUSE_MIN.saturating_mul(1 << job.failures.min(6));
        job.failures += 1;
        job.phase = Phase::Failed;
        job.failed = Some(Instant::now() + doubled.min(RETRY_PAUSE_MAX));
        job.error = why;
        job.failures
    }

    /// Forgets old failures of copies that are no longer planned.
    fn forget_failed(&mut self, now: Instant) {
        let old = |job: &Job| job.failed.is_some_and(|until| until + RETRY_PAUSE_MAX * 2 < now);
        self.jobs.retain(|_, job| !old(job));
    }

    /// Returns the replicas that must not be rewritten now: true for those being rewritten, false for those that have
    /// to pause.
    fn compressing(&mut self, now: Instant) -> BTreeMap<(ChunkId, NodeId), bool> {
        self.rewrites.retain(|_, again| again.is_none_or(|again| again > now));
        self.rewrites.iter().map(|(key, again)| (*key, again.is_none())).collect()
    }

    /// Records the start of a rewrite.
    pub(crate) fn begin_rewrite(&mut self, key: (ChunkId, NodeId)) {
        self.rewrites.insert(key, None);
    }

    /// Records the end of a rewrite, and starts a pause so that the node can report its new state.
    pub(crate) fn end_rewrite(&mut self, key: (ChunkId, NodeId), done: bool) {
        let pause = if done { REPORT_PAUSE } else { REWRITE_RETRY_PAUSE };
        self.rewrites.insert(key, Some(Instant::now() + pause));
    }

    /// Returns the list for operators: copies in progress, failed copies, and the latest completed ones.
    pub(crate) fn transfers(&self) -> Vec<Transfer> {
        let jobs = self.jobs.iter().map(|((chunk, _), job)| transfer(*chunk, job));
        jobs.chain(self.done.iter().cloned()).collect()
    }

    /// Returns the rebalancing statistics for operators, without the settings.
    pub(crate) fn totals(&self) -> RebalanceStatus {
        RebalanceStatus {
            copies_done: self.copies_done,
            moves_done: self.moves_done,
            bytes_copied: self.bytes_copied,
            running: self.jobs.values().filter(|job| job.failed.is_none()).count() as u64,
            ..RebalanceStatus::default()
        }
    }
}

fn transfer(chunk: ChunkId, job: &Job) -> Transfer {
    let phase = match job.phase {
        Phase::Copying => "copying",
        Phase::Joining => "joining",
        Phase::Done => "done",
        Phase::Failed => "failed",
    };
    let reason = match job.reason {
        Reason::Return => "return",
        Reason::Repair => "repair",
        Reason::Order => "order",
        Reason::Drain => "drain",
        Reason::Rebalance => "rebalance",
    };
    Transfer {
        chunk: chunk.0,
        source: Some(job.source.into()),
        target: Some(job.target.into()),
        reason: reason.to_owned(),
        phase: phase.to_owned(),
        bytes: job.bytes + job.call_bytes,
        whole: job.whole,
        elapsed_ms: u64::try_from(job.begun.elapsed().as_millis()).unwrap_or(u64::MAX),
        failures: job.failures,
        error: job.error.clone(),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use hypertide_proto::ids::Incarnation;

    use super::*;

    #[test]
    fn the_end_of_a_repair_wakes_the_control_loop() {
        let rid = |node| Rid { node: NodeId(node), incarnation: Incarnation(1) };
        let mut jobs = Jobs::default();
        jobs.begin(ChunkId(1), rid(1), rid(2), Reason::Repair);
        assert!(jobs.advanced.notified().now_or_never().is_none());
        assert!(jobs.end((ChunkId(1), NodeId(1))).is_some());
        assert!(jobs.advanced.notified().now_or_never().is_some());
    }
}
