//! Finds the last rows of each key, for `DISTINCT`, `DISTINCT ON` and `last(value, time)`, without reading all others.
//!
//! Scans that share a [`Seen`] share the best value found so far for each key. A segment's key index tells which keys a
//! block holds. Runs whose best possible row is worse than a known one are skipped, and so are blocks of only such
//! runs. Without an index, a scan lists the keys of a block once. Unless they form runs, it compares the rows of a useful block one by one.

use std::{
    collections::{BTreeMap, HashMap, btree_map::Entry},
    fmt,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::{
    array::{Array, ArrayRef, BinaryArray, BooleanBufferBuilder, RecordBatch, UInt64Array},
    buffer::BooleanBuffer,
    compute::{partition, take_arrays},
    row::{RowConverter, SortField},
};
use hypertide_proto::predicate::Value;
use serde::{Deserialize, Serialize};

use super::{
    Scan, ScanStats,
    blocks::{Blocks, Place, RowChoice, Series, requested},
    numbers::NumberColumn,
};
use crate::{Error, segment::Segment};

/// Number of keys up to which rows without an index are compared. With more, the aggregate above the scan is faster.
const COMPARED_KEYS_MAX: usize = 1 << 14;

/// Least average length of the runs in a batch for which its keys are looked up by runs.
const RUN_ROWS_MIN: usize = 8;

/// A condition on the requested columns. It returns a bit for each row, set if the row passes.
pub type RowTest = dyn Fn(&RecordBatch) -> Result<BooleanBuffer, Error> + Send;

/// Selects the useful rows of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latest {
    /// Rows with equal values in these columns have the same key. If empty, all rows have the same key.
    pub keys: Vec<String>,
    /// Order among the rows of a key. All rows that tie for the first places are useful; without an order, any one row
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
    /// Number of places that are useful, at least 1.
    pub rows: usize,
}

impl LatestBy {
    /// Returns a number that is greater for a better value.
    fn score(&self, value: i128) -> i128 {
        if self.descending { value } else { !value }
    }
}

impl fmt::Display for Latest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.keys.join(", ");
        match &self.by {
            None => write!(f, "any of each ({keys})"),
            Some(LatestBy { column, descending, rows }) => {
                let count = if *rows > 1 { format!(" {rows}") } else { String::new() };
                write!(
                    f,
                    "{}{count} of each ({keys}) by {column}",
                    if *descending { "last" } else { "first" }
                )
            }
        }
    }
}

/// The best values found so far for each key, shared by several scans.
#[derive(Debug, Default)]
pub struct Seen(Mutex<BestScores>);

/// The [scores](LatestBy::score) of each key, the greatest first.
#[derive(Debug, Default)]
struct BestScores(HashMap<Box<[u8]>, Vec<i128>, foldhash::fast::RandomState>);

impl Seen {
    fn lock(&self) -> MutexGuard<'_, BestScores> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BestScores {
    /// Returns the score that a useful row of a key has at least.
    fn threshold(&self, key: &[u8], by: &LatestBy) -> i128 {
        self.0.get(key).map_or(i128::MIN, |best| threshold_of(best, by))
    }

    /// Records the scores of some rows of a key, each row only once, and returns the new threshold.
    fn offer(&mut self, key: &[u8], scores: impl IntoIterator<Item = i128>, by: &LatestBy) -> i128 {
        let best = match self.0.get_mut(key) {
            Some(best) => best,
            None => self.0.entry(key.into()).or_insert_with(|| Vec::with_capacity(1)),
        };
        for score in scores {
            if score > threshold_of(best, by) {
                best.truncate(by.rows.saturating_sub(1));
                best.insert(best.partition_point(|own| *own >= score), score);
            }
        }
        threshold_of(best, by)
    }
}

fn threshold_of(best: &[i128], by: &LatestBy) -> i128 {
    best.last().filter(|_| best.len() >= by.rows).map_or(i128::MIN, |last| *last)
}

