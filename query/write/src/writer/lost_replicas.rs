//! The fate of a transaction with reservations in a chunk that has lost too many replicas.
//!
//! While the chunk can still take its parts, the commit waits for the replicas. Once it is sealed, a statement runs again in the
//! next generation, and a longer transaction fails.

use std::time::Instant;

use hypertide_meta::catalog::Reject;
use hypertide_proto::{ids::ChunkId, version::ClusterVersion};
use hypertide_runtime::Error;

use super::{RETRY_DELAY, Share, Writer, closed_concurrently};
use crate::deliver::contended;

/// End of the detail of an error that is a conflict only for those who can run their statement again.
const SEALED_EARLY: &str = "was sealed because it lacked replicas.";

impl Writer {
    /// Pauses and returns true if the commit should wait for a replica. Fails with 53000 at the deadline.
    pub(super) async fn pause_for_replicas(&mut self, deadline: Instant) -> Result<bool, Error> {
        let shortage = |share: &Share| {
            let image = self.context.catalog.image();
            let wanted = image.catalog.table(share.table.id)?.hypertable()?.min_in_sync;
            let in_sync = u16::try_from(share.chunk.in_sync.len()).ok()?;
            let chunk = share.chunk.id;
            (in_sync < wanted).then_some(Reject::TooFewInSync { chunk, in_sync, wanted })
        };
        let found = self.shares.values().filter(|share| share.has_renewed()).find_map(shortage);
        // An earlier proposal may have committed, which the next one finds out.
        let Some(reject) = found.filter(|_| !self.is_unsure()) else { return Ok(false) };
        if Instant::now() + RETRY_DELAY >= deadline {
            return Err(reject.into());
        }
        tokio::time::sleep(RETRY_DELAY).await;
        Ok(true)
    }

    /// Returns the error for reservations in a chunk that no longer takes the transaction's parts.
    pub(super) fn closed_error(&self, chunk: ChunkId) -> Error {
        let image = self.context.catalog.image();
        let is_sealed_early = !self.repeats_reads
            && image.catalog.cluster_version() >= ClusterVersion::DATABASES
            && image.catalog.chunk(chunk).is_some()
            && self
                .shares
                .get(&chunk)
                .is_some_and(|share| share.keyed.is_some() && !share.is_open());
        match is_sealed_early {
            true => contended(format_args!("Chunk {chunk} {SEALED_EARLY}")),
            false => closed_concurrently(chunk),
        }
    }
}

/// Returns the error that the client gets, after the last chance to run its statement again.
pub fn name_lost_replicas(error: Error) -> Error {
    match &error.detail {
        Some(detail) if error.state.0 == "40001" && detail.ends_with(SEALED_EARLY) => Error::of(
            "53000",
            "a chunk that the transaction has changed has lost too many replicas",
        )
        .with_detail(detail)
        .with_hint("Start the data nodes that are down, and run the transaction again."),
        _ => error,
    }
}
