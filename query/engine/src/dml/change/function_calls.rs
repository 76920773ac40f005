//! The queries of a change whose functions may write. These use the statement's writer, so such a query runs to its end before
//! the statement writes any of its rows, unless it runs [row by row](super::row_by_row).

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use hypertide_meta::catalog::Table;
use hypertide_planner::reusable_query::in_batches;
use hypertide_runtime::Error;
use hypertide_sql::binder::{RowsTable, statement::Part, tree::BoundQuery};
use hypertide_write::{kept_rows::KeptRows, writer::Writer};

use super::{RunningStatement, table_of};
use crate::{
    Session,
    routines::plan_calls::{compute_ahead, finish_with_calls, needs_all_calls, run_to_end},
    session::{Frame, plan_query::plan_bound, routines::row_demand::RowDemand},
    triggers::writer_loan::WriterLoan,
};

impl RunningStatement<'_> {
    /// Computes the rows that a change writes or deletes, and lets its query read them. Also returns them if its program has done so.
    pub(super) async fn compute_source(
        &mut self,
        session: &mut Session,
        writer: &mut Writer,
        part: &mut Part,
    ) -> Result<Option<RecordBatch>, Error> {
        let Part::Change(change) = &*part else { unreachable!("only a change has a source") };
        let table = table_of(self.frame, change)?;
        let query = part.source_mut().expect("the caller has found it");
        let loan = WriterLoan::new(session, writer).await?;
        let program = self.programs.and_then(|own| own.source.as_ref());
        let program = program.filter(|own| own.columns.fields().len() == query.output.len());
        let rows = if let Some(started) = self.frame.start_program(program, self.values).await {
            let rows = finish_with_calls(loan.session, self.frame, started, self.values).await?;
            RowsTable::in_place_of(query, rows.schema_ref())
                .set_rows(std::slice::from_ref(&rows))?;
            Some(rows)
        } else {
            // The program would make the calls again.
            self.programs = None;
            compute_ahead(loan.session, self.frame, query, self.values).await?;
            None
        };
        check_target(loan.session, self.frame, &table).map(|()| rows)
    }

    /// Runs a query of WITH or RETURNING, and returns its columns and rows. RETURNING has no `demand`.
    pub(super) async fn collect_with_calls(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        query: &BoundQuery,
        demand: Option<RowDemand>,
    ) -> Result<(SchemaRef, KeptRows), Error> {
        let loan = WriterLoan::new(session, writer).await?;
        let program = self
            .programs
            .and_then(|own| if demand.is_some() { &own.source } else { &own.returning }.as_ref());
        if let Some(started) = self.frame.start_program(program, self.values).await
            && (demand.is_none() || needs_all_calls(loan.session, &started))
        {
            let rows = finish_with_calls(loan.session, self.frame, started, self.values).await?;
            return self.keep_rows(in_batches(rows)).await;
        }
        let plan = plan_bound(self.frame, query.clone(), self.values).await?;
        run_to_end(loan.session, self.frame, &plan, demand).await
    }
}

/// Fails if a function has changed the table of its statement since the session borrowed the writer.
pub(super) fn check_target(session: &Session, frame: &Frame, table: &Table) -> Result<(), Error> {
    // The statement finds rows and keys at its own snapshot, which lacks such changes.
    let image = session.engine.catalog.image();
    let is_altered = image.catalog.table(table.id).map(|now| &now.columns)
        != frame.snapshot.image.catalog.table(table.id).map(|then| &then.columns);
    if session.routines.written.contains(&table.id)
        || (is_altered && session.engine.has_staged_ddl())
    {
        let what = format_args!(
            "changing table \"{}\" in a function of a statement that changes it",
            table.name
        );
        return Err(
            Error::unsupported(what).with_hint("Call the function in a statement of its own.")
        );
    }
    Ok(())
}
