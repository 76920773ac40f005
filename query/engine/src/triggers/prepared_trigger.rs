//! One trigger, with its function and its bound expressions.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::{cast, concat, interleave},
    datatypes::DataType,
};
use hypertide_meta::catalog::{Table, Trigger};
use hypertide_proto::trigger::{TriggerClauses, TriggerEvent};
use hypertide_runtime::Error;
use hypertide_system_catalog::pg_catalog::oid;
use hypertide_write::writer::Writer;

use super::{
    RowVersions,
    batched_write::{BatchedWrite, TriggerSource},
    compiled_trigger::CompiledTrigger,
    writer_loan::WriterLoan,
};
use crate::{
    Session,
    dml::row_rules::warn_of_replaced_values,
    routines::TriggerFacts,
    session::{
        Frame, compiled::rows_query::RowsQuery, plan_query::in_column_type,
        statement_cache::table_parts::LinkedPart,
    },
};

/// Least number of rows that the calls for a batch stand for on average. Fewer are not worth a join.
pub(super) const BATCH_ROWS_MIN: usize = 3;

/// A trigger for one event.
#[derive(Debug)]
pub(super) struct PreparedTrigger {
    pub(super) event: TriggerEvent,
    pub(super) clauses: TriggerClauses,
    pub(super) facts: TriggerFacts,
    compiled: LinkedPart<CompiledTrigger>,
}

impl PreparedTrigger {
    pub(super) async fn new(
        frame: &Frame,
        table: &Arc<Table>,
        trigger: &Trigger,
        event: TriggerEvent,
    ) -> Result<Self, Error> {
        let clauses = trigger.rule.clauses.clone();
        let compiled = CompiledTrigger::link(frame, table, trigger, event).await?;
        let facts = TriggerFacts {
            name: trigger.name.clone(),
            when: clauses.timing(),
            level: clauses.level(),
            operation: event.word(),
            table: Arc::clone(table),
            table_oid: u32::try_from(oid::of_table(table)).expect("an OID has 32 bits"),
            arguments: clauses.arguments.clone(),
            transition_tables: Vec::new(),
            role: None,
        };
        Ok(Self { event, clauses, facts, compiled })
    }

    /// Returns true if the trigger needs the interpreter, and so the session.
    pub(super) fn is_called(&self) -> bool {
        self.compiled.value.assignments.is_none()
    }

    /// Returns true for a BEFORE trigger that may read or write its own table.
    pub(super) fn uses_table(&self) -> bool {
        self.compiled.value.uses_table
    }

    /// Computes one of its expressions for at least one row.
    async fn evaluate(
        &self,
        frame: &Frame,
        value: &RowsQuery,
        rows: &RowVersions,
    ) -> Result<ArrayRef, Error> {
        let results = value.run(frame, &self.compiled.slots, &rows.side_by_side(&[])?).await?;
        let arrays: Vec<&dyn Array> = results.iter().map(|rows| rows.column(0).as_ref()).collect();
        Ok(concat(&arrays)?)
    }

    /// Tests WHEN for at least one row. The result has no NULL.
    pub(super) async fn test(
        &self,
        frame: &Frame,
        rows: &RowVersions,
    ) -> Result<BooleanArray, Error> {
        let Some(condition) = &self.compiled.value.condition else {
            return Ok(vec![true; rows.count()].into());
        };
        let results = Box::pin(self.evaluate(frame, condition, rows)).await?;
        let results = cast(&results, &DataType::Boolean)?;
        Ok(results.as_boolean().iter().map(|result| Some(result == Some(true))).collect())
    }

    /// Runs the assignments of the function for all rows that pass WHEN.
    pub(super) async fn assign(&self, frame: &Frame, rows: &mut RowVersions) -> Result<(), Error> {
        let CompiledTrigger { code, assignments, .. } = &*self.compiled.value;
        let assignments = assignments.as_ref().expect("the trigger needs no call");
        let passed = self.test(frame, rows).await?;
        let mut chosen = rows.filter(&passed)?;
        if chosen.count() == 0 {
            return Ok(());
        }
        for (at, value) in assignments {
            let column =
                self.facts.table.columns.columns.get(*at).expect("it is a column's position");
            let values = self.evaluate(frame, value, &chosen).await;
            let values = values.and_then(|values| in_column_type(&values, column, frame.zone));
            let values = values.map_err(|mut error| {
                error.context = Some(format!("PL/pgSQL function {} at assignment", code.signature));
                error
            })?;
            rows.new =
                with_column(&rows.new, *at, scatter(rows.new.column(*at), &passed, &values)?)?;
            let assigned = with_column(&chosen.new, *at, values)?;
            if column.has_domain_rules() {
                Box::pin(warn_of_replaced_values(frame, &self.facts.table, &chosen, &assigned))
                    .await?;
            }
            chosen.new = assigned;
        }
        Ok(())
    }

    /// Calls the function of an AFTER trigger once for all these rows. Returns false if it must be called for each.
    pub(super) async fn call_for_all(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        rows: &RowVersions,
    ) -> Result<bool, Error> {
        let (code, table) = (&self.compiled.value.code, &*self.facts.table);
        let routine = session.compile_trigger(code)?;
        let source = TriggerSource { table, event: self.event };
        let Some(write) = BatchedWrite::new(session, code, &routine.program, source) else {
            return Ok(false);
        };
        let turns = write.split_into_turns(rows)?;
        if turns.len() * BATCH_ROWS_MIN > rows.count() {
            return Ok(false);
        }
        let turns: Vec<_> = turns.iter().map(|own| [own.new_rows(), own.old_rows()]).collect();
        let loan = WriterLoan::new(session, writer).await?;
        let called =
            loan.session.call_trigger_in_turns(&write.code, &self.facts, &turns, write.validity);
        Box::pin(called).await.map_err(|error| write.as_written(error))
    }

    /// Calls the function for one row, or for the statement.
    pub(super) async fn call(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        row: Option<&RowVersions>,
    ) -> Result<Option<RecordBatch>, Error> {
        tokio::task::coop::consume_budget().await;
        let loan = WriterLoan::new(session, writer).await?;
        let old = row.and_then(RowVersions::old_rows);
        let new = row.and_then(RowVersions::new_rows);
        let result =
            Box::pin(loan.session.call_trigger(&self.compiled.value.code, &self.facts, old, new))
                .await?;
        let table = &self.facts.table;
        let image = loan.session.engine.catalog.image();
        if self.uses_table()
            && image
                .catalog
                .table(table.id)
                .is_none_or(|now| now.columns.columns != table.columns.columns)
        {
            let message = format_args!(
                "cannot alter or drop \"{}\" because it is being used by active queries in this session",
                table.name
            );
            return Err(Error::of("55006", message));
        }
        Ok(result)
    }
}

fn with_column(rows: &RecordBatch, at: usize, values: ArrayRef) -> Result<RecordBatch, Error> {
    let mut columns = rows.columns().to_vec();
    *columns.get_mut(at).expect("there is an array for each column") = values;
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}

/// Replaces the `chosen` elements of `all` by `values`.
fn scatter(all: &ArrayRef, chosen: &BooleanArray, values: &ArrayRef) -> Result<ArrayRef, Error> {
    if values.len() == all.len() {
        return Ok(Arc::clone(values));
    }
    let mut taken = 0;
    let sources = chosen.values().iter().enumerate().map(|(row, is_chosen)| {
        taken += usize::from(is_chosen);
        if is_chosen { (1, taken - 1) } else { (0, row) }
    });
    Ok(interleave(&[all.as_ref(), values.as_ref()], &sources.collect::<Vec<_>>())?)
}
