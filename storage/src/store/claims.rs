//! Waits for places that other transactions hold; `chunk/claims.rs` has the rules.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::ids::{ChunkId, TxnId};
use tokio::sync::Notify;

use super::ChunkStore;
use crate::{ClaimAnswer, ClaimOwner, Error, WantedPlaces};

/// Longest wait of one call. The next call shows that the owner is alive.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(1);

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

    /// Returns the pending transactions with reservations in a chunk.
    pub(crate) fn chunk_holders(&self, chunk: ChunkId) -> Vec<TxnId> {
        self.inner.replicas().chunk_holders(chunk)
    }

    /// Ends the claims of a statement, also those that arrive later.
    pub fn release_claims(&self, owner: ClaimOwner) {
        self.inner.replicas().release_claims(owner, Instant::now());
    }
}
