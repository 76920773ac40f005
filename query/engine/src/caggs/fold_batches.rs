//! Splits the window of a refresh into the ranges of its folds.

use std::collections::BTreeSet;

use hypertide_planner::cagg::{
    cagg_state::{CaggState, ChunkRead},
    fold_plan::FoldTask,
};
use hypertide_proto::time::TimeRange;
use hypertide_runtime::Error;

use super::RefreshRequest;

/// Number of rows, and of reads of chunks, after which a batch ends at the next time slice.
const BATCH_ROWS: u64 = 10_000_000;
const BATCH_READS: usize = 256;
/// Buckets of a batch if the caller limits only the number of batches.
const DEFAULT_BATCH_BUCKETS: u32 = 10;

/// Returns the ranges to fold, in the order of the request.
pub(super) async fn split_window(
    state: &CaggState<'_>,
    window: TimeRange,
    request: &RefreshRequest,
) -> Result<Vec<TimeRange>, Error> {
    let reads = state.unfolded_reads(&window.into(), request.force);
    let batches_max = request.batches_max.filter(|count| *count > 0);
    let cuts = match request.buckets_per_batch.or(batches_max.map(|_| DEFAULT_BATCH_BUCKETS)) {
        None => cuts_by_size(reads),
        Some(0) => Vec::new(),
        Some(count) => {
            let count = count as usize;
            let mut starts = state.find_buckets(&reads).await?;
            starts.pop_first();
            match request.newest_first {
                true => starts.into_iter().rev().skip(count - 1).step_by(count).collect(),
                false => starts.into_iter().skip(count - 1).step_by(count).collect(),
            }
        }
    };
    let mut batches = cut_range(state, window, cuts);
    if request.newest_first {
        batches.reverse();
    }
    if let Some(count) = batches_max {
        batches.truncate(count as usize);
    }
    Ok(batches)
}

/// Splits a fold that was too large in the middle of its buckets; `None` if it has only one.
pub(super) async fn halve(
    state: &CaggState<'_>,
    task: &FoldTask,
) -> Result<Option<Vec<TimeRange>>, Error> {
    let starts =
        state.find_buckets(&state.unfolded_reads(&task.buckets.into(), task.force)).await?;
    let middle = starts.iter().nth((starts.len() / 2).max(1));
    Ok(Some(cut_range(state, task.buckets, middle.copied())).filter(|halves| halves.len() > 1))
}

fn cuts_by_size(mut reads: Vec<ChunkRead<'_>>) -> Vec<i64> {
    reads.sort_by_key(|read| read.chunk.time());
    let mut cuts = Vec::new();
    let mut rows = 0;
    let mut count = 0;
    for slice in reads.chunk_by(|one, next| one.chunk.time() == next.chunk.time()) {
        if rows >= BATCH_ROWS || count >= BATCH_READS {
            cuts.extend(slice.first().map(|read| read.chunk.time().start()));
            rows = 0;
            count = 0;
        }
        rows += slice
            .iter()
            .filter(|read| read.since.is_none())
            .map(|read| read.chunk.rows)
            .sum::<u64>();
        count += slice.len();
    }
    cuts
}

/// Cuts a range before the buckets of some times.
fn cut_range(
    state: &CaggState<'_>,
    range: TimeRange,
    times: impl IntoIterator<Item = i64>,
) -> Vec<TimeRange> {
    let edges = times.into_iter().map(|time| state.query.grid.edge_before(time));
    let edges: BTreeSet<i64> =
        edges.filter(|edge| range.contains(*edge)).chain([range.start(), range.end()]).collect();
    edges
        .iter()
        .zip(edges.iter().skip(1))
        .filter_map(|(start, end)| TimeRange::new(*start, *end))
        .collect()
}
