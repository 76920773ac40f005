//! Estimates the memory of a plan, for the admission queue.

use datafusion::physical_plan::{aggregates::AggregateInputMode, sorts::sort::SortExec};
use hypertide_distributed::{ChunkScanExec, find_aggregate};

use super::RowEstimator;
use crate::rules::{JoinParts, Plan, column_source::all_operators};

/// Number of rows in sorts and hash tables from which a query is large.
pub(crate) const LARGE_QUERY_ROWS: u64 = 100_000;
/// Guesses for the memory of such a row, and of each of its values.
const ROW_BYTES: usize = 48;
const VALUE_BYTES: usize = 24;

/// Returns the bytes that the operators of a large query hold, on all nodes; 0 for a small one.
pub(crate) fn estimate_memory(plan: &Plan) -> usize {
    let operators = all_operators(plan);
    let scans = operators.iter().filter_map(|own| own.downcast_ref::<ChunkScanExec>());
    if scans.filter(|own| !own.spec().gives_few()).map(|own| own.plan().rows).sum::<u64>()
        < LARGE_QUERY_ROWS
    {
        return 0;
    }
    let mut estimator = RowEstimator::default();
    let sizes = operators
        .into_iter()
        .filter_map(held_rows)
        .map(|held| (estimator.estimate(held).rows, held.schema().fields().len()));
    let large = sizes.filter(|(rows, _)| *rows >= LARGE_QUERY_ROWS as f64);
    large.map(|(rows, columns)| rows * (ROW_BYTES + VALUE_BYTES * columns) as f64).sum::<f64>()
        as usize
}

/// Returns the plan whose rows an operator keeps in memory.
fn held_rows(node: &Plan) -> Option<&Plan> {
    let Some(aggregate) = find_aggregate(node.as_ref()) else {
        return if node.is::<SortExec>() {
            Some(node)
        } else {
            JoinParts::of(node).and(node.children().first().copied())
        };
    };
    // The states of DISTINCT, percentiles and arrays are lists of values.
    let collects = aggregate
        .aggr_expr()
        .iter()
        .flat_map(|own| own.state_fields())
        .flatten()
        .any(|own| own.data_type().is_nested());
    (aggregate.mode().input_mode() == AggregateInputMode::Raw).then_some(if collects {
        aggregate.input()
    } else {
        node
    })
}
