//! Functions of the types that only the system catalog has: vectors, `xid`, `pg_lsn` and lists of options.

use std::sync::Arc;

use arrow::{
    array::{
        Array as _, ArrayRef, AsArray as _, ListArray, StringArray, StructArray, UInt64Array,
        new_null_array,
    },
    datatypes::{ArrowPrimitiveType, DataType, Int16Type, UInt32Type, UInt64Type},
};

use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::{
        catalog::format_type,
        numeric::Numeric,
        pg_type::PgType,
        text_input::{invalid_syntax, parse_integer, parse_oid},
    },
};

/// Size of a `name`, which is padded with zeros.
const NAME_BYTES: usize = 64;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("int2vectorin", |args| read_vectors::<Int16Type>(args, parse_integer::<i16>)),
    Function::new("oidvectorin", |args| read_vectors::<UInt32Type>(args, parse_oid)),
    Function::new("oidvectortypes", list_types),
    Function::new("name_element", |args| {
        args.binary(|name: &str, at: i32| Ok(name_byte(name, at)))
    }),
    Function::new("xidin", |args| {
        args.unary(|text: &str| parse_oid(text).map_err(|_| invalid_syntax("xid", text)))
    }),
    // Commit numbers never wrap around, so nothing ages.
    Function::new("xid_age", |args| args.each_row(&mut |_| Ok(0_i32))),
    Function::new("mxid_age", |args| args.each_row(&mut |_| Ok(0_i32))),
    Function::new("pg_lsn_in", read_positions),
    Function::new("pg_lsn_mi", subtract_positions),
    Function::new("pg_wal_lsn_diff", subtract_positions),
    Function::new("pg_options_to_table", split_options),
    // There are no partitions, and only a session has channels.
    Function::new("pg_partition_tree", |args| Ok(new_null_array(args.result_type(), args.rows()))),
    Function::new("pg_listening_channels", |args| {
        Ok(new_null_array(args.result_type(), args.rows()))
    }),
];

/// Reads numbers that blanks separate.
fn read_vectors<T: ArrowPrimitiveType>(
    args: &Arguments,
    parse: fn(&str) -> Result<T::Native, Error>,
) -> Result<ArrayRef, Error> {
    let texts = args.reader::<Option<&str>>(0)?;
    let read = |text: &str| {
        text.split_ascii_whitespace()
            .map(|word| parse(word).map(Some))
            .collect::<Result<Vec<_>, _>>()
    };
    let vectors = (0..args.rows()).map(|row| texts.value(row).map(read).transpose());
    Ok(Arc::new(ListArray::from_iter_primitive::<T, _, _>(vectors.collect::<Result<Vec<_>, _>>()?)))
}

fn list_types(args: &Arguments) -> Result<ArrayRef, Error> {
    let vectors = args.array(0)?;
    args.each_row(&mut |row| {
        let oids = vectors.as_list::<i32>().value(row);
        let names = oids
            .as_primitive::<UInt32Type>()
            .iter()
            .flatten()
            .map(|oid| format_type(PgType::of(oid)));
        Ok(names.collect::<Vec<_>>().join(", "))
    })
}

/// Returns a byte of a name as a `"char"`.
fn name_byte(name: &str, at: i32) -> Option<String> {
    let at = usize::try_from(at).ok().filter(|at| *at < NAME_BYTES)?;
    Some(match name.as_bytes().get(at) {
        None => String::new(),
        Some(byte) if byte.is_ascii() => char::from(*byte).into(),
        Some(byte) => format!("\\{byte:03o}"),
    })
}

/// Reads values of `pg_lsn`, such as `16/B374D848`.
fn read_positions(args: &Arguments) -> Result<ArrayRef, Error> {
    let half = |digits: &str| {
        let is_plain = digits.len() <= 8 && !digits.starts_with('+');
        u64::from_str_radix(digits, 16).ok().filter(|_| is_plain)
    };
    let read = |text: &str| {
        let position =
            text.split_once('/').and_then(|(high, low)| Some(half(high)? << 32 | half(low)?));
        position.ok_or_else(|| invalid_syntax("pg_lsn", text))
    };
    let texts = args.reader::<Option<&str>>(0)?;
    let positions = (0..args.rows()).map(|row| texts.value(row).map(read).transpose());
    Ok(Arc::new(positions.collect::<Result<UInt64Array, _>>()?))
}

fn subtract_positions(args: &Arguments) -> Result<ArrayRef, Error> {
    let columns = [args.array(0)?, args.array(1)?];
    args.each_row(&mut |row| {
        let [left, right] = columns
            .each_ref()
            .map(|column| i128::from(column.as_primitive::<UInt64Type>().value(row)));
        Ok(Numeric::from_decimal(left - right, 0))
    })
}

/// Turns each element `name=value` of an array into a row.
fn split_options(args: &Arguments) -> Result<ArrayRef, Error> {
    let DataType::List(row) = args.result_type() else {
        unreachable!("the function returns a set")
    };
    let DataType::Struct(fields) = row.data_type() else { unreachable!("it has two columns") };
    let arrays = args.array(0)?;
    let lists = arrays.as_list::<i32>();
    let options = lists.values().as_string::<i32>();
    let names: StringArray = options.iter().map(|option| option?.split('=').next()).collect();
    let values: StringArray =
        options.iter().map(|option| Some(option?.split_once('=')?.1)).collect();
    let rows = StructArray::try_new(fields.clone(), vec![Arc::new(names), Arc::new(values)], None)?;
    Ok(Arc::new(ListArray::try_new(
        Arc::clone(row),
        lists.offsets().clone(),
        Arc::new(rows),
        lists.nulls().cloned(),
    )?))
}
