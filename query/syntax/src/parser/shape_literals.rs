//! Takes the literals out of a statement, so that texts which differ only in them have one shape.
//!
//! ```text
//! WHERE host = 'a' AND time > now() - interval '3 hours' AND v > -5
//! WHERE host = $1  AND time > now() - $2::interval       AND v > $3      'a', '3 hours', int4 -5
//! ```
//!
//! A quoted literal gets its type by the same rules as a parameter without a declared type. The places where the two
//! differ keep their literals. A [long list](literal_list) counts as one literal.

mod literal_list;
mod literal_places;

use std::ops::{ControlFlow, Range, RangeInclusive};

use sqlparser::{
    ast::{
        CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
        InTarget, Statement as Ast, TypedString, UnaryOperator, Value, ValueWithSpan,
    },
    tokenizer::{Location, Token},
};

pub use self::literal_list::array_in_list;
use self::{
    literal_list::{ListShape, read_list, start_of},
    literal_places::walk_values,
};
use super::{
    byte_position, fold, lex, table_name,
    tree_walk::{walk_expressions, walk_expressions_mut},
};
use crate::{
    pg_types::{catalog::catalog, pg_type::PgType, type_names::named_type},
    quoting::standard_literal,
};

/// Greatest number of literals that become parameters.
const LITERALS_MAX: usize = 256;
/// The built-in functions that take any number of values of any type.
const ANY_FUNCTIONS: [&str; 7] = [
    "concat",
    "concat_ws",
    "format",
    "json_build_array",
    "json_build_object",
    "jsonb_build_array",
    "jsonb_build_object",
];
/// Stands for a literal in a masked text.
const MASK: char = '\0';

/// The literals of a statement that are no part of its shape, in the order of its text.
#[derive(Debug)]
pub struct ShapeLiterals {
    all: Vec<ShapeLiteral>,
    reach: LiteralReach,
}

#[derive(Debug)]
struct ShapeLiteral {
    start: Location,
    /// Place of the token in the statement.
    bytes: Range<usize>,
    /// Value without quotes; that of a number includes its sign.
    text: String,
    /// `None` if its use determines it.
    pg_type: Option<PgType>,
    list: Option<ListShape>,
}

/// The literals that become parameters. With fewer of them, a compiled statement knows more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteralReach {
    /// Those of WHERE and SET.
    Filters,
    /// Also those of select lists, VALUES, joins, calls, and the outermost LIMIT and OFFSET.
    AllValues,
    /// Also the quoted arguments of built-in functions.
    Arguments,
}

impl ShapeLiterals {
    /// Finds the literals of a statement that was parsed from `sql`; `None` if none can become a parameter.
    #[must_use]
    pub fn of(statement: &Ast, sql: &str, reach: LiteralReach) -> Option<Self> {
        let mut literals = Vec::new();
        // The walk reaches a literal after the sign or the word `interval` that belongs to it.
        let mut visited = None;
        let mut lists: Vec<RangeInclusive<Location>> = Vec::new();
        let mut texts = Vec::new();
        let walked = walk_values(statement, reach, |expr| {
            texts.extend(texts_of_any_type(expr));
            if let Some(literal) = read_list(expr, sql) {
                lists.extend(literal.list.as_ref().map(|list| literal.start..=list.last));
                literals.push(literal);
            } else if let Some(value) = literal_in(expr)
                && visited.replace(value.span.start) != Some(value.span.start)
                && !lists.iter().any(|list| list.contains(&value.span.start))
            {
                literals.extend(ShapeLiteral::of(expr, value, sql));
            }
            break_if(literals.len() > LITERALS_MAX)
        });
        for literal in literals.iter_mut().filter(|own| texts.contains(&own.start)) {
            literal.pg_type.get_or_insert(PgType::TEXT);
        }
        literals.sort_unstable_by_key(|literal| literal.bytes.start);
        let are_apart =
            literals.array_windows().all(|[one, next]| one.bytes.end <= next.bytes.start);
        (walked.is_continue() && are_apart && !literals.is_empty() && !sql.contains(MASK))
            .then_some(Self { all: literals, reach })
    }

