//! Estimates the rows of physical plans, for the order and the place of joins and for EXPLAIN.
//!
//! Conditions on a table are [tested on its sample](scan_estimate). Joins and groups follow from the numbers of distinct values,
//! as if columns were independent.

pub(crate) mod memory_estimate;
pub(crate) mod scan_estimate;

use std::{collections::HashMap, sync::Arc};

use datafusion::{
    common::JoinType,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{CastExpr, Column},
        split_conjunction,
    },
    physical_plan::{
        filter::FilterExec,
        projection::ProjectionExec,
        statistics::StatisticsArgs,
        union::{InterleaveExec, UnionExec},
        unnest::UnnestExec,
    },
};
use hypertide_distributed::{AsofJoinExec, ChunkScanExec, RemoteFragmentExec, find_aggregate};

use self::scan_estimate::{estimate_scan, filtered_share};
use super::{JoinParts, Plan};

/// PostgreSQL's guesses where nothing is known: the share of rows that pass a condition, the number of distinct values, and the
/// rows of a function.
const PASSING_SHARE: f64 = 1.0 / 3.0;
const DISTINCT_VALUES: f64 = 200.0;
const FUNCTION_ROWS: f64 = 100.0;
/// Least share of rows that an anti join is expected to keep.
const UNMATCHED_SHARE_MIN: f64 = 0.1;
/// Keeps the products of many joins finite.
const ROWS_MAX: f64 = 1e18;

/// The expected result of an operator.
#[derive(Clone, Debug)]
pub struct PlanEstimate {
    pub rows: f64,
    /// For the first columns, the number of values from which theirs are drawn. Filters do not lower it.
    distinct: Vec<f64>,
}

/// Remembers the estimates of the operators that it has seen.
#[derive(Default)]
pub struct RowEstimator(HashMap<usize, (Plan, PlanEstimate)>);

impl RowEstimator {
    pub fn estimate(&mut self, plan: &Plan) -> PlanEstimate {
        let address = Arc::as_ptr(plan).addr();
        if let Some((_, known)) = self.0.get(&address) {
            return known.clone();
        }
        let fragment = plan.downcast_ref().map(RemoteFragmentExec::inner);
        let inputs: Vec<_> =
            plan.children().into_iter().chain(fragment).map(|own| self.estimate(own)).collect();
        let mut own = estimate_operator(plan, &inputs);
        own.rows = own.rows.min(plan.fetch().map_or(ROWS_MAX, |rows| rows as f64)).max(1.0);
        own.distinct.resize(plan.schema().fields().len(), own.rows);
        self.0.insert(address, (Arc::clone(plan), own.clone()));
        own
    }
}

impl PlanEstimate {
    const fn of_rows(rows: f64) -> Self {
        Self { rows, distinct: Vec::new() }
    }

    fn distinct_at(&self, at: usize) -> f64 {
        self.distinct.get(at).expect("each column has an estimate").max(1.0)
    }

    /// Returns the number of values of an expression.
    pub(super) fn distinct_of(&self, expr: &PhysicalExprRef) -> f64 {
        if let Some(column) = expr.downcast_ref::<Column>() {
            return self.distinct_at(column.index());
        }
        let operands: f64 = expr.children().into_iter().map(|own| self.distinct_of(own)).product();
        let is_key = expr
            .downcast_ref::<ScalarFunctionExpr>()
            .is_some_and(|own| own.name().ends_with("_key"));
        // Other functions, such as time buckets, merge many values.
        if is_key || expr.is::<CastExpr>() {
            operands
        } else {
            operands.min(DISTINCT_VALUES.max(operands.sqrt())).min(ROWS_MAX)
        }
    }

    fn projected(self, columns: Option<&[usize]>) -> Self {
        match columns {
            Some(kept) => {
                Self { distinct: kept.iter().map(|at| self.distinct_at(*at)).collect(), ..self }
            }
            None => self,
        }
    }
}

