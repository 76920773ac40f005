//! Finds the rows of a batch in memory that pass lists of values and ranges of numbers, by the indexes of its part.

use std::ops::RangeInclusive;

use arrow::{array::RecordBatch, buffer::BooleanBuffer};
use hypertide_proto::predicate::{Term, Test, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::PartBatch;
use crate::{
    chunk::{
        Rows,
        part_index::{FilteredColumn, SearchedColumn, ValueKind, hash_number},
    },
    exact,
};

/// Number of rows up to which a batch gets no index.
const UNINDEXED_ROWS_MAX: usize = 8;
/// Number of rows up to which testing and copying each one is faster than passing on a batch of their own.
const FEW_ROWS: usize = 256;
/// Beyond that, an index must exclude all but the rows of a batch divided by this number. Otherwise testing whole columns is faster.
const FOUND_SHARE: usize = 12;
/// Length of a list up to which the filter of a part is likely to lack all its values.
const FILTERED_VALUES_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct RowSearch {
    /// The terms of a predicate that the search decides: ranges first, then lists by their length.
    terms: Vec<SearchTerm>,
    /// The columns that must be NULL, which excludes batches without one.
    null_columns: Vec<String>,
    /// The position in `terms` of the shortest list, unless it is too long for the filters of parts.
    filtered: Option<(usize, FilteredColumn)>,
}

#[derive(Debug)]
struct SearchTerm {
    /// Position in the predicate.
    position: usize,
    column: String,
    kind: ValueKind,
    wanted: WantedValues,
    /// Hashes of the listed values.
    hashes: Vec<u64>,
}

/// The values that pass a term. Lists are sorted and not empty.
#[derive(Debug)]
enum WantedValues {
    Range(RangeInclusive<i128>),
    Numbers(Vec<i64>),
    Strings(Vec<Vec<u8>>),
}

impl RowSearch {
    pub(super) fn new(terms: &[Term]) -> Self {
        let of_nulls = terms.iter().filter(|term| term.test == Test::IsNull);
        let null_columns = of_nulls.map(|term| term.column.clone()).collect();
        let terms = terms.iter().enumerate().filter_map(|(at, term)| SearchTerm::new(at, term));
        let mut terms: Vec<SearchTerm> = terms.collect();
        terms.sort_by_key(|term| term.hashes.len());
        let mut lists = terms.iter().enumerate();
        let filtered =
            lists.find(|(_, term)| (1..=FILTERED_VALUES_MAX).contains(&term.hashes.len()));
        let filtered = filtered.map(|(at, term)| (at, FilteredColumn::of(&term.column, term.kind)));
        Self { terms, null_columns, filtered }
    }

    /// Returns false if no row of a part passes.
    pub(super) fn may_find_in(&self, part: &Rows) -> bool {
        let Some((at, name)) = self.filtered else { return true };
        let term = self.terms.get(at).expect("it is the position of a term");
        part.may_have_values(name, &term.hashes, |rows| Some(term.column_in(rows)?.1))
    }

    /// Returns the positions in the predicate of the terms that [`RowSearch::find_rows`] decides for a batch.
    pub(super) fn decided_terms(&self, batch: &PartBatch) -> Vec<usize> {
        let decided = self.terms.iter().filter(|term| term.column_in(batch.rows()).is_some());
        decided.map(|term| term.position).collect()
    }

    /// Returns the rows that may be `alive` and pass these terms, in order; `None` if they may be many.
    pub(super) fn find_rows(
        &self,
        batch: &PartBatch,
        alive: Option<&BooleanBuffer>,
    ) -> Option<Vec<u32>> {
        let count = batch.rows().num_rows();
        let alive_count = alive.map_or(count, BooleanBuffer::count_set_bits);
        let mut columns =
            self.null_columns.iter().filter_map(|own| batch.rows().column_by_name(own));
        if alive_count == 0 || columns.any(|values| values.logical_null_count() == 0) {
            return Some(Vec::new());
        }
        let mut undecided = Vec::with_capacity(self.terms.len());
        let mut found = None;
        for term in &self.terms {
            let Some((position, column)) = term.column_in(batch.rows()) else { continue };
            if count > UNINDEXED_ROWS_MAX {
                let index = batch.part.column_index(batch.number, position);
                match term.wanted.outcome_for_all(|| index.bounds(column).clone()) {
                    Some(false) => return Some(Vec::new()),
                    Some(true) if batch.rows().column(position).null_count() == 0 => continue,
                    _ => {}
                }
                let most = FEW_ROWS.max(count / FOUND_SHARE).min(count);
                if found.is_none() && (1..most).contains(&term.hashes.len()) {
                    let hashed = index.hashed(column, &batch.part.charge);
                    found = hashed.and_then(|hashed| {
                        unite_rows(term.hashes.iter().map(|hash| hashed.candidates(*hash)), most)
                    });
                }
            }
            undecided.push((&term.wanted, column));
        }
        let mut rows = match (found, alive) {
            (None, _) if alive_count > FEW_ROWS => return None,
            (None, None) => (0..count as u32).collect(),
            (None, Some(alive)) => alive.set_indices_u32().collect(),
            (Some(mut rows), alive) => {
                rows.retain(|row| alive.is_none_or(|alive| alive.value(*row as usize)));
                rows
            }
        };
        for (wanted, column) in undecided {
            wanted.retain_rows(&mut rows, column);
        }
        Some(rows)
    }
}

impl SearchTerm {
    /// Returns `None` for a term that the search cannot decide.
    fn new(position: usize, Term { column, test }: &Term) -> Option<Self> {
        let values = exact::values_of(test);
        let kind = kind_of(values.first()?)?;
        if values.iter().any(|value| kind_of(value) != Some(kind)) {
            return None;
        }
        let (wanted, hashes) = match (test, values) {
            (Test::In(_), [Value::Int(_), ..]) => {
                let mut numbers: Vec<i64> = values.iter().map(number_of).collect::<Option<_>>()?;
                numbers.sort_unstable();
                let hashes = numbers.iter().copied().map(hash_number).collect();
                (WantedValues::Numbers(numbers), hashes)
            }
            (Test::In(_), _) => {
                let mut strings: Vec<Vec<u8>> =
                    values.iter().map(bytes_of).collect::<Option<_>>()?;
                strings.sort_unstable();
                let hashes = strings.iter().map(|bytes| xxh3_64(bytes)).collect();
                (WantedValues::Strings(strings), hashes)
            }
            (_, [Value::Int(bound)]) => {
                let (min, max) = exact::bounds(test, &[*bound])?;
                (WantedValues::Range(min..=max), Vec::new())
            }
            _ => return None,
        };
        Some(Self { position, column: column.clone(), kind, wanted, hashes })
    }

    /// Returns the term's column with its position; `None` if the batch lacks it, or has another type.
    fn column_in<'a>(&self, rows: &'a RecordBatch) -> Option<(usize, SearchedColumn<'a>)> {
        let (position, _) = rows.schema_ref().column_with_name(&self.column)?;
        let column = SearchedColumn::of(rows.column(position).as_ref())?;
        (column.kind() == self.kind).then_some((position, column))
    }
}

