//! Input functions of the types: read values from their text form.
//!
//! A kernel has the name of the type's input function in `pg_type`. It takes the text; that of intervals also takes the
//! modifier of the type, and that of arrays takes element type and modifier.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, Int32Array, ListArray, StringBuilder, UInt32Array},
    buffer::{NullBuffer, OffsetBuffer},
    datatypes::DataType,
};

use super::array_literal::read_array;
use crate::{
    Error,
    functions::{Arguments, Function, Output, find_function},
    pg_types::{
        bit_string::parse_bits,
        boolean::parse_bool,
        catalog::catalog,
        datetime_parse::{
            Fault, SessionTime, parse_date, parse_time, parse_timestamp, parse_timestamptz,
            parse_timetz,
        },
        interval::parse_interval,
        json,
        numeric::Numeric,
        pg_type::PgType,
        range::RangeType,
        text_input::{
            invalid_syntax, parse_bytea, parse_float4, parse_float8, parse_integer, parse_oid,
            parse_uuid,
        },
        text_output::write_timetz,
    },
};

/// Maximum number of bytes of a `name`.
const NAME_BYTES_MAX: usize = 63;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("boolin", |args| {
        args.unary(|text: &str| parse_bool(text).ok_or_else(|| invalid_syntax("boolean", text)))
    }),
    Function::new("int2in", |args| args.unary(parse_integer::<i16>)),
    Function::new("int4in", |args| args.unary(parse_integer::<i32>)),
    Function::new("int8in", |args| args.unary(parse_integer::<i64>)),
    Function::new("oidin", |args| args.unary(parse_oid)),
    Function::new("float4in", |args| args.unary(parse_float4)),
    Function::new("float8in", |args| args.unary(parse_float8)),
    Function::new("numeric_in", |args| args.unary(Numeric::parse)),
    Function::new("textin", |args| args.array(0)),
    Function::new("varcharin", |args| args.array(0)),
    Function::new("bpcharin", |args| args.array(0)),
    Function::new("namein", |args| args.unary(read_name)),
    Function::new("byteain", |args| args.unary(parse_bytea)),
    Function::new("uuid_in", |args| args.unary(parse_uuid)),
    Function::new("json_in", |args| args.unary(|text: &str| json::check(text).map(|()| text))),
    Function::new("jsonb_in", |args| args.unary(json::canonical)),
    Function::new("date_in", |args| date_time(args, parse_date)).zoned().takes_now(),
    Function::new("time_in", |args| date_time(args, parse_time)).zoned().takes_now(),
    Function::new("timetz_in", |args| date_time(args, read_timetz))
        .names_zone(0)
        .zoned()
        .takes_now(),
    Function::new("timestamp_in", |args| date_time(args, parse_timestamp)).zoned().takes_now(),
    Function::new("timestamptz_in", |args| date_time(args, parse_timestamptz)).zoned().takes_now(),
    Function::new("interval_in", |args| {
        let modifier = args.reader::<i32>(1)?.value(0);
        args.unary(|text: &str| parse_interval(text, modifier)?.to_arrow())
    }),
    Function::new("bit_in", |args| args.unary(parse_bits)),
    Function::new("varbit_in", |args| args.unary(parse_bits)),
    Function::new("range_in", |args| {
        let range = RangeType(PgType::of(args.reader::<u32>(1)?.value(0)));
        let session = session_time(args)?;
        args.unary(|text: &str| Ok(range.encode(&range.parse(text, session)?)))
    })
    .zoned()
    .takes_now(),
    Function::new("array_in", array_in).zoned().takes_now(),
];

/// Cuts a name to the length that PostgreSQL keeps.
fn read_name(text: &str) -> Result<&str, Error> {
    Ok(text.split_at(text.floor_char_boundary(NAME_BYTES_MAX)).0)
}

/// Reads dates and times, with the session's zone and the start of the transaction as last arguments.
fn date_time<R: Output>(
    args: &Arguments,
    parse: fn(&str, SessionTime) -> Result<R, Fault>,
) -> Result<ArrayRef, Error> {
    let session = session_time(args)?;
    args.unary(|text: &str| {
        parse(text, session).map_err(|fault| fault.error(text, args.result_type()))
    })
}

