//! The latest reports of the data nodes, kept in memory. On the leader, also the task that writes their progress to the
//! log.
//!
//! A heartbeat costs as much as it reports. Periodic comparisons with the catalog cost as much as has changed. They take
//! copies of the reports, which share their content: heartbeats do not wait for them.

mod replica_search;
mod unlisted;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use hypertide_proto::{
    ids::{ChunkId, Csn, NodeId, Rid},
    version::ClusterVersion,
    wire::meta::{ChunkProgress, FailedTask, HeartbeatRequest},
};
use imbl::OrdMap;
use replica_search::ReplicaSearch;
use unlisted::Unlisted;

use crate::{
    catalog::{Catalog, Chunk, Command},
    node::{CatalogWriter, MetaNode},
    reconcile::{
        detect::{DiskReport, HEARD_WITHIN},
        plan::{SeenChunk, SeenCompression, SeenNode},
    },
};

/// Time of silence after which a data node counts as down.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Gap between two signs of life of this process from which on it counts as frozen in between.
const FROZEN_AFTER: Duration = Duration::from_millis(1_200);
/// Pause between two rounds that write progress to the log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between two searches for chunks that a node should not have. It keeps them for longer after their removal.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a task has visited all chunks, as a multiple of the time that it took. So such a task uses at most a
/// fifth of a core, as long as a walk takes less than 2.5 s.
const WALK_PAUSE_FACTOR: u32 = 4;
/// Longest pause after such a walk. A walk during which the process was frozen seems to take minutes.
const WALK_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of chunks in one progress command.
const PROGRESS_CHUNKS: usize = 4_096;

/// Time after the start of an access node in which a data node that it has never heard is not down. That would seal its chunks.
const START_GRACE: Duration = Duration::from_secs(15);

/// The data nodes that have reported.
#[derive(Debug)]
pub(crate) struct Fleet {
    nodes: Mutex<BTreeMap<NodeId, Heard>>,
    /// The time for which this process has been running without a freeze.
    running: Mutex<Option<Range<Instant>>>,
    started: Instant,
}

/// The chunks that a disk has reported.
type ReportedChunks = OrdMap<ChunkId, SeenChunk>;

/// The latest report of a data node.
#[derive(Debug)]
struct Heard {
    rid: Rid,
    at: Instant,
    /// Start of the current period of regular reports.
    steady: Instant,
    pid: u32,
    program_version: ClusterVersion,
    zone: Option<String>,
    workers: usize,
    memory_bytes: Option<u64>,
    chunks: ReportedChunks,
    /// Time of the last search for chunks that the node should not have.
    searched: Option<Instant>,
    strange: ReplicaSearch,
    damaged: BTreeSet<ChunkId>,
    disk: DiskReport,
    unlisted: Unlisted,
    failed_tasks: Vec<FailedTask>,
    copied_bytes: BTreeMap<u64, u64>,
}

/// The latest report of a data node, summed over its chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) up: bool,
    pub(crate) pid: u32,
    pub(crate) chunks: u64,
    pub(crate) bytes: u64,
    pub(crate) rows: u64,
    pub(crate) free_bytes: u64,
}

impl Default for Fleet {
    fn default() -> Self {
        Self { nodes: Mutex::default(), running: Mutex::default(), started: Instant::now() }
    }
}

impl Fleet {
    /// Returns true while a data node that has never reported may be starting together with this process.
    pub(crate) fn is_starting(&self) -> bool {
        self.started.elapsed() < START_GRACE
    }

    /// Notes that this process runs, and returns the end of its last freeze. Before that it heard nobody, which is no reason to
    /// suspect a data node. A task must call this twice a second.
    pub(crate) fn note_running(&self, now: Instant) -> Instant {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let unbroken =
            running.take().filter(|running| now.duration_since(running.end) < FROZEN_AFTER);
        running.insert(unbroken.map_or(now, |running| running.start)..now).start
    }

