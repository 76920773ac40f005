//! The key of an index over several values: a byte string that is ordered as their tuple is.
//!
//! ```text
//! NULL      00 if it comes first, else FF
//! number    80 + n, or 7F - n if it is negative, and its n significant bytes
//! text      80, its bytes with 00 and 01 as 01 01 and 01 02, and 00
//! ```
//!
//! A descending value is inverted. Keys are cut to the length of a splitter, so tuples that differ late may tie. Arrow's row format
//! would spend that length on one UUID.

use std::{iter::zip, sync::Arc};

use arrow::{
    array::{ArrayRef, BinaryBuilder},
    compute::SortOptions,
    datatypes::DataType,
};
use hypertide_proto::predicate::{Test, Value};

use super::IndexKey;
use crate::{
    Error, IndexLookup,
    chunk::part_index::ValueKind,
    exact,
    segment::{IndexedValue, IndexedValues, SPLITTER_BYTES_MAX},
};

/// An order by several keys.
#[derive(Clone, Debug)]
pub struct TupleOrder(Arc<[TuplePart]>);

#[derive(Debug)]
struct TuplePart {
    key: IndexKey,
    kind: ValueKind,
    options: SortOptions,
}

/// The least and the greatest key of some rows.
type KeyRange = [Vec<u8>; 2];

impl TupleOrder {
    /// Creates the order by keys with values of these types; `None` if one of them cannot be indexed.
    pub fn new(keys: impl IntoIterator<Item = (IndexKey, DataType, SortOptions)>) -> Option<Self> {
        let parts = keys.into_iter().map(|(key, data_type, options)| {
            Some(TuplePart { key, kind: ValueKind::of(&data_type)?, options })
        });
        parts.collect::<Option<_>>().map(Self)
    }

    /// Returns a range of tuples with the rows that pass all `common` lookups, and those of some branch if there are any.
    #[must_use]
    pub fn lookup(&self, common: &[IndexLookup], branches: &[Vec<IndexLookup>]) -> IndexLookup {
        let ranges = branches.iter().map(|own| self.range_of(&common.iter().chain(own)));
        let [start, end] = ranges.reduce(span).unwrap_or_else(|| self.range_of(&common.iter()));
        let tests = vec![Test::GtEq(Value::Bytes(start)), Test::LtEq(Value::Bytes(end))];
        IndexLookup::new(self.to_key(), tests)
    }

    fn to_key(&self) -> IndexKey {
        let (mut columns, mut definition) = (Vec::new(), Vec::new());
        for TuplePart { key: IndexKey { name, .. }, kind, options } in self.0.iter() {
            columns.extend_from_slice(&name.columns);
            definition.extend([
                0,
                *kind as u8,
                options.descending.into(),
                options.nulls_first.into(),
            ]);
            definition.extend(name.definition.len().to_le_bytes());
            definition.extend(&name.definition);
        }
        let own = self.clone();
        let mut key = IndexKey::computed(columns, definition.into(), move |all| own.encode(all));
        key.name.first_part = self.0.first().map(|part| Arc::new(part.key.name.clone()));
        key.name.sorts_texts = true;
        key
    }

    fn encode(&self, columns: Vec<ArrayRef>) -> Result<ArrayRef, Error> {
        let rows = columns.first().map_or(0, |values| values.len());
        let mut columns = columns.into_iter();
        let values = self.0.iter().map(|TuplePart { key, kind, .. }| {
            let values = (key.compute)(columns.by_ref().take(key.name.columns.len()).collect())?;
            IndexedValues::of(*kind, &values)
                .ok_or_else(|| Error::Invalid("a key has values of another type".to_owned()))
        });
        let values: Vec<_> = values.collect::<Result<_, _>>()?;
        let (mut keys, mut key) = (BinaryBuilder::with_capacity(rows, 0), Vec::new());
        for row in 0..rows {
            key.clear();
            zip(self.0.iter(), &values).for_each(|(part, all)| part.append(all.get(row), &mut key));
            keys.append_value(&key);
        }
        Ok(Arc::new(keys.finish()))
    }

    /// Narrows the range by the tests of each part, up to the first one that may have several values.
    fn range_of<'a>(&self, lookups: &(impl Iterator<Item = &'a IndexLookup> + Clone)) -> KeyRange {
        let (mut prefix, mut range) = (Vec::new(), keys_starting_with(Vec::new()));
        for part in self.0.iter() {
            let own = lookups.clone().filter(|own| own.key.name == part.key.name);
            let mut fixed = None;
            for test in own.flat_map(|own| &own.tests) {
                let Some([start, end]) = part.range_of(test, &prefix) else { continue };
                fixed = fixed.or_else(|| IndexLookup::fixes_value(test).then(|| start.clone()));
                let [least, greatest] = range;
                range = [least.max(start), greatest.min(end)];
            }
            let Some(longer) = fixed else { break };
            prefix = longer;
        }
        range
    }
}

