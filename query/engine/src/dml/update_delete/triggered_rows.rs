//! UPDATE, DELETE and MERGE of a table whose triggers need the rows.
//!
//! A row that a trigger skips is replaced by itself, since the tombstone of another row may cover it.

use std::{collections::HashSet, mem::take};

use arrow::{
    array::{ArrayRef, AsArray as _, BooleanArray, RecordBatch},
    compute::{filter, filter_record_batch, is_not_null, not},
    datatypes::Int32Type,
};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_meta::catalog::Table;
use hypertide_proto::{row_security::PolicyCommand, trigger::TriggerEvent};
use hypertide_runtime::Error;
use hypertide_sql::binder::{
    statement::{Action, MatchingRows, MergeKind, MergedRows},
    tree::BoundQuery,
};
use hypertide_write::{kept_rows::KeptRows, spool::RowStream, writer::Writer};

use super::{
    beside,
    chunk_rewrite::bound_triggered_lists,
    identical_rows,
    matched_rows::{
        MatchedStream, Reading, identifying_columns, in_types_of, measure_rows, read_source,
    },
    new_versions,
    present_rows::PresentRows,
    replacement::RowReplacement,
    row_ids,
};
use crate::{
    dml::{
        change::{
            ChangedRows, TableChange,
            row_by_row::{RowStepper, SplitQuery},
        },
        row_rules,
        unique_keys::sets_key,
    },
    triggers::{
        RowVersions, TriggerFiring, differing_columns, event_of, old_row_locks::OldRowLocks,
    },
};

/// Runs an UPDATE or a DELETE.
pub(crate) async fn change_matching(
    change: &TableChange<'_>,
    writer: &mut Writer,
    firing: TriggerFiring<'_>,
    event: TriggerEvent,
    rows: &MatchingRows,
    returning: bool,
) -> Result<ChangedRows, Error> {
    let table = &change.table;
    let reading = Reading::new(change, rows, true)?;
    let mut sink = TriggeredRows::new(change, firing, &reading.by, returning);
    let removes_keys = event == TriggerEvent::Delete || sets_key(table, &rows.assigned);
    let old_rows = |batch: &RecordBatch| own_columns(table, batch);
    // Such a trigger must wait for the lock that a new key needs.
    let locks_first =
        event == TriggerEvent::Update && removes_keys && sink.firing.calls_before(event);
    let matched;
    (matched, sink.replacement.taken_from) = match sink.firing.uses_table() || locks_first {
        true => (reading.rows().await?, None),
        false => reading.take_rows(writer).await?,
    };
    let mut matched = sink.prepare_for(writer, matched, &old_rows, removes_keys).await?;
    while let Some(batch) = matched.try_next().await? {
        sink.put_matched(writer, event, rows, &batch).await?;
    }
    reading.identical.refuse_spared()?;
    sink.replacement.write(writer, sink.sets_key).await
}

/// Runs a MERGE.
pub(crate) async fn merge(
    change: &TableChange<'_>,
    writer: &mut Writer,
    firing: TriggerFiring<'_>,
    merged: &MergedRows,
) -> Result<ChangedRows, Error> {
    let table = &change.table;
    let all = all_positions(table);
    let by = identifying_columns(table, &merged.deciding, merged.is_volatile)?;
    let matched = read_source(change, || merged.query.clone(), &all).await?;
    let mut sink = TriggeredRows::new(change, firing, &by, false);
    let matched = row_ids::refuse_repeats(change.frame, matched).await?;
    let removes_keys =
        merged.actions.contains(&MergeKind::Delete) || sets_key(table, &merged.assigned);
    let old_rows = |batch: &RecordBatch| {
        let events = merge_events(table, merged, batch).into_iter();
        let are_old: BooleanArray = events
            .map(|event| Some(matches!(event, Some(TriggerEvent::Update | TriggerEvent::Delete))))
            .collect();
        own_columns(table, &filter_record_batch(batch, &are_old)?)
    };
    let mut matched = sink.prepare_for(writer, matched, &old_rows, removes_keys).await?;
    while let Some(batch) = matched.try_next().await? {
        sink.put_merged(writer, merged, &batch).await?;
    }
    sink.replacement.write(writer, sink.sets_key).await
}

