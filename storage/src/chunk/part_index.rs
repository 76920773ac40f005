//! Indexes over the columns of a part in memory: the rows by the hash of their value, and the least and greatest number.
//!
//! The first scan that tests a column builds its index, so writers pay nothing. A hash index takes five bytes a row from the
//! memory budget, until the part is dropped. A small part also has a filter of its values, by which a lookup passes over it without
//! touching its batches. Scans also note here which rows of a committed part they have found deleted.

use std::{
    cmp::Ordering,
    ops::{Range, RangeInclusive},
    sync::{Mutex, OnceLock},
};

use arrow::{
    array::{Array, AsArray as _, BinaryArray, RecordBatch, StringArray},
    buffer::NullBuffer,
    datatypes::{
        DataType, Date32Type, Int16Type, Int32Type, Int64Type, TimestampMicrosecondType, UInt16Type,
    },
};
use hypertide_proto::predicate::Value;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Rows;
use crate::{store::memory::Charge, tombstone::BlockFinding};

/// Average number of rows in a slot of a hash index.
const SLOT_ROWS: usize = 4;

/// Greatest number of rows in a [`ValueFilter`].
const FILTERED_ROWS_MAX: usize = 64;

/// The indexes of a part.
#[derive(Debug, Default)]
pub(crate) struct PartIndex {
    /// By batch and column.
    columns: OnceLock<Vec<Vec<ColumnIndex>>>,
    /// For the first columns that were searched, with their [`FilteredColumn`].
    filters: [OnceLock<(FilteredColumn, ValueFilter)>; 2],
    /// By batch, once a scan has met a deleted row.
    findings: OnceLock<Box<[Mutex<BlockFinding>]>>,
}

/// The hash of a column's name, and of the kind of its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FilteredColumn(u64);

/// A Bloom filter with two bits for the hash of each value.
#[derive(Clone, Copy, Debug)]
struct ValueFilter([u64; 4]);

/// The indexes of one column in a batch.
#[derive(Debug, Default)]
pub(crate) struct ColumnIndex {
    hashed: OnceLock<Box<HashedRows>>,
    bounds: OnceLock<RangeInclusive<i64>>,
}

/// Positions of rows, grouped into slots by the hash of their value, and ascending within a slot.
#[derive(Debug)]
pub(crate) struct HashedRows {
    /// Start of each slot in `rows`, and the end of the last one.
    starts: Vec<u32>,
    rows: Vec<u32>,
    _charge: Charge,
}

/// A column of integers, times, texts or byte strings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SearchedColumn<'a> {
    values: SearchedValues<'a>,
    nulls: Option<&'a NullBuffer>,
    rows: usize,
}

