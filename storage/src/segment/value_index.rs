//! Index of the rows of a segment by one value. It exists only in memory.
//!
//! ```text
//! entry, 64 bits    | rank of the value, 44 bits | row, 20 bits |        sorted
//! ```
//!
//! The rank of a number is its distance from the least one, shortened to fit; a float counts as the number of its bits. Texts and byte
//! strings are ranked by their hash. For ranges, another index ranks each by the number of *splitters* up to it, which are a sorted sample.
//! Different values can have one rank: a search finds all rows that pass, and rarely others.

mod indexed_values;

use std::{cell::LazyCell, ops::RangeInclusive};

use arrow::{
    array::{Array, BinaryArray},
    buffer::BooleanBuffer,
};
use hypertide_proto::predicate::{Test, Value};
use xxhash_rust::xxh3::xxh3_64;

use self::indexed_values::float_of;
pub(crate) use self::indexed_values::{IndexedValue, IndexedValues};
use super::SEGMENT_ROWS_MAX;
use crate::{chunk::part_index::ValueKind, exact};

const ROW_BITS: u32 = SEGMENT_ROWS_MAX.ilog2();
const RANK_BITS: u32 = u64::BITS - ROW_BITS;
/// One of this many texts becomes a splitter, cut to this length.
const SPLITTER_ROWS: usize = 32;
pub(crate) const SPLITTER_BYTES_MAX: usize = 60;
/// Number of places at which an index is examined for ties.
const TIE_SAMPLES: usize = 64;
const _: () = assert!(SEGMENT_ROWS_MAX.is_power_of_two());

/// The rows of a segment, sorted by their value.
#[derive(Debug)]
pub(crate) struct ValueIndex {
    kind: ValueKind,
    /// The least and the greatest number or hash.
    span: RangeInclusive<i128>,
    /// Number of bits that a distance loses.
    shift: u32,
    entries: Vec<u64>,
    /// The rows whose value is NULL. They have no entry.
    null_rows: Box<[u32]>,
    /// `None` unless it has texts in their order.
    splitters: Option<Splitters>,
}

/// Distinct texts or byte strings in ascending order.
#[derive(Debug)]
struct Splitters(BinaryArray);

/// Collects the values of a segment, block after block.
#[derive(Debug, Default)]
pub(crate) struct ValueIndexBuilder {
    /// The texts, if they are to be sorted.
    texts: Option<Vec<BinaryArray>>,
    kind: Option<ValueKind>,
    numbers: Vec<i128>,
    rows: Vec<u32>,
    null_rows: Vec<u32>,
    next_row: u32,
}

impl ValueIndex {
    /// Returns the greatest memory for each row, in bytes.
    pub(crate) const fn row_bytes(sorts_texts: bool) -> usize {
        size_of::<u64>()
            + if sorts_texts { (SPLITTER_BYTES_MAX + size_of::<i32>()) / SPLITTER_ROWS } else { 0 }
    }

    /// Returns a test that about the first `count` rows of an order pass, among those that may be `alive` in the range of
    /// `tests`; `None` if there are no more.
    pub(crate) fn bound_first(
        &self,
        tests: &[Test],
        alive: Option<&BooleanBuffer>,
        descending: bool,
        count: usize,
    ) -> Option<Test> {
        let entries = self.entries_in(self.range_of(tests).unwrap_or(i128::MIN..=i128::MAX));
        let mut entries = entries.iter().filter(|entry| may_live(row_of(**entry), alive));
        let entry = if descending { entries.nth_back(count) } else { entries.nth(count) }?;
        let rank = u128::from(entry >> ROW_BITS) + u128::from(!descending);
        let number = self.span.start().checked_add_unsigned(rank.checked_mul(1 << self.shift)?)?;
        let value = match (self.kind, &self.splitters) {
            (ValueKind::Number, _) => Value::Int(number),
            (ValueKind::Float, _) => Value::Float(float_of(number)?),
            (ValueKind::Boolean, _) => (number == 1).then_some(Value::Bool(true))?,
            (ValueKind::Text, Some(all)) => {
                Value::Text(str::from_utf8(all.least_of(number)?).ok()?.to_owned())
            }
            (ValueKind::Bytes, Some(all)) => Value::Bytes(all.least_of(number)?.to_vec()),
            (ValueKind::Text | ValueKind::Bytes, None) => return None,
        };
        Some(if descending { Test::GtEq(value) } else { Test::Lt(value) })
    }

