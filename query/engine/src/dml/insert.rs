//! INSERT with a plan, and the parts that a [compiled](crate::session::compiled) one shares with it.
//!
//! The binder turns the source of the rows into a query for whole rows, with defaults and casts. Only lists of literals are
//! read from the syntax tree, column by column, so that a statement with thousands of rows needs no plan.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{
        ArrayRef, Int64Array, RecordBatch, RecordBatchOptions, UInt32Array, new_empty_array,
        new_null_array,
    },
    compute::take,
};
use datafusion::common::ScalarValue;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::Table;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::statement::{Arbiter, Conflict, Insertion},
    parser::parse_expression,
    pg_types::{datetime_parse::DateOrder, pg_type::PgType},
};
use hypertide_system_catalog::{indexes::constraint_name, row_expression::replace_literals};
use hypertide_write::{batches::join_small_batches, writer::Writer};
use sqlparser::ast::{Expr, SetExpr, Statement as Ast, Values};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    change::{ChangedRows, TableChange},
    insert_sink::InsertSink,
    unique_keys::{Policy, Update},
    values_list::{Cell, Inputs, build, cell},
};
use crate::{
    session::{
        Frame, plan_query,
        resolve_table::{called_sequence, default_of},
        sequences,
        statement_cache::changes::UpdateForm,
    },
    triggers::TriggerFiring,
};

/// Inserts rows. `literals` are those of the syntax tree, for an insertion without a query. The inserted and updated rows are
/// kept only for RETURNING.
pub(crate) async fn insert(
    change: &TableChange<'_>,
    writer: &mut Writer,
    insertion: &Insertion,
    (literals, returning): (Option<&Values>, bool),
    mut firing: Option<TriggerFiring<'_>>,
) -> Result<ChangedRows, Error> {
    let TableChange { frame, table, .. } = change;
    let update = change.programs.and_then(|own| own.update.as_ref());
    let policy = compiled_policy(table, insertion.conflict.as_ref(), update)?;
    let mut sink = InsertSink::new(change, writer, policy.as_ref(), returning);
    match &insertion.rows {
        None => {
            let list = literals.ok_or_else(|| Error::unsupported("VALUES in this place"))?;
            sink.put(literal_rows(change, &insertion.columns, list).await?, firing.as_mut())
                .await?;
        }
        Some(query) => {
            let stream = match change.run_source().await? {
                Some(rows) => rows,
                None => change.plan(query.clone()).await?.execute_for_insert(&frame.ctx).await?,
            };
            let mut stream = join_small_batches(stream.map_err(Error::from).boxed());
            if let Some(firing) = &firing {
                stream = Box::pin(firing.read_ahead(stream)).await?;
            }
            sink.put_stream(change, stream, firing.as_mut()).await?;
        }
    }
    Ok(sink.finish())
}

pub(super) fn in_column_types(
    frame: &Frame,
    table: &Table,
    rows: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let arrays = rows.columns().iter().zip(&table.columns.columns);
    let arrays =
        arrays.map(|(values, column)| plan_query::in_column_type(values, column, frame.zone));
    rows_of(table, rows.num_rows(), arrays.collect::<Result<_, _>>()?)
}

fn rows_of(table: &Table, count: usize, columns: Vec<ArrayRef>) -> Result<RecordBatch, Error> {
    let options = RecordBatchOptions::new().with_row_count(Some(count));
    Ok(RecordBatch::try_new_with_options(table.columns.to_arrow(), columns, &options)?)
}

