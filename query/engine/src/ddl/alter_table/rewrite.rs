//! New types and new columns of a table. If stored values change, the transaction writes all rows again, into new chunks.
//!
//! ```text
//! old chunks --> query with USING --> new columns --> checks --> new chunks --> unique keys, foreign keys
//! ```
//!
//! Others read the old chunks until the commit, and writers wait for it. The table keeps its id, and so all that refers to it.

use std::{collections::BTreeSet, sync::Arc};

use arrow::array::RecordBatch;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::{Command, Reject, Table, TableChange};
use hypertide_proto::{ids::TableId, schema::Key, time::TimeRange};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{definition::alter_table::TableAction, fold, one_statement},
    pg_types::pg_type::PgType,
    quoting::{qualified, quoted},
};
use hypertide_system_catalog::user_types::sql_name;
use hypertide_write::{batches::join_small_batches, kept_rows::KeptRows, spool::RowStream};
use sqlparser::ast::{AlterTableOperation, ColumnDef};

use super::{
    new_column,
    new_type::{NewType, column_reference},
    passes::table_in,
};
use crate::{
    Session, caggs,
    ddl::{
        foreign_keys::SuspendedLinks,
        new_constraints::{NewConstraints, newest_frame},
    },
    dml::row_rules,
    session::{Frame, plan_query, transaction_block::Rewritten},
};

/// Returns the context in which the operations read the old rows. If they may do so, no refresh commits after it.
pub(super) async fn start_frame(
    session: &mut Session,
    id: TableId,
    operations: &[&AlterTableOperation],
) -> Result<Frame, Error> {
    let frame = newest_frame(session).await?;
    let catalog = &frame.snapshot.image.catalog;
    if catalog.caggs_of(id).next().is_none() {
        return Ok(frame);
    }
    let types = NewType::read_all(&frame, table_in(&frame, id)?, operations)?;
    if types.iter().any(NewType::converts)
        || added(operations).any(|new| new_column::needs_rewrite(&frame, new))
    {
        caggs::lock_stores(session, catalog, id).await?;
    }
    newest_frame(session).await
}

/// Runs ALTER COLUMN TYPE and ADD COLUMN. Returns the actions that add the constraints of the new columns.
pub(super) async fn change_columns(
    session: &mut Session,
    start: Frame,
    id: TableId,
    operations: &[&AlterTableOperation],
) -> Result<Vec<TableAction>, Error> {
    if operations.is_empty() {
        return Ok(Vec::new());
    }
    let frame = newest_frame(session).await?;
    let table = table_in(&frame, id)?;
    let types = NewType::read_all(&frame, table, operations)?;
    for new in &types {
        new.check_dependents(&frame, table).await?;
        new.check_conversion(&start, table_in(&start, id)?).await?;
    }
    let converted: BTreeSet<&str> =
        types.iter().filter(|new| new.converts()).map(|new| new.column.stored_name()).collect();
    let fills = added(operations).any(|new| {
        new_column::needs_rewrite(&frame, new) && table.columns.column(&fold(&new.name)).is_none()
    });
    let links = SuspendedLinks::suspend(session, &frame, table, &converted).await?;
    let rows = match fills || !converted.is_empty() {
        true => Some(Box::pin(take_rows(session, &start, table, &types)).await?),
        false => None,
    };
    Box::pin(NewType::apply_all(session, &frame, table, &types)).await?;
    let mut constraints = Vec::new();
    for operation in operations {
        constraints.extend(Box::pin(new_column::add(session, id, operation)).await?);
    }
    if let Some(rows) = rows {
        Box::pin(write_rows(session, id, rows)).await?;
        Box::pin(caggs::reassign_partials(session, &start, id)).await?;
        let frame = newest_frame(session).await?;
        check_keys(session, table_in(&frame, id)?, &converted).await?;
        keep_compression(session, &start, &frame, id);
    }
    Box::pin(check_domains(session, table, &converted, fills)).await?;
    links.restore(session).await?;
    Ok(constraints)
}

fn added<'a>(operations: &[&'a AlterTableOperation]) -> impl Iterator<Item = &'a ColumnDef> {
    operations.iter().filter_map(|operation| match operation {
        AlterTableOperation::AddColumn { column_def, .. } => Some(column_def),
        _ => None,
    })
}

