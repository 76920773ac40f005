//! Zones of the IANA database, with their changes of clocks as a table.
//!
//! Kernels need the offset at a moment and also its end: most rows of a batch are close in time, and then one comparison
//! replaces a search.

use std::{borrow::Cow, fmt, sync::OnceLock};

use jiff::{
    Timestamp,
    tz::{Offset, TimeZone},
};
use sha2::{Digest as _, Sha256};

use super::ZoneDatabase;
use crate::pg_types::calendar::{self, DAY_MICROS, SECOND_MICROS};

/// 1840-01-01, before the first change of clocks, in seconds since the Unix epoch.
const FIRST: i64 = -4_102_444_800;
/// 2100-01-01, the end of the database, in seconds and microseconds since the Unix epoch.
const LAST: i64 = 4_102_444_800;
const LAST_MICROS: i64 = LAST * SECOND_MICROS;
/// First of the last years of the database. After its end, they repeat as weekdays and leap days demand.
const CYCLE_START: i64 = 2072;
const CYCLE_YEARS: i64 = 28;

/// A time in which a zone has one offset, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetSpan {
    /// First moment.
    pub start: i64,
    /// First moment after it.
    pub end: i64,
    /// Microseconds east of UTC.
    pub offset: i64,
}

/// A year after the end of the database, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
struct LikeYear {
    start: i64,
    end: i64,
    /// Distance from the like year within the database.
    shift: i64,
}

/// An offset from UTC with its abbreviation.
#[derive(Debug, PartialEq, Eq)]
struct NamedOffset {
    micros: i64,
    abbreviation: String,
}

/// A zone of the IANA database.
pub struct NamedZone {
    name: String,
    /// Valid TZif data.
    tzif: Cow<'static, [u8]>,
    /// Start of each offset, in order. Computed when the zone is used for the first time.
    offsets: OnceLock<Vec<(i64, NamedOffset)>>,
    digest: OnceLock<String>,
}

impl PartialEq for NamedZone {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for NamedZone {}

impl fmt::Debug for NamedZone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl NamedZone {
    pub(super) fn new(name: &str, tzif: Cow<'static, [u8]>) -> Self {
        Self { name: name.to_owned(), tzif, offsets: OnceLock::new(), digest: OnceLock::new() }
    }

    /// Finds a zone by its name in upper or lower case.
    pub(super) fn find(name: &str) -> Option<&'static Self> {
        ZoneDatabase::get().find(name)
    }

    /// Returns the name with its usual letters.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn tzif(&self) -> &[u8] {
        &self.tzif
    }

    /// Returns a hash of the zone's rules, which does not depend on the layout of its file.
    pub fn digest(&self) -> &str {
        self.digest.get_or_init(|| {
            let mut hash = Sha256::new();
            for (start, offset) in self.offsets() {
                hash.update(start.to_be_bytes());
                hash.update(offset.micros.to_be_bytes());
                hash.update(&offset.abbreviation);
            }
            hex::encode(hash.finalize())
        })
    }

    fn offsets(&self) -> &[(i64, NamedOffset)] {
        self.offsets.get_or_init(|| {
            find_offsets(&TimeZone::tzif(&self.name, &self.tzif).expect("the data is valid"))
        })
    }

    /// Returns the offset at a moment and the time in which it is valid.
    pub(super) fn span_at(&self, instant: i64) -> OffsetSpan {
        let like = self.like_year(instant);
        let shift = like.map_or(0, |like| like.shift);
        let (position, start, offset) = self.find_offset(instant - shift);
        let end = match self.offsets().get(position + 1) {
            Some((end, _)) => *end,
            None if self.is_periodic() => LAST_MICROS,
            None => i64::MAX,
        };
        let span = OffsetSpan { start, end, offset: offset.micros };
        match like {
            None => span,
            Some(LikeYear { start, end, shift }) => OffsetSpan {
                start: span.start.saturating_add(shift).max(start),
                end: span.end.saturating_add(shift).min(end),
                ..span
            },
        }
    }

    fn find_offset(&self, instant: i64) -> (usize, i64, &NamedOffset) {
        let offsets = self.offsets();
        let after = offsets.partition_point(|(start, _)| *start <= instant);
        let position = after.saturating_sub(1);
        let (start, offset) =
            offsets.get(position).expect("the first offset starts at the least moment");
        (position, *start, offset)
    }

    /// Returns true if clocks still change at the end of the database.
    fn is_periodic(&self) -> bool {
        let last = self.offsets().last().map_or(i64::MIN, |(start, _)| *start);
        last > LAST_MICROS - 366 * DAY_MICROS
    }

    /// Finds a year within the database that is like the one of a moment after it; `None` if the table has the moment,
    /// or clocks do not change any more.
    fn like_year(&self, instant: i64) -> Option<LikeYear> {
        if instant < LAST_MICROS || !self.is_periodic() {
            return None;
        }
        let (year, ..) = calendar::from_days(instant.div_euclid(DAY_MICROS));
        let bounds = |year| (calendar::first_of_year(year), calendar::first_of_year(year + 1));
        let kind = |(start, end): (i64, i64)| (calendar::day_of_week(start), end - start);
        let own = bounds(year);
        let like = (CYCLE_START..CYCLE_START + CYCLE_YEARS)
            .map(bounds)
            .find(|like| kind(*like) == kind(own));
        let (like, _) = like.expect("28 years have all weekdays, with and without a leap day");
        Some(LikeYear {
            start: own.0.saturating_mul(DAY_MICROS),
            end: own.1.saturating_mul(DAY_MICROS),
            shift: (own.0 - like) * DAY_MICROS,
        })
    }

    /// Returns the abbreviation of the zone at a moment, such as `CEST`.
    pub(super) fn abbreviation_at(&self, instant: i64) -> String {
        let shift = self.like_year(instant).map_or(0, |like| like.shift);
        let (_, _, offset) = self.find_offset(instant - shift);
        offset.abbreviation.clone()
    }

    /// Returns the offset that an abbreviation last meant at a moment, or else next; `None` if the zone never used it.
    pub(super) fn offset_of(&self, abbreviation: &str, instant: i64) -> Option<i64> {
        let offsets = self.offsets();
        let (before, after) =
            offsets.split_at(offsets.partition_point(|(start, _)| *start <= instant));
        let meant =
            |entry: &&(i64, NamedOffset)| entry.1.abbreviation.eq_ignore_ascii_case(abbreviation);
        let found = before.iter().rev().find(meant).or_else(|| after.iter().find(meant));
        found.map(|(_, offset)| offset.micros)
    }
}

/// Lists all changes of a zone's offset or abbreviation.
fn find_offsets(zone: &TimeZone) -> Vec<(i64, NamedOffset)> {
    let named = |offset: Offset, abbreviation: &str| NamedOffset {
        micros: i64::from(offset.seconds()) * SECOND_MICROS,
        abbreviation: abbreviation.to_owned(),
    };
    let start = Timestamp::from_second(FIRST).expect("the year is in range");
    let first = zone.to_offset_info(start);
    let mut offsets = vec![(i64::MIN, named(first.offset(), first.abbreviation()))];
    for change in zone.following(start).take_while(|change| change.timestamp().as_second() < LAST) {
        let offset = named(change.offset(), change.abbreviation());
        offsets.push((change.timestamp().as_microsecond(), offset));
    }
    offsets.dedup_by(|later, earlier| later.1 == earlier.1);
    offsets
}