/// Returns the action for rows whose keys already exist; `None` for a table without unique keys.
pub(crate) fn policy_of(
    table: &Table,
    conflict: Option<&Conflict>,
) -> Result<Option<Policy>, Error> {
    let keys = &table.columns.keys;
    let Some(Conflict { arbiter, update }) = conflict else {
        return Ok((!keys.is_empty()).then_some(Policy::Refuse));
    };
    // DO UPDATE replaces all rows with the key, so it must be unique already.
    let checked = keys.iter().enumerate().take_while(|(_, key)| !table.is_on_trial(key));
    if *arbiter == Arbiter::Any {
        return Ok(Some(Policy::Skip((0..keys.len()).collect())));
    }
    let named = checked.filter(|(_, key)| match arbiter {
        Arbiter::Any => true,
        Arbiter::Columns(positions) => {
            let all = table.columns.key_positions(key);
            let has_first =
                |count| BTreeSet::from_iter(all.iter().copied().take(count)) == *positions;
            key.is_total()
                && (has_first(all.len())
                    || has_first(table.without_derived_time(&key.columns).len()))
        }
        Arbiter::Constraint(name) => key.is_total() && key.name == constraint_name(table, name),
        Arbiter::Inferred(names) => names.contains(&key.name),
    });
    // Of several keys with the same elements, this one has the most conflicts.
    let widest = named.clone().min_by_key(|(_, key)| {
        (key.computed.as_ref().is_some_and(|key| key.predicate.is_some()), !key.nulls_not_distinct)
    });
    let (key, _) = widest.ok_or_else(|| no_arbiter(table, arbiter))?;
    Ok(Some(match update {
        None => Policy::Skip(named.map(|(at, _)| at).collect()),
        Some(update) => {
            Policy::Update(Box::new(Update { key, clause: update.clone(), compiled: None }))
        }
    }))
}

fn no_arbiter(table: &Table, arbiter: &Arbiter) -> Error {
    let Arbiter::Constraint(name) = arbiter else {
        let message =
            "there is no unique or exclusion constraint matching the ON CONFLICT specification";
        return Error::of("42P10", message);
    };
    Error::of(
        "42704",
        format_args!("constraint \"{name}\" for table \"{}\" does not exist", table.name),
    )
}

/// Like [`policy_of`], with the compiled query of DO UPDATE.
pub(crate) fn compiled_policy(
    table: &Table,
    conflict: Option<&Conflict>,
    query: Option<&UpdateForm>,
) -> Result<Option<Policy>, Error> {
    let mut policy = policy_of(table, conflict)?;
    if let Some(Policy::Update(update)) = &mut policy {
        update.compiled = query.cloned();
    }
    Ok(policy)
}

/// Returns the VALUES list of an INSERT.
pub(crate) fn literals_of(ast: &Ast) -> Option<&Values> {
    let Ast::Insert(insert) = ast else { return None };
    match insert.source.as_deref()?.body.as_ref() {
        SetExpr::Values(values) => Some(values),
        _ => None,
    }
}

/// Reads a VALUES list for the columns at these positions; the result has all columns of the table.
pub(crate) async fn literal_rows(
    change: &TableChange<'_>,
    positions: &[usize],
    list: &Values,
) -> Result<RecordBatch, Error> {
    let (frame, table) = (change.frame, &change.table);
    let mut given = Vec::with_capacity(table.columns.columns.len());
    for (at, column) in table.columns.columns.iter().enumerate() {
        let has_values = |number: &usize| {
            let mut values = list.rows.iter().filter_map(|row| row.get(*number));
            values.any(|value| cell(value, column.column_type) != Cell::Default)
        };
        given.push(
            match positions.iter().position(|position| *position == at).filter(has_values) {
                Some(number) => Some(literal_column(change, column, (list, number)).await?),
                None => None,
            },
        );
    }
    // Defaults come last, so that an invalid literal takes no values of a sequence.
    let columns = with_defaults(frame, table, given, list.rows.len()).await?;
    rows_of(table, list.rows.len(), columns)
}

