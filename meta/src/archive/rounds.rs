//! Rounds: each copies the commits up to its beginning, then the log, and makes that moment restorable.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::{StreamExt as _, future::try_join_all, stream};
use hypertide_archive::{Location, Store, StoreCache};
use hypertide_proto::{
    error::{Code, RpcError},
    wire::storage::{ArchiveRequest, ArchiveTask},
};

use super::{Archiver, TICK, calls::LayerEnd, log_objects, unblock};
use crate::{
    CatalogWriter, Image, MetaNode,
    catalog::{ARCHIVE_PATIENCE_MS, ArchivePhase, ArchiveReport, DueUpload, Layer},
};

/// Number of uploads in progress for each data node.
const UPLOADS_PER_NODE: usize = 4;
const LAYERS_PER_COMMAND: usize = 256;
/// Number of passes over the chunks that are due. A new base may make the catalog refuse a delta of the first.
const PASSES: usize = 2;

/// Background task: runs the rounds while this node leads.
pub(crate) async fn keep_archiving(node: Weak<MetaNode>, stores: Arc<StoreCache>) {
    // The beginning of the last round, and the request that it has served.
    let mut last: Option<(Instant, u64)> = None;
    let mut swept_floor = None;
    loop {
        tokio::time::sleep(TICK).await;
        let Some(node) = node.upgrade() else { return };
        let Some(archiver) =
            Archiver::of(&node).filter(|own| own.archive.phase != ArchivePhase::Restoring)
        else {
            continue;
        };
        let archive = &archiver.archive;
        let retry_ms = archive.error.as_ref().map_or(u64::MAX, |_| 500 << archive.failures.min(7));
        let pause = Duration::from_millis(archive.settings.every_ms.min(retry_ms));
        if last.is_some_and(|(began, served)| began.elapsed() < pause && served == archive.hurried)
        {
            continue;
        }
        last = Some((Instant::now(), archive.hurried));
        let outcome = archiver.run_round(Arc::clone(&stores), &mut swept_floor).await;
        archiver.report_end(outcome, archive.error.as_deref(), ArchiveReport::Ended).await;
    }
}

impl Archiver {
    async fn run_round(
        &self,
        stores: Arc<StoreCache>,
        swept_floor: &mut Option<u64>,
    ) -> Result<(), RpcError> {
        let store = self.open_store(stores).await?;
        self.write_log(&store, self.node.image()).await?;
        let image = self.report(ArchiveReport::Begin).await?;
        let copied = self.copy_commits(Arc::clone(&image)).await;
        let (token, began) = (rand::random(), image.moment());
        let has_checkpoint = self
            .archive_in(&image)?
            .timeline
            .needs_checkpoint(began.time_ms, self.archive.settings.keep_ms);
        if has_checkpoint {
            let store = store.clone();
            unblock(move || log_objects::write_checkpoint(&store, &image, token)).await?;
        }
        let image = self
            .report(ArchiveReport::Cut {
                token,
                began,
                is_complete: copied.is_ok(),
                has_checkpoint,
            })
            .await?;
        let image = self.write_log(&store, image).await?;
        if let Some(floor) = self
            .archive_in(&image)?
            .deletion_floor()
            .filter(|floor| Some(floor.at.index) != *swept_floor)
        {
            *swept_floor = Some(floor.at.index);
            // The listing takes long in a large archive. After a failure, the next floor repeats it.
            self.node.spawn(async move {
                if let Err(error) =
                    unblock(move || log_objects::delete_garbage(&store, &image.catalog, floor))
                        .await
                {
                    tracing::warn!("cannot delete the expired objects of the archive: {error}");
                }
            });
        }
        copied
    }

