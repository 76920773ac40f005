//! Lets the scan on the probe side of a hash join skip rows whose keys the build side does not have.
//!
//! `metrics JOIN devices USING (id) WHERE devices.site = 'north'` then reads only the series of the devices in the north.

use std::{ptr, sync::Arc};

use datafusion::{
    common::{JoinType, NullEquality},
    error::Result,
    physical_plan::{
        joins::{HashJoinExec, PartitionMode},
        recursive_query::RecursiveQueryExec,
    },
};
use hypertide_distributed::{ChunkScanExec, JoinKeysExec, KeyFilter, RemoteFragmentExec, Spread};

use super::{Plan, column_source::column_source, with_inputs};

/// Connects the hash joins of a plan with the scans that they probe.
pub(crate) fn filter_by_join_keys(plan: &Plan) -> Result<Plan> {
    // Each step of a recursion would have other keys.
    if plan.is::<RecursiveQueryExec>() {
        return Ok(Arc::clone(plan));
    }
    let mut inputs: Vec<Plan> = plan.children().into_iter().cloned().collect();
    if let Some(join) = plan.downcast_ref::<HashJoinExec>().filter(|join| needs_only_partners(join))
        && let [build, probe] = inputs.as_mut_slice()
    {
        for (build_key, probe_key) in join.on() {
            let Some(source) = column_source(probe_key, probe) else { continue };
            let is_indexed = source.scan.spec().index_on(&source.column.name).is_some();
            let Some(filter) = KeyFilter::new(source.column, is_indexed) else { continue };
            *probe = with_key_filter(probe, source.scan, &filter)?;
            *build = Arc::new(JoinKeysExec::new(Arc::clone(build), Arc::clone(build_key), filter));
        }
    }
    with_inputs(plan, inputs.iter().map(filter_by_join_keys).collect::<Result<_>>()?)
}

/// Returns true if a join reads its whole build side first, and probe rows without a partner do not affect its result.
fn needs_only_partners(join: &HashJoinExec) -> bool {
    use JoinType::{Inner, Left, LeftAnti, LeftSemi, RightSemi};
    *join.partition_mode() == PartitionMode::CollectLeft
        && join.null_equality() == NullEquality::NullEqualsNothing
        && !join.null_aware
        && matches!(join.join_type(), Inner | Left | LeftSemi | LeftAnti | RightSemi)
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
