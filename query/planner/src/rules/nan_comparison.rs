//! Makes comparisons of floats see [one NaN](hypertide_sql::pg_types::nan), which is greater than all numbers.

use std::{fmt, hash::Hash, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{FieldRef, Schema},
};
use datafusion::{
    common::{
        ScalarValue,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    logical_expr::{ColumnarValue, Operator},
    physical_expr::{
        PhysicalExpr, PhysicalExprRef,
        expressions::{BinaryExpr, InListExpr, Literal},
    },
};
use hypertide_sql::pg_types::nan::{unify_nan, unify_nans};

/// Unifies the NaNs in the operands of an expression's comparisons.
pub(super) fn unify_compared_nans(
    expr: &PhysicalExprRef,
    input: &Schema,
) -> Result<Transformed<PhysicalExprRef>> {
    Arc::clone(expr).transform_up(|part| match depends_on_nan_bits(&part) {
        true => part.map_children(|operand| unify_operand_nans(operand, input)),
        false => Ok(Transformed::no(part)),
    })
}

/// Unifies the NaNs of a value, if it is a float. Constants have the right NaN already.
pub(super) fn unify_operand_nans(
    operand: PhysicalExprRef,
    input: &Schema,
) -> Result<Transformed<PhysicalExprRef>> {
    Ok(match !operand.is::<Literal>() && operand.data_type(input)?.is_floating() {
        true => Transformed::yes(Arc::new(UnifyNansExpr(operand))),
        false => Transformed::no(operand),
    })
}

/// Returns true for a comparison, unless it tests for equality with numbers, which no NaN equals.
fn depends_on_nan_bits(expr: &PhysicalExprRef) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    if let Some(list) = expr.downcast_ref::<InListExpr>() {
        return list.list().iter().any(may_be_nan);
    }
    expr.downcast_ref::<BinaryExpr>().is_some_and(|binary| match binary.op() {
        Lt | LtEq | Gt | GtEq => true,
        Eq | NotEq | IsDistinctFrom | IsNotDistinctFrom => {
            may_be_nan(binary.left()) && may_be_nan(binary.right())
        }
        _ => false,
    })
}

fn may_be_nan(expr: &PhysicalExprRef) -> bool {
    expr.downcast_ref::<Literal>().is_none_or(|literal| match literal.value() {
        ScalarValue::Float32(Some(value)) => value.is_nan(),
        ScalarValue::Float64(Some(value)) => value.is_nan(),
        _ => false,
    })
}

/// Floats whose NaNs are all the same. EXPLAIN shows only the operand.
#[derive(Debug, Eq)]
struct UnifyNansExpr(PhysicalExprRef);

impl PartialEq for UnifyNansExpr {
    fn eq(&self, other: &Self) -> bool {
        self.0.eq(&other.0)
    }
}

impl Hash for UnifyNansExpr {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Display for UnifyNansExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl PhysicalExpr for UnifyNansExpr {
    fn return_field(&self, input: &Schema) -> Result<FieldRef> {
        self.0.return_field(input)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        Ok(match self.0.evaluate(batch)? {
            ColumnarValue::Array(values) => ColumnarValue::Array(unify_nans(&values)),
            ColumnarValue::Scalar(value) => ColumnarValue::Scalar(unify_nan(value)),
        })
    }

    fn children(&self) -> Vec<&PhysicalExprRef> {
        vec![&self.0]
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<PhysicalExprRef>,
    ) -> Result<PhysicalExprRef> {
        Ok(Arc::new(Self(children.pop().expect("it has one operand"))))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt_sql(f)
    }
}
