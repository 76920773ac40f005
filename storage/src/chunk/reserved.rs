//! Reservations of transactions in a chunk.
//!
//! The reservations of recent commits are kept, so that a transaction whose snapshot lacks such a commit is refused if
//! it touches the same places. Commits whose reservations are no longer kept are at or below [`Replica::known`].
//! A copy of the chunk inherits them, so that a move refuses no transaction that its source would accept.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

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
/// Maximum number of places of a commit for which the strength of each is kept.
const WEAKER_PLACES_MAX: usize = 1024;

/// The places that a commit reserved. `None` stands for all in the scope.
#[derive(Debug)]
pub(super) struct CommittedPlaces {
    pub(super) all: Option<Vec<u64>>,
    pub(super) scope: PlaceScope,
    pub(super) changed: ChangedPlaces,
    /// The greatest strength with which it held one of them.
    pub(super) strength: LockStrength,
    /// The places of `all` that it held only with a lower strength, in ascending order.
    weaker: Vec<(u64, LockStrength)>,
    /// False if every row that it deleted has a new version with the same keys.
    pub(super) removes_keys: bool,
}

/// The reserved places that a commit changed. It only locked the others.
#[derive(Debug)]
pub(super) enum ChangedPlaces {
    All,
    Listed(Vec<u64>),
}

impl CommittedPlaces {
    /// Returns false if the commit held none of these places with a strength that excludes theirs.
    pub(super) fn may_exclude(&self, wanted: ScopedPlaces<'_>, strength: LockStrength) -> bool {
        let is_listed = !self.weaker.is_empty() && wanted.scope.rule == self.scope.rule;
        let (Some(all), Some(wanted), true) = (&self.all, wanted.hashes, is_listed) else {
            return strength.conflicts_with(self.strength);
        };
        wanted.iter().filter(|place| all.binary_search(place).is_ok()).any(|place| {
            let at = self.weaker.binary_search_by_key(place, |(own, _)| *own);
            let weaker = at.ok().and_then(|at| self.weaker.get(at));
            strength.conflicts_with(weaker.map_or(self.strength, |(_, own)| *own))
        })
    }
}

/// Lists the places that tombstones hold only with less than their `greatest` strength.
fn list_weaker<'a>(
    tombstones: impl Iterator<Item = &'a Tombstone> + Clone,
    greatest: LockStrength,
) -> Vec<(u64, LockStrength)> {
    let places = |one: &'a Tombstone| one.touched.iter().flatten().map(|at| (*at, one.strength()));
    let lower = tombstones.clone().filter(|one| one.strength() < greatest);
    let mut weaker: Vec<_> = lower.flat_map(places).collect();
    if weaker.is_empty() {
        return weaker;
    }
    weaker.extend(tombstones.filter(|one| one.strength() == greatest).flat_map(places));
    weaker.sort_unstable_by_key(|(place, strength)| (*place, Reverse(*strength)));
    weaker.dedup_by_key(|(place, _)| *place);
    weaker.retain(|(_, strength)| *strength < greatest);
    weaker.shrink_to_fit();
    weaker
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
        let weaker = match &all {
            Some(all) if all.len() <= WEAKER_PLACES_MAX => {
                list_weaker(tombstones.clone(), strength)
            }
            Some(_) | None => Vec::new(),
        };
        let mut changed = ChangedPlaces::All;
        if !tombstones.clone().all(|one| one.role.is_change()) {
            let changes = tombstones.filter(|one| one.role.is_change());
            if let (Some(hashes), own) = ScopedPlaces::merge(changes.map(Tombstone::places))
                && (hashes.is_empty() || own.rule == scope.rule)
            {
                changed = ChangedPlaces::Listed(hashes);
            }
        }
        self.keep_reserved(
            csn,
            CommittedPlaces { all, scope, changed, strength, weaker, removes_keys },
        );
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
                    weaker: Vec::new(),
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
            commit.weaker = Vec::new();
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
    reserved.all.as_ref().map_or(0, Vec::len) + changed + reserved.weaker.len()
}
