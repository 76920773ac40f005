//! The queries of a change whose functions may write. These use the statement's writer, so such a query runs to its end before
//! the statement writes any of its rows, unless it runs [row by row](super::row_by_row).

use arrow::datatypes::SchemaRef;
use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;
use hypertide_sql::binder::{statement::Part, tree::BoundQuery};
use hypertide_write::{kept_rows::KeptRows, writer::Writer};

use super::{RunningStatement, table_of};
use crate::{
    Session,
    routines::plan_calls::{compute_ahead, run_to_end},
    session::{Frame, plan_query::plan_bound, routines::row_demand::RowDemand},
    triggers::writer_loan::WriterLoan,
};

impl RunningStatement<'_> {
    /// Computes the rows that a part writes or deletes.
    pub(super) async fn compute_source(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        part: &mut Part,
    ) -> Result<(), Error> {
        let Part::Change(change) = &*part else { return Ok(()) };
        let table = table_of(self.frame, change)?;
        let Some(query) = part.source_mut() else { return Ok(()) };
        let loan = WriterLoan::new(session, writer).await?;
        compute_ahead(loan.session, self.frame, query, self.values).await?;
        check_target(loan.session, self.frame, &table)
    }

    /// Runs a query of WITH or RETURNING, and returns its columns and rows.
    pub(super) async fn collect_with_calls(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        query: &BoundQuery,
        demand: Option<RowDemand>,
    ) -> Result<(SchemaRef, KeptRows), Error> {
        let plan = plan_bound(self.frame, query.clone(), self.values).await?;
        let loan = WriterLoan::new(session, writer).await?;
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
