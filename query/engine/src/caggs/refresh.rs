//! Refreshes a window of a continuous aggregate: a series of folds, each of which is a transaction of its own.

use std::{collections::VecDeque, time::Duration};

use futures::future::BoxFuture;
use hypertide_meta::catalog::CaggView;
use hypertide_planner::cagg::{
    bucket_grid::BucketGrid, cagg_state::CaggState, fold_plan::FoldTask, range_set::RangeSet,
};
use hypertide_proto::{ids::TableId, time::TimeRange};
use hypertide_runtime::Error;
use hypertide_system_catalog::views::caggs::{describe_buckets, describe_ignored};

use super::{
    fold::{FoldOutcome, can_amend, fold, newest_frame},
    fold_batches::{halve, split_window},
    history::lower_floor,
};
use crate::{Session, session::bound_caggs::bind_cagg};

/// SQLSTATEs after which a fold starts again: another fold came first, chunks have changed, or the snapshot is too old.
const RETRIED_STATES: [&str; 3] = ["55P03", "40001", "72000"];
/// SQLSTATEs of a fold that is too large for the memory of the access node, or of a data node.
const TOO_LARGE_STATES: [&str; 2] = ["53200", "54000"];
const ATTEMPTS_MAX: u32 = 20;
/// Pause after the first attempt; it grows with each further one.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Numbers of covered ranges above which a refresh also folds those before its window, so that they become one. A moving window
/// leaves a range behind at each step. Only a view with `materialized_only` shows the difference.
const EXACT_RANGES_MAX: usize = 16;
const STORED_RANGES_MAX: usize = 256;

/// Parameters of a refresh.
#[derive(Clone, Debug)]
pub(crate) struct RefreshRequest {
    pub(crate) window: TimeRange,
    pub(crate) rounding: WindowRounding,
    /// True to compute the buckets again even if nothing has changed.
    pub(crate) force: bool,
    /// Number of changed buckets in one fold; 0 for all. Without it, the size of the chunks decides.
    pub(crate) buckets_per_batch: Option<u32>,
    /// Number of batches after which the refresh ends; 0 for no limit.
    pub(crate) batches_max: Option<u32>,
    pub(crate) newest_first: bool,
    /// True if a drop of chunks needs the refresh. A view with `materialized_only` then loses no group.
    pub(crate) precedes_drop: bool,
}

/// The way from a window to whole buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WindowRounding {
    /// The buckets within the window, of which there must be one.
    Inward,
    /// Both ends move to the starts of their buckets, so that adjoining windows leave no bucket out.
    Down,
    /// All buckets that the window touches.
    Outward,
}

/// The result of a refresh.
#[derive(Clone, Debug, Default)]
pub(crate) struct RefreshOutcome {
    pub(crate) partials_written: u64,
    /// False if the store was up to date.
    pub(crate) changed: bool,
    ignored: RangeSet,
    thinned: RangeSet,
}

impl RefreshRequest {
    /// Returns the request for all changes in a window.
    pub(crate) const fn of(window: TimeRange, rounding: WindowRounding) -> Self {
        Self {
            window,
            rounding,
            force: false,
            buckets_per_batch: None,
            batches_max: None,
            newest_first: true,
            precedes_drop: false,
        }
    }

    fn whole_buckets(&self, grid: &BucketGrid) -> Result<Option<TimeRange>, Error> {
        let window = self.window;
        match self.rounding {
            WindowRounding::Inward => grid.narrow(window).map(Some).ok_or_else(|| {
                Error::of("22023", "refresh window too small")
                    .with_detail("The window must contain at least one whole bucket.")
                    .with_hint("Align it with the buckets, or make it two buckets wide.")
            }),
            WindowRounding::Down => {
                Ok(TimeRange::new(grid.edge_before(window.start()), grid.edge_before(window.end())))
            }
            WindowRounding::Outward => Ok(Some(grid.widen(window))),
        }
    }
}

