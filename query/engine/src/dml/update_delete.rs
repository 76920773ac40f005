//! UPDATE, DELETE and MERGE.
//!
//! A query reads the matching rows at the statement's snapshot, with only the columns that the statement needs. Tombstones
//! then identify these rows in their chunks, by the values that the query read. New versions of rows are written like the rows
//! of an INSERT, to the chunks in which they now belong. One commit record makes both visible. A [`bulk_change`] does the same
//! for more rows than the memory holds.

pub(crate) mod bulk_change;
pub(crate) mod chunk_rewrite;
pub(crate) mod group_commit;
mod identical_rows;
pub(crate) mod matched_rows;
mod merge;
pub(crate) mod point_program;
mod predicate_delete;
pub(crate) mod present_rows;
mod replacement;
pub(crate) mod row_hashes;
mod row_ids;
pub(crate) mod row_search;
pub(crate) mod taken_row;
#[cfg(test)]
mod tests;
pub(crate) mod tombstones;
pub(crate) mod triggered_rows;

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    datatypes::{Field, Schema},
};
use futures::TryStreamExt as _;
use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;
use hypertide_sql::{binder::statement::MatchingRows, pg_types::time_zone::Zone};
use hypertide_write::writer::Writer;
use matched_rows::Reading;
pub(crate) use merge::merge;
use replacement::RowReplacement;

use super::{
    change::{ChangedRows, TableChange},
    row_rules, unique_keys,
};
use crate::{session::plan_query::in_column_type, triggers::differing_columns};

/// Replaces rows by their new versions. Returns these only for RETURNING.
pub(crate) async fn update(
    change: &TableChange<'_>,
    writer: &mut Writer,
    rows: &MatchingRows,
    returning: bool,
) -> Result<ChangedRows, Error> {
    let all = change.table.columns.columns.len();
    let reading = Reading::new(change, rows, true)?;
    let (mut matched, taken_from) = reading.take_rows(writer).await?;
    let mut replacement = RowReplacement::new(change, &reading.columns, &reading.by);
    replacement.taken_from = taken_from;
    if matched.is_bulk {
        replacement.use_spool(Box::pin(predicate_delete::find(&reading)).await?).await?;
    }
    let assigns_key = unique_keys::sets_key(&change.table, &rows.assigned);
    let mut changes_key = false;
    while let Some(old) = matched.rows.try_next().await? {
        let new = new_versions(&change.table, &old, &rows.assigned, change.frame.zone)?;
        let new =
            row_rules::enforce_changed(change.frame, &change.table, old.columns(), new).await?;
        // ORMs assign each key its old value.
        changes_key |=
            assigns_key && unique_keys::sets_key(&change.table, &differing_columns(&old, &new));
        writer.note_updated(&change.table, &old, &new).await?;
        let others = old.columns().split_at(all + rows.assigned.len()).1;
        replacement.count_rows(&beside(&new, others)?, returning).await?;
        replacement.add_old(old).await?;
        replacement.add_new(new).await?;
    }
    let spares = reading.restore_spared(&mut replacement).await?;
    replacement.write(writer, spares || changes_key).await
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
    let reading = Reading::new(change, rows, returning || writer.row_moves.watches(&change.table))?;
    let needs_rows = returning || writer.needs_old_rows(&change.table);
    if !rows.is_selective
        && !needs_rows
        && let Some(all) = predicate_delete::find(&reading).await?
    {
        return delete_by_condition(&reading, writer, all).await;
    }
    let (mut matched, taken_from) = reading.take_rows(writer).await?;
    let mut replacement = RowReplacement::new(change, &reading.columns, &reading.by);
    replacement.taken_from = taken_from;
    if matched.is_bulk {
        match predicate_delete::find(&reading).await? {
            Some(exact) if !needs_rows => {
                drop(matched);
                return delete_by_condition(&reading, writer, exact).await;
            }
            condition => replacement.use_spool(condition).await?,
        }
    }
    while let Some(old) = matched.rows.try_next().await? {
        writer.note_deleted(&change.table, &old).await?;
        replacement.count_rows(&old, returning).await?;
        replacement.add_old(old).await?;
    }
    let spares = reading.restore_spared(&mut replacement).await?;
    replacement.write(writer, spares).await
}

/// Deletes rows without reading them: the tombstones carry the condition.
async fn delete_by_condition(
    reading: &Reading<'_>,
    writer: &mut Writer,
    exact: predicate_delete::Exact,
) -> Result<ChangedRows, Error> {
    let change = reading.change;
    let count = reading.count().await?;
    if count == 0 {
        // A tombstone would delete the rows that earlier parts of the statement have inserted.
        return Ok(ChangedRows::default());
    }
    change.check_order(count)?;
    writer.changes_of(&change.table).deleted += count;
    writer.replace(&change.table, exact.tombstones(change.frame), &[], change.deadline).await?;
    Ok(ChangedRows { count, ..ChangedRows::default() })
}

/// Adds columns to rows.
pub(super) fn beside(rows: &RecordBatch, others: &[ArrayRef]) -> Result<RecordBatch, Error> {
    let mut fields = rows.schema().fields().to_vec();
    let field = |array: &ArrayRef| Arc::new(Field::new("", array.data_type().clone(), true));
    fields.extend(others.iter().map(field));
    let columns = rows.columns().iter().chain(others).cloned().collect();
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}
