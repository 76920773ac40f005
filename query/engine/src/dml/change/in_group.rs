//! Runs an UPDATE or DELETE as part of a [group commit](group_commit), if it has the form for that.
//!
//! The statement is bound with the local catalog and takes no read barrier: its group takes one for all, and returns the
//! statement if that catalog was too old.

use std::{sync::Arc, time::Duration};

use datafusion::common::ScalarValue;
use hypertide_planner::query_task;
use hypertide_runtime::Error;
use hypertide_sql::{binder::statement::Part, parser::Statement};
use hypertide_write::waits::LockTarget;
use tokio::sync::watch;

use super::{TableChange, check_rights, table_of};
use crate::{
    Session,
    dml::update_delete::group_commit,
    session::{
        Frame,
        frame::CatalogUse,
        plan_query,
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
pub(super) async fn run(
    session: &mut Session,
    statement: &Arc<Statement>,
    values: &[ScalarValue],
    alone: &mut Option<watch::Receiver<()>>,
) -> Result<Option<u64>, Error> {
    for _ in 0..BINDINGS_MAX {
        let snapshot = session.near_snapshot();
        let frame = session.frame_of(snapshot)?;
        let planning = plan(frame.clone(), Arc::clone(statement), values.to_vec());
        let work = Box::pin(async move { Ok(planning.await?) });
        // An error may come from an old catalog. If not, the statement meets it again when it runs by itself.
        let Ok(Some(plan)) = query_task::on_query_threads(&frame.ctx, work).await else { break };
        let row = (plan.table.id, plan.key.clone());
        if let Some(statements) = session.engine.lone_rows.lone_statements(&row) {
            let ended = tokio::time::timeout(REGROUP_PATIENCE, statements.closed());
            if session.waiter.wait_for(LockTarget::Row(row.0), ended).await?.is_err() {
                *alone = Some(session.engine.lone_rows.begin_alone(row));
                break;
            }
        }
        let is_update = plan.assigned.is_some();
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

/// Binds and plans a statement. One task does both, since waking another thread takes as long as either step.
async fn plan(
    frame: Frame,
    statement: Arc<Statement>,
    values: Vec<ScalarValue>,
) -> Result<Option<PointPlan>, Error> {
    let Statement::Change(change) = statement.as_ref() else {
        unreachable!("only changes of rows commit in groups")
    };
    let bound = plan_query::bind_change(&frame, &change.tree, frame.declared_parameters()).await?;
    let ([], Part::Change(change)) = (bound.steps.as_slice(), &bound.body) else { return Ok(None) };
    if frame.catalog_use() == CatalogUse::Content {
        return Ok(None);
    }
    check_rights(&frame, change)?;
    let target = TableChange {
        frame: &frame,
        table: table_of(&frame, change)?,
        values: &values,
        deadline: frame.deadline,
        is_changed_already: false,
    };
    group_commit::plan(&target, change)
}
