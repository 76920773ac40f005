//! Push-down of the aggregates, windows and joins whose rows must first meet on one data node.
//!
//! An exchange costs a round and a second transfer. So it is planned only if many rows would otherwise reach the access node, and far
//! fewer do so afterwards.

mod distinct_split;

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    common::{JoinSide, JoinType},
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{
        ExecutionPlanProperties as _,
        aggregates::{AggregateExec, AggregateMode},
        joins::HashJoinExec,
        sorts::sort::SortExec,
    },
};
use hypertide_distributed::{
    AsofJoinExec, ChunkScanExec, ExchangeExec, RemoteFragmentExec, Spread,
};
use hypertide_proto::ids::NodeId;
use hypertide_runtime::worker_pool::cores;

use self::distinct_split::DistinctSplit;
use super::{
    aggregate::{final_step, remade},
    below_exchange,
    filter_and_project::{can_travel, with_input},
    join, on_one_node, window,
};
use crate::rules::{
    JoinParts, Plan, RowEstimator,
    column_source::{all_operators, window_functions},
};

/// Factor by which an operator must reduce its rows, unless one above it does; also that between the sides of a broadcast.
const GAIN_MIN: f64 = 4.0;
/// Number of shares beyond which a node gets no further one for its other cores.
const SHARES_ENOUGH: usize = 128;
/// Cost of sending and merging one state of a DISTINCT aggregate, counted in its values.
const DISTINCT_STATE_COST: f64 = 16.0;

/// Returns true if few of the rows that an operator reads reach the result. `is_reduced` says this of its own rows.
pub(super) fn reduces_input(node: &Plan, is_reduced: bool) -> bool {
    match node.downcast_ref::<SortExec>() {
        Some(sort) if sort.fetch().is_some() => true,
        _ => {
            (node.is::<AggregateExec>() || (is_reduced && node.fetch().is_none()))
                && can_travel(node).is_ok_and(|travels| travels)
        }
    }
}

/// Moves an operator into a fragment that receives rows from others.
pub(super) fn push(node: &Plan, is_reduced: bool) -> Result<Option<Plan>> {
    let is_window = window_functions(node.as_ref()).is_some();
    let asof_join = node.downcast_ref::<AsofJoinExec>();
    if !(is_window
        || node.is::<AggregateExec>()
        || asof_join.is_some()
        || node.is::<HashJoinExec>())
    {
        return Ok(None);
    }
    let operators = all_operators(node);
    let scans = operators
        .iter()
        .filter_map(|own| own.downcast_ref::<ChunkScanExec>())
        .map(ChunkScanExec::plan);
    let Some(rows_min) =
        scans.filter_map(|own| own.exchange_rows.filter(|least| own.rows >= *least)).min()
    else {
        return Ok(None);
    };
    let choice =
        ExchangeChoice { rows_min: rows_min as f64, is_reduced: is_reduced || rows_min == 0 };
    match node.downcast_ref::<AggregateExec>() {
        _ if !can_travel(node)? => Ok(None),
        Some(aggregate) => choice.push_aggregate(node, aggregate),
        None if !choice.is_reduced => Ok(None),
        None if is_window => choice.push_window(node),
        None => asof_join.map_or_else(|| choice.push_join(node), |own| choice.push_asof_join(own)),
    }
}

struct ExchangeChoice {
    rows_min: f64,
    is_reduced: bool,
}

