//! The search for existing rows with the keys of new ones.

use std::{collections::HashSet, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, UInt32Array},
    compute::{concat_batches, filter, take_record_batch},
};
use datafusion::{
    common::{ScalarValue, TableReference},
    logical_expr::{Expr as Logical, LogicalPlanBuilder, lit, utils::conjunction},
};
use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{join_all, try_join_all},
};
use hypertide_meta::catalog::{Rule, Table};
use hypertide_planner::{
    context::QueryContext, query_task, stored_table::StoredTable, table_lookup,
};
use hypertide_proto::schema::Key;
use hypertide_runtime::{Error, metrics};
use hypertide_sql::{
    functions::call::{comparison_keys, key_kernel},
    pg_types::pg_type::PgType,
};
use hypertide_write::writer::Writer;

use super::{
    plain,
    replica_lookup::ReplicaLookups,
    table_keys::{KeyElements, TableKeys},
};
use crate::{dml::update_delete::row_hashes::RowHasher, session::Frame};

/// Maximum number of distinct values of a key column that a search lists; beyond it the search uses a range.
const VALUES_MAX: usize = 64;
/// The same for a hash column, whose range would cover nearly all series, and for a column with an index.
const SERIES_MAX: usize = 1024;
/// Maximum number of existing rows that one batch may conflict with in each key.
const EXISTING_ROWS_MAX: usize = 2_000_000;

/// Reads the existing rows that have a key in common with these rows, also those that the writer has written. The result
/// may have further rows.
pub(crate) async fn existing(
    frame: &Frame,
    keys: &TableKeys<'_>,
    writer: &mut Writer,
    rows: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let table = keys.table;
    if rows.num_rows() == 0 {
        return Ok(RecordBatch::new_empty(rows.schema()));
    }
    let image = writer.flush_for_reading(frame.deadline).await?;
    if let Some(lookups) = ReplicaLookups::plan(frame, table, &image, writer.written(), rows)?
        && let Some(found) = lookups.fetch_rows(frame, table, &image).await?
    {
        metrics::keys_checked("lookup");
        return Ok(found);
    }
    let ctx = frame.ctx.with_written_rows(writer.written(), image);
    if let Some(found) = look_up_keys(&ctx, keys, rows).boxed().await? {
        metrics::keys_checked("lookup");
        return Ok(found);
    }
    metrics::keys_checked("query");
    scan_for_keys(&ctx, keys, rows).await
}

/// Returns true if a lookup proves that no committed row of the snapshot has a key of these rows. After an error, [`existing`] meets
/// it again.
pub(super) async fn are_absent(frame: &Frame, keys: &TableKeys<'_>, rows: &RecordBatch) -> bool {
    let committed = frame.ctx.with_written_rows(None, Arc::clone(&frame.snapshot.image));
    matches!(look_up_keys(&committed, keys, rows).await, Ok(Some(found)) if found.num_rows() == 0)
}

/// Like [`scan_for_keys`], without a plan; `None` if that is not possible.
async fn look_up_keys(
    ctx: &QueryContext,
    keys: &TableKeys<'_>,
    rows: &RecordBatch,
) -> Result<Option<RecordBatch>, Error> {
    let Some(lookups) = keys.lookups() else { return Ok(None) };
    let table = keys.table;
    let mut searches = Vec::with_capacity(lookups.by_key.len());
    for (key, lookup) in table.columns.keys.iter().zip(&lookups.by_key) {
        let elements = keys.elements_of(key, rows)?;
        let Some(lookup) = lookup.as_ref().filter(|_| !elements.has_equal_nulls()) else {
            return Ok(None);
        };
        searches.push(async move { lookup.find_listed(&elements.values, ctx).await });
    }
    let Some(found) = join_all(searches).await.into_iter().collect::<Option<Vec<_>>>() else {
        return Ok(None);
    };
    let mut kept = Vec::new();
    if found.iter().any(|batch| batch.num_rows() > 0) {
        let wanted = WantedKeys::of(keys, rows)?;
        for (number, batch) in found.iter().enumerate() {
            kept.push(wanted.select_by(keys, &plain(table, batch)?, |first| first == number)?);
        }
    }
    Ok(Some(concat_batches(rows.schema_ref(), &kept)?))
}