/// Runs an UPDATE, DELETE or MERGE row by row, and returns the number of changed rows. `query` is its source with marked calls.
pub(crate) async fn change_each(
    change: &TableChange<'_>,
    writer: &mut Writer,
    firing: TriggerFiring<'_>,
    action: &Action,
    query: BoundQuery,
    steps: &mut RowStepper<'_>,
) -> Result<u64, Error> {
    let table = &change.table;
    let all = all_positions(table);
    let (by, has_ids, removes_keys) = match action {
        Action::Update(rows) | Action::Delete(rows) if rows.counts_identical => {
            return Err(identical_rows::in_steps());
        }
        Action::Update(rows) | Action::Delete(rows) => (
            identifying_columns(table, &rows.deciding, rows.is_volatile)?,
            rows.has_row_ids,
            matches!(action, Action::Delete(_)) || sets_key(table, &rows.assigned),
        ),
        Action::Merge(rows) => (
            identifying_columns(table, &rows.deciding, rows.is_volatile)?,
            true,
            rows.actions.contains(&MergeKind::Delete) || sets_key(table, &rows.assigned),
        ),
        Action::Insert(_) => unreachable!("an INSERT has a sink of its own"),
    };
    let mut sink = TriggeredRows::new(change, firing, &by, steps.has_returning());
    let query = SplitQuery::new(query, table);
    sink.has_later_conditions = query.has_conditions();
    let candidates = steps.collect(&mut sink.firing, writer, query.candidates.clone()).await?;
    let Some(first) = candidates.stream().try_next().await? else { return Ok(0) };
    let old_rows = |batch: &RecordBatch| -> Result<RecordBatch, Error> {
        let old = own_columns(table, &in_types_of(table, &all, batch)?)?;
        match batch.columns().last().filter(|_| has_ids) {
            Some(ids) => Ok(filter_record_batch(&old, &is_not_null(ids)?)?),
            None => Ok(old),
        }
    };
    let matched = measure_rows(change.frame, candidates.stream()).await?;
    drop(sink.prepare_for(writer, matched, &old_rows, removes_keys).await?);
    steps.start(query.join(candidates, first.schema_ref())?).await?;
    let mut ids = HashSet::new();
    while let Some(row) = steps.next_row(&mut sink.firing, writer).await? {
        let mut row = in_types_of(table, &all, &row)?;
        let is_repeated = has_ids && {
            let id = ScalarValue::try_from_array(&row.remove_column(row.num_columns() - 1), 0)?;
            !id.is_null() && !ids.insert(id)
        };
        match action {
            Action::Merge(_) if is_repeated => return Err(row_ids::second_change()),
            Action::Merge(rows) => sink.put_merged(writer, rows, &row).await?,
            _ if is_repeated => {}
            Action::Update(rows) => {
                sink.put_matched(writer, TriggerEvent::Update, rows, &row).await?
            }
            Action::Delete(rows) => {
                sink.put_matched(writer, TriggerEvent::Delete, rows, &row).await?
            }
            Action::Insert(_) => unreachable!("an INSERT has a sink of its own"),
        }
        let changed = take(&mut sink.replacement.changed.rows);
        steps.finish_row(&mut sink.firing, writer, changed).await?;
    }
    Ok(sink.replacement.write(writer, sink.sets_key).await?.count)
}

/// Returns the event for each row of a MERGE.
fn merge_events(
    table: &Table,
    merged: &MergedRows,
    rows: &RecordBatch,
) -> Vec<Option<TriggerEvent>> {
    let event =
        |clause: Option<i32>| event_of(*merged.actions.get(usize::try_from(clause?).ok()?)?);
    let clauses = rows.column(2 * table.columns.columns.len()).as_primitive::<Int32Type>();
    clauses.iter().map(event).collect()
}

