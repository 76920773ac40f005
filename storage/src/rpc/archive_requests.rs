//! The leader's requests to write layers to the archive, and to build replicas from it.

use std::sync::Arc;

use hypertide_archive::names;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ClusterId, Csn, Epoch},
    wire::{
        required,
        storage::{ArchiveReply, ArchiveRequest, ArchiveTask},
    },
};

use super::{DECISION_PATIENCE, DECISION_PAUSE, Service, pieces, spec};
use crate::{
    ChunkStore, Error, LineTip,
    store::transfer::{InstallForm, LineInstall, Wanted},
};

impl Service {
    pub(super) async fn serve_archive(
        &self,
        cluster: ClusterId,
        request: ArchiveRequest,
    ) -> Result<ArchiveReply, RpcError> {
        let task = ArchiveTask::try_from(request.task)
            .map_err(|error| RpcError::new(Code::Version, error))?;
        // Each step of the holders has a time limit. The slot outlives a caller that gives up.
        let slots = if matches!(task, ArchiveTask::Probe | ArchiveTask::Upload) {
            &self.round_slots
        } else {
            &self.chunk_slots
        };
        let slot = Arc::clone(slots)
            .acquire_owned()
            .await
            .map_err(|error| RpcError::new(Code::Internal, error))?;
        self.blocking(move |node| {
            let _slot = slot;
            let store = node.store();
            let form = match task {
                ArchiveTask::Probe => {
                    return Ok(store
                        .archive()
                        .stores
                        .open_new(&request.location)?
                        .check_owner(cluster)
                        .map(|()| ArchiveReply::default())?);
                }
                ArchiveTask::Warm => {
                    let chunk = spec(required(request.spec, "spec")?).chunk;
                    return node
                        .receive_alone(chunk, Epoch(request.epoch), || store.warm(chunk))
                        .map(|()| ArchiveReply::default());
                }
                ArchiveTask::Upload | ArchiveTask::UploadBase | ArchiveTask::UploadPurged => {
                    return upload(store, cluster, request);
                }
                ArchiveTask::Repair => InstallForm::Repaired,
                ArchiveTask::Restore => InstallForm::Restored,
                ArchiveTask::Cool => InstallForm::Cold,
                ArchiveTask::Link => InstallForm::Linked,
            };
            let (spec, to) =
                (spec(required(request.spec, "spec")?), pieces::point(request.to, "to")?);
            let line = LineTip { chunk: spec.chunk, line: request.line, tip: request.tip };
            node.receive_alone(line.chunk, Epoch(request.epoch), || {
                store.give_up(
                    line.chunk,
                    &Vec::from_iter(
                        request.lost.iter().map(|lost| (Csn(lost.after_csn), Csn(lost.up_to_csn))),
                    ),
                )?;
                store.install_line(
                    &store.archive().stores.open(&request.location)?,
                    &LineInstall { spec, line, to: (to.csn, to.chain), form },
                )
            })?;
            let end = store.standing(line.chunk).map_or(to, |standing| standing.applied);
            Ok(ArchiveReply {
                csn: end.csn.0,
                chain: pieces::hash_bytes(end.chain),
                ..ArchiveReply::default()
            })
        })
        .await
    }
}

/// Writes a delta if the request names a position that the replica can continue, and else a base. Blocking.
fn upload(
    chunks: &ChunkStore,
    cluster: ClusterId,
    request: ArchiveRequest,
) -> Result<ArchiveReply, Error> {
    let must_be_purged = request.task() == ArchiveTask::UploadPurged;
    let (chunk, to) =
        (spec(required(request.spec, "spec")?).chunk, pieces::point(request.to, "to")?);
    let from = request.from.map(|from| pieces::point(Some(from), "from")).transpose()?;
    let wanted = Wanted {
        chunk,
        from: from.map(|own| (own.csn, own.chain)),
        to: to.csn,
        chain: Some(to.chain),
    };
    let deadline = std::time::Instant::now() + DECISION_PATIENCE;
    let outgoing = loop {
        match chunks.outgoing_layer(wanted)? {
            Some(outgoing) => break outgoing,
            None if chunks.standing(chunk).is_none() && chunks.pending(&[chunk]).is_empty() => {
                return Err(RpcError::new(Code::NotFound, "it has no replica").into());
            }
            None if std::time::Instant::now() < deadline => std::thread::sleep(DECISION_PAUSE),
            None => {
                return Err(RpcError::new(
                    Code::Unavailable,
                    format_args!("its replica has not applied commit {}", to.csn),
                )
                .into());
            }
        }
    };
    let has_deletes = outgoing.has_deletes();
    if must_be_purged && has_deletes {
        return Err(RpcError::new(Code::Stale, "its deleted rows are not purged yet").into());
    }
    let store = chunks.archive().stores.open(&request.location)?;
    // A folder whose mount is gone, now or during the write, would take the layer, too.
    store.check_owner(cluster)?;
    let (line, parent) =
        if outgoing.start.whole { (request.new_line, 0) } else { (request.line, request.tip) };
    let (end, first_csn) = (outgoing.start.to, outgoing.first_restorable().0);
    let has_rows = end.rows > outgoing.start.heritage.removed;
    // The bits of its version make it differ from 0.
    let layer = uuid::Uuid::new_v4().as_u64_pair().0;
    let bytes =
        outgoing.write_layer(&store, names::layer(&names::line(chunk, line), layer, parent))?;
    store.check_owner(cluster)?;
    Ok(ArchiveReply {
        csn: end.csn.0,
        chain: pieces::hash_bytes(end.chain),
        line,
        layer,
        parent,
        first_csn,
        bytes,
        has_deletes,
        has_rows,
    })
}
