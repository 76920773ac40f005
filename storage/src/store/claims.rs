//! Waits for places that other transactions hold; `chunk/claims.rs` has the rules.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::ids::{ChunkId, Csn, TxnId};
use tokio::sync::Notify;

use super::{ChunkStore, Part};
use crate::{ClaimAnswer, ClaimOwner, Error, WantedPlaces, batch::Encoded, tables::PartKey};

/// Longest wait of one call. The next call shows that the owner is alive.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(1);
/// Size of decoded reservations at which a listing of them ends.
const LISTED_BYTES_MAX: usize = 4 << 20;
/// Time after a restart in which the holders of lost reservations may not have sent them again: the default limit of an idle transaction.
const RESTART_DOUBT_TIME: Duration = Duration::from_secs(60);

impl ChunkStore {
    /// Queues a statement for places, and waits up to `wait` for them. Another call keeps its position in the queue.
    pub async fn claim(
        &self,
        owner: ClaimOwner,
        wanted: &WantedPlaces,
        wait: Duration,
    ) -> Result<ClaimAnswer, Error> {
        self.inner.check_open()?;
        let on_grant = Arc::new(Notify::new());
        let ask = || self.inner.replicas().claim(owner, wanted, &on_grant, Instant::now());
        let answer = ask();
        if wait.is_zero() || matches!(answer, ClaimAnswer::Granted { .. }) {
            return Ok(answer);
        }
        // The second answer tells whether the wait has succeeded.
        tokio::time::timeout(wait.min(CLAIM_WAIT_MAX), on_grant.notified()).await.ok();
        Ok(ask())
    }

    /// Claims the first `count` rows that no other transaction holds, and returns their positions. With `skips_changed`, a row
    /// that was changed after its snapshot counts as held.
    pub fn claim_free(
        &self,
        owner: ClaimOwner,
        rows: &[WantedPlaces],
        count: usize,
        skips_changed: bool,
    ) -> Result<Vec<u32>, Error> {
        self.inner.check_open()?;
        Ok(self.inner.replicas().claim_free(owner, rows, count, skips_changed, Instant::now()))
    }

    /// Finds out whether another transaction is deleting rows, or has changed them. Claims nothing.
    pub(crate) fn probe_places(&self, txn: Option<TxnId>, wanted: &WantedPlaces) -> ClaimAnswer {
        self.inner.replicas().probe_places(txn, wanted)
    }

    /// Returns true if another transaction holds one of these rows as a part of a range of time.
    pub(crate) fn has_range_holder<'a>(
        &self,
        txn: TxnId,
        mut rows: impl Iterator<Item = &'a WantedPlaces>,
    ) -> bool {
        let replicas = self.inner.replicas();
        rows.any(|row| replicas.is_held_by_range(txn, row))
    }

    /// Returns the pending transactions with reservations in a chunk.
    pub(crate) fn chunk_holders(&self, chunk: ChunkId) -> Vec<TxnId> {
        self.inner.replicas().chunk_holders(chunk)
    }

    /// Returns a commit up to which none conflicts with a pending reservation; `None` if a restart may have taken that of another
    /// holder, which only the other replicas would know.
    pub(crate) fn vouch_for(&self, txn: TxnId, chunk: ChunkId, number: u32) -> Option<Csn> {
        let replicas = self.inner.replicas();
        if replicas.has_restarted && self.inner.opened.elapsed() < RESTART_DOUBT_TIME {
            return None;
        }
        let part = PartKey { txn, chunk, number };
        let witnessed = replicas.witness_reservations(part);
        let (rows, compared) = witnessed.first().filter(|(rows, _)| rows.key == part)?;
        Some(rows.tombstone.as_ref()?.snapshot.max(*compared))
    }

    /// Returns the next reservations of a transaction in a chunk as they arrived, each with a commit up to which none conflicts
    /// with it.
    pub(crate) fn list_reservations(&self, first: PartKey) -> Result<Vec<(Part, Csn)>, Error> {
        let replicas = self.inner.replicas();
        let Some(spec) = replicas.spec(first.chunk) else { return Ok(Vec::new()) };
        let witnessed = replicas.witness_reservations(first);
        drop(replicas);
        let mut parts = Vec::new();
        let mut bytes = 0;
        for (part, compared) in witnessed {
            let tombstone = part.tombstone.as_ref().expect("it is a reservation");
            let Encoded { rows, hash, payload, decoded_bytes } = tombstone.encode()?;
            if hash != part.hash {
                return Err(Error::Invalid(format!("{} was encoded by another program", part.key)));
            }
            let number = part.key.number;
            parts.push((
                Part {
                    spec: spec.clone(),
                    epoch: part.epoch,
                    number,
                    rows,
                    hash,
                    payload,
                    decoded_bytes,
                },
                compared,
            ));
            bytes += decoded_bytes as usize + spec.origin.len() + size_of::<Part>();
            if bytes >= LISTED_BYTES_MAX {
                break;
            }
        }
        Ok(parts)
    }

    /// Ends the claims of a statement, also those that arrive later.
    pub fn release_claims(&self, owner: ClaimOwner) {
        self.inner.replicas().release_claims(owner, Instant::now());
    }
}
