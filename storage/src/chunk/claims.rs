//! Claims: the queue of statements that wait for places of a chunk.
//!
//! ```text
//! claim --> waiting --all places free, in order of arrival--> granted --release, decision or expiry--> gone
//! ```
//!
//! A granted claim keeps other transactions away while its statement reads the rows again and sends its parts. Claims give
//! fairness and progress. Safety rests on parts alone, so claims live in the memory of one replica and may be lost.
//!
//! - A claim gets all its places at once. A waiting one holds none, and so causes no deadlock.
//! - Short transactions cannot starve a claim of many places: newcomers stand back for it, unless it has waited for one
//!   holder for [`PREFERENCE_TIME`].
//! - Each decision visits all claims of the node.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::{
    ids::{ChunkId, Csn, Epoch, TxnId},
    row_lock::LockStrength,
};
use tokio::sync::Notify;

use super::{Replicas, contention::PlaceRequest};
use crate::{PlaceScope, tombstone::ScopedPlaces};

/// Lifetime of a claim whose owner does not know it as granted. A waiting owner asks at least every second.
const WAITING_LEASE: Duration = Duration::from_secs(3);
/// Lifetime of a granted claim after the last request of its owner.
const GRANTED_LEASE: Duration = Duration::from_secs(30);
/// Longest wait for one holder during which newcomers leave the free places of a claim alone.
const PREFERENCE_TIME: Duration = Duration::from_millis(500);
/// Number of released owners whose late requests are recognized.
const RELEASED_MAX: usize = 16_384;

/// The statement that claims places.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimOwner {
    /// Its transaction.
    pub txn: TxnId,
    /// Distinguishes the statements of the transaction.
    pub statement: u64,
}

/// Places of one chunk that a statement wants to reserve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedPlaces {
    /// The chunk.
    pub chunk: ChunkId,
    /// The chunk's epoch as the statement knows it.
    pub epoch: Epoch,
    /// The snapshot at which the statement read the rows.
    pub snapshot: Csn,
    /// In ascending order; `None` for all in the scope.
    pub places: Option<Vec<u64>>,
    /// The rule and the times of the places.
    pub scope: PlaceScope,
    /// Strength of the reservation.
    pub strength: LockStrength,
}

/// The state of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimAnswer {
    /// The places belong to the statement.
    Granted {
        /// True if a commit after the snapshot may have changed one of them.
        changed: bool,
    },
    /// These transactions hold some of the places. Empty while the claim only stands back for an earlier one.
    Blocked(Vec<TxnId>),
}

/// The claims of a data node.
#[derive(Debug, Default)]
pub(super) struct ClaimQueues {
    /// By chunk and order of arrival.
    claims: BTreeMap<ClaimPosition, PlaceClaim>,
    arrivals: u64,
    released: BTreeSet<ClaimOwner>,
    /// The same owners, the oldest first.
    release_order: VecDeque<ClaimOwner>,
}

type ClaimPosition = (ChunkId, u64);

#[derive(Debug)]
struct PlaceClaim {
    owner: ClaimOwner,
    wanted: WantedPlaces,
    state: ClaimState,
    expires: Instant,
    on_grant: Arc<Notify>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClaimState {
    /// No holder is known: the claim is new, or stands back for an earlier one.
    Queued,
    /// The claim has been waiting for this holder, and perhaps for others.
    Behind {
        holder: TxnId,
        since: Instant,
    },
    Granted,
}

impl Replicas {
    /// Adds a claim or renews it, and returns its state. A later grant notifies `on_grant`.
    pub(crate) fn claim(
        &mut self,
        owner: ClaimOwner,
        wanted: &WantedPlaces,
        on_grant: &Arc<Notify>,
        now: Instant,
    ) -> ClaimAnswer {
        if self.claims.released.contains(&owner) {
            return ClaimAnswer::Blocked(Vec::new());
        }
        self.claims.renew(owner, now);
        let position = self.claims.find(owner, wanted);
        let position = position
            .unwrap_or_else(|| self.claims.add(owner, wanted.clone(), ClaimState::Queued, now));
        self.claims.at(position).on_grant = Arc::clone(on_grant);
        self.advance_claims(now);
        let request = wanted.request_of(owner.txn);
        let claim = self.claims.at(position);
        claim.expires = now + claim.state.lease();
        if claim.state == ClaimState::Granted {
            return ClaimAnswer::Granted { changed: self.possible_change(request).is_some() };
        }
        let holders: BTreeSet<TxnId> = self.holders(request, now).collect();
        ClaimAnswer::Blocked(holders.into_iter().collect())
    }

