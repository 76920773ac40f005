//! Casts as expressions: through the text of a value, by the modifier of a type, and between types with equal values.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, ListArray, StringBuilder, StructArray},
    compute::cast,
    datatypes::{DataType, Fields, Int32Type, UInt32Type},
};
use datafusion::{
    common::ScalarValue,
    logical_expr::{Expr, lit},
};

use super::input::{input_function, type_arguments};
use crate::{
    Error,
    functions::{
        Arguments, Function,
        call::{KernelCalls, TypedExpr},
        number::short_columns::SHORT_FORM,
    },
    pg_types::{
        catalog::{catalog, length_cast},
        numeric::Numeric,
        pg_type::PgType,
        record::field_values,
        text_output::TextColumn,
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("to_text", write_values).zoned().typed(),
    Function::new("relabel", |args| relabeled(&args.array(0)?, args.result_type())).short(|args| {
        (*args.result_type() == SHORT_FORM).then(|| args.scaled_unary(Some, Some))?
    }),
];

/// Returns the text of a value, as the output function of its type writes it.
pub fn to_text(calls: &KernelCalls, value: TypedExpr) -> Result<Expr, Error> {
    calls.call("to_text", vec![value], DataType::Utf8)
}

/// Returns the value that the input function of `target` reads from a text. Except for the fields of intervals, the
/// modifier of the type has no effect.
pub fn from_text(calls: &KernelCalls, text: TypedExpr, target: PgType) -> Result<Expr, Error> {
    let function = input_function(target)?;
    let constant = |array: ArrayRef| {
        let expr = lit(ScalarValue::try_from_array(&array, 0)?);
        Ok(TypedExpr { expr, pg_type: PgType::INT4 })
    };
    let constants = type_arguments(target).into_iter().map(constant);
    let arguments = std::iter::once(Ok(text)).chain(constants).collect::<Result<_, Error>>()?;
    let result = catalog().arrow_type(PgType::of(target.oid));
    Ok(calls.call_function(function, arguments, result))
}

/// Adjusts a value to the modifier of its type: rounds numbers and times, pads or cuts text. Values that do not fit are
/// errors, but an explicit cast cuts text.
pub fn fit(
    calls: &KernelCalls,
    value: TypedExpr,
    target: PgType,
    explicit: bool,
) -> Result<Expr, Error> {
    let element = catalog().element_of(target);
    let Some(procedure) = length_cast(element.unwrap_or(target)) else {
        return relabel(calls, value, target);
    };
    let constant = |value: ScalarValue, pg_type| TypedExpr { expr: lit(value), pg_type };
    let mut arguments = vec![value];
    if element.is_some() {
        arguments.push(constant(procedure.kernel.into(), PgType::TEXT));
    }
    arguments.push(constant(target.modifier.into(), PgType::INT4));
    if procedure.arguments.len() > 2 {
        arguments.push(constant(explicit.into(), PgType::BOOL));
    }
    let kernel = if element.is_some() { "cast_elements" } else { procedure.kernel };
    calls.call(kernel, arguments, catalog().arrow_type(target))
}

/// Returns the same value as one of another type, in the Arrow type of `target`.
pub fn relabel(calls: &KernelCalls, value: TypedExpr, target: PgType) -> Result<Expr, Error> {
    let result = catalog().arrow_type(target);
    // Numerics without a modifier may be decimals, too.
    let numeric = catalog().element_of(target).unwrap_or(target).oid == PgType::NUMERIC.oid;
    match numeric || catalog().arrow_type(value.pg_type) != result {
        true => calls.call("relabel", vec![value], result),
        false => Ok(value.expr),
    }
}

fn write_values(args: &Arguments) -> Result<ArrayRef, Error> {
    let pg_type = args.pg_types()?.first().copied().unwrap_or(PgType::UNKNOWN);
    if pg_type == PgType::REGCLASS {
        return Err(Error::unsupported("a cast from regclass to text"));
    }
    let values = args.array(0)?;
    let texts = TextColumn::of_type(&values, pg_type, args.text_style(1)?);
    let mut builder = StringBuilder::with_capacity(values.len(), 0);
    let mut out = Vec::new();
    for row in 0..values.len() {
        out.clear();
        let written = texts.write(row, &mut out);
        let text = str::from_utf8(&out).map_err(|error| Error::of("22021", error))?;
        builder.append_option(written.then_some(text));
    }
    Ok(Arc::new(builder.finish()))
}

/// Changes the Arrow type of values. Integers and OIDs keep their bits, as in PostgreSQL.
pub fn relabeled(array: &ArrayRef, target: &DataType) -> Result<ArrayRef, Error> {
    Ok(match (array.data_type(), target) {
        (source, target) if source == target => Arc::clone(array),
        (DataType::Int32, DataType::UInt32) => {
            Arc::new(array.as_primitive::<Int32Type>().unary::<_, UInt32Type>(i32::cast_unsigned))
        }
        (DataType::UInt32, DataType::Int32) => {
            Arc::new(array.as_primitive::<UInt32Type>().unary::<_, Int32Type>(u32::cast_signed))
        }
        (DataType::Null, &SHORT_FORM) => cast(array, &DataType::LargeBinary)?,
        (
            DataType::Decimal64(..) | DataType::Decimal128(..) | DataType::LargeBinary,
            DataType::Decimal128(..) | DataType::LargeBinary,
        ) => {
            let column = vec![(Arc::clone(array), false)];
            let args = Arguments::new(column, array.len(), false, target.clone())?;
            args.short_unary(Some).map_or_else(|| args.unary(Ok::<Numeric, _>), Ok)?
        }
        (DataType::List(_), DataType::List(field)) => {
            let list = array.as_list::<i32>();
            let values = relabeled(list.values(), field.data_type())?;
            let (offsets, nulls) = (list.offsets().clone(), list.nulls().cloned());
            Arc::new(ListArray::try_new(Arc::clone(field), offsets, values, nulls)?)
        }
        (DataType::Null | DataType::Utf8View | DataType::LargeUtf8, _) => cast(array, target)?,
        (DataType::Struct(own), DataType::Struct(fields))
            if field_oids(own).eq(field_oids(fields)) =>
        {
            let records = array.as_struct();
            let columns = records.columns().iter().zip(fields);
            let columns = columns.map(|(column, field)| {
                relabeled(&field_values(records, column)?, field.data_type())
            });
            let columns = columns.collect::<Result<_, _>>()?;
            Arc::new(StructArray::try_new(fields.clone(), columns, array.nulls().cloned())?)
        }
        (DataType::Struct(_), _) | (_, DataType::Struct(_)) => {
            return Err(Error::unsupported(
                "combining records whose fields differ or are not known",
            ));
        }
        (DataType::Int32 | DataType::UInt32, DataType::Utf8) => {
            return Err(Error::unsupported("a cast to regcollation, regconfig or regdictionary"));
        }
        (source, _) => {
            let message = format_args!("values of {source} are no values of {target}");
            return Err(Error::of("XX000", message));
        }
    })
}

/// Returns the types of a record's fields. Those that are held as text count as `text`.
fn field_oids(fields: &Fields) -> impl Iterator<Item = u32> {
    fields.iter().map(|field| match field.data_type() {
        DataType::Utf8 => PgType::TEXT.oid,
        _ => PgType::of_field(field).oid,
    })
}
