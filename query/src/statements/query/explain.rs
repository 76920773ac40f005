//! EXPLAIN and its options.

use std::{sync::Arc, time::Instant};

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_sql::pg_types::boolean::parse_bool;
use sqlparser::ast::{Statement as Ast, UtilityOption};

use crate::{
    Error,
    distributed::explain_lines,
    planner::query_task,
    session::{Frame, plan_query::plan_query},
};

/// Options of EXPLAIN.
pub(super) struct Explain {
    pub(super) analyze: bool,
    verbose: bool,
    /// True to add the times of planning and execution.
    summary: bool,
}

/// Result column of EXPLAIN.
pub(crate) fn explain_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("QUERY PLAN", DataType::Utf8, true)]))
}

impl Explain {
    pub(super) fn of(ast: &Ast) -> Result<Option<Self>, Error> {
        let Ast::Explain { analyze, verbose, format, options, .. } = ast else { return Ok(None) };
        if let Some(format) = format {
            return Err(Error::unsupported(format_args!("EXPLAIN in format {format}")));
        }
        let mut explain = Self { analyze: *analyze, verbose: *verbose, summary: false };
        for UtilityOption { name, arg } in options.iter().flatten() {
            let value = arg.as_ref().map(ToString::to_string);
            let on = value
                .as_deref()
                .is_none_or(|value| parse_bool(value.trim_matches('\'')).unwrap_or(true));
            match name.value.to_ascii_lowercase().as_str() {
                "analyze" => explain.analyze = on,
                "verbose" => explain.verbose = on,
                "summary" => explain.summary = on,
                "costs" | "buffers" | "timing" | "settings" | "wal" => {}
                "format"
                    if value.as_deref().is_some_and(|value| value.eq_ignore_ascii_case("text")) => {
                }
                "format" => return Err(Error::unsupported("EXPLAIN in a format other than text")),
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

    pub(super) async fn run(
        &self,
        frame: &Frame,
        query: &Ast,
        values: &[ScalarValue],
    ) -> Result<RecordBatch, Error> {
        let timed = |step, began: Instant| {
            format!("{step} Time: {:.3} ms", began.elapsed().as_secs_f64() * 1e3)
        };
        let began = Instant::now();
        let plan = plan_query(frame, query, values).await?.physical(&frame.ctx).await?;
        let mut times = vec![timed("Planning", began)];
        if self.analyze {
            let began = Instant::now();
            let ctx = frame.ctx.with_plan_reports();
            let mut stream = query_task::execute_physical(&ctx, Arc::clone(&plan)).await?;
            while stream.try_next().await?.is_some() {}
            times.push(timed("Execution", began));
        }
        let mut lines = explain_lines(plan.as_ref(), self.analyze, self.verbose);
        if self.summary {
            lines.extend(times);
        }
        let lines: ArrayRef = Arc::new(StringArray::from(lines));
        Ok(RecordBatch::try_new(explain_schema(), vec![lines])?)
    }
}