    /// Processes a heartbeat. Returns false if a full report is needed first.
    pub(crate) fn hear(&self, rid: Rid, heartbeat: HeartbeatRequest) -> bool {
        let mut nodes = self.lock();
        let known = nodes.get(&rid.node).is_some_and(|heard| heard.rid == rid);
        if !known && !heartbeat.full {
            return false;
        }
        let at = Instant::now();
        let fresh = || Heard {
            rid,
            at,
            steady: at,
            pid: 0,
            zone: None,
            workers: 0,
            memory_bytes: None,
            program_version: ClusterVersion::UNVERSIONED,
            chunks: ReportedChunks::new(),
            searched: None,
            strange: ReplicaSearch::default(),
            damaged: BTreeSet::new(),
            disk: DiskReport::default(),
            unlisted: Unlisted::default(),
            failed_tasks: Vec::new(),
            copied_bytes: BTreeMap::new(),
        };
        if !known {
            nodes.remove(&rid.node);
        }
        let heard = nodes.entry(rid.node).or_insert_with(fresh);
        if heartbeat.full {
            heard.chunks.clear();
        }
        if at.duration_since(heard.at) > HEARD_WITHIN {
            heard.steady = at;
        }
        (heard.at, heard.pid) = (at, heartbeat.pid);
        heard.program_version = ClusterVersion(heartbeat.program_version);
        heard.memory_bytes = heartbeat.memory_bytes;
        heard.workers = heartbeat.workers as usize;
        heard.zone.clone_from(&heartbeat.zone);
        heard.disk = DiskReport {
            free_bytes: heartbeat.free_bytes,
            reserve_bytes: heartbeat.reserve_bytes,
            slow: heartbeat.disk_slow,
        };
        heard.failed_tasks = heartbeat.failed_tasks;
        heard.copied_bytes = heartbeat.copied_bytes;
        heard.damaged = heartbeat.damaged.into_iter().map(ChunkId).collect();
        for progress in heartbeat.progress {
            heard.chunks.insert(ChunkId(progress.chunk), seen_chunk(&progress));
        }
        let listed = |chunk: ChunkId| heard.chunks.contains_key(&chunk);
        heard.unlisted.reported(heartbeat.full, listed, at)
    }

    /// Notes the replicas that this catalog counts as in sync, but that their nodes do not report. They hold at least
    /// one commit, so they are reported unless the node has deleted them.
    pub(crate) fn note_unlisted(&self, catalog: &Catalog, unlisted: &BTreeSet<(ChunkId, Rid)>) {
        let now = Instant::now();
        let mut nodes = self.lock();
        for heard in nodes.values_mut() {
            let in_sync = |chunk: ChunkId| {
                catalog.chunk(chunk).is_some_and(|chunk| chunk.in_sync.contains(&heard.rid))
            };
            heard.unlisted.retain(in_sync);
        }
        for &(chunk, rid) in unlisted {
            // The node may have reported it in the meantime.
            if let Some(heard) = nodes.get_mut(&rid.node).filter(|heard| heard.rid == rid)
                && !heard.chunks.contains_key(&chunk)
            {
                heard.unlisted.note(chunk, now);
            }
        }
    }

