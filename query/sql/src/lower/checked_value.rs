//! Plans casts to the domains of CREATE DOMAIN.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, RecordBatch},
    compute::cast,
    datatypes::{DataType, SchemaRef},
};
use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
    },
    physical_expr::PhysicalExpr,
};

use super::{
    ExpressionInput, OpenExpression,
    constant::physical_expression,
    scalar::{Scope, has_volatile},
};
use crate::{
    Error,
    binder::tree::{ProcedureRef, Scalar},
    functions::io::domain_check::{DOMAIN_CHECK, DOMAIN_EACH, DOMAIN_LABEL},
    pg_types::catalog::enums::map_elements,
};

/// A function that returns its last argument if a check accepts it. The others are the times that the check reads.
///
/// It holds an expression, so it cannot be sent to data nodes.
#[derive(Debug)]
pub struct CheckedValue {
    check: Arc<dyn PhysicalExpr>,
    /// The columns that the check reads, in the order of the arguments.
    inputs: SchemaRef,
    /// True to check each element of an array.
    is_for_elements: bool,
    result: DataType,
    signature: Signature,
}

impl Scope<'_> {
    /// Plans a call that belongs to a cast to a domain; `None` for other calls.
    pub(super) fn domain_call(
        &self,
        procedure: ProcedureRef,
        arguments: &[Scalar],
    ) -> Result<Option<Expr>, Error> {
        Ok(Some(match arguments {
            [value, _] if procedure.oid == DOMAIN_LABEL.oid => self.expression(value)?,
            [value, check] if procedure.oid == DOMAIN_EACH.oid => self.check_each(value, check)?,
            [value, ..] if procedure.oid == DOMAIN_CHECK.oid => {
                let result = self.rows.data_type(&self.expression(value)?)?;
                self.lowering.calls.call(procedure.kernel, self.typed_all(arguments)?, result)?
            }
            _ => return Ok(None),
        }))
    }

    fn check_each(&self, value: &Scalar, check: &Scalar) -> Result<Expr, Error> {
        let is_for_elements = value.pg_type != check.pg_type;
        let value = self.expression(value)?;
        let result = self.rows.data_type(&value)?;
        let checked = match &result {
            DataType::List(element) if is_for_elements => element.data_type(),
            whole => whole,
        };
        let open =
            OpenExpression::of_domain_check(check, checked, self.lowering.environment.style)?;
        let arguments = open.inputs.iter().map(|input| match input {
            ExpressionInput::Clock(clock) => self.lowering.session_value(*clock),
            ExpressionInput::Column(_) | ExpressionInput::Parameter(_) => value.clone(),
        });
        let volatility =
            if has_volatile(check) { Volatility::Volatile } else { Volatility::Stable };
        let function = CheckedValue {
            check: physical_expression(&open.expr, &open.schema)?,
            inputs: Arc::clone(open.schema.inner()),
            is_for_elements,
            result,
            signature: Signature::variadic_any(volatility),
        };
        Ok(ScalarUDF::from(function).call(arguments.collect()))
    }
}

impl CheckedValue {
    fn check_values(&self, values: &ArrayRef, clocks: &[ColumnarValue]) -> Result<ArrayRef, Error> {
        if !values.is_empty() {
            let mut columns = Vec::new();
            for clock in clocks {
                let time = match clock {
                    ColumnarValue::Scalar(time) => time.clone(),
                    ColumnarValue::Array(times) => ScalarValue::try_from_array(times, 0)?,
                };
                columns.push(time.to_array_of_size(values.len())?);
            }
            // Lists may differ in the nullability of their elements.
            columns.push(cast(values, self.inputs.field(clocks.len()).data_type())?);
            self.check.evaluate(&RecordBatch::try_new(Arc::clone(&self.inputs), columns)?)?;
        }
        Ok(Arc::clone(values))
    }
}

impl ScalarUDFImpl for CheckedValue {
    fn name(&self) -> &str {
        "checked_value"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (value, clocks) = args.args.split_last().expect("the check reads the value");
        let values = value.to_array(args.number_rows)?;
        match values.as_list_opt().filter(|_| self.is_for_elements) {
            Some(lists) => map_elements(lists, |elements| self.check_values(elements, clocks))?,
            None => self.check_values(&values, clocks)?,
        };
        Ok(value.clone())
    }
}

impl PartialEq for CheckedValue {
    fn eq(&self, other: &Self) -> bool {
        self.check.eq(&other.check) && self.result == other.result
    }
}

impl Eq for CheckedValue {}

impl Hash for CheckedValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.check.hash(state);
    }
}
