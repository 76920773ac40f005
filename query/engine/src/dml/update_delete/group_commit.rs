//! Group commit of single-row changes: concurrent statements such as `UPDATE t SET n = n + 1 WHERE id = 7` share one lookup,
//! one round of fsyncs and one commit record.
//!
//! ```text
//! sessions   bind, queue up, wait
//! group      read barrier ── read the rows of all keys ── apply the statements in order ── replace the changed rows ── commit
//! ```
//!
//! - A statement takes part if it is a transaction of its own, names the whole primary key of an ordinary table, and has
//!   neither RETURNING, subqueries, nor a write id. The table must have no checks and no generated columns, and the
//!   statement must concern no foreign key and fire no trigger.
//! - The group's snapshot follows a read barrier that began after all its statements, and none is answered before the commit.
//!   So the result is that of running them one after the other. Several may change the same row without a conflict.
//! - A statement that was bound with older definitions than those of the snapshot is bound again.
//! - A statement whose expressions fail leaves the group and runs alone, which reports the error. So do all statements of a
//!   group that keeps losing conflicts with other transactions.

#[cfg(test)]
mod tests;

use std::{collections::HashMap, sync::Arc, time::Instant};

use arrow::{array::RecordBatch, compute::concat_batches};
use datafusion::{
    common::{Column, ScalarValue, TableReference},
    execution::SendableRecordBatchStream,
    logical_expr::{Expr, LogicalPlanBuilder, lit},
};
use futures::TryStreamExt as _;
use hypertide_meta::catalog::Table;
use hypertide_planner::{query_task, reusable_query::single_batch, stored_table::StoredTable};
use hypertide_proto::ids::TableId;
use hypertide_runtime::{Error, metrics};
use hypertide_sql::pg_types::pg_type::PgType;
use hypertide_write::{
    commit_guard::CommitGuard,
    group_queues::{GroupTurn, GroupedCommit},
    writer::{Committed, Writer},
};
use tokio::sync::oneshot;

use super::{
    matched_rows::Matched,
    point_program::{ChangedRow, change_row, key_positions},
    tombstones,
};
use crate::{
    dml::unique_keys::TableKeys,
    session::{
        Frame,
        point_changes::{PointChange, PointOutcome, PointPlan},
        write_needs::WriteNeeds,
    },
};

/// Attempts of a group before its statements run alone.
const ATTEMPTS: u32 = 3;
/// SQLSTATEs of conflicts with other transactions, and of a cancelled statement in the group.
const REPEATED_STATES: [&str; 3] = ["40001", "72000", "57014"];
/// SQLSTATEs with which each statement would fail by itself, too, or after which it may be committed.
const FINAL_STATES: [&str; 3] = ["08007", "53100", "57P03"];

/// Returns true if changes of a table may commit in groups. A [plain](crate::session::point_changes::PointProgram::plain_query) one concerns no foreign key, trigger or policy.
pub(crate) fn takes_table(table: &Table) -> bool {
    let WriteNeeds {
        routing,
        row_rules,
        policies: _,
        triggers: _,
        unique_keys: _,
        foreign_keys: _,
    } = WriteNeeds::of(table);
    !routing && !row_rules && table.columns.keys.iter().any(|key| key.primary)
}

/// Adds a change that is a transaction of its own to the next group, and waits for its outcome.
pub(crate) async fn commit(frame: Frame, plan: PointPlan) -> PointOutcome {
    let engine = Arc::clone(&frame.engine);
    let (reply, outcome) = oneshot::channel();
    let change = PointChange { frame, plan, guard: CommitGuard::current(), reply };
    if let Some((turn, change)) = engine.point_queues.join(change.plan.table.id, change) {
        // A task of its own, since the group must go on if this statement is cancelled.
        engine.point_queues.runtime().spawn(PointChange::commit_group(turn, vec![change]));
    }
    outcome.await.unwrap_or_else(|_| {
        let message = "transaction resolution unknown: its group was stopped";
        PointOutcome::Failed(Error::of("08007", message))
    })
}

impl GroupedCommit for PointChange {
    type Key = TableId;
    /// Two groups of a table would conflict over its busy rows, and wait for the same replicas.
    const TURNS_MAX: usize = 1;

    fn is_small(&self) -> bool {
        true
    }

    async fn commit_group(_turn: GroupTurn<Self>, mut group: Vec<Self>) {
        let mut attempts = 0;
        let outcome = loop {
            attempts += 1;
            match Box::pin(attempt(&mut group)).await {
                Err(error) if REPEATED_STATES.contains(&error.state.0) && attempts < ATTEMPTS => {}
                Err(error) if FINAL_STATES.contains(&error.state.0) => {
                    break PointOutcome::Failed(error);
                }
                // After success, no statement is left.
                Ok(()) | Err(_) => break PointOutcome::Alone,
            }
        };
        group.into_iter().for_each(|change| change.end(outcome.clone()));
    }
}

