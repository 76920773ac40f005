//! The chunk store: the interface to all chunks of a data node.
//!
//! ```text
//! prepare --> journal.redb --> memory (pending) --decide--> memory (committed) --flush--> chunks/<id>.redb
//!                                    \---------------- scan ---------------/---------------/
//! ```
//!
//! The in-memory state is a plain value, [`crate::chunk::Replicas`], behind one lock that is never held during disk
//! access. A flush publishes its new segments and drops the flushed rows under this lock, so that a scan sees every row
//! exactly once.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use arrow::datatypes::Schema;
use bytes::Bytes;
use hypertide_proto::{
    decision::{Decision, Fate},
    error::{Code, RpcError},
    ids::{ChunkId, Csn, Epoch, TableId, TxnId},
    predicate::Predicate,
    wire::storage::IndexSize,
};
use serde::{Deserialize, Serialize};

use crate::{
    ChunkSummary, CompressionSpec, Error, Scan, ScanRequest,
    chunk::{Decided, OwnDeletes, Presence, Replicas, StoreVersion},
    compact::{self, Goal, REWRITE_PATIENCE},
    journal::{Change, Journal},
    scan::Source,
    summary::distinct,
    tables::{DecisionRow, Definitions, FileHeader, Identity, Point},
};

pub(crate) mod admit;
mod aside;
mod audit;
pub(crate) mod block_reader;
pub(crate) mod cache;
pub(crate) mod check;
mod claims;
mod cold;
mod config;
pub(crate) mod contain;
pub(crate) mod directory_format;
pub(crate) mod disk;
pub(crate) mod draft;
pub(crate) mod file;
pub(crate) mod files;
pub(crate) mod flush;
pub(crate) mod handle;
pub(crate) mod held;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod indexes;
pub(crate) mod key_lookup;
mod lease;
mod load;
pub(crate) mod memory;
pub(crate) mod order;
pub(crate) mod poison;
mod recover;
mod remove;
mod report;
pub(crate) mod retries;
mod rewrites;
pub(crate) mod scrub;
mod settle;
pub(crate) mod sort;
pub(crate) mod spill;
mod stop;
#[cfg(test)]
mod tests;
mod texts;
pub(crate) mod transfer;
pub(crate) mod write_watch;

use cache::CacheStats;
use check::{CheckReport, Pace};
pub use config::StoreConfig;
use disk::{Disk, FileDisk, disk_watch::DiskWatch};
use file::{ChunkFile, stored};
use files::Files;
use identity::NodeFile;
use memory::Memory;
use poison::Poison;
pub use report::{ChunkReport, ChunkState};
use retries::{FailedTask, Retries};
use scrub::{Counters, IntegrityStats};
use stop::Stop;

/// Maximum cost of a chunk's deletes whose rows are not purged yet: 4,096 predicates, each of which slows down every
/// scan, or 4 million listed rows, which take memory.
pub(crate) const DELETES_COST_MAX: u64 = 4 << 20;
/// Cost of a chunk's deletes that purges try to stay below, and from which on leases do not delay them. The rest leaves time
/// for the rewrite.
pub(crate) const DELETES_COST_HIGH: u64 = DELETES_COST_MAX / 4 * 3;
/// Longest time that a scan waits while a chunk's file is being replaced, and the pause between two attempts.
const SCAN_PATIENCE: Duration = Duration::from_secs(10);
const SCAN_PAUSE: Duration = Duration::from_micros(100);

/// Description of a chunk, as far as a data node needs it to store rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkSpec {
    /// The chunk.
    pub chunk: ChunkId,
    /// The table of the chunk.
    pub table: TableId,
    /// Name of the time column; `None` for a reference table.
    pub time_column: Option<String>,
    /// Columns that rows are sorted by, before time.
    pub order_columns: Vec<String>,
    /// Position of the chunk in the catalog, in the catalog's own encoding. Used only to rebuild a lost catalog.
    pub origin: Vec<u8>,
}

