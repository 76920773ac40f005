//! Drops the keys of a sort that never decide, as `time` in `DISTINCT ON (host) … ORDER BY host, time`.
//!
//! No two groups tie in all their keys. Sorts and merges by a single column need not encode their rows.

use std::collections::BTreeSet;

use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    logical_expr::{Aggregate, Expr, LogicalPlan, Sort},
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};

/// Rule that ends the keys of a sort where they include all keys of the aggregate below.
#[derive(Debug)]
pub(super) struct ShortenSortKeys;

impl OptimizerRule for ShortenSortKeys {
    fn name(&self) -> &str {
        "shorten_sort_keys"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        mut plan: LogicalPlan,
        _config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        if let LogicalPlan::Sort(sort) = &mut plan
            && let Some(count) = deciding_keys(sort).filter(|count| *count < sort.expr.len())
        {
            sort.expr.truncate(count);
            return Ok(Transformed::yes(plan));
        }
        Ok(Transformed::no(plan))
    }
}

/// Returns the number of keys that decide the order; `None` unless all keys are columns of an aggregate.
fn deciding_keys(sort: &Sort) -> Option<usize> {
    let columns = sort.expr.iter().map(|by| aggregate_column(&by.expr, &sort.input));
    let columns: Vec<_> = columns.collect::<Option<_>>()?;
    let (aggregate, _) = columns.first()?;
    if matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]) {
        return None;
    }
    let mut missing: BTreeSet<usize> = (0..aggregate.group_expr.len()).collect();
    let last = columns.iter().position(|(_, at)| missing.remove(at) && missing.is_empty())?;
    Some(last + 1)
}

/// Returns the aggregate whose column an expression over `plan` is, with the position of that column.
fn aggregate_column<'a>(expr: &Expr, plan: &'a LogicalPlan) -> Option<(&'a Aggregate, usize)> {
    if let Expr::Alias(alias) = expr {
        return aggregate_column(&alias.expr, plan);
    }
    let at = plan.schema().maybe_index_of_column(expr.try_as_col()?)?;
    match plan {
        LogicalPlan::Aggregate(aggregate) => Some((aggregate, at)),
        LogicalPlan::Projection(projection) => {
            aggregate_column(projection.expr.get(at)?, &projection.input)
        }
        _ => None,
    }
}
