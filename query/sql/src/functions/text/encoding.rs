//! Byte strings as text and back, and hashes.

mod text_hash;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use md5::{Digest as _, Md5};
use sha2::{Sha224, Sha256, Sha384, Sha512};

use super::{super::Function, substring::to_int};
use crate::{
    Error,
    pg_types::{encoding::TextEncoding, text_input::parse_bytea},
};

/// Length of a line in base64.
const BASE64_LINE: usize = 76;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("binary_encode", |args| args.binary(encode)),
    Function::new("binary_decode", |args| args.binary(decode)),
    Function::new("pg_convert_from", |args| {
        args.binary(|bytes: &[u8], name| {
            Ok(find_encoding(name, "source encoding")?.decode(bytes)?.into_owned())
        })
    }),
    Function::new("pg_convert_to", |args| {
        args.binary(|text: &str, name| convert(text.as_bytes(), "UTF8", name))
    }),
    Function::new("pg_convert", |args| args.ternary(convert)),
    Function::new("length_in_encoding", |args| {
        args.binary(|bytes: &[u8], name| {
            to_int(find_encoding(name, "encoding")?.count_characters(bytes)?)
        })
    }),
    Function::new("getdatabaseencoding", |args| args.each_row(&mut |_| Ok("UTF8"))),
    Function::new("to_hex32", |args| args.unary(|value: i32| Ok(format!("{value:x}")))),
    Function::new("to_hex64", |args| args.unary(|value: i64| Ok(format!("{value:x}")))),
    Function::new("hashtext", |args| {
        args.unary(|text: &str| Ok(text_hash::hash_text(text, 0) as i32))
    }),
    Function::new("hashtextextended", |args| {
        args.binary(|text: &str, seed: i64| Ok(text_hash::hash_text(text, seed)))
    }),
    Function::new("md5_text", |args| {
        args.unary(|text: &str| Ok(hex::encode(Md5::digest(text.as_bytes()))))
    }),
    Function::new("md5_bytea", |args| {
        args.unary(|bytes: &[u8]| Ok(hex::encode(Md5::digest(bytes))))
    }),
    Function::new("sha224_bytea", |args| args.unary(|bytes| Ok(hash::<Sha224>(bytes)))),
    Function::new("sha256_bytea", |args| args.unary(|bytes| Ok(hash::<Sha256>(bytes)))),
    Function::new("sha384_bytea", |args| args.unary(|bytes| Ok(hash::<Sha384>(bytes)))),
    Function::new("sha512_bytea", |args| args.unary(|bytes| Ok(hash::<Sha512>(bytes)))),
];

fn hash<D: sha2::Digest>(bytes: &[u8]) -> Vec<u8> {
    D::digest(bytes).to_vec()
}

/// Finds the encoding that an argument names. `role` describes the argument in errors.
fn find_encoding(name: &str, role: &str) -> Result<TextEncoding, Error> {
    TextEncoding::find(name)?
        .ok_or_else(|| Error::of("22023", format_args!("invalid {role} name \"{name}\"")))
}

/// Converts bytes between two encodings. As in PostgreSQL, they must be the same unless one is UTF8.
fn convert(bytes: &[u8], from: &str, to: &str) -> Result<Vec<u8>, Error> {
    let from = find_encoding(from, "source encoding")?;
    let to = find_encoding(to, "destination encoding")?;
    if from == to {
        return from.count_characters(bytes).map(|_| bytes.to_vec());
    }
    if ![from, to].contains(&TextEncoding::Utf8) && !bytes.is_empty() {
        let pair = format!("\"{}\" to \"{}\"", from.name(), to.name());
        let message =
            format_args!("default conversion function for encoding {pair} does not exist");
        return Err(Error::of("42883", message));
    }
    Ok(to.encode(from.decode(bytes)?.as_bytes())?.into_owned())
}

fn unknown_format(name: &str) -> Error {
    Error::of("22023", format_args!("unrecognized encoding: \"{name}\""))
}

/// Writes bytes as text.
fn encode(bytes: &[u8], format: &str) -> Result<String, Error> {
    match format.to_ascii_lowercase().as_str() {
        "hex" => Ok(hex::encode(bytes)),
        "base64" => {
            let mut text = STANDARD.encode(bytes);
            // A line that ends with padding has no line break.
            let breaks = bytes.len() / 3 * 4 / BASE64_LINE;
            for line in (1..=breaks).rev() {
                text.insert(line * BASE64_LINE, '\n');
            }
            Ok(text)
        }
        "escape" => Ok(bytes.iter().map(|byte| escape(*byte)).collect()),
        _ => Err(unknown_format(format)),
    }
}

/// Writes a byte as in the format `escape`: bytes that are not ASCII in octal digits.
fn escape(byte: u8) -> String {
    match byte {
        0 | 0x80.. => format!("\\{byte:03o}"),
        b'\\' => "\\\\".to_owned(),
        _ => char::from(byte).to_string(),
    }
}

/// Reads bytes from text.
fn decode(text: &str, format: &str) -> Result<Vec<u8>, Error> {
    match format.to_ascii_lowercase().as_str() {
        "hex" => parse_bytea(&format!("\\x{text}")),
        "base64" => decode_base64(text),
        "escape" if text.starts_with("\\x") => {
            Err(Error::of("22P02", "invalid input syntax for type bytea"))
        }
        "escape" => parse_bytea(text),
        _ => Err(unknown_format(format)),
    }
}

/// Reads base64 as PostgreSQL does, which accepts more than the standard: blanks, and data behind the end.
fn decode_base64(text: &str) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::with_capacity(text.len() / 4 * 3);
    let mut group = 0_u32;
    let mut count = 0;
    // Number of bytes in groups from the first `=`.
    let mut group_bytes = 3;
    for character in text.chars() {
        let value = match character {
            ' ' | '\t' | '\n' | '\r' => continue,
            'A'..='Z' => character as u32 - 'A' as u32,
            'a'..='z' => character as u32 - 'a' as u32 + 26,
            '0'..='9' => character as u32 - '0' as u32 + 52,
            '+' => 62,
            '/' => 63,
            '=' => {
                if group_bytes == 3 {
                    if count < 2 {
                        let message = "unexpected \"=\" while decoding base64 sequence";
                        return Err(Error::of("22023", message));
                    }
                    group_bytes = count - 1;
                }
                0
            }
            other => {
                let message =
                    format_args!("invalid symbol \"{other}\" found while decoding base64 sequence");
                return Err(Error::of("22023", message));
            }
        };
        group = group << 6 | value;
        count += 1;
        if count == 4 {
            bytes.extend(group.to_be_bytes().into_iter().skip(1).take(group_bytes));
            group = 0;
            count = 0;
        }
    }
    match count {
        0 => Ok(bytes),
        _ => Err(Error::of("22023", "invalid base64 end sequence")
            .with_hint("Input data is missing padding, is truncated, or is otherwise corrupted.")),
    }
}