impl WantedValues {
    /// Returns true if all numbers within the bounds of a column pass, false if none does, and `None` in doubt.
    fn outcome_for_all(&self, bounds: impl FnOnce() -> RangeInclusive<i64>) -> Option<bool> {
        match self {
            Self::Range(range) => {
                let (min, max) = bounds().into_inner();
                if i128::from(max) < *range.start() || i128::from(min) > *range.end() {
                    return Some(false);
                }
                (range.contains(&min.into()) && range.contains(&max.into())).then_some(true)
            }
            Self::Numbers(numbers) => {
                let (min, max) = bounds().into_inner();
                let least = numbers.get(numbers.partition_point(|number| *number < min));
                least.is_none_or(|number| *number > max).then_some(false)
            }
            Self::Strings(_) => None,
        }
    }

    /// Removes the rows whose value does not pass.
    fn retain_rows(&self, rows: &mut Vec<u32>, column: SearchedColumn<'_>) {
        let number = |row: &u32| column.number(*row as usize);
        match self {
            Self::Range(range) => {
                rows.retain(|row| number(row).is_some_and(|own| range.contains(&own.into())));
            }
            Self::Numbers(numbers) => {
                rows.retain(|row| {
                    number(row).is_some_and(|own| numbers.binary_search(&own).is_ok())
                });
            }
            Self::Strings(strings) => {
                // The rows of a series point to the same entry of a dictionary, which is compared once.
                let mut passed: Option<&[u8]> = None;
                rows.retain(|row| {
                    passed = column.bytes(*row as usize).filter(|own| {
                        passed.is_some_and(|passed| std::ptr::eq(passed, *own))
                            || strings.binary_search_by(|listed| listed.as_slice().cmp(own)).is_ok()
                    });
                    passed.is_some()
                });
            }
        }
    }
}

/// Unites sorted lists of rows; `None` if they have more than `most` entries.
fn unite_rows<'a>(
    lists: impl ExactSizeIterator<Item = &'a [u32]>,
    most: usize,
) -> Option<Vec<u32>> {
    let are_several = lists.len() > 1;
    let mut rows = Vec::new();
    for list in lists {
        if rows.len() + list.len() > most {
            return None;
        }
        rows.extend_from_slice(list);
    }
    if are_several {
        rows.sort();
        rows.dedup();
    }
    Some(rows)
}

const fn kind_of(value: &Value) -> Option<ValueKind> {
    match value {
        Value::Int(_) => Some(ValueKind::Number),
        Value::Text(_) => Some(ValueKind::Text),
        Value::Bytes(_) => Some(ValueKind::Bytes),
        Value::Float(_) | Value::Bool(_) => None,
    }
}

fn number_of(value: &Value) -> Option<i64> {
    if let Value::Int(number) = value { i64::try_from(*number).ok() } else { None }
}

fn bytes_of(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Text(text) => Some(text.clone().into_bytes()),
        Value::Bytes(bytes) => Some(bytes.clone()),
        Value::Int(_) | Value::Float(_) | Value::Bool(_) => None,
    }
}
