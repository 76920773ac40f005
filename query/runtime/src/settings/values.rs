//! Checks of the values of settings, and their canonical spellings.

use hypertide_sql::pg_types::{
    boolean::parse_bool, datetime_parse::DateOrder, encoding::TextEncoding,
    interval::parse_interval, text_output::DateFormat, time_zone::Zone,
};

use super::{READ_COMMITTED, REPEATABLE_READ, Settings, definitions::Known, fixed};
use crate::{Error, SqlState};

/// Longest duration in milliseconds, as in PostgreSQL.
pub(super) const MILLIS_MAX: i64 = i32::MAX as i64;
const SERIALIZABLE: &str = "serializable";
const ISOLATION: &[&str] = &[READ_COMMITTED, REPEATABLE_READ, "read uncommitted"];

/// Values that a setting accepts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// Any text.
    Text,
    /// on, off and their spellings.
    Bool,
    /// off in any spelling; the behaviour that on asks for is not supported.
    Off,
    /// A value of `extra_float_digits` that asks for the shortest exact text.
    FloatDigits,
    /// Milliseconds, or a number with a unit.
    Millis,
    /// The same, or -1 for never.
    OptionalMillis,
    /// An integer within these bounds.
    Int(i64, i64),
    /// A number from 0 to 1.
    Fraction,
    /// Three numbers with periods between them.
    Version,
    /// One of these words.
    Enum(&'static [&'static str]),
    /// A supported isolation level.
    Isolation,
    /// A positive interval, or empty.
    Interval,
    /// A time zone.
    Zone,
    /// A supported encoding.
    Encoding,
    /// An output format, an order of fields, or both.
    DateStyle,
    /// A UUID, or empty.
    WriteId,
    /// Read-only.
    Fixed,
    /// Read-only, and known only when the node runs.
    OfNode(fn() -> &'static str),
}

impl Kind {
    /// Returns the words of which a value must be one; none if others are accepted.
    pub(super) const fn words(self) -> &'static [&'static str] {
        match self {
            Self::Enum(words) => words,
            Self::Isolation => ISOLATION,
            _ => &[],
        }
    }
}

/// Parses a duration such as `250`, `250ms`, `5s`, `2min`, `1h` or `1d` into milliseconds.
pub(super) fn parse_millis(value: &str) -> Option<i64> {
    let value = value.trim();
    let digits = value.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(value.len());
    let (number, unit) = value.split_at(digits);
    let factor = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1000,
        "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    let millis = number.parse::<i64>().ok()?.checked_mul(factor)?;
    (0..=MILLIS_MAX).contains(&millis).then_some(millis)
}

/// Checks a value and returns it in its canonical spelling.
pub(super) fn check(known: &Known, value: &str, settings: &Settings) -> Result<String, Error> {
    let Known(name, _, kind) = known;
    let kept = match kind {
        Kind::Text => Some(value.to_owned()),
        Kind::Bool => parse_bool(value).map(|on| if on { "on" } else { "off" }.to_owned()),
        Kind::Off | Kind::FloatDigits if is_unsupported(*kind, value) => {
            return Err(Error::unsupported(format_args!("{name} = {value}")));
        }
        Kind::Off => parse_bool(value).map(|_| "off".to_owned()),
        Kind::FloatDigits => one_of(&["1", "2", "3"], value.trim()),
        Kind::OptionalMillis if value.trim() == "-1" => Some("-1".to_owned()),
        Kind::Millis | Kind::OptionalMillis => parse_millis(value).map(|_| value.trim().to_owned()),
        Kind::Int(min, max) => value
            .trim()
            .parse::<i64>()
            .ok()
            .filter(|number| (min..=max).contains(&number))
            .map(|number| number.to_string()),
        Kind::Fraction => value
            .trim()
            .parse::<f64>()
            .ok()
            .filter(|number| (0.0..=1.0).contains(number))
            .map(|number| number.to_string()),
        Kind::Version => value
            .split('.')
            .map(|part| part.parse::<u16>().is_ok())
            .eq([true; 3])
            .then(|| value.to_owned()),
        Kind::Enum(words) => one_of(words, value),
        Kind::Isolation if value.eq_ignore_ascii_case(SERIALIZABLE) => {
            return Err(no_serializable());
        }
        Kind::Isolation => one_of(ISOLATION, value),
        Kind::Interval => {
            let is_positive = parse_interval(value, -1).is_ok_and(|interval| interval.key() > 0);
            (is_positive || value.is_empty()).then(|| value.to_owned())
        }
        Kind::Zone => Zone::canonical_setting(value),
        Kind::Encoding => TextEncoding::canonical_name(value).map(str::to_owned),
        Kind::DateStyle => date_style(value, settings),
        Kind::WriteId => {
            let empty = value.is_empty();
            (empty || uuid::Uuid::parse_str(value).is_ok()).then(|| value.to_owned())
        }
        Kind::Fixed | Kind::OfNode(_) => return Err(fixed(name)),
    };
    kept.ok_or_else(|| {
        let message = format_args!("invalid value for parameter \"{name}\": \"{value}\"");
        let mut error = Error::new(SqlState("22023"), message);
        if !kind.words().is_empty() {
            error.hint = Some(format!("Available values: {}.", kind.words().join(", ")));
        }
        error
    })
}

/// Returns true for a value that PostgreSQL accepts, and that would change the answers to queries.
fn is_unsupported(kind: Kind, value: &str) -> bool {
    match kind {
        Kind::FloatDigits => matches!(value.trim().parse(), Ok(-15..=0)),
        _ => parse_bool(value) == Some(true),
    }
}

/// Refuses SERIALIZABLE instead of silently providing a weaker level.
pub fn no_serializable() -> Error {
    Error::unsupported("isolation level SERIALIZABLE")
        .with_hint("Use REPEATABLE READ, which provides snapshot isolation.")
}

fn one_of(words: &[&str], value: &str) -> Option<String> {
    words.iter().find(|word| word.eq_ignore_ascii_case(value)).map(|word| (*word).to_owned())
}

/// Accepts an output format and an order of fields. The one that a value leaves out stays, but `German` implies `DMY`.
fn date_style(value: &str, settings: &Settings) -> Option<String> {
    let mut format = None;
    let mut order = None;
    let (mut implied_format, mut implied_order) = date_style_of(settings.get("datestyle"));
    for word in value.split(',').map(|word| word.trim().to_ascii_uppercase()) {
        if word == "DEFAULT" {
            (implied_format, implied_order) = date_style_of(settings.initial("datestyle"));
        } else if let Some(named) = DateFormat::parse(&word) {
            (*format.get_or_insert(named) == named).then_some(())?;
            if named == DateFormat::German {
                implied_order = DateOrder::Dmy;
            }
        } else if !word.is_empty() {
            let named = DateOrder::parse(&word)?;
            (*order.get_or_insert(named) == named).then_some(())?;
        }
    }
    let format = format.unwrap_or(implied_format);
    Some(format!("{}, {}", format.name(), order.unwrap_or(implied_order).name()))
}

/// Returns the parts of a stored value of `DateStyle`.
pub(super) fn date_style_of(style: Option<&str>) -> (DateFormat, DateOrder) {
    let words = style.and_then(|style| style.split_once(", "));
    let parts =
        words.and_then(|(format, order)| DateFormat::parse(format).zip(DateOrder::parse(order)));
    parts.expect("SET stores the canonical spelling")
}
