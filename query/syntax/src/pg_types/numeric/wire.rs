//! Binary forms of numerics: PostgreSQL's, which clients and Arrow arrays use, and sortable keys.
//!
//! ```text
//! u16 number of digits | i16 weight of the first digit | u16 sign | u16 display scale | u16 digits to base 10000 ...
//! ```
//!
//! The value is the sum of `digit * 10000^weight`, where the weight falls by one from digit to digit. Zeros at both
//! ends are left out, so that each value with its scale has one form.

use super::{
    Numeric, NumericKind, SCALE_MAX,
    decimal::Decimal,
    wide_integer::{Rounding, WideInteger},
};
use crate::Error;

/// Decimal digits of one digit to base 10000.
pub(super) const GROUP_DIGITS: u32 = 4;
pub(super) const GROUP: u16 = 10_000;
/// Four digits to base 10000, the most that are taken from a 128-bit number at a time.
pub(super) const CHUNK: u128 = 10_u128.pow(16);
/// Number of digits to base 10000 of any 128-bit number, if the last one may hold fewer than four decimal digits.
const SMALL_GROUPS: usize = 13;
/// Number of digits to base 10000 that always fit 128 bits.
const SMALL_GROUPS_READ: usize = 9;

/// Values of the sign field.
pub(super) const POSITIVE: u16 = 0x0000;
pub(super) const NEGATIVE: u16 = 0x4000;
const NAN: u16 = 0xc000;
const INFINITY: u16 = 0xd000;
const NEGATIVE_INFINITY: u16 = 0xf000;

/// First bytes of keys, in the order of values.
const KEY_NEGATIVE_INFINITY: u8 = 0;
pub(super) const KEY_NEGATIVE: u8 = 1;
pub(super) const KEY_ZERO: u8 = 2;
pub(super) const KEY_POSITIVE: u8 = 3;
const KEY_INFINITY: u8 = 4;
const KEY_NAN: u8 = 5;

impl Numeric {
    /// Reads PostgreSQL's binary form. Digits beyond the display scale are cut.
    pub fn from_wire(bytes: &[u8]) -> Result<Self, Error> {
        let (words, rest) = bytes.as_chunks::<2>();
        let mut words = words.iter().map(|word| u16::from_be_bytes(*word));
        let mut header = || words.next().ok_or_else(|| malformed("length"));
        let count = header()?;
        let weight = header()?.cast_signed();
        let sign = header()?;
        let scale = header()?;
        if !rest.is_empty() || words.len() != usize::from(count) {
            return Err(malformed("length"));
        }
        if u32::from(scale) > SCALE_MAX {
            return Err(malformed("scale"));
        }
        let negative = match sign {
            POSITIVE => false,
            NEGATIVE => true,
            NAN => return Ok(Self::NAN),
            INFINITY => return Ok(Self::INFINITY),
            NEGATIVE_INFINITY => return Ok(Self::NEGATIVE_INFINITY),
            _ => return Err(malformed("sign")),
        };
        if words.clone().any(|digit| digit >= GROUP) {
            return Err(malformed("digit"));
        }
        let digits = read_groups(words);
        // Decimal places of the last digit to base 10000.
        let places = (i32::from(count) - 1 - i32::from(weight)) * GROUP_DIGITS.cast_signed();
        let scale = i32::from(scale);
        let unscaled = match u32::try_from(scale - places) {
            Ok(zeros) => digits.append_zeros(zeros),
            Err(_) => digits.drop_digits((places - scale).unsigned_abs(), Rounding::Truncate),
        };
        let unscaled = if negative { unscaled.neg() } else { unscaled };
        Self::finite(Decimal { unscaled, scale: scale.unsigned_abs() })
    }

    /// Returns PostgreSQL's binary form.
    #[must_use]
    pub fn to_wire(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(16);
        self.write_wire(&mut out);
        out
    }

    /// Appends PostgreSQL's binary form.
    pub fn write_wire(&self, out: &mut Vec<u8>) {
        let mut write = |words: &[u16]| {
            out.extend(words.iter().flat_map(|word| word.to_be_bytes()));
        };
        match &self.0 {
            NumericKind::Finite(value) => value.with_groups(|weight, digits| {
                let sign = if value.unscaled.is_negative() { NEGATIVE } else { POSITIVE };
                // A value in range has fewer than 2^16 digits and a weight of 16 bits.
                write(&[digits.len() as u16, weight as u16, sign, value.scale as u16]);
                write(digits);
            }),
            NumericKind::NaN => write(&[0, 0, NAN, 0]),
            NumericKind::Infinity => write(&[0, 0, INFINITY, 0]),
            NumericKind::NegativeInfinity => write(&[0, 0, NEGATIVE_INFINITY, 0]),
        }
    }

    /// Returns bytes that are equal for equal values, and whose order is that of the values. The scale has no
    /// influence.
    ///
    /// The first byte tells the kind of value. Weight and digits follow, with all bits inverted in negative numbers.
    /// Each digit is raised by one, so that the 0 after the last one sorts before any further digit.
    #[must_use]
    pub fn key(&self) -> Vec<u8> {
        let value = match &self.0 {
            NumericKind::NegativeInfinity => return vec![KEY_NEGATIVE_INFINITY],
            NumericKind::Infinity => return vec![KEY_INFINITY],
            NumericKind::NaN => return vec![KEY_NAN],
            NumericKind::Finite(value) if value.unscaled.is_zero() => return vec![KEY_ZERO],
            NumericKind::Finite(value) => value,
        };
        let (kind, mask) = match value.unscaled.is_negative() {
            true => (KEY_NEGATIVE, u16::MAX),
            false => (KEY_POSITIVE, 0),
        };
        value.with_groups(|weight, digits| {
            // Moves the weight from the range of i16 to that of u16.
            let weight = (weight - i32::from(i16::MIN)) as u16;
            let raised = digits.iter().map(|digit| digit + 1);
            let words = std::iter::once(weight).chain(raised).chain([0]);
            let mut key = vec![kind];
            key.extend(words.flat_map(|word| (word ^ mask).to_be_bytes()));
            key
        })
    }

