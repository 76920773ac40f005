//! Traces a column of a plan back to the scan that reads it.

use std::{collections::BTreeSet, ptr, sync::Arc};

use datafusion::{
    common::{
        JoinType,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    },
    error::Result,
    physical_expr::{
        PhysicalExpr, PhysicalExprRef, ScalarFunctionExpr,
        expressions::{CastExpr, Column},
        utils::collect_columns,
    },
    physical_plan::{
        ExecutionPlan, WindowExpr,
        coalesce_partitions::CoalescePartitionsExec,
        filter::FilterExec,
        joins::HashJoinExec,
        projection::ProjectionExec,
        repartition::RepartitionExec,
        sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
};
use hypertide_distributed::{
    AsofJoinExec, ChunkScanExec, ExchangeExec, RemoteFragmentExec, ScanSpec, Spread, find_aggregate,
};
use hypertide_proto::schema;

use super::{
    Plan,
    push_down::filter_and_project::{can_travel, needs_access_node},
    with_inputs,
};

/// Greatest number of parts of a traced expression. Each projection can multiply them.
const TRACED_PARTS_MAX: usize = 256;

/// A column of a scan whose values a plan passes on unchanged. The plan's rows with one of these values depend on no rows of
/// the scan that have another one.
pub(super) struct ColumnSource<'a> {
    pub(super) scan: &'a ChunkScanExec,
    pub(super) column: &'a schema::Column,
    /// True if its integers have another width by now.
    is_cast: bool,
    /// True if the hash of these values decides which node has a row.
    places_rows: bool,
}

/// A value that a plan computes from the rows of an ordinary table, with the same result on each node and each time.
pub(super) struct ExpressionSource<'a> {
    pub(super) scan: &'a ChunkScanExec,
    /// The value and the conditions of all filters, over the output of the scan.
    pub(super) value: PhysicalExprRef,
    pub(super) conditions: Vec<PhysicalExprRef>,
}

/// Traces an expression over a plan of filters and projections to its scan.
pub(super) fn expression_source<'a>(
    expr: &PhysicalExprRef,
    mut plan: &'a Plan,
) -> Option<ExpressionSource<'a>> {
    let mut all = vec![Arc::clone(expr)];
    loop {
        if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
            plan = fragment.grows().then(|| fragment.inner())?;
        }
        let [input] = plan.children()[..] else { break };
        let filter = plan.downcast_ref::<FilterExec>();
        let projection = plan.downcast_ref::<ProjectionExec>();
        (plan.fetch().is_none()
            && (filter.is_some() || projection.is_some() || only_moves_rows(plan)))
        .then_some(())?;
        let below = |column: &Column| match projection {
            Some(own) => Some(Arc::clone(&own.expr().get(column.index())?.expr)),
            None => {
                let at = before_projection(column.index(), filter?.projection().as_deref())?;
                Some(Arc::new(Column::new(column.name(), at)) as PhysicalExprRef)
            }
        };
        for expr in &mut all {
            let replace = |part: PhysicalExprRef| {
                Ok(part
                    .downcast_ref()
                    .and_then(below)
                    .map_or(Transformed::no(part), Transformed::yes))
            };
            *expr = Arc::clone(expr).transform_up(replace).data().ok()?;
            let mut parts = 0..TRACED_PARTS_MAX;
            (!expr.exists(|_| Ok(parts.next().is_none())).ok()?).then_some(())?;
        }
        all.splice(..0, filter.map(|own| Arc::clone(own.predicate())));
        plan = input;
    }
    let scan: &ChunkScanExec = plan.downcast_ref()?;
    let is_fit = scan.spec().time.is_none()
        && !all.iter().any(needs_access_node)
        && read_columns(&all).is_disjoint(&scan.spec().unconverted);
    is_fit.then_some(ExpressionSource { scan, value: all.pop()?, conditions: all })
}

/// Returns the source of an expression over `plan`; `None` if it is computed, or if a limit or a window lets rows with
/// different values affect each other.
pub(super) fn column_source<'a>(
    expr: &Arc<dyn PhysicalExpr>,
    plan: &'a Plan,
) -> Option<ColumnSource<'a>> {
    // These keys of floats equal the values.
    if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>()
        && let ("pg.float_key" | "pg.unify_nans", [value]) = (call.name(), call.args())
    {
        return column_source(value, plan);
    }
    if let Some(cast) = expr.downcast_ref::<CastExpr>() {
        let source = column_source(cast.expr(), plan)?;
        let keeps_value =
            cast.cast_type().is_signed_integer() && source.column.column_type.integer();
        return keeps_value.then_some(ColumnSource { is_cast: true, ..source });
    }
    source_at(expr.downcast_ref::<Column>()?.index(), plan)
}

/// Returns true if an expression over `plan` is the column by whose hash a hypertable or an exchange spreads its rows.
pub(super) fn is_hash_column(expr: &Arc<dyn PhysicalExpr>, plan: &Plan) -> bool {
    column_source(expr, plan).is_some_and(|source| source.places_rows && !source.is_cast)
}

/// Returns the operators of a plan, also those within its fragments.
pub(super) fn all_operators(plan: &Plan) -> Vec<&Plan> {
    let (mut all, mut open) = (Vec::new(), vec![plan]);
    while let Some(node) = open.pop() {
        open.extend(
            node.children().into_iter().chain(node.downcast_ref().map(RemoteFragmentExec::inner)),
        );
        all.push(node);
    }
    all
}