impl TuplePart {
    /// Returns the keys with a prefix whose next value may pass a test; `None` if it has no values of this kind.
    fn range_of(&self, test: &Test, prefix: &[u8]) -> Option<KeyRange> {
        let keys_with = |value| {
            let mut key = prefix.to_vec();
            self.append(value, &mut key);
            keys_starting_with(key)
        };
        let [[least, _], [_, greatest]] =
            [0x01, 0xfe].map(|head| keys_starting_with([prefix, &[head]].concat()));
        let listed = || {
            let values = exact::values_of(test).iter().map(|own| IndexedValue::of(self.kind, own));
            values
                .map(|own| Some(keys_with(Some(own?))))
                .reduce(|all, own| Some(span(all?, own?)))?
        };
        let (is_lower, is_strict) = match test {
            Test::IsNull => return Some(keys_with(None)),
            Test::IsNotNull => return Some([least, greatest]),
            Test::In(_) => return listed(),
            Test::Gt(_) => (true, true),
            Test::GtEq(_) => (true, false),
            Test::Lt(_) => (false, true),
            Test::LtEq(_) => (false, false),
        };
        let [before, after] = listed()?;
        Some(match is_lower == self.options.descending {
            true => [least, if is_strict { before } else { after }],
            false => [if is_strict { after } else { before }, greatest],
        })
    }

    fn append(&self, value: Option<IndexedValue<'_>>, key: &mut Vec<u8>) {
        let start = key.len();
        match value {
            None => key.push(if self.options.nulls_first { 0x00 } else { 0xff }),
            Some(IndexedValue::Number(number)) => {
                let skipped = (number.max(!number).leading_zeros() / u8::BITS) as usize;
                let length = (size_of::<i128>() - skipped) as u8;
                key.push(if number < 0 { 0x7f - length } else { 0x80 + length });
                key.extend_from_slice(number.to_be_bytes().split_at(skipped).1);
            }
            Some(IndexedValue::Bytes(bytes)) => {
                key.push(0x80);
                for byte in bytes.iter().take(SPLITTER_BYTES_MAX) {
                    match byte {
                        0 | 1 => key.extend([1, byte + 1]),
                        _ => key.push(*byte),
                    }
                }
                key.push(0);
            }
        }
        key.truncate(SPLITTER_BYTES_MAX);
        if self.options.descending && value.is_some() {
            key.iter_mut().skip(start).for_each(|byte| *byte = !*byte);
        }
    }
}

fn keys_starting_with(mut prefix: Vec<u8>) -> KeyRange {
    prefix.truncate(SPLITTER_BYTES_MAX);
    let mut last = prefix.clone();
    last.resize(SPLITTER_BYTES_MAX, 0xff);
    [prefix, last]
}

/// Returns the least range that includes both.
fn span([start, end]: KeyRange, [other_start, other_end]: KeyRange) -> KeyRange {
    [start.min(other_start), end.max(other_end)]
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray as _, Decimal128Array, StringArray},
        compute::{SortColumn, lexsort_to_indices},
    };
    use proptest::{option, prelude::*};

    use super::*;

    const TEXT: &str = "(a{57})?[\x00\x01a]{0,2}";

    fn number() -> impl Strategy<Value = i128> + Clone {
        prop::sample::select(&[i128::MIN, -257, -256, -2, -1, 0, 1, 255, 256, i128::MAX])
    }

    fn tests(value: impl Strategy<Value = Value>) -> impl Strategy<Value = Vec<Test>> {
        let kinds: Vec<fn(Value) -> Test> = vec![
            Test::Lt,
            Test::LtEq,
            Test::Gt,
            Test::GtEq,
            |one| Test::In(vec![one]),
            |_| Test::IsNull,
            |_| Test::IsNotNull,
        ];
        let test = (prop::sample::select(kinds), value).prop_map(|(kind, value)| kind(value));
        prop::collection::vec(test, 0..3)
    }

    proptest! {
        #[test]
        fn keys_have_the_order_of_their_tuples_and_ranges_every_row_that_passes(
            rows in prop::collection::vec((option::of(TEXT), option::of(number())), 60),
            of_texts in tests(TEXT.prop_map(Value::Text)),
            of_numbers in tests(number().prop_map(Value::Int)),
            options: [(bool, bool); 2],
            first in 0..2_usize,
        ) {
            let (texts, numbers): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
            let [one, two] = options.map(|(descending, nulls)| SortOptions::new(descending, nulls));
            let mut parts: [(ArrayRef, _, _, _); 2] = [
                (Arc::new(StringArray::from(texts)), one, IndexKey::of_column("t"), of_texts),
                (Arc::new(Decimal128Array::from(numbers)), two, IndexKey::of_column("n"), of_numbers),
            ];
            parts.swap(0, first);
            let order = parts.clone().map(|(all, options, key, _)| (key, all.data_type().clone(), options));
            let order = TupleOrder::new(order).unwrap();
            let keys = order.encode(parts.clone().map(|part| part.0).into()).unwrap();
            let columns = parts.clone().map(|(values, own, ..)| SortColumn { values, options: Some(own) });
            let sorted = lexsort_to_indices(&columns, None).unwrap();
            prop_assert!(sorted.values().is_sorted_by_key(|row| keys.as_binary::<i32>().value(*row as usize)));
            let range = order.lookup(&parts.clone().map(|(.., key, tests)| IndexLookup::new(key, tests)), &[]);
            for row in 0..keys.len() {
                let pass = |all, tests: &[Test]| tests.iter().all(|own| exact::passing(own, all).value(row));
                let is_wanted = parts.iter().all(|(all, .., tests)| pass(all.as_ref(), tests));
                prop_assert!(pass(keys.as_ref(), &range.tests) || !is_wanted, "row {row} is missing");
            }
        }
    }
}
