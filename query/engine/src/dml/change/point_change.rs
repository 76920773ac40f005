//! Runs an UPDATE or DELETE of one row by its primary key in memory: as part of a [group commit](group_commit), or in the buffer of
//! its transaction block.

use std::time::Duration;

use datafusion::common::ScalarValue;
use hypertide_distributed::Snapshot;
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::Part;
use hypertide_write::waits::LockTarget;
use sqlparser::ast::Statement as Ast;
use tokio::sync::watch;

use super::{check_rights, part_programs::compile_parts, table_of};
use crate::{
    Prepared, Session,
    dml::update_delete::{
        group_commit,
        point_program::{ChangedRow, change_row, compute_key, key_positions},
    },
    session::{
        Frame,
        point_changes::{PointOutcome, PointPlan},
        statement_cache::shapes::StatementShapes,
    },
};

/// Number of times that a statement is bound before it runs alone.
const BINDINGS_MAX: usize = 3;
/// Longest wait for the statements of the same row that run alone. Without it they would refuse each new group, whose statements
/// would take their place, and a busy row would never return to groups.
const REGROUP_PATIENCE: Duration = Duration::from_millis(500);

/// Returns the number of changed rows; `None` if the statement had no effect and must run by itself. The caller keeps
/// `alone` until then.
///
/// The statement is bound with the local catalog and takes no read barrier: its group takes one for all, and returns the
/// statement if that catalog was too old.
pub(super) async fn run_in_group(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
    alone: &mut Option<watch::Receiver<()>>,
) -> Result<Option<u64>, Error> {
    for _ in 0..BINDINGS_MAX {
        let snapshot = session.near_snapshot();
        let frame = session.frame_of(snapshot)?;
        // An error may come from an old catalog. If not, the statement meets it again when it runs by itself.
        let plan = plan(session, &frame, ast, prepared, values).await;
        let Some(plan) = plan.filter(|own| own.program.plain_query.is_some()) else { break };
        let row = (plan.table.id, plan.key.clone());
        if let Some(statements) = session.engine.lone_rows.lone_statements(&row) {
            let ended = tokio::time::timeout(REGROUP_PATIENCE, statements.closed());
            if session.waiter.wait_for(LockTarget::Row(row.0), ended).await?.is_err() {
                *alone = Some(session.engine.lone_rows.begin_alone(row));
                break;
            }
        }
        let is_update = plan.program.assigned.is_some();
        match group_commit::commit(frame, plan).await {
            PointOutcome::Committed { rows, index } => {
                session.changed_at(index);
                session.count_in_table(row.0, |table| match is_update {
                    true => table.updated += rows,
                    false => table.deleted += rows,
                });
                return Ok(Some(rows));
            }
            PointOutcome::Failed(error) => return Err(error),
            PointOutcome::Outdated => {}
            PointOutcome::Alone => {
                *alone = Some(session.engine.lone_rows.begin_alone(row));
                break;
            }
        }
    }
    Ok(None)
}

/// Returns the snapshot for an UPDATE or DELETE in a block. Buffered rows stay unsent if the statement reads none of them.
///
/// Returns `None` if the statement is done, since it has updated one of these rows without a message.
pub(super) async fn begin_beside_buffer(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Result<Option<Snapshot>, Error> {
    let snapshot = session.snapshot_for_keys().await?;
    let Some(writer) = session.block.writer().filter(|own| !own.is_readable_in(&snapshot.image))
    else {
        return Ok(Some(snapshot));
    };
    let frame = session.frame_of(snapshot.clone())?;
    let plan = plan(session, &frame, ast, prepared, values).await;
    if let Some(plan) = plan.filter(|own| writer.can_search_buffer(&own.table)) {
        let key: Vec<_> = key_positions(&plan.table).into_iter().zip(plan.key.clone()).collect();
        // After an error, the statement meets it again.
        match writer.find_buffered(&plan.table, &key) {
            Ok(None) if !plan.program.may_read_rows => return Ok(Some(snapshot)),
            Ok(Some(old))
                if plan.program.plain_query.is_some() && !writer.row_moves.watches(&plan.table) =>
            {
                if let Ok(ChangedRow::Updated(new)) = change_row(&frame, &plan, &old.row) {
                    let mut writer = session.take_writer()?;
                    let is_replaced = writer.replace_buffered(&old, &new)?;
                    session.end_write(writer, 1, None).await?;
                    if is_replaced {
                        return Ok(None);
                    }
                }
            }
            Ok(_) | Err(_) => {}
        }
    }
    session.snapshot_with_own_rows(snapshot.image).await.map(Some)
}

/// Returns the program of a statement with its row.
async fn plan(
    session: &Session,
    frame: &Frame,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Option<PointPlan> {
    let (compiled, hit) =
        StatementShapes::of(session, prepared, ast)?.borrow_change(frame, compile_parts).await?;
    let point = match (&compiled.bound.body, compiled.programs.as_slice()) {
        (Part::Change(change), [only]) if check_rights(frame, change).is_ok() => {
            only.point.clone().zip(table_of(frame, change).ok())
        }
        _ => None,
    };
    hit.give_back(compiled);
    let (program, table) = point?;
    let values = hit.values(values).into_owned();
    let key = compute_key(&table, &program.key, &frame.execution(&values)).await?;
    Some(PointPlan { table, key, values, program })
}
