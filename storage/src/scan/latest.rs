//! Finds the last rows of each key, for `DISTINCT`, `DISTINCT ON` and `last(value, time)`, without reading all others.
//!
//! Scans that share a [`Seen`] share the best value found so far for each key. A segment's key index tells which keys a
//! block holds. Runs whose best possible row is worse than a known one are skipped, and so are blocks of only such
//! runs. Recent rows, and those of segments without an index, are compared one by one.

use std::{
    collections::{BTreeMap, HashMap, btree_map::Entry},
    fmt,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{Array, ArrayRef, BooleanBufferBuilder, RecordBatch},
    buffer::BooleanBuffer,
    row::{RowConverter, Rows, SortField},
};
use hypertide_proto::predicate::Value;
use serde::{Deserialize, Serialize};

use super::{
    Candidate, Scan,
    blocks::{RowChoice, requested},
    numbers::NumberColumn,
};
use crate::{Error, segment::Segment};

/// Number of keys up to which rows without an index are compared. With more, the aggregate above the scan is faster.
const COMPARED_KEYS_MAX: usize = 1 << 14;

/// Selects the useful rows of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latest {
    /// Rows with equal values in these columns have the same key. If empty, all rows have the same key.
    pub keys: Vec<String>,
    /// Order among the rows of a key. All rows that tie for the first place are useful; without an order, any one row
    /// is.
    pub by: Option<LatestBy>,
}

/// The order among the rows of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestBy {
    /// An integer, decimal, timestamp or date column. Rows in which it is null are not useful.
    pub column: String,
    /// True if the greatest values come first.
    pub descending: bool,
}

impl fmt::Display for Latest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.keys.join(", ");
        match &self.by {
            None => write!(f, "any of each ({keys})"),
            Some(LatestBy { column, descending: true }) => {
                write!(f, "last of each ({keys}) by {column}")
            }
            Some(LatestBy { column, descending: false }) => {
                write!(f, "first of each ({keys}) by {column}")
            }
        }
    }
}

/// The best value found so far for each key, shared by several scans.
#[derive(Debug, Default)]
pub struct Seen(Mutex<HashMap<Vec<u8>, i128>>);

impl Seen {
    /// Records a value for a key and returns the best one so far.
    fn offer(&self, key: &[u8], value: i128, descending: bool) -> i128 {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match seen.get_mut(key) {
            Some(best) => {
                *best = if descending { value.max(*best) } else { value.min(*best) };
                *best
            }
            None => {
                seen.insert(key.to_vec(), value);
                value
            }
        }
    }

    /// Returns false if there are so many keys that comparing rows one by one would take too long.
    fn has_room(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len() < COMPARED_KEYS_MAX
    }

    /// Records a key and returns true if it is new.
    fn first(&self, key: &[u8]) -> bool {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.insert(key.to_vec(), 0).is_none()
    }

    /// Returns true if a row of this key may be useful, given the best value `bound` that it can have.
    fn may_win(&self, key: &[u8], by: Option<&LatestBy>, bound: Option<i128>) -> bool {
        let seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match (seen.get(key), by, bound) {
            (None, ..) => true,
            (Some(_), None, _) => false,
            (Some(_), Some(_), None) => true,
            (Some(best), Some(by), Some(bound)) => {
                if by.descending {
                    bound >= *best
                } else {
                    bound <= *best
                }
            }
        }
    }
}

/// Keys encoded as bytes, equal if and only if the keys are equal.
type KeyBytes = Arc<Vec<Vec<u8>>>;

/// The state of one scan that looks for the best rows.
#[derive(Debug)]
pub(super) struct Finder {
    latest: Latest,
    seen: Arc<Seen>,
    /// Keys of the runs in each segment read so far, by segment number; `None` for a segment without a matching index.
    runs: BTreeMap<u64, Option<KeyBytes>>,
}

/// The runs of a block that may hold useful rows.
#[derive(Debug)]
pub(super) struct Runs {
    by: Option<LatestBy>,
    seen: Arc<Seen>,
    keys: KeyBytes,
    /// Row ranges in the block, each with the number of its run.
    runs: Vec<(Range<usize>, usize)>,
}

/// Usefulness of a block.
#[derive(Debug)]
pub(super) enum Use {
    /// No row is useful.
    None,
    /// Only these runs may be useful.
    Runs(Runs),
    /// Unknown: every row must be checked.
    Unknown,
}

impl Scan {
    /// Limits the scan to useful rows. Rows worse than the best in `seen` are excluded, but others beside the best may
    /// be returned. Call this before taking the first batch.
    #[must_use]
    pub fn latest(mut self, latest: Latest, seen: Arc<Seen>) -> Self {
        self = match &latest.by {
            Some(LatestBy { column, descending }) => self.ordered(column, *descending),
            None => self.listed(),
        };
        self.finder = Some(Finder { latest, seen, runs: BTreeMap::new() });
        self
    }
}

