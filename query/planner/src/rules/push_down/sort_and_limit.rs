//! Push-down of sorts and limits: every node sorts its rows and returns no more than the limit; the access node
//! merges them and applies the limit again. With a single node there is nothing to merge, so everything moves into
//! the fragment.

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties,
        coalesce_partitions::CoalescePartitionsExec,
        limit::{GlobalLimitExec, LocalLimitExec},
        sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
        union::UnionExec,
    },
};
use hypertide_distributed::{RemoteFragmentExec, Spread};

use super::{
    expression_lookups::with_lookups, filter_and_project::needs_access_node, fragment_below,
    gathered, on_one_node, scan_hints, scan_order,
};

/// Moves a sort, merge or limit into the fragment below it, as far as possible.
pub(super) fn push(node: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    if let Some(sort) = node.downcast_ref::<SortExec>() {
        return push_sort(sort);
    }
    if let Some(merge) = node.downcast_ref::<SortPreservingMergeExec>() {
        return fragment_below(merge.input())
            .filter(|fragment| on_one_node(fragment) && in_order(fragment, merge))
            .map(|fragment| limited(fragment, 0, merge.fetch()))
            .transpose();
    }
    if let Some(gather) = node.downcast_ref::<CoalescePartitionsExec>() {
        let Some(fragment) = fragment_below(gather.input()) else { return Ok(None) };
        if on_one_node(fragment) {
            return limited(fragment, 0, gather.fetch()).map(Some);
        }
        let Some(fetch) = gather.fetch().filter(|fetch| !cut_already(fragment, *fetch)) else {
            return Ok(None);
        };
        let below = limited(fragment, 0, Some(fetch))?;
        return Ok(Some(Arc::new(CoalescePartitionsExec::new(below).with_fetch(Some(fetch)))));
    }
    if let Some(limit) = node.downcast_ref::<GlobalLimitExec>() {
        return fragment_below(limit.input())
            .filter(|fragment| on_one_node(fragment))
            .map(|fragment| limited(fragment, limit.skip(), limit.fetch()))
            .transpose();
    }
    if let Some(limit) = node.downcast_ref::<LocalLimitExec>() {
        let fragment = fragment_below(limit.input());
        return fragment.map(|fragment| limited(fragment, 0, Some(limit.fetch()))).transpose();
    }
    Ok(None)
}

/// Sorts on the data nodes and merges their output on the access node.
fn push_sort(sort: &SortExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let input = match sort.input().downcast_ref::<CoalescePartitionsExec>() {
        Some(gather) if gather.fetch().is_none() => gather.input(),
        _ => sort.input(),
    };
    let Some(fragment) = fragment_below(input) else { return push_below_union(sort) };
    // Not checked with `can_travel`: a sort with a limit has a dynamic filter, but the data node
    // creates its own.
    if sort.expr().iter().any(|by| needs_access_node(&by.expr)) {
        return Ok(None);
    }
    let parts = fragment.inner().output_partitioning().partition_count();
    let input = match sort.fetch().filter(|_| fragment.summaries()) {
        Some(fetch) => scan_order::ordered(fragment.inner(), sort.expr(), fetch)?,
        None => Arc::clone(fragment.inner()),
    };
    let sorted: Arc<dyn ExecutionPlan> = Arc::new(
        SortExec::new(sort.expr().clone(), input)
            .with_fetch(sort.fetch())
            .with_preserve_partitioning(parts > 1),
    );
    let sorted = with_lookups(sorted)?;
    let inner: Arc<dyn ExecutionPlan> = if parts > 1 {
        let merged = SortPreservingMergeExec::new(sort.expr().clone(), sorted);
        Arc::new(merged.with_fetch(sort.fetch()))
    } else {
        sorted
    };
    let spread = if on_one_node(fragment) { Spread::OneNode } else { Spread::Any };
    let pushed: Arc<dyn ExecutionPlan> = Arc::new(fragment.with_inner(inner, spread));
    if sort.preserve_partitioning() || on_one_node(fragment) {
        return Ok(Some(pushed));
    }
    let merged = SortPreservingMergeExec::new(sort.expr().clone(), pushed);
    Ok(Some(Arc::new(merged.with_fetch(sort.fetch()))))
}

/// Lets each input of a UNION ALL on the data nodes return only the rows that a sort with a limit may need.
fn push_below_union(sort: &SortExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let branches = sort.input().children();
    if sort.fetch().is_none()
        || !sort.input().is::<UnionExec>()
        || branches.iter().all(|own| fragment_below(own).is_none())
    {
        return Ok(None);
    }
    let over = |input| {
        SortExec::new(sort.expr().clone(), input)
            .with_fetch(sort.fetch())
            .with_preserve_partitioning(true)
    };
    let branches = branches
        .into_iter()
        .map(|own| Ok(push_sort(&over(Arc::clone(own)))?.unwrap_or_else(|| Arc::clone(own))));
    Ok(Some(Arc::new(over(UnionExec::try_new(branches.collect::<Result<_>>()?)?))))
}

/// Returns true if a single node already returns its rows in the order of the merge.
fn in_order(fragment: &RemoteFragmentExec, merge: &SortPreservingMergeExec) -> bool {
    let properties = ExecutionPlan::properties(fragment);
    properties.eq_properties.ordering_satisfy(merge.expr().clone()).unwrap_or(false)
}

/// Applies a limit to the fragment on every node, in the fragment's order.
///
/// A fragment that runs on one node must then stay on one node: limited on two nodes, it would return too many rows.
fn limited(
    fragment: &RemoteFragmentExec,
    skip: usize,
    fetch: Option<usize>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let inner = match fetch {
        Some(fetch) if fragment.summaries() => {
            scan_hints::bounded(fragment.inner(), skip.saturating_add(fetch))?
        }
        _ => Arc::clone(fragment.inner()),
    };
    let whole = gathered(&inner);
    let inner: Arc<dyn ExecutionPlan> = match (skip, fetch) {
        (0, None) => whole,
        (0, Some(fetch)) if cut_already(fragment, fetch) => whole,
        _ => Arc::new(GlobalLimitExec::new(whole, skip, fetch)),
    };
    let spread = if on_one_node(fragment) { Spread::OneNode } else { Spread::Any };
    Ok(Arc::new(fragment.with_inner(inner, spread)))
}

/// Returns true if every node already returns at most `fetch` rows.
fn cut_already(fragment: &RemoteFragmentExec, fetch: usize) -> bool {
    let inner = fragment.inner();
    let single = inner.output_partitioning().partition_count() == 1;
    single && inner.fetch().is_some_and(|known| known <= fetch)
}
