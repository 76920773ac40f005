//! Literals and parameters.

use datafusion::common::ScalarValue;
use sqlparser::{
    ast::{DataType as SqlType, DateTimeField, Expr, Interval, TypedString, Value, ValueWithSpan},
    tokenizer::Location,
};

use crate::{
    Error,
    binder::{
        Binder,
        names::{refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _},
        tree::ScalarKind,
    },
    functions::io::read_constant,
    pg_types::{
        catalog::{
            CastContext, INTERVAL_FULL_PRECISION, INTERVAL_FULL_RANGE, INTERVAL_PRECISION_BITS,
            catalog, interval_range,
        },
        datetime_parse::DateOrder,
        pg_type::PgType,
    },
};

/// Greatest number of a parameter, as the protocol has it.
const PARAMETERS_MAX: usize = 65_535;
/// Greatest number of fractional digits of a second.
pub(super) const TIME_DIGITS_MAX: i32 = 6;

impl Binder<'_> {
    /// Binds a literal or a parameter.
    pub(super) fn bind_literal(&mut self, literal: &ValueWithSpan) -> Bound<Operand> {
        let start = literal.span.start;
        match &literal.value {
            Value::Number(digits, false) => self.bind_number(digits, start),
            Value::Boolean(value) => {
                let value = ScalarValue::Boolean(Some(*value));
                Ok(Operand::boolean(ScalarKind::Constant(value), start))
            }
            Value::Null => Ok(Operand::null(start)),
            Value::Placeholder(name) => self.bind_parameter(name, start),
            Value::NationalStringLiteral(text) => {
                self.cast(Operand::text(text, start), PgType::BPCHAR, CastContext::Explicit)
            }
            Value::SingleQuotedByteStringLiteral(digits) => self.cast(
                Operand::text(format!("b{digits}"), start),
                PgType::BIT,
                CastContext::Explicit,
            ),
            Value::HexStringLiteral(digits) => self.cast(
                Operand::text(format!("x{digits}"), start),
                PgType::BIT,
                CastContext::Explicit,
            ),
            other => match text_of(other) {
                Some(text) => Ok(Operand::text(text, start)),
                None => Err(syntax_error(other)).at(start),
            },
        }
    }

    /// Binds a number: an integer has the smallest of the types int4, int8 and numeric, any other number is numeric.
    pub(super) fn bind_number(&self, digits: &str, start: Location) -> Bound<Operand> {
        if let Ok(value) = digits.parse::<i32>() {
            return Ok(Operand::integer(value, start));
        }
        if let Ok(value) = digits.parse::<i64>() {
            let kind = ScalarKind::Constant(ScalarValue::Int64(Some(value)));
            return Ok(Operand::new(kind, PgType::INT8, start));
        }
        if digits.contains('_') {
            let message =
                format_args!("trailing junk after numeric literal at or near \"{digits}\"");
            return Err(BindError::new(start, Error::of("42601", message)));
        }
        let value = self.read_text(PgType::NUMERIC, digits, start)?;
        Ok(Operand::new(ScalarKind::Constant(value), PgType::NUMERIC, start))
    }

    fn bind_parameter(&mut self, name: &str, start: Location) -> Bound<Operand> {
        let number = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
        let Some(number) = number else { return Err(syntax_error(name)).at(start) };
        if let Some(argument) = self.numbered_argument(number, start) {
            return Ok(argument);
        }
        if self.environment.parameters.is_none()
            || self.is_in_routine()
            || !(1..=PARAMETERS_MAX).contains(&number)
        {
            let message = format_args!("there is no parameter ${number}");
            return Err(BindError::new(start, Error::of("42P02", message)));
        }
        if self.parameters.len() < number {
            self.parameters.resize(number, None);
        }
        let at = number - 1;
        let pg_type = self.parameters.get(at).copied().flatten().unwrap_or(PgType::UNKNOWN);
        self.parameter_value(at, pg_type, start)
    }

    /// Binds `date '2024-01-01'`.
    pub(super) fn bind_typed_literal(&mut self, literal: &TypedString) -> Bound<Operand> {
        let TypedString { data_type, value, uses_odbc_syntax } = literal;
        refuse(*uses_odbc_syntax, "{")?;
        let start = value.span.start;
        let Some(text) = text_of(&value.value) else { return Err(syntax_error(value)).at(start) };
        let target = match data_type {
            SqlType::Bit(None) => PgType::BIT,
            _ => self.find_type(data_type).at(start)?,
        };
        self.cast(Operand::text(text, start), target, CastContext::Explicit)
    }

    /// Binds `interval '1' day`.
    pub(super) fn bind_interval(&mut self, interval: &Interval) -> Bound<Operand> {
        let (text, start) = interval_text(interval)?;
        let target = interval_type(interval).at(start)?;
        self.cast(Operand::text(text, start), target, CastContext::Explicit)
    }

    /// Reads a quoted literal as a value of a type.
    pub(super) fn read_text(
        &self,
        pg_type: PgType,
        text: &str,
        start: Location,
    ) -> Bound<ScalarValue> {
        let mut style = self.environment.style;
        if self.is_in_stored_text {
            // A stored date is either unambiguous or has the month first.
            style.date_order = DateOrder::Mdy;
        }
        let value =
            read_constant(pg_type, text, style, self.environment.transaction_start).at(start)?;
        let value = self.literal_keys(value, pg_type).at(start)?;
        self.note_literal(pg_type, &value, start);
        let element = catalog().type_entry(catalog().element_of(pg_type).unwrap_or(pg_type).oid);
        // Dates and times, and the ranges, rows and pseudo-types that may hold them.
        let may_hold_time =
            element.is_none_or(|entry| matches!(entry.category, 'D' | 'R' | 'C' | 'P'));
        if may_hold_time && !is_numeric_date(pg_type, text) {
            self.reads_clock.set(true);
        }
        Ok(value)
    }
}

