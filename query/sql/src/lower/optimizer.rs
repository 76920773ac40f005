//! Optimizer of logical plans: DataFusion's rules, without those that bound queries need no more.

use std::sync::Arc;

use datafusion::{
    common::{config::ConfigOptions, tree_node::Transformed},
    logical_expr::{Expr, LogicalPlan},
    optimizer::{
        ApplyOrder, Optimizer, OptimizerConfig, OptimizerContext, OptimizerRule,
        common_subexpr_eliminate::CommonSubexprEliminate,
        eliminate_aggregate_distinct::EliminateAggregateDistinct,
        eliminate_cross_join::EliminateCrossJoin,
        eliminate_duplicated_expr::EliminateDuplicatedExpr, eliminate_filter::EliminateFilter,
        eliminate_group_by_constant::EliminateGroupByConstant, eliminate_join::EliminateJoin,
        eliminate_limit::EliminateLimit, eliminate_outer_join::EliminateOuterJoin,
        extract_equijoin_predicate::ExtractEquijoinPredicate,
        filter_null_join_keys::FilterNullJoinKeys, optimize_projections::OptimizeProjections,
        optimize_unions::OptimizeUnions, propagate_empty_relation::PropagateEmptyRelation,
        push_down_filter::PushDownFilter, push_down_limit::PushDownLimit,
        replace_distinct_aggregate::ReplaceDistinctWithAggregate,
        simplify_expressions::SimplifyExpressions,
        single_distinct_to_groupby::SingleDistinctToGroupBy,
    },
};

use crate::Error;

/// Rules in order. They keep the meaning of bound queries:
///
/// - No rule changes types, since all casts are written out, or looks for subqueries, since there are none.
/// - Kernels are folded only if they do not fail; those that fail remain where they are.
type Rules = Vec<Arc<dyn OptimizerRule + Send + Sync>>;

fn rules() -> Rules {
    vec![
        Arc::new(OptimizeUnions::new()),
        Arc::new(SimplifyExpressions::new()),
        Arc::new(ReplaceDistinctWithAggregate::new()),
        Arc::new(EliminateJoin::new()),
        Arc::new(ExtractEquijoinPredicate::new()),
        Arc::new(EliminateDuplicatedExpr::new()),
        Arc::new(EliminateFilter::new()),
        Arc::new(EliminateCrossJoin::new()),
        Arc::new(EliminateLimit::new()),
        Arc::new(PropagateEmptyRelation::new()),
        Arc::new(FilterNullJoinKeys::default()),
        Arc::new(EliminateOuterJoin::new()),
        Arc::new(PushDownLimit::new()),
        Arc::new(PushDownFilters(PushDownFilter::new())),
        Arc::new(EliminateAggregateDistinct::new()),
        Arc::new(DistinctAsGroups(SingleDistinctToGroupBy::new())),
        Arc::new(EliminateGroupByConstant::new()),
        Arc::new(CommonSubexprEliminate::new()),
        Arc::new(OptimizeProjections::new()),
    ]
}

/// Rules for a plan that [`only_projects`].
fn projection_rules() -> Rules {
    vec![
        Arc::new(SimplifyExpressions::new()),
        Arc::new(CommonSubexprEliminate::new()),
        Arc::new(OptimizeProjections::new()),
    ]
}

/// Optimizes the plan of a bound query.
pub fn optimize(plan: LogicalPlan, options: Arc<ConfigOptions>) -> Result<LogicalPlan, Error> {
    let context = OptimizerContext::new_with_config_options(options);
    let rules = if only_projects(&plan) { projection_rules() } else { rules() };
    Ok(Optimizer::with_rules(rules).optimize(plan, &context, |_, _| {})?)
}

/// Returns true for a plan that only computes columns for each row of a scan, or for a single row. Most rules of both
/// optimizers have nothing to do there, but would take longer than running the plan.
#[must_use]
pub fn only_projects(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => only_projects(&projection.input),
        LogicalPlan::TableScan(_) | LogicalPlan::EmptyRelation(_) => true,
        _ => false,
    }
}

/// `count(DISTINCT x)` as two aggregates, but not over rows with functional dependencies. DataFusion would take a key that
/// determines some columns of the input to determine all columns of the first aggregate, and drop other keys from the second.
#[derive(Debug)]
struct DistinctAsGroups(SingleDistinctToGroupBy);

impl OptimizerRule for DistinctAsGroups {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> datafusion::common::Result<Transformed<LogicalPlan>> {
        if let LogicalPlan::Aggregate(aggregate) = &plan
            && aggregate.group_expr.len() > 1
            && !aggregate.input.schema().functional_dependencies().is_empty()
        {
            return Ok(Transformed::no(plan));
        }
        self.0.rewrite(plan, config)
    }
}

/// Push-down of filters, but not below aggregates that give a row for no rows: DataFusion moves a condition without columns,
/// such as `1 = 2`, below all aggregates.
#[derive(Debug)]
struct PushDownFilters(PushDownFilter);

impl OptimizerRule for PushDownFilters {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> datafusion::error::Result<Transformed<LogicalPlan>> {
        if let LogicalPlan::Filter(filter) = &plan
            && let LogicalPlan::Aggregate(aggregate) = &*filter.input
            && matches!(aggregate.group_expr.as_slice(), [] | [Expr::GroupingSet(_)])
        {
            return Ok(Transformed::no(plan));
        }
        self.0.rewrite(plan, config)
    }
}
