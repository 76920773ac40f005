//! Join push-down: a hash join runs on the data nodes if each of them has all partners of its rows.
//!
//! - A hypertable is joined with a reference table, which lies on every node. Rows of the reference table must reach the result
//!   only in pairs, since no node knows whether another one has found a partner for them.
//!   A semi join by the hash column is the exception: all partners of a row lie on one node.
//! - Two hypertables are joined by their hash columns, and equal buckets of both can be read from one node.

use std::sync::Arc;

use datafusion::{
    common::JoinType,
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{
        ExecutionPlanProperties,
        coalesce_partitions::CoalescePartitionsExec,
        joins::{HashJoinExec, PartitionMode},
    },
};
use hypertide_distributed::{RemoteFragmentExec, Spread, route::buckets_apart};

use super::{below_exchange, filter_and_project::can_travel, gathered, sort_and_limit};
use crate::rules::{Plan, column_source::is_hash_column};

/// Rows of a reference table up to which every data node reads it for a join.
const REFERENCE_ROWS_MAX: u64 = 1 << 20;
/// The same for a semi join that returns rows of the reference table. Moving it saves little more than a round trip.
const SEMI_JOIN_ROWS_MAX: u64 = 8192;

/// Moves a hash join into the fragments below it.
pub(super) fn push(node: &Plan) -> Result<Option<Plan>> {
    let Some(join) = node.downcast_ref::<HashJoinExec>() else { return Ok(None) };
    let (Some(left), Some(right)) = (below_exchange(join.left()), below_exchange(join.right()))
    else {
        return Ok(None);
    };
    if join.null_aware || node.output_ordering().is_some() || !can_travel(node)? {
        return Ok(None);
    }
    let Some(both) = chunks_of_both(join, left, right) else { return Ok(None) };
    let inner = join
        .builder()
        .with_partition_mode(PartitionMode::CollectLeft)
        .with_fetch(None)
        .with_new_children(vec![gathered(left.inner()), Arc::clone(right.inner())])?
        .reset_state()
        .build_exec()?;
    let pushed = Arc::new(both.with_inner(inner, Spread::Any));
    match node.fetch() {
        None => Ok(Some(pushed)),
        fetch => sort_and_limit::push(
            &(Arc::new(CoalescePartitionsExec::new(pushed).with_fetch(fetch)) as Plan),
        ),
    }
}

/// Returns a fragment that reads the chunks of both sides; `None` if partners may lie on different nodes.
fn chunks_of_both(
    join: &HashJoinExec,
    left: &RemoteFragmentExec,
    right: &RemoteFragmentExec,
) -> Option<RemoteFragmentExec> {
    use JoinType::{Inner, Left, LeftAnti, LeftSemi, Right, RightAnti, RightSemi};
    let (hypertable, reference) =
        match (left.reference_chunk(), right.reference_chunk(), join.join_type()) {
            (None, Some(reference), Inner | Left | LeftSemi | LeftAnti) => (left, reference),
            (Some(reference), None, Inner | Right | RightSemi | RightAnti) => (right, reference),
            (Some(_), None, LeftSemi) => {
                return chunks_of_semi_join(left, right, join.on().iter().map(|(_, key)| key));
            }
            (None, Some(_), RightSemi) => {
                return chunks_of_semi_join(right, left, join.on().iter().map(|(key, _)| key));
            }
            (None, None, _) => {
                let mut keys = join.on().iter();
                let by_hash = keys.any(|(one, other)| {
                    is_hash_column(one, left.inner()) && is_hash_column(other, right.inner())
                });
                return by_hash.then(|| left.with_buckets_of(right)).flatten();
            }
            _ => return None,
        };
    hypertable.with_reference(reference).filter(|_| reference.rows <= REFERENCE_ROWS_MAX)
}

/// Like [`chunks_of_both`], for a semi join that returns rows of the reference table. `keys` are those of the hypertable.
fn chunks_of_semi_join<'a>(
    reference: &RemoteFragmentExec,
    hypertable: &RemoteFragmentExec,
    mut keys: impl Iterator<Item = &'a PhysicalExprRef>,
) -> Option<RemoteFragmentExec> {
    let reference = reference.reference_chunk().filter(|chunk| chunk.rows <= SEMI_JOIN_ROWS_MAX)?;
    let by_hash = keys.any(|key| is_hash_column(key, hypertable.inner()));
    if !by_hash || !buckets_apart(hypertable.fragments()) {
        return None;
    }
    hypertable.with_inner(Arc::clone(hypertable.inner()), Spread::Buckets).with_reference(reference)
}
