//! MERGE into a table without triggers.

use arrow::{
    array::{AsArray as _, BooleanArray, RecordBatch},
    compute::{filter, filter_record_batch},
    datatypes::Int32Type,
};
use futures::TryStreamExt as _;
use hypertide_proto::row_security::PolicyCommand;
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::{MergeKind, MergedRows};
use hypertide_write::writer::Writer;

use super::{
    matched_rows::{identifying_columns, read_source},
    replacement::RowReplacement,
    row_ids,
    taken_row::take_merged,
};
use crate::{
    dml::{
        change::{ChangedRows, TableChange},
        row_rules, unique_keys,
    },
    session::{plan_query::in_column_type, write_needs::WriteNeeds},
};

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
    let reading = async {
        let matched = read_source(change, || merged.query.clone(), &columns).await?;
        row_ids::refuse_repeats(change.frame, matched).await
    };
    let (mut matched, taken_from) = take_merged(change, writer, merged, Box::pin(reading)).await?;
    let mut replacement = RowReplacement::new(change, &columns, &by);
    replacement.taken_from = taken_from;
    // As in UPDATE, rows that keep their keys need no check of these, and stay open to FOR KEY SHARE.
    let mut changes_keys = matched.is_bulk || unique_keys::sets_key(table, &merged.assigned);
    if matched.is_bulk {
        replacement.use_spool(None).await?;
    }
    while let Some(batch) = &matched.rows.try_next().await? {
        replacement.count_rows(batch, false).await?;
        let clauses = batch.column(2 * all).as_primitive::<Int32Type>();
        let is = |wanted: &[MergeKind]| -> BooleanArray {
            let kind = |clause: i32| merged.actions.get(usize::try_from(clause).ok()?);
            let one = |clause: Option<i32>| {
                clause.and_then(kind).is_some_and(|kind| wanted.contains(kind))
            };
            clauses.iter().map(|clause| Some(one(clause))).collect()
        };
        changes_keys |= is(&[MergeKind::Insert, MergeKind::Delete]).true_count() > 0;
        let gone = filter_record_batch(batch, &is(&[MergeKind::Update, MergeKind::Delete]))?;
        let added = filter_record_batch(batch, &is(&[MergeKind::Update, MergeKind::Insert]))?;
        let values = table.columns.columns.iter().zip(added.columns().iter().skip(all));
        let values = values.map(|(column, value)| in_column_type(value, column, change.frame.zone));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let new = RecordBatch::try_new(table.columns.to_arrow(), values)?;
        let old = if is(&[MergeKind::Insert]).true_count() == 0 { added.columns() } else { &[] };
        let added = row_rules::apply_rules(change.frame, table, old, new).await?;
        if writer.needs_old_rows(table)
            || table.security.is_enabled
            || WriteNeeds::of(table).foreign_keys
        {
            let old = |kind| filter_record_batch(batch, &is(&[kind]));
            let are_added = is(&[MergeKind::Update, MergeKind::Insert]);
            let new =
                |kind| filter_record_batch(&added, filter(&is(&[kind]), &are_added)?.as_boolean());
            if table.security.is_enabled {
                let old = [old(MergeKind::Delete)?, old(MergeKind::Update)?];
                let new = [new(MergeKind::Update)?, new(MergeKind::Insert)?];
                check_policies(change, old, new).await?;
            }
            writer.note_deleted(table, &old(MergeKind::Delete)?).await?;
            writer.note_updated(table, &old(MergeKind::Update)?, &new(MergeKind::Update)?).await?;
            writer.note_inserted(table, &new(MergeKind::Insert)?).await?;
        } else {
            let changes = writer.changes_of(table);
            changes.deleted += is(&[MergeKind::Delete]).true_count() as u64;
            changes.updated += is(&[MergeKind::Update]).true_count() as u64;
            changes.inserted += is(&[MergeKind::Insert]).true_count() as u64;
        }
        replacement.add_old(gone.project(&columns)?).await?;
        replacement.add_new(added).await?;
    }
    replacement.write(writer, changes_keys).await
}

async fn check_policies(
    TableChange { frame, table, .. }: &TableChange<'_>,
    [deleted, replaced]: [RecordBatch; 2],
    [updated, inserted]: [RecordBatch; 2],
) -> Result<(), Error> {
    frame.check_merged_rows(table, PolicyCommand::Delete, &deleted).await?;
    frame.check_merged_rows(table, PolicyCommand::Update, &replaced).await?;
    frame.check_new_rows(table, PolicyCommand::Update, &updated).await?;
    frame.check_new_rows(table, PolicyCommand::Insert, &inserted).await
}
