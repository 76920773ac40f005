//! Queries, EXPLAIN and CALL.

mod cached_execution;
pub(super) mod cursor;
mod explain;
pub(super) mod user_call;

use std::{ops::ControlFlow, sync::Arc};

use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use explain::Explain;
pub(crate) use explain::explain_schema;
use hypertide_planner::query_plan::QueryPlan;
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    Statement, explained_change, table_name,
    tree_walk::{WalkStep, walk, walk_relations},
    unsupported_statement,
};
use sqlparser::ast::{DataType, Expr, Function, SetExpr, Statement as Ast};

use super::{
    run::uncounted_rows, stale_snapshot_retry::StaleSnapshotRetry, transaction::AtomicStatement,
};
use crate::{
    Prepared, Reply, Session,
    admin::{call, call::TakenCalls},
    dml::update_delete::chunk_rewrite::bound_block_lists,
    routines::plan_calls::start_query,
    session::{
        Frame,
        frame::{CatalogUse, ComputedTables},
        plan_query::plan_query,
        statement_cache::QuerySource,
    },
};

/// Runs a query or an EXPLAIN.
pub(crate) async fn run(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    if session.current.is_fetched_in_parts {
        // An open portal pins the lists before it.
        bound_block_lists(session).await?;
    }
    let cached = cached_execution::run(session, prepared, &values).await?;
    prepared.count_plan(cached.is_some());
    if let Some(rows) = cached {
        return Ok(reply(prepared, rows));
    }
    Box::pin(run_planned(session, ast, prepared, values, true)).await
}

/// Starts the query within another statement, whose text is its key in the cache. It must call no administrative function.
pub(crate) async fn start_within(
    session: &mut Session,
    ast: Ast,
    outer: &Prepared,
) -> Result<SendableRecordBatchStream, Error> {
    check(&ast)?;
    let query = &Prepared { statement: Arc::new(Statement::Query(Box::new(ast))), ..outer.clone() };
    let Statement::Query(ast) = &*query.statement else { unreachable!("it was just made") };
    match cached_execution::run(session, query, &[]).await? {
        Some(rows) => Ok(rows),
        None => Box::pin(run_plain(session, ast, query, Vec::new(), true)).await,
    }
}

/// Plans and starts a query. Only one that `may_repeat` starts again at a later snapshot.
async fn run_planned(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
    may_repeat: bool,
) -> Result<Reply, Error> {
    let explain = Explain::of(ast)?;
    if let Some((explain, change)) = explain.zip(explained_change(ast)) {
        let plan = Box::pin(explain.run_change(session, prepared, change, values)).await?;
        return Ok(uncounted_rows(prepared, plan));
    }
    let written = match ast {
        Ast::Explain { statement, .. } => statement,
        query => query,
    };
    check(written)?;
    let mut query = written.clone();
    let calls = call::take(&mut query)?;
    if calls.is_empty() && explain.is_none() {
        return Ok(reply(prepared, run_plain(session, ast, prepared, values, may_repeat).await?));
    }
    // A local setting lasts for the rest of the statement.
    let sets_config = !calls.is_empty() && calls.iter().all(TakenCalls::only_sets_config);
    if sets_config && may_repeat && explain.is_none() && only_changes_settings(ast) {
        session.admit_statement(prepared, ast, &values).await;
    }
    let statement = AtomicStatement::begin(session, sets_config);
    let result =
        Box::pin(run_after_calls(session, &query, prepared, &values, &calls, explain)).await;
    statement.end(session, result).await
}

