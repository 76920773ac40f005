//! The dimension builders `by_range` and `by_hash`.
//!
//! They have no value. Their arguments become arguments of the call around them, under the builder's name and a period.

use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::parser::table_name;
use sqlparser::ast::{Expr, Function};

use crate::admin::descriptor::parameters::{
    Arguments, FunctionParameter, ParameterType as Type, optional, required,
};

const BY_RANGE: &[FunctionParameter] = &[
    required("by_range.column_name", Type::Name),
    optional("by_range.partition_interval", Type::Any),
    optional("by_range.partition_func", Type::Regproc),
];

const BY_HASH: &[FunctionParameter] = &[
    required("by_hash.column_name", Type::Name),
    optional("by_hash.number_partitions", Type::Integer),
    optional("by_hash.partition_func", Type::Regproc),
];

/// The arguments of `by_range`.
pub(super) struct RangeBuilder {
    pub(super) column: String,
    pub(super) interval: Option<ScalarValue>,
    pub(super) function: Option<String>,
}

/// The arguments of `by_hash`.
pub(super) struct HashBuilder {
    pub(super) column: String,
    pub(super) partitions: Option<i64>,
    pub(super) has_function: bool,
}

impl RangeBuilder {
    /// Reads the builder in a call; `None` if it has none.
    pub(super) fn read(call: &Arguments) -> Result<Option<Self>, Error> {
        let arguments = call.of_builder(BY_RANGE);
        let interval = arguments.get("by_range.partition_interval").cloned();
        let function = arguments.get("by_range.partition_func").map(ToString::to_string);
        Ok(read_column(&arguments, "by_range.column_name")?.map(|column| Self {
            column,
            interval,
            function,
        }))
    }
}

impl HashBuilder {
    /// Reads the builder in a call; `None` if it has none.
    pub(super) fn read(call: &Arguments) -> Result<Option<Self>, Error> {
        let arguments = call.of_builder(BY_HASH);
        let partitions = arguments.int("by_hash.number_partitions")?;
        let has_function = arguments.get("by_hash.partition_func").is_some();
        Ok(read_column(&arguments, "by_hash.column_name")?.map(|column| Self {
            column,
            partitions,
            has_function,
        }))
    }
}

/// Returns the call and the parameters of the builder that an expression is.
pub(in crate::admin) fn builder_of(
    expr: &Expr,
) -> Option<(&Function, &'static [FunctionParameter])> {
    let Expr::Function(function) = expr else { return None };
    let (schema, name) = table_name(&function.name).ok()?;
    match (schema.as_deref(), name.as_str()) {
        (None | Some("public"), "by_range") => Some((function, BY_RANGE)),
        (None | Some("public"), "by_hash") => Some((function, BY_HASH)),
        _ => None,
    }
}

fn read_column(arguments: &Arguments, name: &str) -> Result<Option<String>, Error> {
    match arguments.text(name)? {
        None if arguments.given(name) => Err(null_argument("column_name")),
        column => Ok(column),
    }
}

pub(super) fn null_argument(name: &str) -> Error {
    Error::of("22023", format_args!("{name} cannot be NULL"))
}