    /// Returns true if a notable share of the rows each tie with over `count` others.
    pub(crate) fn has_ties(&self, count: usize) -> bool {
        let ranks = || self.entries.iter().step_by(count).map(|entry| entry >> ROW_BITS);
        let steps = ranks().zip(ranks().skip(1)).step_by(1 + ranks().len() / TIE_SAMPLES);
        self.null_rows.len() > count || steps.filter(|(one, next)| one == next).count() > 2
    }

    /// Returns the sorted rows that may be `alive` and pass all tests, and perhaps those with NULL; `None` if there are over `most`, or
    /// if no test fits the values.
    pub(crate) fn find(
        &self,
        tests: &[Test],
        with_nulls: bool,
        alive: Option<&BooleanBuffer>,
        most: usize,
    ) -> Option<Vec<u32>> {
        let has_nulls = with_nulls || tests.contains(&Test::IsNull);
        let null_rows: &[u32] = if has_nulls { &self.null_rows } else { &[] };
        let mut rows = (null_rows.len() <= most).then(|| null_rows.to_vec())?;
        // Counting takes longer than a search of a few rows.
        let dead = LazyCell::new(|| alive.map_or(0, |alive| alive.len() - alive.count_set_bits()));
        for range in self.ranges_of(tests)? {
            let entries = self.entries_in(range);
            let count = rows.len() + entries.len();
            (count <= most || count <= most + *dead).then_some(())?;
            let found = entries.iter().map(|entry| row_of(*entry));
            rows.extend(found.filter(|row| may_live(*row, alive)).take(most + 1));
            (rows.len() <= most).then_some(())?;
        }
        rows.sort_unstable();
        rows.dedup();
        Some(rows)
    }

    /// Returns the numbers of the first list among the tests, or else the range that all comparisons leave.
    fn ranges_of(&self, tests: &[Test]) -> Option<Vec<RangeInclusive<i128>>> {
        if tests.contains(&Test::IsNull) {
            return Some(Vec::new());
        }
        if let Some(list) = tests.iter().find(|test| matches!(test, Test::In(_))) {
            let numbers = exact::values_of(list).iter().map(|value| self.number_of(value));
            return numbers.map(|number| Some(number?..=number?)).collect();
        }
        self.range_of(tests).map(|range| vec![range])
    }

    fn range_of(&self, tests: &[Test]) -> Option<RangeInclusive<i128>> {
        let bounds = tests.iter().filter_map(|test| match (self.kind, &self.splitters, test) {
            (.., Test::IsNotNull) => Some((i128::MIN, i128::MAX)),
            (ValueKind::Number, ..) => match exact::values_of(test) {
                [Value::Int(bound)] => exact::bounds(test, &[*bound]),
                _ => None,
            },
            (ValueKind::Boolean, ..) => {
                exact::bounds(test, &[self.number_of(exact::values_of(test).first()?)?])
            }
            (ValueKind::Text | ValueKind::Bytes, None, _) => None,
            (.., Test::Lt(value) | Test::LtEq(value)) => Some((i128::MIN, self.number_of(value)?)),
            (.., Test::Gt(value) | Test::GtEq(value)) => Some((self.number_of(value)?, i128::MAX)),
            _ => None,
        });
        let (min, max) = bounds.reduce(|all, one| (all.0.max(one.0), all.1.min(one.1)))?;
        Some(min..=max)
    }

