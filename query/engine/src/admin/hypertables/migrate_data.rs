//! `create_hypertable(…, migrate_data => true)`: moves the rows of a table into chunks.
//!
//! One transaction reads the rows, empties and converts the table, and writes them again. Other sessions use the old table
//! until it commits. Writers wait for it.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::{Command, Outcome, Reject, Table};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::{parser::one_statement, quoting::qualified};
use hypertide_write::{
    batches::join_small_batches, kept_rows::KeptRows, row_checks::null_in, spool::RowStream,
};

use super::create_hypertable::changed_table;
use crate::{
    Session,
    session::{Frame, plan_query},
};

/// Runs the command that converts a table without rows. If it has deleted ones, this opens a block, which the statement ends.
pub(super) async fn convert_empty(
    session: &mut Session,
    id: TableId,
    conversion: Command,
) -> Result<Outcome, Error> {
    let is_emptied = session.is_emptied(id).await?;
    let image = session.engine.catalog.image();
    let is_convertible = |table: &Table| table.hypertable().is_none() && !table.is_referenced();
    if is_emptied && image.catalog.table(id).is_some_and(is_convertible) {
        session.begin_together();
        session.propose_implied(Command::TruncateTables { tables: vec![id] }).await?;
    }
    session.propose(conversion).await
}

/// Runs the command that converts a table, and keeps its rows. The session must have an open block.
pub(super) async fn convert_with_rows(
    session: &mut Session,
    id: TableId,
    conversion: Command,
) -> Result<Outcome, Error> {
    session.lock_for_command(&conversion).await?;
    // Even a REPEATABLE READ transaction has to move the newest rows.
    let snapshot = session.fresh_snapshot().await?;
    let csn = snapshot.image.snapshot();
    let frame = session.frame_of(Snapshot { csn, view: None, dropped_too: false, ..snapshot })?;
    let catalog = &frame.snapshot.image.catalog;
    let table = catalog.table(id).ok_or(Reject::UnknownTable(id))?;
    let has_own_changes = session.block.writer().is_some_and(|writer| writer.has_changed(id));
    let has_rows = has_own_changes || catalog.chunks_of(id).any(|chunk| chunk.rows > 0);
    if table.hypertable().is_some() || table.is_referenced() || !has_rows {
        return session.propose(conversion).await;
    }
    let reads = session.block.reads().expect("a call with migrate_data runs in a block");
    reads.note_use(id, csn);
    let query = one_statement(&format!("SELECT * FROM {}", qualified(&table.schema, &table.name)))?;
    let plan =
        plan_query::plan_query(&frame.with_sort_keys().without_forced_policies(), &query, &[])
            .await?;
    let rows = plan.execute_for_insert(&frame.ctx).await?;
    let mut rows = join_small_batches(rows.err_into().boxed());
    if has_own_changes {
        // Data nodes forget these changes when the table is emptied.
        rows = KeptRows::collect(frame.engine.small_limit(), rows).await?.joined();
    }
    let chunks = catalog.chunks_of(id).map(|chunk| chunk.id).collect();
    session.propose(Command::RequireChunks { table: id, chunks }).await?;
    session.propose(Command::TruncateTables { tables: vec![id] }).await?;
    let (made, is_converted) = changed_table(session.propose(conversion).await?)?;
    if !is_converted || made.version != table.version + 1 {
        return Err(Reject::ChangedConcurrently(made.name).into());
    }
    session.notice("NOTICE", "00000", "migrating data to chunks");
    write_rows(session, &frame, &Arc::new(made.clone()), rows).await?;
    Ok(Outcome::Table(Box::new(made), true))
}

/// Writes the rows to the new chunks. They satisfy all keys and checks, and no other transaction knows these chunks.
async fn write_rows(
    session: &mut Session,
    frame: &Frame,
    table: &Arc<Table>,
    mut rows: RowStream,
) -> Result<(), Error> {
    let in_table_types = |rows: RecordBatch| -> Result<RecordBatch, Error> {
        let arrays = rows.columns().iter().zip(&table.columns.columns);
        let arrays = arrays.map(|(values, column)| match values.null_count() {
            1.. if !column.nullable => Err(null_in(table, &column.name)),
            _ => plan_query::in_column_type(values, column, frame.zone),
        });
        Ok(RecordBatch::try_new(table.columns.to_arrow(), arrays.collect::<Result<_, _>>()?)?)
    };
    let mut writer = session.take_writer()?;
    while let Some(batch) = rows.try_next().await? {
        writer.write_unchecked(table, in_table_types(batch)?, frame.deadline).await?;
    }
    session.end_write(writer, 0, None).await.map(drop)
}
