//! Reads the rows that an UPDATE, DELETE or MERGE changes.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{Array, AsArray, RecordBatch},
    compute::cast,
    datatypes::{Int64Type, Schema},
};
use datafusion::execution::SendableRecordBatchStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_meta::catalog::Table;
use hypertide_proto::version::ClusterVersion;
use hypertide_runtime::Error;
use hypertide_sql::binder::{statement::MatchingRows, tree::BoundQuery};
use hypertide_storage::batch::bytes_of;
use hypertide_write::{batches::join_small_batches, row_places::place_columns, spool::RowStream};

use super::{identical_rows::IdenticalRows, row_ids};
use crate::{dml::change::TableChange, session::Frame};

/// Maximum number of rows that a statement changes in memory.
pub(super) const ROWS_MAX: usize = 500_000;
/// Maximum size of these rows, in bytes and as a share of the node's memory.
const BYTES_MAX: usize = 128 << 20;
const MEMORY_SHARE: usize = 8;

/// The query part of an UPDATE or DELETE.
pub(super) struct Reading<'a> {
    pub(super) change: &'a TableChange<'a>,
    pub(super) matching: &'a MatchingRows,
    /// Positions of the columns that the query reads.
    pub(super) columns: Vec<usize>,
    /// Positions of the columns that identify a row; a subset of `columns`.
    pub(super) by: Vec<usize>,
    pub(super) identical: IdenticalRows,
}

/// The rows that a statement changes, and the columns that identify them.
#[derive(Debug)]
pub(crate) struct Matched {
    pub(super) batches: Vec<RecordBatch>,
    /// Positions in the table of the first columns of `batches`. Computed columns may follow them.
    pub(super) columns: Vec<usize>,
    /// Positions of the columns that identify a row; a subset of `columns`.
    pub(super) by: Vec<usize>,
}

/// The rows of a query for a change.
pub(crate) struct MatchedStream {
    /// No batch is empty.
    pub(crate) rows: RowStream,
    /// True if the rows exceed their share of the memory.
    pub(crate) is_bulk: bool,
}

impl<'a> Reading<'a> {
    /// Chooses the columns to read: all of them, or only those that identify a row.
    pub(super) fn new(
        change: &'a TableChange<'a>,
        matching: &'a MatchingRows,
        whole: bool,
    ) -> Result<Self, Error> {
        let table = &change.table;
        let by = identifying_columns(table, &matching.deciding, matching.is_volatile)?;
        let columns = match whole {
            true => (0..table.columns.columns.len()).collect(),
            false => columns_to_delete_by(table, matching)?,
        };
        let identical = IdenticalRows::new(change, matching.counts_identical)?;
        Ok(Self { change, matching, columns, by, identical })
    }

    /// Reads each matching row once.
    pub(super) async fn rows(&self) -> Result<MatchedStream, Error> {
        let query = || self.matching.rows(&self.columns);
        let rows = read_source(self.change, query, &self.columns).await?;
        Ok(self.identical.count(match self.matching.has_row_ids {
            true => Box::pin(row_ids::keep_first(self.change.frame, rows)).await?,
            false => rows,
        }))
    }

    /// Counts the matching rows.
    pub(super) async fn count(&self) -> Result<u64, Error> {
        let plan = self.change.plan(self.matching.count()).await?;
        let batches = plan.collect(&self.change.frame.ctx).await?;
        let counts = batches.iter().filter_map(|batch| batch.columns().first());
        let counts = counts.filter_map(|array| array.as_primitive_opt::<Int64Type>());
        Ok(counts.flat_map(|array| array.iter().flatten()).sum::<i64>().unsigned_abs())
    }
}

/// Like [`read_rows`], for the source of a change, which may have a program.
pub(super) async fn read_source(
    change: &TableChange<'_>,
    query: impl FnOnce() -> BoundQuery,
    columns: &[usize],
) -> Result<MatchedStream, Error> {
    if change.programs.is_some_and(|own| own.columns == columns)
        && let Some(rows) = change.run_source().await?
    {
        return measure_rows(
            change.frame,
            stream_in_types_of(&change.table, columns.to_vec(), rows),
        )
        .await;
    }
    read_rows(change, query(), columns).await
}

/// Runs a query whose first columns are those of the table at the positions `columns`, until it ends or exceeds the memory.
pub(super) async fn read_rows(
    change: &TableChange<'_>,
    query: BoundQuery,
    columns: &[usize],
) -> Result<MatchedStream, Error> {
    let frame = change.frame;
    let rows = change.plan(query).await?.execute(&frame.ctx).await?;
    measure_rows(frame, stream_in_types_of(&change.table, columns.to_vec(), rows)).await
}

