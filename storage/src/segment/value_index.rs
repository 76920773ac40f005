//! Index of the rows of a segment by one value. It exists only in memory.
//!
//! ```text
//! entry, 64 bits    | rank of the value, 44 bits | row, 20 bits |        sorted
//! ```
//!
//! The rank of a number is its distance from the least one, shortened to fit. Texts and byte strings are ranked by their hash, so
//! they have no ranges. Different values can have one rank: a search finds all rows that pass, and rarely others.

use std::ops::RangeInclusive;

use arrow::{
    array::{Array, AsArray as _},
    compute::cast,
    datatypes::{DataType, Decimal128Type, Int64Type},
};
use hypertide_proto::predicate::{Test, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::SEGMENT_ROWS_MAX;
use crate::{chunk::part_index::ValueKind, exact};

const ROW_BITS: u32 = SEGMENT_ROWS_MAX.ilog2();
const RANK_BITS: u32 = u64::BITS - ROW_BITS;
const _: () = assert!(SEGMENT_ROWS_MAX.is_power_of_two());

/// The rows of a segment whose value is not NULL, sorted by it.
#[derive(Debug)]
pub(crate) struct ValueIndex {
    kind: ValueKind,
    /// The least and the greatest number or hash.
    span: RangeInclusive<i128>,
    /// Number of bits that a distance loses.
    shift: u32,
    entries: Vec<u64>,
}

/// Collects the values of a segment, block after block.
#[derive(Debug, Default)]
pub(crate) struct ValueIndexBuilder {
    kind: Option<ValueKind>,
    numbers: Vec<i128>,
    rows: Vec<u32>,
    next_row: u32,
}

impl ValueIndex {
    /// Memory for each row, in bytes.
    pub(crate) const ROW_BYTES: usize = size_of::<u64>();

    /// Returns the sorted rows that may pass all tests; `None` if there are over `most`, or if no test fits the values.
    pub(crate) fn find(&self, tests: &[Test], most: usize) -> Option<Vec<u32>> {
        let mut rows = Vec::new();
        for range in self.ranges_of(tests)? {
            let entries = self.entries_in(range);
            if rows.len() + entries.len() > most {
                return None;
            }
            rows.extend(entries.iter().map(|entry| (entry % (1 << ROW_BITS)) as u32));
        }
        rows.sort_unstable();
        rows.dedup();
        Some(rows)
    }

    /// Returns the numbers of the first list among the tests, or else the range that all comparisons leave.
    fn ranges_of(&self, tests: &[Test]) -> Option<Vec<RangeInclusive<i128>>> {
        if let Some(list) = tests.iter().find(|test| matches!(test, Test::In(_))) {
            let numbers = exact::values_of(list).iter().map(|value| self.number_of(value));
            return numbers.map(|number| Some(number?..=number?)).collect();
        }
        let bounds = tests.iter().filter_map(|test| match (self.kind, exact::values_of(test)) {
            (ValueKind::Number, [Value::Int(bound)]) => exact::bounds(test, &[*bound]),
            _ => None,
        });
        let (min, max) = bounds.reduce(|all, one| (all.0.max(one.0), all.1.min(one.1)))?;
        Some(vec![min..=max])
    }

    fn number_of(&self, value: &Value) -> Option<i128> {
        match (self.kind, value) {
            (ValueKind::Number, Value::Int(number)) => Some(*number),
            (ValueKind::Text, Value::Text(text)) => Some(hash(text.as_bytes())),
            (ValueKind::Bytes, Value::Bytes(bytes)) => Some(hash(bytes)),
            _ => None,
        }
    }

    fn entries_in(&self, range: RangeInclusive<i128>) -> &[u64] {
        let min = *range.start().max(self.span.start());
        let max = *range.end().min(self.span.end());
        if min > max {
            return &[];
        }
        let start = self.entries.partition_point(|entry| entry >> ROW_BITS < self.rank(min));
        let rest = self.entries.split_at(start).1;
        rest.split_at(rest.partition_point(|entry| entry >> ROW_BITS <= self.rank(max))).0
    }

    fn rank(&self, number: i128) -> u64 {
        (number.abs_diff(*self.span.start()) >> self.shift) as u64
    }
}

impl ValueIndexBuilder {
    /// Adds the values of the next rows. Returns `None` if they have a type that cannot be indexed.
    pub(crate) fn add(&mut self, values: &dyn Array) -> Option<()> {
        use DataType::{Binary, Date32, Decimal128, Int16, Int32, Int64, Timestamp, Utf8};
        let kind = match values.data_type() {
            Int16 | Int32 | Int64 | Date32 | Timestamp(..) => {
                let numbers = cast(values, &Int64).ok()?;
                self.extend(numbers.as_primitive::<Int64Type>().iter(), i128::from);
                ValueKind::Number
            }
            Decimal128(..) => {
                self.extend(values.as_primitive::<Decimal128Type>().iter(), i128::from);
                ValueKind::Number
            }
            Utf8 => {
                self.extend(values.as_string::<i32>().iter(), |text| hash(text.as_bytes()));
                ValueKind::Text
            }
            Binary => {
                self.extend(values.as_binary::<i32>().iter(), hash);
                ValueKind::Bytes
            }
            _ => return None,
        };
        (*self.kind.get_or_insert(kind) == kind).then_some(())
    }

    fn extend<T>(&mut self, values: impl Iterator<Item = Option<T>>, number: impl Fn(T) -> i128) {
        for value in values {
            if let Some(value) = value {
                self.numbers.push(number(value));
                self.rows.push(self.next_row);
            }
            self.next_row += 1;
        }
    }

    /// Returns the index; `None` for a segment without blocks, or with more rows than an entry can name.
    pub(crate) fn finish(self) -> Option<ValueIndex> {
        let kind = self.kind.filter(|_| self.next_row as usize <= SEGMENT_ROWS_MAX)?;
        let min = self.numbers.iter().copied().min().unwrap_or(0);
        let max = self.numbers.iter().copied().max().unwrap_or(0);
        let shift = (u128::BITS - max.abs_diff(min).leading_zeros()).saturating_sub(RANK_BITS);
        let index = ValueIndex { kind, span: min..=max, shift, entries: Vec::new() };
        let entry =
            |(number, row): (&i128, &u32)| index.rank(*number) << ROW_BITS | u64::from(*row);
        let mut entries: Vec<u64> = self.numbers.iter().zip(&self.rows).map(entry).collect();
        entries.sort_unstable();
        Some(ValueIndex { entries, ..index })
    }
}

fn hash(bytes: &[u8]) -> i128 {
    xxh3_64(bytes).into()
}

#[cfg(test)]
mod tests {
    use arrow::array::Decimal128Array;
    use proptest::prelude::*;

    use super::*;

    fn number() -> impl Strategy<Value = i128> {
        prop_oneof![-3..3_i128, any::<i64>().prop_map(i128::from), Just(i128::MIN), Just(i128::MAX)]
    }

    fn test() -> impl Strategy<Value = Test> {
        let value = || number().prop_map(Value::Int);
        prop_oneof![
            value().prop_map(Test::Lt),
            value().prop_map(Test::LtEq),
            value().prop_map(Test::Gt),
            value().prop_map(Test::GtEq),
            prop::collection::vec(value(), 0..3).prop_map(Test::In),
        ]
    }

    proptest! {
        #[test]
        fn a_search_finds_every_row_that_passes(
            numbers in prop::collection::vec(prop::option::of(number()), 1..12),
            tests in prop::collection::vec(test(), 1..3),
        ) {
            let values = Decimal128Array::from(numbers);
            let mut builder = ValueIndexBuilder::default();
            builder.add(&values.slice(0, 1)).unwrap();
            builder.add(&values.slice(1, values.len() - 1)).unwrap();
            let index = builder.finish().unwrap();
            let found = index.find(&tests, usize::MAX).unwrap();
            for row in 0..values.len() {
                let passes = tests.iter().all(|test| exact::passing(test, &values).value(row));
                let is_found = found.contains(&(row as u32));
                prop_assert!(is_found || !passes, "row {row} is missing");
                prop_assert!(is_found == passes || index.shift > 0 || tests.len() > 1);
            }
        }
    }
}
