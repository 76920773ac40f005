//! Orders joins by their [estimated rows](super::row_estimator), and makes the smaller side the one that is read first.
//!
//! Adjacent inner joins by equal keys form a graph. Its two parts with the smallest result are joined until one is left. Joins with
//! other conditions keep their place, so that no expression meets rows for which it could fail.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    common::{
        JoinSide, JoinType, NullEquality,
        config::ConfigOptions,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    physical_expr::{
        PhysicalExprRef,
        expressions::{CastExpr, Column},
    },
    physical_optimizer::{PhysicalOptimizerRule, join_selection::JoinSelection},
    physical_plan::{
        ExecutionPlan as _,
        joins::{
            CrossJoinExec, HashJoinExec, HashJoinExecBuilder, NestedLoopJoinExec, PartitionMode,
        },
        projection::{ProjectionExec, ProjectionExpr},
    },
};
use hypertide_distributed::ChunkScanExec;
use hypertide_sql::interrupt::check_interrupt;

use super::{
    JoinParts, Plan, RowEstimator,
    row_estimator::{PlanEstimate, count_keys},
    with_inputs,
};
use crate::table_sampling::LARGE_TABLE_ROWS;

/// Greatest number of inputs that are ordered together.
const INPUTS_MAX: usize = 32;
/// Number of rows up to which all cores share one hash table, whose keys can then reach the scan of the other side.
const SHARED_ROWS_MAX: f64 = 1e6;
/// Factor by which the side with the ranges of a join may be the larger one, and still come first.
const RANGES_FACTOR: f64 = 16.0;

/// Takes the place of DataFusion's rule, which still serves the plans of small tables.
#[derive(Debug, Default)]
pub(super) struct JoinOrder(JoinSelection);

impl PhysicalOptimizerRule for JoinOrder {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        let is_large = |node: &Plan| {
            let scan = node.downcast_ref::<ChunkScanExec>().map(ChunkScanExec::plan);
            Ok(scan.is_some_and(|own| {
                own.uses_statistics && (own.profile.is_some() || own.rows >= LARGE_TABLE_ROWS)
            }))
        };
        match config.optimizer.join_reordering && plan.exists(is_large)? {
            true => order_joins(&plan, &mut RowEstimator::default()),
            false => self.0.optimize(plan, config),
        }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn order_joins(plan: &Plan, estimator: &mut RowEstimator) -> Result<Plan> {
    if movable_join(plan).is_some() {
        let mut graph = JoinGraph::default();
        let output = graph.add(plan);
        if (3..=INPUTS_MAX).contains(&graph.inputs.len()) {
            return graph.join_all(&output, plan, estimator);
        }
    }
    let inputs = plan.children().into_iter().map(|input| order_joins(input, estimator));
    choose_sides(with_inputs(plan, inputs.collect::<Result<_>>()?)?, estimator)
}

/// Puts the smaller side of a join first, or the one with its ranges.
fn choose_sides(plan: Plan, estimator: &mut RowEstimator) -> Result<Plan> {
    let (Some(parts), &[left, right]) = (JoinParts::of(&plan), &plan.children()[..]) else {
        return Ok(plan);
    };
    let [left, right] = [left, right].map(|side| estimator.estimate(side).rows);
    let swaps = parts.kind.supports_swap()
        && match [JoinSide::Left, JoinSide::Right].map(|side| parts.range(side).is_some()) {
            [true, false] if left <= right * RANGES_FACTOR => false,
            [false, true] if right <= left * RANGES_FACTOR => true,
            _ => right < left,
        };
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let swaps = swaps && !join.null_aware;
        let is_shared = *join.partition_mode() == PartitionMode::CollectLeft
            || join.null_aware
            || parts.range(if swaps { JoinSide::Right } else { JoinSide::Left }).is_some()
            || (if swaps { right } else { left }) <= SHARED_ROWS_MAX;
        let mode = if is_shared { PartitionMode::CollectLeft } else { PartitionMode::Partitioned };
        return if swaps {
            join.swap_inputs(mode)
        } else {
            join.builder().with_partition_mode(mode).build_exec()
        };
    }
    match (plan.downcast_ref::<NestedLoopJoinExec>(), plan.downcast_ref::<CrossJoinExec>()) {
        (Some(join), _) if swaps => join.swap_inputs(),
        (_, Some(join)) if swaps => join.swap_inputs(),
        _ => Ok(plan),
    }
}

