//! Selects the rows of a scan by [`SeriesRanges`], and tells which of its other rows may still be needed.
//!
//! ```text
//!              slot 0                  slot 1
//! ··········· x ··· [=======] ········ x ····· [=====] ··········>  points of one series
//!             nearest   range          nearest   range
//! ```
//!
//! If a slot has too few rows before its range, the others are among those of the slots before.

use std::{iter::zip, sync::Arc};

use arrow::{
    array::{
        Array as _, ArrayRef, BooleanArray, BooleanBufferBuilder, RecordBatch, new_empty_array,
    },
    buffer::BooleanBuffer,
};
use datafusion::{common::ScalarValue, error::Result};
use hypertide_proto::predicate::{Term, Test, Value};

use super::{ScanSpec, series_ranges::SeriesRanges};
use crate::{SeriesIndex, as_integers, scalar::scalar_of};

/// Number of series up to which a term lists them.
const LISTED_SERIES_MAX: usize = 256;

/// The state of one partition of a scan.
#[derive(Debug)]
pub(super) struct RangeSelector {
    pub(super) ranges: Arc<SeriesRanges>,
    /// Positions of the columns in the scan.
    keys: Vec<usize>,
    time: usize,
    index: SeriesIndex,
    /// By the numbers of the index, each with the first part of its key.
    series: Vec<(Option<Value>, Vec<RangeSlot>)>,
}

#[derive(Debug)]
struct RangeSlot {
    /// Earlier points are of no use.
    needed_from: i64,
    first: i64,
    last: i64,
    /// The points of the nearest rows so far, the greatest first.
    nearest: Vec<i64>,
}

impl RangeSlot {
    /// Notes a row that is not before `needed_from`.
    fn offer(&mut self, point: i64, count: usize) {
        if count == 1 {
            self.needed_from = point;
            return;
        }
        self.nearest.truncate(count.saturating_sub(1));
        self.nearest.insert(self.nearest.partition_point(|own| *own >= point), point);
        if let Some(last) = self.nearest.last().filter(|_| self.nearest.len() == count) {
            self.needed_from = *last;
        }
    }
}

impl RangeSelector {
    /// Creates the state for a scan with the column names of chunk stores; `None` if it does not output the columns as they are.
    pub(super) fn new(ranges: &Arc<SeriesRanges>, spec: &ScanSpec) -> Result<Option<Self>> {
        let find = |name: &String| {
            let found =
                spec.columns.iter().enumerate().find(|(at, own)| {
                    own.name == *name && !spec.ids.contains(at) && !spec.rows_only
                });
            found.map(|(at, own)| (at, own.column_type.to_arrow()))
        };
        let keys: Option<(Vec<_>, Vec<_>)> = ranges.keys.iter().map(find).collect();
        let (Some((keys, types)), Some((time, _))) = (keys, find(&ranges.time)) else {
            return Ok(None);
        };
        let mut columns = vec![Vec::new(); keys.len()];
        let mut series = Vec::new();
        for own in &ranges.series {
            // The join may compare wider integers than the column can hold.
            let key: Option<Vec<_>> =
                zip(&own.key, &types).map(|(value, own)| scalar_of(value, own)).collect();
            let Some(key) = key else { continue };
            zip(&mut columns, key).for_each(|(column, value)| column.push(value));
            let starts = [i64::MIN]
                .into_iter()
                .chain(own.ranges.iter().map(|(_, last)| last.saturating_add(1)));
            let slots = zip(starts, &own.ranges).map(|(start, &(first, last))| RangeSlot {
                needed_from: if ranges.nearest.is_some() { start } else { first },
                first,
                last,
                nearest: Vec::new(),
            });
            series.push((own.key.first().cloned(), slots.collect()));
        }
        let columns = zip(columns, &types).map(|(values, own)| match values.is_empty() {
            true => Ok(new_empty_array(own)),
            false => ScalarValue::iter_to_array(values),
        });
        let mut index = SeriesIndex::default();
        index.insert(&columns.collect::<Result<Vec<_>>>()?, series.len())?;
        Ok(Some(Self { ranges: Arc::clone(ranges), keys, time, index, series }))
    }

    /// Returns conditions for the rows between two times that may still be needed; `None` if there are none.
    pub(super) fn needed_terms(&self, times: [i64; 2]) -> Option<Vec<Term>> {
        let ascending = |ends: [i64; 2]| {
            let [a, b] = ends.map(|end| self.ranges.point(end));
            [a.min(b), a.max(b)]
        };
        let [from, to] = ascending(times);
        let mut needed: Option<[i64; 2]> = None;
        let mut keys = Vec::new();
        for (key, slots) in &self.series {
            let mut open =
                slots.iter().filter(|slot| slot.needed_from.max(from) <= slot.last.min(to));
            let Some(first) = open.next() else { continue };
            let own = [first.needed_from, open.next_back().unwrap_or(first).last];
            needed = Some(
                needed.map_or(own, |[least, greatest]| [least.min(own[0]), greatest.max(own[1])]),
            );
            keys.extend(key);
        }
        let [least, greatest] = ascending(needed?).map(|time| Value::Int(time.into()));
        let bounds = [Test::GtEq(least), Test::LtEq(greatest)]
            .map(|test| Term { column: self.ranges.time.clone(), test });
        let listed = self.ranges.keys.first().filter(|_| keys.len() <= LISTED_SERIES_MAX);
        let listed = listed.map(|column| Term {
            column: column.clone(),
            test: Test::In(keys.into_iter().cloned().collect()),
        });
        Some(bounds.into_iter().chain(listed).collect())
    }

    /// Returns the rows within the ranges, and the nearest so far. Only rows that are true in `eligible` can be the nearest.
    #[expect(clippy::indexing_slicing, reason = "series and slots are found by this state")]
    pub(super) fn select(
        &mut self,
        rows: &RecordBatch,
        eligible: Option<&BooleanArray>,
    ) -> Result<BooleanBuffer> {
        let keys: Vec<ArrayRef> = self.keys.iter().map(|at| Arc::clone(rows.column(*at))).collect();
        let numbers = self.index.find(&keys, rows.num_rows())?;
        let mut kept = BooleanBufferBuilder::new(rows.num_rows());
        kept.append_n(rows.num_rows(), false);
        let mut offered = Vec::new();
        // The series and the points of the slot of the row before, which mostly has this row too.
        let (mut current, mut at) = ((u32::MAX, 0, 0), 0);
        for (row, pair) in zip(numbers, &as_integers(rows.column(self.time))?).enumerate() {
            let (Some(number), Some(time)) = pair else { continue };
            let point = self.ranges.point(time);
            let slots = &mut self.series[number as usize].1;
            if current.0 != number || point <= current.1 || point > current.2 {
                at = slots.partition_point(|slot| slot.last < point);
                let before = at.checked_sub(1).map_or(i64::MIN, |at| slots[at].last);
                current = (number, before, slots.get(at).map_or(i64::MAX, |slot| slot.last));
            }
            let Some(slot) = slots.get_mut(at).filter(|slot| point >= slot.needed_from) else {
                continue;
            };
            let Some(nearest) = self.ranges.nearest.filter(|_| point <= slot.first) else {
                kept.set_bit(row, true);
                continue;
            };
            if eligible.is_none_or(|eligible| eligible.is_valid(row) && eligible.value(row)) {
                slot.offer(point, nearest.count);
                offered.push((row, number as usize, at, point));
            }
        }
        for (row, number, at, point) in offered {
            kept.set_bit(row, point >= self.series[number].1[at].needed_from);
        }
        Ok(kept.finish())
    }
}
