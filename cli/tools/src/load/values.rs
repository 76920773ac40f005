//! Rewrites values from the spelling of a file to that of SQL. Whatever has no known spelling goes to the server as it is.

pub(super) mod choice;
pub(super) mod local_clock;
pub(super) mod number;
pub(super) mod time;
pub(super) mod time_shape;

use serde_json::value::RawValue;

use self::{
    choice::ValueFault,
    local_clock::{DroppedPart, LocalClock},
    number::NumberSpelling,
    time::TimeSpelling,
};
use super::{
    input::record::{Field, FieldForm},
    options::ReadOptions,
};

/// Spellings of NULL in columns that are no texts, in any case.
const NULL_WORDS: [&str; 7] = ["", "NA", "N/A", "#N/A", "NULL", "None", "\\N"];

/// The types of columns, as far as their spellings differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    Text,
    Integer,
    Fraction,
    Time,
    Json,
    Array,
    Bytes,
    /// An enum with its labels, which may look like NULL.
    Enum(Vec<String>),
    Other,
}

impl ValueKind {
    /// Finds the kind of a built-in type.
    pub(crate) fn of_type(name: &str) -> Self {
        match name.split(['(', ' ']).next().unwrap_or(name) {
            _ if name.ends_with("[]") => Self::Array,
            "text" | "character" | "bpchar" | "name" | "\"char\"" => Self::Text,
            "smallint" | "integer" | "bigint" => Self::Integer,
            "real" | "double" | "numeric" => Self::Fraction,
            "timestamp" | "timestamptz" | "date" => Self::Time,
            "json" | "jsonb" => Self::Json,
            "bytea" => Self::Bytes,
            _ => Self::Other,
        }
    }
}

/// Result of reading a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    Null,
    Unchanged,
    /// The value is in the caller's buffer.
    Rewritten,
}

/// Reader of the values of one column, with what they have shown of their spelling.
#[derive(Clone, Debug)]
pub(crate) struct ValueReader {
    pub(crate) kind: ValueKind,
    pub(crate) number: NumberSpelling,
    pub(crate) time: TimeSpelling,
    /// For `timestamptz`, unless the server is to read all times.
    pub(crate) clock: Option<LocalClock>,
    /// The part of a time that the column's type drops, until a value has had it.
    pub(crate) dropped: Option<DroppedPart>,
    null_texts: Vec<String>,
}

impl ValueReader {
    /// `expects_point` is true where a decimal comma is unusual: between commas, and in JSON and Parquet.
    pub(crate) fn new(kind: ValueKind, options: &ReadOptions, expects_point: bool) -> Self {
        Self {
            number: NumberSpelling::new(
                options.decimal_mark,
                kind == ValueKind::Integer,
                expects_point,
            ),
            time: TimeSpelling::new(options.date_order, options.time_format.clone()),
            kind,
            clock: None,
            dropped: None,
            null_texts: options.null.clone(),
        }
    }

    /// Returns true if [`Self::read`] returns every field of CSV as it is.
    pub(crate) fn keeps_all(&self) -> bool {
        self.kind == ValueKind::Text && self.null_texts.is_empty()
    }

    /// Returns the number of points that a plain number may have; `None` if the column has no plain numbers.
    #[inline]
    pub(crate) fn plain_points_max(&self) -> Option<usize> {
        let is_number = matches!(self.kind, ValueKind::Integer | ValueKind::Fraction);
        (is_number && self.null_texts.is_empty()).then(|| self.number.plain_points_max())
    }

    /// Returns true if a field of CSV is certain to be [`Reading::Unchanged`], and to decide nothing.
    #[inline]
    pub(crate) fn is_plain(&self, text: &str) -> bool {
        self.null_texts.is_empty()
            && match self.kind {
                ValueKind::Integer | ValueKind::Fraction => self.number.is_plain(text),
                ValueKind::Time => {
                    self.time.is_plain(text)
                        && self.dropped.is_none_or(|part| !part.is_in(text))
                        && self
                            .clock
                            .is_none_or(|clock| clock.examine(text.trim_ascii_end()).is_none())
                }
                ValueKind::Text | ValueKind::Bytes => true,
                ValueKind::Json | ValueKind::Array | ValueKind::Enum(_) | ValueKind::Other => {
                    !is_null_word(text)
                }
            }
    }

    /// Reads a value; a new spelling replaces the content of `out`.
    pub(crate) fn read(
        &mut self,
        field: Field<'_>,
        out: &mut String,
    ) -> Result<Reading, ValueFault> {
        let Field { text, form } = field;
        if form == FieldForm::Null || self.is_null(field) {
            return Ok(Reading::Null);
        }
        out.clear();
        let invalid = |_| ValueFault::Invalid("is no array".into());
        match (&self.kind, form) {
            (ValueKind::Integer | ValueKind::Fraction, _) => return self.number.read(field, out),
            (ValueKind::Time, _) => return self.time.read(text.trim(), out),
            (ValueKind::Json, FieldForm::JsonString) => {
                *out = serde_json::Value::from(text).to_string()
            }
            (ValueKind::Array, FieldForm::Nested) => write_array(text, out).map_err(invalid)?,
            (ValueKind::Text, FieldForm::Binary) => *out = text_of_bytes(text)?,
            _ => return Ok(Reading::Unchanged),
        }
        Ok(Reading::Rewritten)
    }

    /// Returns the text that the server would get; `None` for NULL.
    #[inline]
    pub(crate) fn spell<'a>(
        &mut self,
        field: Field<'a>,
        buffer: &'a mut String,
    ) -> Result<Option<&'a str>, ValueFault> {
        Ok(match self.read(field, buffer)? {
            Reading::Null => None,
            Reading::Unchanged => Some(field.text),
            Reading::Rewritten => Some(buffer.as_str()),
        })
    }

    fn is_null(&self, Field { text, form }: Field<'_>) -> bool {
        let is_named = |text: &str| self.null_texts.iter().any(|null| null == text);
        match &self.kind {
            kind if form == FieldForm::NotANumber && *kind != ValueKind::Fraction => true,
            ValueKind::Text | ValueKind::Bytes => form != FieldForm::Quoted && is_named(text),
            ValueKind::Json if form == FieldForm::JsonString || text.trim_ascii() == "null" => {
                is_named(text)
            }
            ValueKind::Enum(labels) if is_null_word(text) => {
                is_named(text) || !labels.iter().any(|label| label == text)
            }
            _ => is_null_word(text) || is_named(text.trim()),
        }
    }
}

pub(crate) fn is_null_word(text: &str) -> bool {
    let text = text.trim_ascii();
    text.len() <= 4 && NULL_WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Writes a JSON array as one of SQL.
fn write_array(json: &str, out: &mut String) -> serde_json::Result<()> {
    out.push('{');
    for (position, item) in serde_json::from_str::<Vec<&RawValue>>(json)?.iter().enumerate() {
        out.push_str(if position > 0 { "," } else { "" });
        let text: String = match item.get() {
            "null" => {
                out.push_str("NULL");
                continue;
            }
            string if string.starts_with('"') => serde_json::from_str(string)?,
            other => other.to_owned(),
        };
        out.extend(["\"", &text.replace('\\', "\\\\").replace('"', "\\\""), "\""]);
    }
    out.push('}');
    Ok(())
}

/// Older writers of Parquet store strings as bytes.
fn text_of_bytes(hexadecimal: &str) -> Result<String, ValueFault> {
    let bytes = hypertide_sql::pg_types::text_input::parse_bytea(hexadecimal).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or_else(|| ValueFault::Invalid("is binary data, and no text".into()))
}
