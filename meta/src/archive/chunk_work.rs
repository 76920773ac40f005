//! Work on single chunks: fetches those without a replica, makes chunks cold or brings them back, and replaces long lines.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::Weak,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, NodeId, Rid},
    wire::storage::{ArchiveRequest, ArchiveTask},
};

use super::{
    Archiver, TICK,
    calls::{LayerEnd, request_for},
    unblock,
};
use crate::{
    CatalogWriter, MetaNode,
    catalog::{ArchiveChange, ArchivePhase, ArchiveReport, Catalog, Chunk, Health, Line},
    reconcile::plan::{COPIES_PER_NODE, SeenChunk, SeenNode},
};

/// A line is replaced at this number of layers, or at twice the bytes of its chunk and this many.
const LAYERS_MAX: u64 = 10_000;
const WASTE_BYTES_MIN: u64 = 1 << 20;
/// Pause after a pass, in which heartbeats report its effects, and the same after a failure.
const PASS_PAUSE: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Further pause as a multiple of the time for a visit to all chunks.
const WALK_PAUSE_FACTOR: u32 = 20;
/// Time after which a pass begins no more work, so that a lost chunk does not wait for a long list of other work.
const PASS_TIME: Duration = Duration::from_secs(60);

/// The next step for a chunk.
#[derive(Clone, Copy, Debug)]
enum ChunkStep {
    /// This disk builds a replica from the line.
    Fetch(Rid),
    /// All replicas fetch their cold rows.
    Warm,
    /// The catalog learns that all replicas read from this line.
    Settle(u64),
    /// This disk verifies the line, and gives up its extents.
    Cool(Rid),
    /// This disk writes the base of a new line.
    Rebase(Rid, ArchiveTask),
}

/// The input of the choice of steps.
struct ChunkSurvey<'a> {
    catalog: &'a Catalog,
    seen: &'a BTreeMap<NodeId, SeenNode>,
    dead_after_ms: u64,
}

/// Background task: tends the chunks while this node leads.
pub(crate) async fn keep_tending(node: Weak<MetaNode>) {
    let mut pause = TICK;
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, PASS_PAUSE)).await;
        let Some(node) = node.upgrade() else { return };
        let Some(archiver) =
            Archiver::of(&node).filter(|own| own.archive.phase != ArchivePhase::Starting)
        else {
            continue;
        };
        let outcome = archiver.tend_chunks(&mut pause).await;
        archiver
            .report_end(
                outcome,
                archiver.archive.chunk_error.as_deref(),
                ArchiveReport::ChunksEnded,
            )
            .await;
    }
}