impl ExchangeChoice {
    fn push_aggregate(&self, node: &Plan, aggregate: &AggregateExec) -> Result<Option<Plan>> {
        let (Some(source), keys) =
            (below_exchange(aggregate.input()), aggregate.group_expr().input_exprs())
        else {
            return Ok(None);
        };
        let (mode, raw) = match (aggregate.mode(), &source.inner().children()[..]) {
            (AggregateMode::Final | AggregateMode::FinalPartitioned, [raw]) => {
                (AggregateMode::Final, *raw)
            }
            (AggregateMode::Single | AggregateMode::SinglePartitioned, _) => {
                (AggregateMode::Single, source.inner())
            }
            _ => return Ok(None),
        };
        let needs_order = node.output_ordering().is_some()
            || node.required_input_ordering().iter().any(Option::is_some);
        if needs_order
            || aggregate.group_expr().has_grouping_set()
            || aggregate.limit_options().is_some()
        {
            return Ok(None);
        }
        let first_step = match mode {
            AggregateMode::Final => source.inner().downcast_ref(),
            _ => Some(aggregate),
        };
        if let Some(first_step) = first_step
            && let Some(pushed) = self.push_distinct(node, first_step, source)?
        {
            return Ok(Some(pushed));
        }
        let [rows, groups] = estimate_rows([raw, node]);
        let sent = if mode == AggregateMode::Final {
            rows.min(groups * source.fragments().len() as f64)
        } else {
            rows
        };
        let gains = !keys.is_empty()
            && sent >= self.rows_min
            && (self.is_reduced || sent >= groups * GAIN_MIN);
        let Some(nodes) = choose_readers(&[source]).filter(|_| gains) else { return Ok(None) };
        Ok(Some(Arc::new(
            source.over_shares(remade(aggregate, mode, ExchangeExec::over(source, keys))?, &nodes),
        )))
    }

    /// Divides the arguments of DISTINCT among the nodes, if each group has many.
    fn push_distinct(
        &self,
        node: &Plan,
        first_step: &AggregateExec,
        source: &RemoteFragmentExec,
    ) -> Result<Option<Plan>> {
        let (Some(split), Some(nodes)) =
            (DistinctSplit::of(first_step)?, choose_readers(&[source]))
        else {
            return Ok(None);
        };
        let mut estimator = RowEstimator::default();
        let input = estimator.estimate(first_step.input());
        let states = estimator.estimate(node).rows * source.fragments().len() as f64;
        let values =
            split.arguments.iter().map(|own| input.rows.min(states * input.distinct_of(own)));
        // Each state goes to every share.
        let values_min = self.rows_min.max(states * nodes.len() as f64 * DISTINCT_STATE_COST);
        if self.rows_min > 0.0 && values.sum::<f64>() < values_min {
            return Ok(None);
        }
        let partial = match first_step.mode() {
            AggregateMode::Partial => Arc::clone(source.inner()),
            _ => remade(first_step, AggregateMode::Partial, Arc::clone(source.inner()))?,
        };
        let states =
            ExchangeExec::over_lists(&source.with_inner(partial, Spread::Any), split.lists.clone());
        let shares = source.over_shares(Arc::new(final_step(first_step, &states)?), &nodes);
        split.add_shares(Arc::new(shares)).map(Some)
    }

    fn push_window(&self, node: &Plan) -> Result<Option<Plan>> {
        let Some(parts) = window::WindowParts::of(node) else { return Ok(None) };
        let (source, keys) = (parts.fragment, parts.common_keys());
        let gains = !keys.is_empty() && estimate_rows([source.inner()]) >= [self.rows_min];
        let (Some(nodes), Some(order)) =
            (choose_readers(&[source]).filter(|_| gains), parts.input.output_ordering())
        else {
            return Ok(None);
        };
        let sorted: Plan = Arc::new(SortExec::new(order.clone(), ExchangeExec::over(source, keys)));
        // The planned order may rely on constants, which the reader of an exchange does not know.
        for required in node.required_input_ordering().into_iter().flatten() {
            if !sorted
                .equivalence_properties()
                .ordering_satisfy_requirement(required.into_single())?
            {
                return Ok(None);
            }
        }
        Ok(Some(Arc::new(source.over_shares(with_input(node, sorted)?, &nodes))))
    }

    /// Returns true if a join across time is better left to the access node, where the first side tells the scan of the second which
    /// rows it needs.
    fn skips_more(&self, [first, second]: [f64; 2], scanned: &RemoteFragmentExec) -> bool {
        let share = second / scanned.fragments().len() as f64;
        self.rows_min > 0.0 && first < self.rows_min.max(share / GAIN_MIN)
    }