/// The rows of one transaction for one chunk, encoded by [`crate::batch`], or a delete, encoded by
/// [`crate::Tombstone::encode`].
#[derive(Clone, Debug)]
pub struct Part {
    /// The chunk.
    pub spec: ChunkSpec,
    /// The chunk's epoch as the sender knows it.
    pub epoch: Epoch,
    /// Number of the part within its transaction and chunk, from 0.
    pub number: u32,
    /// Number of rows.
    pub rows: u32,
    /// xxh3-128 of the payload.
    pub hash: u128,
    /// zstd-compressed Arrow IPC stream, or an encoded tombstone.
    pub payload: Bytes,
    /// Size of the payload after decompression, in bytes.
    pub decoded_bytes: u32,
}

/// State shared between the store's handle and its background threads.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) config: StoreConfig,
    disk: Arc<dyn Disk>,
    disk_watch: Arc<DiskWatch>,
    pub(crate) node: NodeFile,
    pub(crate) files: Files,
    journal: Journal,
    replicas: Arc<Mutex<Replicas>>,
    memory: Arc<Memory>,
    spills: spill::SpillFiles,
    pub(crate) poison: Arc<Poison>,
    /// Held while a thread writes to chunk files: one writer at a time, whose helpers may flush a chunk each.
    pub(crate) writing: Mutex<()>,
    pub(crate) rewriting: compact::Rewriting,
    opened: Instant,
    boot: u64,
    /// Snapshots whose old row versions are kept regardless of age.
    leases: lease::Leases,
    key_filters: key_lookup::KeyFilters,
    stop: Stop,
    retries: Retries,
    pub(crate) counters: Arc<Counters>,
    /// True if the journal was lost: rows may be missing, so no scan is served until the node has registered its disk
    /// again.
    renewed: AtomicBool,
    closed: AtomicBool,
}

/// The chunk store of a data node.
#[derive(Debug)]
pub struct ChunkStore {
    inner: Arc<Inner>,
    background: Mutex<Vec<JoinHandle<()>>>,
    /// The lock of each large transaction whose decision is being applied.
    deciding: Mutex<BTreeMap<TxnId, Weak<tokio::sync::Mutex<()>>>>,
}

impl ChunkStore {
    /// Opens the data directory, or creates it, and restores everything that was durable.
    pub fn open(config: StoreConfig) -> Result<Arc<Self>, Error> {
        Self::open_on(config, Arc::new(FileDisk))
    }

    /// Opens the data directory like [`ChunkStore::open`], on the given disk.
    pub fn open_on(config: StoreConfig, disk: Arc<dyn Disk>) -> Result<Arc<Self>, Error> {
        let (store, _) = Self::open_with_decisions(config, disk)?;
        Ok(Arc::new(store))
    }

    /// Opens the data directory like [`ChunkStore::open_on`], and also returns the decisions found in the journal.
    pub(crate) fn open_with_decisions(
        config: StoreConfig,
        disk: Arc<dyn Disk>,
    ) -> Result<(Self, Vec<Decision>), Error> {
        let (inner, decisions) = recover::open(config, disk)?;
        let store = Self {
            inner: Arc::new(inner),
            background: Mutex::default(),
            deciding: Mutex::default(),
        };
        if store.inner.config.background {
            store.start("flush", flush::run_background)?;
            store.start("spill", spill::run_background)?;
            for worker in 0..store.workers() as u64 {
                store.start("rewrite", move |inner| rewrites::run_background(inner, worker))?;
            }
            store.start("scrub", scrub::run_background)?;
        }
        Ok((store, decisions))
    }

    pub(crate) fn workers(&self) -> usize {
        self.inner.config.workers
    }

    fn start(&self, name: &str, run: impl FnOnce(&Inner) + Send + 'static) -> Result<(), Error> {
        let inner = Arc::clone(&self.inner);
        let thread = std::thread::Builder::new().name(name.into());
        let thread = thread.spawn(move || run(&inner)).map_err(|error| {
            Error::Overloaded(format!("cannot start the {name} thread: {error}"))
        })?;
        lock(&self.background).push(thread);
        Ok(())
    }

    /// Writes parts to the journal and returns once they are durable. Idempotent by (transaction, chunk, number).
    pub async fn prepare(&self, txn: TxnId, parts: Vec<Part>) -> Result<(), Error> {
        self.prepare_witnessed(txn, parts, &admit::WitnessedParts::new(), false).await
    }

