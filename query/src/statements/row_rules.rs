//! Computes the generated columns of new rows, and tests them against CHECK constraints.
//!
//! Every statement passes its new rows through [`enforce`] before it compares their keys or returns them.

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch},
    compute::concat_batches,
};
use futures::TryStreamExt as _;
use hypertide_meta::catalog::Table;
use hypertide_sql::{
    binder::statement::{Returning, RowRule},
    pg_types::text_output::{TextStyle, write_text},
};

use crate::{
    Error,
    access::{Object, Right},
    session::{Frame, plan_query},
    system_catalog::row_expression,
    write::row_checks::check_rows,
};

/// Characters of each value that the error about a row shows, as in PostgreSQL.
const SHOWN_CHARACTERS_MAX: usize = 64;

/// Returns rows with the values of their generated columns, or an error if one violates a check. The rows have exactly the
/// table's columns. Costs nothing for a table without such rules.
pub(crate) async fn enforce(
    frame: &Frame,
    table: &Table,
    rows: RecordBatch,
) -> Result<RecordBatch, Error> {
    if !table.columns.has_row_expressions() || rows.num_rows() == 0 {
        return Ok(rows);
    }
    Box::pin(async {
        let rows = generate(frame, table, rows).await?;
        // As in PostgreSQL, a NULL that is not allowed counts first.
        check_rows(table, &rows)?;
        check(frame, table, &rows).await?;
        Ok(rows)
    })
    .await
}

/// Completes the checks and generated columns of a table that a statement defines, and refuses those that cannot be evaluated.
///
/// Their literals of dates and times get the values that they have in this session, as in PostgreSQL. Each writer would
/// otherwise read them in its own time zone.
pub(crate) async fn define(frame: &Frame, table: &mut Table) -> Result<(), Error> {
    let rules = [generated_columns(table)?, conditions(table)?].concat();
    if rules.is_empty() {
        return Ok(());
    }
    let Returning { query, .. } = plan_query::bind_row_rules(frame, table, rules.clone()).await?;
    plan_query::plan_bound(frame, query, &[]).await?;
    let mut literals = Vec::with_capacity(rules.len());
    for rule in rules {
        literals.push(plan_query::temporal_literals(frame, table, rule).await?);
    }
    let mut stored = table.columns.row_expressions_mut().zip(&literals);
    stored.try_for_each(|(stored, literals)| {
        row_expression::replace_literals(&mut stored.text, literals)
    })
}

async fn generate(frame: &Frame, table: &Table, rows: RecordBatch) -> Result<RecordBatch, Error> {
    let values = evaluate(frame, table, generated_columns(table)?, &rows).await?;
    let mut columns = rows.columns().to_vec();
    let places = table.columns.columns.iter().zip(&mut columns);
    let places = places.filter(|(column, _)| column.generation_expression().is_some());
    for ((column, place), values) in places.zip(&values) {
        *place = plan_query::in_column_type(values, column, frame.zone)?;
    }
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}

/// Reports the first row that violates a check, and of its checks the first by name, as PostgreSQL does.
async fn check(frame: &Frame, table: &Table, rows: &RecordBatch) -> Result<(), Error> {
    let results = evaluate(frame, table, conditions(table)?, rows).await?;
    let violations = table.columns.checks.iter().zip(&results).filter_map(|(check, results)| {
        Some((results.as_boolean().iter().position(|result| result == Some(false))?, &check.name))
    });
    let Some((row, name)) = violations.min() else { return Ok(()) };
    let style = frame.text_style();
    let values: Vec<String> =
        rows.columns().iter().map(|values| shown_value(values, row, style)).collect();
    let message = format_args!(
        "new row for relation \"{}\" violates check constraint \"{name}\"",
        table.name
    );
    let error = Error::of("23514", message).on_constraint(table, name);
    // The row of an UPDATE has values that the statement does not name.
    Err(match frame.rights.allows(Right::Read, Object::Table(table)) {
        true => error.with_detail(format_args!("Failing row contains ({}).", values.join(", "))),
        false => error,
    })
}

fn generated_columns(table: &Table) -> Result<Vec<RowRule>, Error> {
    let columns = table.columns.columns.iter().enumerate();
    let generated = columns.filter_map(|(at, column)| Some((at, column.generation_expression()?)));
    generated
        .map(|(at, value)| {
            Ok(RowRule::Generated(at, row_expression::parse(&table.columns, value)?))
        })
        .collect()
}

fn conditions(table: &Table) -> Result<Vec<RowRule>, Error> {
    let checks = table.columns.checks.iter();
    checks
        .map(|check| row_expression::parse(&table.columns, &check.condition).map(RowRule::Check))
        .collect()
}

/// Returns the values of each rule, in the order of the rows.
async fn evaluate(
    frame: &Frame,
    table: &Table,
    rules: Vec<RowRule>,
    rows: &RecordBatch,
) -> Result<Vec<ArrayRef>, Error> {
    if rules.is_empty() {
        return Ok(Vec::new());
    }
    let Returning { rows: input, query } = plan_query::bind_row_rules(frame, table, rules).await?;
    input.set_rows(std::slice::from_ref(rows))?;
    let results =
        plan_query::plan_bound(frame, query, &[]).await?.execute_for_insert(&frame.ctx).await?;
    let results: Vec<RecordBatch> = results.try_collect().await?;
    let schema = results.first().expect("there is a result for each row").schema();
    Ok(concat_batches(&schema, &results)?.columns().to_vec())
}

fn shown_value(values: &ArrayRef, row: usize, style: TextStyle) -> String {
    let mut text = Vec::new();
    if !write_text(values, row, style, &mut text) {
        return "null".to_owned();
    }
    let text = String::from_utf8_lossy(&text);
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX).and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start}..."),
        None => text.into_owned(),
    }
}
