//! Reservations of transactions in a chunk, and the time for which deleted rows are kept.
//!
//! The reservations of recent commits are kept, so that a transaction whose snapshot lacks such a commit is refused if
//! it touches the same places. Commits whose reservations are no longer kept are at or below [`Replica::known`].
//! A copy of the chunk inherits them, so that a move refuses no transaction that its source would accept.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::{
    ids::{ChunkId, Csn},
    row_lock::LockStrength,
};

use super::{Commit, Replica, Replicas, Rows};
use crate::{
    PlaceScope, Tombstone, TombstoneRole, store::DELETES_COST_MAX, tables::RecentReservations,
    tombstone::ScopedPlaces,
};

/// Maximum number of commits of a chunk whose reservations are kept, and of reserved places in all of them.
const RESERVED_MAX: usize = 1 << 15;
const RESERVED_PLACES_MAX: usize = 1 << 20;
/// If a chunk has many deletes, a purge is worthwhile once it removes one of this many.
const PURGED_SHARE: usize = 8;

/// The places that a commit reserved. `None` stands for all in the scope.
#[derive(Debug)]
pub(super) struct CommittedPlaces {
    pub(super) all: Option<Vec<u64>>,
    pub(super) scope: PlaceScope,
    pub(super) changed: ChangedPlaces,
    /// The greatest strength with which it held one of them.
    pub(super) strength: LockStrength,
    /// False if every row that it deleted has a new version with the same keys.
    pub(super) removes_keys: bool,
}

/// The reserved places that a commit changed. It only locked the others.
#[derive(Debug)]
pub(super) enum ChangedPlaces {
    All,
    Listed(Vec<u64>),
}

impl Replicas {
    /// Returns the reservations for a copy that ends at commit `to`.
    pub(crate) fn recent_reservations(
        &self,
        chunk: ChunkId,
        to: Csn,
    ) -> Option<RecentReservations> {
        let replica = self.chunks.get(&chunk)?;
        let commits = replica.reserved.range(..=to).map(|(csn, places)| (*csn, places.all.clone()));
        let scopes = replica.reserved.range(..=to).map(|(csn, places)| (*csn, places.scope));
        let scopes = scopes.filter(|(_, scope)| *scope != PlaceScope::UNBOUNDED).collect();
        Some(RecentReservations {
            after: replica.known.min(to),
            commits: commits.collect(),
            scopes,
        })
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
        (opened, now): (Instant, Instant),
    ) -> Csn {
        let Some(replica) = self.chunks.get(&chunk) else { return Csn(0) };
        let young =
            |at: &Option<Instant>| now.saturating_duration_since(at.unwrap_or(opened)) < age;
        let first = replica.deleted_at.iter().find(|(_, at)| young(at));
        first.map_or(Csn(u64::MAX), |(csn, _)| Csn(csn.0.saturating_sub(1)))
    }

    /// Returns chunks whose deleted rows are due for a purge: all their deletes are older than `age`, or one is older
    /// than twice that. The second condition keeps a chunk with a steady stream of deletes from being rewritten all the
    /// time. If there are so many that more may soon be refused, it is enough that one of [`PURGED_SHARE`] is older than
    /// `age`. Deletes after `held`, the oldest snapshot in use, are not due.
    pub(crate) fn with_deletes(
        &self,
        age: Duration,
        held: Csn,
        times: (Instant, Instant),
    ) -> Vec<ChunkId> {
        let (opened, now) = times;
        let old = |(csn, at): (&Csn, &Option<Instant>)| {
            let since = now.saturating_duration_since(at.unwrap_or(opened));
            *csn <= held && since >= age * 2
        };
        let waiting = |(_, replica): &(&ChunkId, &Replica)| {
            let whole = replica.damaged.is_none() && replica.suspect.is_none();
            replica.stored.deletes > 0 && whole && replica.removed.is_none()
        };
        let due = |(chunk, replica): &(&ChunkId, &Replica)| {
            let aged = self.deletes_aged(**chunk, age, times);
            let all_seen = replica.deleted_at.last_key_value().is_none_or(|(csn, _)| *csn <= held);
            let many = || {
                let purged = replica.deleted_at.range(..=aged.min(held)).count();
                replica.stored.deletes >= DELETES_COST_MAX / 4
                    && purged * PURGED_SHARE >= replica.deleted_at.len()
            };
            all_seen && aged == Csn(u64::MAX) || replica.deleted_at.iter().any(old) || many()
        };
        self.chunks.active().filter(waiting).filter(due).map(|(chunk, _)| *chunk).collect()
    }
}