    /// Claims the first `count` rows that no other transaction holds, and returns their positions.
    pub(crate) fn claim_free(
        &mut self,
        owner: ClaimOwner,
        rows: &[WantedPlaces],
        count: usize,
        skips_changed: bool,
        now: Instant,
    ) -> Vec<u32> {
        if self.claims.released.contains(&owner) {
            return Vec::new();
        }
        self.claims.renew(owner, now);
        self.advance_claims(now);
        let is_free = |(_, row): &(u32, &WantedPlaces)| {
            let request = row.request_of(owner.txn);
            self.holders(request, now).next().is_none()
                && !(skips_changed && self.known_change(request).is_some())
        };
        let (positions, mut free): (Vec<u32>, Vec<_>) =
            (0..).zip(rows).filter(is_free).take(count).unzip();
        free.sort_by_key(|row| (row.chunk, row.strength));
        for run in
            free.chunk_by(|one, next| (one.chunk, one.strength) == (next.chunk, next.strength))
        {
            self.claims.add(owner, WantedPlaces::merge(run), ClaimState::Granted, now);
        }
        positions
    }

    /// Ends the claims of a statement for good.
    pub(crate) fn release_claims(&mut self, owner: ClaimOwner, now: Instant) {
        let ClaimQueues { claims, released, release_order, .. } = &mut self.claims;
        claims.retain(|_, claim| claim.owner != owner);
        if released.insert(owner) {
            release_order.push_back(owner);
        }
        if release_order.len() > RELEASED_MAX
            && let Some(oldest) = release_order.pop_front()
        {
            released.remove(&oldest);
        }
        self.advance_claims(now);
    }

    /// Ends the claims of decided transactions, and passes their places on.
    pub(crate) fn end_claims(&mut self, decided: impl Iterator<Item = TxnId>, now: Instant) {
        if self.claims.claims.is_empty() {
            return;
        }
        let decided: BTreeSet<TxnId> = decided.collect();
        self.claims.claims.retain(|_, claim| !decided.contains(&claim.owner.txn));
        self.advance_claims(now);
    }

    /// Drops expired claims, and grants the waiting ones whose places are free.
    pub(crate) fn advance_claims(&mut self, now: Instant) {
        self.claims.claims.retain(|_, claim| claim.expires > now);
        let waiting =
            self.claims.claims.iter().filter(|(_, claim)| claim.state != ClaimState::Granted);
        let waiting: Vec<ClaimPosition> = waiting.map(|(position, _)| *position).collect();
        for position in waiting {
            let state = self.next_state(position, now);
            let claim = self.claims.at(position);
            claim.state = state;
            if state == ClaimState::Granted {
                claim.on_grant.notify_one();
            }
        }
    }

    fn next_state(&self, position: ClaimPosition, now: Instant) -> ClaimState {
        let claim = self.claims.claims.get(&position).expect("the claim is in its queue");
        let request = claim.request();
        if let ClaimState::Behind { holder, .. } = claim.state
            && self.holders(request, now).any(|txn| txn == holder)
        {
            return claim.state;
        }
        if let Some(holder) = self.holders(request, now).next() {
            return ClaimState::Behind { holder, since: now };
        }
        let mut earlier = self.claims.claims.range((request.chunk, 0)..position);
        match earlier.any(|(_, other)| self.is_preferred(other, request, now)) {
            true => ClaimState::Queued,
            false => ClaimState::Granted,
        }
    }

