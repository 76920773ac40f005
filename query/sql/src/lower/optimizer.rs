//! Optimizer of logical plans: DataFusion's rules, without those that bound queries need no more.

mod barrier_bounds;
mod bucket_bounds;
mod sort_keys;

use std::sync::Arc;

use datafusion::{
    common::{
        DFSchema, DFSchemaRef, FunctionalDependencies, NullEquality, config::ConfigOptions,
        tree_node::Transformed,
    },
    logical_expr::{Expr, JoinType, LogicalPlan},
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

use self::{
    barrier_bounds::PushBoundsBelowBarriers, bucket_bounds::DeriveBucketBounds,
    sort_keys::ShortenSortKeys,
};
use super::connectives::BalanceConditions;
use crate::{Error, interrupt::check_interrupt};

/// Rules in order. They keep the meaning of bound queries:
///
/// - No rule changes types, since all casts are written out, or looks for subqueries, since there are none.
/// - Kernels are folded only if they do not fail; those that fail remain where they are.
type Rules = Vec<Arc<dyn OptimizerRule + Send + Sync>>;

fn rules() -> Rules {
    vec![
        Arc::new(OptimizeUnions::new()),
        Arc::new(SimplifyExpressions::new()),
        Arc::new(ForgetDependencies),
        Arc::new(ReplaceDistinctWithAggregate::new()),
        Arc::new(ForgetDependencies),
        Arc::new(EliminateJoin::new()),
        Arc::new(ExtractJoinKeys(ExtractEquijoinPredicate::new())),
        Arc::new(ForgetDependencies),
        Arc::new(EliminateDuplicatedExpr::new()),
        Arc::new(ShortenSortKeys),
        Arc::new(EliminateFilter::new()),
        Arc::new(GuardedRule { rule: EliminateCrossJoin::new(), skip: has_fragile_join }),
        Arc::new(EliminateLimit::new()),
        Arc::new(PropagateEmptyRelation::new()),
        Arc::new(FilterNullJoinKeys::default()),
        Arc::new(EliminateOuterJoin::new()),
        Arc::new(PushDownLimit::new()),
        Arc::new(GuardedRule {
            rule: PushDownFilter::new(),
            skip: |plan| filters_total(plan) || samples_gaps(plan),
        }),
        Arc::new(PushBoundsBelowBarriers),
        Arc::new(DeriveBucketBounds),
        Arc::new(BalanceConditions),
        Arc::new(EliminateAggregateDistinct::new()),
        Arc::new(SingleDistinctToGroupBy::new()),
        Arc::new(EliminateGroupByConstant::new()),
        Arc::new(CommonSubexprEliminate::new()),
        Arc::new(ForgetDependencies),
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
    let rules = rules.into_iter().map(|rule| Arc::new(InterruptibleRule(rule)) as _).collect();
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

/// Removes the functional dependencies from the schemas of a plan.
///
/// DataFusion derives wrong ones: a key that determines some columns below an aggregate is taken to determine all columns above
/// it. Its rules then drop keys of GROUP BY and ORDER BY, DISTINCT, or a whole join. Each rebuilt node derives them again, so
/// this rule must precede every rule that reads them.
#[derive(Debug)]
struct ForgetDependencies;

impl OptimizerRule for ForgetDependencies {
    fn name(&self) -> &str {
        "forget_dependencies"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        mut plan: LogicalPlan,
        _config: &dyn OptimizerConfig,
    ) -> datafusion::error::Result<Transformed<LogicalPlan>> {
        if plan.schema().functional_dependencies().is_empty() {
            return Ok(Transformed::no(plan));
        }
        let schema = match &mut plan {
            LogicalPlan::Aggregate(node) => &mut node.schema,
            LogicalPlan::EmptyRelation(node) => &mut node.schema,
            LogicalPlan::Join(node) => &mut node.schema,
            LogicalPlan::Projection(node) => &mut node.schema,
            LogicalPlan::RecursiveQuery(node) => &mut node.schema,
            LogicalPlan::SubqueryAlias(node) => &mut node.schema,
            LogicalPlan::Union(node) => &mut node.schema,
            LogicalPlan::Unnest(node) => &mut node.schema,
            LogicalPlan::Window(node) => &mut node.schema,
            // Other nodes show the schema of their input, or one that never has dependencies.
            _ => return Ok(Transformed::no(plan)),
        };
        *schema = without_dependencies(schema);
        Ok(Transformed::yes(plan))
    }
}

/// Returns a schema without its functional dependencies; see [`ForgetDependencies`].
pub(super) fn without_dependencies(schema: &DFSchema) -> DFSchemaRef {
    let schema = schema.clone().with_functional_dependencies(FunctionalDependencies::empty());
    Arc::new(schema.expect("an empty list fits every schema"))
}

/// Turns the equalities of a join's filter into keys.
///
/// A join compares all its keys in one way. DataFusion adds `a = b` to keys from `IS NOT DISTINCT FROM`, where NULL then matches
/// NULL. This rule leaves `a IS NOT NULL` in the filter for each such key.
#[derive(Debug)]
struct ExtractJoinKeys(ExtractEquijoinPredicate);

impl OptimizerRule for ExtractJoinKeys {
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
        let keys_before = match &plan {
            LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull => {
                join.on.len()
            }
            _ => return self.0.rewrite(plan, config),
        };
        let mut rewritten = self.0.rewrite(plan, config)?;
        if let LogicalPlan::Join(join) = &mut rewritten.data {
            let not_null =
                join.on.iter().skip(keys_before).map(|(key, _)| key.clone().is_not_null());
            join.filter = join.filter.take().into_iter().chain(not_null).reduce(Expr::and);
        }
        Ok(rewritten)
    }
}

/// A rule that stops before the next node of a plan once the statement is cancelled.
#[derive(Debug)]
struct InterruptibleRule(Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for InterruptibleRule {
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
        check_interrupt()?;
        self.0.rewrite(plan, config)
    }
}

/// A rule that is skipped for the plans whose meaning it would change.
#[derive(Debug)]
struct GuardedRule<R> {
    rule: R,
    skip: fn(&LogicalPlan) -> bool,
}

impl<R: OptimizerRule> OptimizerRule for GuardedRule<R> {
    fn name(&self) -> &str {
        self.rule.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.rule.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> datafusion::error::Result<Transformed<LogicalPlan>> {
        if (self.skip)(&plan) { Ok(Transformed::no(plan)) } else { self.rule.rewrite(plan, config) }
    }
}

/// Returns true for a filter above an aggregate that gives a row for no rows. DataFusion moves a condition without columns,
/// such as `1 = 2`, below all aggregates.
fn filters_total(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = plan else { return false };
    let LogicalPlan::Aggregate(aggregate) = &*filter.input else { return false };
    matches!(aggregate.group_expr.as_slice(), [] | [Expr::GroupingSet(_)])
}

/// Returns true for a volatile filter above gap filling. Below it, the rows that it drops would return as gaps.
fn samples_gaps(plan: &LogicalPlan) -> bool {
    let mut below = plan;
    let mut is_volatile = false;
    while let LogicalPlan::Filter(filter) = below {
        is_volatile |= filter.predicate.is_volatile();
        below = &filter.input;
    }
    is_volatile && matches!(below, LogicalPlan::Extension(_))
}

/// Returns true if the plan has an inner join that does not survive reordering.
///
/// DataFusion drops a join key such as `a.x + b.x = c.x` if it joins `c` before `b`. It also compares all keys like those of the
/// topmost join, which mixes up `=` and `IS NOT DISTINCT FROM`.
fn has_fragile_join(plan: &LogicalPlan) -> bool {
    if let LogicalPlan::Join(join) = plan
        && join.join_type == JoinType::Inner
    {
        let mut keys = join.on.iter().flat_map(|(left, right)| [left, right]);
        if join.null_equality == NullEquality::NullEqualsNull
            || keys.any(|key| key.column_refs().len() > 1)
        {
            return true;
        }
    }
    plan.inputs().into_iter().any(has_fragile_join)
}