impl Archiver {
    fn survey<T>(&self, look: impl FnOnce(&ChunkSurvey<'_>) -> T) -> T {
        look(&ChunkSurvey {
            catalog: &self.node.image().catalog,
            seen: &self.node.fleet().seen(),
            dead_after_ms: self.node.tuning().dead_after_ms,
        })
    }

    /// Runs a pass, and returns its first error.
    async fn tend_chunks(&self, pause: &mut Duration) -> Result<(), RpcError> {
        let (began, own) = (Instant::now(), self.clone());
        let due = unblock(move || Ok(own.survey(|survey| survey.due_chunks()))).await?;
        *pause += (began.elapsed() * WALK_PAUSE_FACTOR).min(PASS_TIME);
        let at_once = COPIES_PER_NODE * self.node.image().catalog.data_nodes().count().max(1);
        let steps =
            stream::iter(due).take_until(tokio::time::sleep(PASS_TIME)).map(|id| async move {
                self.tend_chunk(id).await.map_err(|error| self.about(id, &error))
            });
        let outcomes: Vec<_> = steps.buffer_unordered(at_once).collect().await;
        if outcomes.contains(&Ok(true)) {
            self.propose(ArchiveChange::Hurry).await?;
        }
        if outcomes.iter().any(Result::is_err) {
            *pause += FAILURE_PAUSE;
        }
        // The chunk has changed meanwhile, or its deletes are not purged yet.
        outcomes
            .into_iter()
            .filter_map(Result::err)
            .find(|error| error.code != Code::Stale)
            .map_or(Ok(()), Err)
    }

    /// Takes the step that is due now. Returns true if the next one waits for a round.
    async fn tend_chunk(&self, id: ChunkId) -> Result<bool, RpcError> {
        let found = self.survey(|survey| {
            let chunk = survey.catalog.chunk(id)?;
            Some((
                survey.next_step(chunk)?,
                chunk.clone(),
                survey.catalog.current_line(id).copied(),
                survey.catalog.tiering(id).is_some(),
            ))
        });
        let Some((step, chunk, line, is_tiered)) = found else { return Ok(false) };
        let line = || line.as_ref().expect("only the return of rows needs no line");
        let report = match step {
            ChunkStep::Fetch(rid) => {
                let task = if self.archive.phase == ArchivePhase::Restoring {
                    ArchiveTask::Restore
                } else if self.node.image().catalog.verified_line(id) == Some(line()) {
                    ArchiveTask::Link
                } else {
                    ArchiveTask::Repair
                };
                let held = self.install(rid, task, &chunk, line()).await?;
                tracing::info!(
                    "fetched chunk {id} from the archive to {rid}, up to commit {} of {}",
                    held.csn,
                    chunk.last_csn
                );
                ArchiveReport::Fetched(rid, held)
            }
            ChunkStep::Warm => {
                for rid in &chunk.in_sync {
                    self.call(
                        *rid,
                        ArchiveTask::Warm,
                        ArchiveRequest { epoch: chunk.epoch.0, ..request_for(id) },
                    )
                    .await?;
                }
                if !chunk.left.is_empty() {
                    return Ok(false);
                }
                ArchiveReport::Settled(id, chunk.epoch, None)
            }
            ChunkStep::Settle(line) => ArchiveReport::Settled(id, chunk.epoch, Some(line)),
            ChunkStep::Cool(rid) => {
                match self.install(rid, ArchiveTask::Cool, &chunk, line()).await {
                    Err(error) if error.code == Code::Damaged => {
                        let report = self.write_line(rid, ArchiveTask::UploadBase, &chunk).await?;
                        tracing::error!(
                            "chunk {} was copied to the archive again, and cannot be restored before now: {error}",
                            chunk.name
                        );
                        report
                    }
                    cooled => return cooled.map(|_| false),
                }
            }
            ChunkStep::Rebase(rid, task) => self.write_line(rid, task, &chunk).await?,
        };
        let waits = is_tiered && matches!(report, ArchiveReport::Uploaded(_));
        self.report(report).await.map(|_| waits)
    }

    /// Writes a new base, and a delta with the commits that rounds have added to the old line meanwhile.
    async fn write_line(
        &self,
        rid: Rid,
        task: ArchiveTask,
        chunk: &Chunk,
    ) -> Result<ArchiveReport, RpcError> {
        let base = self.upload(rid, task, None, chunk.end()).await?;
        let ahead = self
            .node
            .image()
            .catalog
            .current_line(chunk.id)
            .map(|old| old.end)
            .filter(|end| base.end.csn < end.csn);
        let Some(end) = ahead else { return Ok(ArchiveReport::Uploaded(vec![base])) };
        let parent = LayerEnd { line: base.line, layer: base.id, end: base.end };
        Ok(ArchiveReport::Uploaded(vec![
            base,
            self.upload(rid, ArchiveTask::Upload, Some(parent), end).await?,
        ]))
    }
}

impl ChunkSurvey<'_> {
    /// Returns the chunks that have a step: first those to fetch, and the newest first.
    fn due_chunks(&self) -> Vec<ChunkId> {
        let is_restoring = self.catalog.own_archive().is_none();
        if is_restoring && self.catalog.data_nodes().any(|data| data.rpc.is_empty()) {
            return Vec::new();
        }
        let rank = |chunk: &Chunk| {
            Some((
                !matches!(self.next_step(chunk)?, ChunkStep::Fetch(_)),
                Reverse(chunk.time().end()),
                chunk.id,
            ))
        };
        let mut due = Vec::from_iter(self.catalog.chunks().filter_map(rank));
        due.sort_unstable();
        due.into_iter().map(|(_, _, id)| id).collect()
    }

