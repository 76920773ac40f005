//! EXPLAIN: shows a plan in the names and the SQL of its statement, or with VERBOSE as the executor's operators.

mod grouping_steps;
mod join_step;
mod new_columns;
mod plan_document;
mod plan_node;
mod plan_reader;
mod scan_step;
mod sql_text;

use std::{sync::Arc, time::Instant};

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_distributed::{ExplainedPart, PlanRecorder, explain_lines};
use hypertide_planner::query_task;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{ExplainFormat, ExplainOptions, Statement},
    pg_types::pg_type::PgType,
};
use plan_document::{PlanDocument, read_root};
use plan_node::{PlanNode, ShownFigures};
use plan_reader::PlanReader;
use sqlparser::ast::Statement as Ast;

use crate::{
    Prepared, Reply, Session,
    dml::change::explained::plan_parts,
    session::{Frame, plan_query::plan_query},
    statements::run,
};

const PLAN_COLUMN: &str = "QUERY PLAN";
const XML: PgType = PgType::of(142);
const PLANNING: &str = "Planning Time";
const EXECUTION: &str = "Execution Time";

/// An EXPLAIN with its options.
#[derive(Clone, Copy)]
pub(super) struct Explain(pub(super) ExplainOptions);

/// Returns the result column of EXPLAIN; `None` for another statement.
pub(crate) fn explain_schema(ast: &Ast) -> Result<Option<SchemaRef>, Error> {
    Ok(Explain::of(ast)?.map(Explain::schema))
}

impl Explain {
    pub(super) fn of(ast: &Ast) -> Result<Option<Self>, Error> {
        Ok(ExplainOptions::of(ast)?.map(Self))
    }

    fn schema(self) -> SchemaRef {
        let field = match self.0.format {
            ExplainFormat::Text => Field::new(PLAN_COLUMN, DataType::Utf8, true),
            ExplainFormat::Json => PgType::JSON.field(PLAN_COLUMN, DataType::Utf8),
            ExplainFormat::Xml => XML.field(PLAN_COLUMN, DataType::Utf8),
        };
        Arc::new(Schema::new(vec![field]))
    }

    /// Explains a query.
    pub(super) async fn run(
        &self,
        frame: &Frame,
        query: &Ast,
        values: &[ScalarValue],
    ) -> Result<RecordBatch, Error> {
        let began = Instant::now();
        let query = plan_query(frame, query, values).await?;
        if self.0.costs && !self.0.verbose {
            query.refresh_profiles(&frame.ctx).await?;
        }
        let plan = query.physical(&frame.ctx).await?;
        let mut times = vec![(PLANNING, millis_since(began))];
        if self.0.analyze {
            let began = Instant::now();
            let ctx = frame.ctx.with_recorder(Arc::default());
            let mut stream = query_task::execute_physical(&ctx, Arc::clone(&plan)).await?;
            while stream.try_next().await?.is_some() {}
            times.push((EXECUTION, millis_since(began)));
        }
        let output = query.columns().fields().iter().map(|field| field.name().clone()).collect();
        let part = ExplainedPart { output, plans: vec![plan], ..ExplainedPart::default() };
        self.format(frame, &[part], &times)
    }

    /// Explains a statement that changes or locks rows. With ANALYZE it runs as it would alone.
    pub(super) async fn run_change(
        self,
        session: &mut Session,
        prepared: &Prepared,
        change: Statement,
        values: Vec<ScalarValue>,
    ) -> Result<RecordBatch, Error> {
        let began = Instant::now();
        if let (Statement::Change(change), false) = (&change, self.0.analyze) {
            let frame = session.frame().await?;
            let parts = plan_parts(&frame, &change.tree, &values).await?;
            return self.format(&frame, &parts, &[(PLANNING, millis_since(began))]);
        }
        let statement = Arc::new(change);
        let recorder = Arc::<PlanRecorder>::default();
        let outer = session
            .current
            .explained
            .replace((Arc::downgrade(&statement), Arc::downgrade(&recorder)));
        let inner = Prepared {
            statement,
            columns: None,
            listed: None,
            is_rewritten: true,
            ..prepared.clone()
        };
        let reply = Box::pin(run::run(session, &inner, values)).await;
        session.current.explained = outer;
        if let Reply::Rows { mut stream, .. } = reply? {
            while stream.try_next().await?.is_some() {}
        }
        let times = [(EXECUTION, millis_since(began))];
        let snapshot = session.near_snapshot();
        self.format(&session.frame_of(snapshot)?, &recorder.take_parts(), &times)
    }

