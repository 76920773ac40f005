//! UPDATE, DELETE and MERGE.
//!
//! A query reads the matching rows at the statement's snapshot, with only the columns that the statement needs. Tombstones
//! then identify these rows in their chunks, by the values that the query read. New versions of rows are written like the rows
//! of an INSERT, to the chunks in which they now belong. One commit record makes both visible.

pub(crate) mod group_commit;
pub(crate) mod matched_rows;
mod predicate_delete;
#[cfg(test)]
mod tests;
pub(crate) mod tombstones;

use std::{collections::HashSet, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch},
    datatypes::{Field, Int32Type, Schema},
};
use hypertide_meta::catalog::Table;
use hypertide_sql::{
    binder::statement::{MatchingRows, MergeKind, MergedRows},
    pg_types::time_zone::Zone,
};

use super::{
    change::{ChangedRows, TableChange},
    row_rules, unique_keys,
};
use crate::{
    Error,
    session::plan_query::in_column_type,
    write::{row_checks::check_rows, writer::Writer},
};
use matched_rows::{Matched, Reading, identifying_columns, read_rows, too_many};

/// Replaces rows by their new versions.
pub(crate) async fn update(
    change: &TableChange<'_>,
    writer: &mut Writer,
    rows: &MatchingRows,
) -> Result<ChangedRows, Error> {
    let all = change.table.columns.columns.len();
    let reading = Reading::new(change, rows, true)?;
    let old = reading.rows().await?;
    if !old.complete {
        return Err(too_many("UPDATE"));
    }
    let (mut new, mut returned) = (Vec::new(), Vec::new());
    for batch in &old.batches {
        let others = batch.columns().split_at(all + rows.assigned.len()).1;
        let batch = new_versions(&change.table, batch, &rows.assigned, change.frame.zone)?;
        let batch = row_rules::enforce(change.frame, &change.table, batch).await?;
        returned.push(beside(&batch, others)?);
        new.push(batch);
    }
    let sets_key = unique_keys::sets_key(&change.table, &rows.assigned);
    replace(change, writer, &old, (&new, sets_key)).await?;
    Ok(ChangedRows { count: old.count(), rows: returned })
}

/// Returns rows after an update. `rows` has the columns of the table, then new values for those at the positions `assigned`.
fn new_versions(
    table: &Table,
    rows: &RecordBatch,
    assigned: &[usize],
    zone: Zone,
) -> Result<RecordBatch, Error> {
    let (old, values) = rows.columns().split_at(table.columns.columns.len());
    let mut columns = old.to_vec();
    for (at, value) in assigned.iter().zip(values) {
        let column = table.columns.columns.get(*at).expect("it is a column's position");
        let place = columns.get_mut(*at).expect("there is an array for each column");
        *place = in_column_type(value, column, zone)?;
    }
    Ok(RecordBatch::try_new(table.columns.to_arrow(), columns)?)
}

/// Deletes the matching rows. Returns them only for RETURNING.
pub(crate) async fn delete(
    change: &TableChange<'_>,
    writer: &mut Writer,
    rows: &MatchingRows,
    returning: bool,
) -> Result<ChangedRows, Error> {
    let reading = Reading::new(change, rows, returning)?;
    if rows.is_selective || returning {
        let old = reading.rows().await?;
        if old.complete {
            let count = old.count();
            change.check_order(count)?;
            let tombstones = tombstones::taking(change.frame, &change.table, &old).await?;
            writer.replace(&change.table, tombstones, &[], change.deadline).await?;
            return Ok(ChangedRows { count, rows: old.batches });
        }
        if returning || rows.has_row_ids {
            return Err(too_many("DELETE"));
        }
    }
    // Too many rows to identify one by one: the tombstones carry the condition instead.
    let Some(exact) = predicate_delete::find(&reading).await? else {
        return Err(too_many("DELETE"));
    };
    let count = reading.count().await?;
    change.check_order(count)?;
    writer.replace(&change.table, exact.tombstones(change.frame), &[], change.deadline).await?;
    Ok(ChangedRows { count, ..ChangedRows::default() })
}