/// Returns true for a date or timestamp without words, such as `2026-01-31T12:00Z`. Its value does not depend on the clock.
fn is_numeric_date(pg_type: PgType, text: &str) -> bool {
    matches!(PgType::of(pg_type.oid), PgType::DATE | PgType::TIMESTAMP | PgType::TIMESTAMPTZ)
        && text.bytes().all(|byte| byte.is_ascii_digit() || b" +-.:TZ".contains(&byte))
}

/// Returns the text of a quoted literal.
pub(in crate::binder) fn text_of(value: &Value) -> Option<&str> {
    match value {
        Value::SingleQuotedString(text)
        | Value::EscapedStringLiteral(text)
        | Value::UnicodeStringLiteral(text) => Some(text),
        Value::DollarQuotedString(text) => Some(&text.value),
        _ => None,
    }
}

/// Returns the text of an interval literal.
pub(super) fn interval_text(interval: &Interval) -> Bound<(&str, Location)> {
    let Expr::Value(literal) = interval.value.as_ref() else {
        return Err(syntax_error(&interval.value));
    };
    let start = literal.span.start;
    match text_of(&literal.value) {
        Some(text) => Ok((text, start)),
        None => Err(syntax_error(literal)).at(start),
    }
}

/// Returns the type of an interval literal: the modifier holds its fields and the precision of its seconds.
fn interval_type(interval: &Interval) -> Bound<PgType> {
    let Interval {
        value: _,
        leading_field,
        leading_precision,
        last_field,
        fractional_seconds_precision,
    } = interval;
    let Some(first) = leading_field else { return Ok(PgType::INTERVAL) };
    // Only seconds have a precision. For `second(3)`, it is the leading one.
    let is_second = matches!(first, DateTimeField::Second);
    refuse(leading_precision.is_some() && !is_second, "(")?;
    let precision = fractional_seconds_precision.or(*leading_precision);
    let fields = match last_field {
        Some(last) => format!("{first} TO {last}"),
        None => first.to_string(),
    };
    let range = interval_range(&fields);
    if range == 0 || range == INTERVAL_FULL_RANGE {
        return Err(syntax_error(first));
    }
    let precision = precision.map_or(INTERVAL_FULL_PRECISION, |precision| {
        i32::try_from(precision).unwrap_or(TIME_DIGITS_MAX).min(TIME_DIGITS_MAX)
    });
    Ok(PgType::INTERVAL.with_modifier((range << INTERVAL_PRECISION_BITS) | precision))
}

/// Returns a text constant for a word of the syntax, such as the field of `extract`.
pub(super) fn word(text: impl Into<String>) -> Operand {
    Operand::text(text, NOWHERE)
}
