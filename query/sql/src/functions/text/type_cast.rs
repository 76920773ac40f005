//! Conversions between `text`, `varchar`, `char(n)`, `name` and `"char"`.
//!
//! A value of `"char"` is a byte. Bytes that are not ASCII are held as `\ooo`, as they are written, and zero as the
//! empty text.

use arrow::array::ArrayRef;

use super::super::{Arguments, Function};
use crate::{
    Error,
    pg_types::{pg_type::PgType, text_input::fit_text},
};

/// Greatest size of a `name` in bytes.
const NAME_BYTES_MAX: usize = 63;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("text_name", |args| args.unary(|text: &str| Ok(truncate(text, NAME_BYTES_MAX)))),
    Function::new("bpchar_name", |args| {
        args.unary(|text: &str| Ok(truncate(text, NAME_BYTES_MAX).trim_end_matches(' ')))
    }),
    Function::new("name_text", |args| args.array(0)),
    Function::new("name_bpchar", |args| args.array(0)),
    Function::new("char_text", |args| args.array(0)),
    Function::new("char_bpchar", |args| args.array(0)),
    Function::new("nameconcatoid", |args| {
        args.binary(|name: &str, oid: u32| {
            let suffix = format!("_{oid}");
            Ok([truncate(name, NAME_BYTES_MAX - suffix.len()), &suffix].concat())
        })
    }),
    Function::new("charin", read_char),
    Function::new("text_char", read_char),
    Function::new("chartoi4", |args| {
        args.unary(|text: &str| Ok(i32::from(first_byte(text).cast_signed())))
    }),
    Function::new("i4tochar", |args| {
        args.unary(|value: i32| {
            let byte = i8::try_from(value);
            let byte = byte.map_err(|_| Error::of("22003", "\"char\" out of range"))?;
            Ok(write_byte(byte.cast_unsigned()))
        })
    }),
    Function::new("varchar", |args| fit(args, PgType::VARCHAR)),
    Function::new("bpchar", |args| fit(args, PgType::BPCHAR)),
    Function::new("bpchar_key", |args| args.unary(|text: &str| Ok(text.trim_end_matches(' ')))),
];

/// Cuts a text to a number of bytes, before the character that does not fit.
fn truncate(text: &str, bytes: usize) -> &str {
    text.split_at(text.floor_char_boundary(bytes)).0
}

/// Reads values of the type `"char"`.
fn read_char(args: &Arguments) -> Result<ArrayRef, Error> {
    args.unary(|text: &str| Ok(write_byte(first_byte(text))))
}

/// Returns the first byte of a text, or the byte that `\ooo` stands for.
fn first_byte(text: &str) -> u8 {
    match text.as_bytes() {
        [b'\\', a @ b'0'..=b'7', b @ b'0'..=b'7', c @ b'0'..=b'7'] => {
            (a - b'0') << 6 | (b - b'0') << 3 | (c - b'0')
        }
        [first, ..] => *first,
        [] => 0,
    }
}

fn write_byte(byte: u8) -> String {
    match byte {
        0 => String::new(),
        0x80.. => format!("\\{byte:03o}"),
        _ => char::from(byte).to_string(),
    }
}

/// Adjusts texts to the length of their type. Arguments: text, modifier of the type, and true for an explicit cast.
fn fit(args: &Arguments, plain: PgType) -> Result<ArrayRef, Error> {
    args.ternary(|text: &str, modifier: i32, is_explicit: bool| {
        fit_text(text, plain.with_modifier(modifier), is_explicit)
    })
}
