//! Narrows the scan for `ORDER BY … LIMIT`: an index guesses a value that the first rows reach, and a probe counts the rows up to it.

use std::collections::{BTreeMap, BTreeSet};

use arrow::{array::RecordBatch, compute::filter_record_batch};
use datafusion::error::Result;
use hypertide_proto::predicate::Test;
use hypertide_storage::{IndexKey, IndexLookup, Scan, passing};

use super::{Reader, store_error};
use crate::{ExpressionOrder, ScanExpression, ScanOrder, ScanSpec, ScannedChunk};

/// Factor between two guesses of the rows of an index that a top-k scan needs, and their greatest number.
const GUESS_FACTOR: usize = 16;
const GUESSED_ROWS_MAX: usize = 16_384;

impl Reader {
    /// Returns a scan of the first rows and few others, if an index of the order finds them.
    pub(super) fn bound_by_index(
        &self,
        scan: &mut Scan,
        chunk: &ScannedChunk,
    ) -> Result<Option<Scan>> {
        let spec = &self.spec;
        let column = spec
            .order
            .as_ref()
            .filter(|own| own.rows.is_some() && spec.index_on_stored(&own.column).is_some());
        let expression =
            spec.expression_order.as_ref().filter(|own| spec.index_for(&own.key).is_some());
        let has_list = || spec.index_lookups().iter().any(IndexLookup::has_list);
        match (column, expression) {
            (Some(order), _) if !has_list() => self.bound_column(order, scan, chunk),
            (None, Some(order)) if !has_list() => self.bound_expression(order, scan, chunk),
            _ => Ok(None),
        }
    }

    fn bound_column(
        &self,
        order: &ScanOrder,
        scan: &mut Scan,
        chunk: &ScannedChunk,
    ) -> Result<Option<Scan>> {
        let column = self.spec.columns.iter().find(|own| own.name == order.column);
        let Some((column, wanted)) = column.zip(order.rows) else { return Ok(None) };
        let key = IndexKey::of_column(&column.name).for_order_of(&column.column_type.to_stored());
        let range = IndexLookup::new(key, self.tests_of(&column.name));
        for count in guess_counts(wanted) {
            let Some(test) = scan.bound_first(&range, order.descending, count) else { break };
            let spec = self.spec.with_test(&column.name, test);
            let mut probe = self.filtered_scan(&spec, chunk)?.limit(wanted as u64);
            let found = probe.try_fold(0, |found, rows| rows.map(|rows| found + rows.num_rows()));
            if found.map_err(store_error)? == wanted {
                return self.filtered_scan(&spec, chunk).map(Some);
            }
        }
        Ok(None)
    }

    fn bound_expression(
        &self,
        order: &ExpressionOrder,
        scan: &mut Scan,
        chunk: &ScannedChunk,
    ) -> Result<Option<Scan>> {
        let ExpressionOrder { key, options, rows: wanted, conditions } = order;
        let lookups = self.spec.expression_lookups.iter();
        let tests = match key.is_computed() {
            true => lookups
                .filter(|own| own.key.definition == key.definition)
                .map(|own| own.test.clone())
                .collect(),
            false => key.value.stored_names().flat_map(|name| self.tests_of(&name)).collect(),
        };
        let range =
            IndexLookup::new(key.to_index_key().for_order_of(&key.value.data_type()?), tests);
        for count in guess_counts(*wanted) {
            let Some(test) = scan.bound_first(&range, options.descending, count) else { break };
            let open = |spec: &ScanSpec, with_nulls| -> Result<Scan> {
                let tests = range.tests.iter().chain([&test]).cloned().collect();
                let mut lookups = vec![IndexLookup { key: range.key.clone(), tests, with_nulls }];
                lookups.extend(spec.index_lookups());
                Ok(self.filtered_scan(spec, chunk)?.with_lookups(lookups))
            };
            let mut all = conditions.clone();
            all.push((key.value.clone(), test.clone()));
            let mut found = 0;
            for rows in open(&self.spec_reading(&all, chunk), false)? {
                // The operators above report the error of an expression, if they need its value.
                let Ok(passed) = count_passing(rows.map_err(store_error)?, &all) else {
                    return Ok(None);
                };
                found += passed;
                if found >= *wanted {
                    // Another scan reads these NULLs.
                    if let Some(ScanOrder { column, .. }) = self.order_with_first_nulls() {
                        return open(&self.spec.with_test(column, Test::IsNotNull), false)
                            .map(Some);
                    }
                    // Any comparison of the key rejects NULL.
                    let allows_nulls = range.tests.iter().all(|own| *own == Test::IsNull);
                    return open(&self.spec, options.nulls_first && allows_nulls).map(Some);
                }
            }
        }
        Ok(None)
    }

    fn tests_of(&self, column: &str) -> Vec<Test> {
        let terms = self.spec.predicate.terms.iter().cloned().chain(self.spec.implied_terms());
        terms.filter(|term| term.column == column).map(|term| term.test).collect()
    }

    /// Returns the specification of the same rows, with the whole values that some conditions read.
    fn spec_reading(
        &self,
        conditions: &[(ScanExpression, Test)],
        chunk: &ScannedChunk,
    ) -> ScanSpec {
        let columns = conditions.iter().flat_map(|(value, _)| &value.columns);
        let columns: BTreeMap<_, _> = columns.map(|own| (own.stored_name(), own)).collect();
        let mut spec = ScanSpec {
            columns: columns.into_values().cloned().collect(),
            ids: BTreeSet::new(),
            unconverted: BTreeSet::new(),
            members: BTreeMap::new(),
            ..self.spec.clone()
        };
        spec.enter_chunk(chunk.id);
        spec
    }
}

/// Returns growing numbers of rows, since some of the first ones may be deleted, or fail other conditions.
fn guess_counts(wanted: usize) -> impl Iterator<Item = usize> {
    let counts = std::iter::successors(Some(wanted.saturating_mul(2)), |count| {
        count.checked_mul(GUESS_FACTOR)
    });
    counts.take_while(|count| (1..=GUESSED_ROWS_MAX).contains(count))
}

fn count_passing(mut stored: RecordBatch, conditions: &[(ScanExpression, Test)]) -> Result<usize> {
    for (value, test) in conditions {
        if stored.num_rows() == 0 {
            break;
        }
        let positions = value.stored_names().map(|name| stored.schema_ref().index_of(&name));
        let read = stored.project(&positions.collect::<Result<Vec<_>, _>>()?)?;
        stored = filter_record_batch(&stored, &passing(test, &value.evaluate(read.columns())?))?;
    }
    Ok(stored.num_rows())
}
