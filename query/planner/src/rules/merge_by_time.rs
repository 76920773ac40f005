//! Lets `ORDER BY time LIMIT n` leave out the data nodes whose chunks come too late in this order.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TransformedResult, TreeNode},
    error::Result,
    physical_expr::{PhysicalExpr, expressions::Column},
    physical_plan::{
        projection::ProjectionExec,
        sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
    },
};
use hypertide_distributed::{RemoteFragmentExec, TimeMergeExec};
use hypertide_proto::schema::ColumnType;

use super::{Plan, push_down::scan_order::StreamedColumn};

/// Greatest limit for which the answers of all nodes are held in memory.
const ROWS_MAX: usize = 1000;

/// Replaces merges by [`TimeMergeExec`] where possible.
pub(super) fn merge_by_time(plan: &Plan) -> Result<Plan> {
    let replace = |node: Plan| {
        Ok(match node.downcast_ref().filter(|merge| takes_first_times(merge)) {
            Some(merge) => Transformed::yes(Arc::new(TimeMergeExec(merge.clone())) as Plan),
            None => Transformed::no(node),
        })
    };
    Arc::clone(plan).transform_up(replace).data()
}

fn takes_first_times(merge: &SortPreservingMergeExec) -> bool {
    let fragment = merge.input().downcast_ref::<RemoteFragmentExec>();
    let Some(fragment) = fragment.filter(|fragment| fragment.summaries()) else { return false };
    let Some(rows) = merge.fetch().filter(|rows| *rows <= ROWS_MAX) else { return false };
    is_limited_to(fragment.inner(), rows) && is_time(fragment.inner(), &merge.expr().first().expr)
}

/// Returns true if a fragment returns at most this many rows from each node.
fn is_limited_to(plan: &Plan, rows: usize) -> bool {
    match plan.downcast_ref::<ProjectionExec>() {
        Some(projection) => is_limited_to(projection.input(), rows),
        None => {
            plan.fetch().is_some_and(|own| own <= rows)
                && plan.properties().partitioning.partition_count() == 1
        }
    }
}

/// Returns true if an expression over the rows of a fragment is the time column of its chunks. Dates and UUIDs do not count,
/// because their slices have another unit.
fn is_time(plan: &Plan, expr: &Arc<dyn PhysicalExpr>) -> bool {
    if let Some(sort) = plan.downcast_ref::<SortExec>() {
        return is_time(sort.input(), expr);
    }
    if let Some(merge) = plan.downcast_ref::<SortPreservingMergeExec>() {
        return is_time(merge.input(), expr);
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let source =
            expr.downcast_ref::<Column>().and_then(|column| projection.expr().get(column.index()));
        return source.is_some_and(|source| is_time(projection.input(), &source.expr));
    }
    StreamedColumn::of(expr, plan).is_some_and(|own| {
        own.is_time() && !matches!(own.column.column_type, ColumnType::Date | ColumnType::Uuid)
    })
}
