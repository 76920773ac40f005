//! Flushes commits with spilled parts, one slice of rows at a time, in a thread of its own.
//!
//! The segments of each slice are staged in the chunk's file. One last write adopts all of them and moves the flushed position,
//! as any flush does. The write lock is free between the writes, so that other chunks are flushed meanwhile.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::ids::ChunkId;

use crate::{
    ChunkSpec, Error,
    chunk::{Commit, FlushPlan},
    compact::check_in_use,
    segment::{Effort, SEGMENT_ROWS_MAX, SegmentKey, batch_bytes},
    store::{
        Inner,
        contain::contain,
        file::{ChunkFile, StagedSegment, Write},
        flush::{FLUSH_RESERVE_BYTES, encode_run, file_for, finish_plan, publish_write},
        lock,
        retries::Task,
        sort::{Sorted, runs},
    },
};

/// Pause between two rounds. A round visits the commits in memory, and nothing while no file of spilled parts exists.
const TICK: Duration = Duration::from_millis(100);
/// Greatest size of a slice, apart from its last batch.
const SLICE_BYTES_MAX: usize = 64 << 20;

/// Flushes the chunks with spilled commits until the store is closed.
pub(crate) fn run_background(inner: &Inner) {
    while inner.stop.wait(TICK) && inner.poison.reason().is_none() {
        if inner.spills.count() == 0 {
            continue;
        }
        let due = inner.replicas().due(0, Duration::ZERO, Instant::now());
        for chunk in due.into_iter().take_while(|_| !inner.stop.stopped()) {
            if inner.replicas().flushes_spilled(chunk) {
                let flush = || flush_in_slices(inner, chunk, TICK);
                inner.retries.run((Task::Flush, chunk), Instant::now(), flush);
            }
        }
    }
}

/// Writes the applied commits of a chunk to segments. Waits while others rewrite the chunk, but no longer than `patience`.
pub(crate) fn flush_in_slices(
    inner: &Inner,
    chunk: ChunkId,
    patience: Duration,
) -> Result<(), Error> {
    // A rewrite would leave the staged segments behind in the old file.
    let _turn = inner.rewriting.begin(chunk, patience)?;
    let flushed = contain(|| stage_and_adopt(inner, chunk));
    let flushed = flushed.unwrap_or_else(|what| Err(Error::Damaged { chunk, what }));
    flushed.inspect_err(|error| inner.note_failure(error))
}

fn stage_and_adopt(inner: &Inner, chunk: ChunkId) -> Result<(), Error> {
    let Some((plan, file)) = begin_flush(inner, chunk)? else { return Ok(()) };
    let mut adopted = Vec::new();
    sort_in_slices(inner, &plan.spec, &plan.commits, |run| {
        adopted.extend(stage_run(inner, &plan.spec, &file, run)?);
        Ok(())
    })?;
    let _writing = lock(&inner.writing);
    inner.check_open()?;
    check_in_use(inner, chunk, &file)?;
    let flushed = file.manifest().flushed.csn;
    assert!(plan.commits.iter().all(|commit| commit.csn > flushed), "nobody else flushes these");
    finish_plan(inner, &file, plan, Vec::new(), adopted)
}

/// Returns the commits to flush and their file; `None` unless one of them has spilled parts.
fn begin_flush(
    inner: &Inner,
    chunk: ChunkId,
) -> Result<Option<(FlushPlan, Arc<ChunkFile>)>, Error> {
    let _writing = lock(&inner.writing);
    inner.check_open()?;
    let plan = inner.replicas().plan_flush(chunk);
    let Some(plan) = plan.filter(FlushPlan::has_spilled) else { return Ok(None) };
    let file = file_for(inner, &plan.spec)?;
    if !file.header().garbage.is_empty() {
        // Frees the pages that an interrupted attempt has staged.
        publish_write(inner, &file, plan.spec.clone(), Write::to(file.manifest().flushed))?;
    }
    Ok(Some((plan, file)))
}

fn stage_run(
    inner: &Inner,
    spec: &ChunkSpec,
    file: &Arc<ChunkFile>,
    run: Sorted,
) -> Result<Vec<StagedSegment>, Error> {
    inner.check_free(FLUSH_RESERVE_BYTES)?;
    let first = {
        let _writing = lock(&inner.writing);
        file.reserve(run.csns.len().div_ceil(SEGMENT_ROWS_MAX) as u64)
    };
    let name = SegmentKey { file: file.manifest().file, segment: first };
    let how = inner.encode_options(Effort::Fast, &spec.order_columns);
    let encoded = encode_run(spec.chunk, name, run, how)?;
    let _writing = lock(&inner.writing);
    inner.check_open()?;
    check_in_use(inner, spec.chunk, file)?;
    file.stage(first, encoded)
}

/// Passes the rows of commits to `put` as sorted runs. Only one slice of spilled rows is in memory at a time.
pub(crate) fn sort_in_slices(
    inner: &Inner,
    spec: &ChunkSpec,
    commits: &[Commit],
    mut put: impl FnMut(Sorted) -> Result<(), Error>,
) -> Result<(), Error> {
    let slice_bytes = inner.spill_bytes().min(SLICE_BYTES_MAX) as u64;
    let mut slice = Vec::new();
    let mut bytes = 0;
    for commit in commits {
        for part in &commit.parts {
            for batch in part.read_batches()? {
                bytes += batch_bytes(&batch);
                slice.push((commit.csn, batch));
            }
            if bytes >= slice_bytes {
                bytes = 0;
                runs(spec, slice.drain(..))?.into_iter().try_for_each(&mut put)?;
            }
        }
    }
    runs(spec, slice)?.into_iter().try_for_each(put)
}
