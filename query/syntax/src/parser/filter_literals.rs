//! Takes the literals out of WHERE and SET clauses, so that statements which differ only in them can share a plan.
//!
//! ```text
//! WHERE host = 'a' AND time > now() - interval '3 hours' AND v > -5
//! WHERE host = $1  AND time > now() - $2::interval       AND v > $3      'a', '3 hours', int4 -5
//! ```
//!
//! A quoted literal gets its type by the same rules as a parameter without a declared type. The places where the two
//! differ keep their literals.

use std::ops::{ControlFlow, Range};

use sqlparser::{
    ast::{
        CastKind, DataType, Expr, Statement as Ast, TypedString, UnaryOperator, Value,
        ValueWithSpan,
    },
    tokenizer::Location,
};

use super::{
    byte_position, change_in,
    tree_walk::{WalkStep, walk, walk_expressions, walk_expressions_mut},
};
use crate::{
    pg_types::{catalog::catalog, pg_type::PgType, type_names::named_type},
    quoting::standard_literal,
};

/// Greatest number of literals that become parameters.
const LITERALS_MAX: usize = 256;
/// Stands for a literal in a masked text.
const MASK: char = '\0';

/// The literals in the WHERE and SET clauses of a statement, in the order of its text.
#[derive(Debug)]
pub struct FilterLiterals(Vec<FilterLiteral>);

#[derive(Debug)]
struct FilterLiteral {
    start: Location,
    /// Place of the token in the statement.
    bytes: Range<usize>,
    /// Value without quotes; that of a number includes its sign.
    text: String,
    /// Type of a number; `None` for a quoted literal.
    pg_type: Option<PgType>,
}

/// The surroundings of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LiteralPlace {
    Condition,
    /// A value of SET. The arguments of its functions keep their literals, which may name sequences or choose kernels.
    Assignment,
    Other,
}

impl FilterLiterals {
    /// Finds the literals of a statement that was parsed from `sql`; `None` if none can become a parameter.
    #[must_use]
    pub fn of(statement: &Ast, sql: &str) -> Option<Self> {
        let mut literals = Vec::new();
        // The walk reaches a literal after the sign or the word `interval` that belongs to it.
        let mut visited = None;
        let walked = walk_clauses(statement, |expr| {
            if let Some(value) = literal_in(expr)
                && visited.replace(value.span.start) != Some(value.span.start)
            {
                literals.extend(FilterLiteral::of(expr, value, sql));
            }
            break_if(literals.len() > LITERALS_MAX)
        });
        literals.sort_unstable_by_key(|literal| literal.bytes.start);
        let are_apart =
            literals.array_windows().all(|[one, next]| one.bytes.end <= next.bytes.start);
        (walked.is_continue() && are_apart && !literals.is_empty() && !sql.contains(MASK))
            .then_some(Self(literals))
    }

    /// Returns the statement with a mark in place of each literal.
    #[must_use]
    pub fn mask_text(&self, sql: &str) -> String {
        let mut masked = String::with_capacity(sql.len());
        let mut copied = 0;
        for literal in &self.0 {
            masked.push_str(&sql[copied..literal.bytes.start]);
            masked.push(MASK);
            copied = literal.bytes.end;
        }
        masked + &sql[copied..]
    }

    /// Returns the type of each literal; `None` if its use determines it.
    #[must_use]
    pub fn declared_types(&self) -> Vec<Option<PgType>> {
        self.0.iter().map(|literal| literal.pg_type).collect()
    }

    /// Returns the value of each literal, for the input function of its type.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|literal| literal.text.as_str())
    }

    /// Returns the statement with parameters in place of the literals; `None` if it might then mean something else.
    #[must_use]
    pub fn parameterize(&self, statement: &Ast) -> Option<Ast> {
        let is_parameter = |expr: &Expr| {
            matches!(expr, Expr::Value(ValueWithSpan { value: Value::Placeholder(_), .. }))
        };
        walk_expressions(statement, |expr| break_if(is_parameter(expr))).continue_value()?;
        walk_clauses(statement, |expr| break_if(needs_literals(expr))).continue_value()?;
        let mut statement = statement.clone();
        let walked = walk_expressions_mut(&mut statement, |expr| {
            if let Some(parameter) = self.parameter_for(expr) {
                *expr = parameter;
            }
            ControlFlow::<()>::Continue(())
        });
        walked.is_continue().then_some(statement)
    }

    /// Returns the replacement of an expression whose parts are replaced already.
    fn parameter_for(&self, expr: &Expr) -> Option<Expr> {
        let span = literal_in(expr)?.span;
        let at = self.0.iter().position(|literal| literal.start == span.start)?;
        let parameter = Value::Placeholder(format!("${}", at + 1));
        let data_type = match expr {
            Expr::TypedString(typed) => typed.data_type.clone(),
            Expr::Interval(_) => DataType::Interval { fields: None, precision: None },
            // The value has the sign. Without a place, the parameter is safe from another sign before this one.
            Expr::UnaryOp { .. } => return Some(Expr::value(parameter)),
            _ => return Some(Expr::Value(parameter.with_span(span))),
        };
        Some(Expr::Cast {
            kind: CastKind::Cast,
            expr: Box::new(Expr::value(parameter)),
            data_type,
            format: None,
        })
    }
}