fn movable_join(plan: &Plan) -> Option<&HashJoinExec> {
    plan.downcast_ref::<HashJoinExec>().filter(|join| {
        *join.join_type() == JoinType::Inner
            && join.filter().is_none()
            && join.fetch().is_none()
            && join.null_equality() == NullEquality::NullEqualsNothing
            && join
                .on()
                .iter()
                .all(|(a, b)| is_movable(a, join.left()) && is_movable(b, join.right()))
    })
}

/// Returns true for a column, and for its cast to a wider integer.
fn is_movable(expr: &PhysicalExprRef, input: &Plan) -> bool {
    let widens = |cast: &CastExpr| {
        let is_wider = |from| cast.cast_type().is_signed_integer() && cast.is_bigger_cast(&from);
        cast.expr().is::<Column>() && cast.expr().data_type(&input.schema()).is_ok_and(is_wider)
    };
    expr.is::<Column>() || expr.downcast_ref().is_some_and(widens)
}

fn leads_to_join(plan: &Plan) -> bool {
    movable_join(plan).is_some()
        || plan.downcast_ref::<ProjectionExec>().is_some_and(|own| {
            own.expr().iter().all(|column| is_movable(&column.expr, own.input()))
                && leads_to_join(own.input())
        })
}

/// Returns the position of the only column of a movable expression.
fn position_of(expr: &PhysicalExprRef) -> usize {
    match expr.downcast_ref::<CastExpr>() {
        Some(cast) => position_of(cast.expr()),
        None => expr.downcast_ref::<Column>().expect("it is movable").index(),
    }
}

/// Returns a movable expression with another one in place of its column.
fn with_operand(expr: &PhysicalExprRef, operand: &PhysicalExprRef) -> PhysicalExprRef {
    let replaced = Arc::clone(expr).transform_up(|part| {
        Ok(if part.is::<Column>() {
            Transformed::yes(Arc::clone(operand))
        } else {
            Transformed::no(part)
        })
    });
    replaced.expect("a cast takes any operand").data
}

/// Inputs of joins. Its expressions count the columns of all of them in sequence.
#[derive(Default)]
struct JoinGraph {
    inputs: Vec<JoinedPart>,
    width: usize,
    /// Sets of expressions that are equal in the result.
    classes: Vec<Vec<PhysicalExprRef>>,
}

/// An input, or the join of several.
struct JoinedPart {
    plan: Plan,
    /// Position of each column in the graph.
    columns: Vec<usize>,
}

impl JoinedPart {
    /// Returns an expression of the graph over the rows of this part, if it has the column.
    fn find(&self, expr: &PhysicalExprRef) -> Option<PhysicalExprRef> {
        let at = self.columns.iter().position(|own| *own == position_of(expr))?;
        Some(with_operand(
            expr,
            &(Arc::new(Column::new(self.plan.schema().field(at).name(), at)) as _),
        ))
    }
}

impl JoinGraph {
    /// Adds the inputs and keys of a plan, and returns its columns.
    #[expect(clippy::indexing_slicing, reason = "operators name columns of their inputs")]
    fn add(&mut self, plan: &Plan) -> Vec<PhysicalExprRef> {
        let over = |expr, input: &[PhysicalExprRef]| with_operand(expr, &input[position_of(expr)]);
        if let Some(join) = movable_join(plan) {
            let sides = [self.add(join.left()), self.add(join.right())];
            for (a, b) in join.on() {
                self.equate([over(a, &sides[0]), over(b, &sides[1])]);
            }
            let all = sides.concat();
            return join.projection.as_ref().map_or_else(
                || all.clone(),
                |kept| kept.iter().map(|at| Arc::clone(&all[*at])).collect(),
            );
        }
        if let Some(projection) =
            plan.downcast_ref::<ProjectionExec>().filter(|_| leads_to_join(plan))
        {
            let input = self.add(projection.input());
            return projection.expr().iter().map(|own| over(&own.expr, &input)).collect();
        }
        let columns = self.width..self.width + plan.schema().fields().len();
        self.width = columns.end;
        self.inputs.push(JoinedPart { plan: Arc::clone(plan), columns: columns.clone().collect() });
        columns.map(|at| Arc::new(Column::new("", at)) as _).collect()
    }

