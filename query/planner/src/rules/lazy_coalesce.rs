//! COALESCE with volatile operands. DataFusion turns other calls into a CASE, but computes all operands of these for all rows.

use std::{fmt, sync::Arc};

use arrow::{
    array::RecordBatch,
    compute::{cast, is_null, kernels::zip::zip},
    datatypes::{FieldRef, Schema},
};
use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    error::Result,
    logical_expr::ColumnarValue,
    physical_expr::{PhysicalExpr, PhysicalExprRef, ScalarFunctionExpr},
};

use crate::catalog_function::reads_catalog;

/// COALESCE that computes each operand only for the rows in which those before it are NULL.
#[derive(Debug, PartialEq, Eq, Hash)]
struct LazyCoalesceExpr {
    operands: Vec<PhysicalExprRef>,
    result: FieldRef,
}

/// Replaces the calls of COALESCE in an expression over rows with this schema.
pub(super) fn make_coalesce_lazy(
    expr: PhysicalExprRef,
    input: &Schema,
) -> Result<Transformed<PhysicalExprRef>> {
    expr.transform_up(|part| match part.downcast_ref::<ScalarFunctionExpr>() {
        Some(call) if call.name() == "coalesce" && !reads_catalog(call.fun()) => {
            let lazy = LazyCoalesceExpr {
                operands: call.args().to_vec(),
                result: call.return_field(input)?,
            };
            Ok(Transformed::yes(Arc::new(lazy) as _))
        }
        _ => Ok(Transformed::no(part)),
    })
}

impl fmt::Display for LazyCoalesceExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operands: Vec<String> = self.operands.iter().map(ToString::to_string).collect();
        write!(f, "coalesce({})", operands.join(", "))
    }
}

impl PhysicalExpr for LazyCoalesceExpr {
    fn return_field(&self, _input: &Schema) -> Result<FieldRef> {
        Ok(Arc::clone(&self.result))
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let as_result = |values: ColumnarValue| -> Result<_> {
            Ok(cast(&values.into_array(batch.num_rows())?, self.result.data_type())?)
        };
        let (first, rest) = self.operands.split_first().expect("COALESCE has an operand");
        let mut values = as_result(first.evaluate(batch)?)?;
        for operand in rest {
            let missing = is_null(&values)?;
            if missing.true_count() == 0 {
                break;
            }
            values =
                zip(&missing, &as_result(operand.evaluate_selection(batch, &missing)?)?, &values)?;
        }
        Ok(ColumnarValue::Array(values))
    }

    fn children(&self) -> Vec<&PhysicalExprRef> {
        self.operands.iter().collect()
    }

    fn with_new_children(
        self: Arc<Self>,
        operands: Vec<PhysicalExprRef>,
    ) -> Result<PhysicalExprRef> {
        Ok(Arc::new(Self { operands, result: Arc::clone(&self.result) }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
