//! Functions, operators and casts of [bit strings](crate::pg_types::bit_string).

use arrow::array::{ArrayRef, AsArray as _};

use crate::{
    Error,
    functions::{Arguments, Function, growth::Growth},
    pg_types::{
        bit_string::{bits_to_wire, fit_bits, lowest_bits},
        pg_type::PgType,
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("bit", |args| fit_length(args, PgType::BIT)),
    Function::new("varbit", |args| fit_length(args, PgType::VARBIT)),
    Function::new("bitfromint4", |args| {
        let growth = Growth::default();
        args.binary(|number: i32, length| of_integer(number.into(), length, &growth))
    }),
    Function::new("bitfromint8", |args| {
        let growth = Growth::default();
        args.binary(|number, length| of_integer(number, length, &growth))
    }),
    Function::new("bittoint4", |args| {
        args.unary(|bits| Ok(to_integer(bits, 32, "integer")? as i32))
    }),
    Function::new("bittoint8", |args| args.unary(|bits| to_integer(bits, 64, "bigint"))),
    Function::new("biteq", |args| args.binary(|a: &str, b: &str| Ok(a == b))),
    Function::new("bitne", |args| args.binary(|a: &str, b: &str| Ok(a != b))),
    Function::new("bitlt", |args| args.binary(|a: &str, b: &str| Ok(a < b))),
    Function::new("bitle", |args| args.binary(|a: &str, b: &str| Ok(a <= b))),
    Function::new("bitgt", |args| args.binary(|a: &str, b: &str| Ok(a > b))),
    Function::new("bitge", |args| args.binary(|a: &str, b: &str| Ok(a >= b))),
    Function::new("bitcmp", |args| args.binary(|a: &str, b: &str| Ok(a.cmp(b) as i32))),
    Function::new("bit_and", |args| args.binary(and_bits)),
    Function::new("bit_or", |args| args.binary(or_bits)),
    Function::new("bitxor", |args| args.binary(xor_bits)),
    Function::new("bit_and_elements", |args| reduce_texts(args, &and_bits)),
    Function::new("bit_or_elements", |args| reduce_texts(args, &or_bits)),
    Function::new("bit_xor_elements", |args| reduce_texts(args, &xor_bits)),
    Function::new("bitnot", |args| {
        args.unary(|bits| combine_bits(bits, bits, "NOT", |bit, _| !bit))
    }),
    Function::new("bitshiftleft", |args| {
        args.binary(|bits, by: i32| Ok(shift_left(bits, by.into())))
    }),
    Function::new("bitshiftright", |args| {
        args.binary(|bits, by: i32| Ok(shift_left(bits, -i64::from(by))))
    }),
    Function::new("bitcat", |args| args.binary(|a: &str, b: &str| Ok([a, b].concat()))),
    Function::new("bitlength", |args| args.unary(|bits: &str| Ok(bits.len() as i32))),
    Function::new("bit_length_bit", |args| args.unary(|bits: &str| Ok(bits.len() as i32))),
    Function::new("bitoctetlength", |args| {
        args.unary(|bits: &str| Ok(bits.len().div_ceil(8) as i32))
    }),
    Function::new("bit_bit_count", |args| {
        args.unary(|bits: &str| Ok(bits.matches('1').count() as i64))
    }),
    Function::new("bitposition", |args| {
        args.binary(|bits: &str, part: &str| {
            Ok(bits.find(part).filter(|_| !bits.is_empty()).map_or(0, |at| at as i32 + 1))
        })
    }),
    Function::new("bitsubstr", |args| as_texts("text_substr", args)),
    Function::new("bitsubstr_no_len", |args| as_texts("text_substr_no_len", args)),
    Function::new("bitoverlay", |args| as_texts("textoverlay", args)),
    Function::new("bitoverlay_no_len", |args| as_texts("textoverlay_no_len", args)),
    Function::new("bitgetbit", |args| {
        args.binary(|bits, at| Ok(i32::from(split_before(bits, at)?.1.starts_with('1'))))
    }),
    Function::new("bitsetbit", |args| args.ternary(set_bit)),
    Function::new("bit_send", |args| args.unary(|bits| Ok(bits_to_wire(bits)))),
    Function::new("varbit_send", |args| args.unary(|bits| Ok(bits_to_wire(bits)))),
];

/// Combines the texts in each array, without its NULLs. Aggregates of bit strings and ranges collect such arrays.
pub(super) fn reduce_texts(
    args: &Arguments,
    combine: &dyn Fn(&str, &str) -> Result<String, Error>,
) -> Result<ArrayRef, Error> {
    let lists = args.array(0)?;
    args.each_row(&mut |row| {
        let elements = lists.as_list::<i32>().value(row);
        let mut texts = elements.as_string::<i32>().iter().flatten();
        let first = texts.next().map(str::to_owned);
        first.map(|first| texts.try_fold(first, |total, next| combine(&total, next))).transpose()
    })
}

fn as_texts(kernel: &str, args: &Arguments) -> Result<ArrayRef, Error> {
    crate::functions::find_function(kernel).expect("texts have this function").compute(args)
}

fn fit_length(args: &Arguments, pg_type: PgType) -> Result<ArrayRef, Error> {
    let growth = Growth::default();
    args.ternary(|bits: &str, length: i32, is_explicit| {
        if pg_type == PgType::BIT {
            growth.add((length.max(0) as usize).saturating_sub(bits.len()))?;
        }
        fit_bits(bits.to_owned(), pg_type.with_modifier(length), is_explicit)
    })
}

fn of_integer(number: i64, length: i32, growth: &Growth) -> Result<String, Error> {
    let length = length.max(1) as usize;
    growth.add(length)?;
    Ok(lowest_bits(number, length).collect())
}

fn to_integer(bits: &str, length_max: usize, name: &str) -> Result<i64, Error> {
    match bits.len() <= length_max {
        true => Ok(bits.bytes().fold(0, |number, digit| number << 1 | i64::from(digit & 1))),
        false => Err(Error::of("22003", format_args!("{name} out of range"))),
    }
}

fn and_bits(left: &str, right: &str) -> Result<String, Error> {
    combine_bits(left, right, "AND", |a, b| a & b)
}

fn or_bits(left: &str, right: &str) -> Result<String, Error> {
    combine_bits(left, right, "OR", |a, b| a | b)
}

fn xor_bits(left: &str, right: &str) -> Result<String, Error> {
    combine_bits(left, right, "XOR", |a, b| a ^ b)
}

fn combine_bits(
    left: &str,
    right: &str,
    verb: &str,
    combine: fn(u8, u8) -> u8,
) -> Result<String, Error> {
    if left.len() != right.len() {
        return Err(Error::of(
            "22026",
            format_args!("cannot {verb} bit strings of different sizes"),
        ));
    }
    Ok(left.bytes().zip(right.bytes()).map(|(a, b)| char::from(b'0' | combine(a, b) & 1)).collect())
}

fn shift_left(bits: &str, distance: i64) -> String {
    let count = bits.len().min(distance.unsigned_abs() as usize);
    let zeros = "0".repeat(count);
    match distance < 0 {
        true => zeros + bits.split_at(bits.len() - count).0,
        false => [bits.split_at(count).1, &zeros].concat(),
    }
}

fn split_before(bits: &str, index: i32) -> Result<(&str, &str), Error> {
    let last = bits.len() as i32 - 1;
    match (0..=last).contains(&index) {
        true => Ok(bits.split_at(index as usize)),
        false => {
            Err(Error::of("2202E", format!("bit index {index} out of valid range (0..{last})")))
        }
    }
}

fn set_bit(bits: &str, index: i32, bit: i32) -> Result<String, Error> {
    let (before, rest) = split_before(bits, index)?;
    match bit {
        0 | 1 => Ok(format!("{before}{bit}{}", rest.split_at(1).1)),
        _ => Err(Error::of("22023", "new bit must be 0 or 1")),
    }
}