    /// Like [`ChunkStore::prepare`], for reservations that other replicas have compared with some commits. If it `defers_sync`, the
    /// parts are durable only once a later call without that has returned.
    pub(crate) async fn prepare_witnessed(
        &self,
        txn: TxnId,
        parts: Vec<Part>,
        witnessed: &admit::WitnessedParts,
        defers_sync: bool,
    ) -> Result<(), Error> {
        let inner = &self.inner;
        inner.check_open()?;
        // Deletes free space later, so they may use half of the reserve.
        let share = if parts.iter().all(|part| part.rows == 0) { 2 } else { 1 };
        if !admit::only_undoes(&parts) {
            inner.check_free(inner.config.space_reserve_bytes / share)?;
        }
        match inner.admit(inner.receive_parts(txn, parts).await?, witnessed, defers_sync)? {
            Some(durable) => durable.await.map_err(|_| inner.ended()),
            None => Ok(()),
        }
    }

    /// Returns a number that differs each time the store is opened, and is never 0.
    pub(crate) fn boot(&self) -> u64 {
        self.inner.boot
    }

    /// Returns the latest commit that has ended a transaction's reservations since the store was opened.
    pub(crate) fn latest_commit(&self) -> Csn {
        self.inner.replicas().latest_commit
    }

    /// Applies commits and aborts decided by the Raft log, and ignores unknown transactions. The rows are visible to
    /// scans on return. Blocking for a large transaction.
    pub fn decide(&self, decisions: &[Decision]) -> Result<(), Error> {
        self.inner.check_open()?;
        let now = Instant::now();
        let mut replicas = self.inner.replicas_to_decide(decisions);
        let mut changes = Vec::new();
        for decision in decisions {
            journal_changes(decision, replicas.decide(decision, false, now), &mut changes);
        }
        replicas.end_claims(decisions.iter().map(|decision| decision.txn), now);
        hypertide_proto::self_check_eq!(replicas.check(), Ok(()));
        // Submitted under the lock, so that the journal receives the changes of a part in the order in which they
        // happened.
        self.inner.journal.submit_lazily(changes);
        Ok(())
    }

    /// Like [`ChunkStore::decide`], for a thread that serves requests. A large transaction comes last, on a blocking thread,
    /// and further callers with its decision wait for the first one.
    pub async fn apply_decisions(self: &Arc<Self>, decisions: Vec<Decision>) -> Result<(), Error> {
        let (slow, quick): (Vec<_>, Vec<_>) =
            decisions.into_iter().partition(|one| self.inner.replicas().is_slow_to_decide(one.txn));
        self.decide(&quick)?;
        for decision in slow {
            let turn = self.decision_lock(decision.txn).lock_owned().await;
            let store = Arc::clone(self);
            let work = tokio::task::spawn_blocking(move || {
                // The work continues after the caller's timeout.
                let _turn = turn;
                store.decide(&[decision])
            });
            work.await.map_err(|error| Error::Rpc(RpcError::new(Code::Internal, error)))??;
        }
        Ok(())
    }

    fn decision_lock(&self, txn: TxnId) -> Arc<tokio::sync::Mutex<()>> {
        let mut deciding = lock(&self.deciding);
        deciding.retain(|_, turn| turn.strong_count() > 0);
        let turn = deciding.get(&txn).and_then(Weak::upgrade).unwrap_or_default();
        deciding.insert(txn, Arc::downgrade(&turn));
        turn
    }

    /// Applies decisions like [`ChunkStore::decide`], and returns once they are durable. Blocking.
    pub(crate) fn decide_durably(&self, decisions: &[Decision]) -> Result<(), Error> {
        self.decide(decisions)?;
        self.inner.journal_now(Vec::new())
    }

    /// Returns transactions with pending rows in any of these chunks (all chunks if empty), with the age of each.
    #[must_use]
    pub fn pending(&self, chunks: &[ChunkId]) -> Vec<(TxnId, Duration)> {
        self.inner.replicas().pending(chunks, Instant::now())
    }

    /// Returns true if scans see every commit of a chunk up to `last` without another decision.
    #[must_use]
    pub fn has_commits(&self, chunk: ChunkId, last: Csn) -> bool {
        self.inner.replicas().held_csn(chunk) >= last
    }

