//! The one way of a user's new rows to the writer: triggers, rules of the table, unique keys, notes for foreign keys, and the write.
//!
//! `clippy.toml` keeps other modules from [`Writer::append`].

#![expect(clippy::disallowed_methods, reason = "it is the sink")]

use std::{pin::pin, sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::Table;
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::{Error, access::Rights};
use hypertide_write::{kept_rows::KeptRows, spool::RowStream, writer::Writer};

use super::{
    change::{ChangedRows, TableChange, row_by_row::RowStepper},
    insert::in_column_types,
    row_rules,
    unique_keys::{Keyed, Policy, WrittenKeys, warn_of_changed_keys},
    update_delete::{
        chunk_rewrite::bound_statement_lists,
        matched_rows::{MatchedStream, measure_rows},
    },
};
use crate::{
    Session,
    session::{Frame, compiled::CompiledInsert, write_needs::WriteNeeds},
    triggers::{RowVersions, TriggerFiring},
};

/// Writes the rows of one INSERT and counts them.
pub(crate) struct InsertSink<'a> {
    frame: &'a Frame,
    writer: &'a mut Writer,
    deadline: Instant,
    table: &'a Arc<Table>,
    keyed: Option<Keyed<'a>>,
    /// True if ON CONFLICT may meet the changes of an earlier part of the statement.
    follows_changes: bool,
    /// Rows kept for RETURNING.
    kept: Option<KeptRows>,
    rows: usize,
}

impl<'a> InsertSink<'a> {
    /// Creates a sink that keeps its rows if `returning`.
    pub(crate) fn new(
        change: &'a TableChange<'_>,
        writer: &'a mut Writer,
        policy: Option<&'a Policy>,
        returning: bool,
    ) -> Self {
        let TableChange { frame, table, values, deadline, .. } = change;
        let pool = frame.ctx.task().memory_pool();
        let keyed = policy.map(|policy| {
            let written = WrittenKeys::new(pool);
            Keyed { frame, table, policy, values, written, bulk: None }
        });
        let kept = returning.then(KeptRows::default);
        let follows_changes = change.is_changed_already
            && !table.columns.keys.is_empty()
            && matches!(policy, Some(Policy::Skip(_) | Policy::Update(_)));
        Self { frame, writer, deadline: *deadline, table, keyed, follows_changes, kept, rows: 0 }
    }

    pub(crate) fn finish(self) -> ChangedRows {
        ChangedRows { count: self.rows as u64, rows: self.kept.unwrap_or_default() }
    }

    /// Applies the triggers and the rules of the table to rows with all its columns, and writes them.
    pub(crate) async fn put(
        &mut self,
        rows: RecordBatch,
        firing: Option<&mut TriggerFiring<'_>>,
    ) -> Result<(), Error> {
        match firing {
            None => self.write(rows, None).await,
            Some(firing) => Box::pin(self.put_in_steps(rows, firing)).await,
        }
    }

    /// Like [`Self::put`], for all rows of a query. An upsert of many rows goes through a file.
    pub(crate) async fn put_stream(
        &mut self,
        change: &'a TableChange<'a>,
        mut stream: RowStream,
        mut firing: Option<&mut TriggerFiring<'_>>,
    ) -> Result<(), Error> {
        let TableChange { frame, table, .. } = change;
        if let Some(keyed) = &mut self.keyed
            && matches!(keyed.policy, Policy::Update(_))
            && !frame.is_batch
        {
            let MatchedStream { rows, is_bulk } = measure_rows(frame, stream).await?;
            stream = rows;
            if is_bulk {
                self.writer.statement.may_postpone = false;
                // A bulk change would overwrite the rows that triggers and earlier parts of the statement write.
                let writes_at_once = change.is_changed_already
                    || firing.as_deref().is_some_and(TriggerFiring::uses_table);
                Box::pin(keyed.use_spool(change, writes_at_once)).await?;
            }
        }
        let mut stream = pin!(stream.peekable());
        while let Some(rows) = stream.try_next().await? {
            // No other write may follow a postponed one.
            self.writer.statement.may_postpone = self.writer.may_postpone_rows(table, &rows)
                && stream.as_mut().peek().await.is_none();
            self.put(in_column_types(frame, table, &rows)?, firing.as_deref_mut()).await?;
        }
        if let Some(keyed) = self.keyed.as_mut().filter(|keyed| keyed.bulk.is_some()) {
            Box::pin(keyed.write_spooled(self.writer)).await?;
        }
        Ok(())
    }

    /// Finishes each row before the next is computed.
    pub(crate) async fn put_each(
        &mut self,
        steps: &mut RowStepper<'_>,
        firing: &mut TriggerFiring<'_>,
    ) -> Result<(), Error> {
        while let Some(row) = steps.next_row(firing, self.writer).await? {
            let row = in_column_types(self.frame, self.table, &row)?;
            self.put(row, Some(&mut *firing)).await?;
            let changed = self.kept.as_mut().map(std::mem::take).unwrap_or_default();
            steps.finish_row(firing, self.writer, changed).await?;
        }
        Ok(())
    }

    async fn put_in_steps(
        &mut self,
        rows: RecordBatch,
        firing: &mut TriggerFiring<'_>,
    ) -> Result<(), Error> {
        // Both triggers of an upsert fire for one row before they do for the next.
        let alternates =
            firing.calls_before(TriggerEvent::Insert) && firing.calls_before(TriggerEvent::Update);
        let step = if alternates { 1 } else { firing.step_rows(&rows) };
        for start in (0..rows.num_rows()).step_by(step) {
            let mut some =
                RowVersions::inserted(rows.slice(start, step.min(rows.num_rows() - start)))?;
            firing.before_rows(self.writer, &mut some).await?;
            if some.count() > 0 {
                self.write(some.new, Some(firing)).await?;
            }
        }
        Ok(())
    }

