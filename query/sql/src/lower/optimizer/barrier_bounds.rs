//! Moves comparisons of a column with a constant below a security barrier, where they exclude chunks.
//!
//! The binder keeps `time > current_date - 7` above it, since the subtraction could fail. Once that is folded, nothing can.

use std::sync::Arc;

use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    logical_expr::{
        BinaryExpr, Expr, FetchType, Filter, Limit, LogicalPlan, Operator, SkipType,
        utils::{conjunction, split_conjunction},
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};

use crate::lower::limit::ROWS_MAX;

#[derive(Debug)]
pub(super) struct PushBoundsBelowBarriers;

impl OptimizerRule for PushBoundsBelowBarriers {
    fn name(&self) -> &str {
        "push_bounds_below_barriers"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        if let LogicalPlan::Filter(filter) = &plan
            && let LogicalPlan::Limit(limit) = &*filter.input
            && matches!(limit.get_skip_type()?, SkipType::Literal(0))
            && matches!(limit.get_fetch_type()?, FetchType::Literal(Some(rows)) if rows >= ROWS_MAX as usize)
            && let (bounds, rest) = split_conjunction(&filter.predicate)
                .into_iter()
                .cloned()
                .partition::<Vec<_>, _>(is_bound)
            && !bounds.is_empty()
        {
            let input = Arc::new(filtered(LogicalPlan::clone(&limit.input), bounds)?);
            return filtered(LogicalPlan::Limit(Limit { input, ..limit.clone() }), rest)
                .map(Transformed::yes);
        }
        Ok(Transformed::no(plan))
    }
}

fn is_bound(condition: &Expr) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq};
    let Expr::BinaryExpr(BinaryExpr { left, op: Eq | Gt | GtEq | Lt | LtEq, right }) = condition
    else {
        return false;
    };
    [left, right].into_iter().all(|own| matches!(**own, Expr::Column(_) | Expr::Literal(..)))
}

fn filtered(input: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    match conjunction(conditions) {
        Some(condition) => Filter::try_new(condition, Arc::new(input)).map(LogicalPlan::Filter),
        None => Ok(input),
    }
}
