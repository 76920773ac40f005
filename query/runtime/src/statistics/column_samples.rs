//! The distribution of the values of columns, which ANALYZE estimates from a sample for `pg_stats`.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::Range,
    sync::{Mutex, PoisonError},
};

use arrow::{
    array::{Array as _, ArrayRef, UInt32Array},
    compute::{filter, is_not_null, partition, sort_to_indices, take},
};
use chrono::{DateTime, Utc};
use hypertide_meta::catalog::{Catalog, DatabaseId};
use hypertide_proto::{
    ids::TableId,
    schema::{Column, ColumnType},
};
use hypertide_sql::{
    functions::call::comparison_keys,
    pg_types::{catalog::catalog, pg_type::PgType, stored_form::to_stored},
};
use serde::{Deserialize, Serialize};

use crate::Error;

/// Greatest number of common values, and of buckets of a histogram.
const ENTRIES_MAX: usize = 20;
/// Length in bytes beyond which a value is not listed.
const TEXT_BYTES_MAX: usize = 256;
/// Share of distinct values from which their number is taken to grow with the table.
const GROWING_SHARE: f64 = 0.1;

/// The last ANALYZE of each table on this access node. Each one removes those of dropped tables.
#[derive(Debug, Default)]
pub struct TableSamples(Mutex<BTreeMap<TableId, TableSample>>);

/// The result of ANALYZE for a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TableSample {
    pub taken_at: DateTime<Utc>,
    /// By their names in chunk stores.
    pub columns: BTreeMap<String, ValueDistribution>,
}

/// The estimates for a column.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueDistribution {
    pub column_type: ColumnType,
    pub null_share: f32,
    /// Mean size of the values without compression.
    pub width_bytes: usize,
    /// Number of distinct values or, if negative, their share of the rows.
    pub distinct: f32,
    /// The most common values with their shares of the rows.
    pub common: Vec<(String, f32)>,
    /// Values that divide the others into groups of equal size.
    pub bounds: Vec<String>,
}

impl TableSamples {
    pub fn record(&self, catalog: &Catalog, table: TableId, sample: TableSample) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|id, _| catalog.table(*id).is_some());
        all.insert(table, sample);
    }

    pub fn of_database(
        &self,
        catalog: &Catalog,
        database: DatabaseId,
    ) -> BTreeMap<TableId, TableSample> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter()
            .filter(|(id, _)| catalog.scope_of(**id).database == database)
            .map(|(id, own)| (*id, own.clone()))
            .collect()
    }
}

impl ValueDistribution {
    /// Estimates the distribution in a table of `rows` rows from a sample of at least one. `text_of` writes a single value.
    pub fn estimate(
        column: &Column,
        sample: &ArrayRef,
        rows: u64,
        text_of: impl Fn(&ArrayRef) -> Option<String>,
    ) -> Result<Self, Error> {
        let pg_type = PgType::of_column(column.column_type);
        let share = |count: usize| count as f32 / sample.len() as f32;
        let values = filter(sample, &is_not_null(sample)?)?;
        let (order, mut runs) = sort_values(&values, pg_type)?;
        let distinct = count_distinct(&runs, sample.len() as f64 / rows as f64);
        let text_at = |rank: usize| {
            text_of(&values.slice(order.value(rank) as usize, 1))
                .filter(|text| text.len() <= TEXT_BYTES_MAX)
        };
        runs.sort_by_key(|run| Reverse(run.len()));
        let (common, others) =
            runs.split_at(runs.partition_point(|run| run.len() > 1).min(ENTRIES_MAX));
        let length =
            catalog().type_entry(pg_type.oid).and_then(|entry| usize::try_from(entry.length).ok());
        let bytes = values.to_data().get_slice_memory_size()?;
        Ok(Self {
            column_type: column.column_type,
            null_share: share(sample.null_count()),
            width_bytes: length.or(bytes.checked_div(values.len())).unwrap_or(0),
            distinct: if distinct > GROWING_SHARE * rows as f64 {
                -(distinct / rows as f64).min(1.0)
            } else {
                distinct
            } as f32,
            common: common
                .iter()
                .filter_map(|run| Some((text_at(run.start)?, share(run.len()))))
                .collect(),
            bounds: bound_ranks(others).into_iter().filter_map(text_at).collect(),
        })
    }
}

/// Estimates the number of distinct values among so many rows from a sample of them.
pub fn estimate_distinct(column: &Column, sample: &ArrayRef, rows: f64) -> Result<f64, Error> {
    let (_, runs) = sort_values(
        &filter(sample, &is_not_null(sample)?)?,
        PgType::of_column(column.column_type),
    )?;
    Ok(count_distinct(&runs, sample.len() as f64 / rows))
}

/// Returns the positions of values in their order, and the runs of equal ones.
fn sort_values(
    values: &ArrayRef,
    pg_type: PgType,
) -> Result<(UInt32Array, Vec<Range<usize>>), Error> {
    // Arrays of some types have no order, but equal ones have equal bytes.
    let keys = comparison_keys(values, pg_type).or_else(|_| to_stored(values))?;
    let order = sort_to_indices(&keys, None, None)?;
    let runs = partition(&[take(&keys, &order, None)?])?.ranges();
    Ok((order, runs))
}

/// Estimates the number of distinct values from the runs of equal ones in this share of the rows, by Haas and Stokes.
fn count_distinct(runs: &[Range<usize>], sampled: f64) -> f64 {
    let Some(last) = runs.last() else { return 0.0 };
    let singles = runs.iter().filter(|run| run.len() == 1).count() as f64;
    (runs.len() as f64 / (1.0 - (1.0 - sampled.min(1.0)) * singles / last.end as f64)).round()
}

/// Returns the ranks that divide runs of values into buckets of equal size.
fn bound_ranks(runs: &[Range<usize>]) -> Vec<usize> {
    let mut ranks: Vec<usize> = runs.iter().cloned().flatten().collect();
    ranks.sort_unstable();
    match runs.len().saturating_sub(1).min(ENTRIES_MAX) {
        0 => Vec::new(),
        buckets => (0..=buckets)
            .filter_map(|at| ranks.get(at * (ranks.len() - 1) / buckets).copied())
            .collect(),
    }
}
