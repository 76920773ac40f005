//! Conflicts of a reservation: with commits that its snapshot lacks, with pending parts, and with claims.

use std::time::Instant;

use hypertide_proto::{
    ids::{AccessId, Boot, ChunkId, Csn, Epoch, TxnId},
    row_lock::LockStrength,
};

use super::{
    Replicas, Rows, of_chunk,
    reserved::{ChangedPlaces, CommittedPlaces},
};
use crate::{ClaimAnswer, Error, Tombstone, WantedPlaces, tombstone::ScopedPlaces};

/// Stands for a transaction that has no number yet. No access node reaches this counter.
const UNNUMBERED: TxnId = TxnId { access: AccessId(0), boot: Boot(0), seq: u64::MAX };

/// The places that a transaction asks for, by a part or by a claim.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlaceRequest<'a> {
    pub(super) txn: TxnId,
    pub(super) chunk: ChunkId,
    /// `None` if a witness has held the places since the snapshot, so that each later lock conflicts.
    pub(super) epoch: Option<Epoch>,
    pub(super) snapshot: Csn,
    pub(super) places: ScopedPlaces<'a>,
    pub(super) strength: LockStrength,
}

impl PlaceRequest<'_> {
    /// Returns true if both cannot be granted. They must be of the same chunk.
    pub(super) fn conflicts_with(&self, other: &PlaceRequest<'_>) -> bool {
        self.txn != other.txn
            && self.strength.conflicts_with(other.strength)
            && self.places.overlaps(other.places)
    }
}

impl Rows {
    /// Returns the tombstone, if the part has one that reserves places.
    pub(super) fn reservation(&self) -> Option<&Tombstone> {
        self.tombstone.as_ref().filter(|_| self.undone_from().is_none())
    }

    pub(super) fn place_request(&self) -> Option<PlaceRequest<'_>> {
        self.reservation().map(|tombstone| PlaceRequest {
            txn: self.key.txn,
            chunk: self.key.chunk,
            epoch: Some(self.epoch),
            snapshot: tombstone.snapshot,
            places: tombstone.places(),
            strength: tombstone.strength(),
        })
    }
}

impl Replicas {
    /// Refuses a part if another transaction, invisible at its snapshot, has reserved or claimed the same places.
    ///
    /// Rows inserted after the snapshot do not conflict, since the tombstone does not touch them. Nor do the commits that a
    /// witness has `compared` with the part.
    pub(crate) fn check_reservation(
        &self,
        rows: &Rows,
        compared: Csn,
        now: Instant,
    ) -> Result<(), Error> {
        let Some(mut request) = rows.place_request() else { return Ok(()) };
        request.snapshot = request.snapshot.max(compared);
        request.epoch.take_if(|_| compared > Csn(0));
        let PlaceRequest { chunk, snapshot, .. } = request;
        if let Some(csn) = self.possible_change(request) {
            let what = format!("commit {csn} changed the same rows after snapshot {snapshot}");
            return Err(Error::Contended { chunk, what });
        }
        let holder = self.holders(request, now).next();
        match holder.or_else(|| self.preferred_waiter(request, now)) {
            Some(txn) => {
                let what = format!("transaction {txn} is about to change the same rows");
                Err(Error::Reserved { chunk, what })
            }
            None => Ok(()),
        }
    }

    /// Returns a commit after the snapshot that changed one of the places, or whose places are no longer known.
    pub(super) fn possible_change(&self, request: PlaceRequest<'_>) -> Option<Csn> {
        self.known_change(request).or_else(|| self.forgotten_commit(request))
    }

    fn forgotten_commit(&self, request: PlaceRequest<'_>) -> Option<Csn> {
        Some(self.chunks.get(&request.chunk)?.known).filter(|known| *known > request.snapshot)
    }

    /// Returns a commit after the snapshot that changed one of the places.
    ///
    /// A lock counts as a change if the epoch may have begun, or this node may have started, after the snapshot. The request may
    /// then renew a reservation that only other replicas knew or that a crash has taken, and both transactions would have held the place at the same time.
    pub(super) fn known_change(&self, request: PlaceRequest<'_>) -> Option<Csn> {
        self.find_change(request, |commit| commit.may_exclude(request.places, request.strength))
    }