/// Reads rows until they end or exceed their share of the memory.
pub(crate) async fn measure_rows(
    frame: &Frame,
    mut rest: RowStream,
) -> Result<MatchedStream, Error> {
    // A bulk change may write more rows than it changes, which older data nodes would have to keep in memory.
    let bytes_max = match frame.snapshot.image.catalog.cluster_version() >= ClusterVersion::LOCKS {
        true => BYTES_MAX.min(frame.engine.config.memory_bytes / MEMORY_SHARE),
        false => BYTES_MAX,
    };
    let mut first = Vec::new();
    let mut count = 0;
    let mut bytes = 0;
    while let Some(batch) = rest.try_next().await? {
        count += batch.num_rows();
        bytes += bytes_of(&batch);
        first.extend((batch.num_rows() > 0).then_some(Ok(batch)));
        if count > ROWS_MAX || bytes > bytes_max {
            let rows = join_small_batches(stream::iter(first).chain(rest).boxed());
            return Ok(MatchedStream { rows, is_bulk: true });
        }
    }
    Ok(MatchedStream { rows: stream::iter(first).boxed(), is_bulk: false })
}

/// Applies [`in_types_of`] to each batch.
pub(super) fn stream_in_types_of(
    table: &Arc<Table>,
    columns: Vec<usize>,
    rows: SendableRecordBatchStream,
) -> RowStream {
    let table = Arc::clone(table);
    rows.map(move |batch| in_types_of(&table, &columns, &batch?)).boxed()
}

impl Matched {
    /// Takes rows that have exactly the table's columns; those at the positions `by` identify a row.
    pub(crate) fn by(rows: &RecordBatch, by: Vec<usize>) -> Self {
        let columns = (0..rows.num_columns()).collect();
        Self { batches: vec![rows.clone()], columns, by }
    }
}

/// Casts the first columns to the names and types of the table. Computed columns follow as they are.
pub(super) fn in_types_of(
    table: &Table,
    columns: &[usize],
    batch: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let mut fields = Vec::with_capacity(batch.num_columns());
    let mut arrays = Vec::with_capacity(batch.num_columns());
    let known = columns.iter().filter_map(|at| table.columns.columns.get(*at));
    for (column, array) in known.zip(batch.columns()) {
        let field = column.to_field();
        let array = match array.data_type() == field.data_type() {
            true => Arc::clone(array),
            false => cast(array, field.data_type())?,
        };
        fields.push(field);
        arrays.push(array);
    }
    let schema = batch.schema();
    for (field, array) in schema.fields().iter().zip(batch.columns()).skip(columns.len()) {
        fields.push(field.as_ref().clone().with_nullable(true));
        arrays.push(Arc::clone(array));
    }
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?)
}

/// Returns the positions of the columns that a DELETE without RETURNING reads.
pub(crate) fn columns_to_delete_by(
    table: &Table,
    rows: &MatchingRows,
) -> Result<Vec<usize>, Error> {
    let by = identifying_columns(table, &rows.deciding, rows.is_volatile)?;
    let columns: BTreeSet<usize> = by.into_iter().chain(place_columns(table)).collect();
    Ok(columns.into_iter().collect())
}

/// Adds the columns of the keys that are places of existing rows.
pub(super) fn with_keys(table: &Table, by: &[usize]) -> Vec<usize> {
    let mut columns: BTreeSet<usize> = by.iter().copied().collect();
    let keys = table.columns.keys.iter().filter(|key| key.is_total());
    columns.extend(keys.flat_map(|key| table.columns.key_positions(key)));
    columns.into_iter().collect()
}

/// Returns the positions of the columns that identify the changed rows, in ascending order.
///
/// Rows with equal values in the columns that `deciding` lists all match or all do not, so that these columns and those of the
/// partitioning are enough. Only a primary key identifies rows that a volatile function chose.
pub(super) fn identifying_columns(
    table: &Table,
    deciding: &BTreeSet<usize>,
    is_volatile: bool,
) -> Result<Vec<usize>, Error> {
    if is_volatile {
        let primary = table.columns.keys.iter().find(|key| key.primary);
        let what =
            "a volatile function in the condition of a change, for a table without a primary key,";
        let key = primary.ok_or_else(|| Error::unsupported(what))?;
        let columns: BTreeSet<usize> = table.columns.key_positions(key).into_iter().collect();
        return Ok(columns.into_iter().collect());
    }
    let mut columns = deciding.clone();
    for dimension in table.hypertable().iter().flat_map(|hypertable| &hypertable.dimensions) {
        columns.extend(table.columns.position(&dimension.column));
    }
    match columns.is_empty() {
        true => Ok((0..table.columns.columns.len()).collect()),
        false => Ok(columns.into_iter().collect()),
    }
}
