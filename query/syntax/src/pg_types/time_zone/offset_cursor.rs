//! Offsets of a zone for many times, most of which are close to each other.

use super::{OffsetSpan, Zone};
use crate::pg_types::calendar::DAY_MICROS;

/// Converts between local time and UTC. Remembers the last offset and the time in which it is valid, so that most calls
/// need no search.
#[derive(Debug)]
pub struct OffsetCursor {
    zone: Zone,
    span: OffsetSpan,
}

impl OffsetCursor {
    /// Creates a cursor.
    pub fn new(zone: Zone) -> Self {
        Self { zone, span: OffsetSpan { start: i64::MAX, end: i64::MIN, offset: 0 } }
    }

    /// Returns the offset at a moment, in microseconds east of UTC.
    #[inline]
    pub fn offset_at(&mut self, instant: i64) -> i64 {
        self.span_at(instant).offset
    }

    /// Returns the offset at a moment and the time in which it is valid.
    #[inline]
    pub fn span_at(&mut self, instant: i64) -> OffsetSpan {
        if !(self.span.start..self.span.end).contains(&instant) {
            self.span = self.zone.span_at(instant);
        }
        self.span
    }

    /// Converts a moment to local time.
    pub fn to_local(&mut self, instant: i64) -> Option<i64> {
        instant.checked_add(self.offset_at(instant))
    }

    /// Returns the first moment with the same local time, which is earlier if clocks show that time twice.
    pub fn first_showing(&mut self, instant: i64) -> i64 {
        let span = self.span_at(instant);
        if instant.saturating_sub(span.start) > DAY_MICROS {
            return instant;
        }
        let before = self.zone.span_at(span.start.saturating_sub(1));
        let earlier = instant.saturating_sub(before.offset - span.offset);
        if earlier < span.start { earlier } else { instant }
    }

    /// Converts local time to UTC like [`Zone::to_utc`].
    pub fn to_utc(&mut self, local: i64) -> Option<i64> {
        let OffsetSpan { start, end, offset } = self.span;
        // Offsets are less than a day, so that no other one can apply this far from both ends.
        if start.saturating_add(DAY_MICROS) <= local && local < end.saturating_sub(DAY_MICROS) {
            return local.checked_sub(offset);
        }
        let instant = self.zone.to_utc(local)?;
        self.offset_at(instant);
        Some(instant)
    }
}
