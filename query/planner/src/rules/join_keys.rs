//! Lets the scan on the probe side of a join skip rows that can have no partner on the build side.
//!
//! `metrics JOIN devices USING (id) WHERE devices.site = 'north'` then reads only the series of the devices in the north, and
//! `WHERE time > (SELECT max(time) FROM metrics) - interval '1 hour'` only that hour.

use std::{ptr, sync::Arc};

use datafusion::{
    common::{
        JoinSide, JoinType, NullEquality,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{BinaryExpr, Column},
        split_conjunction,
    },
    physical_plan::{
        joins::{HashJoinExec, NestedLoopJoinExec, PartitionMode, utils::JoinFilter},
        recursive_query::RecursiveQueryExec,
    },
};
use hypertide_distributed::{
    ChunkScanExec, JoinKeysExec, KeyFilter, KeyMatch, RemoteFragmentExec, Spread,
};
use hypertide_sql::functions::KERNEL_PREFIX;

use super::{Plan, column_source::column_source, with_inputs};

/// A comparison that all pairs of a join pass.
struct JoinComparison {
    probe: PhysicalExprRef,
    matching: KeyMatch,
    build: PhysicalExprRef,
}

/// Connects the joins of a plan with the scans that they probe.
pub(crate) fn filter_by_join_keys(plan: &Plan) -> Result<Plan> {
    // Each step of a recursion would have other keys.
    if plan.is::<RecursiveQueryExec>() {
        return Ok(Arc::clone(plan));
    }
    let mut inputs: Vec<Plan> = plan.children().into_iter().cloned().collect();
    if let [build, probe] = inputs.as_mut_slice() {
        for comparison in comparisons_of(plan) {
            let Some(source) = column_source(&comparison.probe, probe) else { continue };
            let is_indexed = source.scan.spec().index_on(&source.column.name).is_some();
            let filter = KeyFilter::new(source.column, comparison.matching, is_indexed);
            let Some(filter) = filter else { continue };
            *probe = with_key_filter(probe, source.scan, &filter)?;
            *build = Arc::new(JoinKeysExec::new(Arc::clone(build), comparison.build, filter));
        }
    }
    with_inputs(plan, inputs.iter().map(filter_by_join_keys).collect::<Result<_>>()?)
}

/// Returns the comparisons of a join that reads its whole build side first, and whose result does not depend on probe rows
/// without a partner.
fn comparisons_of(plan: &Plan) -> Vec<JoinComparison> {
    use JoinType::{Inner, Left, LeftAnti, LeftSemi, RightSemi};
    let (kind, keys, filter) =
        match (plan.downcast_ref::<HashJoinExec>(), plan.downcast_ref::<NestedLoopJoinExec>()) {
            (Some(join), _)
                if *join.partition_mode() == PartitionMode::CollectLeft
                    && join.null_equality() == NullEquality::NullEqualsNothing
                    && !join.null_aware =>
            {
                (join.join_type(), join.on(), join.filter())
            }
            (_, Some(join)) => (join.join_type(), [].as_slice(), join.filter()),
            _ => return Vec::new(),
        };
    if !matches!(kind, Inner | Left | LeftSemi | LeftAnti | RightSemi) {
        return Vec::new();
    }
    let equal = keys.iter().cloned().map(|(build, probe)| JoinComparison {
        probe,
        matching: KeyMatch::Equal,
        build,
    });
    let bounds = filter.into_iter().flat_map(|filter| {
        split_conjunction(filter.expression()).into_iter().filter_map(|part| bound_of(part, filter))
    });
    equal.chain(bounds).collect()
}

/// Recognizes `probe < build` and its kin in the filter of a join.
fn bound_of(condition: &PhysicalExprRef, filter: &JoinFilter) -> Option<JoinComparison> {
    let comparison = condition.downcast_ref::<BinaryExpr>()?;
    let (left, right) = (comparison.left(), comparison.right());
    let (lower, upper) = match comparison.op() {
        Operator::Lt | Operator::LtEq => (left, right),
        Operator::Gt | Operator::GtEq => (right, left),
        _ => return None,
    };
    let sides = [(upper, KeyMatch::AtLeast, lower), (lower, KeyMatch::AtMost, upper)];
    sides.into_iter().find_map(|(probe, matching, build)| {
        let probe = over_side(probe, filter, JoinSide::Right)?;
        Some(JoinComparison { probe, matching, build: over_side(build, filter, JoinSide::Left)? })
    })
}

/// Returns a part of a join's filter as an expression over one input; `None` if it reads the other, or if anybody could tell
/// that it is computed once more.
fn over_side(
    expr: &PhysicalExprRef,
    filter: &JoinFilter,
    side: JoinSide,
) -> Option<PhysicalExprRef> {
    let mut fits = true;
    let moved = Arc::clone(expr).transform_up(|part| {
        let call = part.downcast_ref::<ScalarFunctionExpr>();
        fits &= !part.is_volatile_node()
            && call.is_none_or(|call| call.name().starts_with(KERNEL_PREFIX));
        let Some(column) = part.downcast_ref::<Column>() else { return Ok(Transformed::no(part)) };
        let source = filter.column_indices().get(column.index()).expect("each column has a source");
        fits &= source.side == side;
        Ok(Transformed::yes(Arc::new(Column::new(column.name(), source.index)) as _))
    });
    fits.then_some(moved.ok()?.data)
}

/// Adds a filter to one scan of a plan.
fn with_key_filter(plan: &Plan, scan: &ChunkScanExec, filter: &KeyFilter) -> Result<Plan> {
    if plan.downcast_ref::<ChunkScanExec>().is_some_and(|found| ptr::eq(found, scan)) {
        let mut spec = scan.spec().clone();
        spec.key_filters.push(filter.clone());
        return Ok(Arc::new(scan.with_leaf(spec)));
    }
    if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
        let inner = with_key_filter(fragment.inner(), scan, filter)?;
        return Ok(Arc::new(fragment.with_inner(inner, Spread::Any)));
    }
    let inputs = plan.children().into_iter().map(|input| with_key_filter(input, scan, filter));
    with_inputs(plan, inputs.collect::<Result<_>>()?)
}
