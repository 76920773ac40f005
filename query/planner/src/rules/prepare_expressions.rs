//! Gives the expressions of a finished plan PostgreSQL's meaning: deep [AND and OR](super::short_circuit) guard their right side,
//! and comparisons see [one NaN](super::nan_comparison). Calls on numerics are [fused](fuse_numeric_calls).
//!
//! The new expressions hide facts from DataFusion, such as that a filter fixes a column. So this step follows all rules and
//! DataFusion's check of the plan. An access node prepares its own part of a plan, and a data node a fragment. Sorts, windows
//! and the keys of joins need nothing: projections compute their operands.

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    physical_expr::{PhysicalExprRef, aggregate::AggregateFunctionExpr},
    physical_plan::{
        ExecutionPlan as _, ReplaceChildrenOptions,
        aggregates::{AggregateExec, AggregateInputMode, PhysicalGroupBy},
        execution_plan::ChildrenPropertiesMode,
        filter::{FilterExec, FilterExecBuilder},
        joins::{
            HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder, SortMergeJoinExec,
            utils::JoinFilter,
        },
        projection::{ProjectionExec, ProjectionExpr},
    },
};
use hypertide_sql::functions::{fuse_numeric_calls, short_operand};

use super::{
    Plan,
    lazy_coalesce::make_coalesce_lazy,
    nan_comparison::{unify_compared_nans, unify_operand_nans},
    push_down::aggregate::with_limit_of,
    short_circuit::guarded,
};

/// Prepares the expressions of a plan that is about to run.
pub(crate) fn prepare_expressions(plan: &Plan) -> Result<Plan> {
    // The operator is rebuilt over its old inputs, which still show all their properties.
    let node = prepare_operator(plan)?.unwrap_or_else(|| Arc::clone(plan));
    let inputs = plan.children();
    let prepared = inputs.iter().copied().map(prepare_expressions).collect::<Result<Vec<_>>>()?;
    if inputs.iter().zip(&prepared).all(|(old, new)| Arc::ptr_eq(old, new)) {
        return Ok(node);
    }
    node.replace_children(prepared, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))
}

/// Prepares one expression over rows with this schema.
pub(crate) fn prepare_expression(
    expr: &PhysicalExprRef,
    input: &Schema,
) -> Result<Transformed<PhysicalExprRef>> {
    unify_compared_nans(expr, input)?
        .transform_data(|expr| guarded(&expr))?
        .transform_data(|expr| make_coalesce_lazy(expr, input))?
        .transform_data(fuse_numeric_calls)
}

/// Returns an operator with prepared expressions; `None` if none of them changes.
fn prepare_operator(node: &Plan) -> Result<Option<Plan>> {
    if let Some(filter) = node.downcast_ref::<FilterExec>() {
        let condition = prepare_expression(filter.predicate(), &filter.input().schema())?;
        if !condition.transformed {
            return Ok(None);
        }
        let filter = FilterExecBuilder::from(filter).with_predicate(condition.data);
        return Ok(Some(Arc::new(filter.build()?)));
    }
    if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
        return prepare_projection(projection);
    }
    match node.downcast_ref::<AggregateExec>() {
        Some(aggregate) => prepare_aggregate(aggregate),
        None => prepare_join(node),
    }
}

fn prepare_projection(projection: &ProjectionExec) -> Result<Option<Plan>> {
    let mut operands = OperandPreparer::over(projection.input());
    let columns = projection.expr().iter().map(|column| {
        Ok(ProjectionExpr { expr: operands.prepare(&column.expr)?, alias: column.alias.clone() })
    });
    let columns = columns.collect::<Result<Vec<_>>>()?;
    if !operands.has_changed {
        return Ok(None);
    }
    let input = Arc::clone(projection.input());
    let new = ProjectionExec::try_new_with_schema_metadata(columns, input, &projection.schema())?;
    Ok(Some(Arc::new(new)))
}