/// Empties the table, and returns its rows with the new types.
async fn take_rows(
    session: &mut Session,
    start: &Frame,
    table: &Table,
    types: &[NewType],
) -> Result<RowStream, Error> {
    let values = table.columns.columns.iter().map(|column| {
        match types.iter().find(|new| new.column.name == column.name) {
            Some(new) => (&new.column, new.value()),
            None => (column, column_reference(column)),
        }
    });
    let source = qualified(&table.schema, &table.name);
    let plan =
        plan_query::plan_assigned(&start.without_forced_policies(), values.collect(), &source)
            .await?;
    let mut rows =
        join_small_batches(plan.execute_for_insert(&start.ctx).await?.err_into().boxed());
    if session.block.writer().is_some_and(|writer| writer.has_changed(table.id)) {
        // Data nodes forget these changes when the chunks are dropped.
        rows = KeptRows::collect(start.engine.small_limit(), rows).await?.joined();
    }
    let chunks = start.snapshot.image.catalog.chunks_of(table.id).map(|chunk| chunk.id).collect();
    session.propose(Command::RequireChunks { table: table.id, chunks }).await?;
    session
        .propose(Command::ReplaceChunks { table: table.id, snapshot: start.snapshot.csn })
        .await?;
    Ok(rows)
}

/// Writes rows that lack the new columns. No other transaction knows the new chunks, so no key has to be reserved.
async fn write_rows(session: &mut Session, id: TableId, mut rows: RowStream) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    let table = Arc::new(table_in(&frame, id)?.clone());
    let mut rules = Table::clone(&table);
    rules.columns.checks.retain(|check| !check.is_unvalidated);
    rules.columns.columns.iter_mut().for_each(|column| column.domain = None);
    let mut writer = session.take_writer()?;
    while let Some(batch) = rows.try_next().await? {
        let batch = complete_rows(&frame, &table, &batch).await?;
        let batch = row_rules::apply_rules(&frame, &rules, &[], batch).await?;
        writer.write_unchecked(&table, batch, frame.deadline).await?;
    }
    session.end_write(writer, 0, None).await.map(drop)
}

async fn complete_rows(
    frame: &Frame,
    table: &Table,
    old: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let mut arrays = Vec::with_capacity(table.columns.columns.len());
    for (at, column) in table.columns.columns.iter().enumerate() {
        let values = match old.columns().get(at) {
            Some(values) => plan_query::in_column_type(values, column, frame.zone)?,
            None => new_column::default_values(frame, column, old.num_rows()).await?,
        };
        if !column.nullable && values.null_count() > 0 && column.generation_expression().is_none() {
            return Err(Reject::NullValues {
                table: table.name.clone(),
                column: column.name.clone(),
            }
            .into());
        }
        arrays.push(values);
    }
    Ok(RecordBatch::try_new(table.columns.to_arrow(), arrays)?)
}

/// Refuses the values of new and changed columns that their domains do not allow. Unless the statement `fills` new columns, each
/// of these has one value.
async fn check_domains(
    session: &mut Session,
    before: &Table,
    converted: &BTreeSet<&str>,
    fills: bool,
) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    let table = table_in(&frame, before.id)?;
    for column in table.columns.columns.iter().filter(|column| column.has_domain_rules()) {
        let limit = match before.columns.column_stored_as(column.stored_name()) {
            Some(old) if old.domain == column.domain && !converted.contains(old.stored_name()) => {
                continue;
            }
            None if !fills => "1",
            _ => "ALL",
        };
        let [base, domain] = [PgType::of_column(column.column_type), PgType::declared_for(column)]
            .map(|own| sql_name(&frame.snapshot.image.catalog, own));
        let rows = format!(
            "SELECT {} FROM {} LIMIT {limit}",
            quoted(&column.name),
            qualified(&table.schema, &table.name)
        );
        let query =
            one_statement(&format!("SELECT count(v::{base}::{domain}) FROM ({rows}) AS t (v)"))?;
        plan_query::plan_query(&frame.without_forced_policies(), &query, &[])
            .await?
            .collect(&frame.ctx)
            .await?;
    }
    Ok(())
}

/// Refuses a conversion that has made the keys of two rows equal.
async fn check_keys(
    session: &mut Session,
    table: &Table,
    converted: &BTreeSet<&str>,
) -> Result<(), Error> {
    let mut keys = Vec::new();
    for key in &table.columns.keys {
        if converted.iter().any(|stored| key.reads(stored)) {
            let key = Key { columns: table.columns.current_names(&key.columns), ..key.clone() };
            keys.push(TableChange::AddKey { key });
        }
    }
    NewConstraints::of(table, &keys).check_rows(session, table).await
}

/// Makes the commit compress the new chunks that hold the times of compressed ones.
fn keep_compression(session: &mut Session, before: &Frame, after: &Frame, id: TableId) {
    let compressed = before.snapshot.image.catalog.chunks_of(id).filter(|chunk| {
        session.block.pending_compression(chunk.id).unwrap_or_else(|| chunk.wants_compression())
    });
    for times in TimeRange::union(compressed.map(|chunk| chunk.time()).collect()) {
        let chunks = after.snapshot.image.catalog.chunks_overlapping(id, &times);
        session.block.note_rewritten(chunks.map(|chunk| Rewritten {
            chunk: chunk.id,
            compressed: false,
            after_commit: Some(true),
        }));
    }
}
