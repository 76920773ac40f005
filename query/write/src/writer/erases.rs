//! Times of the rows that a transaction deletes, for continuous aggregates.
//!
//! They come from the predicates of the tombstones, so DELETE, UPDATE, upserts and MERGE all take this one path. A tombstone
//! that only reserves keys erases nothing.

use std::collections::BTreeMap;

use hypertide_meta::catalog::Table;
use hypertide_proto::{
    ids::ChunkId,
    predicate::{Predicate, Test, Value},
    schema::{Column, ColumnType},
    time::{DAY_MICROS, TimeRange},
};
use hypertide_storage::{PlaceScope, Tombstone};

use super::{Share, Writer};

impl Writer {
    /// Returns the bounds of the deleted rows in each chunk.
    pub(super) fn erased_times(&self) -> BTreeMap<ChunkId, TimeRange> {
        self.shares.iter().filter_map(|(id, share)| Some((*id, share.erased?))).collect()
    }

    /// Returns the bounds for the commit record, or `None` if no continuous aggregate needs them. Should one be created before
    /// the record is applied, the catalog takes the whole slices.
    pub(super) fn erases_for_record(&self) -> Option<BTreeMap<ChunkId, TimeRange>> {
        let image = self.reserves().then(|| self.context.catalog.image())?;
        let has_caggs = |share: &Share| image.catalog.caggs_of(share.table.id).next().is_some();
        self.shares.values().any(has_caggs).then(|| self.erased_times())
    }
}

impl Share {
    /// Returns the bounds of the times that a tombstone deletes.
    pub(super) fn erased_by(&self, tombstone: &Tombstone) -> Option<TimeRange> {
        let dimension = self.table.hypertable().and_then(|made| made.dimensions.first());
        let dimension = dimension.filter(|_| tombstone.takes_rows())?;
        let column =
            self.table.columns.column(&dimension.column).expect("a dimension has a column");
        passing_times(&tombstone.predicate, column, self.chunk.time())
    }
}

/// Makes a delete by condition reserve only the times that can pass it.
pub(super) fn bound_by_predicate(table: &Table, tombstone: &mut Tombstone) {
    if tombstone.listed.is_none()
        && tombstone.touched.is_none()
        && let Some(dimension) = table.hypertable().and_then(|made| made.dimensions.first())
        && let Some(time) = table.columns.column(&dimension.column)
        && let Some(times) = passing_times(&tombstone.predicate, time, TimeRange::ALL)
    {
        let last = if times.end() == i64::MAX { i64::MAX } else { times.end() - 1 };
        tombstone.scope = PlaceScope { first: times.start(), last, ..tombstone.scope };
    }
}

/// Returns the part of a slice outside of which no row passes a predicate; `None` if no row passes at all.
fn passing_times(predicate: &Predicate, time: &Column, slice: TimeRange) -> Option<TimeRange> {
    let unit = if time.column_type == ColumnType::Date { DAY_MICROS } else { 1 };
    // A range that ends at the greatest value contains it, so that value counts as the one before it.
    let point = |value: &Value, step: i128| {
        let Value::Int(value) = value else { return None };
        let point = value.saturating_add(step).saturating_mul(unit.into());
        i64::try_from(point.clamp(i64::MIN.into(), (i64::MAX - 1).into())).ok()
    };
    let mut terms = predicate.terms.iter().filter(|term| term.column == time.stored_name());
    terms.try_fold(slice, |range, term| {
        let (first, last) = match &term.test {
            Test::Lt(value) => (None, point(value, -1)),
            Test::LtEq(value) => (None, point(value, 0)),
            Test::Gt(value) => (point(value, 1), None),
            Test::GtEq(value) => (point(value, 0), None),
            Test::In(values) => {
                let points: Option<Vec<i64>> = values.iter().map(|value| point(value, 0)).collect();
                let points = points.iter().flatten().copied();
                (points.clone().min(), points.max())
            }
            Test::IsNull | Test::IsNotNull => (None, None),
        };
        let end = last.map_or(i64::MAX, |last| last + 1);
        TimeRange::new(first.unwrap_or(i64::MIN), end)?.intersection(&range)
    })
}

#[cfg(test)]
mod tests {
    use hypertide_proto::predicate::Term;

    use super::*;

    fn times(column_type: ColumnType, tests: Vec<Test>) -> Option<TimeRange> {
        let term = |test| Term { column: "t".to_owned(), test };
        let other = Term { column: "v".to_owned(), test: Test::Lt(Value::Int(0)) };
        let predicate = Predicate { terms: tests.into_iter().map(term).chain([other]).collect() };
        passing_times(&predicate, &Column::new("t", column_type), TimeRange::ALL)
    }

    #[test]
    fn a_predicate_bounds_the_erased_times() {
        use Test::{Gt, GtEq, In, Lt, LtEq};
        use Value::Int;
        for (tests, start, end) in [
            (vec![], i64::MIN, i64::MAX),
            (vec![Gt(Int(3)), Lt(Int(9))], 4, 9),
            (vec![GtEq(Int(3)), LtEq(Int(9))], 3, 10),
            (vec![Gt(Int(9)), Lt(Int(3))], 0, 0),
            (vec![In(vec![Int(7), Int(-2)])], -2, 8),
            (vec![In(vec![Int(i64::MAX.into())])], i64::MAX - 1, i64::MAX),
            (vec![In(vec![Int(1), Value::Text(String::new())])], i64::MIN, i64::MAX),
        ] {
            assert_eq!(times(ColumnType::Timestamp, tests), TimeRange::new(start, end));
        }
        let days = times(ColumnType::Date, vec![Gt(Int(0)), Lt(Int(3))]);
        assert_eq!(days, TimeRange::new(DAY_MICROS, 2 * DAY_MICROS + 1));
    }
}
