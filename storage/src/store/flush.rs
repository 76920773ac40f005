//! Flushes recent rows to segments, periodically in a background thread.
//!
//! A crash at any point neither loses nor duplicates a row because of the order of steps: first the segments and the
//! new `flushed` position are written to the chunk's file in one transaction, then the manifest is updated, then the
//! rows are removed from the journal. A commit that is both in the file and in the journal is recognized by its number
//! and removed from the journal.

use std::{
    sync::{Arc, PoisonError},
    time::{Duration, Instant},
};

use hypertide_proto::ids::ChunkId;

use super::{
    Inner,
    contain::contain,
    file::{ChunkFile, StagedSegment, Write, segment_error},
    retries::Task,
    sort::{Sorted, runs},
    spill::flush_in_slices,
};
use crate::{
    ChunkSpec, Error, StoreConfig,
    chunk::{Commit, FlushPlan, Released, last_reserved},
    compact::REWRITE_PATIENCE,
    journal::Change,
    parallel::map_in_parallel,
    segment::{Effort, EncodeOptions, EncodedSegment, SEGMENT_ROWS_MAX, SegmentKey, encode_with},
    tables::Manifest,
    tombstone::{Delete, DeleteRun},
};

/// Pause between two rounds of background work.
const TICK: Duration = Duration::from_millis(200);
/// Pause between two rounds while memory is scarce.
const TICK_SCARCE: Duration = Duration::from_millis(20);
/// Free disk space in bytes below which even flushes stop.
pub(crate) const FLUSH_RESERVE_BYTES: u64 = 64 << 20;

/// Flushes chunks, and deletes removed ones, until the store is closed. Rewrites have their own threads
/// (`store/rewrites.rs`), since writers wait while memory is full. A round of either visits no idle replica.
pub(super) fn run_background(inner: &Inner) {
    while inner.stop.wait(if inner.memory.scarce() { TICK_SCARCE } else { TICK })
        && inner.poison.reason().is_none()
    {
        let now = Instant::now();
        let StoreConfig { flush_bytes, flush_age, .. } = inner.config;
        inner.replicas().forget_idle();
        inner.key_filters.evict(&inner.memory, now);
        inner.files.caches().evict(now);
        let due = inner.replicas().due(flush_bytes, flush_age, now);
        let unflushed = || inner.replicas().due(0, flush_age, now).into_iter().collect();
        inner.retries.retain_due(Task::Flush, unflushed);
        let flush = |chunks: &[ChunkId]| flush_together(inner, chunks);
        due.chunks(inner.config.workers).for_each(flush);
        // If memory is scarce, flush the largest chunks before they are due.
        let early =
            if inner.memory.scarce() { inner.replicas().due(0, flush_age, now) } else { vec![] };
        early.chunks(inner.config.workers).take_while(|_| inner.memory.scarce()).for_each(flush);
        if let Err(error) = inner.delete_unused_spills() {
            tracing::warn!("cannot delete spilled parts: {error}");
        }
        if let Err(error) = inner.unlink_due() {
            tracing::warn!("cannot delete the files of removed chunks: {error}");
        }
    }
}

/// Flushes different chunks, each in a thread of its own.
pub(super) fn flush_together(inner: &Inner, chunks: &[ChunkId]) {
    let flush = |chunk: ChunkId| {
        if !inner.stop.stopped() && !inner.replicas().flushes_spilled(chunk) {
            inner.retries.run((Task::Flush, chunk), Instant::now(), || flush_locked(inner, chunk));
        }
    };
    let Some(helpers) = chunks.len().checked_sub(1) else { return };
    // Opening may verify a whole file, which takes too long for the lock. The flush meets an error again.
    chunks.iter().for_each(|chunk| drop(inner.file(*chunk)));
    let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
    map_in_parallel("flush", chunks, helpers, |chunk| flush(*chunk));
}

/// Writes the applied commits of a chunk to segments, if one of them has spilled parts.
pub(super) fn flush_spilled(inner: &Inner, chunk: ChunkId) -> Result<(), Error> {
    let has_spilled = inner.replicas().flushes_spilled(chunk);
    if has_spilled { flush_in_slices(inner, chunk, REWRITE_PATIENCE) } else { Ok(()) }
}

/// Writes the applied commits of a chunk to segments, unless one of them has spilled parts.
pub(super) fn flush_chunk(inner: &Inner, chunk: ChunkId) -> Result<(), Error> {
    let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
    flush_locked(inner, chunk)
}

fn flush_locked(inner: &Inner, chunk: ChunkId) -> Result<(), Error> {
    inner.poison.check()?;
    let plan = inner.replicas().plan_flush(chunk);
    let Some(plan) = plan.filter(|plan| !plan.has_spilled()) else { return Ok(()) };
    inner.check_free(FLUSH_RESERVE_BYTES)?;
    let flushed = contain(|| write_plan(inner, plan));
    let flushed = flushed.unwrap_or_else(|what| Err(Error::Damaged { chunk, what }));
    flushed.inspect_err(|error| inner.note_failure(error))
}