/// Runs a MERGE.
pub(crate) async fn merge(
    change: &TableChange<'_>,
    writer: &mut Writer,
    merged: &MergedRows,
) -> Result<ChangedRows, Error> {
    let table = &change.table;
    let all = table.columns.columns.len();
    let by = identifying_columns(table, &merged.deciding, merged.is_volatile)?;
    let columns: Vec<usize> = (0..all).collect();
    let read = read_rows(change, merged.query.clone(), (&columns, &by)).await?;
    if !read.complete {
        return Err(too_many("MERGE"));
    }
    check_merged_once(&read.batches)?;
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for batch in &read.batches {
        let clauses = batch.column(2 * all).as_primitive::<Int32Type>();
        let is = |wanted: &[MergeKind]| -> BooleanArray {
            let kind = |clause: i32| merged.actions.get(usize::try_from(clause).ok()?);
            let one = |clause: Option<i32>| {
                clause.and_then(kind).is_some_and(|kind| wanted.contains(kind))
            };
            clauses.iter().map(|clause| Some(one(clause))).collect()
        };
        let gone = filter_record_batch(batch, &is(&[MergeKind::Update, MergeKind::Delete]))?;
        old.push(gone.project(&columns)?);
        let added = filter_record_batch(batch, &is(&[MergeKind::Update, MergeKind::Insert]))?;
        let values = table.columns.columns.iter().zip(added.columns().iter().skip(all));
        let values = values.map(|(column, value)| in_column_type(value, column, change.frame.zone));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let added = RecordBatch::try_new(table.columns.to_arrow(), values)?;
        new.push(row_rules::enforce(change.frame, table, added).await?);
    }
    let old = Matched { batches: old, columns, by, complete: true };
    replace(change, writer, &old, (&new, true)).await?;
    Ok(ChangedRows { count: read.count(), rows: Vec::new() })
}

/// Refuses a row that several source rows change. The last column holds the ids of old rows.
fn check_merged_once(rows: &[RecordBatch]) -> Result<(), Error> {
    let ids = rows.iter().filter_map(|batch| batch.columns().last());
    let mut ids = ids.flat_map(|ids| ids.as_string::<i32>().iter().flatten());
    let mut seen = HashSet::new();
    match ids.all(|id| seen.insert(id)) {
        true => Ok(()),
        false => Err(Error::of("21000", "MERGE command cannot affect row a second time")
            .with_hint("Ensure that not more than one source row matches any one target row.")),
    }
}

/// Deletes old rows and writes new ones. `sets_key` is true if the new rows may have other unique keys than the old ones.
async fn replace(
    change: &TableChange<'_>,
    writer: &mut Writer,
    old: &Matched,
    (new, sets_key): (&[RecordBatch], bool),
) -> Result<(), Error> {
    let TableChange { frame, table, deadline, .. } = change;
    change.check_order(old.count())?;
    let mut tombstones = tombstones::taking(frame, table, old).await?;
    if sets_key && !table.columns.keys.is_empty() {
        let new = concat_batches(&table.columns.to_arrow(), new)?;
        check_rows(table, &new)?;
        let none = RecordBatch::new_empty(new.schema());
        let gone = whole_rows(table.columns.columns.len(), &old.batches)?;
        unique_keys::check_free(frame, table, writer, (&gone, &none), &new).await?;
        let rows = (&new, *deadline);
        tombstones.extend(unique_keys::free_places(frame, table, writer, rows).await?);
    }
    writer.replace(table, tombstones, new, *deadline).await
}

/// Removes the computed columns that follow the columns of the table.
fn whole_rows(columns: usize, rows: &[RecordBatch]) -> Result<Vec<RecordBatch>, Error> {
    let columns: Vec<usize> = (0..columns).collect();
    Ok(rows.iter().map(|batch| batch.project(&columns)).collect::<Result<_, _>>()?)
}

/// Adds columns to rows.
fn beside(rows: &RecordBatch, others: &[ArrayRef]) -> Result<RecordBatch, Error> {
    let mut fields = rows.schema().fields().to_vec();
    let field = |array: &ArrayRef| Arc::new(Field::new("", array.data_type().clone(), true));
    fields.extend(others.iter().map(field));
    let columns = rows.columns().iter().chain(others).cloned().collect();
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}