/// Warns if the running statement has already inserted, changed or deleted a row with the key of one of these. PostgreSQL runs the
/// parts of a statement in another order, and refuses to update such a row.
pub(crate) async fn warn_of_changed_keys(
    frame: &Frame,
    table: &Arc<Table>,
    writer: &mut Writer,
    rows: &RecordBatch,
) -> Result<(), Error> {
    let keys = &TableKeys::new(frame, table).await?;
    let rows = &plain(table, rows)?;
    let image = writer.flush_for_reading(frame.deadline).await?;
    let present = frame.ctx.with_written_rows(writer.written(), image);
    let before = scan_for_keys(&frame.ctx, keys, rows).await?;
    let after = scan_for_keys(&present, keys, rows).await?;
    let hasher = RowHasher::new((0..rows.num_columns()).collect());
    let hashes = |rows: &RecordBatch| hasher.hash_rows(rows).map(HashSet::<u128>::from_iter);
    if hashes(&before)? != hashes(&after)? {
        frame.warn(format!(
            "ON CONFLICT sees what another part of the statement did to the same key of table \"{}\"; the parts run in the order of their text",
            table.name
        ));
    }
    Ok(())
}

/// Reads exactly the rows that a context sees with a key of these rows. Each key has a query of its own, which can use its index.
async fn scan_for_keys(
    ctx: &QueryContext,
    keys: &TableKeys<'_>,
    rows: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let table = keys.table;
    let wanted = &WantedKeys::of(keys, rows)?;
    let searched = table.columns.keys.iter().zip(&wanted.0).enumerate();
    let searched = searched.filter(|(_, (_, values))| !values.is_empty());
    let searches = searched.map(|(number, (key, _))| async move {
        let source = Arc::clone(&StoredTable::definition(table).source);
        let scan =
            LogicalPlanBuilder::scan(TableReference::bare(table.name.as_str()), source, None)?;
        let scan = match near(keys, key, rows)? {
            Some(filter) => scan.filter(filter)?,
            None => scan,
        };
        let mut stream = query_task::execute(ctx, scan.build()?).await?;
        let (mut kept, mut count) = (Vec::new(), 0);
        while let Some(batch) = stream.try_next().await? {
            let batch = wanted.select_by(keys, &plain(table, &batch)?, |first| first == number)?;
            count += batch.num_rows();
            if count > EXISTING_ROWS_MAX {
                let what = "rows of the statement conflict with too many existing rows";
                return Err(Error::of("54000", what));
            }
            kept.extend((batch.num_rows() > 0).then_some(batch));
        }
        Ok(kept)
    });
    let found = try_join_all(searches.collect::<Vec<_>>()).await?;
    Ok(concat_batches(&table.columns.to_arrow(), found.iter().flatten())?)
}

/// The values that some rows have in each key of their table.
pub(super) struct WantedKeys(Vec<HashSet<Box<[u8]>>>);

impl WantedKeys {
    pub(super) fn of(keys: &TableKeys<'_>, rows: &RecordBatch) -> Result<Self, Error> {
        let mut wanted = Vec::with_capacity(keys.table.columns.keys.len());
        for key in &keys.table.columns.keys {
            wanted.push(keys.values_of(key, rows)?.into_iter().flatten().collect());
        }
        Ok(Self(wanted))
    }

    /// Returns the rows that have one of the values.
    pub(super) fn select_rows(
        &self,
        keys: &TableKeys<'_>,
        rows: &RecordBatch,
    ) -> Result<RecordBatch, Error> {
        self.select_by(keys, rows, |_| true)
    }