    /// Like [`Self::known_change`], among the commits that `conflict`.
    fn find_change(
        &self,
        request: PlaceRequest<'_>,
        conflict: impl Fn(&CommittedPlaces) -> bool,
    ) -> Option<Csn> {
        let replica = self.chunks.get(&request.chunk)?;
        let ignores_locks = replica
            .epoch_start
            .is_some_and(|(epoch, csn)| Some(epoch) == request.epoch && csn <= request.snapshot);
        let is_change = |commit: &CommittedPlaces| match &commit.changed {
            ChangedPlaces::Listed(changed) if ignores_locks => {
                !changed.is_empty()
                    && request
                        .places
                        .overlaps(ScopedPlaces { hashes: Some(changed), scope: commit.scope })
            }
            ChangedPlaces::Listed(_) | ChangedPlaces::All => request
                .places
                .overlaps(ScopedPlaces { hashes: commit.all.as_deref(), scope: commit.scope }),
        };
        let mut later = replica.reserved.range(request.snapshot.next()..);
        later.find(|(_, commit)| is_change(commit) && conflict(commit)).map(|(csn, _)| *csn)
    }

    /// Returns the pending transactions with reservations in a chunk.
    pub(crate) fn chunk_holders(&self, chunk: ChunkId) -> Vec<TxnId> {
        let holding = self.pending.iter().filter(|(_, pending)| {
            pending.parts.range(of_chunk(chunk)).any(|(_, rows)| rows.reservation().is_some())
        });
        holding.map(|(txn, _)| *txn).collect()
    }

    /// Returns the other transactions whose parts or granted claims stand in the way. One may appear several times.
    pub(super) fn holders(
        &self,
        request: PlaceRequest<'_>,
        now: Instant,
    ) -> impl Iterator<Item = TxnId> {
        self.parts_of_others(request.txn, request.chunk)
            .filter_map(Rows::place_request)
            .chain(self.claims.granted(request.chunk, now))
            .filter(move |held| request.conflicts_with(held))
            .map(|held| held.txn)
    }

    /// Answers like a claim for which only pending deletes count as holders, but claims nothing. For `KeyShare`, only the
    /// removal of a key is a change, however strongly its commit had locked the row.
    pub(crate) fn probe_places(&self, txn: Option<TxnId>, wanted: &WantedPlaces) -> ClaimAnswer {
        let request = wanted.request_of(txn.unwrap_or(UNNUMBERED));
        let deletes = |one: &Tombstone| one.takes_rows() && one.places().overlaps(request.places);
        let mut parts = self.parts_of_others(request.txn, request.chunk);
        if let Some(rows) = parts.find(|rows| rows.reservation().is_some_and(deletes)) {
            return ClaimAnswer::Blocked(vec![rows.key.txn]);
        }
        let change = match request.strength == LockStrength::KeyShare {
            true => self.find_change(request, |commit| commit.removes_keys),
            false => self.known_change(request),
        };
        ClaimAnswer::Granted { changed: change.or(self.forgotten_commit(request)).is_some() }
    }

    /// Returns true if another transaction holds a single row only as a part of a range of time.
    pub(crate) fn is_held_by_range(&self, txn: TxnId, row: &WantedPlaces) -> bool {
        let request = row.request_of(txn);
        let mut held = self.parts_of_others(txn, row.chunk).filter_map(Rows::place_request);
        row.places.is_some()
            && held.any(|held| {
                (held.places.hashes.is_none() || held.places.scope.rule != row.scope.rule)
                    && request.conflicts_with(&held)
            })
    }

    fn parts_of_others(&self, own: TxnId, chunk: ChunkId) -> impl Iterator<Item = &Rows> {
        let others = self.pending.iter().filter(move |(txn, _)| **txn != own);
        others
            .flat_map(move |(_, pending)| pending.parts.range(of_chunk(chunk)))
            .map(|(_, rows)| &**rows)
    }
}
