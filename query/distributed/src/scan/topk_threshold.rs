//! Top-k threshold: rows beyond it can no longer reach the result of a sort with a limit.

use std::sync::Arc;

use datafusion::{
    error::Result,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExpr,
        expressions::{BinaryExpr, DynamicFilterPhysicalExpr, Literal},
    },
    physical_plan::{ExecutionPlan, sorts::sort::SortExec},
};
use hypertide_proto::predicate::{Term, Test, Value};

use super::scan_spec::{PageStart, ScanOrder};
use crate::scalar::value_of;

/// Dynamic filter of a sort with a limit. It narrows as the sort sees rows, and all partitions share it.
#[derive(Clone, Debug)]
pub(super) struct TopkThreshold(Arc<dyn PhysicalExpr>);

impl TopkThreshold {
    /// Returns the threshold of a sort; `None` for a sort without a limit.
    pub(super) fn of(sort: &SortExec) -> Option<Self> {
        sort.fetch()?;
        let filter = sort.dynamic_expressions_produced().into_iter().next()?;
        filter.downcast_ref::<DynamicFilterPhysicalExpr>().is_some().then_some(Self(filter))
    }

    /// Returns the current threshold as conditions on the first sort column, and on the time once a page lies within one series.
    pub(super) fn terms(&self, order: &ScanOrder, time: Option<&String>) -> Result<Vec<Term>> {
        let Some(filter) = self.0.downcast_ref::<DynamicFilterPhysicalExpr>() else {
            return Ok(Vec::new());
        };
        let current = filter.current()?;
        let (found, alone) = (threshold(&current), is_comparison(&current));
        let Some(value) = found.and_then(|literal| value_of(literal.value())) else {
            return Ok(Vec::new());
        };
        let mut terms = Vec::new();
        if let Some((page, time)) =
            order.page.as_ref().filter(|page| page.series == value).zip(time)
        {
            let end = second_threshold(&current).and_then(|literal| value_of(literal.value()));
            let end = end.map(if page.descending { Test::GtEq } else { Test::LtEq });
            terms.extend(
                end.into_iter()
                    .chain([page.time.clone()])
                    .map(|test| Term { column: time.clone(), test }),
            );
        }
        // With further sort columns, rows equal to the threshold may still reach the result.
        let test = match (order.descending, alone) {
            (true, true) => Test::Gt(value),
            (true, false) => Test::GtEq(value),
            (false, true) => Test::Lt(value),
            (false, false) => Test::LtEq(value),
        };
        terms.push(Term { column: order.column.clone(), test });
        Ok(terms)
    }

    /// Returns the series of the last row of a page so far, and the test that the times of its earlier rows pass.
    pub(super) fn page_end(&self, page: &PageStart) -> Result<Option<(Value, Test)>> {
        let current = self
            .0
            .downcast_ref::<DynamicFilterPhysicalExpr>()
            .map(DynamicFilterPhysicalExpr::current)
            .transpose()?;
        Ok(current.and_then(|own| {
            let [series, time] = [threshold(&own)?, second_threshold(&own)?]
                .map(|literal| value_of(literal.value()));
            series.zip(time.map(if page.descending { Test::GtEq } else { Test::LtEq }))
        }))
    }
}

/// Finds the constant of the first comparison in `c1 OR (c1 equal AND c2) OR …`, where `c1` may be `IS NULL OR
/// comparison`.
fn threshold(expr: &Arc<dyn PhysicalExpr>) -> Option<&Literal> {
    let binary = expr.downcast_ref::<BinaryExpr>()?;
    match binary.op() {
        Operator::Or => threshold(binary.left()).or_else(|| threshold(binary.right())),
        Operator::Lt | Operator::Gt => binary.right().downcast_ref::<Literal>(),
        _ => None,
    }
}

/// Finds the constant of `c2`, for a column without NULLs.
fn second_threshold(expr: &Arc<dyn PhysicalExpr>) -> Option<&Literal> {
    let binary = expr.downcast_ref::<BinaryExpr>()?;
    match binary.op() {
        Operator::Or => {
            second_threshold(binary.left()).or_else(|| second_threshold(binary.right()))
        }
        Operator::And => threshold(binary.right()),
        _ => None,
    }
}

/// Returns true if the filter is a single comparison, so that rows equal to the threshold are excluded, too.
fn is_comparison(expr: &Arc<dyn PhysicalExpr>) -> bool {
    let binary = expr.downcast_ref::<BinaryExpr>();
    binary.is_some_and(|binary| matches!(binary.op(), Operator::Lt | Operator::Gt))
}