/// Passes the rows of a change through its triggers.
struct TriggeredRows<'a, 'f> {
    change: &'a TableChange<'a>,
    firing: TriggerFiring<'f>,
    replacement: RowReplacement<'a>,
    returning: bool,
    /// True if the unwritten new rows may have other unique keys than the old ones.
    sets_key: bool,
    /// True if the rows are locked before all conditions are computed, so that none counts as matched yet.
    has_later_conditions: bool,
}

impl<'a, 'f> TriggeredRows<'a, 'f> {
    fn new(
        change: &'a TableChange<'a>,
        firing: TriggerFiring<'f>,
        by: &[usize],
        returning: bool,
    ) -> Self {
        let replacement = RowReplacement::new(change, &all_positions(&change.table), by);
        Self {
            change,
            firing,
            replacement,
            returning,
            sets_key: false,
            has_later_conditions: false,
        }
    }

    /// Returns the matched rows. If functions or rewrites can precede their changes, first locks the `old_rows` of all batches.
    async fn prepare_for(
        &mut self,
        writer: &mut Writer,
        matched: MatchedStream,
        old_rows: &(dyn Fn(&RecordBatch) -> Result<RecordBatch, Error> + Sync),
        removes_keys: bool,
    ) -> Result<RowStream, Error> {
        let MatchedStream { mut rows, is_bulk } = matched;
        if self.replacement.taken_from.is_some() {
            return Ok(rows);
        }
        if is_bulk && !self.firing.uses_table() {
            self.replacement.use_spool(None).await?;
        }
        if !self.firing.uses_table()
            && !self.firing.calls_before(TriggerEvent::Update)
            && !self.firing.calls_before(TriggerEvent::Delete)
        {
            return if is_bulk { self.firing.read_ahead(rows).await } else { Ok(rows) };
        }
        let TableChange { frame, table, .. } = self.change;
        let mut locks = OldRowLocks::new(frame, table, writer);
        let mut kept = KeptRows::default();
        while let Some(batch) = rows.try_next().await? {
            locks.add(&old_rows(&batch)?)?;
            kept.push(frame.engine.row_limit(), batch).await?;
        }
        let locked = locks.acquire(writer, removes_keys).await;
        let matched = if self.has_later_conditions { 0 } else { kept.count() as u64 };
        locked.inspect_err(|_| writer.note_matches(table, matched))?;
        Ok(kept.stream())
    }

    /// Takes rows of the query of an UPDATE or DELETE.
    async fn put_matched(
        &mut self,
        writer: &mut Writer,
        event: TriggerEvent,
        rows: &MatchingRows,
        batch: &RecordBatch,
    ) -> Result<(), Error> {
        let table = &self.change.table;
        let old = own_columns(table, batch)?;
        let others = batch.columns().split_at(old.num_columns() + rows.assigned.len()).1;
        let versions = match event == TriggerEvent::Update {
            true => RowVersions::updated(
                old,
                new_versions(table, batch, &rows.assigned, self.change.frame.zone)?,
            ),
            false => RowVersions::deleted(old)?,
        };
        self.put(writer, &versions, others).await
    }

    /// Takes rows of the query of a MERGE.
    async fn put_merged(
        &mut self,
        writer: &mut Writer,
        merged: &MergedRows,
        batch: &RecordBatch,
    ) -> Result<(), Error> {
        let TableChange { frame, table, .. } = self.change;
        let all = all_positions(table);
        let events = merge_events(table, merged, batch);
        let runs: Vec<_> = events.chunk_by(PartialEq::eq).collect();
        let mut start = 0;
        for run in runs {
            let rows = batch.slice(start, run.len());
            start += run.len();
            let new = || new_versions(table, &rows, &all, frame.zone);
            let versions = match run.first().copied().flatten() {
                Some(TriggerEvent::Insert) => RowVersions::inserted(new()?)?,
                Some(TriggerEvent::Update) => {
                    RowVersions::updated(own_columns(table, &rows)?, new()?)
                }
                Some(TriggerEvent::Delete) => RowVersions::deleted(own_columns(table, &rows)?)?,
                Some(TriggerEvent::Truncate) | None => continue,
            };
            self.put(writer, &versions, &[]).await?;
        }
        Ok(())
    }

