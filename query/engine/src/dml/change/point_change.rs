//! Runs an UPDATE or DELETE of one row by its primary key in memory: as part of a [group commit](group_commit), or in the buffer of
//! its transaction block.

use std::time::Duration;

use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::Part;
use hypertide_write::waits::LockTarget;
use sqlparser::ast::Statement as Ast;
use tokio::sync::watch;

use super::{check_rights, part_programs::compile_parts, table_of};
use crate::{
    Prepared, Session,
    dml::update_delete::group_commit::{self, ChangedRow},
    session::{
        Frame,
        point_changes::{PointOutcome, PointPlan},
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
        let Some(plan) = plan(session, &frame, ast, prepared, values).await else { break };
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

/// Updates a row that the block has inserted and not yet sent, without a message. Returns the number of changed rows; `None` if the
/// statement had no effect and must run as usual, which also reports its errors.
pub(super) async fn update_buffered(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Result<Option<u64>, Error> {
    let snapshot = session.snapshot_for_keys().await?;
    let frame = session.frame_of(snapshot)?;
    let Some(plan) = plan(session, &frame, ast, prepared, values).await else { return Ok(None) };
    let Some(writer) = session.block.writer() else { return Ok(None) };
    let key: Vec<_> =
        group_commit::key_positions(&plan.table).into_iter().zip(plan.key.clone()).collect();
    let Ok(Some(old)) = writer.find_buffered(&plan.table, &key) else { return Ok(None) };
    let Ok(ChangedRow::Updated(new)) = group_commit::change_row(&frame, &plan, &old.row) else {
        return Ok(None);
    };
    let mut writer = session.take_writer()?;
    let is_replaced = writer.replace_buffered(&old, &new)?;
    session.end_write(writer, 1, None).await?;
    Ok(is_replaced.then_some(1))
}

/// Returns the program of a statement with its row.
async fn plan(
    session: &Session,
    frame: &Frame,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Option<PointPlan> {
    let (compiled, loan) = session.borrow_change(frame, prepared, ast, compile_parts).await?;
    let point = match (&compiled.bound.body, compiled.programs.as_slice()) {
        (Part::Change(change), [only]) if check_rights(frame, change).is_ok() => {
            only.point.clone().zip(table_of(frame, change).ok())
        }
        _ => None,
    };
    loan.give_back(compiled);
    let (program, table) = point?;
    let values = loan.literals.unwrap_or_else(|| values.to_vec());
    let key = group_commit::compute_key(&table, &program, &frame.execution(&values)).await?;
    Some(PointPlan { table, key, values, program })
}
