//! Gives the expressions of a finished plan PostgreSQL's meaning: deep [AND and OR](super::short_circuit) guard their right side,
//! and comparisons see [one NaN](super::nan_comparison). Calls on numerics are [fused](fuse_numeric_calls).
//!
//! The new expressions hide facts from DataFusion, such as that a filter fixes a column. So this step follows all rules and
//! DataFusion's check of the plan. An access node prepares its own part of a plan, and a data node a fragment. Sorts, windows
//! and the keys of joins need nothing: projections compute their operands.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    physical_expr::{PhysicalExprRef, aggregate::AggregateFunctionExpr},
    physical_plan::{
        ReplaceChildrenOptions,
        aggregates::{AggregateExec, AggregateInputMode},
        execution_plan::ChildrenPropertiesMode,
    },
};
use hypertide_sql::functions::{fuse_numeric_calls, short_operand};

use super::{
    Plan,
    lazy_coalesce::make_coalesce_lazy,
    nan_comparison::{unify_compared_nans, unify_operand_nans},
    operator_rewrite::OperatorRewrite,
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
    let aggregate = node.downcast_ref::<AggregateExec>();
    if aggregate.is_some_and(|own| own.mode().input_mode() != AggregateInputMode::Raw) {
        return Ok(None);
    }
    OperatorRewrite { expression: &prepare_expression, argument: &prepare_argument }.apply(node)
}

fn prepare_argument(
    function: &AggregateFunctionExpr,
    argument: PhysicalExprRef,
    input: &Schema,
) -> Result<PhysicalExprRef> {
    Ok(match function.fun().name() {
        "min" | "max" => unify_operand_nans(argument, input)?.data,
        "count" if !function.is_distinct() => short_operand(&argument).unwrap_or(argument),
        "pg.sum_numeric" | "pg.min_numeric" | "pg.max_numeric" => {
            short_operand(&argument).unwrap_or(argument)
        }
        _ => argument,
    })
}
