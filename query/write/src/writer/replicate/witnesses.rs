//! Renews reservations at a replica that no longer knows which places the commits since their snapshots have changed.
//!
//! Such a replica refuses them. One that has held them all along is a *witness*: it names a commit up to which none conflicts
//! with them, and the others need to compare only the later ones.

use std::time::Instant;

use futures::future::join_all;
use hypertide_meta::catalog::Chunk;
use hypertide_proto::{
    error::RpcError,
    ids::{Csn, Rid, TxnId},
    version::ClusterVersion,
    wire::storage::ReservationsRequest,
};
use hypertide_runtime::Error;

use crate::{
    place_claims::{CALL_TIMEOUT, call_within, find_disk},
    write_context::WriteContext,
    writer::{RETRY_DELAY, RowConflict, Share, Writer},
};

/// Appeals after which a refusal is final. A witness, or the local catalog, may lag behind the replica that refuses.
const APPEALS_MAX: u32 = 3;

impl Writer {
    /// Returns the error of a delivery, unless it may come from a renewal that can succeed with the findings of witnesses.
    pub(super) async fn appeal_to_witnesses(
        &mut self,
        error: Error,
        appeals: &mut u32,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.conflict != Some(RowConflict::Changed)
            || *appeals >= APPEALS_MAX
            || Instant::now() >= deadline
            || !self.shares.values().any(Share::is_renewing)
            || self.context.catalog.image().catalog.cluster_version() < ClusterVersion::DATABASES
        {
            return Err(error);
        }
        tokio::time::sleep(RETRY_DELAY * *appeals).await;
        self.refresh();
        let txn = self.txn.id();
        let mut all_answered = true;
        for share in self.shares.values_mut().filter(|share| share.is_renewing()) {
            let chunk = &share.chunk;
            let asking: Vec<_> = chunk
                .in_sync
                .iter()
                .map(|rid| ask_witness(&self.context, chunk, *rid, txn))
                .collect();
            for findings in join_all(asking).await {
                let findings = findings.inspect_err(
                    |error| tracing::debug!(%txn, %error, "a witness does not answer"),
                );
                all_answered &= findings.is_ok();
                for (number, csn) in findings.into_iter().flatten() {
                    let known = share.witnessed.entry(number).or_insert(csn);
                    *known = csn.max(*known);
                }
            }
        }
        // A silent replica soon answers or leaves the chunk.
        *appeals = (*appeals + u32::from(all_answered)).max(1);
        Ok(())
    }
}

/// Returns the numbers of the reservations that an in-sync replica holds, each with a commit up to which none conflicts with it.
async fn ask_witness(
    context: &WriteContext,
    chunk: &Chunk,
    rid: Rid,
    txn: TxnId,
) -> Result<Vec<(u32, Csn)>, RpcError> {
    let (cluster, address) = find_disk(context, rid)?;
    let mut client = context.channels.linked_storage(&address)?;
    let mut findings: Vec<(u32, Csn)> = Vec::new();
    loop {
        let request = ReservationsRequest {
            cluster: cluster.clone(),
            rid: Some(rid.into()),
            chunk: chunk.id.0,
            last_csn: chunk.last_csn.0,
            txn: Some(txn.into()),
            first_part: findings.last().map_or(0, |(number, _)| number + 1),
        };
        let parts =
            call_within(CALL_TIMEOUT, client.reservations(request)).await?.into_inner().parts;
        if parts.is_empty() {
            return Ok(findings);
        }
        findings.extend(parts.iter().map(|part| (part.part, Csn(part.compared_csn))));
    }
}
