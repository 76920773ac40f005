//! The moments at which a chunk is due for a flush, a merge, or a purge of its deleted rows.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hypertide_proto::ids::{ChunkId, Csn};

use super::{Replica, Replicas};
use crate::store::DELETES_COST_HIGH;

/// Number of commits in memory after which a chunk is flushed. Each scan visits all of them.
const COMMITS_MAX: usize = 256;
/// The same for their parts with rows. A block that reads between its writes has one for each.
const ROW_PARTS_MAX: usize = 1024;
/// If a chunk has many deletes, a purge is worthwhile once it removes their cost divided by this number.
const PURGED_SHARE: u64 = 8;

/// The deletes of a commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeleteArrival {
    /// `None` if they arrived before the store was opened.
    pub(super) at: Option<Instant>,
    pub(super) cost: u64,
}

impl DeleteArrival {
    fn age(&self, (opened, now): (Instant, Instant)) -> Duration {
        now.saturating_duration_since(self.at.unwrap_or(opened))
    }
}

impl Replicas {
    /// Returns chunks whose applied commits take at least `bytes`, are older than `age`, or are very many; largest first.
    pub(crate) fn due(&self, bytes: usize, age: Duration, now: Instant) -> Vec<ChunkId> {
        let mut due = Vec::new();
        for (chunk, replica) in self.chunks.active() {
            let ready = || replica.commits.range(..=replica.applied.csn).map(|(_, commit)| commit);
            let size: usize = ready().map(|commit| commit.bytes).sum();
            let old = ready().any(|commit| now.saturating_duration_since(commit.since) >= age);
            let row_parts: usize = ready().map(|commit| commit.row_parts.len()).sum();
            let many = ready().nth(COMMITS_MAX).is_some() || row_parts > ROW_PARTS_MAX;
            let due_now = size >= bytes || old || many;
            if ready().next().is_some() && due_now && replica.damaged.is_none() {
                due.push((std::cmp::Reverse(size), *chunk));
            }
        }
        due.sort_unstable();
        due.into_iter().map(|(_, chunk)| chunk).collect()
    }

    /// Returns the chunks with so many segments that a merge is due, and the number of segments of each.
    pub(crate) fn crowded(&self) -> BTreeMap<ChunkId, u64> {
        let stays = |replica: &Replica| !replica.wrong() && replica.removed.is_none();
        let crowded = self.chunks.active().filter(|(_, one)| one.is_crowded() && stays(one));
        crowded.map(|(chunk, replica)| (*chunk, replica.stored.segments)).collect()
    }

    /// Returns the cost of the deletes whose rows have not been purged yet.
    pub(crate) fn deletes_cost(&self, chunk: ChunkId) -> u64 {
        let Some(replica) = self.chunks.get(&chunk) else { return 0 };
        let recent = replica.commits.values().map(|commit| commit.deletes_cost);
        replica.stored.deletes + recent.sum::<u64>()
    }

    /// Returns the last commit up to which all deletes of a chunk are older than `age`. Deletes from before the store
    /// was opened count as if they had arrived at `opened`.
    pub(crate) fn deletes_aged(
        &self,
        chunk: ChunkId,
        age: Duration,
        times: (Instant, Instant),
    ) -> Csn {
        let Some(replica) = self.chunks.get(&chunk) else { return Csn(0) };
        let first = replica.deleted_at.iter().find(|(_, deletes)| deletes.age(times) < age);
        first.map_or(Csn(u64::MAX), |(csn, _)| Csn(csn.0.saturating_sub(1)))
    }

    /// Returns chunks whose deleted rows are due for a purge. Deletes after `held`, the oldest snapshot in use, are not due.
    ///
    /// - All deletes of the chunk are older than `age`.
    /// - Or the first is older than twice that, so that a steady stream of deletes does not cause a purge all the time.
    /// - Or those older than `age` cost more than is left below [`DELETES_COST_HIGH`], and enough for [`PURGED_SHARE`].
    pub(crate) fn with_deletes(
        &self,
        age: Duration,
        held: Csn,
        times: (Instant, Instant),
    ) -> Vec<ChunkId> {
        let old =
            |(csn, deletes): (&Csn, &DeleteArrival)| *csn <= held && deletes.age(times) >= age * 2;
        let waiting = |(_, replica): &(&ChunkId, &Replica)| {
            let whole = replica.damaged.is_none() && replica.suspect.is_none();
            replica.stored.deletes > 0 && whole && replica.removed.is_none()
        };
        let due = |(chunk, replica): &(&ChunkId, &Replica)| {
            let aged = self.deletes_aged(**chunk, age, times);
            let all_seen = replica.deleted_at.last_key_value().is_none_or(|(csn, _)| *csn <= held);
            let many = || {
                let cost_up_to = |last| -> u64 {
                    replica.deleted_at.range(..=last).map(|(_, deletes)| deletes.cost).sum()
                };
                // The sums visit every commit, so chunks with few stored deletes skip them.
                replica.stored.deletes >= DELETES_COST_HIGH / 2 && {
                    let (old, all) = (cost_up_to(aged.min(held)), cost_up_to(Csn(u64::MAX)));
                    old + all >= DELETES_COST_HIGH && old * PURGED_SHARE >= all
                }
            };
            let is_overdue = replica.deleted_at.first_key_value().is_some_and(old);
            all_seen && aged == Csn(u64::MAX) || is_overdue || many()
        };
        self.chunks.active().filter(waiting).filter(due).map(|(chunk, _)| *chunk).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{chunk::Stored, store::DELETES_COST_MAX};

    const CHUNK: ChunkId = ChunkId(1);

    /// Deletes rows of the given cost in each second, and returns the second in which the first purge is due.
    fn first_purge(cost_in: impl Fn(u64) -> u64) -> Option<u64> {
        let (start, age) = (Instant::now(), Duration::from_secs(60));
        let mut replicas = Replicas::default();
        replicas.restore(CHUNK, Stored::default());
        (1..).find(|second| {
            let (now, cost) = (start + Duration::from_secs(*second), cost_in(*second));
            let replica = replicas.chunks.get_mut(&CHUNK).expect("it was restored");
            replica.deleted_at.insert(Csn(*second), DeleteArrival { at: Some(now), cost });
            replica.stored.deletes += cost;
            !replicas.with_deletes(age, Csn(u64::MAX), (start, now)).is_empty()
        })
    }

    #[test]
    fn a_steady_stream_of_deletes_is_purged_by_age_and_earlier_by_number() {
        assert_eq!(first_purge(|_| 1), Some(121));
        assert_eq!(first_purge(|_| DELETES_COST_MAX / 128), Some(78));
        assert_eq!(first_purge(|_| DELETES_COST_MAX / 80), Some(69));
    }

    #[test]
    fn small_old_deletes_do_not_start_the_purge_of_a_young_burst() {
        assert_eq!(
            first_purge(|second| if second == 40 { DELETES_COST_MAX / 2 } else { 1 }),
            Some(100)
        );
    }
}
