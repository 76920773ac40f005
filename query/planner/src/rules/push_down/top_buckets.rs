//! Finds `GROUP BY bucket ORDER BY bucket LIMIT k`, and tells its scan that only the first or last buckets are needed.
//!
//! The other groups may then lack rows. So nothing between the aggregate and the limit may drop a group, as HAVING does, or
//! fail for some results of aggregates, as `1 / (count(*) - 1)` does.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        ScalarValue,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    },
    error::Result,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{CastExpr, Column, Literal},
    },
    physical_plan::{
        ExecutionPlanProperties as _,
        aggregates::{AggregateExec, AggregateInputMode},
        coalesce_partitions::CoalescePartitionsExec,
        filter::FilterExec,
        projection::ProjectionExec,
        repartition::RepartitionExec,
        sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
    },
};
use hypertide_distributed::{ChunkScanExec, ScanSpec, TopBuckets};
use hypertide_proto::time::DAY_MICROS;
use hypertide_sql::functions::KERNEL_PREFIX;

use crate::rules::{Plan, with_inputs};

/// Greatest limit for which a data node keeps the best groups.
const GROUPS_MAX: usize = 10_000;
/// Bound for the amount by which clocks have ever been changed. Some places have skipped a whole day.
const CLOCK_CHANGE_MICROS: i64 = DAY_MICROS;

/// Sets [`TopBuckets`] in the scans of a plan.
pub(in crate::rules) fn limit_buckets(plan: &Plan) -> Result<Plan> {
    rewrite_sorts(plan, false)
}

/// `is_merged` is true if the partitions of the plan reach a merge with a limit, and nothing can fail before that.
fn rewrite_sorts(plan: &Plan, is_merged: bool) -> Result<Plan> {
    let found = plan.downcast_ref().and_then(|sort| Some((sort, top_buckets(sort)?)));
    let Some((sort, top)) = found else {
        let is_merged = match plan.downcast_ref() {
            Some(projection) => is_merged && never_fails(projection),
            None => plan.is::<SortPreservingMergeExec>() && plan.fetch().is_some(),
        };
        let inputs = plan.children().into_iter().map(|input| rewrite_sorts(input, is_merged));
        return with_inputs(plan, inputs.collect::<Result<_>>()?);
    };
    let hinted = Arc::clone(plan).transform_up(|node| {
        let Some(scan) = node.downcast_ref::<ChunkScanExec>() else {
            return Ok(Transformed::no(node));
        };
        let spec = ScanSpec { buckets: Some(top), ..scan.spec().clone() };
        Ok(Transformed::yes(Arc::new(scan.with_similar(spec)) as Plan))
    });
    if is_merged || plan.output_partitioning().partition_count() == 1 {
        return hinted.data();
    }
    // The first groups of a single partition may be incomplete.
    let merge = SortPreservingMergeExec::new(sort.expr().clone(), hinted.data()?);
    Ok(Arc::new(merge.with_fetch(sort.fetch())))
}

/// Follows the first key of a sort down to the aggregate that computes it from rows.
fn top_buckets(sort: &SortExec) -> Option<TopBuckets> {
    let groups = sort.fetch().filter(|groups| (1..=GROUPS_MAX).contains(groups))?;
    sort.expr().iter().all(|by| is_total(&by.expr)).then_some(())?;
    let descending = sort.expr().first().options.descending;
    let mut key = position(&sort.expr().first().expr)?;
    let mut node = sort.input();
    while node.fetch().is_none() {
        if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
            key =
                position(&projection.expr().get(key)?.expr).filter(|_| never_fails(projection))?;
        } else if let Some(aggregate) = node.downcast_ref::<AggregateExec>() {
            let keys = aggregate.group_expr();
            let (bucket, _) = keys.expr().get(key).filter(|_| !keys.has_grouping_set())?;
            if aggregate.mode().input_mode() == AggregateInputMode::Raw {
                let span = span_of(bucket, aggregate.input())?;
                let reach = if descending { span.before } else { span.after };
                return Some(TopBuckets { key, descending, groups, reach });
            }
        } else if !is_exchange(node) {
            return None;
        }
        node = node.children().pop()?;
    }
    None
}

fn never_fails(projection: &ProjectionExec) -> bool {
    projection.expr().iter().all(|column| is_total(&column.expr))
}

/// Returns true for an expression that has a value for all results of aggregates.
fn is_total(expr: &PhysicalExprRef) -> bool {
    let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() else {
        return expr.is::<Column>() || expr.is::<Literal>();
    };
    // The only cast in an average widens its sum.
    let is_part =
        |part: &PhysicalExprRef| is_total(part.downcast_ref().map_or(part, CastExpr::expr));
    match call.name() {
        "pg.average" | "pg.average_float8" => call.args().iter().all(is_part),
        "pg.float_key" | "pg.unify_nans" => call.args().iter().all(is_total),
        _ => false,
    }
}

