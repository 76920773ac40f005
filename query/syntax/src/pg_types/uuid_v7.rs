//! UUIDs of version 7 (RFC 9562), which begin with a time. Their canonical texts sort by that time.
//!
//! ```text
//! milliseconds since the Unix epoch: 48 bits | version: 4 | 4096ths of a millisecond: 12 | variant: 2 | random: 62
//! ```

use uuid::{Builder, Uuid, Variant, Version};

use crate::Error;

/// Microseconds in a millisecond.
pub const MILLISECOND_MICROS: i64 = 1000;
/// First time that a UUID cannot hold, in microseconds.
const TIME_END: i64 = (1 << 48) * MILLISECOND_MICROS;
/// Number of parts into which a UUID divides a millisecond.
const FRACTIONS: i64 = 1 << 12;
/// Number of bits between the milliseconds and the second half.
const MILLISECONDS_SHIFT: u32 = 16;
const INVALID_PARAMETER_VALUE: &str = "22023";
const DATETIME_FIELD_OVERFLOW: &str = "22008";

/// The time in the first bits of a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UuidTime {
    /// Start of the millisecond, in microseconds since the Unix epoch.
    pub start: i64,
    /// Microseconds after it. Some generators put random bits or a counter here.
    pub micros: i64,
}

impl UuidTime {
    /// Returns the time of a UUID; `None` unless it has version 7.
    #[must_use]
    pub fn of_text(text: &str) -> Option<Self> {
        Uuid::try_parse(text).ok().filter(|id| version_of(*id) == Some(7)).map(Self::of_bits)
    }

    /// Returns the time of a UUID, and refuses one of another version.
    pub fn require_of(text: &str) -> Result<Self, Error> {
        Self::of_text(text).ok_or_else(|| {
            Error::of(INVALID_PARAMETER_VALUE, format_args!("{text} is not a version 7 UUID"))
        })
    }

    /// Reads the first bits of a UUID of any version as a time.
    #[must_use]
    pub fn of_bits(id: Uuid) -> Self {
        let (high, _) = id.as_u64_pair();
        let fraction = high.cast_signed() & (FRACTIONS - 1);
        // The fraction was rounded down, so the microsecond is the last one that begins within it.
        let micros = ((fraction + 1) * MILLISECOND_MICROS - 1) / FRACTIONS;
        Self { start: (high >> MILLISECONDS_SHIFT).cast_signed() * MILLISECOND_MICROS, micros }
    }
}

/// Returns the version of a UUID; `None` if its variant has none.
#[must_use]
pub fn version_of(id: Uuid) -> Option<usize> {
    (id.get_variant() == Variant::RFC4122).then(|| id.get_version_num())
}

/// Builds the UUID of a time in microseconds. With `random` 0, it is the least one of that time.
pub fn uuid_at(time: i64, random: u64) -> Result<Uuid, Error> {
    if !(0..TIME_END).contains(&time) {
        return Err(Error::of(
            DATETIME_FIELD_OVERFLOW,
            "timestamp out of range for a version 7 UUID",
        )
        .with_hint("Such a UUID holds times of the years 1970 to 10888."));
    }
    let fraction = time % MILLISECOND_MICROS * FRACTIONS / MILLISECOND_MICROS;
    let high = ((time / MILLISECOND_MICROS).cast_unsigned() << MILLISECONDS_SHIFT)
        | fraction.cast_unsigned();
    let builder = Builder::from_bytes(Uuid::from_u64_pair(high, random).into_bytes());
    Ok(builder.with_version(Version::SortRand).with_variant(Variant::RFC4122).into_uuid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_microsecond_is_kept_and_ordered() {
        let mut last = String::new();
        for time in (0..2500).chain(TIME_END - 2500..TIME_END) {
            assert!(last < uuid_at(time, 0).unwrap().to_string());
            last = uuid_at(time, u64::MAX).unwrap().to_string();
            let UuidTime { start, micros } = UuidTime::of_text(&last).unwrap();
            assert_eq!((start + micros, start % 1000), (time, 0));
        }
        assert!(uuid_at(-1, 0).is_err() && uuid_at(TIME_END, 0).is_err());
    }
}