    fn push_asof_join(&self, join: &AsofJoinExec) -> Result<Option<Plan>> {
        let [Some(left), Some(right)] = join.sides.each_ref().map(below_exchange) else {
            return Ok(None);
        };
        let rows @ [first, second] = estimate_rows([left.inner(), right.inner()]);
        if self.skips_more(rows, right) {
            return Ok(None);
        }
        let joined = |sides| AsofJoinExec::over(sides, join.condition.clone());
        let copies = second * left.fragments().len() as f64;
        if second * GAIN_MIN < self.rows_min && copies * GAIN_MIN <= first {
            let inner = joined([Arc::clone(left.inner()), ExchangeExec::over(right, Vec::new())])?;
            return Ok(Some(Arc::new(left.with_inner(inner, Spread::Any))));
        }
        let keys: (Vec<_>, _) = join.condition.keys.iter().map(|key| join.columns(*key)).unzip();
        let Some(nodes) = choose_readers(&[left, right]).filter(|_| !keys.0.is_empty()) else {
            return Ok(None);
        };
        let inner = joined([ExchangeExec::over(left, keys.0), ExchangeExec::over(right, keys.1)])?;
        Ok(Some(Arc::new(left.over_shares(inner, &nodes))))
    }

    fn push_join(&self, node: &Plan) -> Result<Option<Plan>> {
        use JoinType::{Inner, Right, RightAnti, RightSemi};
        let Some((join, left, right)) = join::pushable_sides(node)? else { return Ok(None) };
        let [build, probe] = estimate_rows([left.inner(), right.inner()]);

        let has_range = JoinParts::of(node).is_some_and(|own| own.range(JoinSide::Left).is_some());
        if build.max(probe) < self.rows_min || (has_range && self.skips_more([build, probe], right))
        {
            return Ok(None);
        }
        if build * GAIN_MIN < self.rows_min {
            let copies = build * right.fragments().len() as f64;
            // The keys of a broadcast do not reach the scans below an exchange.
            let fits = matches!(join.join_type(), Inner | Right | RightSemi | RightAnti)
                && copies * GAIN_MIN <= probe
                && right.has_chunks();
            let sides = [ExchangeExec::over(left, Vec::new()), Arc::clone(right.inner())];
            return if fits { join::push_into(right, join, sides) } else { Ok(None) };
        }
        let Some(nodes) = choose_readers(&[left, right]) else {
            let both = left
                .with_inner(Arc::clone(left.inner()), Spread::OneNode)
                .with_buckets_of(right)
                .filter(|own| on_one_node(own) && !left.is_reference() && !right.is_reference());
            return both.map_or(Ok(None), |both| {
                join::push_into(&both, join, [left, right].map(|own| Arc::clone(own.inner())))
            });
        };
        let keys: (Vec<PhysicalExprRef>, _) = join.on().iter().cloned().unzip();
        let sides = [ExchangeExec::over(left, keys.0), ExchangeExec::over(right, keys.1)];
        join::push_into(&right.over_shares(Arc::clone(right.inner()), &nodes), join, sides)
    }
}

fn estimate_rows<const N: usize>(plans: [&Plan; N]) -> [f64; N] {
    let mut estimator = RowEstimator::default();
    plans.map(|plan| estimator.estimate(plan).rows)
}

/// Returns the node for each share; `None` if all rows lie on one. One thread reads a share, and data nodes are taken to have as
/// many cores as this node.
fn choose_readers(sources: &[&RemoteFragmentExec]) -> Option<Vec<NodeId>> {
    let nodes: BTreeSet<_> =
        sources.iter().flat_map(|own| own.fragments()).map(|own| own.node).collect();
    let per_node = (cores() / 2).min(SHARES_ENOUGH / nodes.len()).max(1);
    (nodes.len() > 1).then(|| Vec::from_iter(nodes).repeat(per_node))
}