    /// Returns the statement with a mark in place of each literal.
    #[must_use]
    pub fn mask_text(&self, sql: &str) -> String {
        let mut masked = String::with_capacity(sql.len());
        let mut copied = 0;
        for literal in &self.all {
            masked.push_str(&sql[copied..literal.bytes.start]);
            masked.push(MASK);
            masked.extend(literal.list.as_ref().map(ListShape::mask_end));
            copied = literal.bytes.end;
        }
        masked + &sql[copied..]
    }

    /// Returns the type of each literal; `None` if its use determines it.
    #[must_use]
    pub fn declared_types(&self) -> Vec<Option<PgType>> {
        self.all.iter().map(|literal| literal.pg_type).collect()
    }

    /// Returns the names of the functions that must have no overloads, since a quoted literal was declared as text for them.
    #[must_use]
    pub fn assumed_built_ins(&self) -> &'static [&'static str] {
        let has_texts = self.all.iter().any(|literal| literal.pg_type == Some(PgType::TEXT));
        if has_texts { &ANY_FUNCTIONS } else { &[] }
    }

    /// Returns true unless each literal is one number.
    #[must_use]
    pub fn has_texts(&self) -> bool {
        self.all.iter().any(|literal| literal.pg_type.is_none_or(|own| own == PgType::TEXT))
    }

    /// Returns the value of each literal, for the input function of its type.
    pub fn texts(&self) -> impl ExactSizeIterator<Item = &str> {
        self.all.iter().map(|literal| literal.text.as_str())
    }

    /// Returns the statement with parameters in place of the literals, which follow the `given` ones; `None` if it might then mean something else.
    #[must_use]
    pub fn parameterize(&self, statement: &Ast, given: usize) -> Option<Ast> {
        let is_unknown_parameter = |expr: &Expr| {
            let Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) = expr else {
                return false;
            };
            let number = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
            number.is_none_or(|number| number > given)
        };
        walk_expressions(statement, |expr| break_if(is_unknown_parameter(expr)))
            .continue_value()?;
        walk_values(statement, self.reach, |expr| break_if(needs_literals(expr)))
            .continue_value()?;
        let mut statement = statement.clone();
        let walked = walk_expressions_mut(&mut statement, |expr| {
            if let Some(parameter) = self.parameter_for(expr, given) {
                *expr = parameter;
            }
            ControlFlow::<()>::Continue(())
        });
        walked.is_continue().then_some(statement)
    }

    /// Returns the replacement of an expression whose parts are replaced already.
    fn parameter_for(&self, expr: &Expr, given: usize) -> Option<Expr> {
        let find = |start: Location| {
            let (at, literal) = self.all.iter().enumerate().find(|(_, own)| own.start == start)?;
            Some((Value::Placeholder(format!("${}", given + at + 1)), literal.list.as_ref()))
        };
        if let Expr::In { expr, target: InTarget::List(items), negated, .. } = expr {
            let (parameter, list) = find(start_of(items)?)?;
            let target = InTarget::List(list?.items_with(items, Expr::value(parameter)));
            return Some(Expr::In { expr: expr.clone(), target, negated: *negated, global: false });
        }
        let span = literal_in(expr)?.span;
        let (parameter, None) = find(span.start)? else { return None };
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

impl ShapeLiteral {
    /// Reads the literal that [`literal_in`] found in an expression; `None` if it must stay in the text.
    fn of(expr: &Expr, value: &ValueWithSpan, sql: &str) -> Option<Self> {
        let start = value.span.start;
        let (before, rest) = sql.split_at_checked(byte_position(sql, start)? - 1)?;
        let (text, pg_type) = read_token(expr, value)?;
        let standard = match pg_type {
            Some(_) => text.trim_start_matches('-').to_owned(),
            None => standard_literal(&text),
        };
        let length = match rest.starts_with(&standard) {
            true => standard.len(),
            false => length_of_quoted(&text, sql, before.len(), value.span.end)?,
        };
        let is_plain = match expr {
            // The fields and the precision of an interval change how its text is read.
            Expr::Interval(interval) => {
                pg_type.is_none()
                    && interval.leading_field.is_none()
                    && !before.trim_end().ends_with(')')
            }
            // A cast to `char` would cut the text.
            Expr::TypedString(typed) => {
                pg_type.is_none()
                    && !typed.uses_odbc_syntax
                    && !matches!(typed.data_type, DataType::Char(_) | DataType::Character(_))
            }
            _ => true,
        };
        let bytes = before.len()..before.len() + length;
        is_plain.then_some(Self { start, bytes, text, pg_type, list: None })
    }
}

/// Returns the value of the token that [`literal_in`] found in an expression, and the type of a number.
fn read_token(expr: &Expr, token: &ValueWithSpan) -> Option<(String, Option<PgType>)> {
    let is_negated = matches!(expr, Expr::UnaryOp { .. });
    match &token.value {
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) if !is_negated => {
            Some((text.clone(), None))
        }
        Value::Number(digits, false) if !digits.contains('_') => {
            let text = if is_negated { format!("-{digits}") } else { digits.clone() };
            let pg_type = number_type(&text);
            // Another sign would make the least value of a type overflow, while the binder picks a wider type.
            (pg_type == number_type(digits)).then_some((text, Some(pg_type)))
        }
        _ => None,
    }
}