    /// Starts a scan. Call this and iterate on a thread that may block.
    pub fn scan(&self, request: ScanRequest) -> Result<Scan, Error> {
        self.inner.disk_watch.time_reader(|| self.start_scan(request))
    }

    fn start_scan(&self, request: ScanRequest) -> Result<Scan, Error> {
        let inner = &self.inner;
        #[cfg(feature = "bug_visible_per_chunk")]
        let request = match hypertide_proto::planted::shown("bug_visible_per_chunk") {
            true => ScanRequest { snapshot: Csn(u64::MAX), ..request },
            false => request,
        };
        let chunk = request.chunk;
        let deadline = Instant::now() + SCAN_PATIENCE;
        if inner.renewed.load(Ordering::Acquire) {
            let what = "the journal of this disk was lost: the node must register again first";
            return Err(Error::Identity(what.into()));
        }
        loop {
            inner.check_open()?;
            if let Some(what) = inner.replicas().damage(chunk) {
                return Err(Error::Damaged { chunk, what: what.to_owned() });
            }
            let file = inner.file(chunk);
            let file = file.inspect_err(|error| inner.note_damage(error))?;
            let (view, source, deletes) = {
                let replicas = inner.replicas();
                let view = replicas.view(chunk, request.snapshot, request.own);
                let flushed = file.as_ref().map_or(Point::default(), |f| f.manifest().flushed);
                if flushed != view.stored.flushed {
                    // The first flush is creating the file, a rewrite is replacing it, or the chunk is being deleted.
                    drop(replicas);
                    if Instant::now() > deadline {
                        let what =
                            format!("the file of chunk {chunk} is being replaced continuously");
                        return Err(Error::Overloaded(what));
                    }
                    std::thread::sleep(SCAN_PAUSE);
                    continue;
                }
                let deletes = file.as_ref().map(|file| file.deletes());
                let source = file.map(|file| Source { segments: file.segments(), file });
                (view, source, deletes)
            };
            inner.check_presence(&request, view.presence)?;
            if view.held < request.last {
                let (held, last) = (view.held, request.last);
                return Err(Error::Incomplete { chunk, held, last });
            }
            if view.lacks_own {
                // It may have joined the replicas after the transaction wrote them.
                let what = format_args!(
                    "this replica of chunk {chunk} lacks rows of the reader's own transaction"
                );
                return Err(Error::Rpc(RpcError::new(Code::Unavailable, what)));
            }
            if view.stored.horizon > request.snapshot {
                let (horizon, snapshot) = (view.stored.horizon, request.snapshot);
                return Err(Error::SnapshotTooOld { chunk, horizon, snapshot });
            }
            let recent = view.into_visible(deletes, request.snapshot)?;
            let (replicas, counters) = (Arc::clone(&inner.replicas), Arc::clone(&inner.counters));
            let on_damage = move |error: &Error| {
                tracing::error!("scan: {error}");
                counters.damaged_read();
                lock(&replicas).mark_suspect(chunk, &error.to_string());
            };
            return Ok(Scan::new(request, source, recent, Box::new(on_damage)));
        }
    }

    /// Summarizes a chunk at a snapshot from zone maps alone; `None` if that would not be exact, because some rows are
    /// not in a segment or are newer than the snapshot. Blocking if the chunk's file is not open.
    pub fn summary(&self, chunk: ChunkId, snapshot: Csn) -> Result<Option<ChunkSummary>, Error> {
        let scan = self.scan(ScanRequest {
            chunk,
            last: Csn(0),
            snapshot,
            own: None,
            columns: Arc::new(Schema::empty()),
            predicate: Predicate::default(),
        })?;
        Ok(scan.summary())
    }

    /// Estimates the number of distinct values that a column has in all these chunks together, counting only rows in
    /// segments. For the planner only, never for a query's result. Blocking if a chunk's file is not open.
    pub fn distinct(&self, chunks: &[ChunkId], column: &str) -> Result<u64, Error> {
        self.inner.check_open()?;
        let files = chunks.iter().filter_map(|chunk| self.inner.file(*chunk).transpose());
        let segments = files.map(|file| file.map(|file| file.segments()));
        let segments = segments.collect::<Result<Vec<_>, _>>()?;
        Ok(distinct(segments.iter().flat_map(|all| all.iter()), column))
    }