fn position(expr: &PhysicalExprRef) -> Option<usize> {
    expr.downcast_ref().map(Column::index)
}

fn is_exchange(node: &Plan) -> bool {
    node.is::<RepartitionExec>() || node.is::<CoalescePartitionsExec>()
}

/// Greatest distances of a time from its bucket, in units of the column.
#[derive(Clone, Copy, Default)]
struct BucketSpan {
    before: i64,
    after: i64,
}

/// Returns the span of an expression that rounds the time column of the scan below `input`; `None` for other expressions.
fn span_of(expr: &PhysicalExprRef, input: &Plan) -> Option<BucketSpan> {
    let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() else {
        return span_of_column(position(expr)?, input);
    };
    let (own, inner) = span_of_call(call).zip(span_of(call.args().get(1)?, input))?;
    Some(BucketSpan {
        before: own.before.checked_add(inner.before)?,
        after: own.after.checked_add(inner.after)?,
    })
}

fn span_of_column(at: usize, plan: &Plan) -> Option<BucketSpan> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        let column = scan.spec().columns.get(at)?;
        let is_time = scan.spec().time.as_ref() == Some(&column.name);
        let may_skip = scan.plan().pushdown && scan.plan().summaries;
        let is_number = column.column_type.to_arrow().is_primitive();
        return (is_time && is_number && may_skip).then(BucketSpan::default);
    }
    let input = plan.children().pop().filter(|_| plan.fetch().is_none())?;
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return span_of(&projection.expr().get(at)?.expr, input);
    }
    match plan.downcast_ref().map(FilterExec::projection) {
        Some(Some(kept)) => span_of_column(*kept.get(at)?, input),
        Some(None) => span_of_column(at, input),
        None => is_exchange(plan).then(|| span_of_column(at, input))?,
    }
}

/// Returns the span of a function that rounds its second argument, if all others are constants.
fn span_of_call(call: &ScalarFunctionExpr) -> Option<BucketSpan> {
    let [width, _, options @ ..] = call.args() else { return None };
    let width = width.downcast_ref::<Literal>()?.value();
    for option in options {
        // An offset of months moves times by varying amounts.
        if let ScalarValue::IntervalMonthDayNano(Some(offset)) =
            option.downcast_ref::<Literal>()?.value()
            && offset.months != 0
        {
            return None;
        }
    }
    let (width, is_local) = match call.name().strip_prefix(KERNEL_PREFIX)? {
        "time_bucket" if *call.return_type() == DataType::Date32 => {
            (greatest_width(width)? / DAY_MICROS + 2, false)
        }
        "time_bucket" | "timestamp_bin" | "timestamptz_bin" => (greatest_width(width)?, false),
        "time_bucket_zone" => (greatest_width(width)?, true),
        "timestamp_trunc" => (greatest_unit(width)?, false),
        // Units below a day keep the offset that the time has.
        "timestamptz_trunc" | "timestamptz_trunc_zone" => {
            greatest_unit(width).map(|unit| (unit, unit >= DAY_MICROS))?
        }
        _ => return None,
    };
    let slack = if is_local { CLOCK_CHANGE_MICROS } else { 0 };
    Some(BucketSpan { before: slack, after: width.checked_add(slack)? - 1 })
}

fn greatest_width(width: &ScalarValue) -> Option<i64> {
    let width = match width {
        ScalarValue::IntervalMonthDayNano(Some(width)) => {
            let days = i64::from(width.months) * 31 + i64::from(width.days);
            days.checked_mul(DAY_MICROS)?.checked_add(width.nanoseconds / 1000)?
        }
        ScalarValue::Int16(Some(width)) => (*width).into(),
        ScalarValue::Int32(Some(width)) => (*width).into(),
        ScalarValue::Int64(Some(width)) => *width,
        _ => return None,
    };
    (width > 0).then_some(width)
}

/// Returns a bound for the length of a `date_trunc` unit, in microseconds.
fn greatest_unit(unit: &ScalarValue) -> Option<i64> {
    Some(match unit.try_as_str()??.to_ascii_lowercase().trim_end_matches('s') {
        "microsecond" | "millisecond" | "second" => DAY_MICROS / 86_400,
        "minute" => DAY_MICROS / 1440,
        "hour" => DAY_MICROS / 24,
        "day" => DAY_MICROS,
        "week" => 7 * DAY_MICROS,
        "month" => 31 * DAY_MICROS,
        "quarter" => 92 * DAY_MICROS,
        "year" => 366 * DAY_MICROS,
        _ => return None,
    })
}
