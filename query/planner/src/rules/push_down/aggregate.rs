//! Aggregate push-down: partial aggregates always, complete ones if each group lies on one node.
//!
//! Each group lies on one node if only one node is read, or if the hash column is among the grouping columns and
//! every bucket is read from one node. Then the final aggregate moves into the fragment as well, and so does
//! everything above it: HAVING, projections, sorts with a limit.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    error::Result,
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, Partitioning,
        aggregates::{AggregateExec, AggregateMode},
        coalesce_partitions::CoalescePartitionsExec,
        repartition::RepartitionExec,
        union::UnionExec,
    },
};
use hypertide_distributed::{AnswerExec, RemoteFragmentExec, Spread, route::buckets_apart};

use super::{
    below_exchange,
    expression_lookups::with_lookups,
    filter_and_project::{self, can_travel, with_input},
    fragment_below, gathered, on_one_node, scan_hints,
};
use crate::rules::{Plan, column_source::is_hash_column};

/// Moves an aggregate into the fragment below it.
pub(super) fn push(node: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(aggregate) = node.downcast_ref::<AggregateExec>() else { return Ok(None) };
    if !can_travel(node)? {
        return Ok(None);
    }
    match aggregate.mode() {
        AggregateMode::Partial => push_partial(node, aggregate),
        AggregateMode::Final | AggregateMode::FinalPartitioned => push_final(aggregate),
        AggregateMode::Single | AggregateMode::SinglePartitioned => push_single(aggregate),
        AggregateMode::PartialReduce => Ok(None),
    }
}

fn push_partial(
    node: &Arc<dyn ExecutionPlan>,
    aggregate: &AggregateExec,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(fragment) = fragment_below(aggregate.input()) else {
        return push_below_union(node, aggregate.input());
    };
    let inner = summarized(fragment, with_input(node, Arc::clone(fragment.inner()))?)?;
    Ok(Some(Arc::new(fragment.with_inner(inner, Spread::Any))))
}

/// Computes a partial aggregate for each input of a UNION ALL, on the data nodes where possible.
fn push_below_union(partial: &Plan, input: &Plan) -> Result<Option<Plan>> {
    let Some(branches) = union_branches(input)? else { return Ok(None) };
    let aggregated = branches.into_iter().map(|branch| {
        let aggregate = with_input(partial, branch)?;
        Ok(push(&aggregate)?.unwrap_or(aggregate))
    });
    UnionExec::try_new(aggregated.collect::<Result<_>>()?).map(Some)
}

/// Returns the inputs of a UNION ALL, each with the filters and projections above the union; `None` if none is a fragment.
fn union_branches(node: &Plan) -> Result<Option<Vec<Plan>>> {
    if let Some(repartition) = node.downcast_ref::<RepartitionExec>()
        && matches!(repartition.partitioning(), Partitioning::RoundRobinBatch(_))
    {
        return union_branches(repartition.input());
    }
    let branches: Vec<Plan> = if node.is::<UnionExec>() {
        // A partial aggregate needs no exchange.
        let bare = |branch: &Plan| match below_exchange(branch) {
            Some(fragment) => Arc::new(fragment.clone()),
            None => Arc::clone(branch),
        };
        node.children().into_iter().map(bare).collect()
    } else if let Some(input) = filter_and_project::input_of(node)
        && let Some(branches) = union_branches(input)?
    {
        let extended = branches.into_iter().map(|branch| {
            let extended = with_input(node, branch)?;
            Ok(filter_and_project::push(&extended)?.unwrap_or(extended))
        });
        extended.collect::<Result<_>>()?
    } else {
        return Ok(None);
    };
    let fits = node.output_ordering().is_none()
        && branches.iter().all(|branch| branch.schema() == node.schema())
        && branches.iter().any(|branch| fragment_below(branch).is_some());
    Ok(fits.then_some(branches))
}

/// Lets the scan below a partial aggregate use zone maps, if that is enabled.
fn summarized(
    fragment: &RemoteFragmentExec,
    partial: Arc<dyn ExecutionPlan>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let partial = with_lookups(partial)?;
    if fragment.summaries() { scan_hints::aggregated(&partial) } else { Ok(partial) }
}