/// Runs the statements as one transaction, and removes those that have their outcome.
async fn attempt(group: &mut Vec<PointChange>) -> Result<(), Error> {
    let cancelled =
        group.extract_if(.., |change| change.reply.is_closed() || change.guard.is_cancelled());
    cancelled.for_each(|change| change.end(PointOutcome::Alone));
    let Some(first) = group.first() else { return Ok(()) };
    let engine = Arc::clone(&first.frame.engine);
    let deadline = Instant::now() + engine.config.commit_deadline;
    let image = engine.catalog.barrier(deadline).await?;
    let is_outdated = |change: &mut PointChange| {
        !change.frame.snapshot.image.catalog.has_definitions_of(&image.catalog)
    };
    group.extract_if(.., is_outdated).for_each(|change| change.end(PointOutcome::Outdated));
    let Some(last) = group.last() else { return Ok(()) };
    let (frame, table) = (last.frame.at(image, deadline), Arc::clone(&last.plan.table));
    let mut rows = GroupRows::read(&frame, &table, group).await?;
    let mut counts = Vec::with_capacity(group.len());
    let failed =
        group.extract_if(.., |change| rows.apply(change).map(|count| counts.push(count)).is_err());
    failed.for_each(|change| change.end(PointOutcome::Alone));

    let mut writer = Writer::new(&engine.write_context());
    // All queued statements would wait with the group.
    writer.waits = false;
    rows.write(&frame, &table, &mut writer).await?;
    group.iter().try_for_each(|change| change.guard.begin_commit())?;
    let index = match writer.commit(None, deadline).await? {
        Committed::Now(index) => index,
        Committed::Before(_) | Committed::Empty => 0,
    };
    metrics::group_committed(group.len());
    for (change, rows) in group.drain(..).zip(counts) {
        change.end(PointOutcome::Committed { rows, index });
    }
    Ok(())
}

/// Returns at least the rows that a group names; `None` if that needs a plan.
async fn look_up_rows(
    frame: &Frame,
    table: &Table,
    group: &[PointChange],
) -> Result<Option<RecordBatch>, Error> {
    let Some(lookups) = TableKeys::new(frame, table).await?.lookups() else { return Ok(None) };
    let primary = table.columns.keys.iter().zip(&lookups.by_key).find(|(key, _)| key.primary);
    let Some((_, Some(lookup))) = primary else { return Ok(None) };
    let mut values = Vec::new();
    for (part, at) in key_positions(table).into_iter().enumerate() {
        let column = table.columns.columns.get(at).expect("it is a column's position");
        let own = group.iter().filter_map(|change| change.plan.key.get(part)).cloned();
        values.push((ScalarValue::iter_to_array(own)?, PgType::of_column(column.column_type)));
    }
    Ok(lookup.find_listed(&values, &frame.ctx).await)
}

async fn scan_rows(
    frame: &Frame,
    table: &Table,
    group: &[PointChange],
) -> Result<SendableRecordBatchStream, Error> {
    let positions = key_positions(table);
    let source = Arc::clone(&StoredTable::definition(table).source);
    let scan = LogicalPlanBuilder::scan(TableReference::bare(table.name.as_str()), source, None)?;
    let conditions = positions.iter().enumerate().map(|(part, at)| {
        let column = table.columns.columns.get(*at).expect("it is a column's position");
        let values = group.iter().filter_map(|change| change.plan.key.get(part)).cloned().map(lit);
        Expr::Column(Column::from_name(&column.name)).in_list(values.collect(), false)
    });
    let plan = scan.filter(conditions.reduce(Expr::and).expect("a key has columns"))?.build()?;
    query_task::execute(&frame.ctx, plan).await
}

/// The rows that the statements of a group name, by their keys.
struct GroupRows(HashMap<Vec<ScalarValue>, RowVersions>);

/// One row, as batches with all columns of the table.
struct RowVersions {
    /// The row at the group's snapshot.
    read: RecordBatch,
    /// The row after the statements so far; `None` if one has deleted it.
    current: Option<RecordBatch>,
    is_changed: bool,
}

impl GroupRows {
    async fn read(frame: &Frame, table: &Table, group: &[PointChange]) -> Result<Self, Error> {
        let positions = key_positions(table);
        let mut batches = match look_up_rows(frame, table, group).await? {
            Some(rows) => single_batch(rows),
            None => scan_rows(frame, table, group).await?,
        };
        let mut rows = HashMap::new();
        while let Some(batch) = batches.try_next().await? {
            for row in 0..batch.num_rows() {
                let key =
                    positions.iter().map(|at| ScalarValue::try_from_array(batch.column(*at), row));
                let read = batch.slice(row, 1);
                let versions = RowVersions { current: Some(read.clone()), read, is_changed: false };
                if rows.insert(key.collect::<Result<_, _>>()?, versions).is_some() {
                    // The group would replace both rows by one.
                    let message =
                        format_args!("table \"{}\" has two rows with the same key", table.name);
                    return Err(Error::of("23505", message)
                        .with_hint("Delete one of them in a transaction block."));
                }
            }
        }
        Ok(Self(rows))
    }

    /// Applies a statement and returns the number of rows that it changes. After an error, nothing has changed.
    fn apply(&mut self, change: &PointChange) -> Result<u64, Error> {
        let Some(row) = self.0.get_mut(&change.plan.key) else { return Ok(0) };
        let Some(current) = &row.current else { return Ok(0) };
        row.current = match change_row(&change.frame, &change.plan, current)? {
            ChangedRow::Unmatched => return Ok(0),
            ChangedRow::Deleted => None,
            ChangedRow::Updated(new) => Some(new),
        };
        row.is_changed = true;
        Ok(1)
    }

    /// Replaces the changed rows by their last versions.
    async fn write(
        self,
        frame: &Frame,
        table: &Arc<Table>,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        let changed: Vec<RowVersions> = self.0.into_values().filter(|row| row.is_changed).collect();
        if changed.is_empty() {
            return Ok(());
        }
        let schema = table.columns.to_arrow();
        let old = concat_batches(&schema, changed.iter().map(|row| &row.read))?;
        let new = concat_batches(&schema, changed.iter().filter_map(|row| row.current.as_ref()))?;
        let mut by = key_positions(table);
        by.sort_unstable();
        let old = Matched::by(&old, by);
        let tombstones = tombstones::taking(frame, table, &old).await?;
        writer.replace(table, tombstones, &[new], frame.deadline).await
    }
}
