//! The task that copies a replica to a data node and joins it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn, Rid},
    version::ClusterVersion,
    wire::storage::{CatchUpReply, CatchUpRequest, LostCommits},
};
use tonic::Request;

use super::{
    holders::{advance_seal, hand_over},
    long_call::watch_call,
    plan::Reason,
    progress::Phase,
    run::PROPOSE_TIMEOUT,
};
use crate::{
    Error,
    archive::link_cold_replica,
    catalog::{Catalog, Chunk, ChunkState, Command, Held, Joiner, Loss, Outcome},
    node::{CatalogWriter, Image, MetaNode},
};

/// Time limit for a joining replica to fetch what it missed. Commits may have to wait for it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the reservations of open transactions to reach a new replica. The removal of its source waits longer.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bulk copies before a join. Each fetches what was committed during the previous one.
const BULKS: usize = 3;
/// After a bulk copy smaller than this, little is left for the join.
const BULK_SMALL_BYTES: u64 = 4 << 20;

/// Copies a replica to a node, and makes it a member of the in-sync set.
pub(super) async fn copy_replica(
    node: Arc<MetaNode>,
    chunk: Chunk,
    (target, source): (Rid, Rid),
    reason: Reason,
) {
    let key = (chunk.id, target.node);
    let is_move = matches!(reason, Reason::Order | Reason::Drain | Reason::Rebalance);
    let copy = Copy { node: &node, target, source, reason };
    match copy.run(chunk).await {
        Ok(()) => {
            let can_forward = node.image().catalog.cluster_version() >= ClusterVersion::DATABASES;
            if (is_move || can_forward)
                && let Err(error) = hand_over(&node, key.0, source, target, HANDOVER_TIMEOUT).await
            {
                tracing::info!(
                    "{target} lacks reservations of open transactions in chunk {}: {error}",
                    key.0
                );
            }
            let (bytes, took) = node.jobs().end(key).unwrap_or_default();
            let (id, ms) = (key.0, took.as_millis());
            tracing::info!(
                "copied chunk {id} from {source} to {target} ({reason:?}): {bytes} bytes in {ms} ms"
            );
        }
        Err(error) => {
            // Log the first failure only. While a node is down, every attempt fails.
            let failures = node.jobs().fail(key, error.to_string());
            if failures == 1 {
                tracing::info!("could not copy chunk {} from {source} to {target}: {error}", key.0);
            }
        }
    }
}

impl Reason {
    /// Returns the rate limit of a copy in bytes per second.
    pub(super) fn rate(self, catalog: &Catalog) -> u64 {
        match self {
            Self::Return | Self::Repair => catalog.rebalancing().repair_rate(),
            Self::Order | Self::Drain | Self::Rebalance => catalog.rebalancing().bytes_per_second,
        }
    }
}

struct Copy<'a> {
    node: &'a Arc<MetaNode>,
    target: Rid,
    source: Rid,
    reason: Reason,
}