    fn format(
        self,
        frame: &Frame,
        parts: &[ExplainedPart],
        times: &[(&str, f64)],
    ) -> Result<RecordBatch, Error> {
        let times = if self.0.summary { times } else { &[] };
        let mut lines = Vec::new();
        let tree = (!self.0.verbose).then(|| self.describe_parts(frame, parts));
        match &tree {
            Some(tree) => tree.write_lines("", &mut lines),
            None => lines = self.list_operators(parts),
        }
        let document = |lines: &[String]| {
            PlanDocument::new(
                tree.map_or_else(|| read_root(lines), |tree| tree.to_document()),
                times,
            )
        };
        match self.0.format {
            ExplainFormat::Text => {
                lines.extend(times.iter().map(|(step, millis)| format!("{step}: {millis:.3} ms")))
            }
            ExplainFormat::Json => lines = vec![document(&lines).into_json()],
            ExplainFormat::Xml => lines = vec![document(&lines).into_xml()],
        }
        let lines: ArrayRef = Arc::new(StringArray::from(lines));
        Ok(RecordBatch::try_new(self.schema(), vec![lines])?)
    }

    fn describe_parts(self, frame: &Frame, parts: &[ExplainedPart]) -> PlanNode {
        match parts {
            [part] => self.describe_part(frame, part),
            _ => {
                let inputs = parts.iter().map(|part| self.describe_part(frame, part)).collect();
                PlanNode { inputs, ..PlanNode::new("Steps") }
            }
        }
    }

    fn describe_part(self, frame: &Frame, part: &ExplainedPart) -> PlanNode {
        let shown = match (self.0.analyze, self.0.timing) {
            (false, _) => ShownFigures::None,
            (true, false) => ShownFigures::Rows,
            (true, true) => ShownFigures::RowsAndTimes,
        };
        let catalog = &frame.snapshot.image.catalog;
        let describe =
            |plan| PlanReader::describe(plan, catalog, frame.text_style(), shown, self.0.costs);
        let mut steps = part.plans.iter().map(describe);
        if let Some(action) = title_of(part) {
            return PlanNode { inputs: steps.map(|(node, _)| node).collect(), ..action };
        }
        let (mut root, columns) = steps.next().expect("a query has a plan");
        let output = columns.iter().zip(&part.output).map(|(text, name)| text.with_alias(name));
        root.properties.insert(0, ("Output", output.collect()));
        root
    }

    /// Returns the lines of VERBOSE.
    fn list_operators(self, parts: &[ExplainedPart]) -> Vec<String> {
        let mut lines = Vec::from_iter((parts.len() != 1).then(|| "Steps".to_owned()));
        let outer = "  ".repeat(lines.len());
        for part in parts {
            let mut indent = outer.clone();
            if let Some(title) = title_of(part) {
                title.write_lines(&outer, &mut lines);
                indent.push_str("  ");
            }
            let plans = part.plans.iter();
            let own = plans.flat_map(|plan| explain_lines(plan.as_ref(), self.0.analyze, true));
            lines.extend(own.map(|line| format!("{indent}{line}")));
        }
        lines
    }
}

/// Returns the step above the plans of a part, if it has an action.
fn title_of(part: &ExplainedPart) -> Option<PlanNode> {
    let node =
        PlanNode { table: part.table.clone(), rows: part.rows, ..PlanNode::new(part.action?) };
    Some(node.with_text("Further Scans", (part.omitted > 0).then_some(part.omitted)))
}

fn millis_since(began: Instant) -> f64 {
    began.elapsed().as_micros() as f64 / 1e3
}