fn prepare_aggregate(aggregate: &AggregateExec) -> Result<Option<Plan>> {
    if aggregate.mode().input_mode() != AggregateInputMode::Raw {
        return Ok(None);
    }
    let mut operands = OperandPreparer::over(aggregate.input());
    let group_by = aggregate.group_expr();
    let keys = group_by.expr().iter().map(|(key, name)| Ok((operands.prepare(key)?, name.clone())));
    let keys = keys.collect::<Result<_>>()?;
    let functions = aggregate.aggr_expr().iter().map(|function| operands.prepare_call(function));
    let functions = functions.collect::<Result<_>>()?;
    let filters = aggregate.filter_expr().iter();
    let filters =
        filters.map(|filter| filter.as_ref().map(|one| operands.prepare(one)).transpose());
    let filters: Vec<_> = filters.collect::<Result<_>>()?;
    if !operands.has_changed {
        return Ok(None);
    }
    let nulls = group_by.null_expr().to_vec();
    let new = AggregateExec::try_new(
        *aggregate.mode(),
        PhysicalGroupBy::new(keys, nulls, group_by.groups().to_vec(), group_by.has_grouping_set()),
        functions,
        filters,
        Arc::clone(aggregate.input()),
        aggregate.input_schema(),
    )?;
    Ok(Some(Arc::new(with_limit_of(aggregate, new))))
}

fn prepare_join(node: &Plan) -> Result<Option<Plan>> {
    if let Some(join) = node.downcast_ref::<HashJoinExec>()
        && let filter @ Some(_) = prepare_join_filter(join.filter())?
    {
        return join.builder().with_filter(filter).build_exec().map(Some);
    }
    if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>()
        && let filter @ Some(_) = prepare_join_filter(join.filter())?
    {
        let join = NestedLoopJoinExecBuilder::from(join).with_filter(filter);
        return Ok(Some(Arc::new(join.build()?)));
    }
    if let Some(join) = node.downcast_ref::<SortMergeJoinExec>()
        && let filter @ Some(_) = prepare_join_filter(join.filter().as_ref())?
    {
        let mut join = join.clone();
        join.filter = filter;
        return Ok(Some(Arc::new(join)));
    }
    Ok(None)
}

/// Returns the prepared filter of a join; `None` if it does not change.
fn prepare_join_filter(filter: Option<&JoinFilter>) -> Result<Option<JoinFilter>> {
    let Some(filter) = filter else { return Ok(None) };
    let condition = prepare_expression(filter.expression(), filter.schema())?;
    Ok(condition.transformed.then(|| {
        JoinFilter::new(
            condition.data,
            filter.column_indices().to_vec(),
            Arc::clone(filter.schema()),
        )
    }))
}

/// Prepares the expressions of one operator.
struct OperandPreparer {
    input: SchemaRef,
    has_changed: bool,
}

impl OperandPreparer {
    fn over(input: &Plan) -> Self {
        Self { input: input.schema(), has_changed: false }
    }

    fn prepare(&mut self, expr: &PhysicalExprRef) -> Result<PhysicalExprRef> {
        let prepared = prepare_expression(expr, &self.input)?;
        self.has_changed |= prepared.transformed;
        Ok(prepared.data)
    }

    fn prepare_call(
        &mut self,
        function: &Arc<AggregateFunctionExpr>,
    ) -> Result<Arc<AggregateFunctionExpr>> {
        let old = function.all_expressions();
        let arguments = old.args.iter().map(|argument| {
            let argument = self.prepare(argument)?;
            Ok(match function.fun().name() {
                "min" | "max" => unify_operand_nans(argument, &self.input)?.data,
                "count" if !function.is_distinct() => short_operand(&argument).unwrap_or(argument),
                "pg.sum_numeric" | "pg.min_numeric" | "pg.max_numeric" => {
                    short_operand(&argument).unwrap_or(argument)
                }
                _ => argument,
            })
        });
        let arguments = arguments.collect::<Result<Vec<_>>>()?;
        if old.args.iter().zip(&arguments).all(|(old, new)| Arc::ptr_eq(old, new)) {
            return Ok(Arc::clone(function));
        }
        self.has_changed = true;
        let new = function.with_new_expressions(arguments, old.order_by_exprs);
        Ok(Arc::new(new.expect("the number of expressions is the same")))
    }
}
