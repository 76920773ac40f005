//! Queries, EXPLAIN and CALL.

mod cached_execution;
pub(super) mod cursor;
mod explain;
mod plan_document;

use std::{ops::ControlFlow, sync::Arc};

use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use hypertide_sql::parser::{tree_walk::walk_relations, unsupported_statement};
use sqlparser::ast::{Function, SetExpr, Statement as Ast};

use super::{
    run::uncounted_rows, stale_snapshot_retry::StaleSnapshotRetry, transaction::AtomicStatement,
};
use crate::{
    Error, Prepared, Reply, Session,
    admin::call::{self, TakenCalls},
    planner::query_plan::QueryPlan,
    session::{
        Frame,
        frame::{CatalogUse, ComputedTables},
        plan_query::plan_query,
    },
};
pub(crate) use cached_execution::describe_cached;
use explain::Explain;
pub(crate) use explain::explain_schema;

/// Runs a query or an EXPLAIN.
pub(crate) async fn run(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    if let Some(rows) = cached_execution::run(session, prepared, &values).await? {
        return Ok(reply(prepared, rows));
    }
    Box::pin(run_planned(session, ast, prepared, values, true)).await
}

/// Plans and starts a query. Only one that `may_repeat` enters the statement cache, or starts again at a later snapshot.
async fn run_planned(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
    may_repeat: bool,
) -> Result<Reply, Error> {
    let explain = Explain::of(ast)?;
    let written = match ast {
        Ast::Explain { statement, .. } => statement,
        query => query,
    };
    check(written)?;
    let mut query = written.clone();
    let calls = call::take(&mut query)?;
    if may_repeat && calls.is_empty() && explain.is_none() {
        return run_plain(session, ast, prepared, values).await;
    }
    let mut frame = session.frame().await?;
    call::register_empty(&frame, &calls, &frame.declared_parameters()).await?;
    if !calls.is_empty() && explain.as_ref().is_none_or(|explain| explain.analyze) {
        // A query that cannot be planned must have no effects.
        plan_query(&frame, &query, &values).await?;
        let tables = run_calls(session, &calls, &values).await?;
        frame = session.frame().await?;
        frame.add_computed(tables);
    }
    match explain {
        Some(explain) => Ok(uncounted_rows(prepared, explain.run(&frame, &query, &values).await?)),
        None => Ok(reply(
            prepared,
            plan_query(&frame, &query, &values).await?.execute(&frame.ctx).await?,
        )),
    }
}

/// Runs CALL: executes an administrative function and discards its result.
pub(super) async fn run_procedure(
    session: &mut Session,
    function: &Function,
    values: &[ScalarValue],
) -> Result<(), Error> {
    run_calls(session, &[call::take_procedure(function)?], values).await.map(drop)
}

/// Runs the administrative functions of a statement, as one transaction if one of them needs that.
async fn run_calls(
    session: &mut Session,
    calls: &[TakenCalls],
    values: &[ScalarValue],
) -> Result<ComputedTables, Error> {
    let mut attempts = 0;
    loop {
        let statement = AtomicStatement::begin(session, calls.iter().any(TakenCalls::needs_block));
        let result = call::run_all(session, calls, values).await;
        if let Some(tables) = statement.end_attempt(session, result, &mut attempts).await? {
            return Ok(tables);
        }
    }
}

/// Runs a query that calls no administrative function, and so may be planned and run more than once.
async fn run_plain(
    session: &mut Session,
    query: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    if session.repeats_reads() {
        let frame = session.frame().await?;
        return Ok(reply(
            prepared,
            plan_query(&frame, query, &values).await?.execute(&frame.ctx).await?,
        ));
    }
    if let Ast::Query(query) = query {
        session.admit_statement(prepared, query, &values).await?;
    }
    let (frame, plan) = plan_beside_barrier(session, query, &values).await?;
    let stream = plan.execute(&frame.ctx).await?;
    Ok(reply(
        prepared,
        StaleSnapshotRetry::new(session, &frame, Arc::clone(&prepared.statement), values)
            .guard(stream),
    ))
}

/// Plans a query with the local catalog while the read barrier is under way, and again if the barrier shows that this
/// catalog was too old. A query that uses no catalog, such as `SELECT 1`, takes no barrier.
async fn plan_beside_barrier(
    session: &mut Session,
    query: &Ast,
    values: &[ScalarValue],
) -> Result<(Frame, Arc<QueryPlan>), Error> {
    let local = session.near_snapshot();
    let local = session.frame_of(local)?;
    let planning = plan_query(&local, query, values);
    let names_tables = walk_relations(query, |_| ControlFlow::Break(())).is_break();
    let (frame, plan) = if names_tables {
        tokio::join!(session.frame(), planning)
    } else {
        let plan = planning.await;
        if local.catalog_use() == CatalogUse::None {
            return Ok((local, plan?));
        }
        (session.frame().await, plan)
    };
    let frame = frame?;
    let is_valid = local.catalog_use() <= CatalogUse::Definitions
        && local.snapshot.image.catalog.shares_definitions(&frame.snapshot.image.catalog);
    let plan = match is_valid || Arc::ptr_eq(&local.snapshot.image, &frame.snapshot.image) {
        true => plan?,
        false => plan_query(&frame, query, values).await?,
    };
    Ok((frame, plan))
}

fn reply(prepared: &Prepared, stream: SendableRecordBatchStream) -> Reply {
    let tag = prepared.statement.properties().tag;
    Reply::Rows { schema: stream.schema(), stream, tag, counted: true }
}

/// Refuses queries that would write rows.
pub(crate) fn check(ast: &Ast) -> Result<(), Error> {
    let Ast::Query(query) = ast else {
        return Err(unsupported_statement(ast).into());
    };
    match query.body.as_ref() {
        SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_) => {
            Err(Error::unsupported("a data-modifying statement in WITH"))
        }
        _ => Ok(()),
    }
}
