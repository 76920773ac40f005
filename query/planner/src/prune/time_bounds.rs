//! Bounds of columns of dates and timestamps that follow from filters on their functions, so that zone maps and indexes serve these.
//!
//! ```text
//! created::date = '2025-01-15'      created >= '2025-01-15' and created < '2025-01-16'
//! day > now()                       day >= tomorrow; one day earlier if the session's zone is not UTC
//! ```

use arrow::datatypes::DataType;
use datafusion::{common::tree_node::TreeNode as _, logical_expr::Expr};
use hypertide_meta::catalog::Table;
use hypertide_proto::{
    predicate::{Term, Test, Value},
    schema::Column,
    time::{DAY_MICROS, TimeRange},
};

use super::{Scope, kernel_call, rounded};

/// Returns terms that all rows pass which pass the filters. Filters without a call give none, since scans test them as they are.
pub(crate) fn implied_terms(table: &Table, filters: &[Expr]) -> Vec<Term> {
    let has_call =
        |filter: &&Expr| filter.exists(|part| Ok(kernel_call(part).is_some())).unwrap_or(false);
    let computed: Vec<&Expr> = filters.iter().filter(has_call).collect();
    let mut terms = Vec::new();
    for time in table.columns.columns.iter().filter(|_| !computed.is_empty()) {
        let Some(step) = step_micros(time) else { continue };
        let condition = Scope { table, time: Some(time) }.all(computed.iter().copied());
        let span = condition.time_span().unwrap_or(TimeRange::ALL);
        let first_from = |point: i64| Value::Int((i128::from(point) + step - 1).div_euclid(step));
        // The ends of the axis also stand for the infinite times.
        let start = (span.start() > i64::MIN).then(|| Test::GtEq(first_from(span.start())));
        let end = (span.end() < i64::MAX).then(|| Test::Lt(first_from(span.end())));
        let tests = start.into_iter().chain(end);
        terms.extend(tests.map(|test| Term { column: time.name.clone(), test }));
    }
    terms
}

/// Returns the name of the column that a comparison with a computed time bounds.
pub(crate) fn followed_column<'a>(table: &Table, value: &'a Expr) -> Option<&'a str> {
    let name = rounded(value).filter(|_| value.try_as_col().is_none())?.column;
    step_micros(table.columns.column(name)?).map(|_| name)
}

/// Returns the distance between two values of a column; `None` unless it has dates or timestamps.
fn step_micros(column: &Column) -> Option<i128> {
    match column.column_type.to_arrow() {
        DataType::Timestamp(..) => Some(1),
        DataType::Date32 => Some(DAY_MICROS.into()),
        _ => None,
    }
}