/// Moves a final aggregate into the fragment that already ends with its partial aggregate.
fn push_final(aggregate: &AggregateExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(fragment) = below_exchange(aggregate.input()) else { return Ok(None) };
    // With a single node, the operator that merges partitions may have moved already.
    let top = match fragment.inner().downcast_ref::<CoalescePartitionsExec>() {
        Some(gather) if gather.fetch().is_none() => gather.input(),
        _ => fragment.inner(),
    };
    let top = top.downcast_ref::<AnswerExec>().map_or(top, AnswerExec::input);
    let partial = top.downcast_ref::<AggregateExec>();
    let Some(partial) = partial.filter(|inner| *inner.mode() == AggregateMode::Partial) else {
        return Ok(None);
    };
    let Some(spread) = whole_groups(partial, fragment) else { return Ok(None) };
    let inner = remade(aggregate, AggregateMode::Final, gathered(fragment.inner()))?;
    Ok(Some(Arc::new(fragment.with_inner(inner, spread))))
}

/// Moves a single-step aggregate, which DataFusion plans if each group lies in one partition of the input.
fn push_single(aggregate: &AggregateExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(fragment) = below_exchange(aggregate.input()) else { return Ok(None) };
    let Some(spread) = whole_groups(aggregate, fragment) else { return Ok(None) };
    let single = gathered(fragment.inner());
    let inner = if aggregate.aggr_expr().iter().any(|expr| !expr.order_bys().is_empty()) {
        remade(aggregate, AggregateMode::Single, single)?
    } else {
        // Split into two steps, so that the node can use all its cores.
        let partial = remade(aggregate, AggregateMode::Partial, Arc::clone(fragment.inner()))?;
        let partial = summarized(fragment, partial)?;
        let last = final_step(aggregate, &partial)?;
        Arc::new(with_limit_of(aggregate, last))
    };
    Ok(Some(Arc::new(fragment.with_inner(inner, spread))))
}

/// Returns the step that completes the states of an aggregate over rows.
pub(super) fn final_step(aggregate: &AggregateExec, states: &Plan) -> Result<AggregateExec> {
    AggregateExec::try_new(
        AggregateMode::Final,
        aggregate.group_expr().as_final(),
        aggregate.aggr_expr().to_vec(),
        vec![None; aggregate.filter_expr().len()],
        gathered(states),
        aggregate.input_schema(),
    )
}

/// Combines the two steps of an aggregate over the last rows of one partition, on a data node. The scan returns few rows for
/// each group, so the partial step would only look up all groups a second time.
pub(crate) fn aggregate_in_one_step(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| {
        let Some(partial) = needless_partial(&node) else { return Ok(Transformed::no(node)) };
        let single = remade(partial, AggregateMode::Single, Arc::clone(partial.input()))?;
        Ok(if single.schema() == node.schema() {
            Transformed::yes(single)
        } else {
            Transformed::no(node)
        })
    })
    .data()
}

fn needless_partial(node: &Plan) -> Option<&AggregateExec> {
    let last = node.downcast_ref::<AggregateExec>()?;
    let gather = last.input().downcast_ref::<CoalescePartitionsExec>()?;
    let partial = gather.input().downcast_ref::<AggregateExec>()?;
    let latest = scan_hints::scan_below(partial.input(), false)?.spec().latest.as_ref()?;
    let fits = (*last.mode(), *partial.mode()) == (AggregateMode::Final, AggregateMode::Partial)
        && gather.fetch().is_none()
        && gather.input().output_partitioning().partition_count() == 1
        && latest.by.is_some();
    fits.then_some(partial)
}

/// Returns the same aggregate in another mode over another input.
pub(super) fn remade(
    aggregate: &AggregateExec,
    mode: AggregateMode,
    input: Arc<dyn ExecutionPlan>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let made = AggregateExec::try_new(
        mode,
        aggregate.group_expr().clone(),
        aggregate.aggr_expr().to_vec(),
        aggregate.filter_expr().to_vec(),
        input,
        aggregate.input_schema(),
    )?;
    Ok(Arc::new(with_limit_of(aggregate, made)))
}

/// Lets a copy of an aggregate end as early as the aggregate itself, if a LIMIT above needs only some groups.
#[expect(deprecated, reason = "the methods that replace it are private to DataFusion")]
pub(crate) fn with_limit_of(aggregate: &AggregateExec, copy: AggregateExec) -> AggregateExec {
    copy.with_limit_options(aggregate.limit_options())
}

/// Returns how far the fragment may be spread so that each group lies on one node; `None` if groups are split
/// already.
fn whole_groups(partial: &AggregateExec, fragment: &RemoteFragmentExec) -> Option<Spread> {
    if on_one_node(fragment) {
        return Some(Spread::OneNode);
    }
    let group_by = partial.group_expr();
    if group_by.has_grouping_set() || !buckets_apart(fragment.fragments()) {
        return None;
    }
    let by_space = group_by.expr().iter().any(|(expr, _)| is_hash_column(expr, partial.input()));
    by_space.then_some(Spread::Buckets)
}
