//! Fields of encoded summaries: LEB128 integers and little-endian floats.

use super::TimedValue;

/// Bytes of a summary that is being written.
pub struct FieldWriter(pub(super) Vec<u8>);

impl FieldWriter {
    pub(super) fn put_unsigned(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    /// Writes a number that is not negative.
    pub(super) fn put_count(&mut self, count: i64) {
        self.put_unsigned(count.cast_unsigned());
    }

    /// Writes a number in zigzag encoding.
    pub(super) fn put_signed(&mut self, number: i64) {
        self.put_unsigned(((number << 1) ^ (number >> 63)).cast_unsigned());
    }

    pub(super) fn put_flag(&mut self, flag: bool) {
        self.0.push(flag.into());
    }

    pub(super) fn put_float(&mut self, number: f64) {
        self.0.extend(number.to_le_bytes());
    }

    pub(super) fn put_point(&mut self, point: TimedValue) {
        self.put_signed(point.time);
        self.put_float(point.value);
    }
}

/// Unread bytes of a summary. Each method returns `None` if they do not begin with such a field.
pub struct FieldReader<'a>(pub(super) &'a [u8]);

impl FieldReader<'_> {
    pub(super) fn take_unsigned(&mut self) -> Option<u64> {
        let mut number = 0_u128;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = *self.0.split_off_first()?;
            number |= u128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return number.try_into().ok();
            }
        }
        None
    }

    pub(super) fn take_count(&mut self) -> Option<i64> {
        self.take_unsigned()?.try_into().ok()
    }

    pub(super) fn take_signed(&mut self) -> Option<i64> {
        let number = self.take_unsigned()?;
        Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    pub(super) fn take_flag(&mut self) -> Option<bool> {
        self.take_unsigned().filter(|flag| *flag <= 1).map(|flag| flag == 1)
    }

    pub(super) fn take_float(&mut self) -> Option<f64> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(f64::from_le_bytes(*bytes))
    }

    pub(super) fn take_point(&mut self) -> Option<TimedValue> {
        TimedValue::new(self.take_signed()?, self.take_float()?).ok()
    }
}
