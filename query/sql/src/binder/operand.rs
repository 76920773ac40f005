//! Bound expressions with their place in the statement, and errors that point to it.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use sqlparser::tokenizer::Location;

use super::tree::{ColumnId, Scalar, ScalarKind};
use crate::{Error, parser::byte_position, pg_types::pg_type::PgType};

/// Place of an expression that has no text of its own, or whose place the parser does not tell.
pub(super) const NOWHERE: Location = Location { line: 0, column: 0 };

/// Result of binding a part of a statement.
pub(super) type Bound<T> = Result<T, BindError>;

/// Error with the place that it points to.
#[derive(Clone, Debug)]
pub(super) struct BindError {
    error: Error,
    place: Option<Place>,
}

/// Place in a statement.
#[derive(Clone, Debug)]
enum Place {
    /// Start of a token.
    Start(Location),
    /// Last occurrence of an operator before its right operand.
    Operator(Box<str>, Location),
    /// An occurrence of `::`, counted from 0, after the place where the value ends.
    Cast(usize, Location),
}

impl From<Error> for BindError {
    fn from(error: Error) -> Self {
        Self { error, place: None }
    }
}

impl BindError {
    /// Creates an error that points to `start`.
    pub(super) fn new(start: Location, error: Error) -> Self {
        Self { error, place: (start != NOWHERE).then_some(Place::Start(start)) }
    }

    /// Creates an error that points to `::`. Its value ends at `end` but for other casts.
    pub(super) fn at_cast(casts: usize, end: Location, error: Error) -> Self {
        Self { error, place: (end != NOWHERE).then_some(Place::Cast(casts, end)) }
    }

    /// Lets the error point to `start`, unless it has a place already.
    pub(super) fn or_at(self, start: Location) -> Self {
        if self.place.is_some() { self } else { Self::new(start, self.error) }
    }

    /// Returns true if no table or column has the name.
    pub(super) fn is_unknown_name(&self) -> bool {
        matches!(self.error.state.0, "42703" | "42P01" | "42P10")
    }

    /// Removes the place, which belongs to another text.
    pub(super) fn without_place(self) -> Self {
        Self { place: None, ..self }
    }

    /// Names the schema of a function in the message, as for those with a syntax of their own.
    pub(super) fn in_pg_catalog(mut self, function: &str) -> Self {
        let (short, full) =
            (format!("function {function}("), format!("function pg_catalog.{function}("));
        self.error.message = self.error.message.replace(&short, &full);
        self
    }

    pub(super) const fn state(&self) -> &'static str {
        self.error.state.0
    }

    /// Adds a detail.
    pub(super) fn with_detail(self, detail: &str) -> Self {
        Self { error: self.error.with_detail(detail), ..self }
    }

    /// Converts the error for the client, who gets the place as a byte position in `text`.
    pub(super) fn into_error(self, text: &str) -> Error {
        let mut error = self.error;
        if error.position.is_none() {
            error.position = match self.place {
                Some(Place::Start(start)) => byte_position(text, start),
                Some(Place::Operator(name, operand)) => operator_position(text, &name, operand),
                Some(Place::Cast(casts, end)) => cast_position(text, casts, end),
                None => None,
            };
        }
        error
    }
}

/// Returns the byte position of an operator or keyword, seen from its right operand.
fn operator_position(text: &str, name: &str, operand: Location) -> Option<usize> {
    let end = byte_position(text, operand)?;
    let before = text.get(..end - 1)?.to_ascii_lowercase();
    let found = match name {
        "<>" => before.rfind("<>").max(before.rfind("!=")),
        _ => before.rfind(name),
    };
    found.map(|at| at + 1)
}

fn cast_position(text: &str, casts: usize, end: Location) -> Option<usize> {
    let end = byte_position(text, end)?;
    let (at, _) = text.get(end - 1..)?.match_indices("::").nth(casts)?;
    Some(end + at)
}

/// Adds a place to an error that has none yet.
pub(super) trait PointTo<T> {
    /// Lets the error point to the start of an expression.
    fn at(self, start: Location) -> Bound<T>;

    /// Lets the error point to an operator, seen from the start of its right operand.
    fn at_operator(self, name: &str, operand: Location) -> Bound<T>;
}

impl<T, E: Into<BindError>> PointTo<T> for Result<T, E> {
    fn at(self, start: Location) -> Bound<T> {
        self.map_err(|error| error.into().or_at(start))
    }

