//! Declarations of the scalar functions over a session or a catalog image: one entry for each.
//!
//! Unlike an administrative function, such a function is resolved by the binder, which takes its parameters from PostgreSQL's
//! `pg_proc`. An entry therefore repeats no types. A function that PostgreSQL does not have accepts all arguments.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, Int64Array},
    datatypes::DataType,
};
use datafusion::{common::ScalarValue, logical_expr::ScalarUDF};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::pg_type::PgType;

use super::CatalogFunction;

/// A scalar function that reads a context of type `C`.
pub struct FunctionEntry<C> {
    name: &'static str,
    conversion: Option<ConversionTypes>,
    body: ScalarBody<C>,
}

/// Types of an input or output function, for which PostgreSQL has the internal type `cstring`.
#[derive(Clone, Copy)]
pub struct ConversionTypes {
    pub argument: PgType,
    pub result: PgType,
}

/// A function with the context of one statement.
pub struct FunctionInContext {
    pub udf: ScalarUDF,
    pub conversion: Option<ConversionTypes>,
}

/// Computes the result for one row; `None` is NULL.
type PlainBody<C, T> = fn(&C, &[ScalarValue]) -> Option<T>;
/// Computes the result for one row, or fails.
type CheckedBody<C, T> = fn(&C, &[ScalarValue]) -> Result<Option<T>, Error>;

/// Implementation of a function, by its result type.
pub enum ScalarBody<C> {
    Text(PlainBody<C, String>),
    Texts(PlainBody<C, Vec<String>>),
    TextsWithNulls(PlainBody<C, Vec<Option<String>>>),
    Flag(PlainBody<C, bool>),
    Integer(PlainBody<C, i32>),
    Bigint(PlainBody<C, i64>),
    Oid(PlainBody<C, i64>),
    CheckedText(CheckedBody<C, String>),
    CheckedTexts(CheckedBody<C, Vec<String>>),
    CheckedFlag(CheckedBody<C, bool>),
    CheckedBigint(CheckedBody<C, i64>),
    CheckedOid(CheckedBody<C, i64>),
    CheckedOids(CheckedBody<C, Vec<Option<i64>>>),
    /// Computes the results for this number of rows, with an effect for each of them.
    VolatileBigint(fn(&C, &[ArrayRef], usize) -> Result<Int64Array, Error>),
}

/// Declares a function.
pub const fn function<C>(name: &'static str, body: ScalarBody<C>) -> FunctionEntry<C> {
    FunctionEntry { name, conversion: None, body }
}

/// Declares the function that reads values of a type from texts.
pub const fn input<C>(name: &'static str, result: PgType, body: ScalarBody<C>) -> FunctionEntry<C> {
    let is_array = matches!(body, ScalarBody::CheckedOids(_));
    let argument = if is_array { PgType::TEXT_ARRAY } else { PgType::TEXT };
    let conversion = Some(ConversionTypes { argument, result });
    FunctionEntry { name, conversion, body }
}

/// Declares the function that writes values of a type as texts.
pub const fn output<C>(
    name: &'static str,
    argument: PgType,
    body: ScalarBody<C>,
) -> FunctionEntry<C> {
    let result = if matches!(body, ScalarBody::TextsWithNulls(_)) {
        PgType::TEXT_ARRAY
    } else {
        PgType::TEXT
    };
    let conversion = Some(ConversionTypes { argument, result });
    FunctionEntry { name, conversion, body }
}

/// Finds a function by its name. The context is made only if there is one.
pub fn find_entry<C: Send + Sync + 'static>(
    entries: &'static [FunctionEntry<C>],
    name: &str,
    context: impl FnOnce() -> C,
) -> Option<FunctionInContext> {
    let entry = entries.iter().find(|entry| entry.name == name)?;
    Some(FunctionInContext { udf: entry.body.udf(name, context()), conversion: entry.conversion })
}

impl<C: Send + Sync + 'static> ScalarBody<C> {
    fn udf(&self, name: &str, context: C) -> ScalarUDF {
        use ScalarValue::{Boolean, Int32, Int64, Utf8};
        match *self {
            Self::Text(body) => stable_udf(name, Utf8, move |row| Ok(body(&context, row))),
            Self::Texts(body) => stable_udf(name, text_array, move |row| Ok(body(&context, row))),
            Self::TextsWithNulls(body) => {
                stable_udf(name, text_array, move |row| Ok(body(&context, row)))
            }
            Self::Flag(body) => stable_udf(name, Boolean, move |row| Ok(body(&context, row))),
            Self::Integer(body) => stable_udf(name, Int32, move |row| Ok(body(&context, row))),
            Self::Bigint(body) => stable_udf(name, Int64, move |row| Ok(body(&context, row))),
            Self::Oid(body) => stable_udf(name, oid, move |row| Ok(body(&context, row))),
            Self::CheckedText(body) => stable_udf(name, Utf8, move |row| body(&context, row)),
            Self::CheckedTexts(body) => {
                stable_udf(name, text_array, move |row| body(&context, row))
            }
            Self::CheckedFlag(body) => stable_udf(name, Boolean, move |row| body(&context, row)),
            Self::CheckedBigint(body) => stable_udf(name, Int64, move |row| body(&context, row)),
            Self::CheckedOid(body) => stable_udf(name, oid, move |row| body(&context, row)),
            Self::CheckedOids(body) => stable_udf(name, oid_array, move |row| body(&context, row)),
            Self::VolatileBigint(body) => {
                let apply = move |arguments: &[ArrayRef], rows| {
                    Ok(Arc::new(body(&context, arguments, rows)?) as ArrayRef)
                };
                CatalogFunction::volatile_udf(name, DataType::Int64, Arc::new(apply))
            }
        }
    }
}

/// Creates a function without effects. `to_scalar` converts its results, and so gives their type.
fn stable_udf<T: 'static>(
    name: &str,
    to_scalar: fn(Option<T>) -> ScalarValue,
    body: impl Fn(&[ScalarValue]) -> Result<Option<T>, Error> + Send + Sync + 'static,
) -> ScalarUDF {
    let apply = move |row: &[ScalarValue]| Ok(to_scalar(body(row)?));
    CatalogFunction::udf(name, to_scalar(None).data_type(), Arc::new(apply))
}

fn oid(number: Option<i64>) -> ScalarValue {
    ScalarValue::UInt32(number.and_then(|number| number.try_into().ok()))
}

fn oid_array(numbers: Option<Vec<Option<i64>>>) -> ScalarValue {
    let Some(numbers) = numbers else {
        return ScalarValue::new_null_list(DataType::UInt32, true, 1);
    };
    let oids: Vec<ScalarValue> = numbers.into_iter().map(oid).collect();
    ScalarValue::List(ScalarValue::new_list_nullable(&oids, &DataType::UInt32))
}

fn text_array<T: Into<Option<String>>>(texts: Option<Vec<T>>) -> ScalarValue {
    let Some(texts) = texts else { return ScalarValue::new_null_list(DataType::Utf8, true, 1) };
    let texts: Vec<ScalarValue> =
        texts.into_iter().map(|text| ScalarValue::Utf8(text.into())).collect();
    ScalarValue::List(ScalarValue::new_list_nullable(&texts, &DataType::Utf8))
}