/// Keys encoded as bytes, equal if and only if the keys are equal.
type KeyBytes = Arc<BinaryArray>;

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
            Some(LatestBy { column, descending, .. }) => self.ordered(column, *descending),
            None => self.listed(),
        };
        self.finder = Some(Finder { latest, seen, runs: BTreeMap::new() });
        self
    }

    /// Lets [`Scan::latest`] choose only among the rows that pass a test.
    #[must_use]
    pub fn among(mut self, test: Box<RowTest>) -> Self {
        self.row_test = Some(test);
        self
    }
}

impl Finder {
    /// Determines which runs of a block may be useful.
    pub(super) fn use_of(
        &mut self,
        place: &Place,
        blocks: &mut Blocks,
        stats: &mut ScanStats,
    ) -> Result<Use, Error> {
        let &Place { ref segment, block, .. } = place;
        let keys = match self.runs.entry(segment.key().segment) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => new.insert(run_keys(segment, &self.latest.keys)?).clone(),
        };
        let Some(keys) = keys else { return self.use_without_index(place, blocks, stats) };
        let by = self.latest.by.as_ref();
        let bound = by.and_then(|by| bound(segment, block, by));
        let rows = segment.block_rows(block);
        let seen = self.seen.lock();
        let may_win = |(_, run): &(Range<usize>, usize)| match by {
            Some(by) => {
                bound.is_none_or(|bound| by.score(bound) >= seen.threshold(keys.value(*run), by))
            }
            None => !seen.0.contains_key(keys.value(*run)),
        };
        let matches = |(run, _): &(Range<usize>, usize)| match &place.series {
            Series::All => true,
            Series::Some(ranges) => ranges
                .get(ranges.partition_point(|own| own.end <= run.start))
                .is_some_and(|own| own.start < run.end),
        };
        let runs: Vec<_> =
            runs_within(segment, &rows, keys.len()).filter(matches).filter(may_win).collect();
        if runs.is_empty() {
            return Ok(Use::None);
        }
        Ok(Use::Runs(Runs { by: by.cloned(), seen: Arc::clone(&self.seen), keys, runs }))
    }

    fn use_without_index(
        &self,
        place: &Place,
        blocks: &mut Blocks,
        stats: &mut ScanStats,
    ) -> Result<Use, Error> {
        let known = self.seen.lock().0.len();
        if let Some(by) =
            self.latest.by.as_ref().filter(|_| (1..COMPARED_KEYS_MAX).contains(&known))
            && let Some(bound) = bound(&place.segment, place.block, by)
            && let Some(mut keys) = blocks.distinct_keys(place, &self.latest.keys, stats)?
        {
            let seen = self.seen.lock();
            keys.passing
                .retain(|at| by.score(bound) >= seen.threshold(keys.encoded.value(*at), by));
            if keys.passing.is_empty() {
                return Ok(Use::None);
            }
            if let Some(runs) = keys.runs {
                let runs = runs
                    .into_iter()
                    .zip(0..)
                    .filter(|(_, at)| keys.passing.binary_search(at).is_ok());
                return Ok(Use::Runs(Runs {
                    runs: runs.collect(),
                    by: Some(by.clone()),
                    seen: Arc::clone(&self.seen),
                    keys: Arc::new(keys.encoded),
                }));
            }
        }
        Ok(Use::Unknown)
    }

    /// Returns the runs of equal keys in a batch; `None` if they are short.
    fn long_runs(&self, columns: &[ArrayRef], rows: usize) -> Result<Option<Runs>, Error> {
        let runs = partition(columns).map_err(cannot_compare)?;
        if runs.is_empty() || runs.len() * RUN_ROWS_MIN > rows {
            return Ok(None);
        }
        let runs: Vec<_> = runs.ranges().into_iter().zip(0..).collect();
        let starts = UInt64Array::from_iter_values(runs.iter().map(|(run, _)| run.start as u64));
        let keys =
            Arc::new(encoded_keys(&take_arrays(columns, &starts, None).map_err(cannot_compare)?)?);
        Ok(Some(Runs { by: self.latest.by.clone(), seen: Arc::clone(&self.seen), keys, runs }))
    }

    /// Selects the useful rows of a batch; `None` keeps all.
    pub(super) fn useful(&self, rows: &RecordBatch) -> Result<Option<BooleanBuffer>, Error> {
        let is_full = self.seen.lock().0.len() >= COMPARED_KEYS_MAX;
        let has_index = self.runs.values().any(Option::is_some);
        let Some(by) = self.latest.by.as_ref().filter(|_| has_index || !is_full) else {
            return Ok(None);
        };
        let values = requested(rows, &by.column)?;
        let columns = self.latest.keys.iter().map(|name| requested(rows, name).cloned());
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        if !columns.is_empty()
            && let Some(mut runs) = self.long_runs(&columns, rows.num_rows())?
        {
            return Ok(Some(runs.useful(&BooleanBuffer::new_set(rows.num_rows()), Some(values))));
        }
        if is_full {
            return Ok(None);
        }
        let values = NumberColumn::of(values);
        let keys = (!columns.is_empty()).then(|| encoded_keys(&columns)).transpose()?;
        let key_of = |row: usize| keys.as_ref().map_or(&[][..], |keys| keys.value(row));
        let mut seen = self.seen.lock();
        let scores = (0..rows.num_rows()).filter_map(|row| Some((row, by.score(values.get(row)?))));
        let leading: Vec<_> = scores
            .filter(|(row, score)| *score >= seen.offer(key_of(*row), [*score], by))
            .collect();
        let mut kept = BooleanBufferBuilder::new(rows.num_rows());
        kept.append_n(rows.num_rows(), false);
        for (row, score) in leading {
            kept.set_bit(row, score >= seen.threshold(key_of(row), by));
        }
        Ok(Some(kept.finish()))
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
            let key = self.keys.value(*run);
            let of_run = left.slice(range.start, range.len());
            // Slices of adjacent rows let the loops below run without a test for each row.
            let rows =
                || of_run.set_slices().flat_map(|(from, to)| range.start + from..range.start + to);
            let Some((by, values)) = &order else {
                if let Some(first) = rows().next()
                    && self.seen.lock().0.insert(key.into(), Vec::new()).is_none()
                {
                    kept.set_bit(first, true);
                }
                continue;
            };
            let score = |row| by.score(values.value(row));
            let Some(best) = rows().map(score).max() else { continue };
            let threshold = match by.rows {
                1 => self.seen.lock().offer(key, [best], by),
                places => {
                    let mut scores: Vec<_> = rows().map(score).collect();
                    // Sorted runs take linear time, in either direction.
                    scores.sort_unstable();
                    self.seen.lock().offer(key, scores.into_iter().rev().take(places), by)
                }
            };
            if best >= threshold {
                rows()
                    .filter(|row| score(*row) >= threshold)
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
        return Ok(Some(Arc::new(BinaryArray::from_iter_values([b""]))));
    }
    let columns: Option<Vec<ArrayRef>> = names.iter().map(|name| segment.run_keys(name)).collect();
    let Some(columns) = columns else { return Ok(None) };
    Ok(Some(Arc::new(encoded_keys(&columns)?)))
}

/// Encodes keys as bytes, which are the same for plain values and for those of dictionaries.
pub(super) fn encoded_keys(columns: &[ArrayRef]) -> Result<BinaryArray, Error> {
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone()));
    let convert = |fields: Vec<SortField>| {
        RowConverter::new(fields)?.convert_columns(columns)?.try_into_binary()
    };
    convert(fields.collect()).map_err(cannot_compare)
}

fn cannot_compare(error: arrow::error::ArrowError) -> Error {
    Error::Invalid(format!("cannot compare keys: {error}"))
}