    fn at_operator(self, name: &str, operand: Location) -> Bound<T> {
        self.map_err(|error| {
            let mut error = error.into();
            if error.place.is_none() && operand != NOWHERE {
                error.place = Some(Place::Operator(name.into(), operand));
            }
            error
        })
    }
}

/// A bound expression, and the start of its text.
#[derive(Clone, Debug)]
pub(super) struct Operand {
    /// The expression.
    pub(super) scalar: Scalar,
    /// Start of its first token.
    pub(super) start: Location,
    /// Starts of the fields of `ROW(...)` and `(a, b)`, which are compared field by field. Other records are compared as
    /// values.
    pub(super) field_starts: Option<Vec<Location>>,
}

impl Operand {
    /// Creates an operand.
    pub(super) const fn new(kind: ScalarKind, pg_type: PgType, start: Location) -> Self {
        Self { scalar: Scalar { kind, pg_type }, start, field_starts: None }
    }

    /// Creates a use of a column.
    pub(super) const fn column(id: ColumnId, pg_type: PgType, start: Location) -> Self {
        Self::new(ScalarKind::Column(id), pg_type, start)
    }

    /// Creates a quoted literal, whose type follows from its use.
    pub(super) fn text(value: impl Into<String>, start: Location) -> Self {
        let value = ScalarValue::Utf8(Some(value.into()));
        Self::new(ScalarKind::Constant(value), PgType::UNKNOWN, start)
    }

    /// Creates a NULL, whose type follows from its use.
    pub(super) const fn null(start: Location) -> Self {
        Self::new(ScalarKind::Constant(ScalarValue::Null), PgType::UNKNOWN, start)
    }

    /// Creates a constant of type `int4`.
    pub(super) const fn integer(value: i32, start: Location) -> Self {
        Self::new(ScalarKind::Constant(ScalarValue::Int32(Some(value))), PgType::INT4, start)
    }

    /// Creates a boolean expression.
    pub(super) const fn boolean(kind: ScalarKind, start: Location) -> Self {
        Self::new(kind, PgType::BOOL, start)
    }

    /// Returns the type.
    pub(super) const fn pg_type(&self) -> PgType {
        self.scalar.pg_type
    }

    /// Returns true if the use must determine the type.
    pub(super) const fn is_unknown(&self) -> bool {
        self.scalar.pg_type.oid == PgType::UNKNOWN.oid
    }

    /// Takes a row constructor apart. Any other value is the only field.
    pub(super) fn into_fields(self) -> Vec<Self> {
        match (self.scalar.kind, self.field_starts) {
            (ScalarKind::Row(fields), Some(starts)) => {
                let field = |((_, scalar), start)| Self { scalar, start, field_starts: None };
                fields.into_iter().zip(starts).map(field).collect()
            }
            (kind, _) => vec![Self::new(kind, self.scalar.pg_type, self.start)],
        }
    }

    /// Returns the text of a quoted literal without a type.
    pub(super) fn unknown_text(&self) -> Option<&str> {
        match &self.scalar.kind {
            ScalarKind::Constant(ScalarValue::Utf8(Some(text))) if self.is_unknown() => Some(text),
            _ => None,
        }
    }
}

/// Returns the first place of several expressions.
pub(super) fn first_start<'a>(operands: impl IntoIterator<Item = &'a Operand>) -> Location {
    let starts = operands.into_iter().map(|operand| operand.start);
    starts.filter(|start| *start != NOWHERE).min().unwrap_or(NOWHERE)
}

/// Returns the NULL of an Arrow type as a constant.
pub(super) fn null_of(data_type: &DataType) -> Result<ScalarValue, Error> {
    Ok(ScalarValue::try_from(data_type)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_bytes_from_one() {
        let text = "SELECT 'ü',\n  nope";
        assert_eq!(byte_position(text, Location { line: 2, column: 3 }), Some(16));
        assert_eq!(byte_position(text, Location { line: 1, column: 12 }), Some(13));
        assert_eq!(byte_position(text, NOWHERE), None);
        let error = Error::of("42883", "operator does not exist");
        let error: Bound<()> = Err(error).at_operator("+", Location { line: 1, column: 14 });
        assert_eq!(error.unwrap_err().into_error("SELECT 1+2 + 3").position, Some(12));
    }
}