    /// Writes committed rows of these chunks (all if empty) to segments. Blocking.
    pub fn flush(&self, chunks: &[ChunkId]) -> Result<(), Error> {
        self.inner.check_open()?;
        // Only commits with a durable decision can be flushed, so write all queued changes first.
        self.inner.journal_now(Vec::new())?;
        let due = self.inner.replicas().due(0, Duration::ZERO, Instant::now());
        for chunk in due.into_iter().filter(|c| chunks.is_empty() || chunks.contains(c)) {
            flush::flush_chunk(&self.inner, chunk)?;
            flush::flush_spilled(&self.inner, chunk)?;
        }
        self.inner.delete_unused_spills()
    }

    /// Merges small segments of a chunk and shrinks its file, if either is worthwhile. Blocking.
    ///
    /// The background thread does the same on its own.
    pub fn merge(&self, chunk: ChunkId) -> Result<(), Error> {
        self.inner.check_open()?;
        compact::merge(&self.inner, chunk, REWRITE_PATIENCE)?;
        compact::shrink_wasteful(&self.inner, chunk, REWRITE_PATIENCE)
    }

    /// Rewrites a chunk in the given order, with the strongest encodings. Blocking.
    ///
    /// The rows become one sorted run per schema. If memory is scarce or many rows have one key, they become several runs
    /// with overlapping keys.
    ///
    /// Rows that arrived since an earlier compression are merged in. If everything is already compressed in this way,
    /// nothing changes. Rows that arrive later are not compressed and make the chunk [`ChunkState::Partial`]. Scans
    /// continue meanwhile.
    pub fn compress(&self, chunk: ChunkId, spec: CompressionSpec) -> Result<ChunkReport, Error> {
        spec.check()?;
        self.rewrite(chunk, Goal::Compress(spec))
    }

    /// Reverts the compression of a chunk; does nothing if the chunk is not compressed. Blocking.
    pub fn decompress(&self, chunk: ChunkId) -> Result<ChunkReport, Error> {
        self.rewrite(chunk, Goal::Decompress)
    }

    fn rewrite(&self, chunk: ChunkId, goal: Goal) -> Result<ChunkReport, Error> {
        let gone = || {
            let gone = format_args!("chunk {chunk} was dropped");
            Error::Rpc(RpcError::new(Code::NotFound, gone))
        };
        if matches!(self.inner.replicas().presence(chunk), Presence::Before(_)) {
            return Err(gone());
        }
        self.flush(&[chunk])?;
        compact::rewrite(&self.inner, chunk, goal, REWRITE_PATIENCE)?;
        let report = self.inner.replicas().report(&[chunk]).first().copied();
        report.ok_or_else(gone)
    }

    /// Reads a chunk's whole file and decodes every block. Faults mark the chunk as damaged. Blocking.
    pub fn check(&self, chunk: ChunkId) -> Result<CheckReport, Error> {
        let inner = &self.inner;
        inner.check_open()?;
        let mut go_on = |_| !inner.stop.stopped();
        check::check(inner, chunk, Pace { thorough: true, read: &mut go_on })
    }

    /// Returns counters of verified bytes and of faults found.
    #[must_use]
    pub fn integrity_stats(&self) -> IntegrityStats {
        self.inner.counters.stats()
    }