impl Copy<'_> {
    async fn run(&self, chunk: Chunk) -> Result<(), RpcError> {
        if chunk.joining.iter().any(|joiner| joiner.rid == self.target) {
            // An earlier leader started this join. Drop it first, so that commits do not wait for a whole copy.
            self.change(Command::DropJoin { chunk: chunk.id, rid: self.target }).await?;
        }
        link_cold_replica(self.node, &chunk, self.target).await?;
        for bulk in 0..BULKS {
            let reply = self.copy_bulk(&chunk).await?;
            self.note(&chunk, Phase::Copying, &reply);
            if self.returns(&chunk, &reply).await? {
                return Ok(());
            }
            if reply.bytes < BULK_SMALL_BYTES {
                break;
            }
            if bulk > 0 && reply.whole {
                self.seal(chunk.id).await;
            }
        }
        let joiner = self.start(&chunk).await?;
        self.note(&chunk, Phase::Joining, &CatchUpReply::default());
        let finished = self.finish(&chunk, joiner).await;
        if finished.is_err() {
            let drop = Command::DropJoin { chunk: chunk.id, rid: self.target };
            self.change(drop).await?;
        }
        finished
    }

    /// Copies what the source has, for as long as that makes progress.
    async fn copy_bulk(&self, chunk: &Chunk) -> Result<CatchUpReply, RpcError> {
        let rate = self.reason.rate(&self.node.image().catalog);
        let call = self.catch_up(chunk, None, rate);
        let check = |catalog: &Catalog| self.check_bulk(catalog, chunk.id, rate);
        watch_call(self.node, chunk.id, &[self.target, self.source], call, check).await
    }

    /// Records the progress of a bulk copy at this rate, and fails if the copy should not go on.
    fn check_bulk(&self, catalog: &Catalog, chunk: ChunkId, rate: u64) -> Result<(), RpcError> {
        if self.reason == Reason::Order && !catalog.has_order(chunk) {
            return Err(RpcError::new(Code::Cancelled, "the operation was cancelled"));
        }
        let fleet = self.node.fleet();
        let Some(copied) = fleet.copied_bytes(self.target, chunk) else { return Ok(()) };
        self.node.jobs().note_call_bytes((chunk, self.target.node), copied);
        let new_rate = self.reason.rate(catalog);
        let ends_sooner = |bytes: u64| {
            u128::from(bytes) * u128::from(rate)
                < u128::from(bytes.saturating_sub(copied)) * u128::from(new_rate)
        };
        if fleet.replica_bytes(self.source, chunk).is_some_and(ends_sooner) {
            return Err(RpcError::new(Code::Cancelled, "the copy begins again at the higher rate"));
        }
        Ok(())
    }

    /// Seals a chunk that changes more during a whole copy than a delta can carry. No copy would ever reach its end.
    async fn seal(&self, id: ChunkId) {
        let image = self.node.image();
        let catalog = &image.catalog;
        let Some(chunk) = catalog.chunk(id) else { return };
        let Some(made) = catalog.table(chunk.table).and_then(|table| table.hypertable()) else {
            return;
        };
        let takers =
            catalog.data_nodes().filter(|node| catalog.takes_chunks_of(made, node)).count();
        if chunk.state == ChunkState::Open && takers >= usize::from(made.min_in_sync) {
            advance_seal(self.node, &image, id, chunk.epoch).await;
        }
    }

    /// Tries to return the replica to the in-sync set. This works if no commit has followed its last one.
    async fn returns(&self, chunk: &Chunk, reply: &CatchUpReply) -> Result<bool, RpcError> {
        let held = held(chunk.id, reply.reached_csn, &reply.reached_chain)?;
        let image = self.node.image();
        if image.catalog.chunk(chunk.id).is_none_or(|now| now.last_csn != held.csn) {
            return Ok(false);
        }
        let command = Command::Return { rid: self.target, held: vec![held] };
        let outcome = self.change(command).await?;
        Ok(outcome == Outcome::Changed(vec![chunk.id]))
    }

    async fn start(&self, chunk: &Chunk) -> Result<Joiner, RpcError> {
        let outcome = self.change(Command::StartJoin { chunk: chunk.id, rid: self.target }).await?;
        let Outcome::Chunks(chunks) = outcome else {
            return Err(RpcError::new(Code::Internal, "unexpected outcome of starting a join"));
        };
        let mut joiners = chunks.iter().flat_map(|chunk| &chunk.joining);
        let joiner = joiners.find(|joiner| joiner.rid == self.target).copied();
        joiner.ok_or_else(|| {
            let message =
                format_args!("{} is already in sync with chunk {}", self.target, chunk.id);
            RpcError::new(Code::Stale, message)
        })
    }

    async fn finish(&self, chunk: &Chunk, joiner: Joiner) -> Result<(), RpcError> {
        let place = Some((joiner.csn, joiner.chain));
        // Commits wait for the end of a join, so its copy has no rate limit.
        let asked = tokio::time::timeout(JOIN_TIMEOUT, self.catch_up(chunk, place, 0)).await;
        let late = |_| RpcError::new(Code::DeadlineExceeded, "the join took too long");
        let reply = asked.map_err(late)??;
        self.note(chunk, Phase::Joining, &reply);
        let held = held(chunk.id, reply.applied_csn, &reply.chain)?;
        self.change(Command::FinishJoin { rid: self.target, held }).await?;
        Ok(())
    }

    fn note(&self, chunk: &Chunk, phase: Phase, reply: &CatchUpReply) {
        let key = (chunk.id, self.target.node);
        self.node.jobs().advance(key, phase, reply.bytes, reply.whole);
    }

    /// Makes the target fetch what it lacks, up to `place` or everything that the source has.
    async fn catch_up(
        &self,
        chunk: &Chunk,
        place: Option<(Csn, u128)>,
        bytes_per_second: u64,
    ) -> Result<CatchUpReply, RpcError> {
        let image = self.node.image();
        let now = image.catalog.chunk(chunk.id);
        let gone =
            || RpcError::new(Code::NotFound, format_args!("chunk {} no longer exists", chunk.id));
        let now = now.ok_or_else(gone)?;
        let cluster = self.node.cluster().unwrap_or(hypertide_proto::ids::ClusterId([0; 16]));
        let chain = place.map(|(_, chain)| Bytes::copy_from_slice(&chain.to_be_bytes()));
        let request = Request::new(CatchUpRequest {
            cluster: Bytes::copy_from_slice(&cluster.0),
            rid: Some(self.target.into()),
            spec: Some(image.catalog.chunk_spec(image.catalog.table(now.table), now)),
            epoch: now.epoch.0,
            source: address_of(&image, self.source)?,
            source_rid: Some(self.source.into()),
            to_csn: place.map_or(0, |(csn, _)| csn.0),
            chain: chain.unwrap_or_default(),
            deadline_ms: 0,
            bytes_per_second,
            cold_lines: image.catalog.readable_lines(now.id).map(|line| line.id).collect(),
            lost: now.lost.iter().map(lost_commits).collect(),
        });
        let mut client = self.node.config().channels.storage(&address_of(&image, self.target)?)?;
        drop(image);
        let reply = client.catch_up(request).await?.into_inner();
        if reply.whole {
            self.node.fleet().note_replaced(
                self.target,
                held(chunk.id, reply.reached_csn, &reply.reached_chain)?,
            );
        }
        Ok(reply)
    }

    /// Proposes a command and waits until this node has applied it.
    async fn change(&self, command: Command) -> Result<Outcome, RpcError> {
        let proposed = self.node.propose(command, Instant::now() + PROPOSE_TIMEOUT).await;
        let (index, answer) = proposed.map_err(|error: Error| RpcError::from(error))?;
        // The next read of the catalog must include this change.
        self.node.applied(index, Instant::now() + PROPOSE_TIMEOUT).await?;
        answer.map_err(|reject| RpcError::new(Code::Stale, reject))
    }
}

pub(crate) fn address_of(image: &Image, rid: Rid) -> Result<String, RpcError> {
    let known = image.catalog.data_node(rid.node).filter(|node| node.rid == rid);
    known
        .map(|node| node.rpc.clone())
        .ok_or_else(|| RpcError::new(Code::Stale, format_args!("{rid} is no longer registered")))
}

pub(crate) fn lost_commits(loss: &Loss) -> LostCommits {
    LostCommits { after_csn: loss.after.0, up_to_csn: loss.up_to.0 }
}

pub(crate) fn held(chunk: ChunkId, csn: u64, chain: &[u8]) -> Result<Held, RpcError> {
    let chain = match chain {
        // The chunk has no commits.
        [] => 0,
        bytes => u128::from_be_bytes(
            bytes
                .try_into()
                .map_err(|_| RpcError::new(Code::Invalid, "field chain does not have 16 bytes"))?,
        ),
    };
    Ok(Held { chunk, csn: Csn(csn), chain })
}
