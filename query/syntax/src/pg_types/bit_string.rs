//! Values of `bit` and `bit varying`. They are held as texts of binary digits, which have the same order.

use super::{
    binary::{take_bytes, take_slice},
    catalog::format_type,
    pg_type::PgType,
};
use crate::Error;

/// Reads binary digits, which may follow `b`, or hexadecimal ones after `x`.
pub fn parse_bits(text: &str) -> Result<String, Error> {
    let (digits, width, kind) = match text.strip_prefix(['x', 'X']) {
        Some(digits) => (digits, 4, "hexadecimal"),
        None => (text.strip_prefix(['b', 'B']).unwrap_or(text), 1, "binary"),
    };
    let mut bits = String::with_capacity(digits.len() * width);
    for digit in digits.chars() {
        let invalid =
            || Error::of("22P02", format_args!("\"{digit}\" is not a valid {kind} digit"));
        bits.extend(lowest_bits(digit.to_digit(1 << width).ok_or_else(invalid)?.into(), width));
    }
    Ok(bits)
}

/// Returns the last `count` bits of a number, whose sign repeats to the left.
pub fn lowest_bits(number: i64, count: usize) -> impl Iterator<Item = char> {
    (0..count).rev().map(move |at| if number >> at.min(63) & 1 == 1 { '1' } else { '0' })
}

/// Adjusts bits to the length of their type. Only an explicit cast cuts them, or pads those of `bit(n)`.
pub fn fit_bits(mut bits: String, target: PgType, is_explicit: bool) -> Result<String, Error> {
    let Ok(length @ 1..) = usize::try_from(target.modifier) else { return Ok(bits) };
    let is_fixed = target.oid == PgType::BIT.oid;
    let own = bits.len();
    if own == length || (own < length && !is_fixed) {
        return Ok(bits);
    }
    if !is_explicit {
        let name = format_type(target);
        return Err(match is_fixed {
            true => {
                Error::of("22026", format!("bit string length {own} does not match type {name}"))
            }
            false => Error::of("22001", format!("bit string too long for type {name}")),
        });
    }
    bits.truncate(length);
    Ok(bits + &"0".repeat(length.saturating_sub(own)))
}

/// Returns the binary form: the number of bits, and bytes that are filled from the left.
#[must_use]
pub fn bits_to_wire(bits: &str) -> Vec<u8> {
    let pack = |digits: &[u8]| {
        digits.iter().enumerate().fold(0, |byte, (at, digit)| byte | (digit & 1) << (7 - at))
    };
    (bits.len() as u32)
        .to_be_bytes()
        .into_iter()
        .chain(bits.as_bytes().chunks(8).map(pack))
        .collect()
}

/// Takes a value in binary form.
pub(super) fn take_bits(data: &mut &[u8]) -> Result<String, Error> {
    let length = usize::try_from(i32::from_be_bytes(take_bytes(data)?))
        .map_err(|_| Error::of("22P03", "invalid length in external bit string"))?;
    let bytes = take_slice(data, length.div_ceil(8))?;
    Ok(bytes.iter().flat_map(|byte| lowest_bits((*byte).into(), 8)).take(length).collect())
}
