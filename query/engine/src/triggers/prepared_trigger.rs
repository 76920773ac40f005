//! One trigger, with its function and its bound expressions.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::{cast, interleave},
    datatypes::DataType,
};
use hypertide_meta::catalog::{Routine, Table, Trigger};
use hypertide_planner::catalog_function::state_use::SharedState;
use hypertide_proto::trigger::{TriggerClauses, TriggerEvent};
use hypertide_runtime::Error;
use hypertide_sql::parser::plpgsql::new_assignments;
use hypertide_system_catalog::pg_catalog::oid;
use hypertide_write::writer::Writer;
use sqlparser::{
    dialect::PostgreSqlDialect,
    tokenizer::{Token, Tokenizer},
};

use super::{
    RowVersions,
    batched_insert::{BatchedInsert, ROWS},
    writer_loan::WriterLoan,
};
use crate::{
    Session,
    dml::row_rules::warn_of_replaced_values,
    routines::{TriggerFacts, effects::name_reach},
    session::{
        Frame, compiled::trigger_value::TriggerValue, plan_query::in_column_type,
        routine_code::RoutineCode, routines::transition_table::transition_table,
    },
};

/// Words with which an assigned value may depend on other rows, or on the call of the trigger.
pub(super) const CALLED_WORDS: [&str; 9] = [
    "select",
    "table",
    "values",
    "currval",
    "lastval",
    "setval",
    "set_config",
    "pg_notify",
    "pg_trigger_depth",
];

/// Words and operators after which the subscripts of an array do not matter, or are those of `TG_ARGV`.
const WHOLE_ARRAY_WORDS: &str = "- ?| ?& #> #>> @> <@ && all any array array_length array_lower \
    array_to_string array_upper cardinality to_json to_jsonb unnest variadic";

/// A trigger for one event.
#[derive(Debug)]
pub(super) struct PreparedTrigger {
    pub(super) event: TriggerEvent,
    pub(super) clauses: TriggerClauses,
    pub(super) facts: TriggerFacts,
    code: Arc<RoutineCode>,
    condition: Option<Arc<TriggerValue>>,
    /// Positions of columns with their values, if the function does nothing but assign these to NEW.
    assignments: Option<Vec<(usize, TriggerValue)>>,
    /// True for a BEFORE trigger that may read or write its own table.
    pub(super) uses_table: bool,
}

impl PreparedTrigger {
    pub(super) async fn new(
        frame: &Frame,
        table: &Arc<Table>,
        trigger: &Trigger,
        event: TriggerEvent,
    ) -> Result<Self, Error> {
        let catalog = &frame.snapshot.image.catalog;
        let clauses = trigger.rule.clauses.clone();
        let function = catalog.routine(trigger.rule.function);
        let function = function.ok_or(hypertide_meta::catalog::Reject::StaleSchema(table.id))?;
        if !clauses.arguments.is_empty() && copies_arguments(&function.definition.body) {
            frame.warn(format!("function {} uses TG_ARGV as a whole array, whose subscripts then begin at 1 instead of 0; write TG_ARGV[0:]", function.header.name));
        }
        let condition = TriggerValue::of_condition(frame, table, trigger).await?;
        let mut assignments = None;
        if clauses.is_before && clauses.is_for_row && event != TriggerEvent::Delete {
            assignments = bind_assignments(frame, table, function).await;
        }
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
        let uses_table = clauses.is_before
            && assignments.is_none()
            && name_reach::may_use(catalog, function, table.id);
        let code = Arc::new(RoutineCode::of_routine(frame, function)?);
        Ok(Self { event, clauses, facts, code, condition, assignments, uses_table })
    }

    /// Returns true if the trigger needs the interpreter, and so the session.
    pub(super) const fn is_called(&self) -> bool {
        self.assignments.is_none()
    }

    /// Tests WHEN for at least one row. The result has no NULL.
    pub(super) async fn test(
        &self,
        frame: &Frame,
        rows: &RowVersions,
    ) -> Result<BooleanArray, Error> {
        let Some(condition) = &self.condition else { return Ok(vec![true; rows.count()].into()) };
        let results = Box::pin(condition.evaluate(frame, rows.side_by_side(&[])?)).await?;
        let results = cast(&results, &DataType::Boolean)?;
        Ok(results.as_boolean().iter().map(|result| Some(result == Some(true))).collect())
    }