    /// Returns true if a search for chunks that the node should not have is due, and counts it as done.
    pub(crate) fn begin_search(&self, rid: Rid) -> bool {
        let mut nodes = self.lock();
        let Some(heard) = nodes.get_mut(&rid.node).filter(|heard| heard.rid == rid) else {
            return false;
        };
        let due = heard.searched.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL);
        if due {
            heard.searched = Some(Instant::now());
        }
        due
    }

    /// Returns the chunks that a node reported but should not have, according to this catalog, in order. Replicas that left
    /// are not among them, because they may return.
    pub(crate) fn strange(&self, rid: Rid, catalog: &Catalog) -> Vec<ChunkId> {
        let take = |heard: &mut Heard| (std::mem::take(&mut heard.strange), heard.chunks.clone());
        let Some((mut search, chunks)) = self.with_heard(rid, take) else { return Vec::new() };
        let found = search.run(catalog, &chunks, |id, _| (!wanted(catalog, id, rid)).then_some(()));
        self.with_heard(rid, |heard| heard.strange = search);
        found.into_iter().map(|(id, ())| id).collect()
    }

    /// Forgets chunks that a node is told to delete.
    pub(crate) fn forget(&self, node: NodeId, chunks: &[ChunkId]) {
        if let Some(heard) = self.lock().get_mut(&node) {
            for chunk in chunks {
                heard.chunks.remove(chunk);
            }
        }
    }

    /// Corrects the report of a replica that a whole copy has replaced. The old one may have been corrupt, or have applied a
    /// transaction of which it missed a part, and the copy can be in sync before the next report.
    pub(crate) fn note_replaced(&self, rid: Rid, copy: crate::catalog::Held) {
        self.with_heard(rid, |heard| {
            heard.damaged.remove(&copy.chunk);
            if let Some(seen) =
                heard.chunks.get_mut(&copy.chunk).filter(|seen| seen.csn == copy.csn)
            {
                seen.chain = copy.chain;
            }
        });
    }

    /// Frees what is kept for disks that are silent at `now`: the whole report if the catalog no longer has the disk, and
    /// otherwise the old catalog that its last search holds.
    pub(crate) fn release_silent(&self, catalog: &Catalog, now: Instant) {
        self.lock().retain(|id, heard| {
            if now.duration_since(heard.at) < SILENCE_MAX {
                return true;
            }
            heard.strange = ReplicaSearch::default();
            catalog.data_node(*id).is_some_and(|node| node.rid == heard.rid)
        });
    }

    /// Returns the summary of a disk's latest report.
    pub(crate) fn summary(&self, rid: Rid) -> Summary {
        let copy = |heard: &mut Heard| (heard.at, heard.pid, heard.disk, heard.chunks.clone());
        let Some((at, pid, disk, chunks)) = self.with_heard(rid, copy) else {
            return Summary::default();
        };
        Summary {
            up: at.elapsed() < SILENCE_MAX,
            pid,
            chunks: chunks.len() as u64,
            bytes: chunks.values().map(|at| at.bytes + at.recent_bytes).sum(),
            rows: chunks.values().map(|at| at.rows).sum(),
            free_bytes: disk.free_bytes,
        }
    }

    /// Returns the resident memory of a disk's process; `None` if it is silent.
    pub(crate) fn memory_bytes(&self, rid: Rid) -> Option<u64> {
        self.with_heard(rid, |heard| {
            heard.memory_bytes.filter(|_| heard.at.elapsed() < SILENCE_MAX)
        })?
    }

    /// Returns the bytes that a running copy of the chunk has brought to a disk.
    pub(crate) fn copied_bytes(&self, rid: Rid, chunk: ChunkId) -> Option<u64> {
        self.with_heard(rid, |heard| heard.copied_bytes.get(&chunk.0).copied())?
    }

    /// Returns the size that a disk has reported for its replica of the chunk.
    pub(crate) fn replica_bytes(&self, rid: Rid, chunk: ChunkId) -> Option<u64> {
        self.seen_replica(rid, chunk).map(|at| at.bytes + at.recent_bytes)
    }

    pub(crate) fn seen_replica(&self, rid: Rid, chunk: ChunkId) -> Option<SeenChunk> {
        self.with_heard(rid, |heard| heard.chunks.get(&chunk).copied())?
    }

    /// Returns the background tasks that fail on a disk.
    pub(crate) fn failed_tasks(&self, rid: Rid) -> Vec<FailedTask> {
        let nodes = self.lock();
        let heard = nodes.get(&rid.node).filter(|heard| heard.rid == rid);
        heard.map_or_else(Vec::new, |heard| heard.failed_tasks.clone())
    }

    /// Returns how long the disk has been silent, and how long it reported regularly before. If `since` is given,
    /// silence is counted from that time at the earliest: this node did not listen before, which is no reason to
    /// suspect a data node, nor to regard it as returned.
    pub(crate) fn silence(&self, rid: Rid, since: Option<Instant>) -> (Duration, Duration) {
        let nodes = self.lock();
        let heard = nodes.get(&rid.node).filter(|heard| heard.rid == rid);
        let last = heard.map(|heard| heard.at).max(since);
        let silent = last.map_or(Duration::MAX, |last| last.elapsed());
        (silent, heard.map_or(Duration::ZERO, |heard| heard.at.duration_since(heard.steady)))
    }

    /// Returns what a data node said about its disk, if it has reported recently.
    pub(crate) fn disk_report(&self, rid: Rid) -> Option<DiskReport> {
        let nodes = self.lock();
        let heard = nodes.get(&rid.node).filter(|heard| heard.rid == rid)?;
        (heard.at.elapsed() < SILENCE_MAX).then_some(heard.disk)
    }

    /// Returns the command that records the zone of a node, if it has recently reported another one.
    pub(crate) fn zone_change(
        &self,
        node: &crate::catalog::DataNode,
    ) -> Option<crate::catalog::Command> {
        self.with_heard(node.rid, |heard| {
            (heard.at.elapsed() < SILENCE_MAX && heard.zone != node.zone).then(|| {
                crate::catalog::Command::SetZone { rid: node.rid, zone: heard.zone.clone() }
            })
        })?
    }

    /// Returns the newest cluster version that a data node supports, if it has reported recently.
    pub(crate) fn program_version(&self, rid: Rid) -> Option<ClusterVersion> {
        self.with_heard(rid, |heard| {
            (heard.at.elapsed() < SILENCE_MAX).then_some(heard.program_version)
        })?
    }

    /// Returns true if the disk has reported recently.
    pub(crate) fn hears(&self, rid: Rid) -> bool {
        let nodes = self.lock();
        let heard = nodes.get(&rid.node).filter(|heard| heard.rid == rid);
        heard.is_some_and(|heard| heard.at.elapsed() < SILENCE_MAX)
    }

    /// Returns the latest report of every node.
    pub(crate) fn seen(&self) -> BTreeMap<NodeId, SeenNode> {
        let seen = |heard: &Heard| {
            let damaged = heard.damaged.iter().copied().chain(heard.unlisted.missing()).collect();
            (
                heard.rid.node,
                SeenNode {
                    rid: heard.rid,
                    chunks: heard.chunks.clone(),
                    damaged,
                    workers: heard.workers,
                },
            )
        };
        self.lock().values().map(seen).collect()
    }

    /// Returns the replicas that were reported to have corrupt data.
    pub(crate) fn damaged(&self) -> Vec<(ChunkId, Rid)> {
        let nodes = self.lock();
        let of = |heard: &Heard| {
            let rid = heard.rid;
            heard.damaged.iter().map(move |chunk| (*chunk, rid)).collect::<Vec<_>>()
        };
        nodes.values().flat_map(of).collect()
    }

    /// Returns the progress that is not yet in the log, split into commands of bounded size. `searches` is kept from one call
    /// to the next.
    fn unlogged(
        &self,
        catalog: &Catalog,
        searches: &mut BTreeMap<Rid, ReplicaSearch>,
    ) -> Vec<(Rid, Vec<(ChunkId, Csn)>)> {
        let (mut commands, mut earlier) = (Vec::new(), std::mem::take(searches));
        for (rid, chunks) in self.reported() {
            let mut search = earlier.remove(&rid).unwrap_or_default();
            let news = search.run(catalog, &chunks, |id, seen| {
                // Compare with the log, not with earlier reports: the progress of a returning replica must be recorded
                // again.
                let chunk = catalog.chunk(id)?;
                let csn = seen.csn.min(chunk.last_csn);
                let learns = chunk.members().chain(chunk.complete_left()).any(|other| other == rid);
                let logged = catalog.applied(id, rid).unwrap_or_default();
                (learns && csn > logged).then_some(csn)
            });
            searches.insert(rid, search);
            commands.extend(news.chunks(PROGRESS_CHUNKS).map(|part| (rid, part.to_vec())));
        }
        commands
    }

    /// Calls a function with the latest report of a disk, if there is one.
    fn with_heard<T>(&self, rid: Rid, call: impl FnOnce(&mut Heard) -> T) -> Option<T> {
        self.lock().get_mut(&rid.node).filter(|heard| heard.rid == rid).map(call)
    }

    /// Returns a copy of the reported chunks of every disk.
    fn reported(&self) -> Vec<(Rid, ReportedChunks)> {
        self.lock().values().map(|heard| (heard.rid, heard.chunks.clone())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Heard>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time for which a task rests after a walk over all chunks that took this long.
pub(crate) fn pause_after_walk(took: Duration) -> Duration {
    (took * WALK_PAUSE_FACTOR).min(WALK_PAUSE_MAX)
}

/// On the leader, writes to the log what data nodes have made durable, so that the catalog can forget decisions.
pub(crate) async fn report_progress(node: Weak<MetaNode>) {
    let (mut pause, mut searches) = (PROGRESS_INTERVAL, BTreeMap::new());
    loop {
        tokio::time::sleep(pause).await;
        let Some(node) = node.upgrade() else { return };
        if !node.member().is_ok_and(|member| member.leader.here()) {
            searches.clear();
            continue;
        }
        let (began, reader) = (Instant::now(), Arc::clone(&node));
        let comparing =
            move || (reader.fleet().unlogged(&reader.image().catalog, &mut searches), searches);
        let unlogged;
        (unlogged, searches) =
            tokio::task::spawn_blocking(comparing).await.unwrap_or_else(|error| {
                tracing::error!(
                    "could not compare the progress of the data nodes with the log: {error}"
                );
                Default::default()
            });
        pause = PROGRESS_INTERVAL.max(pause_after_walk(began.elapsed()));
        for (rid, applied) in unlogged {
            let command = Command::Progress { rid, applied };
            // A failed command is repeated in the next round.
            drop(node.propose(command, Instant::now() + PROGRESS_INTERVAL).await);
        }
    }
}

/// Returns true if the disk has, or may again get, a replica of the chunk. An open transaction may write to a chunk
/// that the catalog gets with its commit.
fn wanted(catalog: &Catalog, id: ChunkId, rid: Rid) -> bool {
    let left = |chunk: &Chunk| chunk.left.iter().any(|(left, _)| *left == rid);
    catalog.is_reserved(id)
        || catalog.chunk(id).is_some_and(|chunk| chunk.has_member(rid) || left(chunk))
}

/// Converts a reported chunk.
pub(crate) fn seen_chunk(progress: &ChunkProgress) -> SeenChunk {
    let chain = progress.chain.as_ref().try_into().map_or(0, u128::from_be_bytes);
    let compression = progress
        .compression
        .as_ref()
        .map(|of| SeenCompression { csn: Csn(of.csn), bytes: (of.before_bytes, of.after_bytes) });
    let ChunkProgress { applied_csn, bytes, recent_bytes, recent_rows, rows, cold_line, .. } =
        *progress;
    SeenChunk {
        csn: Csn(applied_csn),
        chain,
        bytes,
        recent_bytes,
        recent_rows,
        rows,
        compression,
        cold_line,
    }
}

#[cfg(test)]
mod tests {
    use hypertide_proto::ids::Incarnation;

    use super::*;

    fn heartbeat(full: bool, progress: &[(u64, u64)]) -> HeartbeatRequest {
        let progress = progress.iter().map(|&(chunk, applied_csn)| ChunkProgress {
            chunk,
            applied_csn,
            rows: 10,
            bytes: 60,
            recent_bytes: 40,
            ..ChunkProgress::default()
        });
        HeartbeatRequest { full, pid: 42, progress: progress.collect(), ..Default::default() }
    }

    fn rid(incarnation: u64) -> Rid {
        Rid { node: NodeId(1), incarnation: Incarnation(incarnation) }
    }

    #[test]
    fn silence_counts_from_the_end_of_a_freeze_of_this_process() {
        let fleet = Fleet::default();
        let start = Instant::now();
        let since = [0, 500, 1_400, 4_400, 4_900]
            .map(|ms| (fleet.note_running(start + Duration::from_millis(ms)) - start).as_millis());
        assert_eq!(since, [0, 0, 0, 4_400, 4_400]);
    }

    #[test]
    fn a_stranger_must_report_in_full_first() {
        let fleet = Fleet::default();
        assert!(!fleet.hear(rid(1), heartbeat(false, &[(1, 5)])));
        assert_eq!(fleet.summary(rid(1)), Summary::default());
        assert!(fleet.hear(rid(1), heartbeat(true, &[(1, 5), (2, 6)])));
        assert!(fleet.hear(rid(1), heartbeat(false, &[(3, 7)])));
        let summary = Summary { up: true, pid: 42, chunks: 3, bytes: 300, rows: 30, free_bytes: 0 };
        assert_eq!(fleet.summary(rid(1)), summary);
    }

    #[test]
    fn another_disk_of_the_node_starts_anew() {
        let fleet = Fleet::default();
        assert!(fleet.hear(rid(1), heartbeat(true, &[(1, 5)])));
        assert!(!fleet.hear(rid(2), heartbeat(false, &[])));
        assert!(fleet.hear(rid(2), heartbeat(true, &[])));
        assert_eq!(fleet.summary(rid(2)).chunks, 0);
        assert!(!fleet.summary(rid(1)).up);
    }

    #[test]
    fn the_damage_that_a_deleted_node_reported_is_forgotten() {
        let (fleet, catalog) = (Fleet::default(), Catalog::default());
        assert!(fleet.hear(rid(1), HeartbeatRequest { damaged: vec![1], ..heartbeat(true, &[]) }));
        let heard = fleet.lock()[&NodeId(1)].at;
        fleet.release_silent(&catalog, heard);
        assert_eq!(
            fleet.damaged(),
            [(ChunkId(1), rid(1))],
            "this catalog may be older than the node"
        );
        fleet.release_silent(&catalog, heard + SILENCE_MAX);
        assert_eq!(fleet.damaged(), []);
    }

    #[test]
    fn a_whole_copy_does_not_inherit_the_report_of_the_old_replica() {
        let fleet = Fleet::default();
        assert!(
            fleet.hear(
                rid(1),
                HeartbeatRequest { damaged: vec![1, 2], ..heartbeat(true, &[(1, 5)]) }
            )
        );
        fleet.note_replaced(
            rid(1),
            crate::catalog::Held { chunk: ChunkId(1), csn: Csn(5), chain: 77 },
        );
        assert_eq!(fleet.damaged(), [(ChunkId(2), rid(1))]);
        assert_eq!(fleet.seen_replica(rid(1), ChunkId(1)).unwrap().chain, 77);
    }

    #[test]
    fn unknown_chunks_are_strange_until_forgotten() {
        let fleet = Fleet::default();
        assert!(fleet.hear(rid(1), heartbeat(true, &[(1, 5)])));
        let catalog = Catalog::default();
        assert_eq!(fleet.strange(rid(1), &catalog), [ChunkId(1)]);
        assert!(fleet.unlogged(&catalog, &mut BTreeMap::new()).is_empty());
        fleet.forget(NodeId(1), &[ChunkId(1)]);
        assert!(fleet.strange(rid(1), &catalog).is_empty());
    }

    #[test]
    fn chunks_of_open_transactions_are_not_strange() {
        let fleet = Fleet::default();
        assert!(fleet.hear(rid(1), heartbeat(true, &[(1, 0), (2, 0)])));
        let log = crate::MemoryCatalog::default();
        let owner = crate::CatalogWriter::begin(&log).id();
        let counts = crate::catalog::IdCounts { chunks: 1, ..Default::default() };
        log.apply(&Command::ReserveIds { owner, counts }).1.expect("ids");
        let catalog = crate::CatalogWriter::image(&log).catalog.clone();
        assert_eq!(fleet.strange(rid(1), &catalog), [ChunkId(2)]);
        log.apply(&Command::Abort { txn: owner }).1.expect("an abort");
        let catalog = crate::CatalogWriter::image(&log).catalog.clone();
        assert_eq!(fleet.strange(rid(1), &catalog), [ChunkId(1), ChunkId(2)]);
    }

    #[test]
    fn a_walk_of_a_frozen_process_does_not_delay_the_next_for_long() {
        assert_eq!(pause_after_walk(Duration::from_millis(50)), Duration::from_millis(200));
        assert_eq!(pause_after_walk(Duration::from_secs(3600)), WALK_PAUSE_MAX);
    }
}
