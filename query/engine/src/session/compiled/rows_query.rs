//! The query of a [part of a table](crate::session::statement_cache::table_parts) over the rows that a statement writes.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::datasource::MemTable;
use futures::TryStreamExt as _;
use hypertide_planner::{
    compiled_expression::CompiledQuery, query_task::on_query_threads, row_program::RowProgram,
    table_slot::replace_by_slot,
};
use hypertide_runtime::Error;
use hypertide_sql::binder::{RowsTable, statement::Returning, tree::BoundQuery};

use super::or_planned;
use crate::session::{
    Frame, plan_query::plan_bound, session_schema::named_tables::definition_of,
    statement_cache::table_parts::FilledSlots,
};

/// A query with one result for each given row, in the first of its forms that fits.
#[derive(Debug)]
pub(crate) struct RowsQuery {
    /// `None` if it has subqueries or functions of a session.
    pub(super) direct: Option<Arc<CompiledQuery>>,
    program: Option<RowProgram>,
    bound: BoundQuery,
    /// The table slot of the rows, which follows those of the part.
    slot: usize,
    columns: SchemaRef,
}

impl RowsQuery {
    /// Compiles a query that was bound in this frame.
    pub(crate) async fn new(frame: &Frame, bound: Returning) -> Result<Self, Error> {
        let Returning { rows, query: mut bound } = bound;
        let (owned, slot) = (frame.clone(), frame.count_slot_tables());
        let compiling = async move {
            let (style, ctx) = (owned.text_style(), &owned.ctx);
            let direct =
                ctx.statement().caches_plans.then(|| CompiledQuery::new(&bound, style, ctx));
            let direct = direct.and_then(or_planned).map(Arc::new);
            replace_by_slot(&mut bound.relation, &rows, slot);
            let needs_program = direct.is_none() && owned.slots.is_some();
            let program = needs_program.then(|| RowProgram::new(&bound, &[], style, ctx)).flatten();
            Ok(Self { direct, program, bound, slot, columns: rows.columns() })
        };
        on_query_threads(&frame.ctx, Box::pin(compiling)).await
    }

    /// Returns the results for at least one row, in their order.
    pub(crate) async fn run(
        &self,
        frame: &Frame,
        slots: &FilledSlots,
        rows: &RecordBatch,
    ) -> Result<Vec<RecordBatch>, Error> {
        match &self.direct {
            Some(query) => query.run(rows, &frame.execution(&[])).await,
            None => Box::pin(self.run_with_slots(frame.clone(), slots, rows)).await,
        }
    }

    async fn run_with_slots(
        &self,
        mut frame: Frame,
        slots: &FilledSlots,
        rows: &RecordBatch,
    ) -> Result<Vec<RecordBatch>, Error> {
        let rows = vec![vec![RowsTable::convert_rows(&self.columns, rows)?]];
        let rows = Arc::new(MemTable::try_new(Arc::clone(&self.columns), rows)?);
        let earlier = slots.tables.iter().take(self.slot).cloned();
        frame.tables = earlier.chain([definition_of("", "", rows)]).collect();
        frame.functions.clone_from(&slots.functions);
        if let Some(started) = frame.start_program(self.program.as_ref(), &[]).await {
            return Ok(vec![frame.finish_program(started, &[]).await?]);
        }
        let plan = plan_bound(&frame, self.bound.clone(), &[]).await?;
        Ok(plan.execute_for_insert(&frame.ctx).await?.try_collect().await?)
    }
}