/// Returns the functions of a window operator.
pub(super) fn window_functions(node: &dyn ExecutionPlan) -> Option<&[Arc<dyn WindowExpr>]> {
    let bounded =
        node.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr);
    bounded.or_else(|| node.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr))
}

/// Returns true if a plan has a window operator.
pub(super) fn has_window(plan: &Plan) -> bool {
    window_functions(plan.as_ref()).is_some() || plan.children().into_iter().any(has_window)
}

/// Returns the scan of which a plan passes on each row. With `filtered`, one filter right above the scan may drop some.
pub(super) fn scan_of_rows(plan: &Plan, filtered: bool) -> Option<&ChunkScanExec> {
    if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
        return scan_of_rows(fragment.inner(), filtered);
    }
    let [input] = plan.children()[..] else { return plan.downcast_ref() };
    if plan.fetch().is_some() || !can_travel(plan).ok()? {
        return None;
    }
    if plan.is::<FilterExec>() {
        return input.downcast_ref().filter(|_| filtered);
    }
    (plan.is::<ProjectionExec>() || only_moves_rows(plan)).then(|| scan_of_rows(input, filtered))?
}

/// Changes one scan of a plan.
pub(super) fn with_changed_scan(
    plan: &Plan,
    scan: &ChunkScanExec,
    change: &dyn Fn(&mut ScanSpec),
) -> Result<Plan> {
    if plan.downcast_ref::<ChunkScanExec>().is_some_and(|found| ptr::eq(found, scan)) {
        let mut spec = scan.spec().clone();
        change(&mut spec);
        return Ok(Arc::new(scan.with_leaf(spec)));
    }
    if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
        let inner = with_changed_scan(fragment.inner(), scan, change)?;
        return Ok(Arc::new(fragment.with_inner(inner, Spread::Any)));
    }
    let inputs = plan.children().into_iter().map(|input| with_changed_scan(input, scan, change));
    with_inputs(plan, inputs.collect::<Result<_>>()?)
}

pub(super) fn only_moves_rows(plan: &Plan) -> bool {
    plan.is::<CoalescePartitionsExec>()
        || plan.is::<RepartitionExec>()
        || plan.is::<SortExec>()
        || plan.is::<SortPreservingMergeExec>()
}

fn source_at(at: usize, plan: &Plan) -> Option<ColumnSource<'_>> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        let column = scan.spec().columns.get(at)?;
        return Some(ColumnSource {
            scan,
            column,
            is_cast: false,
            places_rows: scan.spec().space.as_ref() == Some(&column.name),
        });
    }
    if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
        return source_at(at, fragment.inner()).filter(|_| fragment.grows());
    }
    let input = plan.children().into_iter().next().filter(|_| plan.fetch().is_none())?;
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return column_source(&projection.expr().get(at)?.expr, input);
    }
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        return source_at(before_projection(at, filter.projection().as_deref())?, input);
    }
    if let Some(aggregate) = find_aggregate(plan.as_ref()) {
        let groups = aggregate.group_expr();
        let (key, _) = groups.expr().get(at).filter(|_| !groups.has_grouping_set())?;
        return column_source(key, input);
    }
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        return source_in_join(before_projection(at, join.projection.as_deref())?, join);
    }
    let is_column = |key: &Arc<dyn PhysicalExpr>| {
        key.downcast_ref::<Column>().is_some_and(|key| key.index() == at)
    };
    if let Some(exchange) = plan.downcast_ref::<ExchangeExec>() {
        return Some(ColumnSource {
            places_rows: matches!(&exchange.keys[..], [key] if is_column(key)),
            ..source_at(at, input)?
        });
    }
    let passes_on = match window_functions(plan.as_ref()) {
        Some(functions) => {
            functions.iter().all(|function| function.partition_by().iter().any(is_column))
        }
        None => {
            only_moves_rows(plan) || plan.is::<AsofJoinExec>() && at < input.schema().fields().len()
        }
    };
    passes_on.then(|| source_at(at, input)).flatten()
}

/// Follows a column into a side of a join, unless the join fills that side with NULLs.
fn source_in_join(at: usize, join: &HashJoinExec) -> Option<ColumnSource<'_>> {
    use JoinType::{Inner, Left, LeftAnti, LeftSemi, Right, RightAnti, RightSemi};
    match (join.join_type(), at.checked_sub(join.left().schema().fields().len())) {
        (Inner | Left | LeftSemi | LeftAnti, None) => source_at(at, join.left()),
        (Inner | Right, Some(at)) => source_at(at, join.right()),
        (RightSemi | RightAnti, _) => source_at(at, join.right()),
        _ => None,
    }
}

pub(super) fn before_projection(at: usize, projection: Option<&[usize]>) -> Option<usize> {
    projection.map_or(Some(at), |kept| kept.get(at).copied())
}

/// Returns the positions of the columns that expressions read.
pub(super) fn read_columns<'a>(
    exprs: impl IntoIterator<Item = &'a Arc<dyn PhysicalExpr>>,
) -> BTreeSet<usize> {
    exprs.into_iter().flat_map(collect_columns).map(|column| column.index()).collect()
}