/// Returns the number of different keys in two sides with these rows, from that of each of their columns.
pub(super) fn count_keys(sides: [f64; 2], columns: impl Iterator<Item = f64>) -> f64 {
    columns.fold(1.0, |all: f64, own| (all * own).min(sides[0].max(sides[1])).max(all).max(own))
}

fn estimate_operator(plan: &Plan, inputs: &[PlanEstimate]) -> PlanEstimate {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        return estimate_scan(scan);
    }
    if let (Some(join), [left, right]) = (JoinParts::of(plan), inputs) {
        return estimate_join(&join, left, right).projected(join.projection);
    }
    match inputs {
        [] => {
            let known = plan.statistics_from_inputs(&[], &StatisticsArgs::new()).ok();
            PlanEstimate::of_rows(
                known
                    .and_then(|own| own.num_rows.get_value().map(|rows| *rows as f64))
                    .unwrap_or(FUNCTION_ROWS),
            )
        }
        [input] => estimate_unary(plan, input),
        [left, right] if plan.is::<AsofJoinExec>() => PlanEstimate {
            rows: left.rows,
            distinct: [&left.distinct[..], &right.distinct].concat(),
        },
        _ if plan.is::<UnionExec>() || plan.is::<InterleaveExec>() => {
            PlanEstimate::of_rows(inputs.iter().map(|own| own.rows).sum())
        }
        [.., last] => last.clone(),
    }
}

fn estimate_unary(plan: &Plan, input: &PlanEstimate) -> PlanEstimate {
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let rows = input.rows * filtered_share(filter);
        return PlanEstimate { rows, ..input.clone() }.projected(filter.projection().as_deref());
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return PlanEstimate {
            rows: input.rows,
            distinct: projection.expr().iter().map(|own| input.distinct_of(&own.expr)).collect(),
        };
    }
    if let Some(aggregate) = find_aggregate(plan.as_ref()) {
        let distinct: Vec<f64> =
            aggregate.group_expr().expr().iter().map(|(key, _)| input.distinct_of(key)).collect();
        return PlanEstimate { rows: input.rows.min(distinct.iter().product()), distinct };
    }
    match plan.is::<UnnestExec>() {
        true => PlanEstimate::of_rows(input.rows * FUNCTION_ROWS),
        false => input.clone(),
    }
}

fn estimate_join(join: &JoinParts<'_>, left: &PlanEstimate, right: &PlanEstimate) -> PlanEstimate {
    let keys = count_keys(
        [left.rows, right.rows],
        join.keys.iter().map(|(a, b)| left.distinct_of(a).max(right.distinct_of(b))),
    );
    let conditions = join.filter.map_or(0, |own| split_conjunction(own.expression()).len());
    let pairs = left.rows * right.rows / keys * PASSING_SHARE.powi(conditions as i32);
    let both =
        |rows| PlanEstimate { rows, distinct: [&left.distinct[..], &right.distinct].concat() };
    let matched = |side: &PlanEstimate| PlanEstimate { rows: side.rows.min(pairs), ..side.clone() };
    let unmatched = |side: &PlanEstimate| PlanEstimate {
        rows: (side.rows - pairs).max(side.rows * UNMATCHED_SHARE_MIN),
        ..side.clone()
    };
    match join.kind {
        JoinType::Inner => both(pairs),
        JoinType::Left => both(pairs.max(left.rows)),
        JoinType::Right => both(pairs.max(right.rows)),
        JoinType::Full => both(pairs.max(left.rows).max(right.rows)),
        JoinType::LeftSemi => matched(left),
        JoinType::RightSemi => matched(right),
        JoinType::LeftAnti => unmatched(left),
        JoinType::RightAnti => unmatched(right),
        JoinType::LeftMark => {
            PlanEstimate { rows: left.rows, distinct: [&left.distinct[..], &[2.0]].concat() }
        }
        JoinType::RightMark => {
            PlanEstimate { rows: right.rows, distinct: [&right.distinct[..], &[2.0]].concat() }
        }
    }
}
