//! Recognizes the queries that a table's first or last time slices can answer, so that they need not list all chunks.
//!
//! These are `LIMIT n` without an order or by time, `min(time)` and `max(time)`, with any conditions. If the slices have too few
//! rows, the query runs again with more of them.

use datafusion::{
    common::tree_node::TreeNodeRecursion,
    logical_expr::{Expr, FetchType, LogicalPlan},
};
use hypertide_distributed::FirstChunks;
use hypertide_meta::catalog::Chunk;

use crate::stored_table::StoredTable;

/// Number of chunks in the first run.
const CHUNKS_AT_FIRST: usize = 128;
/// Greatest limit, since the rows are held back until they are known to suffice.
const ROWS_MAX: usize = 1000;

/// Returns the chunks with which a query begins; `None` if it needs all.
pub(super) fn first_chunks_of(plan: &LogicalPlan) -> Option<FirstChunks> {
    let first = find_order(plan, true)?;
    let mut scans = 0;
    let counted = plan.apply_with_subqueries(|node| {
        scans += usize::from(matches!(node, LogicalPlan::TableScan(_)));
        Ok(TreeNodeRecursion::Continue)
    });
    (counted.is_ok() && scans == 1).then_some(first)
}

/// `only_renames` is true if the operators above compute nothing, and so keep a NULL visible.
fn find_order(plan: &LogicalPlan, only_renames: bool) -> Option<FirstChunks> {
    let first = |descending, rows, is_extreme| FirstChunks {
        count: CHUNKS_AT_FIRST,
        descending,
        rows,
        is_extreme,
    };
    match plan {
        LogicalPlan::Projection(own) => find_order(
            &own.input,
            only_renames && own.expr.iter().all(|expr| matches!(unaliased(expr), Expr::Column(_))),
        ),
        LogicalPlan::Limit(limit) => {
            let Ok(FetchType::Literal(Some(rows @ 1..=ROWS_MAX))) = limit.get_fetch_type() else {
                return None;
            };
            let mut input = limit.input.as_ref();
            while let LogicalPlan::Projection(own) = input {
                input = &own.input;
            }
            let LogicalPlan::Sort(sort) = input else {
                let rows_of = if let LogicalPlan::Filter(own) = input { &own.input } else { input };
                let LogicalPlan::TableScan(scan) = rows_of else { return None };
                return StoredTable::of_scan(scan).map(|_| first(false, rows, false));
            };
            let key = sort.expr.first()?;
            is_time(&key.expr, &sort.input)?.then(|| first(!key.asc, rows, false))
        }
        LogicalPlan::Aggregate(own) if only_renames && own.group_expr.is_empty() => {
            let [call] = &own.aggr_expr[..] else { return None };
            let Expr::AggregateFunction(call) = unaliased(call) else { return None };
            let (name @ ("min" | "max"), [time]) = (call.func.name(), &call.params.args[..]) else {
                return None;
            };
            is_time(time, &own.input)?.then(|| first(name == "max", 1, true))
        }
        _ => None,
    }
}

pub(super) fn unaliased(expr: &Expr) -> &Expr {
    if let Expr::Alias(alias) = expr { unaliased(&alias.expr) } else { expr }
}

/// Returns true if an expression over the rows of a plan is the time column of a hypertable.
fn is_time(expr: &Expr, plan: &LogicalPlan) -> Option<bool> {
    let column = unaliased(expr).try_as_col()?;
    match plan {
        LogicalPlan::Projection(own) => {
            is_time(own.expr.get(own.schema.maybe_index_of_column(column)?)?, &own.input)
        }
        LogicalPlan::Filter(own) => is_time(expr, &own.input),
        LogicalPlan::TableScan(scan) => Some(
            StoredTable::of_scan(scan)?.table().hypertable()?.dimensions.first()?.column
                == column.name,
        ),
        _ => None,
    }
}

/// Returns the whole time slices at the start of `chunks` that hold `count` of them, and true if others follow.
pub(super) fn take_slices<'a>(
    chunks: impl Iterator<Item = &'a Chunk>,
    count: usize,
) -> (Vec<&'a Chunk>, bool) {
    let mut taken: Vec<&Chunk> = Vec::new();
    for chunk in chunks {
        if taken.len() >= count && taken.last().is_some_and(|last| last.time() != chunk.time()) {
            return (taken, true);
        }
        taken.push(chunk);
    }
    (taken, false)
}
