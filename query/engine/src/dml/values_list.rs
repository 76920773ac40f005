//! Values of `INSERT … VALUES`: literals and parameters go straight into arrays. Only computed expressions are planned, so
//! a statement with thousands of rows plans no more than one with a single row.

use arrow::{
    array::{Array, ArrayRef},
    compute::interleave,
};
use datafusion::common::ScalarValue;
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::{ValueBuilder, assign},
    pg_types::{
        catalog::enums::EnumDefinition, pg_type::PgType, text_output::TextStyle,
        type_names::column_type,
    },
};
use hypertide_system_catalog::user_types::read_labels;
use sqlparser::ast::{DataType as SqlType, Expr, UnaryOperator, Value};

/// Digits up to which a number fits a double precision without rounding.
const FLOAT_DIGITS_MAX: usize = 15;

/// One value in a VALUES list.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Cell {
    /// NULL.
    Null,
    /// The keyword DEFAULT.
    Default,
    /// A literal that the input function of the column's type reads with the right result.
    Text(String),
    /// Parameter, numbered from 0.
    Parameter(usize),
    /// An expression to evaluate.
    Computed(Box<Expr>),
}

/// Classifies an expression.
pub(crate) fn cell(expr: &Expr, column: ColumnType) -> Cell {
    let computed = || Cell::Computed(Box::new(expr.clone()));
    match expr {
        Expr::Value(value) => literal(&value.value, column).unwrap_or_else(computed),
        Expr::Identifier(name)
            if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default") =>
        {
            Cell::Default
        }
        Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } => match inner.as_ref() {
            Expr::Value(value) => match &value.value {
                Value::Number(digits, _) if is_plain_number(digits, column) => {
                    // The number has the type numeric, whose zero has no sign.
                    let is_zero = digits.bytes().all(|byte| matches!(byte, b'0' | b'.'));
                    Cell::Text(if is_zero { digits.clone() } else { format!("-{digits}") })
                }
                _ => computed(),
            },
            _ => computed(),
        },
        Expr::Nested(inner) => cell(inner, column),
        // A typed literal of the column's own type is read like one without a type.
        Expr::TypedString(typed) if same_type(&typed.data_type, column) => {
            match literal(&typed.value.value, column) {
                Some(text @ Cell::Text(_)) => text,
                _ => computed(),
            }
        }
        Expr::Cast { expr: inner, data_type, .. } if same_type(data_type, column) => {
            match inner.as_ref() {
                Expr::Value(value) if !matches!(value.value, Value::Number(..)) => {
                    match literal(&value.value, column) {
                        Some(text @ (Cell::Text(_) | Cell::Null)) => text,
                        _ => computed(),
                    }
                }
                _ => computed(),
            }
        }
        _ => computed(),
    }
}

fn literal(value: &Value, column: ColumnType) -> Option<Cell> {
    Some(match value {
        Value::Null => Cell::Null,
        Value::Number(digits, _) if is_plain_number(digits, column) => Cell::Text(digits.clone()),
        Value::Boolean(value) if column == ColumnType::Boolean => Cell::Text(value.to_string()),
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => {
            Cell::Text(text.clone())
        }
        Value::DollarQuotedString(text) => Cell::Text(text.value.clone()),
        Value::Placeholder(name) => {
            let number: usize = name.strip_prefix('$')?.parse().ok()?;
            Cell::Parameter(number.checked_sub(1)?)
        }
        _ => return None,
    })
}

/// Returns true if the column's input function gives the same value for a number as an assignment of the number. Others may
/// need a cast, or give another error.
fn is_plain_number(digits: &str, column: ColumnType) -> bool {
    let is_whole = digits.bytes().all(|byte| byte.is_ascii_digit());
    match column {
        ColumnType::SmallInt => is_whole && digits.len() < 5,
        ColumnType::Integer => is_whole && digits.len() < 10,
        ColumnType::BigInt => is_whole && digits.len() < 19,
        ColumnType::Double => digits.len() <= FLOAT_DIGITS_MAX && !digits.contains(['e', 'E']),
        column => PgType::of_column(column).oid == PgType::NUMERIC.oid,
    }
}

/// Returns true if a type without a modifier is that of the column.
fn same_type(data_type: &SqlType, column: ColumnType) -> bool {
    let column = if column == ColumnType::UNLIMITED_VARCHAR { ColumnType::Text } else { column };
    PgType::of_column(column).modifier < 0 && column_type(data_type) == Ok(column)
}

/// Values for cells that are not literals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inputs<'a> {
    /// Parameters of the statement.
    pub(crate) parameters: &'a [ScalarValue],
    /// Values of the column's [`Cell::Computed`] cells, in order; `None` if there are none.
    pub(crate) computed: Option<&'a ArrayRef>,
    /// The session's settings for texts.
    pub(crate) style: TextStyle,
    /// The labels of a column of enums.
    pub(crate) labels: Option<&'a EnumDefinition>,
}

/// Builds a column from its cells.
pub(crate) fn build(
    column: &Column,
    cells: &[Cell],
    inputs: Inputs<'_>,
) -> Result<ArrayRef, Error> {
    const LITERAL: usize = 0;
    const PARAMETER: usize = 1;
    const COMPUTED: usize = 2;
    let mut literals = ValueBuilder::new(column.column_type, inputs.style);
    let mut parameters = Vec::new();
    let mut counts = [0; 3];
    let mut places = Vec::with_capacity(cells.len());
    for cell in cells {
        let source = match cell {
            Cell::Null | Cell::Default => {
                literals.append_null();
                LITERAL
            }
            Cell::Text(text) => {
                literals.append_text(text)?;
                LITERAL
            }
            Cell::Parameter(number) => {
                let value = inputs.parameters.get(*number).cloned();
                parameters.push(value.ok_or_else(|| {
                    Error::of("42P02", format_args!("there is no parameter ${}", number + 1))
                })?);
                PARAMETER
            }
            Cell::Computed(_) => COMPUTED,
        };
        let count: &mut usize = counts.get_mut(source).expect("there are three sources");
        places.push((source, *count));
        *count += 1;
    }
    let literals = read_labels(literals.finish(), inputs.labels)?;
    if literals.len() == cells.len() {
        return Ok(literals);
    }
    let parameters = match parameters.is_empty() {
        true => literals.slice(0, 0),
        false => assign(&ScalarValue::iter_to_array(parameters)?, column, inputs.style)?,
    };
    let parameters = read_labels(parameters, inputs.labels)?;
    let computed = inputs.computed.cloned().unwrap_or_else(|| literals.slice(0, 0));
    let sources: [&dyn Array; 3] = [&literals, &parameters, &computed];
    Ok(interleave(&sources, &places)?)
}
