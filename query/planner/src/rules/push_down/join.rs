//! Join push-down: a hash join or an ASOF join runs on the data nodes if each of them has all partners of its rows.
//!
//! - A hypertable is joined with a reference table, which each node has or receives. Rows of the reference table must reach the result
//!   only in pairs, since no node knows whether another one has found a partner for them.
//!   A semi join by the hash column is the exception: all partners of a row lie on one node.
//! - Two hypertables are joined by their hash columns, and equal buckets of both can be read from one node.
//! - Large reference tables are joined on one node.

use std::sync::Arc;

use datafusion::{
    common::JoinType,
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{
        ExecutionPlan as _, ExecutionPlanProperties,
        aggregates::AggregateExec,
        coalesce_partitions::CoalescePartitionsExec,
        joins::{HashJoinExec, PartitionMode, utils::JoinOnRef},
    },
};
use hypertide_distributed::{
    AsofJoinExec, ExchangeExec, RemoteFragmentExec, Spread, route::buckets_apart,
};

use super::{below_exchange, filter_and_project::can_travel, gathered, sort_and_limit};
use crate::{
    rules::{
        Plan, RowEstimator,
        column_source::{all_operators, is_hash_column},
        estimate_scan,
    },
    table_sampling::LARGE_TABLE_ROWS,
};

/// Rows of a reference table up to which every data node reads it for a join.
const REFERENCE_ROWS_MAX: f64 = 1e6;
/// The same for one that travels with the fragment.
const SENT_ROWS_MAX: f64 = 1e5;
/// The same for a semi join that returns rows of the reference table. Moving it saves little more than a round trip.
const SEMI_JOIN_ROWS_MAX: f64 = 8192.0;
/// Number of rows that a data node reads and joins in the time in which it sends one to a join of the access node.
const SENDING_COST: f64 = 8.0;

/// Moves a hash join into the fragments below it.
pub(super) fn push(node: &Plan) -> Result<Option<Plan>> {
    let Some((join, left, right)) = pushable_sides(node)? else { return Ok(None) };
    let Some(both) = chunks_of_both(*join.join_type(), join.on(), left, right) else {
        return Ok(None);
    };
    push_into(&both, join, [left, right].map(|side| input_within(&both, side)))
}

/// Returns a hash join with the fragments of its sides, unless it must stay on the access node.
pub(super) fn pushable_sides(
    node: &Plan,
) -> Result<Option<(&HashJoinExec, &RemoteFragmentExec, &RemoteFragmentExec)>> {
    let join = node
        .downcast_ref::<HashJoinExec>()
        .filter(|own| !own.null_aware && node.output_ordering().is_none());
    let sides =
        join.and_then(|own| Some((own, below_exchange(own.left())?, below_exchange(own.right())?)));
    Ok(if sides.is_some() && can_travel(node)? { sides } else { None })
}

/// Returns the plan by which the nodes of `both` get the rows of one side.
fn input_within(both: &RemoteFragmentExec, side: &RemoteFragmentExec) -> Plan {
    if side.is_reference() && !both.reads_chunks_of(side) {
        ExchangeExec::over(side, Vec::new())
    } else {
        Arc::clone(side.inner())
    }
}

/// Lets the nodes of a fragment run a join over these sides.
pub(super) fn push_into(
    both: &RemoteFragmentExec,
    join: &HashJoinExec,
    [left, right]: [Plan; 2],
) -> Result<Option<Plan>> {
    let inner = join
        .builder()
        .with_partition_mode(PartitionMode::CollectLeft)
        .with_new_children(vec![gathered(&left), right])?
        .reset_state()
        .build_exec()?;
    let pushed = Arc::new(both.with_inner(inner, Spread::Any));
    match join.fetch() {
        None => Ok(Some(pushed)),
        fetch => sort_and_limit::push(
            &(Arc::new(CoalescePartitionsExec::new(pushed).with_fetch(fetch)) as Plan),
        ),
    }
}

/// Moves an ASOF join into the fragments below it.
pub(super) fn push_asof(node: &Plan) -> Result<Option<Plan>> {
    let Some(join) = node.downcast_ref::<AsofJoinExec>() else { return Ok(None) };
    let [Some(left), Some(right)] = join.sides.each_ref().map(below_exchange) else {
        return Ok(None);
    };
    let keys: Vec<_> = join.condition.keys.iter().map(|key| join.columns(*key)).collect();
    let Some(both) = chunks_of_both(JoinType::Left, &keys, left, right) else { return Ok(None) };
    let inner = AsofJoinExec::over(
        [left, right].map(|side| input_within(&both, side)),
        join.condition.clone(),
    )?;
    Ok(Some(Arc::new(both.with_inner(inner, Spread::Any))))
}

