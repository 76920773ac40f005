//! Runs an UPDATE or DELETE of one row by its primary key in memory: as part of a [group commit](group_commit), or in the buffer of
//! its transaction block.

use std::{sync::Arc, time::Duration};

use datafusion::common::ScalarValue;
use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::Part;
use hypertide_write::{waits::LockTarget, writer::Writer};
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
        point_changes::{PointOutcome, PointPlan, PointProgram},
        resolve_table::find_lockable,
        statement_cache::{changes::RowSearch, shapes::StatementShapes},
    },
};

/// Number of times that a statement is bound before it runs alone.
const BINDINGS_MAX: usize = 3;
/// Longest wait for the statements of the same row that run alone. Without it they would refuse each new group, whose statements
/// would take their place, and a busy row would never return to groups.
const REGROUP_PATIENCE: Duration = Duration::from_millis(500);
/// Number of buffered rows of a table up to which a statement tests its condition on them, rather than sending them.
const TESTED_ROWS_MAX: usize = 512;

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
        let Some(chosen) = ChosenRows::of(session, &frame, ast, prepared, values).await else {
            break;
        };
        let plan = chosen.by_key(&frame).await;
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

/// Returns the snapshot for an UPDATE, DELETE or lock in a block. Buffered rows stay unsent if the statement reads none of them.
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
    let chosen = ChosenRows::of(session, &frame, ast, prepared, values).await;
    let Some(chosen) = chosen.filter(|own| writer.can_search_buffer(&own.table)) else {
        return session.snapshot_with_own_rows(snapshot.image).await.map(Some);
    };
    if let Some(plan) = chosen.by_key(&frame).await {
        let key: Vec<_> = key_positions(&plan.table).into_iter().zip(plan.key.clone()).collect();
        // After an error, the statement meets it again.
        match writer.find_buffered(&plan.table, &key) {
            Ok(None) if chosen.reads_only_matches => return Ok(Some(snapshot)),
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
    } else if chosen.avoids_buffer(&frame, writer) {
        return Ok(Some(snapshot));
    }
    session.snapshot_with_own_rows(snapshot.image).await.map(Some)
}

/// The parts of a compiled UPDATE, DELETE or lock that choose its rows, with the values of one execution.
struct ChosenRows {
    table: Arc<Table>,
    values: Vec<ScalarValue>,
    point: Option<Arc<PointProgram>>,
    search: Option<Arc<RowSearch>>,
    reads_only_matches: bool,
}

impl ChosenRows {
    async fn of(
        session: &Session,
        frame: &Frame,
        ast: &Ast,
        prepared: &Prepared,
        values: &[ScalarValue],
    ) -> Option<Self> {
        let (compiled, hit) = StatementShapes::of(session, prepared, ast)?
            .borrow_change(frame, compile_parts)
            .await?;
        let table = match compiled.bound.parts().collect::<Vec<_>>().as_slice() {
            _ if hit.entry.has_warnings() => None,
            [Part::Change(change)] if check_rights(frame, change).is_ok() => {
                table_of(frame, change).ok()
            }
            [Part::Lock(query), Part::Query(_)] => query
                .tables
                .first()
                .and_then(|own| find_lockable(frame, &own.table).ok())
                .map(Arc::new),
            _ => None,
        };
        let chosen = table.zip(compiled.programs.first()).map(|(table, first)| Self {
            table,
            values: hit.values(values).into_owned(),
            point: first.point.clone(),
            search: first.search.clone(),
            reads_only_matches: compiled.programs.iter().all(|own| own.reads_only_matches),
        });
        hit.give_back(compiled);
        chosen
    }

    /// Returns the program of the statement with its only row.
    async fn by_key(&self, frame: &Frame) -> Option<PointPlan> {
        let program = self.point.clone()?;
        let key = compute_key(&self.table, &program.key, &frame.execution(&self.values)).await?;
        Some(PointPlan {
            table: Arc::clone(&self.table),
            key,
            values: self.values.clone(),
            program,
        })
    }

    /// Returns true if its search certainly reads no buffered row.
    fn avoids_buffer(&self, frame: &Frame, writer: &Writer) -> bool {
        let Some(search) = self.search.as_ref().filter(|_| self.reads_only_matches) else {
            return false;
        };
        match (writer.count_buffered(&self.table), &search.condition) {
            (0, _) => true,
            (..=TESTED_ROWS_MAX, Some(condition)) => writer
                .buffered_columns(&self.table, condition.columns())
                .and_then(|rows| condition.passes_any(&rows, &frame.execution(&self.values)))
                .is_ok_and(|passes| !passes),
            _ => false,
        }
    }
}