    fn next_step(&self, chunk: &Chunk) -> Option<ChunkStep> {
        if chunk.in_sync.iter().all(|rid| self.is_lost(*rid, chunk.id)) {
            return self.fetching_disk(chunk).map(ChunkStep::Fetch);
        }
        let archive = self.catalog.own_archive()?;
        let replicas = || {
            chunk.in_sync.iter().filter_map(|rid| Some((*rid, self.seen_replica(*rid, chunk.id)?)))
        };
        let tiering = self.catalog.tiering(chunk.id);
        if tiering.map_or_else(
            || replicas().any(|(_, seen)| seen.cold_line != 0),
            |own| own.up_to.is_none(),
        ) {
            return Some(ChunkStep::Warm);
        }
        let line = self
            .catalog
            .current_line(chunk.id)
            .filter(|_| archive.cut.is_none() || archive.error.is_none())?;
        // A base without rows has nothing to give up.
        let is_on_line =
            |seen: &SeenChunk| seen.cold_line == line.id || (!line.has_rows && seen.cold_line == 0);
        if self.catalog.cold_line(chunk).is_some() {
            if let Some((rid, _)) = replicas().find(|(_, seen)| !is_on_line(seen)) {
                return (line.end == chunk.end()).then_some(ChunkStep::Cool(rid));
            }
            let are_all = replicas().count() == chunk.members().count() + chunk.left.len();
            if are_all && tiering?.line < Some(line.id) {
                return Some(ChunkStep::Settle(line.id));
            }
        }
        let keeps_deleted = line
            .deleted_ms
            .is_some_and(|at_ms| at_ms + archive.settings.keep_ms < self.catalog.time_ms());
        replicas().filter(|(_, seen)| chunk.asked.is_none_or(|asked| seen.follows(asked))).find_map(
            |(rid, seen)| {
                let has_local_rows = seen.bytes + seen.recent_bytes > 0 || !is_on_line(&seen);
                if keeps_deleted || is_wasteful(chunk, line, &seen) {
                    return Some(ChunkStep::Rebase(rid, ArchiveTask::UploadBase));
                }
                (tiering.is_some() && has_local_rows && !self.catalog.suits_tiering(chunk, line))
                    .then_some(ChunkStep::Rebase(rid, ArchiveTask::UploadPurged))
            },
        )
    }

    /// Returns the disk that should fetch a chunk whose replicas are all lost, if the line adds to what is left.
    fn fetching_disk(&self, chunk: &Chunk) -> Option<Rid> {
        let line = self.catalog.current_line(chunk.id)?;
        let is_longest =
            chunk.in_sync.is_empty() && chunk.left.iter().all(|(_, csn)| *csn < line.end.csn);
        let table = self
            .catalog
            .table(chunk.table)
            .filter(|_| is_longest || self.catalog.can_fetch(chunk))?;
        let placed =
            self.catalog.place(table, chunk.slices.get(1).map(|slice| slice.start().max(0)));
        chunk
            .in_sync
            .iter()
            .copied()
            .chain(placed)
            .find(|rid| self.catalog.data_node(rid.node).is_some_and(|data| data.takes_rows()))
    }

    /// Returns true if a replica is corrupt, or its node is no longer awaited.
    fn is_lost(&self, rid: Rid, chunk: ChunkId) -> bool {
        let data = self.catalog.data_node(rid.node).filter(|data| data.health == Health::Down);
        data.is_some_and(|data| data.health_since_ms + self.dead_after_ms <= self.catalog.time_ms())
            || self
                .seen
                .get(&rid.node)
                .is_some_and(|seen| seen.rid == rid && seen.damaged.contains(&chunk))
    }

    fn seen_replica(&self, rid: Rid, chunk: ChunkId) -> Option<SeenChunk> {
        self.catalog
            .data_node(rid.node)
            .filter(|data| data.serves() && !self.is_lost(rid, chunk))?;
        self.seen.get(&rid.node).filter(|seen| seen.rid == rid)?.chunks.get(&chunk).copied()
    }
}

/// Returns true if a new base would be much smaller than a line, or has another compression.
fn is_wasteful(chunk: &Chunk, line: &Line, seen: &SeenChunk) -> bool {
    let has_doubled =
        line.bytes > 2 * line.base_bytes.max(seen.bytes + seen.recent_bytes) + WASTE_BYTES_MIN;
    has_doubled
        || line.layers >= LAYERS_MAX
        || line.asked_ms != chunk.asked.map(|asked| asked.at_ms)
}
