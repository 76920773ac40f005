//! The ranges of time that a join needs of each series, and their collection from its first side.
//!
//! A join by ranges needs the rows within them. An ASOF join also needs the nearest row before each range; its ranges are single
//! moments until there are too many.

use std::iter::zip;

use arrow::array::ArrayRef;
use datafusion::{common::ScalarValue, error::Result};
use hypertide_proto::predicate::Value;
use serde::{Deserialize, Serialize};

use crate::{AsofDirection, SeriesIndex, as_integers, scalar::value_of};

/// Number of ranges above which neighbours are merged.
const RANGES_MAX: usize = 1 << 15;
/// Number of series above which a scan gets no ranges, and the same for the size of their keys in bytes.
const SERIES_MAX: usize = RANGES_MAX / 2;
const KEY_BYTES_MAX: usize = 1 << 20;

/// The ranges for a scan. Columns have the names of chunk stores.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SeriesRanges {
    pub(super) keys: Vec<String>,
    pub(super) time: String,
    pub(super) nearest: Option<NearestRows>,
    pub(super) series: Vec<RangedSeries>,
}

/// The rows that are needed before each range, beside those that tie with the last of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NearestRows {
    pub direction: AsofDirection,
    pub count: usize,
}

/// The key of a series, with the first and last [point](SeriesRanges::point) of each range. They ascend and do not overlap.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct RangedSeries {
    pub(super) key: Vec<Value>,
    pub(super) ranges: Vec<(i64, i64)>,
}

impl SeriesRanges {
    /// Converts a time to an axis on which the nearest row lies before its range, and back.
    pub(super) fn point(&self, time: i64) -> i64 {
        if self.looks_ahead() { !time } else { time }
    }

    pub(super) fn looks_ahead(&self) -> bool {
        self.nearest.is_some_and(|own| own.direction.looks_ahead)
    }
}

/// Collects ranges in bounded memory.
pub(super) struct RangeCollector {
    found: SeriesRanges,
    index: SeriesIndex,
    count: usize,
    key_bytes: usize,
}

impl RangeCollector {
    pub(super) fn new(blank: SeriesRanges) -> Self {
        Self { found: blank, index: SeriesIndex::default(), count: 0, key_bytes: 0 }
    }

    /// Adds rows that consist of keys, a first and a last time. Returns false if the scan has to read all rows.
    pub(super) fn add(&mut self, columns: &[ArrayRef]) -> Result<bool> {
        let (keys, [first, last]) = columns.split_last_chunk().expect("a range has two ends");
        let numbers = self.index.insert(keys, first.len())?;
        let gap = i64::from(self.found.nearest.is_some_and(|own| own.direction.is_strict));
        for (row, (number, ends)) in
            zip(numbers, zip(&as_integers(first)?, &as_integers(last)?)).enumerate()
        {
            let Some(number) = number else { continue };
            if number as usize == self.found.series.len() && !self.add_series(keys, row)? {
                return Ok(false);
            }
            if let (Some(first), Some(last)) = ends
                && first <= last
            {
                let range = [first, last].map(|time| self.found.point(time).saturating_sub(gap));
                self.found
                    .series
                    .get_mut(number as usize)
                    .expect("it was added")
                    .ranges
                    .push(range.into());
                self.count += 1;
            }
        }
        if self.count > 2 * RANGES_MAX {
            self.merge_ranges();
        }
        Ok(true)
    }

    fn add_series(&mut self, keys: &[ArrayRef], row: usize) -> Result<bool> {
        let key = keys
            .iter()
            .map(|key| ScalarValue::try_from_array(key, row))
            .collect::<Result<Vec<_>>>()?;
        self.key_bytes +=
            key.iter().map(|part| part.size() - size_of::<ScalarValue>()).sum::<usize>();
        let Some(key) = key.iter().map(value_of).collect() else { return Ok(false) };
        self.found.series.push(RangedSeries { key, ranges: Vec::new() });
        Ok(self.found.series.len() <= SERIES_MAX && self.key_bytes <= KEY_BYTES_MAX)
    }

    /// Merges the ranges that overlap, and then those with the smallest gaps until they are few enough.
    fn merge_ranges(&mut self) {
        self.found.series.iter_mut().for_each(|own| own.ranges.sort_unstable());
        self.close_gaps(0);
        if let Some(surplus) = self.count.checked_sub(RANGES_MAX + 1) {
            let pairs = self
                .found
                .series
                .iter()
                .flat_map(|own| zip(&own.ranges, own.ranges.iter().skip(1)));
            let mut gaps: Vec<u64> = pairs.map(|(one, next)| next.0.abs_diff(one.1)).collect();
            self.close_gaps(*gaps.select_nth_unstable(surplus).1);
        }
    }

    fn close_gaps(&mut self, gap_max: u64) {
        for RangedSeries { ranges, .. } in &mut self.found.series {
            ranges.dedup_by(|next, kept| {
                let is_near = next.0 <= kept.1.saturating_add_unsigned(gap_max);
                if is_near {
                    kept.1 = kept.1.max(next.1);
                }
                is_near
            });
            ranges.shrink_to(2 * ranges.len());
        }
        self.count = self.found.series.iter().map(|own| own.ranges.len()).sum();
    }

    pub(super) fn finish(mut self) -> SeriesRanges {
        self.merge_ranges();
        self.found
    }
}
