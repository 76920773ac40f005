//! Decimal numbers in strings, stored as integers.
//!
//! ```text
//! greatest scale u8 | block with the scale of each number | block with each number, multiplied by ten to the greatest scale
//! ```

use arrow::{
    array::{AsArray as _, Int64Array},
    datatypes::{DataType, Int64Type},
};

use super::WantedRows;
use crate::codec::{
    CodecError, Effort, NestedBlock, Reader, put_block,
    strings::{Decoded, Strings, append_short},
};

const SCALE_MAX: usize = 18;

/// The way in which strings spell a number with a scale.
#[derive(Clone, Copy, Debug)]
pub(in crate::codec) enum DecimalForm {
    /// As in `-0.50`.
    Text,
    /// That of `numeric`: a byte with the scale, then the number in as few bytes as possible, big endian.
    Binary,
}

impl DecimalForm {
    /// Appends the encoded strings; `None` if one is no such number, or has too many digits.
    pub(in crate::codec) fn put(
        self,
        strings: &Strings<'_>,
        effort: Effort,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let parsed = strings.iter().flatten().map(|string| match self {
            Self::Text => parse_text(string),
            Self::Binary => parse_binary(string),
        });
        let (mut numbers, scales): (Vec<i64>, Vec<i64>) = parsed.collect::<Option<_>>()?;
        let greatest = *scales.iter().max().filter(|scale| **scale <= SCALE_MAX as i64)?;
        for (number, scale) in numbers.iter_mut().zip(&scales) {
            *number = number.checked_mul(10_i64.pow((greatest - scale) as u32))?;
        }
        out.push(greatest as u8);
        [scales, numbers]
            .into_iter()
            .try_for_each(|own| put_block(out, &Int64Array::from(own), effort, 0).ok())
    }

    #[expect(clippy::indexing_slicing, reason = "both blocks have a value for each string")]
    pub(in crate::codec) fn decode(
        self,
        reader: &mut Reader<'_>,
        rows: &WantedRows,
    ) -> Result<Decoded, CodecError> {
        let greatest = reader.u8()?;
        let mut integers = || {
            let block = NestedBlock::read(reader, rows.stored(), 0)?;
            Ok(block
                .decode(&DataType::Int64, 0, &rows.selected)?
                .as_primitive::<Int64Type>()
                .values()
                .clone())
        };
        let (scales, numbers) = (integers()?, integers()?);
        if scales.iter().fold(greatest.into(), |all, scale| scale.cast_unsigned().max(all))
            > SCALE_MAX as u64
        {
            return Err(CodecError::Wrong("a scale is out of range"));
        }
        let number = |at: usize| (scales[at]..greatest.into()).fold(numbers[at], |own, _| own / 10);
        match self {
            Self::Text => rows.restore(|at, out| write_text(number(at), scales[at], out)),
            Self::Binary => rows.restore(|at, out| {
                let (number, length) = (number(at), binary_length(number(at)));
                let bytes = u128::from((number << (64 - 8 * length)).cast_unsigned().swap_bytes());
                append_short(out, &(bytes << 8 | scales[at] as u128).to_le_bytes(), 0..length + 1);
            }),
        }
    }
}

fn parse_text(text: &[u8]) -> Option<(i64, i64)> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (whole, rest) =
        unsigned.split_at(unsigned.iter().take_while(|own| own.is_ascii_digit()).count());
    let fraction = match (whole, rest) {
        ([] | [b'0', _, ..], _) | (_, [_]) => return None,
        (_, []) => rest,
        _ => rest.strip_prefix(b".")?,
    };
    let number = whole.iter().chain(fraction).try_fold(0_i64, |number, digit| {
        number.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into())
    })?;
    let is_negative = unsigned.len() < text.len();
    (number > 0 || !is_negative)
        .then_some((if is_negative { -number } else { number }, fraction.len() as i64))
}

#[inline]
fn write_text(number: i64, scale: i64, out: &mut Vec<u8>) {
    if number < 0 {
        out.push(b'-');
    }
    let start = out.len();
    let (mut rest, mut digits) = (number.unsigned_abs(), 0);
    while rest > 0 || digits <= scale {
        out.push(b'0' + (rest % 10) as u8);
        rest /= 10;
        digits += 1;
        if digits == scale {
            out.push(b'.');
        }
    }
    out.split_at_mut(start).1.reverse();
}

fn parse_binary(bytes: &[u8]) -> Option<(i64, i64)> {
    let [scale, first, rest @ ..] = bytes else { return None };
    let number =
        rest.iter().fold(first.cast_signed().into(), |own: i64, byte| own << 8 | i64::from(*byte));
    (binary_length(number) == rest.len() + 1).then_some((number, (*scale).into()))
}

/// Returns the number of bytes for a number and its sign.
#[inline]
fn binary_length(number: i64) -> usize {
    (i64::BITS - (number ^ number >> 63).leading_zeros()) as usize / 8 + 1
}