/// Returns the last commit that reserved something; 0 if none did.
pub(crate) fn last_reserved(commits: &[Commit]) -> Csn {
    let reserving = |commit: &&Commit| commit.parts.iter().any(|rows| rows.reservation().is_some());
    commits.iter().filter(reserving).map(|commit| commit.csn).max().unwrap_or_default()
}

impl Replica {
    /// Keeps the reservations of a commit, and drops the oldest ones beyond the limits.
    pub(super) fn reserve(&mut self, csn: Csn, parts: &[Arc<Rows>]) {
        let tombstones = parts.iter().filter_map(|rows| rows.reservation());
        let Some(strength) = tombstones.clone().map(Tombstone::strength).max() else { return };
        let (all, scope) = ScopedPlaces::merge(tombstones.clone().map(Tombstone::places));
        let removes_keys =
            tombstones.clone().any(|one| one.role == TombstoneRole::Change && one.takes_rows());
        let mut changed = ChangedPlaces::All;
        if !tombstones.clone().all(|one| one.role.is_change()) {
            let changes = tombstones.filter(|one| one.role.is_change());
            if let (Some(hashes), own) = ScopedPlaces::merge(changes.map(Tombstone::places))
                && (hashes.is_empty() || own.rule == scope.rule)
            {
                changed = ChangedPlaces::Listed(hashes);
            }
        }
        self.keep_reserved(csn, CommittedPlaces { all, scope, changed, strength, removes_keys });
    }

    /// Replaces the reservations of the commits up to `to` by those of the replica from which they were copied.
    pub(super) fn inherit_reserved(&mut self, inherited: RecentReservations, to: Csn) {
        if self.known > to {
            return;
        }
        self.forget_reserved(to);
        self.known = inherited.after;
        self.widened = Csn(0);
        let scopes = BTreeMap::from_iter(inherited.scopes);
        for (csn, all) in inherited.commits {
            self.keep_reserved(
                csn,
                CommittedPlaces {
                    all,
                    scope: scopes.get(&csn).copied().unwrap_or(PlaceScope::UNBOUNDED),
                    changed: ChangedPlaces::All,
                    strength: LockStrength::Update,
                    removes_keys: true,
                },
            );
        }
    }

    fn keep_reserved(&mut self, csn: Csn, reserved: CommittedPlaces) {
        if csn <= self.known {
            return;
        }
        self.reserved_places += places(&reserved);
        self.reserved.insert(csn, reserved);
        // The times of a commit suffice to tell it from changes of older rows.
        for (older, commit) in self.reserved.range_mut(self.widened.next()..) {
            if self.reserved_places <= RESERVED_PLACES_MAX {
                break;
            }
            self.reserved_places -= places(commit);
            commit.all = None;
            commit.changed = ChangedPlaces::All;
            self.widened = *older;
        }
        while (self.reserved.len() > RESERVED_MAX || self.reserved_places > RESERVED_PLACES_MAX)
            && let Some((oldest, gone)) = self.reserved.pop_first()
        {
            self.reserved_places -= places(&gone);
            self.known = self.known.max(oldest);
        }
    }

    /// Drops the reservations of all commits up to `csn`.
    pub(super) fn forget_reserved(&mut self, csn: Csn) {
        self.known = self.known.max(csn);
        let later = self.reserved.split_off(&self.known.next());
        let gone = std::mem::replace(&mut self.reserved, later);
        self.reserved_places -= gone.values().map(places).sum::<usize>();
    }
}

/// Counts the places that a commit reserved individually.
fn places(reserved: &CommittedPlaces) -> usize {
    let changed = match &reserved.changed {
        ChangedPlaces::All => 0,
        ChangedPlaces::Listed(changed) => changed.len(),
    };
    reserved.all.as_ref().map_or(0, Vec::len) + changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::Stored;

    const CHUNK: ChunkId = ChunkId(1);

    #[test]
    fn a_steady_stream_of_deletes_is_purged_by_age_and_earlier_by_number() {
        let (start, age) = (Instant::now(), Duration::from_secs(60));
        // Deletes one row in each second, and returns the second in which the first purge is due.
        let due_after = |cost: u64| {
            let mut replicas = Replicas::default();
            replicas.restore(CHUNK, Stored::default());
            (1..).find(|second| {
                let now = start + Duration::from_secs(*second);
                let replica = replicas.chunks.get_mut(&CHUNK).expect("it was restored");
                replica.deleted_at.insert(Csn(*second), Some(now));
                replica.stored.deletes = cost;
                !replicas.with_deletes(age, Csn(u64::MAX), (start, now)).is_empty()
            })
        };
        assert_eq!(due_after(1), Some(121));
        assert_eq!(due_after(DELETES_COST_MAX / 4), Some(69));
    }
}