    fn equate(&mut self, pair: [PhysicalExprRef; 2]) {
        let linked =
            self.classes.extract_if(.., |class| pair.iter().any(|own| class.contains(own)));
        let mut class: Vec<_> = linked.flatten().filter(|own| !pair.contains(own)).collect();
        class.extend(pair);
        self.classes.push(class);
    }

    /// Returns the join of all inputs, with these columns and the schema of the plan that it replaces.
    fn join_all(
        mut self,
        output: &[PhysicalExprRef],
        replaced: &Plan,
        estimator: &mut RowEstimator,
    ) -> Result<Plan> {
        for input in &mut self.inputs {
            input.plan = order_joins(&input.plan, estimator)?;
        }
        while let Some([first, second]) = self.best_pair(estimator) {
            check_interrupt()?;
            let right = self.inputs.remove(second);
            let left = self.inputs.remove(first);
            let mut joined = self.join_pair(left, right, output)?;
            joined.plan = choose_sides(joined.plan, estimator)?;
            self.inputs.insert(first, joined);
        }
        let [all] = &self.inputs[..] else { unreachable!("keys connect all inputs") };
        let schema = replaced.schema();
        let columns = output.iter().zip(schema.fields()).map(|(own, field)| {
            ProjectionExpr::new(all.find(own).expect("it was kept"), field.name())
        });
        Ok(Arc::new(ProjectionExec::try_new_with_schema_metadata(
            columns,
            Arc::clone(&all.plan),
            &schema,
        )?))
    }

    /// Returns the positions of the two parts with common keys whose join has the fewest rows.
    fn best_pair(&self, estimator: &mut RowEstimator) -> Option<[usize; 2]> {
        let describe = |part: &JoinedPart| {
            let own: PlanEstimate = estimator.estimate(&part.plan);
            let keys = self.classes.iter().enumerate().filter_map(|(at, class)| {
                Some((at, own.distinct_of(&class.iter().find_map(|member| part.find(member))?)))
            });
            (own.rows, keys.collect::<BTreeMap<_, _>>())
        };
        let parts: Vec<_> = self.inputs.iter().map(describe).enumerate().collect();
        let pairs = parts
            .iter()
            .flat_map(|one| parts.iter().skip(one.0 + 1).map(move |other| (one, other)));
        let joins = pairs.filter_map(|((first, (left, of_left)), (second, (right, of_right)))| {
            let mut keys = of_left
                .iter()
                .filter_map(|(class, own)| Some(own.max(*of_right.get(class)?)))
                .peekable();
            keys.peek()?;
            Some((left * right / count_keys([*left, *right], keys), [*first, *second]))
        });
        joins.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, pair)| pair)
    }

    /// Joins two parts by all their common keys. One member of each class then stands for those that were compared.
    fn join_pair(
        &mut self,
        left: JoinedPart,
        right: JoinedPart,
        output: &[PhysicalExprRef],
    ) -> Result<JoinedPart> {
        let mut keys = Vec::new();
        for class in &mut self.classes {
            let [a, b] = [&left, &right]
                .map(|part| class.iter().filter_map(|own| part.find(own)).collect::<Vec<_>>());
            if a.is_empty() || b.is_empty() {
                continue;
            }
            keys.extend(a.iter().flat_map(|a| b.iter().map(|b| (Arc::clone(a), Arc::clone(b)))));
            let compared: Vec<_> =
                class.extract_if(.., |own| left.find(own).or(right.find(own)).is_some()).collect();
            class.extend(compared.into_iter().take(usize::from(!class.is_empty())));
        }
        let is_needed = |(_, column): &(usize, usize)| {
            self.classes.iter().flatten().chain(output).any(|own| position_of(own) == *column)
        };
        let (kept, columns) =
            left.columns.into_iter().chain(right.columns).enumerate().filter(is_needed).unzip();
        let join = HashJoinExecBuilder::new(left.plan, right.plan, keys, JoinType::Inner);
        Ok(JoinedPart { plan: join.with_projection(Some(kept)).build_exec()?, columns })
    }
}