    /// Returns the number of open chunk files.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.inner.files.open_count()
    }

    /// Returns the hit counters and the size of the extent cache.
    #[must_use]
    pub fn cache_stats(&self) -> CacheStats {
        self.inner.files.caches().extents.stats()
    }

    /// Returns the memory of the indexes of segments, in bytes.
    #[must_use]
    pub fn index_bytes(&self) -> usize {
        self.inner.files.caches().indexes.bytes()
    }

    /// Returns the memory of the indexes of each chunk.
    pub(crate) fn index_sizes(&self) -> BTreeMap<ChunkId, Vec<IndexSize>> {
        self.inner.files.caches().indexes.sizes()
    }

    /// Reports the replicas of these chunks (all if empty).
    #[must_use]
    pub fn report(&self, chunks: &[ChunkId]) -> Vec<ChunkReport> {
        self.inner.replicas().report(chunks)
    }

    /// Reports the replicas that may have changed after a version, and returns the current version.
    pub(crate) fn report_changes(&self, since: StoreVersion) -> (Vec<ChunkReport>, StoreVersion) {
        self.inner.replicas().report_changes(since)
    }

    /// Includes these chunks in the next reports of changes.
    pub(crate) fn report_again(&self, chunks: &[ChunkId]) {
        self.inner.replicas().report_again(chunks);
    }

    /// Returns the size of a chunk's file on disk in bytes; 0 if it has no file yet.
    pub fn file_bytes(&self, chunk: ChunkId) -> Result<u64, Error> {
        self.inner.check_open()?;
        self.inner.files.size(chunk)
    }

    /// Returns the chunks with corrupt bytes.
    #[must_use]
    pub fn damaged(&self) -> Vec<ChunkId> {
        self.inner.replicas().damaged()
    }

    /// Returns the background tasks whose last attempt failed. They are retried at growing intervals.
    #[must_use]
    pub fn failed_tasks(&self) -> Vec<FailedTask> {
        self.inner.retries.failed()
    }

    /// Returns the data directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.inner.config.dir
    }

    /// Returns the free space of the disk in bytes.
    pub fn free_bytes(&self) -> Result<u64, Error> {
        self.inner.free_bytes()
    }

    /// Returns the free space in bytes below which no more rows are accepted.
    #[must_use]
    pub fn reserve_bytes(&self) -> u64 {
        self.inner.config.space_reserve_bytes
    }

    /// Returns true if the disk is so slow that commits should not wait for it.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.inner.journal.watch().is_slow()
    }

    /// Returns the bytes of rows in memory.
    #[must_use]
    pub fn memory_used(&self) -> usize {
        self.inner.memory.used()
    }

    /// Waits until the disk has failed. The process must end then.
    pub async fn failed(&self) -> Error {
        self.inner.poison.wait().await
    }

    pub(crate) fn identity(&self) -> Identity {
        self.inner.node.identity()
    }

    /// Returns the header of a chunk's file; `None` if it has no file yet.
    pub(crate) fn file_header(&self, chunk: ChunkId) -> Result<Option<FileHeader>, Error> {
        Ok(self.inner.file(chunk)?.map(|file| file.header()))
    }

    pub(crate) fn definitions(&self) -> Option<Definitions> {
        self.inner.node.definitions()
    }

    pub(crate) fn definitions_hash(&self) -> u64 {
        self.inner.node.definitions_hash()
    }

    pub(crate) fn save_definitions(&self, definitions: Definitions) -> Result<(), Error> {
        let saved = self.inner.node.save_definitions(definitions);
        saved.inspect_err(|error| self.inner.note_failure(error))
    }

    pub(crate) fn save_identity(&self, identity: Identity) -> Result<(), Error> {
        if identity.format > self.identity().format {
            directory_format::write_note(
                self.inner.disk.as_ref(),
                &self.inner.config.dir,
                identity.format,
            )?;
        }
        let format = identity.format;
        let saved = self.inner.node.save_identity(identity);
        saved.inspect_err(|error| self.inner.note_failure(error))?;
        self.inner.journal.follow_format(format);
        Ok(())
    }

    /// Stops the background threads and closes all files, without a flush. Everything durable stays durable.
    pub fn close(&self) {
        self.inner.closed.store(true, Ordering::Release);
        self.inner.stop.stop();
        let threads = std::mem::take(&mut *lock(&self.background));
        for thread in threads {
            let name = thread.thread().name().unwrap_or_default().to_owned();
            if thread.join().is_err() {
                tracing::error!("the {name} thread panicked");
            }
        }
        self.inner.journal.close();
        let _writing = self.inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.inner.files.close();
        self.inner.node.close();
    }
}

impl Drop for ChunkStore {
    fn drop(&mut self) {
        self.close();
    }
}

