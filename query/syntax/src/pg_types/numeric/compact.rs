//! Short binary form of numerics, in which chunk stores keep them.
//!
//! ```text
//! u8 display scale, at most 127 | unscaled number, big endian, without bytes that only repeat its sign
//! u8 128                        | PostgreSQL's binary form: numbers that need more room, NaN and infinities
//! ```

use super::{Numeric, NumericKind, decimal::Decimal, wide_integer::WideInteger};
use crate::Error;

/// First byte before PostgreSQL's binary form.
const WIRE: u8 = 128;

impl Numeric {
    /// Appends the short form.
    pub fn write_compact(&self, out: &mut Vec<u8>) {
        if let NumericKind::Finite(Decimal { unscaled: WideInteger::Small(unscaled), scale }) =
            &self.0
            && let Ok(scale) = u8::try_from(*scale)
            && scale < WIRE
        {
            out.push(scale);
            let signs = unscaled.leading_zeros().max(unscaled.leading_ones());
            // One bit of the sign stays.
            let repeated = (signs - 1) / u8::BITS;
            out.extend(unscaled.to_be_bytes().iter().skip(repeated as usize));
        } else {
            out.push(WIRE);
            self.write_wire(out);
        }
    }

    /// Reads the short form.
    pub fn from_compact(bytes: &[u8]) -> Result<Self, Error> {
        let damaged = || Error::of("XX001", "a stored numeric is damaged");
        let (scale, digits) = bytes.split_first().ok_or_else(damaged)?;
        if *scale == WIRE {
            return Self::from_wire(digits);
        }
        let negative = digits.first().ok_or_else(damaged)? & 0x80 != 0;
        let mut number = if negative { [0xff; size_of::<i128>()] } else { [0; size_of::<i128>()] };
        let start = number.len().checked_sub(digits.len()).ok_or_else(damaged)?;
        number.iter_mut().skip(start).zip(digits).for_each(|(byte, digit)| *byte = *digit);
        let unscaled = WideInteger::Small(i128::from_be_bytes(number));
        Ok(Self(NumericKind::Finite(Decimal { unscaled, scale: (*scale).into() })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_scale() {
        for (text, bytes) in [
            ("0", 2),
            ("-1", 2),
            ("127", 2),
            ("128", 3),
            ("-128", 2),
            ("0.00", 2),
            ("123.45", 3),
            ("-99999.9999", 5),
            ("1e-12", 2),
            ("170141183460469231731687303715884105727", 17),
            ("-170141183460469231731687303715884105728", 17),
            ("170141183460469231731687303715884105728", 29),
            ("1e-128", 11),
            ("NaN", 9),
            ("-Infinity", 9),
        ] {
            let value = Numeric::parse(text).expect("it is one");
            let mut compact = Vec::new();
            value.write_compact(&mut compact);
            let again = Numeric::from_compact(&compact).expect("it was written");
            assert_eq!((again.to_wire(), compact.len()), (value.to_wire(), bytes), "{text}");
        }
        for damaged in [&[][..], &[2], &[2; 18], &[WIRE, 1]] {
            assert!(Numeric::from_compact(damaged).is_err());
        }
    }
}