    /// Takes rows, with the columns of other tables that RETURNING reads.
    async fn put(
        &mut self,
        writer: &mut Writer,
        rows: &RowVersions,
        others: &[ArrayRef],
    ) -> Result<(), Error> {
        let step = self.firing.step_rows(&rows.new);
        for start in (0..rows.count()).step_by(step) {
            let count = step.min(rows.count() - start);
            let others: Vec<_> = others.iter().map(|column| column.slice(start, count)).collect();
            Box::pin(self.put_step(writer, rows.slice(start, count), &others)).await?;
        }
        Ok(())
    }

    async fn put_step(
        &mut self,
        writer: &mut Writer,
        mut rows: RowVersions,
        others: &[ArrayRef],
    ) -> Result<(), Error> {
        let TableChange { frame, table, .. } = self.change;
        let matched = rows.old_rows().cloned();
        if let Some(old) = &matched {
            let command = if rows.event == TriggerEvent::Delete {
                PolicyCommand::Delete
            } else {
                PolicyCommand::Update
            };
            frame.check_merged_rows(table, command, old).await?;
        }
        let kept = self.firing.before_rows(writer, &mut rows).await?;
        if rows.event != TriggerEvent::Delete {
            let old = rows.old_rows().map_or(&[][..], RecordBatch::columns);
            rows.new = row_rules::enforce_changed(frame, table, old, rows.new.clone()).await?;
        }
        match (rows.old_rows(), rows.new_rows()) {
            (Some(old), Some(new)) => writer.note_updated(table, old, new).await?,
            (Some(old), None) => writer.note_deleted(table, old).await?,
            (None, _) => writer.note_inserted(table, &rows.new).await?,
        }
        self.sets_key |= rows.event != TriggerEvent::Update
            || sets_key(table, &differing_columns(&rows.old, &rows.new));
        let others: Vec<_> =
            others.iter().map(|column| filter(column, &kept)).collect::<Result<_, _>>()?;
        let returned = beside(rows.new_rows().unwrap_or(&rows.old), &others)?;
        self.replacement.count_rows(&returned, self.returning).await?;
        self.firing.note_rows(&rows).await?;
        if self.firing.uses_table() {
            return self.write_at_once(writer, &rows).await;
        }
        let mut new = Vec::from_iter(rows.new_rows().cloned());
        if let Some(matched) = matched {
            new.push(filter_record_batch(&matched, &not(&kept)?)?);
            self.replacement.add_old(matched).await?;
        }
        new.retain(|rows| rows.num_rows() > 0);
        for rows in new {
            self.replacement.add_new(rows).await?;
        }
        Ok(())
    }

    /// Writes at most one row, so that the next call of a trigger sees it.
    async fn write_at_once(&mut self, writer: &mut Writer, row: &RowVersions) -> Result<(), Error> {
        let sets_key = take(&mut self.sets_key);
        if row.count() == 0 {
            return Ok(());
        }
        bound_triggered_lists(self.firing.session, writer).await?;
        let frame = &self.change.frame.with_writes_of(writer).await?;
        let change = TableChange { frame, ..self.change.clone() };
        let all = all_positions(&change.table);
        let mut replacement = RowReplacement::new(&change, &all, &all);
        if let Some(old) = row.old_rows() {
            let present = PresentRows::find(frame, &change.table, old).await?;
            replacement = RowReplacement::new(&change, &all, &present.by);
            replacement.add_old(old.clone()).await?;
            for others in present.others {
                replacement.add_old(others.clone()).await?;
                replacement.add_new(others).await?;
            }
        }
        if let Some(new) = row.new_rows() {
            replacement.add_new(new.clone()).await?;
        }
        replacement.write(writer, sets_key).await.map(drop)
    }
}

fn all_positions(table: &Table) -> Vec<usize> {
    (0..table.columns.columns.len()).collect()
}

fn own_columns(table: &Table, rows: &RecordBatch) -> Result<RecordBatch, Error> {
    let own = rows.columns().split_at(table.columns.columns.len()).0;
    Ok(RecordBatch::try_new(table.columns.to_arrow(), own.to_vec())?)
}
