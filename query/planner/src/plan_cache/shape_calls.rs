//! The routines and functions of the session that a query calls. A shape has only their numbers, so it holds no session.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    catalog::Session as _,
    common::{
        internal_err,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, LogicalPlan, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    },
    optimizer::{OptimizerContext, OptimizerRule as _, simplify_expressions::SimplifyExpressions},
};

use crate::{catalog_function::reads_catalog, context::QueryContext};

/// The functions of one execution, by their numbers.
#[derive(Default)]
pub(super) struct ShapeCalls(Vec<Arc<ScalarUDF>>);

/// Stands for a function in a shape.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CallSlot {
    number: usize,
    name: String,
    signature: Signature,
    result: DataType,
}

impl ShapeCalls {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the functions out of a plan.
    pub(super) fn take_from(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        replace_functions(plan, |function| {
            if !reads_catalog(function) {
                return Ok(None);
            }
            let number = self.0.iter().position(|known| known == function).unwrap_or_else(|| {
                self.0.push(Arc::clone(function));
                self.0.len() - 1
            });
            Ok(Some(Arc::new(ScalarUDF::new_from_impl(CallSlot {
                number,
                name: function.name().to_owned(),
                signature: function.signature().clone(),
                // No such function looks at the types of its arguments.
                result: function.return_type(&[])?,
            }))))
        })
    }

    /// Puts them into the optimized form of that plan.
    pub(super) fn put_into(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        replace_functions(plan, |function| {
            let slot = function.inner().downcast_ref::<CallSlot>();
            Ok(slot.map(|own| Arc::clone(self.0.get(own.number).expect("the shapes are equal"))))
        })
    }
}

/// Computes the calls without columns, as the optimizer would. Their values may exclude chunks, and let operators move to data nodes.
pub(super) fn fold_calls(plan: LogicalPlan, ctx: &QueryContext) -> Result<LogicalPlan> {
    let config = OptimizerContext::new_with_config_options(Arc::clone(ctx.config().options()));
    plan.transform_up(|node| match has_constant_call(&node, reads_catalog)? {
        true => SimplifyExpressions::new().rewrite(node, &config),
        false => Ok(Transformed::no(node)),
    })
    .data()
}

/// Returns true if the optimizer would have computed a call in this result of it, had it known the function.
pub(super) fn needs_functions(optimized: &LogicalPlan) -> Result<bool> {
    optimized.exists(|node| has_constant_call(node, |function| function.inner().is::<CallSlot>()))
}

/// Returns true if one operator calls a chosen function that is not volatile, and without columns.
fn has_constant_call(node: &LogicalPlan, is_chosen: fn(&ScalarUDF) -> bool) -> Result<bool> {
    let is_constant = |part: &Expr| {
        let is_call = matches!(part, Expr::ScalarFunction(call) if is_chosen(&call.func));
        Ok(is_call && !part.any_column_refs() && !part.is_volatile())
    };
    let search = node.apply_expressions(|expr| match expr.exists(is_constant)? {
        true => Ok(TreeNodeRecursion::Stop),
        false => Ok(TreeNodeRecursion::Continue),
    });
    Ok(search? == TreeNodeRecursion::Stop)
}

/// Offers the function of each call for replacement by one with the same name and type.
fn replace_functions(
    plan: LogicalPlan,
    mut replace: impl FnMut(&Arc<ScalarUDF>) -> Result<Option<Arc<ScalarUDF>>>,
) -> Result<LogicalPlan> {
    let mut replace_call = |mut part: Expr| {
        if let Expr::ScalarFunction(call) = &mut part
            && let Some(function) = replace(&call.func)?
        {
            call.func = function;
            return Ok(Transformed::yes(part));
        }
        Ok(Transformed::no(part))
    };
    plan.transform_up(|node| node.map_expressions(|expr| expr.transform_up(&mut replace_call)))
        .data()
}

impl ScalarUDFImpl for CallSlot {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    /// Fails, so that the optimizer leaves the call to the execution.
    fn invoke_with_args(&self, _arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("a plan has run without its function {}", self.name)
    }
}
