//! EXPLAIN and its options.

use std::{sync::Arc, time::Instant};

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_sql::pg_types::{boolean::parse_bool, pg_type::PgType};
use sqlparser::ast::{Statement as Ast, UtilityOption};

use super::plan_document::PlanDocument;
use crate::{
    Error,
    distributed::explain_lines,
    planner::query_task,
    session::{Frame, plan_query::plan_query},
};

const PLAN_COLUMN: &str = "QUERY PLAN";
const XML: PgType = PgType::of(142);

/// Options of EXPLAIN.
pub(super) struct Explain {
    pub(super) analyze: bool,
    verbose: bool,
    /// True to add the times of planning and execution.
    summary: bool,
    format: ExplainFormat,
}

#[derive(Clone, Copy)]
enum ExplainFormat {
    Text,
    Json,
    Xml,
}

impl ExplainFormat {
    fn parse(name: &str) -> Result<Self, Error> {
        match name.trim_matches('\'').to_ascii_lowercase().as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            "xml" => Ok(Self::Xml),
            other => Err(Error::unsupported(format_args!("EXPLAIN in format \"{other}\""))),
        }
    }

    fn schema(self) -> SchemaRef {
        let field = match self {
            Self::Text => Field::new(PLAN_COLUMN, DataType::Utf8, true),
            Self::Json => PgType::JSON.field(PLAN_COLUMN, DataType::Utf8),
            Self::Xml => XML.field(PLAN_COLUMN, DataType::Utf8),
        };
        Arc::new(Schema::new(vec![field]))
    }
}

/// Returns the result column of EXPLAIN; `None` for another statement.
pub(crate) fn explain_schema(ast: &Ast) -> Result<Option<SchemaRef>, Error> {
    Ok(Explain::of(ast)?.map(|explain| explain.format.schema()))
}

impl Explain {
    pub(super) fn of(ast: &Ast) -> Result<Option<Self>, Error> {
        let Ast::Explain { analyze, verbose, format, options, .. } = ast else { return Ok(None) };
        if let Some(format) = format {
            return Err(Error::unsupported(format_args!("EXPLAIN in format {format}")));
        }
        let mut explain = Self {
            analyze: *analyze,
            verbose: *verbose,
            summary: false,
            format: ExplainFormat::Text,
        };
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
                "format" => explain.format = ExplainFormat::parse(&value.unwrap_or_default())?,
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
        let timed = |step, began: Instant| (step, began.elapsed().as_micros() as f64 / 1e3);
        let began = Instant::now();
        let plan = plan_query(frame, query, values).await?.physical(&frame.ctx).await?;
        let mut times = vec![timed("Planning Time", began)];
        if self.analyze {
            let began = Instant::now();
            let ctx = frame.ctx.with_plan_reports();
            let mut stream = query_task::execute_physical(&ctx, Arc::clone(&plan)).await?;
            while stream.try_next().await?.is_some() {}
            times.push(timed("Execution Time", began));
        }
        let mut lines = explain_lines(plan.as_ref(), self.analyze, self.verbose);
        times.retain(|_| self.summary);
        match self.format {
            ExplainFormat::Text => {
                lines.extend(times.iter().map(|(step, millis)| format!("{step}: {millis:.3} ms")))
            }
            ExplainFormat::Json => lines = vec![PlanDocument::new(&lines, &times).into_json()],
            ExplainFormat::Xml => lines = vec![PlanDocument::new(&lines, &times).into_xml()],
        }
        let lines: ArrayRef = Arc::new(StringArray::from(lines));
        Ok(RecordBatch::try_new(self.format.schema(), vec![lines])?)
    }
}