/// Does the work of [`flush_chunk`]. The caller holds the write lock.
pub(super) fn write_plan(inner: &Inner, plan: FlushPlan) -> Result<(), Error> {
    assert!(!plan.has_spilled(), "spilled rows need a sliced flush");
    let batches = plan.commits.iter().flat_map(|commit| {
        let batches = commit.parts.iter().flat_map(|part| &part.batches);
        batches.map(|batch| (commit.csn, batch.clone()))
    });
    let sorted = runs(&plan.spec, batches)?;
    let file = file_for(inner, &plan.spec)?;
    let added = encode_runs(inner, &file, &plan.spec, sorted)?;
    finish_plan(inner, &file, plan, added, Vec::new())
}

/// Returns the file of a chunk, and creates it if necessary. The caller holds the write lock.
pub(super) fn file_for(inner: &Inner, spec: &ChunkSpec) -> Result<Arc<ChunkFile>, Error> {
    match inner.file(spec.chunk)? {
        Some(file) => Ok(file),
        None => inner.files.get_or_create(&inner.node, spec),
    }
}

/// Replaces the commits of a plan by the segments with their rows. The caller holds the write lock.
pub(super) fn finish_plan(
    inner: &Inner,
    file: &ChunkFile,
    plan: FlushPlan,
    added: Vec<EncodedSegment>,
    adopted: Vec<StagedSegment>,
) -> Result<(), Error> {
    // These are the last references. Dropping them takes time for each row, so it happens outside of the lock on the replicas.
    let FlushPlan { spec, commits, to, deletes: _index } = plan;
    let deletes: Vec<Delete> = commits.iter().flat_map(Commit::deletes).collect();
    let deletes = DeleteRun::of(&deletes)?;
    let reserved = last_reserved(&commits);
    let rows = commits.iter().map(Commit::row).collect();
    let write = Write { added, adopted, deletes, reserved, commits: rows, ..Write::to(to) };
    publish_write(inner, file, spec, write)
}

/// Performs a write, and drops the commits up to its flushed position. The caller holds the write lock.
pub(super) fn publish_write(
    inner: &Inner,
    file: &ChunkFile,
    spec: ChunkSpec,
    write: Write,
) -> Result<(), Error> {
    let chunk = spec.chunk;
    let written = file.write(spec, write)?;
    let (manifest, stored) = (written.manifest(), written.stored());
    let released = {
        // A scan reads recent rows and segments under this lock, so that it sees each row in exactly one of them.
        let mut replicas = inner.replicas();
        file.publish(written);
        replicas.flushed(chunk, stored)
    };
    save_manifest(inner, chunk, manifest)?;
    inner.journal.submit_lazily(self::released(released).collect());
    Ok(())
}

/// Saves the manifest of a chunk's file. A failure is a disk failure and poisons the store.
pub(crate) fn save_manifest(
    inner: &Inner,
    chunk: ChunkId,
    manifest: Manifest,
) -> Result<(), Error> {
    inner.node.save_manifests(&[(chunk, Some(manifest))])
}

/// Encodes sorted runs under the file's next segment numbers.
fn encode_runs(
    inner: &Inner,
    file: &ChunkFile,
    spec: &ChunkSpec,
    runs: Vec<Sorted>,
) -> Result<Vec<EncodedSegment>, Error> {
    let mut encoded = Vec::new();
    let how = inner.encode_options(Effort::Fast, &spec.order_columns);
    for run in runs {
        let first = file.next_key(encoded.len());
        encoded.extend(encode_run(spec.chunk, first, run, how)?);
    }
    Ok(encoded)
}

/// Encodes a sorted run as segments, numbered from `first` on.
pub(crate) fn encode_run(
    chunk: ChunkId,
    first: SegmentKey,
    Sorted { rows, csns }: Sorted,
    how: EncodeOptions<'_>,
) -> Result<Vec<EncodedSegment>, Error> {
    let (mut start, mut key) = (0, first);
    let mut encoded = Vec::new();
    for csns in csns.chunks(SEGMENT_ROWS_MAX) {
        let rows = rows.slice(start, csns.len());
        start += csns.len();
        let segment = encode_with(key, &rows, csns, how);
        encoded.push(segment.map_err(|error| segment_error(chunk, error))?);
        key.segment += 1;
    }
    Ok(encoded)
}

/// Converts journal rows that are no longer needed into changes that remove them.
pub(super) fn released(released: Released) -> impl Iterator<Item = Change> {
    let parts = released.parts.into_iter().map(Change::RemovePart);
    parts.chain(released.decisions.into_iter().map(Change::RemoveDecision))
}
