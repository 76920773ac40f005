//! Reservations of transactions in a chunk.
//!
//! The reservations of recent commits are kept, so that a transaction whose snapshot lacks such a commit is refused if
//! it touches the same places. Commits whose reservations are no longer kept are at or below [`Replica::known`].
//! A copy of the chunk inherits them, so that a move refuses no transaction that its source would accept.

use std::{collections::BTreeMap, sync::Arc};

use hypertide_proto::{
    ids::{ChunkId, Csn},
    row_lock::LockStrength,
};

use super::{Commit, Replica, Replicas, Rows};
use crate::{
    PlaceScope, Tombstone, TombstoneRole, tables::RecentReservations, tombstone::ScopedPlaces,
};

/// Maximum number of commits of a chunk whose reservations are kept, and of reserved places in all of them.
const RESERVED_MAX: usize = 1 << 15;
const RESERVED_PLACES_MAX: usize = 1 << 20;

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
