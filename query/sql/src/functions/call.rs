//! Calls of kernels: as expressions of DataFusion, with the arguments that only the session knows, and directly on arrays.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, StringArray},
    datatypes::DataType,
};
use datafusion::{common::ScalarValue, logical_expr::Expr, prelude::lit};

use super::{Arguments, Function, find_function, kernel_call};
use crate::{
    Error,
    pg_types::{
        catalog::catalog,
        pg_type::{Oid, PgType},
        range::RangeType,
    },
};

const INET: Oid = 869;
const CIDR: Oid = 650;

/// An expression of DataFusion with its PostgreSQL type.
#[derive(Clone, Debug, PartialEq)]
pub struct TypedExpr {
    /// The expression.
    pub expr: Expr,
    /// Type.
    pub pg_type: PgType,
}

/// Values of a session that kernels take as additional arguments.
#[derive(Clone, Debug)]
pub struct KernelCalls {
    /// Text of the [style](crate::pg_types::text_output::TextStyle), which includes the time zone.
    pub style: Expr,
    /// Start of the transaction.
    pub now: Expr,
}

/// Returns the kernel that gives keys for values of a type, and their Arrow type; `None` if the values are their own keys.
///
/// Keys are equal, and ordered, where values of the type are.
#[must_use]
pub fn key_kernel(pg_type: PgType) -> Option<(&'static str, DataType)> {
    let of = PgType::of(pg_type.oid);
    Some(match of {
        PgType::NUMERIC => ("numeric_key", DataType::Binary),
        PgType::INTERVAL => ("interval_key", DataType::Decimal128(38, 0)),
        PgType::JSONB => ("jsonb_key", DataType::Binary),
        PgType::BPCHAR => ("bpchar_key", DataType::Utf8),
        PgType::TIMETZ => ("timetz_key", DataType::Int64),
        PgType::RECORD => ("record_key", DataType::Binary),
        PgType { oid: INET | CIDR, .. } => ("network_key", DataType::Binary),
        _ if of.is_composite() => ("composite_key", DataType::Binary),
        _ if RangeType::of(of).is_some() => ("range_key", DataType::Binary),
        _ if catalog().element_of(of).is_some() => ("array_key", DataType::Binary),
        _ => return None,
    })
}

/// Returns keys of values: they are equal, and ordered, where the values are.
pub fn comparison_keys(values: &ArrayRef, pg_type: PgType) -> Result<ArrayRef, Error> {
    let (kernel, result) = match key_kernel(pg_type) {
        Some(key) => key,
        None if values.data_type().is_floating() => ("float_key", values.data_type().clone()),
        None => return Ok(Arc::clone(values)),
    };
    let types: ArrayRef = Arc::new(StringArray::from(vec![pg_type.oid.to_string()]));
    compute(kernel, vec![Arc::clone(values), types], result)
}

/// Computes a function without a plan. All arguments but the first are constants; further ones than the kernel takes do not
/// matter.
pub(super) fn compute(
    kernel: &str,
    arguments: Vec<ArrayRef>,
    result: DataType,
) -> Result<ArrayRef, Error> {
    let function = find_function(kernel)
        .ok_or_else(|| Error::unsupported(format_args!("function {kernel}")))?;
    let rows = arguments.first().map_or(0, |values| values.len());
    let arguments = arguments.into_iter().enumerate().map(|(at, array)| (array, at > 0));
    let arguments = Arguments::new(arguments.collect(), rows, function.takes_null, result)?;
    function.compute(&arguments)
}

impl KernelCalls {
    /// Returns an expression that is equal, and ordered, where values of the type are.
    pub fn comparable(&self, value: TypedExpr) -> Result<Expr, Error> {
        match key_kernel(value.pg_type) {
            Some((kernel, result)) => self.call(kernel, vec![value], result),
            None => self.call_for_floats("float_key", value),
        }
    }

    /// Returns floats with [one NaN](crate::pg_types::nan), and other values as they are.
    pub(crate) fn unify_nans(&self, value: TypedExpr) -> Result<Expr, Error> {
        self.call_for_floats("unify_nans", value)
    }

    fn call_for_floats(&self, kernel: &str, value: TypedExpr) -> Result<Expr, Error> {
        match PgType::of(value.pg_type.oid) {
            PgType::FLOAT4 => self.call(kernel, vec![value], DataType::Float32),
            PgType::FLOAT8 => self.call(kernel, vec![value], DataType::Float64),
            _ => Ok(value.expr),
        }
    }

    /// Returns a call of a kernel that gives values of the type `result`. Fails if there is no such kernel.
    pub fn call(
        &self,
        kernel: &str,
        arguments: Vec<TypedExpr>,
        result: DataType,
    ) -> Result<Expr, Error> {
        let function = find_function(kernel)
            .ok_or_else(|| Error::unsupported(format_args!("function {kernel}")))?;
        Ok(self.call_function(function, arguments, result))
    }

    /// Returns a call of a function that gives values of the type `result`.
    #[must_use]
    pub fn call_function(
        &self,
        function: &'static Function,
        arguments: Vec<TypedExpr>,
        result: DataType,
    ) -> Expr {
        let types: Vec<String> = arguments.iter().map(|one| one.pg_type.oid.to_string()).collect();
        let mut exprs: Vec<Expr> = arguments.into_iter().map(|one| one.expr).collect();
        if function.zoned {
            exprs.push(self.style.clone());
        }
        if function.takes_now {
            exprs.push(self.now.clone());
        }
        if function.typed {
            exprs.push(lit(ScalarValue::Utf8(Some(types.join(",")))));
        }
        kernel_call(function, exprs, result)
    }
}
