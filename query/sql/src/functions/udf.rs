//! Kernels as scalar functions of DataFusion.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        TypeSignature, Volatility,
    },
};

use super::{Function, arguments::Arguments, text_runs::call_by_runs, used_zones::UsedZone};
use crate::pg_types::nan::unify_nan;

/// Prefix of the names that kernels have in plans.
pub const KERNEL_PREFIX: &str = "pg.";

/// A kernel, with the Arrow type that one call of it returns.
#[derive(Debug)]
struct KernelFunction {
    function: &'static Function,
    /// Name with the prefix.
    name: String,
    result: DataType,
    signature: Signature,
    /// Follows from the arguments of the call, so comparisons ignore it.
    zone: Option<UsedZone>,
}

impl PartialEq for KernelFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.result == other.result
    }
}

impl Eq for KernelFunction {}

impl std::hash::Hash for KernelFunction {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.name.hash(state);
        self.result.hash(state);
    }
}

/// Returns a kernel as a function of DataFusion. A call of it returns `result`.
#[must_use]
pub fn kernel_udf(function: &'static Function, result: DataType) -> Arc<ScalarUDF> {
    udf_in_zone(function, result, None)
}

/// Returns a call of a kernel. The arguments include those from the session.
#[must_use]
pub fn kernel_call(function: &'static Function, arguments: Vec<Expr>, result: DataType) -> Expr {
    let zone = UsedZone::of_call(function, &arguments, &result);
    udf_in_zone(function, result, zone).call(arguments)
}

/// Returns the kernel of a function of DataFusion; `None` if it is another function.
pub(super) fn kernel_of(function: &ScalarUDF) -> Option<&'static Function> {
    Some(function.inner().downcast_ref::<KernelFunction>()?.function)
}

/// Returns the time zone on which a call of a kernel depends.
pub(super) fn used_zone(function: &ScalarUDF) -> Option<&UsedZone> {
    function.inner().downcast_ref::<KernelFunction>()?.zone.as_ref()
}

fn udf_in_zone(
    function: &'static Function,
    result: DataType,
    zone: Option<UsedZone>,
) -> Arc<ScalarUDF> {
    let volatility = if function.volatile { Volatility::Volatile } else { Volatility::Immutable };
    // The binder has checked the types of the arguments.
    let any = vec![TypeSignature::Nullary, TypeSignature::VariadicAny];
    Arc::new(ScalarUDF::from(KernelFunction {
        function,
        name: format!("{KERNEL_PREFIX}{}", function.name),
        result,
        zone,
        signature: Signature::one_of(any, volatility),
    }))
}

impl ScalarUDFImpl for KernelFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let constant = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        // A volatile function without arguments gives another value for each row.
        let one = constant && !self.function.volatile;
        let rows = if one { 1 } else { args.number_rows };
        let array = |arg: ColumnarValue| {
            Ok(match arg {
                ColumnarValue::Array(array) => (array, false),
                ColumnarValue::Scalar(value) => (value.to_array()?, true),
            })
        };
        let arrays: Vec<_> = args.args.into_iter().map(array).collect::<Result<_>>()?;
        let result = args.return_field.data_type().clone();
        if let Some(values) = call_by_runs(self.function, &arrays, &result)? {
            return Ok(ColumnarValue::Array(values));
        }
        let arguments = Arguments::new(arrays, rows, self.function.takes_null, result)?;
        let values = self.function.compute(&arguments)?;
        Ok(match one {
            true => ColumnarValue::Scalar(unify_nan(ScalarValue::try_from_array(&values, 0)?)),
            false => ColumnarValue::Array(values),
        })
    }
}