impl Finder {
    /// Determines which runs of a block may be useful.
    pub(super) fn use_of(&mut self, candidate: &Candidate, block: usize) -> Result<Use, Error> {
        let segment = &candidate.segment;
        let keys = match self.runs.entry(segment.key().segment) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => new.insert(run_keys(segment, &self.latest.keys)?).clone(),
        };
        let Some(keys) = keys else { return Ok(Use::Unknown) };
        let by = self.latest.by.as_ref();
        let bound = by.and_then(|by| bound(segment, block, by));
        let rows = segment.block_rows(block);
        let may_win = |(_, run): &(Range<usize>, usize)| {
            keys.get(*run).is_none_or(|key| self.seen.may_win(key, by, bound))
        };
        let runs: Vec<_> = runs_within(segment, &rows, keys.len()).filter(may_win).collect();
        if runs.is_empty() {
            return Ok(Use::None);
        }
        Ok(Use::Runs(Runs { by: by.cloned(), seen: Arc::clone(&self.seen), keys, runs }))
    }

    /// Selects the useful rows of a batch; `None` keeps all.
    pub(super) fn useful(&self, rows: &RecordBatch) -> Result<Option<BooleanBuffer>, Error> {
        let Some(by) = self.latest.by.as_ref().filter(|_| self.seen.has_room()) else {
            return Ok(None);
        };
        let values = NumberColumn::of(requested(rows, &by.column)?);
        let columns = self.latest.keys.iter().map(|name| requested(rows, name).cloned());
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let keys = (!columns.is_empty()).then(|| encoded_keys(&columns)).transpose()?;
        let key_of = |row: usize| keys.as_ref().map_or(&[][..], |keys| keys.row(row).data());
        let mut best: HashMap<&[u8], i128> = HashMap::new();
        for row in 0..rows.num_rows() {
            let Some(value) = values.get(row) else { continue };
            let known = best.entry(key_of(row)).or_insert(value);
            *known = if by.descending { value.max(*known) } else { value.min(*known) };
        }
        best.retain(|key, value| self.seen.offer(key, *value, by.descending) == *value);
        let wins = |row| best.get(key_of(row)).is_some_and(|best| values.get(row) == Some(*best));
        Ok(Some(match best.is_empty() {
            true => BooleanBuffer::new_unset(rows.num_rows()),
            false => BooleanBuffer::collect_bool(rows.num_rows(), wins),
        }))
    }
}

impl RowChoice for Runs {
    fn by(&self) -> Option<&str> {
        self.by.as_ref().map(|by| by.column.as_str())
    }

    fn useful(&mut self, left: &BooleanBuffer, values: Option<&ArrayRef>) -> BooleanBuffer {
        let mut kept = BooleanBufferBuilder::new(left.len());
        kept.append_n(left.len(), false);
        let order = self.by.as_ref().zip(values.map(|values| NumberColumn::of(values)));
        let left = order.as_ref().map_or_else(|| left.clone(), |(_, values)| values.present(left));
        for (range, run) in &self.runs {
            let Some(key) = self.keys.get(*run) else { continue };
            let of_run = left.slice(range.start, range.len());
            // Slices of adjacent rows let the loops below run without a test for each row.
            let rows =
                || of_run.set_slices().flat_map(|(from, to)| range.start + from..range.start + to);
            let Some((by, values)) = &order else {
                if let Some(first) = rows().next()
                    && self.seen.first(key)
                {
                    kept.set_bit(first, true);
                }
                continue;
            };
            let numbers = rows().map(|row| values.value(row));
            let best = if by.descending { numbers.max() } else { numbers.min() };
            let Some(best) = best else { continue };
            if self.seen.offer(key, best, by.descending) == best {
                rows()
                    .filter(|row| values.value(*row) == best)
                    .for_each(|row| kept.set_bit(row, true));
            }
        }
        kept.finish()
    }
}

/// Returns the best value that a block can hold.
fn bound(segment: &Segment, block: usize, by: &LatestBy) -> Option<i128> {
    let zone = segment.block_zone(block, &by.column)?;
    match if by.descending { zone.max } else { zone.min } {
        Some(Value::Int(bound)) => Some(*bound),
        _ => None,
    }
}

/// Returns the runs that overlap a row range of a segment, as positions relative to the start of the range.
fn runs_within(
    segment: &Segment,
    rows: &Range<u64>,
    runs: usize,
) -> impl Iterator<Item = (Range<usize>, usize)> {
    let starts = segment.run_starts();
    // Without requested key columns, the whole segment is one run.
    let start_of = move |run: usize| match run {
        0 => 0,
        run => starts.get(run).copied().map_or(u64::MAX, u64::from),
    };
    let first = if runs == 1 {
        0
    } else {
        starts.partition_point(|start| u64::from(*start) <= rows.start).saturating_sub(1)
    };
    let (from, to) = (rows.start, rows.end);
    (first..runs).take_while(move |run| start_of(*run) < to).map(move |run| {
        let next = if run + 1 == runs { to } else { start_of(run + 1) };
        let (start, end) = (start_of(run).max(from) - from, next.min(to) - from);
        (start as usize..end as usize, run)
    })
}

/// Returns the keys of a segment's runs; `None` if its index does not cover all these columns.
fn run_keys(segment: &Segment, names: &[String]) -> Result<Option<KeyBytes>, Error> {
    if names.is_empty() {
        return Ok(Some(Arc::new(vec![Vec::new()])));
    }
    let columns: Option<Vec<ArrayRef>> = names.iter().map(|name| segment.run_keys(name)).collect();
    let Some(columns) = columns else { return Ok(None) };
    let keys = encoded_keys(&columns)?;
    Ok(Some(Arc::new(keys.iter().map(|key| key.as_ref().to_vec()).collect())))
}

/// Encodes keys as bytes, which are the same for plain values and for those of dictionaries.
fn encoded_keys(columns: &[ArrayRef]) -> Result<Rows, Error> {
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone()));
    let convert = |fields: Vec<SortField>| RowConverter::new(fields)?.convert_columns(columns);
    convert(fields.collect())
        .map_err(|error| Error::Invalid(format!("cannot compare keys: {error}")))
}