/// Returns the number of bytes with which a text was written in any form of quotes; `None` if it does not stand at this place.
fn length_of_quoted(text: &str, sql: &str, start: usize, end: Location) -> Option<usize> {
    let (written, mut tokens) = (sql.get(start..byte_position(sql, end)? - 1)?, Vec::new());
    lex(written, &mut tokens).ok()?;
    let [only] = tokens.as_slice() else { return None };
    matches!(&only.token, Token::SingleQuotedString(own) | Token::EscapedStringLiteral(own) if own == text)
        .then_some(written.len())
}

/// Returns the starts of the literals that a call takes as `any`. It reads a quoted one as text, but gives a parameter no type.
fn texts_of_any_type(expr: &Expr) -> Vec<Location> {
    let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr else {
        return Vec::new();
    };
    if !table_name(name).is_ok_and(|(_, own)| ANY_FUNCTIONS.contains(&own.as_str())) {
        return Vec::new();
    }
    let start = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(own))) => Some(own.span.start),
        _ => None,
    };
    list.args.iter().filter_map(start).collect()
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
        Expr::Between { expr, .. } | Expr::In { expr, target: InTarget::List(_), .. }
            if may_lack_type(expr) =>
        {
            true
        }
        // The binder warns of an address in PostgreSQL's form.
        Expr::In { expr, target: InTarget::List(list), .. } => {
            is_ctid(expr) && list.iter().any(|own| literal_in(own).is_some())
        }
        Expr::BinaryOp { left, right, .. } => [(left, right), (right, left)]
            .iter()
            .any(|(one, other)| is_ctid(one) && literal_in(other).is_some()),
        Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => {
            named_type(data_type).is_ok_and(|target| {
                let element = catalog().element_of(target).unwrap_or(target);
                element.oid == PgType::INTERVAL.oid && target.modifier >= 0
            })
        }
        _ => false,
    }
}

fn is_ctid(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_ctid(inner),
        Expr::Identifier(name) => fold(name) == "ctid",
        Expr::CompoundIdentifier(parts) => parts.last().is_some_and(|name| fold(name) == "ctid"),
        _ => false,
    }
}

/// Returns true if an expression may be a literal, or a row with one.
fn may_lack_type(expr: &Expr) -> bool {
    match expr {
        Expr::Value(_) => true,
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => may_lack_type(inner),
        Expr::Tuple(fields) => fields.iter().any(may_lack_type),
        Expr::Function(call) => call.name.to_string().eq_ignore_ascii_case("row"),
        _ => false,
    }
}

/// Returns a text without the comments at its start and its end, in which drivers name the request of a statement.
#[must_use]
pub fn without_outer_comments(sql: &str) -> &str {
    // With one of these, the marks may lie in a literal or in another comment.
    let is_plain =
        |comment: &str| ["/*", "*/", "--", "\n", "\r"].iter().all(|own| !comment.contains(own));
    let sql = sql.trim_ascii().trim_end_matches(';');
    let start = sql.strip_prefix("/*").and_then(|rest| rest.split_once("*/"));
    let sql =
        start.filter(|(own, _)| is_plain(own) && !own.ends_with('/')).map_or(sql, |(_, rest)| rest);
    let end = sql.strip_suffix("*/").and_then(|rest| rest.rsplit_once("/*"));
    end.filter(|(_, own)| is_plain(own)).map_or(sql, |(rest, _)| rest).trim_ascii()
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