    /// Returns a waiting transaction for which a new request must stand back.
    pub(super) fn preferred_waiter(
        &self,
        request: PlaceRequest<'_>,
        now: Instant,
    ) -> Option<TxnId> {
        let mut claims = self.claims.of_chunk(request.chunk);
        claims
            .find(|(_, claim)| self.is_preferred(claim, request, now))
            .map(|(_, claim)| claim.owner.txn)
    }

    /// Returns true if a request must stand back for a waiting claim. A transaction for which the claim waits never does.
    fn is_preferred(&self, claim: &PlaceClaim, request: PlaceRequest<'_>, now: Instant) -> bool {
        matches!(claim.state, ClaimState::Behind { since, .. } if now < since + PREFERENCE_TIME)
            && request.conflicts_with(&claim.request())
            && self.holders(claim.request(), now).all(|holder| holder != request.txn)
    }
}

impl ClaimQueues {
    /// Returns the granted claims of a chunk.
    pub(super) fn granted(
        &self,
        chunk: ChunkId,
        now: Instant,
    ) -> impl Iterator<Item = PlaceRequest<'_>> {
        let claims = self.of_chunk(chunk).map(|(_, claim)| claim);
        claims
            .filter(move |claim| claim.state == ClaimState::Granted && claim.expires > now)
            .map(PlaceClaim::request)
    }

    fn of_chunk(&self, chunk: ChunkId) -> impl Iterator<Item = (&ClaimPosition, &PlaceClaim)> {
        self.claims.range((chunk, 0)..=(chunk, u64::MAX))
    }

    fn at(&mut self, position: ClaimPosition) -> &mut PlaceClaim {
        self.claims.get_mut(&position).expect("the claim is in its queue")
    }

    fn find(&self, owner: ClaimOwner, wanted: &WantedPlaces) -> Option<ClaimPosition> {
        let is_same = |claim: &PlaceClaim| {
            claim.owner == owner
                && claim.wanted.strength == wanted.strength
                && claim.wanted.places == wanted.places
                && claim.wanted.scope == wanted.scope
        };
        self.of_chunk(wanted.chunk).find(|(_, claim)| is_same(claim)).map(|(position, _)| *position)
    }

    fn add(
        &mut self,
        owner: ClaimOwner,
        wanted: WantedPlaces,
        state: ClaimState,
        now: Instant,
    ) -> ClaimPosition {
        self.arrivals += 1;
        let position = (wanted.chunk, self.arrivals);
        let expires = now + state.lease();
        self.claims.insert(
            position,
            PlaceClaim { owner, wanted, state, expires, on_grant: Arc::default() },
        );
        position
    }

    /// Drops expired claims, and extends the granted ones of the owner's transaction.
    fn renew(&mut self, owner: ClaimOwner, now: Instant) {
        self.claims.retain(|_, claim| claim.expires > now);
        for claim in self.claims.values_mut() {
            if claim.owner.txn == owner.txn && claim.state == ClaimState::Granted {
                claim.expires = now + GRANTED_LEASE;
            }
        }
    }
}

impl PlaceClaim {
    fn request(&self) -> PlaceRequest<'_> {
        self.wanted.request_of(self.owner.txn)
    }
}

impl ClaimState {
    const fn lease(self) -> Duration {
        match self {
            Self::Queued | Self::Behind { .. } => WAITING_LEASE,
            Self::Granted => GRANTED_LEASE,
        }
    }
}

impl WantedPlaces {
    fn scoped(&self) -> ScopedPlaces<'_> {
        ScopedPlaces { hashes: self.places.as_deref(), scope: self.scope }
    }

    pub(super) fn request_of(&self, txn: TxnId) -> PlaceRequest<'_> {
        let Self { chunk, epoch, snapshot, strength, .. } = *self;
        PlaceRequest { txn, chunk, epoch: Some(epoch), snapshot, places: self.scoped(), strength }
    }

    /// Joins the places of one or more rows of a chunk.
    fn merge(rows: &[&Self]) -> Self {
        let (places, scope) = ScopedPlaces::merge(rows.iter().map(|row| row.scoped()));
        Self { places, scope, ..**rows.first().expect("there is a row") }
    }
}