    /// Like [`Self::select_rows`], for the rows whose first key with such a value has a chosen position.
    fn select_by(
        &self,
        keys: &TableKeys<'_>,
        rows: &RecordBatch,
        is_chosen: impl Fn(usize) -> bool,
    ) -> Result<RecordBatch, Error> {
        let mut first_keys = vec![None; rows.num_rows()];
        for (number, (key, wanted)) in keys.table.columns.keys.iter().zip(&self.0).enumerate() {
            for (first, value) in first_keys.iter_mut().zip(keys.values_of(key, rows)?) {
                *first = first.or(value.filter(|value| wanted.contains(value)).map(|_| number));
            }
        }
        let positions = (0..).zip(first_keys).filter(|(_, first)| first.is_some_and(&is_chosen));
        let positions = positions.map(|(at, _)| at);
        Ok(take_record_batch(rows, &UInt32Array::from(positions.collect::<Vec<u32>>()))?)
    }
}

/// Returns a column and values for it in a form in which they can be compared with each other.
fn comparable(
    column: Logical,
    pg_type: PgType,
    values: &ArrayRef,
) -> Result<(Logical, ArrayRef), Error> {
    if key_kernel(pg_type).is_none() {
        return Ok((column, Arc::clone(values)));
    }
    Ok((table_lookup::comparable(column, pg_type)?, comparison_keys(values, pg_type)?))
}

/// Returns a filter that all rows with one of these keys pass. Where possible it consists of conditions that a scan can test, so that
/// the plan cache serves the query.
fn near(keys: &TableKeys<'_>, key: &Key, rows: &RecordBatch) -> Result<Option<Logical>, Error> {
    let (condition, expressions) = keys.expressions_of(key);
    let KeyElements { values: elements, indexed, .. } = keys.elements_of(key, rows)?;
    let mut all = Vec::from_iter(condition);
    for (element, (mut array, pg_type)) in expressions.into_iter().zip(elements) {
        if let Some(indexed) = &indexed {
            array = filter(&array, indexed)?;
        }
        let mut hashed = keys.table.hypertable().into_iter().flat_map(|table| &table.dimensions);
        let is_series = element.try_as_col().is_some_and(|column| {
            hashed.any(|one| one.column == column.name && matches!(one.rule, Rule::Hash { .. }))
        });
        let null =
            (key.nulls_not_distinct && array.null_count() > 0).then(|| element.clone().is_null());
        let (value, array) = comparable(element, pg_type, &array)?;
        let (mut values, mut least, mut greatest): (Vec<ScalarValue>, _, _) =
            (Vec::new(), None::<ScalarValue>, None::<ScalarValue>);
        let most =
            if is_series || keys.table.hypertable().is_none() { SERIES_MAX } else { VALUES_MAX };
        let mut seen = HashSet::new();
        for row in 0..array.len() {
            let value = ScalarValue::try_from_array(&array, row)?;
            if value.is_null() {
                continue;
            }
            if least.as_ref().is_none_or(|least| value < *least) {
                least = Some(value.clone());
            }
            if greatest.as_ref().is_none_or(|greatest| value > *greatest) {
                greatest = Some(value.clone());
            }
            if seen.len() <= most && seen.insert(value.clone()) {
                values.push(value);
            }
        }
        let float = array.data_type().is_floating();
        let term = match (least, greatest) {
            _ if float => continue,
            (Some(_), Some(_)) if seen.len() <= most => {
                value.in_list(values.into_iter().map(lit).collect(), false)
            }
            (Some(least), Some(greatest)) => {
                value.clone().gt_eq(lit(least)).and(value.lt_eq(lit(greatest)))
            }
            // All values are NULL.
            _ => lit(false),
        };
        all.push(null.into_iter().fold(term, Logical::or));
    }
    Ok(conjunction(all))
}