/// Refreshes a continuous aggregate, apart from the session's transaction. The caller checks the right to do so.
pub(crate) fn refresh<'a>(
    session: &'a mut Session,
    view: TableId,
    request: &'a RefreshRequest,
) -> BoxFuture<'a, Result<RefreshOutcome, Error>> {
    Box::pin(async move {
        if request.force {
            lower_floor(session, view, request.window).await?;
        }
        let mut frame = newest_frame(session).await?;
        let cagg = bind_cagg(&frame, view).await?;
        let Some(window) = request.whole_buckets(&cagg.query.grid)? else {
            return Ok(RefreshOutcome::default());
        };
        // Folds read the store of the lower view, which must hold what that view shows.
        if let Some(lower) = cagg.query.lower.as_ref().filter(|lower| !lower.materialized_only) {
            drop(frame);
            let below = RefreshRequest {
                precedes_drop: request.precedes_drop,
                ..RefreshRequest::of(window, WindowRounding::Outward)
            };
            refresh(session, lower.view, &below).await?;
            frame = newest_frame(session).await?;
        }
        let state = CaggState::new(&cagg, &frame.ctx)?;
        let batches = split_window(&state, window, request).await?.into_iter();
        let keeps_groups = request.precedes_drop && cagg.materialized_only && can_amend(&frame);
        let fragments = fragmented_ranges(state.entry, window).filter(|_| !request.precedes_drop);
        let ignored = RangeSet::of(&state.entry.cagg.history.ignored)
            .intersection(&state.above_floor(&window.into()));
        let tasks = batches
            .map(|buckets| (buckets, request.force))
            .chain(fragments.map(|buckets| (buckets, false)));
        let tasks = tasks
            .map(|(buckets, force)| FoldTask {
                buckets,
                force,
                keeps_groups,
                tidied: RangeSet::default(),
            })
            .collect();
        // Releases the snapshot.
        drop(frame);
        let outcome = run_folds(session, view, tasks).await?;
        tracing::debug!(cagg = cagg.name, %window, partials = outcome.partials_written, "refreshed a continuous aggregate");
        if let Some(message) =
            describe_ignored(&cagg.name, &cagg.store, &ignored.union(&outcome.ignored))
        {
            session.notice("WARNING", "01000", message);
        }
        if let Some(buckets) = describe_buckets(&cagg.store, &outcome.thinned) {
            let message = format!(
                "continuous aggregate \"{}\" has replaced groups without rows by new groups in {buckets}",
                cagg.name
            );
            session.notice("WARNING", "01000", message);
        }
        Ok(outcome)
    })
}

/// Returns the covered ranges before a window as one, if there are too many.
fn fragmented_ranges(entry: CaggView<'_>, window: TimeRange) -> Option<TimeRange> {
    let ranges = entry.coverage.ranges();
    let limit = if entry.cagg.materialized_only { STORED_RANGES_MAX } else { EXACT_RANGES_MAX };
    let before = ranges.partition_point(|(range, _)| range.end() <= window.start());
    TimeRange::new(ranges.first()?.0.start(), window.start()).filter(|_| before > limit)
}

async fn run_folds(
    session: &mut Session,
    view: TableId,
    mut tasks: VecDeque<FoldTask>,
) -> Result<RefreshOutcome, Error> {
    let mut outcome = RefreshOutcome::default();
    while let Some(task) = tasks.pop_front() {
        match fold_with_retries(session, view, &task).await {
            Ok(done) => {
                outcome.partials_written += done.partials_written;
                outcome.changed |= done.partials_written > 0 || done.has_removed;
                outcome.ignored = outcome.ignored.union(&done.ignored);
                outcome.thinned = outcome.thinned.union(&done.thinned);
                if let Some(buckets) = done.crowded.hull() {
                    tasks.push_front(FoldTask {
                        buckets,
                        force: false,
                        keeps_groups: task.keeps_groups,
                        tidied: done.crowded,
                    });
                }
            }
            Err(error) if TOO_LARGE_STATES.contains(&error.state.0) => {
                let frame = newest_frame(session).await?;
                let cagg = bind_cagg(&frame, view).await?;
                let halves = halve(&CaggState::new(&cagg, &frame.ctx)?, &task).await?;
                for buckets in halves.ok_or(error)? {
                    tasks.push_front(FoldTask { buckets, ..task.clone() });
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(outcome)
}

async fn fold_with_retries(
    session: &mut Session,
    view: TableId,
    task: &FoldTask,
) -> Result<FoldOutcome, Error> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match fold(session, view, task).await {
            Err(error) if attempts < ATTEMPTS_MAX && RETRIED_STATES.contains(&error.state.0) => {
                tracing::debug!(%error, "folding again");
                tokio::time::sleep(RETRY_DELAY * attempts).await;
            }
            result => return result,
        }
    }
}