#[derive(Clone, Copy, Debug)]
enum SearchedValues<'a> {
    Int16(&'a [i16]),
    Int32(&'a [i32]),
    Int64(&'a [i64]),
    Texts(&'a StringArray),
    Dictionary(&'a [u16], &'a StringArray),
    Bytes(&'a BinaryArray),
}

/// The sort of values that a column can be compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    Number,
    Float,
    Boolean,
    Text,
    Bytes,
}

impl Rows {
    /// Returns the indexes of a column in one of the batches.
    #[expect(clippy::indexing_slicing, reason = "each column of each batch has an entry")]
    pub(crate) fn column_index(&self, batch: usize, column: usize) -> &ColumnIndex {
        let of_batch =
            |batch: &RecordBatch| batch.columns().iter().map(|_| ColumnIndex::default()).collect();
        &self.index.columns.get_or_init(|| self.batches.iter().map(of_batch).collect())[batch]
            [column]
    }

    /// Returns the finding about the deleted rows of a batch; `None` until [`Self::start_finding`] was called for the part.
    pub(crate) fn finding(&self, batch: usize) -> Option<&Mutex<BlockFinding>> {
        self.index.findings.get()?.get(batch)
    }

    /// Like [`Self::finding`], but creates an empty one if needed.
    pub(crate) fn start_finding(&self, batch: usize) -> &Mutex<BlockFinding> {
        self.index.findings.get_or_init(|| self.batches.iter().map(|_| Mutex::default()).collect());
        self.finding(batch).expect("each batch has an entry")
    }

    /// Returns false if no row has a value with one of these hashes. `column` finds the column with this `name` in a batch.
    pub(crate) fn may_have_values(
        &self,
        name: FilteredColumn,
        hashes: &[u64],
        column: impl Fn(&RecordBatch) -> Option<SearchedColumn<'_>>,
    ) -> bool {
        let build = || (name, self.filter_values(&column).unwrap_or(ValueFilter::FULL));
        let mut filters = self.index.filters.iter().map(|slot| slot.get_or_init(build));
        let filter = filters.find(|(own, _)| *own == name);
        filter.is_none_or(|(_, filter)| hashes.iter().any(|hash| filter.may_have(*hash)))
    }

    /// Returns `None` if the rows are many or in a file, or if some lack the column.
    fn filter_values(
        &self,
        column: impl Fn(&RecordBatch) -> Option<SearchedColumn<'_>>,
    ) -> Option<ValueFilter> {
        (self.spilled.is_none() && self.count() <= FILTERED_ROWS_MAX as u64).then_some(())?;
        let mut filter = ValueFilter([0; 4]);
        for batch in &self.batches {
            let column = column(batch)?;
            (0..column.rows).filter_map(|row| column.hash(row)).for_each(|hash| filter.add(hash));
        }
        Some(filter)
    }
}

impl FilteredColumn {
    pub(crate) fn of(column: &str, kind: ValueKind) -> Self {
        Self(xxh3_64_with_seed(column.as_bytes(), kind as u64))
    }
}

#[expect(clippy::indexing_slicing, reason = "the words have a bit for each value of a byte")]
impl ValueFilter {
    const FULL: Self = Self([u64::MAX; 4]);

    fn bits_of(hash: u64) -> [(usize, u64); 2] {
        [hash as u8, (hash >> u8::BITS) as u8].map(|bit| (usize::from(bit / 64), 1 << (bit % 64)))
    }

    fn add(&mut self, hash: u64) {
        Self::bits_of(hash).into_iter().for_each(|(word, bit)| self.0[word] |= bit);
    }

    fn may_have(&self, hash: u64) -> bool {
        Self::bits_of(hash).into_iter().all(|(word, bit)| self.0[word] & bit != 0)
    }
}

impl ColumnIndex {
    /// Returns the hash index; `None` if it does not exist yet and the budget of `charge` has no memory to spare.
    pub(crate) fn hashed(
        &self,
        column: SearchedColumn<'_>,
        charge: &Charge,
    ) -> Option<&HashedRows> {
        if let Some(hashed) = self.hashed.get() {
            return Some(hashed);
        }
        let slots = column.rows / SLOT_ROWS + 1;
        let charge = charge.take_spare((column.rows + slots) * size_of::<u32>())?;
        Some(self.hashed.get_or_init(|| Box::new(HashedRows::new(column, slots, charge))))
    }

    /// Returns the range of a column of numbers; empty if all rows are null.
    pub(crate) fn bounds(&self, column: SearchedColumn<'_>) -> &RangeInclusive<i64> {
        self.bounds.get_or_init(|| {
            let numbers = (0..column.rows).filter_map(|row| column.number(row));
            let widen = |(min, max): (i64, i64), number| (min.min(number), max.max(number));
            let (min, max) = numbers.fold((i64::MAX, i64::MIN), widen);
            min..=max
        })
    }
}

#[expect(
    clippy::indexing_slicing,
    reason = "`starts` has an entry for each slot, and counts the rows"
)]
impl HashedRows {
    /// Sorts the rows into their slots by counting.
    fn new(column: SearchedColumn<'_>, slots: usize, charge: Charge) -> Self {
        let slot = |row| Some((row as u32, slot_of(column.hash(row)?, slots) as u32));
        let placed: Vec<(u32, u32)> = (0..column.rows).filter_map(slot).collect();
        let mut starts = vec![0_u32; slots + 1];
        for (_, slot) in &placed {
            starts[*slot as usize] += 1;
        }
        let mut end = 0;
        for count in &mut starts {
            end += *count;
            *count = end;
        }
        let mut rows = vec![0; placed.len()];
        for (row, slot) in placed.into_iter().rev() {
            let start = &mut starts[slot as usize];
            *start -= 1;
            rows[*start as usize] = row;
        }
        Self { starts, rows, _charge: charge }
    }

    /// Returns the rows whose value has this hash, and a few others.
    pub(crate) fn candidates(&self, hash: u64) -> &[u32] {
        let slot = slot_of(hash, self.starts.len() - 1);
        &self.rows[self.starts[slot] as usize..self.starts[slot + 1] as usize]
    }
}

#[expect(clippy::indexing_slicing, reason = "callers pass rows of this column")]
impl<'a> SearchedColumn<'a> {
    /// Returns `None` for a column of another type.
    pub(crate) fn of(array: &'a dyn Array) -> Option<Self> {
        use SearchedValues::{Bytes, Dictionary, Int16, Int32, Int64, Texts};
        let values = match array.data_type() {
            DataType::Int16 => Int16(array.as_primitive::<Int16Type>().values()),
            DataType::Int32 => Int32(array.as_primitive::<Int32Type>().values()),
            DataType::Date32 => Int32(array.as_primitive::<Date32Type>().values()),
            DataType::Int64 => Int64(array.as_primitive::<Int64Type>().values()),
            DataType::Timestamp(..) => {
                Int64(array.as_primitive_opt::<TimestampMicrosecondType>()?.values())
            }
            DataType::Utf8 => Texts(array.as_string()),
            DataType::Binary => Bytes(array.as_binary()),
            _ => {
                let texts = array.as_dictionary_opt::<UInt16Type>()?;
                Dictionary(texts.keys().values(), texts.values().as_string_opt()?)
            }
        };
        Some(Self { values, nulls: array.nulls(), rows: array.len() })
    }

    pub(crate) const fn kind(&self) -> ValueKind {
        use SearchedValues::{Bytes, Dictionary, Int16, Int32, Int64, Texts};
        match self.values {
            Int16(_) | Int32(_) | Int64(_) => ValueKind::Number,
            Texts(_) | Dictionary(..) => ValueKind::Text,
            Bytes(_) => ValueKind::Bytes,
        }
    }

    /// Returns the value of a row; `None` if it is null or no number.
    #[inline]
    pub(crate) fn number(&self, row: usize) -> Option<i64> {
        match self.values {
            _ if self.is_null(row) => None,
            SearchedValues::Int16(values) => Some(values[row].into()),
            SearchedValues::Int32(values) => Some(values[row].into()),
            SearchedValues::Int64(values) => Some(values[row]),
            SearchedValues::Texts(_)
            | SearchedValues::Dictionary(..)
            | SearchedValues::Bytes(_) => None,
        }
    }

    /// Returns the value of a row; `None` if it is null or a number.
    #[inline]
    pub(crate) fn bytes(&self, row: usize) -> Option<&'a [u8]> {
        match self.values {
            _ if self.is_null(row) => None,
            SearchedValues::Texts(texts) => Some(texts.value(row).as_bytes()),
            SearchedValues::Dictionary(keys, texts) => {
                Some(texts.value(keys[row].into()).as_bytes())
            }
            SearchedValues::Bytes(values) => Some(values.value(row)),
            SearchedValues::Int16(_) | SearchedValues::Int32(_) | SearchedValues::Int64(_) => None,
        }
    }

    /// Returns true if no row is null, and no value is greater than the next.
    pub(crate) fn ascends(&self) -> bool {
        self.nulls.is_none_or(|nulls| nulls.null_count() == 0)
            && (0..self.rows).map(|row| (self.number(row), self.bytes(row))).is_sorted()
    }

    /// Returns the rows of an [ascending](Self::ascends) column that have a value; `None` if that is of another kind.
    pub(crate) fn find_ascending(&self, value: &Value) -> Option<Range<usize>> {
        let wanted = match (self.kind(), value) {
            (ValueKind::Number, Value::Int(number)) => (Some(i64::try_from(*number).ok()?), None),
            (ValueKind::Text, Value::Text(text)) => (None, Some(text.as_bytes())),
            (ValueKind::Bytes, Value::Bytes(bytes)) => (None, Some(bytes.as_slice())),
            _ => return None,
        };
        let first_after = |is_before: fn(Ordering) -> bool| {
            let mut rows = 0..self.rows;
            while !rows.is_empty() {
                let middle = rows.start.midpoint(rows.end);
                match is_before((self.number(middle), self.bytes(middle)).cmp(&wanted)) {
                    true => rows.start = middle + 1,
                    false => rows.end = middle,
                }
            }
            rows.start
        };
        Some(first_after(Ordering::is_lt)..first_after(Ordering::is_le))
    }

    fn hash(&self, row: usize) -> Option<u64> {
        self.number(row).map(hash_number).or_else(|| self.bytes(row).map(xxh3_64))
    }

    #[inline]
    fn is_null(&self, row: usize) -> bool {
        self.nulls.is_some_and(|nulls| nulls.is_null(row))
    }
}

/// Returns the hash under which an index has a number. That of other values is their xxh3.
pub(crate) fn hash_number(number: i64) -> u64 {
    xxh3_64(&number.to_le_bytes())
}

fn slot_of(hash: u64, slots: usize) -> usize {
    ((u128::from(hash) * slots as u128) >> u64::BITS) as usize
}
