//! The leader's requests to data nodes about the archive. Rows pass no access node.

use std::{sync::Arc, time::Duration};

use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn, Rid},
    wire::storage::{ArchiveReply, ArchiveRequest, ArchiveTask, ChunkPoint, ChunkSpec},
};

use super::Archiver;
use crate::{
    CatalogWriter, MetaNode,
    catalog::{Chunk, Health, Held, Layer, Line},
    reconcile::replica_copy::{address_of, held, lost_commits},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The layer that a delta continues.
#[derive(Clone, Copy)]
pub(super) struct LayerEnd {
    pub(super) line: u64,
    pub(super) layer: u64,
    pub(super) end: Held,
}

impl Archiver {
    /// Calls a disk for as long as it is not down and this node leads. The data node limits each step of its work.
    pub(super) async fn call(
        &self,
        rid: Rid,
        task: ArchiveTask,
        request: ArchiveRequest,
    ) -> Result<ArchiveReply, RpcError> {
        let request = ArchiveRequest {
            cluster: self.node.member()?.leader.group().cluster().0.to_vec().into(),
            rid: Some(rid.into()),
            location: self.archive.settings.location.clone(),
            task: task.into(),
            ..request
        };
        let mut client =
            self.node.config().channels.storage(&address_of(&self.node.image(), rid)?)?;
        let mut call = Box::pin(client.archive(request));
        loop {
            let image = self.node.image();
            let data = image.catalog.data_node(rid.node).filter(|data| data.rid == rid);
            let data = data.ok_or_else(|| {
                RpcError::new(Code::Stale, format_args!("{rid} is no longer registered"))
            })?;
            let failed = |code, what: &str| {
                RpcError::new(code, format_args!("data node {}: {what}", data.name))
            };
            if data.health == Health::Down {
                return Err(failed(Code::Unavailable, "it is down"));
            }
            if Self::of(&self.node).is_none_or(|now| now.archive.id != self.archive.id) {
                return Err(failed(Code::Cancelled, "the leader or the archive has changed"));
            }
            if let Ok(answer) = tokio::time::timeout(CHECK_INTERVAL, &mut call).await {
                return answer
                    .map(tonic::Response::into_inner)
                    .map_err(RpcError::from)
                    .map_err(|error| failed(error.code, &error.message));
            }
        }
    }

    /// Lets a disk write a layer that reaches `end`: a delta that continues `parent` if it can, or else a base.
    pub(super) async fn upload(
        &self,
        rid: Rid,
        task: ArchiveTask,
        parent: Option<LayerEnd>,
        end: Held,
    ) -> Result<Layer, RpcError> {
        let image = self.node.image();
        let asked = image.catalog.chunk(end.chunk).and_then(|chunk| chunk.asked);
        let seen = self.node.fleet().seen_replica(rid, end.chunk);
        let asked_ms = asked
            .filter(|asked| seen.is_some_and(|seen| seen.follows(*asked)))
            .map(|asked| asked.at_ms);
        let request = ArchiveRequest {
            line: parent.map_or(0, |own| own.line),
            tip: parent.map_or(0, |own| own.layer),
            from: parent.map(|own| point_of(own.end)),
            to: Some(point_of(end)),
            new_line: image.applied,
            ..request_for(end.chunk)
        };
        let reply = self.call(rid, task, request).await?;
        let ArchiveReply {
            line, layer: id, parent, first_csn, bytes, has_deletes, has_rows, ..
        } = reply;
        Ok(Layer {
            line,
            id,
            parent,
            first: Csn(first_csn),
            end: held(end.chunk, reply.csn, &reply.chain)?,
            bytes,
            asked_ms,
            has_deletes,
            has_rows,
        })
    }

    /// Lets a disk build its replica of a chunk from a line, as far as both have commits. Returns the end of the replica.
    pub(super) async fn install(
        &self,
        rid: Rid,
        task: ArchiveTask,
        chunk: &Chunk,
        line: &Line,
    ) -> Result<Held, RpcError> {
        let image = self.node.image();
        let request = ArchiveRequest {
            spec: Some(image.catalog.chunk_spec(image.catalog.table(chunk.table), chunk)),
            epoch: chunk.epoch.0,
            lost: chunk.lost.iter().map(lost_commits).collect(),
            line: line.id,
            tip: line.tip,
            to: Some(point_of(if line.end.csn < chunk.last_csn { line.end } else { chunk.end() })),
            ..ArchiveRequest::default()
        };
        let reply = self.call(rid, task, request).await?;
        held(chunk.id, reply.csn, &reply.chain)
    }

    /// Names the chunk in the message of an error.
    pub(super) fn about(&self, chunk: ChunkId, error: &RpcError) -> RpcError {
        let name = self
            .node
            .image()
            .catalog
            .chunk(chunk)
            .map_or_else(|| chunk.to_string(), |own| own.name.clone());
        RpcError::new(error.code, format_args!("chunk {name}: {}", error.message))
    }
}

/// Starts a new replica of a cold chunk from its line, so that the copy which follows need not move the cold rows.
pub(crate) async fn link_cold_replica(
    node: &Arc<MetaNode>,
    chunk: &Chunk,
    target: Rid,
) -> Result<(), RpcError> {
    let line =
        node.image().catalog.verified_line(chunk.id).copied().filter(|_| !chunk.knows(target));
    let Some((line, archiver)) = line.zip(Archiver::of(node)) else { return Ok(()) };
    // Waiting for a failed store would take the turn of copies that do not need it.
    if let Some(error) = &archiver.archive.error {
        return Err(RpcError::new(
            Code::Unavailable,
            format_args!("the chunk is cold, and the archive fails: {error}"),
        ));
    }
    match archiver.install(target, ArchiveTask::Link, chunk, &line).await {
        Err(error) if error.code == Code::Unavailable => return Err(error),
        Err(error) => tracing::debug!("copying all rows of cold chunk {}: {error}", chunk.id),
        Ok(_) => {}
    }
    Ok(())
}

pub(super) fn request_for(chunk: ChunkId) -> ArchiveRequest {
    ArchiveRequest {
        spec: Some(ChunkSpec { chunk: chunk.0, ..ChunkSpec::default() }),
        ..ArchiveRequest::default()
    }
}

fn point_of(held: Held) -> ChunkPoint {
    ChunkPoint { csn: held.csn.0, chain: held.chain.to_be_bytes().to_vec().into(), rows: 0 }
}
