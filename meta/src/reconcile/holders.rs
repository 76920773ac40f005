//! Keeps the *holders* of a chunk, the open transactions with reservations in it, able to commit while its replicas change.
//!
//! - A new replica gets their reservations from its source, as if their coordinators had sent them. Otherwise others could take the
//!   rows of an idle holder once the source is gone.
//! - A chunk is *sealing* until they have ended, unless that would stop other writers. This costs four calls a second for each.
//!
//! Safety depends on neither: a holder that is overlooked fails.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Epoch, Rid},
    version::ClusterVersion,
    wire::{
        storage::{PointWanted, PointsRequest, PrepareRequest, ReservationsRequest},
        types::TxnId,
    },
};

use super::{
    plan::is_gone,
    replica_copy::address_of,
    run::{is_leader, log_changed, propose},
};
use crate::{
    catalog::{Catalog, Chunk, ChunkState, Command, DataNode, DiskState},
    node::{CatalogWriter, Image, MetaNode},
};

/// Pause between two attempts of a handover.
const HANDOVER_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of sealing chunks whose holders are awaited at a time.
const SEALING_TASKS_MAX: usize = 256;
/// Pause before each look at the holders of a sealing chunk, and the looks of one task. The next plan starts another.
const SEALING_PAUSE: Duration = Duration::from_millis(250);
const SEALING_LOOKS: u32 = 2400;
/// Time limit of one look.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns when the holders at the source have ended, or hold their rows at the target too.
pub(super) async fn hand_over(
    node: &MetaNode,
    chunk: ChunkId,
    source: Rid,
    target: Rid,
    within: Duration,
) -> Result<(), RpcError> {
    // Forwarded reservations would hide the bug, except when the forwarding fails.
    #[cfg(feature = "bug_epoch_rule_off")]
    if hypertide_proto::planted::shown("bug_epoch_rule_off") {
        return Ok(());
    }
    let can_forward = node.image().catalog.cluster_version() >= ClusterVersion::DATABASES;
    let attempts = async {
        let mut behind = holders_at(node, source, chunk).await?;
        while !behind.is_empty() {
            // Most holders end by themselves meanwhile.
            tokio::time::sleep(HANDOVER_PAUSE).await;
            let at_source = holders_at(node, source, chunk).await?;
            behind.retain(|txn| at_source.contains(txn));
            if !can_forward {
                let at_target = holders_at(node, target, chunk).await?;
                behind.retain(|txn| !at_target.contains(txn));
                continue;
            }
            for txn in std::mem::take(&mut behind) {
                match forward_reservations(node, chunk, source, target, txn).await {
                    Ok(()) => {}
                    Err(error)
                        if matches!(
                            error.code,
                            Code::Reserved | Code::Contended | Code::Overloaded
                        ) =>
                    {
                        behind.push(txn)
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    };
    tokio::time::timeout(within, attempts).await.map_err(|_| too_late())?
}

async fn forward_reservations(
    node: &MetaNode,
    chunk: ChunkId,
    source: Rid,
    target: Rid,
    txn: TxnId,
) -> Result<(), RpcError> {
    let channels = &node.config().channels;
    let mut first_part = 0;
    loop {
        let image = node.image();
        let row = image
            .catalog
            .chunk(chunk)
            .filter(|row| row.in_sync.contains(&source) && row.has_member(target));
        let row = row.ok_or_else(|| RpcError::new(Code::Stale, "the replicas have changed"))?;
        let request = ReservationsRequest {
            cluster: cluster_of(node),
            rid: Some(source.into()),
            chunk: chunk.0,
            last_csn: row.last_csn.0,
            txn: Some(txn),
            first_part,
        };
        let parts = channels
            .storage(&address_of(&image, source)?)?
            .reservations(request)
            .await?
            .into_inner()
            .parts;
        let Some(last) = parts.last() else { return Ok(()) };
        first_part = last.part + 1;
        let request = PrepareRequest {
            cluster: cluster_of(node),
            txn: Some(txn),
            rid: Some(target.into()),
            parts,
            ..Default::default()
        };
        channels.storage(&address_of(&image, target)?)?.prepare(request).await?;
    }
}

/// Takes the next step in sealing a chunk of the image.
pub(super) async fn advance_seal(
    node: &Arc<MetaNode>,
    image: &Image,
    chunk: ChunkId,
    epoch: Epoch,
) {
    let catalog = &image.catalog;
    let Some(row) = catalog.chunk(chunk) else { return };
    let spares_holders =
        catalog.cluster_version() >= ClusterVersion::DATABASES && !would_block_keys(catalog, row);
    let command = match spares_holders {
        true if row.state == ChunkState::Sealing => {
            let has_room = node.jobs().sealing.len() < SEALING_TASKS_MAX;
            let is_reachable = live_nodes(catalog, row).next().is_some();
            if has_room && is_reachable && node.jobs().sealing.insert(chunk) {
                node.spawn(finish_seal(Arc::clone(node), chunk));
            }
            return;
        }
        true => Command::BeginSeal { chunk, epoch },
        false => Command::Seal { chunk, epoch },
    };
    log_changed(propose(node, command).await, |_| {
        format!(
            "sealed chunk {chunk}, which is full or lacks a replica; new rows go to a new chunk"
        )
    });
}

/// Seals a sealing chunk once the holders of the first look have ended. Later ones write their rows to the next generation.
async fn finish_seal(node: Arc<MetaNode>, chunk: ChunkId) {
    let mut awaited: Option<Vec<TxnId>> = None;
    for _ in 0..SEALING_LOOKS {
        tokio::time::sleep(SEALING_PAUSE).await;
        let image = node.image();
        let row = image.catalog.chunk(chunk).filter(|row| row.state == ChunkState::Sealing);
        let Some(row) = row.filter(|_| is_leader(&node)) else { break };
        let Some(oldest) = live_nodes(&image.catalog, row).next().map(|node| node.rid) else {
            break;
        };
        match holders_at(&node, oldest, chunk).await {
            Ok(holders) => {
                awaited.get_or_insert_with(|| holders.clone()).retain(|txn| holders.contains(txn))
            }
            Err(error) => tracing::debug!("cannot list the holders of chunk {chunk}: {error}"),
        }
        if awaited.as_ref().is_some_and(Vec::is_empty) {
            propose(&node, Command::Seal { chunk, epoch: row.epoch }).await;
        }
    }
    node.jobs().sealing.remove(&chunk);
}

/// Returns true if only a seal lets new keys be written in the range of a chunk. They are also reserved in a sealing chunk, whose
/// commits need enough replicas. Without any replica, nobody can search for a key anyway.
fn would_block_keys(catalog: &Catalog, chunk: &Chunk) -> bool {
    let table = catalog.table(chunk.table).expect("every chunk has a table");
    let needed = table.hypertable().map_or(1, |made| made.min_in_sync.max(1));
    let writable = live_nodes(catalog, chunk).filter(|node| node.disk_state != DiskState::Full);
    !table.columns.keys.is_empty()
        && live_nodes(catalog, chunk).next().is_some()
        && writable.count() < usize::from(needed)
}

/// Returns the nodes of the in-sync replicas, without those that are down.
fn live_nodes<'a>(catalog: &'a Catalog, chunk: &'a Chunk) -> impl Iterator<Item = &'a DataNode> {
    let nodes = chunk.in_sync.iter().filter_map(|rid| catalog.data_node(rid.node));
    nodes.filter(|node| !is_gone(node))
}

async fn holders_at(node: &MetaNode, rid: Rid, chunk: ChunkId) -> Result<Vec<TxnId>, RpcError> {
    Ok(list_holders(node, rid, &[chunk], LOOK_TIMEOUT).await?.concat())
}

/// Returns the holders of each of these chunks at a disk.
pub(super) async fn list_holders(
    node: &MetaNode,
    rid: Rid,
    chunks: &[ChunkId],
    within: Duration,
) -> Result<Vec<Vec<TxnId>>, RpcError> {
    let request = PointsRequest {
        cluster: cluster_of(node),
        rid: Some(rid.into()),
        wanted: chunks.iter().map(|chunk| PointWanted { chunk: chunk.0, csn: 0 }).collect(),
    };
    let mut client = node.config().channels.storage(&address_of(&node.image(), rid)?)?;
    let reply =
        tokio::time::timeout(within, client.points(request)).await.map_err(|_| too_late())??;
    Ok(reply.into_inner().found.into_iter().map(|found| found.holders).collect())
}

fn cluster_of(node: &MetaNode) -> Bytes {
    node.cluster().map_or_else(Bytes::new, |cluster| cluster.0.to_vec().into())
}

fn too_late() -> RpcError {
    RpcError::new(Code::DeadlineExceeded, "no success before the deadline")
}
