//! Restricts a scan to the rows that were committed after a given commit, which may differ between ranges of time.
//!
//! The zone maps of commits and of time decide most segments and blocks without decoding them. The test is no part of the
//! predicate, because the filter cache shares its findings for a predicate with all other scans.

use arrow::{
    array::{Array, AsArray as _},
    buffer::{BooleanBuffer, ScalarBuffer},
    compute::cast,
    datatypes::{DataType, Int64Type},
};
use hypertide_proto::{
    ids::Csn,
    predicate::{Value, Zone},
    time::{DAY_MICROS, TimeRange},
};
use serde::{Deserialize, Serialize};

use super::Scan;
use crate::{Error, segment::Segment};

/// The rows of a time range that were committed after a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsSince {
    /// Range of the time dimension, in the unit of its slices.
    pub time: TimeRange,
    /// The last commit whose rows are left out; 0 for all rows. Pending rows of the reader are later than every commit.
    pub after: Csn,
}

/// The test of a scan for the commits of rows.
#[derive(Debug)]
pub(super) struct SinceFilter {
    /// Name of the time column.
    pub(super) column: String,
    /// Sorted and disjoint.
    ranges: Vec<RowsSince>,
}

/// The rows of a segment or block that pass a [`SinceFilter`], as far as zone maps tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PassingShare {
    None,
    Unknown,
    All,
}

impl Scan {
    /// Limits the scan to these rows; the ranges must be disjoint. Rows whose time is in no range are left out. Call this before
    /// [`Scan::answer`] and before taking the first batch.
    pub fn since(mut self, time_column: &str, mut ranges: Vec<RowsSince>) -> Result<Self, Error> {
        ranges.sort_unstable_by_key(|range| range.time);
        if ranges.array_windows().any(|[one, next]| one.time.overlaps(&next.time)) {
            return Err(Error::Invalid("the time ranges of a scan overlap".to_owned()));
        }
        let oldest = ranges.iter().map(|range| range.after).min();
        let recent = self.recent.filter(|(csn, _)| oldest.is_some_and(|oldest| *csn > oldest));
        self.recent = recent.collect::<Vec<_>>().into_iter();
        self.blocks.since = Some(SinceFilter { column: time_column.to_owned(), ranges }.into());
        Ok(self)
    }
}

impl SinceFilter {
    /// Judges a block by its zone maps, or without `block` the whole segment.
    pub(super) fn share_of(&self, segment: &Segment, block: Option<usize>) -> PassingShare {
        let commits = block.and_then(|block| segment.block_csn_range(block));
        let (oldest, newest) = commits.unwrap_or_else(|| segment.csn_range());
        let (first, last) = self.time_bounds(segment, block).unwrap_or((i64::MIN, i64::MAX));
        let touched = || self.ranges_from(first).take_while(|range| range.time.start() <= last);
        if touched().all(|range| range.after >= newest) {
            return PassingShare::None;
        }
        let has_all = |range: &RowsSince| {
            range.after < oldest && range.time.contains(first) && range.time.contains(last)
        };
        if touched().any(has_all) { PassingShare::All } else { PassingShare::Unknown }
    }

    /// Returns one bit for each row, set if it passes.
    pub(super) fn passing(
        &self,
        times: &dyn Array,
        commits: impl Iterator<Item = Csn>,
    ) -> Result<BooleanBuffer, Error> {
        let points = points_of(times).ok_or_else(|| self.no_time())?;
        // The commit to exceed is the same for all points of `known`, where the next row usually lies too.
        let mut known = 0..0;
        let mut after = None;
        let mut rows = points.iter().zip(commits);
        Ok(BooleanBuffer::collect_bool(points.len(), |_| {
            let (&point, commit) = rows.next().expect("each row has a commit");
            if !known.contains(&point) {
                (known, after) = match self.ranges_from(point).next() {
                    Some(RowsSince { time, after }) if time.contains(point) => {
                        (time.start()..time.end(), Some(*after))
                    }
                    later => (point..later.map_or(i64::MAX, |range| range.time.start()), None),
                };
            }
            after.is_some_and(|after| commit > after)
        }))
    }

    /// Returns the error for a row without a time.
    pub(super) fn no_time(&self) -> Error {
        Error::Invalid(format!("column \"{}\" does not have a time for every row", self.column))
    }

    /// Returns the range that contains a point, if there is one, and all later ranges.
    fn ranges_from(&self, point: i64) -> impl Iterator<Item = &RowsSince> {
        let is_before =
            |range: &RowsSince| range.time.start() < point && !range.time.contains(point);
        self.ranges.split_at(self.ranges.partition_point(is_before)).1.iter()
    }

    /// Returns the least and the greatest time of a block or segment; `None` if its zone map has none.
    fn time_bounds(&self, segment: &Segment, block: Option<usize>) -> Option<(i64, i64)> {
        let Zone { min, max, .. } = match block {
            Some(block) => segment.block_zone(block, &self.column)?,
            None => segment.zone(&self.column)?,
        };
        let (_, field) = segment.schema().column_with_name(&self.column)?;
        let point = |bound: &Value| match bound {
            Value::Int(value) => point_of(*value, field.data_type()),
            Value::Text(uuid) => point_of_uuid(uuid),
            _ => None,
        };
        Some((point(min?)?, point(max?)?))
    }
}

/// Converts a time column to the unit of slices; `None` if a row has no time.
fn points_of(times: &dyn Array) -> Option<ScalarBuffer<i64>> {
    if !times.data_type().is_primitive() {
        let uuids = cast(times, &DataType::Utf8).ok()?;
        return uuids.as_string::<i32>().iter().map(|uuid| point_of_uuid(uuid?)).collect();
    }
    let numbers = cast(times, &DataType::Int64).ok().filter(|numbers| numbers.null_count() == 0)?;
    let numbers = numbers.as_primitive::<Int64Type>().values();
    match times.data_type() {
        DataType::Date32 => numbers.iter().map(|days| days.checked_mul(DAY_MICROS)).collect(),
        _ => Some(numbers.clone()),
    }
}

/// Returns the time of a UUID of version 7, whose first twelve digits count milliseconds.
fn point_of_uuid(text: &str) -> Option<i64> {
    let digits = |places| i64::from_str_radix(text.get(places)?, 16).ok();
    Some(((digits(0..8)? << 16) | digits(9..13)?) * 1000)
}

/// Converts a value of the time column to the unit of slices.
fn point_of(value: i128, data_type: &DataType) -> Option<i64> {
    let unit = if matches!(data_type, DataType::Date32) { DAY_MICROS } else { 1 };
    i64::try_from(value).ok()?.checked_mul(unit)
}
