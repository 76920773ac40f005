//! Fuses the calls on numerics in a finished plan, so that only the last one of each expression writes their binary form.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::{
    common::{
        ScalarValue,
        config::ConfigOptions,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    logical_expr::{Operator, ScalarUDF},
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{BinaryExpr, IsNotNullExpr, IsNullExpr, Literal, lit},
    },
};

use super::{FusedCalls, FusedStep, numeric_choice::NumericChoice, short_operand::short_operand};
use crate::{
    functions::{find_function, kernel_udf, udf::kernel_of},
    pg_types::numeric::Numeric,
};

/// Kernels read no options.
pub(super) static OPTIONS: LazyLock<Arc<ConfigOptions>> = LazyLock::new(Arc::default);

/// Fuses nested calls of [short kernels](crate::functions::Function::short), and compares numerics without their keys.
pub fn fuse_numeric_calls(expr: PhysicalExprRef) -> Result<Transformed<PhysicalExprRef>> {
    expr.transform_down(|part| {
        let part =
            unkeyed_comparison(&part).map_or_else(|| Transformed::no(part), Transformed::yes);
        if (part.data.is::<IsNullExpr>() || part.data.is::<IsNotNullExpr>())
            && let Some(operand) = part.data.children().into_iter().find_map(short_operand)
        {
            return part.data.with_new_children(vec![operand]).map(Transformed::yes);
        }
        let is_chain = |call: &&ScalarFunctionExpr| {
            call.args().iter().any(|own| link(own).is_some() || NumericChoice::of(own).is_some())
        };
        let Some(call) = short_call(&part.data).filter(is_chain) else { return Ok(part) };
        let (mut steps, mut arguments) = (Vec::new(), Vec::new());
        add_steps(call, &mut steps, &mut arguments);
        let fused = FusedCalls::new(steps).expect("they are those of a call");
        let result = Field::new("", call.return_type().clone(), call.nullable());
        Ok(Transformed::yes(physical_call(Arc::new(fused.into()), arguments, result.into())))
    })
}

/// Returns the call that reads a numeric from the form of chunk stores.
#[must_use]
pub fn read_stored_numeric(bytes: PhysicalExprRef) -> PhysicalExprRef {
    let function = kernel_udf(
        find_function("stored_numeric").expect("the kernel exists"),
        DataType::LargeBinary,
    );
    physical_call(function, vec![bytes], Field::new("", DataType::LargeBinary, true).into())
}

fn short_call(expr: &PhysicalExprRef) -> Option<&ScalarFunctionExpr> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
    kernel_of(call.fun())?.short.and(Some(call))
}

/// Returns a call that can pass its results on in the short form.
fn link(expr: &PhysicalExprRef) -> Option<&ScalarFunctionExpr> {
    short_call(expr).filter(|call| *call.return_type() == DataType::LargeBinary)
}

fn add_steps(
    call: &ScalarFunctionExpr,
    steps: &mut Vec<FusedStep>,
    arguments: &mut Vec<PhysicalExprRef>,
) {
    for operand in call.args() {
        match link(operand) {
            Some(inner) => add_steps(inner, steps, arguments),
            None => {
                steps.push(FusedStep::Argument);
                arguments.push(
                    NumericChoice::of(operand)
                        .and_then(|_| short_operand(operand))
                        .unwrap_or_else(|| Arc::clone(operand)),
                );
            }
        }
    }
    steps.push(FusedStep::call(Arc::new(call.fun().clone()), call.args().len()));
}

fn physical_call(
    function: Arc<ScalarUDF>,
    arguments: Vec<PhysicalExprRef>,
    result: FieldRef,
) -> PhysicalExprRef {
    let name = function.name().to_owned();
    Arc::new(ScalarFunctionExpr::new(&name, function, arguments, result, Arc::clone(&OPTIONS)))
}

/// Returns a comparison of the keys of numerics as a call of its kernel.
fn unkeyed_comparison(expr: &PhysicalExprRef) -> Option<PhysicalExprRef> {
    let comparison = expr.downcast_ref::<BinaryExpr>()?;
    let kernel = match comparison.op() {
        Operator::Eq => "numeric_eq",
        Operator::NotEq => "numeric_ne",
        Operator::Lt => "numeric_lt",
        Operator::LtEq => "numeric_le",
        Operator::Gt => "numeric_gt",
        Operator::GtEq => "numeric_ge",
        _ => return None,
    };
    let sides = [comparison.left(), comparison.right()];
    sides.into_iter().find_map(keyed_value)?;
    let [left, right] = sides.map(|side| keyed_value(side).or_else(|| keyed_constant(side)));
    let function = kernel_udf(find_function(kernel)?, DataType::Boolean);
    Some(physical_call(
        function,
        vec![left?, right?],
        Field::new("", DataType::Boolean, true).into(),
    ))
}

fn keyed_value(key: &PhysicalExprRef) -> Option<PhysicalExprRef> {
    let call = key.downcast_ref::<ScalarFunctionExpr>()?;
    call.args()
        .first()
        .filter(|_| kernel_of(call.fun()).is_some_and(|own| own.name == "numeric_key"))
        .cloned()
}

fn keyed_constant(key: &PhysicalExprRef) -> Option<PhysicalExprRef> {
    let ScalarValue::Binary(Some(key)) = key.downcast_ref::<Literal>()?.value() else {
        return None;
    };
    Some(lit(ScalarValue::LargeBinary(Some(Numeric::from_key(key)?.to_wire()))))
}