/// Returns zone and time of the session from the last two arguments.
fn session_time(args: &Arguments) -> Result<SessionTime, Error> {
    let last = args.count().saturating_sub(1);
    let style = args.text_style(last.saturating_sub(1))?;
    let now = args.reader::<i64>(last)?;
    // In a compiled expression the time is a column, which has no value without rows.
    Ok(SessionTime { now: (args.rows() > 0).then(|| now.value(0)), ..style.into() })
}

pub(super) fn read_timetz(text: &str, session: SessionTime) -> Result<String, Fault> {
    let (micros, offset) = parse_timetz(text, session)?;
    let mut out = Vec::new();
    write_timetz(micros, offset, &mut out);
    String::from_utf8(out).map_err(|_| Fault::Syntax)
}

/// Reads arrays. Their elements are read by the input function of their type.
fn array_in(args: &Arguments) -> Result<ArrayRef, Error> {
    if args.rows() == 0 {
        return Ok(arrow::array::new_empty_array(args.result_type()));
    }
    let element =
        PgType::of(args.reader::<u32>(1)?.value(0)).with_modifier(args.reader::<i32>(2)?.value(0));
    if element.is_vector() {
        return Err(Error::unsupported("an array of several dimensions"));
    }
    let texts = args.reader::<Option<&str>>(0)?;
    let mut elements = StringBuilder::new();
    let mut lengths = Vec::with_capacity(args.rows());
    let mut valid = Vec::with_capacity(args.rows());
    for row in 0..args.rows() {
        let array = texts.value(row).map(read_array).transpose()?;
        valid.push(array.is_some());
        let array = array.unwrap_or_default();
        lengths.push(array.len());
        elements.extend(array);
    }
    let session = [args.array(3)?.slice(0, 1), args.array(4)?.slice(0, 1)];
    let values = read_column(Arc::new(elements.finish()), element, session)?;
    let DataType::List(field) = args.result_type() else {
        return Err(Error::of("XX000", "an array is not read as a list"));
    };
    let nulls = Some(NullBuffer::from(valid));
    let offsets = OffsetBuffer::from_lengths(lengths);
    Ok(Arc::new(ListArray::try_new(Arc::clone(field), offsets, values, nulls)?))
}

/// Reads texts as values of a type. `session` holds the time zone and the start of the transaction.
pub(in crate::functions) fn read_column(
    texts: ArrayRef,
    pg_type: PgType,
    session: [ArrayRef; 2],
) -> Result<ArrayRef, Error> {
    let function = input_function(pg_type)?;
    let rows = texts.len();
    let mut arguments = vec![(texts, false)];
    arguments.extend(type_arguments(pg_type).into_iter().map(|array| (array, true)));
    let [zone, now] = session;
    if function.zoned {
        arguments.push((zone, true));
    }
    if function.takes_now {
        arguments.push((now, true));
    }
    let result = catalog().arrow_type(PgType::of(pg_type.oid));
    (function.kernel)(&Arguments::new(arguments, rows, function.takes_null, result)?)
}

/// Returns the input function of a type; fails if its values are not supported.
pub(super) fn input_function(pg_type: PgType) -> Result<&'static Function, Error> {
    let entry = catalog().type_entry(pg_type.oid);
    let function = entry.and_then(|entry| find_function(entry.input));
    function.ok_or_else(|| {
        let title = entry.map_or("???", |entry| entry.title);
        match title {
            "regconfig" | "regdictionary" => Error::unsupported("text search"),
            _ => Error::unsupported(format_args!("type {title}")),
        }
    })
}

/// Returns the constants that an input function takes after the text.
pub(super) fn type_arguments(pg_type: PgType) -> Vec<ArrayRef> {
    let modifier: ArrayRef = Arc::new(Int32Array::from(vec![pg_type.modifier]));
    match catalog().element_of(pg_type) {
        Some(element) => vec![Arc::new(UInt32Array::from(vec![element.oid])), modifier],
        None if pg_type.oid == PgType::INTERVAL.oid => vec![modifier],
        None if let Some(RangeType(element)) = RangeType::of(pg_type) => {
            vec![Arc::new(UInt32Array::from(vec![element.oid]))]
        }
        None => Vec::new(),
    }
}