impl Inner {
    pub(crate) fn replicas(&self) -> MutexGuard<'_, Replicas> {
        lock(&self.replicas)
    }

    /// Locks the replicas to apply these decisions, after their transactions' own deletes have been applied outside of
    /// the lock.
    fn replicas_to_decide(&self, decisions: &[Decision]) -> MutexGuard<'_, Replicas> {
        loop {
            let replicas = self.replicas();
            let own = replicas.own_deletes(decisions);
            if own.is_empty() {
                return replicas;
            }
            drop(replicas);
            let applied = own.into_iter().map(OwnDeletes::apply).collect();
            self.replicas().keep_remaining(applied);
        }
    }

    pub(crate) fn check_open(&self) -> Result<(), Error> {
        self.poison.check()?;
        if self.closed.load(Ordering::Acquire) { Err(self.ended()) } else { Ok(()) }
    }

    /// Returns the memory budget.
    pub(crate) fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// Returns the file of a chunk; `None` if it has no file yet.
    pub(crate) fn file(&self, chunk: ChunkId) -> Result<Option<Arc<ChunkFile>>, Error> {
        let file = self.files.get(&self.node, chunk)?;
        if let Some(ahead) = file.as_ref().and_then(|file| file.take_ahead()) {
            self.replicas().recount(chunk, stored(&ahead));
        }
        Ok(file)
    }

    /// Writes these and all previously queued changes to the journal, durably. Blocking.
    fn journal_now(&self, changes: Vec<Change>) -> Result<(), Error> {
        self.wait_for(self.journal.submit(changes))
    }

    /// Waits until the journal confirms a write. Blocking.
    fn wait_for(&self, durable: tokio::sync::oneshot::Receiver<()>) -> Result<(), Error> {
        // Without `unconstrained`, tokio's cooperative budget could make this wait forever on a runtime thread.
        let durable = tokio::task::unconstrained(durable);
        futures::executor::block_on(durable).map_err(|_| self.ended())
    }

    /// Returns the time at which the store was opened, and the current time.
    pub(crate) fn times(&self) -> (Instant, Instant) {
        (self.opened, Instant::now())
    }

    /// Returns the error for calls on a closed or poisoned store.
    fn ended(&self) -> Error {
        Error::Closed(self.poison.reason().unwrap_or("it was shut down").to_owned())
    }

    fn free_bytes(&self) -> Result<u64, Error> {
        let dir = &self.config.dir;
        let free = self.disk.free_bytes(dir);
        free.map_err(|error| Error::Disk {
            action: format!("measure free space of {}", dir.display()),
            cause: error.into(),
        })
    }

    /// Returns [`Error::DiskFull`] if less than `reserve` bytes are free.
    pub(crate) fn check_free(&self, reserve: u64) -> Result<(), Error> {
        let free = self.free_bytes()?;
        if free >= reserve {
            return Ok(());
        }
        let dir = self.config.dir.display();
        Err(Error::DiskFull(format!(
            "not enough disk space in {dir}: {free} bytes are free, {reserve} must stay free"
        )))
    }

    /// Records the consequences of a failed write: poisons the store after a disk error, or marks the chunk as damaged.
    pub(crate) fn note_failure(&self, error: &Error) {
        if let Error::Disk { .. } = error {
            self.poison.set(error.to_string());
        }
        self.note_damage(error);
    }

    /// Like [`Inner::note_failure`], for a rewrite that found corrupt bytes while reading: the rest of the chunk stays
    /// readable.
    pub(crate) fn note_failed_rewrite(&self, error: &Error) {
        match error {
            Error::Damaged { chunk, what } => {
                tracing::error!("{error}");
                self.counters.damaged_read();
                self.replicas().mark_suspect(*chunk, what);
            }
            error => self.note_failure(error),
        }
    }

    pub(crate) fn note_damage(&self, error: &Error) {
        if let Error::Damaged { chunk, what } = error {
            tracing::error!("{error}");
            self.counters.damaged_read();
            self.replicas().mark_damaged(*chunk, what);
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Adds the journal changes that follow from a decision.
fn journal_changes(decision: &Decision, decided: Decided, changes: &mut Vec<Change>) {
    let removed = match decided {
        Decided::Unknown => return,
        Decided::Aborted { removed } => removed,
        Decided::Committed { removed, kept } => {
            if let (true, Fate::Committed { csn, links }) = (kept, &decision.fate) {
                let links = links.iter().map(|link| (link.chunk, link.prev)).collect();
                changes.push(Change::PutDecision(decision.txn, DecisionRow { csn: *csn, links }));
            }
            removed
        }
    };
    changes.extend(removed.into_iter().map(Change::RemovePart));
}