    async fn write(
        &mut self,
        rows: RecordBatch,
        mut firing: Option<&mut TriggerFiring<'_>>,
    ) -> Result<(), Error> {
        let rows = row_rules::enforce(self.frame, self.table, rows).await?;
        let Some(keyed) = self.keyed.as_ref().filter(|_| self.frame.is_batch) else {
            return self.write_ruled(rows, firing).await;
        };
        for turn in Box::pin(keyed.turns(rows)).await? {
            self.write_ruled(turn, firing.as_deref_mut()).await?;
            self.keyed.iter_mut().for_each(Keyed::end_turn);
        }
        Ok(())
    }

    async fn write_ruled(
        &mut self,
        rows: RecordBatch,
        firing: Option<&mut TriggerFiring<'_>>,
    ) -> Result<(), Error> {
        if self.keyed.as_ref().is_some_and(|keyed| matches!(keyed.policy, Policy::Update(_))) {
            bound_statement_lists(self.frame, self.writer).await?;
        }
        if self.follows_changes && rows.num_rows() > 0 {
            Box::pin(warn_of_changed_keys(self.frame, self.table, self.writer, &rows)).await?;
        }
        let rows = match &mut self.keyed {
            Some(keyed) => Box::pin(keyed.put(self.writer, rows, self.deadline, firing)).await?,
            None => {
                self.writer.append(self.table, rows.clone(), self.deadline).await?;
                if let Some(firing) = firing {
                    Box::pin(firing.note_rows(&RowVersions::inserted(rows.clone())?)).await?;
                }
                rows
            }
        };
        self.rows += rows.num_rows();
        if let Some(kept) = &mut self.kept {
            kept.push(self.frame.engine.row_limit(), rows).await?;
        }
        Ok(())
    }
}

/// Returns true if [`put_compiled`] can write the rows of a statement, which then reads no rows, not even to compare keys.
pub(crate) fn only_appends(insert: &CompiledInsert) -> bool {
    // The writer routes rows and notes their foreign keys. A role that obeys policies has no compiled INSERT.
    let WriteNeeds {
        policies: _,
        unique_keys,
        triggers: _,
        row_rules: _,
        routing: _,
        foreign_keys: _,
    } = WriteNeeds::of(&insert.table);
    insert.conflict.is_none() && !unique_keys && !insert.fires_triggers
}

/// Like [`InsertSink::put`] for a statement that [`only_appends`], which saves the cost of a [`Frame`].
pub(crate) async fn put_compiled(
    session: &Session,
    insert: &CompiledInsert,
    rights: &Rights,
    writer: &mut Writer,
    mut rows: RecordBatch,
) -> Result<ChangedRows, Error> {
    assert!(only_appends(insert));
    if !insert.rules.is_empty() {
        let execution = session.execution(&[]);
        rows = Box::pin(row_rules::enforce_compiled(insert, rows, rights, &execution)).await?;
    }
    let count = rows.num_rows() as u64;
    let kept = insert.returning.iter().map(|_| rows.clone()).collect();
    writer.append(&insert.table, rows, session.deadline()).await?;
    Ok(ChangedRows { count, rows: kept })
}

/// The action of a load for a row whose key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingKeys {
    Refuse,
    Skip,
}

impl ExistingKeys {
    /// Returns `None` for a table without unique keys.
    pub(crate) fn policy_for(self, table: &Table) -> Option<Policy> {
        let keys = table.columns.keys.len();
        (keys > 0).then(|| match self {
            Self::Refuse => Policy::Refuse,
            Self::Skip => Policy::Skip((0..keys).collect()),
        })
    }
}

/// Writes a batch of COPY or of an ingest. The client cannot send it again, so a conflict over keys repeats only this batch at a new
/// snapshot.
pub(crate) async fn put_loaded(
    frame: &Frame,
    table: &Arc<Table>,
    writer: &mut Writer,
    given: RecordBatch,
    deadline: Instant,
    existing: ExistingKeys,
) -> Result<(), Error> {
    let rows = row_rules::enforce(frame, table, given.clone()).await?;
    check_generated(table, &given, &rows)?;
    let policy = existing.policy_for(table);
    let mut attempts = if policy.is_some() { Some(writer.begin_attempts().await?) } else { None };
    let mut frame = frame.clone();
    loop {
        let table = Arc::clone(table);
        let change = TableChange { deadline, ..TableChange::new(&frame, table, &[]) };
        let mut sink = InsertSink::new(&change, writer, policy.as_ref(), false);
        let written = Box::pin(sink.write_ruled(rows.clone(), None)).await;
        drop(sink);
        match (written, &mut attempts) {
            (Err(error), Some(attempts)) => {
                Box::pin(attempts.retry_after(Some(writer), error)).await?
            }
            (written, _) => return written,
        }
        let limit = deadline.min(Instant::now() + frame.engine.config.commit_deadline);
        frame = frame.at(frame.engine.catalog.barrier(limit).await?, deadline);
    }
}

/// Refuses values for a generated column, unless they are the ones that its expression gives, as in a backup.
fn check_generated(
    table: &Table,
    given: &RecordBatch,
    computed: &RecordBatch,
) -> Result<(), Error> {
    let columns = table.columns.columns.iter().zip(given.columns().iter().zip(computed.columns()));
    for (column, (given, computed)) in
        columns.filter(|(column, _)| column.generation_expression().is_some())
    {
        if given.null_count() < given.len() && given != computed {
            let message = format_args!(
                "the values for generated column \"{}\" differ from its expression",
                column.name
            );
            return Err(Error::of("428C9", message).with_hint("Leave the column out."));
        }
    }
    Ok(())
}
