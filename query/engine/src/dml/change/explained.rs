//! The plans of a statement that changes or locks rows, for EXPLAIN.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_distributed::{ExplainedPart, PlanRecorder};
use hypertide_runtime::Error;
use hypertide_sql::binder::{
    statement::{Action, Part},
    tree::BoundQuery,
};
use sqlparser::ast::Statement as Ast;

use super::{check_rights, row_locks::count_candidates, table_of};
use crate::{
    Prepared, Session,
    dml::update_delete::matched_rows::columns_to_delete_by,
    session::{Frame, plan_query, statement_cache::spare_rows::SpareRows},
};

/// Plans all parts of a statement without running them.
pub(crate) async fn plan_parts(
    frame: &Frame,
    ast: &Ast,
    values: &[ScalarValue],
) -> Result<Vec<ExplainedPart>, Error> {
    let bound = plan_query::bind_change(frame, ast, frame.declared_parameters()).await?;
    let mut parts = Vec::new();
    for step in &bound.steps {
        parts.push(plan_part(frame, &step.part, values).await?);
        if let Some(table) = &step.rows {
            table.set_rows(&[])?;
        }
    }
    parts.push(plan_part(frame, &bound.body, values).await?);
    Ok(parts)
}

async fn plan_part(
    frame: &Frame,
    part: &Part,
    values: &[ScalarValue],
) -> Result<ExplainedPart, Error> {
    let mut explained = name_part(part);
    if let Some(query) = find_query(frame, part, values)? {
        let plan = plan_query::plan_bound(frame, query, values).await?;
        explained.plans.push(plan.physical(&frame.ctx).await?);
    }
    Ok(explained)
}

/// Checks the rights for a part, and returns the query for its rows; `None` for an INSERT of literals.
fn find_query(
    frame: &Frame,
    part: &Part,
    values: &[ScalarValue],
) -> Result<Option<BoundQuery>, Error> {
    let change = match part {
        Part::Query(query) => return Ok(Some(query.clone())),
        Part::Lock(query) => {
            let counts = query
                .plain_counts(values)
                .filter(|own| own.iter().flatten().all(|count| *count >= 0));
            let read = counts.and_then(|own| count_candidates(query, own, &SpareRows::default()));
            return Ok(Some(query.first_candidates(read)));
        }
        Part::Change(change) => change,
    };
    check_rights(frame, change)?;
    let table = table_of(frame, change)?;
    Ok(match &change.action {
        Action::Insert(insertion) => insertion.rows.clone(),
        Action::Merge(merged) => Some(merged.query.clone()),
        Action::Delete(rows) if change.returning.is_none() => {
            Some(rows.rows(&columns_to_delete_by(&table, rows)?))
        }
        Action::Update(rows) | Action::Delete(rows) => {
            Some(rows.rows(&Vec::from_iter(0..table.columns.columns.len())))
        }
    })
}

pub(super) fn name_part(part: &Part) -> ExplainedPart {
    let (action, table) = match part {
        Part::Query(_) => ("Select", None),
        Part::Lock(_) => ("LockRows", None),
        Part::Change(change) => {
            let action = match change.action {
                Action::Insert(_) => "Insert",
                Action::Update(_) => "Update",
                Action::Delete(_) => "Delete",
                Action::Merge(_) => "Merge",
            };
            (action, Some(change.table.name.clone()))
        }
    };
    ExplainedPart { action: Some(action), table, ..ExplainedPart::default() }
}

/// Returns the recorder of the EXPLAIN ANALYZE that runs this statement. The statements of its triggers have none.
pub(super) fn find_recorder(session: &Session, prepared: &Prepared) -> Option<Arc<PlanRecorder>> {
    let (statement, recorder) = session.current.explained.as_ref()?;
    recorder.upgrade().filter(|_| statement.as_ptr() == Arc::as_ptr(&prepared.statement))
}

/// Lets the frame of an attempt record its plans in place of those of earlier attempts.
pub(super) fn record_attempt(session: &Session, prepared: &Prepared, mut frame: Frame) -> Frame {
    if let Some(recorder) = find_recorder(session, prepared) {
        recorder.take_parts();
        frame.ctx = frame.ctx.with_recorder(recorder);
    }
    frame
}