/// Returns true for a query of nothing but `set_config` with given values. The rest of another one is bound with the new settings.
fn only_changes_settings(query: &Ast) -> bool {
    let walked = walk(query, |step| {
        let is_fit = match step {
            WalkStep::Expr(Expr::Function(call)) => {
                table_name(&call.name).is_ok_and(|(_, name)| name == "set_config")
            }
            WalkStep::Expr(own) => {
                matches!(own, Expr::Value(_) | Expr::Cast { data_type: DataType::Text, .. })
            }
            other => !matches!(other, WalkStep::TableFactor(_)),
        };
        if is_fit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    walked.is_continue()
}

/// Runs the calls that were taken out of a query, and starts the rest.
async fn run_after_calls(
    session: &mut Session,
    query: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
    calls: &[TakenCalls],
    explain: Option<Explain>,
) -> Result<Reply, Error> {
    let mut frame = session.frame().await?;
    call::register_empty(&frame, calls, &frame.declared_parameters()).await?;
    if !calls.is_empty() && explain.as_ref().is_none_or(|explain| explain.0.analyze) {
        // A query that cannot be planned must have no effects.
        plan_query(&frame, query, values).await?;
        let joins_back = calls.iter().any(TakenCalls::joins_back);
        if joins_back {
            frame = session.frame().await?;
        }
        let tables = run_calls(session, calls, values).await?;
        if !joins_back {
            frame = session.frame().await?;
        }
        frame.add_computed(tables);
    }
    match explain {
        Some(explain) => {
            let plan =
                session.serve_calls(&frame, Box::pin(explain.run(&frame, query, values))).await?;
            Ok(uncounted_rows(prepared, plan))
        }
        None => {
            let plan = plan_query(&frame, query, values).await?;
            Ok(reply(prepared, start_query(session, &frame, &plan).await?))
        }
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
        let before = session.block.status();
        let statement = AtomicStatement::begin(session, calls.iter().any(TakenCalls::needs_block));
        let result = call::run_all(session, calls, values).await;
        let statement = AtomicStatement::opened_since(session, before).unwrap_or(statement);
        if let Some(tables) = statement.end_attempt(session, result, &mut attempts).await? {
            return Ok(tables);
        }
    }
}

/// Runs a query that calls no administrative function, and so may be planned and run more than once.
async fn run_plain(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
    may_repeat: bool,
) -> Result<SendableRecordBatchStream, Error> {
    let hit = session.admit_statement(prepared, ast, &values).await;
    let query = &QuerySource { ast, values: &values, hit };
    if !may_repeat || session.repeats_reads() {
        let frame = session.frame().await?;
        let plan = query.plan(&frame).await?;
        return start_query(session, &frame, &plan).await;
    }
    let (frame, plan) = plan_beside_barrier(session, query).await?;
    if frame.link.has_calls() {
        return Box::pin(run_calling(session, frame, plan, query)).await;
    }
    let stream = plan.execute(&frame.ctx).await?;
    Ok(StaleSnapshotRetry::new(session, &frame, Arc::clone(&prepared.statement), values)
        .guard(stream))
}

/// Starts a query that calls routines. If it is a transaction of its own and loses a conflict at its commit, it runs again.
async fn run_calling(
    session: &mut Session,
    mut frame: Frame,
    mut plan: Arc<QueryPlan>,
    query: &QuerySource<'_>,
) -> Result<SendableRecordBatchStream, Error> {
    let mut attempts = 0;
    while frame.link.needs_session() {
        let statement = session.begin_calling_statement();
        let rows = start_query(session, &frame, &plan).await;
        if rows.is_err() {
            return statement.end(session, rows).await;
        }
        if let Some(rows) = statement.end_attempt(session, rows, &mut attempts).await? {
            return Ok(rows);
        }
        frame = session.frame().await?;
        plan = query.plan(&frame).await?;
    }
    start_query(session, &frame, &plan).await
}

/// Plans a query with the local catalog while the read barrier is under way, and again if the barrier shows that this
/// catalog was too old. A query that uses no catalog, such as `SELECT 1`, takes no barrier.
async fn plan_beside_barrier(
    session: &mut Session,
    query: &QuerySource<'_>,
) -> Result<(Frame, Arc<QueryPlan>), Error> {
    let local = session.near_snapshot();
    let local = session.frame_of(local)?;
    let planning = query.plan(&local);
    let names_tables = walk_relations(query.ast, |_| ControlFlow::Break(())).is_break();
    let (frame, plan) = if names_tables {
        tokio::join!(session.frame(), planning)
    } else {
        let plan = planning.await;
        // Another access node may just have created a missing function.
        if local.catalog_use() == CatalogUse::None
            && !plan.as_ref().is_err_and(|error| error.state.0 == "42883")
        {
            return Ok((local, plan?));
        }
        (session.frame().await, plan)
    };
    let frame = frame?;
    let is_valid = local.catalog_use() <= CatalogUse::Definitions
        && local.snapshot.image.catalog.has_definitions_of(&frame.snapshot.image.catalog);
    // The calls of routines belong to the frame in which they were bound.
    let is_same =
        Arc::ptr_eq(&local.snapshot.image, &frame.snapshot.image) && !local.link.has_calls();
    let plan = match is_valid || is_same {
        true => plan?,
        false => query.plan(&frame).await?,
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
