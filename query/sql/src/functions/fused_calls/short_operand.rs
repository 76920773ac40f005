//! Computes a numeric for an operator that reads any of its forms, so that nobody writes the binary one.

use std::{fmt, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, Field, FieldRef, Schema},
};
use datafusion::{
    error::Result,
    logical_expr::{ColumnarValue, ScalarFunctionArgs},
    physical_expr::{PhysicalExpr, PhysicalExprRef, ScalarFunctionExpr},
};

use super::{FusedCalls, numeric_chains::OPTIONS, numeric_choice::NumericChoice};
use crate::functions::{number::short_columns::SHORT_FORM, udf::kernel_of};

/// Returns an expression for the value of a call, or for the numeric whose key it is; `None` unless a short kernel computes that.
///
/// Its arrays have whichever form is the cheapest, in spite of its declared type. Equal elements of one array are equal numerics.
#[must_use]
pub fn short_operand(expr: &PhysicalExprRef) -> Option<PhysicalExprRef> {
    if NumericChoice::of(expr).is_some() {
        return Some(Arc::new(ShortOperand([Arc::clone(expr)])));
    }
    let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
    let last =
        kernel_of(call.fun()).or_else(|| FusedCalls::of(call.fun())?.steps.last()?.function())?;
    let is_numeric = *call.return_type() == DataType::LargeBinary || last.name == "numeric_key";
    (last.short.is_some() && is_numeric).then(|| Arc::new(ShortOperand([Arc::clone(expr)])) as _)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ShortOperand([PhysicalExprRef; 1]);

impl fmt::Display for ShortOperand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0[0], f)
    }
}

impl PhysicalExpr for ShortOperand {
    fn return_field(&self, input: &Schema) -> Result<FieldRef> {
        self.0[0].return_field(input)
    }

    fn evaluate(&self, rows: &RecordBatch) -> Result<ColumnarValue> {
        if let Some(choice) = NumericChoice::of(&self.0[0]) {
            return choice
                .compute(rows)
                .map_or_else(|| self.0[0].evaluate(rows), |values| Ok(values.into()));
        }
        let Some(call) = self.0[0].downcast_ref::<ScalarFunctionExpr>() else {
            return self.0[0].evaluate(rows);
        };
        call.fun().inner().invoke_with_args(ScalarFunctionArgs {
            args: call.args().iter().map(|own| own.evaluate(rows)).collect::<Result<_>>()?,
            arg_fields: Vec::new(),
            number_rows: rows.num_rows(),
            return_field: Arc::new(Field::new("", SHORT_FORM, true)),
            config_options: Arc::clone(&OPTIONS),
        })
    }

    fn children(&self) -> Vec<&PhysicalExprRef> {
        self.0.iter().collect()
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<PhysicalExprRef>,
    ) -> Result<PhysicalExprRef> {
        let call = children.pop().expect("it has one operand");
        Ok(short_operand(&call).unwrap_or(call))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[0].fmt_sql(f)
    }
}