impl FilterLiteral {
    /// Reads the literal that [`literal_in`] found in an expression; `None` if it must stay in the text.
    fn of(expr: &Expr, value: &ValueWithSpan, sql: &str) -> Option<Self> {
        let start = value.span.start;
        let (before, rest) = sql.split_at_checked(byte_position(sql, start)? - 1)?;
        let is_negated = matches!(expr, Expr::UnaryOp { .. });
        let (written, text, pg_type) = match &value.value {
            Value::SingleQuotedString(text) if !is_negated => {
                (standard_literal(text), text.clone(), None)
            }
            Value::Number(digits, false) if !digits.contains('_') => {
                let text = if is_negated { format!("-{digits}") } else { digits.clone() };
                let pg_type = number_type(&text);
                (digits.clone(), text, Some(pg_type))
            }
            _ => return None,
        };
        let is_plain = match expr {
            // The fields and the precision of an interval change how its text is read.
            Expr::Interval(interval) => {
                pg_type.is_none()
                    && interval.leading_field.is_none()
                    && !before.trim_end().ends_with(')')
            }
            Expr::TypedString(typed) => pg_type.is_none() && !typed.uses_odbc_syntax,
            _ => true,
        };
        let bytes = before.len()..before.len() + written.len();
        (is_plain && rest.starts_with(&written)).then_some(Self { start, bytes, text, pg_type })
    }
}

/// Visits the expressions whose literals may become parameters. A subquery in them counts only with its own WHERE clause.
fn walk_clauses(
    statement: &Ast,
    mut visit: impl FnMut(&Expr) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let mut clauses = clauses_of(statement);
    let mut open = Vec::new();
    walk(statement, |step| {
        match step {
            WalkStep::Query(query) => {
                clauses.extend(change_in(&query.body).into_iter().flat_map(clauses_of));
                open.push(LiteralPlace::Other);
            }
            WalkStep::Select(select) => {
                let condition = select.selection.as_ref().map(std::ptr::from_ref);
                clauses.extend(condition.map(|own| (own, LiteralPlace::Condition)));
            }
            WalkStep::Expr(expr) => {
                let clause = clauses.iter().find(|(start, _)| std::ptr::eq(*start, expr));
                let place = match clause.map(|(_, place)| place).or(open.last()) {
                    Some(LiteralPlace::Assignment) if matches!(expr, Expr::Function(_)) => {
                        LiteralPlace::Other
                    }
                    place => place.copied().unwrap_or(LiteralPlace::Other),
                };
                open.push(place);
                if place != LiteralPlace::Other {
                    return visit(expr);
                }
            }
            WalkStep::QueryEnd | WalkStep::ExprEnd(_) => _ = open.pop(),
            WalkStep::TableFactor(_) | WalkStep::Relation(_) => {}
        }
        ControlFlow::Continue(())
    })
}

/// Returns the addresses of the condition and the new values of an UPDATE or DELETE.
fn clauses_of(statement: &Ast) -> Vec<(*const Expr, LiteralPlace)> {
    let (condition, assignments) = match statement {
        Ast::Update(update) => (&update.selection, update.assignments.as_slice()),
        Ast::Delete(delete) => (&delete.selection, [].as_slice()),
        _ => return Vec::new(),
    };
    let values = assignments.iter().map(|own| (&own.value, LiteralPlace::Assignment));
    let all = condition.iter().map(|own| (own, LiteralPlace::Condition)).chain(values);
    all.map(|(expr, place)| (std::ptr::from_ref(expr), place)).collect()
}

/// Returns the token of an expression that the binder reads as one literal.
fn literal_in(expr: &Expr) -> Option<&ValueWithSpan> {
    let mut inner = match expr {
        Expr::Value(value) | Expr::TypedString(TypedString { value, .. }) => return Some(value),
        Expr::Interval(interval) => interval.value.as_ref(),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => expr.as_ref(),
        _ => return None,
    };
    while let Expr::Nested(nested) = inner {
        inner = nested;
    }
    if let Expr::Value(value) = inner { Some(value) } else { None }
}

/// Returns true if the binder may read a literal within an expression differently from a parameter.
fn needs_literals(expr: &Expr) -> bool {
    match expr {
        // Each comparison gives a literal on the left a type of its own, but a parameter has only one.
        Expr::Between { expr, .. } | Expr::InList { expr, .. } => {
            !matches!(**expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
        }
        Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => {
            named_type(data_type).is_ok_and(|target| {
                let element = catalog().element_of(target).unwrap_or(target);
                element.oid == PgType::INTERVAL.oid && target.modifier >= 0
            })
        }
        _ => false,
    }
}

/// Returns the type that the binder gives to a number.
fn number_type(text: &str) -> PgType {
    match text.parse::<i64>().map(i32::try_from) {
        Ok(Ok(_)) => PgType::INT4,
        Ok(Err(_)) => PgType::INT8,
        Err(_) => PgType::NUMERIC,
    }
}

const fn break_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}