    /// Runs the assignments of the function for all rows that pass WHEN.
    pub(super) async fn assign(&self, frame: &Frame, rows: &mut RowVersions) -> Result<(), Error> {
        let assignments = self.assignments.as_ref().expect("the trigger needs no call");
        let passed = self.test(frame, rows).await?;
        let mut chosen = rows.filter(&passed)?;
        if chosen.count() == 0 {
            return Ok(());
        }
        for (at, value) in assignments {
            let column =
                self.facts.table.columns.columns.get(*at).expect("it is a column's position");
            let values = value.evaluate(frame, chosen.side_by_side(&[])?).await;
            let values = values.and_then(|values| in_column_type(&values, column, frame.zone));
            let values = values.map_err(|mut error| {
                error.context =
                    Some(format!("PL/pgSQL function {} at assignment", self.code.signature));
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
        let (image, source) = (session.engine.catalog.image(), (&*self.facts.table, self.event));
        let Some(insert) = BatchedInsert::new(&self.code, source, &image, &session.search_path())
        else {
            return Ok(false);
        };
        let rows = if insert.reads_old { &rows.old } else { &rows.new };
        let mut facts = self.facts.clone();
        facts
            .transition_tables
            .push((ROWS.to_owned(), transition_table(&self.facts.table, [rows])?));
        let loan = WriterLoan::new(session, writer).await?;
        let called = Box::pin(loan.session.call_trigger(&insert.code, &facts, None, None)).await;
        called.map(|_| true).map_err(|error| insert.as_written(error))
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
        let result = Box::pin(loan.session.call_trigger(&self.code, &self.facts, old, new)).await?;
        let table = &self.facts.table;
        let image = loan.session.engine.catalog.image();
        if self.uses_table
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

/// Binds the body of a function that only assigns to NEW. Returns `None` if it needs the interpreter, which also reports the
/// errors of binding, and knows variables such as `TG_OP`.
async fn bind_assignments(
    frame: &Frame,
    table: &Table,
    function: &Routine,
) -> Option<Vec<(usize, TriggerValue)>> {
    let attributes = &function.definition.attributes;
    if attributes.is_security_definer || !attributes.settings.is_empty() {
        return None;
    }
    let assignments = new_assignments(&function.definition.body)?;
    let catalog = &frame.snapshot.image.catalog;
    let needs_call = |name: &String| {
        CALLED_WORDS.contains(&name.as_str()) || catalog.routines_named(name).next().is_some()
    };
    if name_reach::names_in(&function.definition.body)?.iter().any(needs_call) {
        return None;
    }
    // Two calls for one sequence take its values in turns.
    let used = name_reach::use_of_expression(catalog, &function.definition.body);
    let sequences = used.reads.iter().filter(|own| matches!(own, SharedState::Sequence(_))).count();
    if function.definition.body.to_lowercase().matches("nextval").count() > sequences.max(1) {
        return None;
    }
    let mut bound = Vec::with_capacity(assignments.len());
    for (column, value) in assignments {
        let at = table.columns.position(&column)?;
        bound.push((at, TriggerValue::bind(frame, table, value, Some(at)).await.ok()?));
    }
    Some(bound)
}

/// Returns true if a body passes on `TG_ARGV` in a way that loses its lower bound.
fn copies_arguments(body: &str) -> bool {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, body).tokenize().into_iter().flatten();
    let tokens = tokens.filter(|token| !matches!(token, Token::Whitespace(_) | Token::LParen));
    let words: Vec<String> = tokens.map(|token| token.to_string().to_lowercase()).collect();
    words.windows(3).any(|near| {
        matches!(near, [before, name, after] if name == "tg_argv"
            && !["[", "is"].contains(&after.as_str())
            && !WHOLE_ARRAY_WORDS.split(' ').any(|word| word == before.as_str()))
    })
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
