//! Snapshot leases: keep the row versions that a snapshot sees beyond their usual age.
//!
//! While a long transaction reads at one snapshot, its access node keeps renewing the lease; without renewal the lease
//! expires. Leases are kept in memory only. After a restart, a node counts the age of its old versions from the start,
//! which leaves more than enough time for the next renewal. The archive has a lease, too, which heartbeats move.
//!
//! Leases yield before writers are refused: on the whole node if disk space gets low, and in a chunk whose deletes
//! approach their limit. Old versions are then kept for their usual age only.

use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};

use hypertide_proto::ids::{ChunkId, Csn};

use super::{ChunkStore, DELETES_COST_HIGH, Inner, lock};

/// Maximum duration of a lease, so that a mistaken request cannot fill the disk.
const LEASE_MAX: Duration = Duration::from_secs(10 * 60);
/// Maximum number of leases; beyond it, the one that ends first is dropped.
const LEASES_MAX: usize = 1024;
/// Free disk space below which leases yield, as a multiple of the reserve.
const LEASED_RESERVES_MIN: u64 = 2;
/// Stands for the oldest leased snapshot if there is none.
const NO_LEASE: Csn = Csn(u64::MAX);

/// Leased snapshots with the end of each lease.
#[derive(Debug, Default)]
pub(crate) struct Leases(Mutex<BTreeMap<Csn, Instant>>);

impl Leases {
    /// Leases a snapshot until the given time. A lease that ends later stays as it is.
    fn hold(&self, snapshot: Csn, (now, until): (Instant, Instant)) {
        let mut leases = lock(&self.0);
        leases.retain(|_, end| *end > now);
        let end = leases.entry(snapshot).or_insert(until);
        *end = until.max(*end);
        if leases.len() > LEASES_MAX
            && let Some((first, _)) = leases.iter().min_by_key(|(_, end)| **end)
        {
            let first = *first;
            leases.remove(&first);
        }
    }

    /// Returns the oldest leased snapshot; the greatest possible snapshot if there is none.
    fn oldest(&self, now: Instant) -> Csn {
        let leases = lock(&self.0);
        let held = leases.iter().find(|(_, end)| **end > now);
        held.map_or(NO_LEASE, |(snapshot, _)| *snapshot)
    }
}

impl Inner {
    /// Returns the oldest leased snapshot, as far as disk space allows to keep it.
    pub(super) fn kept_snapshot(&self, now: Instant) -> Csn {
        let oldest = self.leases.oldest(now).min(self.files.archive().lease());
        let needed = self.config.space_reserve_bytes.saturating_mul(LEASED_RESERVES_MIN);
        // Nothing is given up for a disk that cannot tell its free space; writers report that error.
        let yields = oldest < NO_LEASE && self.free_bytes().is_ok_and(|free| free < needed);
        if yields { NO_LEASE } else { oldest }
    }

    /// Returns the oldest leased snapshot for which a purge of this chunk keeps deleted rows.
    pub(crate) fn kept_snapshot_of(&self, chunk: ChunkId, now: Instant) -> Csn {
        let yields = self.replicas().deletes_cost(chunk) >= DELETES_COST_HIGH;
        if yields { NO_LEASE } else { self.kept_snapshot(now) }
    }

    /// Returns the chunks whose deleted rows are due for a purge.
    pub(super) fn due_purges(&self, now: Instant) -> Vec<ChunkId> {
        let kept = self.kept_snapshot(now);
        let replicas = self.replicas();
        let due_at =
            |kept| replicas.with_deletes(self.config.version_age, kept, (self.opened, now));
        let mut due = due_at(kept);
        if kept < NO_LEASE {
            let yields = |chunk: &ChunkId| replicas.deletes_cost(*chunk) >= DELETES_COST_HIGH;
            due.retain(|chunk| !yields(chunk));
            due.extend(due_at(NO_LEASE).into_iter().filter(yields));
        }
        due
    }
}

impl ChunkStore {
    /// Keeps the row versions that a snapshot sees for a while, as far as they still exist and disk space allows.
    pub fn hold_snapshot(&self, snapshot: Csn, lease: Duration) {
        let now = Instant::now();
        self.inner.leases.hold(snapshot, (now, now + lease.min(LEASE_MAX)));
    }

    /// Returns the oldest leased snapshot.
    #[must_use]
    pub fn held_snapshot(&self) -> Option<Csn> {
        Some(self.inner.leases.oldest(Instant::now())).filter(|oldest| *oldest < NO_LEASE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_lease_that_runs_counts() {
        let (leases, now) = (Leases::default(), Instant::now());
        let at = |seconds| now + Duration::from_secs(seconds);
        assert_eq!(leases.oldest(now), Csn(u64::MAX));
        leases.hold(Csn(7), (now, at(10)));
        leases.hold(Csn(5), (now, at(5)));
        // A delayed renewal does not shorten the lease.
        leases.hold(Csn(7), (now, at(1)));
        assert_eq!(leases.oldest(at(4)), Csn(5));
        assert_eq!(leases.oldest(at(5)), Csn(7));
        assert_eq!(leases.oldest(at(10)), Csn(u64::MAX));
    }

    #[test]
    fn there_are_not_too_many() {
        let (leases, now) = (Leases::default(), Instant::now());
        for number in 0..2 * LEASES_MAX as u64 {
            leases.hold(Csn(number), (now, now + Duration::from_secs(number + 1)));
        }
        assert_eq!(lock(&leases.0).len(), LEASES_MAX);
        assert_eq!(leases.oldest(now), Csn(LEASES_MAX as u64));
    }
}
