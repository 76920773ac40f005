//! Queries and EXPLAIN.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use hypertide_sql::{parser::unsupported_statement, pg_types::boolean::parse_bool};
use sqlparser::ast::{SetExpr, Statement as Ast, UtilityOption};

use super::{run::rows, stale_snapshot_retry::StaleSnapshotRetry};
use crate::{
    Error, Reply, Session,
    admin::call,
    distributed::explain_lines,
    planner::{context::QueryContext, query_plan::QueryPlan, query_task},
    session::plan_query::plan_query,
};

/// Runs a query or an EXPLAIN.
pub(crate) async fn run(
    session: &mut Session,
    ast: &Ast,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    let mut ast = ast.clone();
    let explain = Explain::of(&ast)?;
    if let Ast::Explain { statement, .. } = ast {
        ast = *statement;
    }
    check(&ast)?;
    let calls = call::take(&mut ast)?;
    let shown = explain.as_ref().is_some_and(|explain| !explain.analyze);
    let frame = match (calls.is_empty(), shown) {
        (true, _) => session.frame().await?,
        (false, true) => {
            let frame = session.frame().await?;
            call::register_empty(&frame, &calls).await?;
            frame
        }
        (false, false) => {
            let tables = call::run_all(session, &calls, &values).await?;
            let frame = session.frame().await?;
            frame.add_computed(tables);
            frame
        }
    };
    let plan = plan_query(&frame, &ast, &values).await?;
    if let Some(explain) = explain {
        return explain.run(&frame.ctx, &plan).await;
    }
    let mut stream = plan.execute(&frame.ctx).await?;
    // A query with function calls must not run again, since some functions change the catalog. Neither must one with a
    // fixed snapshot.
    if calls.is_empty() && frame.snapshot.view.is_none() {
        stream = StaleSnapshotRetry::new(session, &frame, ast, values).guard(stream);
    }
    Ok(Reply::Rows { schema: stream.schema(), stream, tag: "SELECT", counted: true })
}

/// Refuses queries that would write or lock rows.
pub(crate) fn check(ast: &Ast) -> Result<(), Error> {
    let Ast::Query(query) = ast else {
        return Err(unsupported_statement(ast).into());
    };
    if let SetExpr::Select(select) = query.body.as_ref()
        && select.into.is_some()
    {
        return Err(Error::unsupported("SELECT INTO"));
    }
    match query.body.as_ref() {
        SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_) => {
            Err(Error::unsupported("a data-modifying statement in WITH"))
        }
        _ if !query.locks.is_empty() => Err(Error::unsupported("SELECT … FOR UPDATE or FOR SHARE")),
        _ => Ok(()),
    }
}

/// Options of EXPLAIN.
struct Explain {
    analyze: bool,
    verbose: bool,
}

/// Result column of EXPLAIN.
pub(crate) fn explain_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("QUERY PLAN", DataType::Utf8, true)]))
}

impl Explain {
    fn of(ast: &Ast) -> Result<Option<Self>, Error> {
        let Ast::Explain { analyze, verbose, format, options, .. } = ast else { return Ok(None) };
        if let Some(format) = format {
            return Err(Error::unsupported(format_args!("EXPLAIN in format {format}")));
        }
        let mut explain = Self { analyze: *analyze, verbose: *verbose };
        for UtilityOption { name, arg } in options.iter().flatten() {
            let value = arg.as_ref().map(ToString::to_string);
            let on = value
                .as_deref()
                .is_none_or(|value| parse_bool(value.trim_matches('\'')).unwrap_or(true));
            match name.value.to_ascii_lowercase().as_str() {
                "analyze" => explain.analyze = on,
                "verbose" => explain.verbose = on,
                "costs" | "buffers" | "timing" | "summary" | "settings" | "wal" => {}
                "format"
                    if value.as_deref().is_some_and(|value| value.eq_ignore_ascii_case("text")) => {
                }
                other => {
                    return Err(Error::of(
                        "42601",
                        format_args!("unrecognized EXPLAIN option \"{other}\""),
                    ));
                }
            }
        }
        Ok(Some(explain))
    }

    async fn run(&self, ctx: &QueryContext, plan: &QueryPlan) -> Result<Reply, Error> {
        let plan = plan.physical(ctx).await?;
        if self.analyze {
            use futures::TryStreamExt as _;
            let mut stream =
                query_task::execute_physical(&ctx.with_plan_reports(), Arc::clone(&plan)).await?;
            while stream.try_next().await?.is_some() {}
        }
        let lines = explain_lines(plan.as_ref(), self.analyze, self.verbose);
        let lines: ArrayRef = Arc::new(StringArray::from(lines));
        Ok(rows(RecordBatch::try_new(explain_schema(), vec![lines])?, "EXPLAIN", false))
    }
}
