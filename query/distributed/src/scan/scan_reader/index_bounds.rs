//! Narrows the scan for `ORDER BY … LIMIT`: an index guesses a value that the first rows reach, and a probe counts the rows up to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::RecordBatch,
    compute::{SortOptions, filter_record_batch},
};
use datafusion::error::Result;
use hypertide_proto::{predicate::Test, schema::Column};
use hypertide_storage::{IndexKey, IndexLookup, Scan, TupleOrder, passing};

use super::{Reader, store_error};
use crate::{ExpressionKey, ExpressionOrder, ScanExpression, ScanOrder, ScanSpec, ScannedChunk};

/// Factor between two guesses of the rows of an index that a top-k scan needs, and their greatest number.
const GUESS_FACTOR: usize = 16;
const GUESSED_ROWS_MAX: usize = 16_384;

/// A condition that the first rows pass, and few others.
pub(super) enum IndexBound<'a> {
    Column(&'a str, Test),
    Expression(IndexLookup),
    /// Unlike the others, it also holds for the NULLs that come first in a [`ScanOrder`].
    Tuple(IndexLookup),
}

type SortKeys = [(Arc<ExpressionKey>, SortOptions)];

impl Reader {
    /// Returns the bound that an index of the order gives.
    pub(super) fn bound_by_index(
        &self,
        scan: &mut Scan,
        chunk: &ScannedChunk,
    ) -> Result<Option<IndexBound<'_>>> {
        let spec = &self.spec;
        let column = spec
            .order
            .as_ref()
            .filter(|own| own.rows.is_some() && spec.index_on_stored(&own.column).is_some());
        let order = spec.expression_order.as_deref();
        let keys = order.iter().flat_map(|own| &own.keys);
        let keys: Vec<_> =
            keys.take_while(|(key, _)| spec.index_for(key).is_some()).cloned().collect();
        if (column.is_none() && keys.is_empty())
            || (spec.index_lookups().iter().any(IndexLookup::has_list) && scan.finds_few_rows())
        {
            return Ok(None);
        }
        if let Some(order) = order
            && let Some(first) = self.bound_tuple(&keys, order, scan, chunk)?
        {
            return Ok(Some(IndexBound::Tuple(first)));
        }
        match (column, order.zip(keys.first())) {
            (Some(order), _) => self.bound_column(order, scan, chunk),
            (None, Some((order, (key, options)))) => {
                let mut range = self.range_of(key)?;
                // Any comparison of the key rejects NULL, and another scan may read those of a column.
                let with_nulls = options.nulls_first
                    && range.tests.iter().all(|own| *own == Test::IsNull)
                    && self.order_with_first_nulls().is_none();
                let read = self.spec_reading(keys.split_at(1).0, order, chunk);
                let is_found =
                    self.shorten((&mut range, options.descending), (order, &read), scan, chunk)?;
                Ok(is_found.then_some(IndexBound::Expression(IndexLookup { with_nulls, ..range })))
            }
            (None, None) => Ok(None),
        }
    }

    fn bound_column(
        &self,
        order: &ScanOrder,
        scan: &mut Scan,
        chunk: &ScannedChunk,
    ) -> Result<Option<IndexBound<'_>>> {
        let column = self.spec.columns.iter().find(|own| own.name == order.column);
        let Some((column, wanted)) = column.zip(order.rows) else { return Ok(None) };
        let range = self.range_of(&Arc::new(ExpressionKey::of_column(column)))?;
        let read = self.spec_of_columns(vec![column.clone()], chunk);
        let is_filtered = !self.spec.text_conditions.is_empty()
            || self.spec.predicate.terms.iter().any(|own| own.column != column.name);
        let mut guesses = BoundGuesses::new(wanted, is_filtered, order.descending);
        while let Some(test) = guesses.next(scan, &range) {
            let spec = read.with_test(&column.name, test.clone());
            let mut probe = self.filtered_scan(&spec, chunk, None)?.limit(wanted as u64);
            let found = probe.try_fold(0, |found, rows| rows.map(|rows| found + rows.num_rows()));
            if found.map_err(store_error)? == wanted {
                return Ok(Some(IndexBound::Column(&column.name, test)));
            }
        }
        Ok(None)
    }

    /// Uses one index over the fixed values and the keys of an order, unless that of its first key does as well.
    fn bound_tuple(
        &self,
        keys: &SortKeys,
        order: &ExpressionOrder,
        scan: &mut Scan,
        chunk: &ScannedChunk,
    ) -> Result<Option<IndexLookup>> {
        let Some(((first, _), later)) = keys.split_first() else { return Ok(None) };
        let mut fixed = self.spec.fixed_keys_beside(first);
        // Leading keys of the order keep their places, so that the branches of `(a, b) > (1, 2)` share one index.
        for (key, _) in keys {
            let Some(at) = fixed.iter().position(|own| own.is_like(key)) else { break };
            fixed.remove(at);
        }
        let first = order_key(first)?;
        let is_needed = (!fixed.is_empty() && !scan.is_in_order_of(&first))
            || (!later.is_empty() && scan.has_ties(&first));
        if !is_needed || scan.finds_few_rows() {
            return Ok(None);
        }
        // The columns of a predicate have no index of their own.
        let mut lookups = self.spec.index_lookups();
        lookups.extend(
            fixed.iter().map(|key| IndexLookup::new(key.to_index_key(), self.tests_of(key))),
        );
        let fixed = fixed.into_iter().map(|key| (key, SortOptions::new(false, false)));
        let keys: Vec<_> = fixed.chain(keys.iter().cloned()).collect();
        let parts =
            keys.iter().map(|(key, own)| Ok((key.to_index_key(), key.value.data_type()?, *own)));
        let Some(tuple) = TupleOrder::new(parts.collect::<Result<Vec<_>>>()?) else {
            return Ok(None);
        };
        let branches = self.spec.lookups_of_ors().next().unwrap_or_default();
        let mut range = tuple.lookup(&lookups, &branches);
        if !scan.has_index(&range.key) {
            return Ok(None);
        }
        let read = self.spec_reading(&keys, order, chunk);
        self.shorten((&mut range, false), (order, &read), scan, chunk)?;
        Ok(Some(range))
    }

    /// Ends a range after the first rows of an order. Returns false if no probe has found them.
    fn shorten(
        &self,
        (range, descending): (&mut IndexLookup, bool),
        (order, read): (&ExpressionOrder, &ScanSpec),
        scan: &mut Scan,
        chunk: &ScannedChunk,
    ) -> Result<bool> {
        let mut guesses = BoundGuesses::new(order.rows, true, descending);
        while let Some(test) = guesses.next(scan, range) {
            let (mut shorter, mut found) = (range.clone(), 0);
            shorter.tests.push(test.clone());
            for rows in self.filtered_scan(read, chunk, Some(&shorter))? {
                let rows = rows.map_err(store_error)?;
                // The operators above report the error of an expression, if they need its value.
                let Ok(passed) = count_passing(rows, &order.conditions, (&range.key, &test)) else {
                    return Ok(false);
                };
                found += passed;
                if found >= order.rows {
                    *range = shorter;
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the values that the rows may have for the key of an order.
    fn range_of(&self, key: &Arc<ExpressionKey>) -> Result<IndexLookup> {
        Ok(IndexLookup::new(order_key(key)?, self.tests_of(key)))
    }

    fn tests_of(&self, key: &ExpressionKey) -> Vec<Test> {
        let tests = self.spec.tests_by_key().filter(|(own, _)| own.is_like(key));
        tests.map(|(_, test)| test.clone()).collect()
    }

    /// Returns the specification of the same rows, with the whole values that some keys and the conditions of an order read.
    fn spec_reading(
        &self,
        keys: &SortKeys,
        order: &ExpressionOrder,
        chunk: &ScannedChunk,
    ) -> ScanSpec {
        let tested = order.conditions.iter().map(|(value, _)| value);
        let columns =
            keys.iter().map(|(key, _)| &key.value).chain(tested).flat_map(|own| &own.columns);
        let columns: BTreeMap<_, _> = columns.map(|own| (own.stored_name(), own)).collect();
        self.spec_of_columns(columns.into_values().cloned().collect(), chunk)
    }

    fn spec_of_columns(&self, columns: Vec<Column>, chunk: &ScannedChunk) -> ScanSpec {
        let mut spec = ScanSpec {
            columns,
            ids: BTreeSet::new(),
            unconverted: BTreeSet::new(),
            members: BTreeMap::new(),
            ..self.spec.clone()
        };
        spec.enter_chunk(chunk.id);
        spec
    }
}

fn order_key(key: &Arc<ExpressionKey>) -> Result<IndexKey> {
    Ok(key.to_index_key().for_order_of(&key.value.data_type()?))
}

/// Bounds for growing numbers of rows, since some of the first ones may be deleted, or fail other conditions.
struct BoundGuesses {
    count: usize,
    descending: bool,
    last: Option<Test>,
}

impl BoundGuesses {
    /// Each row may lie in a block of its own, so the first guess has a reserve only if conditions may exclude rows.
    const fn new(wanted: usize, is_filtered: bool, descending: bool) -> Self {
        let count = if is_filtered { wanted.saturating_mul(2) } else { wanted };
        Self { count, descending, last: None }
    }

    /// Returns the next bound of a range. Ties give several numbers the same one, whose probe would read the same rows.
    fn next(&mut self, scan: &mut Scan, range: &IndexLookup) -> Option<Test> {
        while (1..=GUESSED_ROWS_MAX).contains(&self.count) {
            let test = Some(scan.bound_first(range, self.descending, self.count)?);
            self.count *= GUESS_FACTOR;
            if test != self.last {
                self.last.clone_from(&test);
                return test;
            }
        }
        None
    }
}

fn count_passing(
    mut stored: RecordBatch,
    conditions: &[(ScanExpression, Test)],
    (key, bound): (&IndexKey, &Test),
) -> Result<usize> {
    for (value, test) in conditions {
        if stored.num_rows() == 0 {
            break;
        }
        let positions = value.stored_names().map(|name| stored.schema_ref().index_of(&name));
        let read = stored.project(&positions.collect::<Result<Vec<_>, _>>()?)?;
        stored = filter_record_batch(&stored, &passing(test, &value.evaluate(read.columns())?))?;
    }
    Ok(match stored.num_rows() {
        0 => 0,
        _ => passing(bound, &key.evaluate(&stored).map_err(store_error)?).true_count(),
    })
}
