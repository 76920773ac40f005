//! Carries bounds across a join by `day = time_bucket(…, time)`: those on `time` give bounds on `day`, which exclude chunks.

use std::sync::Arc;

use datafusion::{
    common::{Column, JoinType, ScalarValue, tree_node::Transformed},
    error::Result,
    logical_expr::{
        BinaryExpr, Expr, Filter, LogicalPlan, Operator, binary_expr, lit,
        simplify::SimplifyContext, utils::split_conjunction,
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule, simplify_expressions::ExprSimplifier},
};

use crate::functions::KERNEL_PREFIX;

/// A comparison by `>=` or `<=` that all values of a column pass.
type ValueBound = (Operator, ScalarValue);

#[derive(Debug)]
pub(super) struct DeriveBucketBounds;

impl OptimizerRule for DeriveBucketBounds {
    fn name(&self) -> &str {
        "derive_bucket_bounds"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        mut plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let mut is_changed = false;
        if let LogicalPlan::Join(join) = &mut plan
            && join.join_type == JoinType::Inner
        {
            for (left, right) in &join.on {
                is_changed |= add_bounds(&mut join.right, right, bucket_bounds(&join.left, left))?;
                is_changed |= add_bounds(&mut join.left, left, bucket_bounds(&join.right, right))?;
            }
        }
        Ok(Transformed::new_transformed(plan, is_changed))
    }
}

/// Filters a side by the bounds that its key lacks. Returns true if there were some.
fn add_bounds(
    side: &mut Arc<LogicalPlan>,
    key: &Expr,
    mut bounds: Vec<ValueBound>,
) -> Result<bool> {
    let Expr::Column(column) = key else { return Ok(false) };
    bounds.retain(|own| !column_bounds(side, column).contains(own));
    let conditions = bounds.into_iter().map(|(op, value)| binary_expr(key.clone(), op, lit(value)));
    let Some(condition) = conditions.reduce(Expr::and) else { return Ok(false) };
    *side = Arc::new(LogicalPlan::Filter(Filter::try_new(condition, Arc::clone(side))?));
    Ok(true)
}

/// Without a zone or an offset, a later time never has an earlier bucket.
fn bucket_bounds(side: &LogicalPlan, key: &Expr) -> Vec<ValueBound> {
    let Expr::ScalarFunction(call) = key else { return Vec::new() };
    let (Some("time_bucket"), [width @ Expr::Literal(..), Expr::Column(time)]) =
        (call.name().strip_prefix(KERNEL_PREFIX), &call.args[..])
    else {
        return Vec::new();
    };
    let simplifier = ExprSimplifier::new(SimplifyContext::default());
    let bounds = column_bounds(side, time).into_iter().filter_map(|(op, value)| {
        // A bound at the edge of its type has no bucket, and says nothing.
        let bucket = simplifier.simplify(call.func.call(vec![width.clone(), lit(value)])).ok()?;
        Some((op, bucket.as_literal()?.clone()))
    });
    bounds.collect()
}

fn column_bounds(plan: &LogicalPlan, column: &Column) -> Vec<ValueBound> {
    let Some(at) = plan.schema().maybe_index_of_column(column) else { return Vec::new() };
    match plan {
        LogicalPlan::Filter(filter) => {
            let own = split_conjunction(&filter.predicate).into_iter();
            own.flat_map(|own| read_bounds(own, column))
                .chain(column_bounds(&filter.input, column))
                .collect()
        }
        LogicalPlan::Projection(own) => match own.expr.get(at).cloned().map(Expr::unalias) {
            Some(Expr::Column(source)) => column_bounds(&own.input, &source),
            _ => Vec::new(),
        },
        LogicalPlan::SubqueryAlias(own) => {
            column_bounds(&own.input, &own.input.schema().qualified_field(at).into())
        }
        _ => Vec::new(),
    }
}

fn read_bounds(condition: &Expr, column: &Column) -> Vec<ValueBound> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq};
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return Vec::new() };
    match (op, right.as_literal().filter(|_| left.try_as_col() == Some(column)).cloned()) {
        (Gt | GtEq, Some(value)) => vec![(GtEq, value)],
        (Lt | LtEq, Some(value)) => vec![(LtEq, value)],
        (Eq, Some(value)) => vec![(GtEq, value.clone()), (LtEq, value)],
        _ => Vec::new(),
    }
}