/// Returns a fragment that reads the chunks of both sides; `None` if partners may lie on different nodes, or if it gains nothing.
fn chunks_of_both(
    kind: JoinType,
    keys: JoinOnRef<'_>,
    left: &RemoteFragmentExec,
    right: &RemoteFragmentExec,
) -> Option<RemoteFragmentExec> {
    use JoinType::{Inner, Left, LeftAnti, LeftSemi, Right, RightAnti, RightSemi};
    match (left.is_reference(), right.is_reference(), kind) {
        (false, true, Inner | Left | LeftSemi | LeftAnti) => chunks_with_copies(left, right),
        (true, false, Inner | Right | RightSemi | RightAnti) => chunks_with_copies(right, left),
        (true, false, LeftSemi) => {
            chunks_of_semi_join(left, right, keys.iter().map(|(_, key)| key))
        }
        (false, true, RightSemi) => {
            chunks_of_semi_join(right, left, keys.iter().map(|(key, _)| key))
        }
        (false, false, _) => {
            let by_hash = keys.iter().any(|(one, other)| {
                is_hash_column(one, left.inner()) && is_hash_column(other, right.inner())
            });
            by_hash.then(|| left.with_buckets_of(right)).flatten()
        }
        (true, true, _) if scanned_rows(left) + scanned_rows(right) >= LARGE_TABLE_ROWS as f64 => {
            left.with_inner(Arc::clone(left.inner()), Spread::OneNode).with_references_of(right)
        }
        _ => None,
    }
}

/// Like [`chunks_of_both`], for a join in which each node reads its own copy of the reference tables.
fn chunks_with_copies(
    hypertable: &RemoteFragmentExec,
    reference: &RemoteFragmentExec,
) -> Option<RemoteFragmentExec> {
    let rows = scanned_rows(reference);
    let repeated = rows * (hypertable.fragments().len() - 1) as f64;
    let sent = || RowEstimator::default().estimate(hypertable.inner()).rows;
    let gains = rows < LARGE_TABLE_ROWS as f64
        || rows <= REFERENCE_ROWS_MAX && repeated <= sent() * SENDING_COST;
    (gains && reference.is_repeatable()).then(|| with_reference(hypertable, reference))?
}

/// Adds the chunks of reference tables to a fragment. If a node or its only stand-in lacks them, returns it as it is, for a broadcast.
fn with_reference(
    hypertable: &RemoteFragmentExec,
    reference: &RemoteFragmentExec,
) -> Option<RemoteFragmentExec> {
    // The keys of a join on the access node reach the scans below an exchange, which may save most of their groups.
    let loses_keys = || {
        !hypertable.has_chunks()
            && all_operators(hypertable.inner()).iter().any(|own| own.is::<AggregateExec>())
    };
    let is_sent = || {
        let [rows, saved] =
            [reference, hypertable].map(|own| RowEstimator::default().estimate(own.inner()).rows);
        rows <= SENT_ROWS_MAX
            && rows * hypertable.fragments().len() as f64 <= saved
            && reference.scans().iter().all(|own| own.plan().exchange_rows.is_some())
            && !loses_keys()
    };
    match hypertable.with_references_of(reference) {
        Some(both) if both.is_replicated() == hypertable.is_replicated() => Some(both),
        both => is_sent().then(|| hypertable.clone()).or(both),
    }
}

/// Like [`chunks_of_both`], for a semi join that returns rows of the reference table. `keys` are those of the hypertable.
fn chunks_of_semi_join<'a>(
    reference: &RemoteFragmentExec,
    hypertable: &RemoteFragmentExec,
    mut keys: impl Iterator<Item = &'a PhysicalExprRef>,
) -> Option<RemoteFragmentExec> {
    let by_hash = keys.any(|key| is_hash_column(key, hypertable.inner()));
    if !by_hash
        || !buckets_apart(hypertable.fragments())
        || !reference.is_repeatable()
        || scanned_rows(reference) > SEMI_JOIN_ROWS_MAX
    {
        return None;
    }
    with_reference(
        &hypertable.with_inner(Arc::clone(hypertable.inner()), Spread::Buckets),
        reference,
    )
}

fn scanned_rows(fragment: &RemoteFragmentExec) -> f64 {
    fragment.scans().into_iter().map(|scan| estimate_scan(scan).rows).sum()
}