    /// Returns the store if it is this cluster's. A new archive must work on all data nodes that serve.
    async fn open_store(&self, stores: Arc<StoreCache>) -> Result<Store, RpcError> {
        let cluster = self.node.member()?.leader.group().cluster();
        let location = self.archive.settings.location.clone();
        if self.archive.phase != ArchivePhase::Starting {
            return unblock(move || {
                stores.open(&location).and_then(|store| store.check_owner(cluster).map(|()| store))
            })
            .await;
        }
        let store = unblock(move || {
            location.parse::<Location>()?.create_folder()?;
            stores.open_new(&location).and_then(|store| store.claim(cluster).map(|()| store))
        })
        .await?;
        let disks = Vec::from_iter(
            self.node
                .image()
                .catalog
                .data_nodes()
                .filter(|data| data.serves())
                .map(|data| data.rid),
        );
        try_join_all(
            disks
                .into_iter()
                .map(|rid| self.call(rid, ArchiveTask::Probe, ArchiveRequest::default())),
        )
        .await?;
        Ok(store)
    }

    /// Writes the log of the image's cut, if it has one. Returns an image that knows it.
    async fn write_log(&self, store: &Store, image: Arc<Image>) -> Result<Arc<Image>, RpcError> {
        let archive = self.archive_in(&image)?;
        let Some(cut) = archive.cut else { return Ok(image) };
        let (store, timeline) = (store.clone(), archive.timeline.clone());
        let log = self.node.member()?.leader.group().log_reader();
        let cluster = self.node.member()?.leader.group().cluster();
        let written = unblock(move || {
            let report = log_objects::write_round(&store, &log, timeline, &cut)?;
            // A folder may have lost its mount meanwhile.
            store.check_owner(cluster)?;
            Ok(report)
        });
        self.report(written.await?).await
    }

    /// Copies all commits of an image. After an error, it goes on with the other chunks.
    async fn copy_commits(&self, image: Arc<Image>) -> Result<(), RpcError> {
        let at_once = UPLOADS_PER_NODE * image.catalog.data_nodes().count().max(1);
        let mut due = unblock(move || Ok(image.catalog.due_uploads())).await?;
        for _ in 0..PASSES {
            let uploads = stream::iter(due.clone()).map(|one| self.upload_from_any(one));
            let mut uploads = uploads.buffer_unordered(at_once).ready_chunks(LAYERS_PER_COMMAND);
            let mut failure = None;
            while let Some(ended) = uploads.next().await {
                let layers = Vec::from_iter(ended.iter().flatten().flatten().copied());
                failure = failure.or(ended.into_iter().find_map(Result::err));
                if !layers.is_empty() {
                    self.report(ArchiveReport::Uploaded(layers)).await?;
                }
            }
            let now = self.node.image();
            due.retain(|one| now.catalog.lacks_in_archive(one.end));
            if due.is_empty() {
                return Ok(());
            }
            failure.map_or(Ok(()), Err)?;
        }
        Err(RpcError::new(Code::Stale, "the lines of some chunks have changed during the round"))
    }

    /// Tries one replica after another. Returns `None` for a dropped chunk that it gives up.
    async fn upload_from_any(&self, due: DueUpload) -> Result<Option<Layer>, RpcError> {
        let DueUpload { end, mut disks, dropped_ms } = due;
        let image = self.node.image();
        disks.retain(|rid| image.catalog.current_node(*rid).is_ok());
        disks.sort_by_cached_key(|rid| {
            (
                !image.catalog.data_node(rid.node).is_some_and(|data| data.serves()),
                rand::random::<u32>(),
            )
        });
        let mut failure = RpcError::new(
            Code::NotFound,
            "no disk has its last commits; see `hypertide chunk ls`, or drop its table",
        );
        let parent = image.catalog.current_line(end.chunk).map(|own| LayerEnd {
            line: own.id,
            layer: own.tip,
            end: own.end,
        });
        for rid in disks {
            match self.upload(rid, ArchiveTask::Upload, parent, end).await {
                Ok(layer) => return Ok(Some(layer)),
                Err(error) if failure.code == Code::NotFound => failure = error,
                Err(_) => {}
            }
        }
        if dropped_ms.is_some_and(|at_ms| {
            failure.code == Code::NotFound || at_ms + ARCHIVE_PATIENCE_MS < image.catalog.time_ms()
        }) {
            tracing::warn!(
                "the archive gets a gap before the drop of chunk {}: {failure}",
                end.chunk
            );
            return self.report(ArchiveReport::Abandoned(end.chunk)).await.map(|_| None);
        }
        Err(self.about(end.chunk, &failure))
    }
}