/// Reads the values of a column, which have this number in each row of a list.
async fn literal_column(
    change: &TableChange<'_>,
    column: &Column,
    (list, number): (&Values, usize),
) -> Result<ArrayRef, Error> {
    let frame = change.frame;
    let types = frame.declared_parameters();
    let default = unambiguous_default(frame, column).await?;
    let own_type = PgType::of_column(column.column_type).oid;
    let has_own_type =
        |at: usize| types.get(at).copied().flatten().is_some_and(|t| t.oid == own_type);
    let mut computed = Vec::new();
    let cells = list.rows.iter().filter_map(|row| row.get(number)).map(|expr| {
        let found = match (cell(expr, column.column_type), &default) {
            (Cell::Default, Some(default)) => Cell::Computed(Box::new(default.clone())),
            (Cell::Parameter(at), _) if !has_own_type(at) => Cell::Computed(Box::new(expr.clone())),
            (found, _) => found,
        };
        if let Cell::Computed(expr) = &found {
            computed.push(expr.as_ref().clone());
        }
        found
    });
    let cells: Vec<Cell> = cells.collect();
    let computed = match computed.is_empty() {
        true => None,
        false => Some(plan_query::evaluate_for(frame, column, &computed, change.values).await?),
    };
    let labels = frame.user_types().enum_of(column)?;
    let inputs = Inputs {
        labels: labels.as_ref(),
        parameters: change.values,
        computed: computed.as_ref(),
        style: frame.text_style(),
    };
    build(column, &cells, inputs)
}

/// Returns the default of a column in a form that can be bound together with the session's own literals.
async fn unambiguous_default(frame: &Frame, column: &Column) -> Result<Option<Expr>, Error> {
    let is_at_risk =
        |text: &&String| text.contains('\'') && frame.text_style().date_order != DateOrder::Mdy;
    let Some(mut text) = column.effective_default().filter(is_at_risk).cloned() else {
        return default_of(column);
    };
    let literals =
        plan_query::default_literals(&frame.for_stored_text(), column, parse_expression(&text)?)
            .await?;
    replace_literals(&mut text, &literals)?;
    Ok(Some(parse_expression(&text)?))
}

/// Fills the columns of a table for which no values are given with their defaults.
pub(crate) async fn with_defaults(
    frame: &Frame,
    table: &Table,
    given: Vec<Option<ArrayRef>>,
    rows: usize,
) -> Result<Vec<ArrayRef>, Error> {
    let mut columns = Vec::with_capacity(given.len());
    for (values, column) in given.into_iter().zip(&table.columns.columns) {
        columns.push(match values {
            Some(values) => values,
            None => fill(frame, column, rows).await?,
        });
    }
    Ok(columns)
}

/// Fills a column with its default. A volatile default is evaluated for each row.
pub(crate) async fn fill(frame: &Frame, column: &Column, rows: usize) -> Result<ArrayRef, Error> {
    let Some(default) = default_of(column)? else {
        return Ok(new_null_array(&column.column_type.to_arrow(), rows));
    };
    if rows == 0 {
        return Ok(new_empty_array(&column.column_type.to_arrow()));
    }
    if let Some(sequence) = called_sequence(frame, &default) {
        let values: ArrayRef =
            Arc::new(Int64Array::from(sequences::next_values(frame, sequence, rows).await?));
        return plan_query::in_column_type(&values, column, frame.zone);
    }
    let count = if frame.volatile_function(&default).is_some() { rows } else { 1 };
    let expressions = vec![default; count];
    let values =
        plan_query::evaluate_for(&frame.for_stored_text(), column, &expressions, &[]).await?;
    match count == rows {
        true => Ok(values),
        false => Ok(take(&values, &UInt32Array::from_value(0, rows), None)?),
    }
}

/// Hash of the statement and its parameters, to recognize a retry with the same write id.
pub(crate) fn content_hash(sql: &str, values: &[ScalarValue]) -> u128 {
    let mut content = sql.as_bytes().to_vec();
    for value in values {
        content.extend_from_slice(format!("\0{value:?}").as_bytes());
    }
    xxh3_128(&content)
}