    fn number_of(&self, value: &Value) -> Option<i128> {
        Some(match (IndexedValue::of(self.kind, value)?, &self.splitters) {
            (IndexedValue::Number(number), _) => number,
            (IndexedValue::Bytes(bytes), Some(all)) => all.rank(bytes),
            (IndexedValue::Bytes(bytes), None) => hash(bytes),
        })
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

impl Splitters {
    fn of(texts: &[BinaryArray]) -> Self {
        // A fixed step would miss values that recur with a period.
        let is_sampled = |row: usize| {
            (hash(&(row / SPLITTER_ROWS).to_le_bytes()) as usize ^ row)
                .is_multiple_of(SPLITTER_ROWS)
        };
        let sample =
            texts.iter().flatten().flatten().enumerate().filter(|(row, _)| is_sampled(*row));
        let mut sample: Vec<&[u8]> = sample.map(|(_, text)| shorten_splitter(text)).collect();
        sample.sort_unstable();
        sample.dedup();
        let mut all = BinaryArray::from(sample);
        all.shrink_to_fit();
        Self(all)
    }

    /// Returns the least text that has a rank; `None` for the first rank, and beyond the last.
    fn least_of(&self, rank: i128) -> Option<&[u8]> {
        let at = usize::try_from(rank - 1).ok().filter(|at| *at < self.0.len())?;
        Some(self.0.value(at))
    }

    /// Counts the splitters up to a text.
    fn rank(&self, text: &[u8]) -> i128 {
        let (mut low, mut high) = (0, self.0.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.0.value(middle) <= text {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low as i128
    }
}

impl ValueIndexBuilder {
    pub(crate) fn new(sorts_texts: bool) -> Self {
        Self { texts: sorts_texts.then(Vec::new), ..Self::default() }
    }

    /// Adds the values of the next rows. Returns `None` if they have a type that cannot be indexed.
    pub(crate) fn add(&mut self, values: &dyn Array) -> Option<()> {
        let kind = *self.kind.get_or_insert(ValueKind::of(values.data_type())?);
        match (IndexedValues::of(kind, values)?, &mut self.texts) {
            (IndexedValues::Numbers(numbers), _) => self.extend(numbers.iter(), i128::from),
            (IndexedValues::Bytes(bytes), Some(texts)) => texts.push(bytes),
            (IndexedValues::Bytes(bytes), None) => self.extend(bytes.iter(), hash),
        }
        Some(())
    }

    fn extend<T>(&mut self, values: impl Iterator<Item = Option<T>>, number: impl Fn(T) -> i128) {
        for value in values {
            if let Some(value) = value {
                self.numbers.push(number(value));
                self.rows.push(self.next_row);
            } else {
                self.null_rows.push(self.next_row);
            }
            self.next_row += 1;
        }
    }

    /// Returns the index; `None` for a segment without blocks, or with more rows than an entry can name.
    pub(crate) fn finish(mut self) -> Option<ValueIndex> {
        let splitters = self.texts.take().filter(|texts| !texts.is_empty()).map(|texts| {
            let splitters = Splitters::of(&texts);
            self.extend(texts.iter().flatten(), |text| splitters.rank(text));
            splitters
        });
        let kind = self.kind.filter(|_| self.next_row as usize <= SEGMENT_ROWS_MAX)?;
        let min = self.numbers.iter().copied().min().unwrap_or(0);
        let max = self.numbers.iter().copied().max().unwrap_or(0);
        let shift = (u128::BITS - max.abs_diff(min).leading_zeros()).saturating_sub(RANK_BITS);
        let index = ValueIndex {
            kind,
            span: min..=max,
            shift,
            entries: Vec::new(),
            null_rows: self.null_rows.into(),
            splitters,
        };
        let entry =
            |(number, row): (&i128, &u32)| index.rank(*number) << ROW_BITS | u64::from(*row);
        let mut entries: Vec<u64> = self.numbers.iter().zip(&self.rows).map(entry).collect();
        entries.sort_unstable();
        Some(ValueIndex { entries, ..index })
    }
}

/// Cuts a text between two characters, and other bytes anywhere.
fn shorten_splitter(bytes: &[u8]) -> &[u8] {
    let end = str::from_utf8(bytes)
        .map_or(SPLITTER_BYTES_MAX, |text| text.floor_char_boundary(SPLITTER_BYTES_MAX));
    bytes.get(..end).unwrap_or(bytes)
}

const fn row_of(entry: u64) -> u32 {
    (entry % (1 << ROW_BITS)) as u32
}

fn may_live(row: u32, alive: Option<&BooleanBuffer>) -> bool {
    alive.is_none_or(|alive| alive.value(row as usize))
}

fn hash(bytes: &[u8]) -> i128 {
    xxh3_64(bytes).into()
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal128Array, Float64Array, StringArray};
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
            Just(Test::IsNull),
            Just(Test::IsNotNull),
        ]
    }

    proptest! {
        #[test]
        fn a_search_finds_every_row_that_passes(
            numbers in prop::collection::vec(prop::option::of(number()), 1..12),
            tests in prop::collection::vec(test(), 1..3),
            with_nulls: bool,
        ) {
            let values = Decimal128Array::from(numbers);
            let mut builder = ValueIndexBuilder::default();
            builder.add(&values.slice(0, 1)).unwrap();
            builder.add(&values.slice(1, values.len() - 1)).unwrap();
            let index = builder.finish().unwrap();
            let found = index.find(&tests, with_nulls, None, SEGMENT_ROWS_MAX).unwrap();
            for row in 0..values.len() {
                let passes = tests.iter().all(|test| exact::passing(test, &values).value(row))
                    || (with_nulls && values.is_null(row));
                let is_found = found.contains(&(row as u32));
                prop_assert!(is_found || !passes, "row {row} is missing");
                prop_assert!(is_found == passes || index.shift > 0 || tests.len() > 1);
            }
        }

        #[test]
        fn a_search_of_floats_finds_both_zeros_and_every_nan(
            floats in prop::collection::vec(prop::option::of(prop::num::f64::ANY), 1..40),
            bound in prop::num::f64::ANY,
        ) {
            let values = Float64Array::from(floats);
            let mut builder = ValueIndexBuilder::default();
            builder.add(&values).unwrap();
            let index = builder.finish().unwrap();
            let tests = [Test::Lt, Test::LtEq, Test::Gt, Test::GtEq, |one| Test::In(vec![one])];
            for test in tests.map(|test| test(Value::Float(bound))) {
                let found = index.find(std::slice::from_ref(&test), false, None, SEGMENT_ROWS_MAX).unwrap();
                prop_assert!(exact::passing(&test, &values).values().set_indices().all(|row| found.contains(&(row as u32))));
            }
        }

        #[test]
        fn a_range_of_texts_has_every_row_that_passes(
            texts in prop::collection::vec(prop::option::of("(ä{29})?[aä]{0,6}"), 1..200),
            bound in "(ä{29})?[aä]{0,6}",
            descending: bool,
        ) {
            let values = StringArray::from(texts);
            let mut builder = ValueIndexBuilder::new(true);
            builder.add(&values).unwrap();
            let index = builder.finish().unwrap();
            let tests = [Test::Lt, Test::LtEq, Test::Gt, Test::GtEq, |one| Test::In(vec![one])];
            for test in tests.map(|test| test(Value::Text(bound.clone()))) {
                let found = index.find(std::slice::from_ref(&test), false, None, SEGMENT_ROWS_MAX).unwrap();
                prop_assert!(exact::passing(&test, &values).values().set_indices().all(|row| found.contains(&(row as u32))));
            }
            let first = index.bound_first(&[], None, descending, 5);
            prop_assert!(first.is_none_or(|test| exact::passing(&test, &values).true_count() > 5));
        }
    }
}
