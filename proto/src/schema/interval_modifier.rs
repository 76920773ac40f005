//! The modifier of the type `interval`: its fields and its precision.

/// Names of the fields of an interval, with their bits in the modifier.
const INTERVAL_FIELDS: [(&str, i32); 6] = [
    ("year", 1 << 2),
    ("month", 1 << 1),
    ("day", 1 << 3),
    ("hour", 1 << 10),
    ("minute", 1 << 11),
    ("second", 1 << 12),
];
/// Number of bits for the precision in the modifier of an interval; the fields follow.
pub const INTERVAL_PRECISION_BITS: u32 = 16;
/// Precision of an interval without a declared one.
pub const INTERVAL_FULL_PRECISION: i32 = 0xffff;
/// Fields of an interval without declared ones.
pub const INTERVAL_FULL_RANGE: i32 = 0x7fff;

/// Returns the bits for `YEAR` or `DAY TO SECOND` in the modifier of an interval.
#[must_use]
pub fn interval_range(fields: &str) -> i32 {
    let ends: Vec<&str> = fields.split(" TO ").collect();
    let is_end = |name: &str| ends.iter().any(|end| end.eq_ignore_ascii_case(name));
    let from_first = INTERVAL_FIELDS.iter().skip_while(|(name, _)| !is_end(name));
    let mut left = ends.len();
    let until_last = from_first.take_while(|(name, _)| {
        let inside = left > 0;
        left -= usize::from(is_end(name));
        inside
    });
    until_last.map(|(_, bit)| bit).sum()
}

/// Returns ` day to second(3)` for the modifier of an interval.
#[must_use]
pub fn interval_fields(modifier: i32) -> String {
    let range = (modifier >> INTERVAL_PRECISION_BITS) & INTERVAL_FULL_RANGE;
    let precision = modifier & INTERVAL_FULL_PRECISION;
    let mut text = String::new();
    if range != INTERVAL_FULL_RANGE {
        let mut fields = INTERVAL_FIELDS.iter().filter(|(_, bit)| range & bit != 0);
        if let Some((first, _)) = fields.next() {
            text = format!(" {first}");
        }
        if let Some((last, _)) = fields.next_back() {
            text = format!("{text} to {last}");
        }
    }
    if precision != INTERVAL_FULL_PRECISION {
        text = format!("{text}({precision})");
    }
    text
}

/// Returns the modifier for a text as [`interval_fields`] writes it.
pub(super) fn parse_fields(text: &str) -> Option<i32> {
    let (fields, precision) = match text.split_once('(') {
        Some((fields, rest)) => (
            fields,
            rest.strip_suffix(')')?.parse::<u8>().ok().filter(|digits| *digits <= 6)?.into(),
        ),
        None => (text, INTERVAL_FULL_PRECISION),
    };
    let range = match fields.trim() {
        "" => INTERVAL_FULL_RANGE,
        fields => interval_range(&fields.to_uppercase()),
    };
    let modifier = (range << INTERVAL_PRECISION_BITS) | precision;
    (!text.is_empty() && interval_fields(modifier) == text).then_some(modifier)
}
