//! The compiled form of an UPDATE or DELETE that names the whole primary key of an ordinary table.

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::cast,
    datatypes::DataType,
};
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Table;
use hypertide_planner::{
    compiled_expression::{CompiledExpression, CompiledQuery, ExecutionValues},
    row_program::fixed_value,
};
use hypertide_proto::schema::ColumnType;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        statement::{Action, BoundChange},
        tree::{Relation, Scalar},
    },
    functions::{call::key_kernel, io::relabeled},
    pg_types::pg_type::PgType,
};
use hypertide_write::row_checks::check_rows;

use super::{new_versions, row_search::filtered_scan};
use crate::{
    dml::unique_keys,
    session::{
        Frame,
        point_changes::{PointPlan, PointProgram},
        write_needs::WriteNeeds,
    },
    triggers::PlannedEvents,
};

/// Compiles a change; `None` unless it has this form.
pub(crate) fn compile(frame: &Frame, table: &Table, change: &BoundChange) -> Option<PointProgram> {
    let (matching, assigned, concerns_keys) = match &change.action {
        Action::Update(rows) => {
            let sets_key = unique_keys::sets_key(table, &rows.assigned);
            (rows, Some(rows.assigned.clone()), sets_key || sets_foreign_key(table, &rows.assigned))
        }
        Action::Delete(rows) => (rows, None, table.is_referenced()),
        Action::Insert(_) | Action::Merge(_) => return None,
    };
    let WriteNeeds {
        row_rules,
        policies,
        routing: _,
        triggers: _,
        unique_keys: _,
        foreign_keys: _,
    } = WriteNeeds::of(table);
    if matching.counts_identical {
        return None;
    }
    let events = PlannedEvents::of(&change.action);
    let query = matching.rows(&Vec::from_iter(0..table.columns.columns.len()));
    let compile_value =
        |value| CompiledExpression::new(value, None, frame.text_style(), &frame.ctx).ok()?;
    let key = named_key(table, &query.relation)?.into_iter().map(compile_value);
    let key = key.collect::<Option<_>>()?;
    let has_rules = row_rules || (policies && frame.rights.row_security(table).is_some());
    let is_plain =
        change.returning.is_none() && !has_rules && !concerns_keys && !events.may_fire(table);
    Some(PointProgram {
        key,
        plain_query: is_plain
            .then(|| CompiledQuery::new(&query, frame.text_style(), &frame.ctx).ok()?)
            .flatten(),
        assigned,
    })
}

/// Returns the primary key by which a relation filters an ordinary table; `None` if it has another form.
pub(super) fn named_key<'a>(table: &Table, relation: &'a Relation) -> Option<Vec<&'a Scalar>> {
    let (scan, conditions) = filtered_scan(relation)?;
    let positions = key_positions(table);
    if positions.is_empty() || table.hypertable().is_some() {
        return None;
    }
    let values = positions.iter().map(|at| {
        let (column, _) = scan.columns.iter().find(|(_, own)| own == at)?;
        conditions.iter().find_map(|own| fixed_value(std::slice::from_ref(own), *column))
    });
    values.collect()
}

/// Returns the row that a statement changes, in the types of the table; `None` if other values may be equal to these.
pub(crate) async fn compute_key(
    table: &Table,
    named: &[CompiledExpression],
    execution: &ExecutionValues<'_>,
) -> Option<Vec<ScalarValue>> {
    let mut key = Vec::with_capacity(named.len());
    for (at, value) in key_positions(table).into_iter().zip(named) {
        let column_type =
            table.columns.columns.get(at).expect("it is a column's position").column_type;
        let own = column_type.to_arrow();
        let parameter = |at| Ok(execution.parameter(at)?.to_array()?);
        let mut values = value.evaluate(1, &[], parameter, execution).await.ok()?;
        if own.is_signed_integer() || own.is_decimal() {
            values = convert_numbers(&values, &own)?;
        }
        let value = ScalarValue::try_from_array(&values, 0).ok()?;
        key.push(
            (has_one_form(column_type) && value.data_type() == own && !value.is_null())
                .then_some(value)?,
        );
    }
    Some(key)
}

/// Returns true if equal values of a type are stored alike, so that a tombstone finds a row by any of them.
pub(crate) fn has_one_form(column_type: ColumnType) -> bool {
    let own = column_type.to_arrow();
    own.is_decimal() || (!own.is_floating() && key_kernel(PgType::of_column(column_type)).is_none())
}

/// Converts numbers. One that is rounded finds a row that the condition of its statement then rejects.
fn convert_numbers(values: &ArrayRef, data_type: &DataType) -> Option<ArrayRef> {
    if data_type.is_decimal() {
        relabeled(values, data_type).ok()
    } else {
        cast(values, data_type).ok()
    }
}

fn sets_foreign_key(table: &Table, assigned: &[usize]) -> bool {
    let mut pairs = table.foreign_keys.iter().flat_map(|key| &key.columns);
    let columns = || assigned.iter().filter_map(|at| table.columns.columns.get(*at));
    pairs.any(|pair| columns().any(|column| column.stored_name() == pair.child))
}

/// The effect of a statement on the row that it names.
pub(crate) enum ChangedRow {
    Unmatched,
    Deleted,
    Updated(RecordBatch),
}

/// Applies a statement to its row, in memory.
pub(crate) fn change_row(
    frame: &Frame,
    plan: &PointPlan,
    row: &RecordBatch,
) -> Result<ChangedRow, Error> {
    let PointPlan { table, values, program, .. } = plan;
    let query = program.plain_query.as_ref().expect("only plain statements run in memory");
    let Some(matched) = query.run_here(row.clone(), &frame.execution(values))? else {
        return Ok(ChangedRow::Unmatched);
    };
    let Some(assigned) = &program.assigned else { return Ok(ChangedRow::Deleted) };
    let new = new_versions(table, &matched, assigned, frame.zone)?;
    check_rows(table, &new)?;
    Ok(ChangedRow::Updated(new))
}

/// Returns the positions of the primary key's columns in the order of the key.
pub(crate) fn key_positions(table: &Table) -> Vec<usize> {
    let primary = table.columns.keys.iter().find(|key| key.primary);
    primary.map(|key| table.columns.key_positions(key)).unwrap_or_default()
}