    /// Returns the value of a [`Self::key`], without zeros at its end.
    #[must_use]
    pub fn from_key(key: &[u8]) -> Option<Self> {
        let (kind, rest) = key.split_first()?;
        let (sign, mask) = match *kind {
            KEY_NEGATIVE_INFINITY => return Some(Self::NEGATIVE_INFINITY),
            KEY_ZERO => return Some(Self::ZERO),
            KEY_INFINITY => return Some(Self::INFINITY),
            KEY_NAN => return Some(Self::NAN),
            KEY_NEGATIVE => (NEGATIVE, u16::MAX),
            _ => (POSITIVE, 0),
        };
        let mut words = rest.as_chunks::<2>().0.iter().map(|word| u16::from_be_bytes(*word) ^ mask);
        let weight = i32::from(words.next()?) + i32::from(i16::MIN);
        let digits: Vec<u16> = words.map_while(|raised: u16| raised.checked_sub(1)).collect();
        let count = u16::try_from(digits.len()).ok()?;
        let groups = u32::try_from(i32::from(count) - 1 - weight).unwrap_or(0);
        let header = [count, weight as u16, sign, (groups * GROUP_DIGITS).min(SCALE_MAX) as u16];
        let wire: Vec<u8> = header.into_iter().chain(digits).flat_map(u16::to_be_bytes).collect();
        Self::from_wire(&wire).ok()?.trim_scale().ok()
    }
}

impl Decimal {
    /// Passes the weight of the first digit to base 10000, and the digits without zeros at both ends, to a function.
    pub(super) fn with_groups<R>(&self, read: impl FnOnce(i32, &[u16]) -> R) -> R {
        // Digits to base 10000 do not cross the decimal point, so the last one may have to be filled up.
        let missing = (GROUP_DIGITS - self.scale % GROUP_DIGITS) % GROUP_DIGITS;
        let last_weight = -(self.scale.div_ceil(GROUP_DIGITS).cast_signed());
        match &self.unscaled {
            WideInteger::Small(value) => {
                let groups = small_groups(value.unsigned_abs(), missing);
                read_stripped(&groups, last_weight, read)
            }
            WideInteger::Large(_) => {
                let zeros = missing as usize;
                let digits = format!("{}{:0<zeros$}", self.unscaled.digits(), "");
                let value = |group: &[u8]| {
                    group.iter().fold(0, |value, digit| value * 10 + u16::from(digit - b'0'))
                };
                let groups = digits.as_bytes().rchunks(GROUP_DIGITS as usize).rev().map(value);
                read_stripped(&groups.collect::<Vec<_>>(), last_weight, read)
            }
        }
    }
}

/// Returns the digits to base 10000 of `value * 10^zeros`, where `zeros` is less than 4.
fn small_groups(value: u128, zeros: u32) -> [u16; SMALL_GROUPS] {
    let mut groups = [0; SMALL_GROUPS];
    let mut slots = groups.iter_mut().rev();
    let mut rest = value;
    if zeros > 0 {
        // The product might not fit 128 bits, so the last digit is taken off first.
        let own = 10_u128.pow(GROUP_DIGITS - zeros);
        let last = (rest % own) as u16 * 10_u16.pow(zeros);
        rest /= own;
        slots.next().into_iter().for_each(|slot| *slot = last);
    }
    while rest > 0 {
        let mut chunk = (rest % CHUNK) as u64;
        rest /= CHUNK;
        for slot in slots.by_ref().take(GROUP_DIGITS as usize) {
            *slot = (chunk % u64::from(GROUP)) as u16;
            chunk /= u64::from(GROUP);
        }
    }
    groups
}

/// Removes zeros at both ends, and passes the weight of the first digit and the digits on. Zero has no digits.
fn read_stripped<R>(groups: &[u16], last_weight: i32, read: impl FnOnce(i32, &[u16]) -> R) -> R {
    let mut digits = groups;
    while let [0, rest @ ..] = digits {
        digits = rest;
    }
    if digits.is_empty() {
        return read(0, digits);
    }
    let weight = last_weight + digits.len() as i32 - 1;
    while let [rest @ .., 0] = digits {
        digits = rest;
    }
    read(weight, digits)
}

/// Returns the number with these digits to base 10000.
fn read_groups(groups: impl ExactSizeIterator<Item = u16>) -> WideInteger {
    if groups.len() <= SMALL_GROUPS_READ {
        let add = |value, digit| value * i128::from(GROUP) + i128::from(digit);
        return WideInteger::Small(groups.fold(0, add));
    }
    let digits: String = groups.map(|digit| format!("{digit:04}")).collect();
    super::text::parse_digits(&digits, "")
}

fn malformed(part: &str) -> Error {
    Error::of("22P03", format_args!("invalid {part} in external \"numeric\" value"))
}
