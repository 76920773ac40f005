//! Values of composite types. They are texts that describe themselves, so data nodes need no catalog to read them.
//!
//! ```text
//! value   U+0001, then for each attribute three items: name, OID of its type, text
//! input   U+0002, then two items: the session's text style and the literal, or NULL and the binary form in hexadecimal
//! item    number of bytes, `:`, bytes; or `-` for NULL
//! ```
//!
//! The text of an attribute has the default style. Chunks and plans hold values with empty names, and with the sort keys of
//! enums. Results and routines hold names and labels. A client's input waits for the definition of its type, as a label does.

use hypertide_proto::{ids::TableId, schema::EnumOid};

use super::{pg_type::PgType, text_output::TextStyle};
use crate::Error;

const VALUE_MARK: char = '\u{1}';
const INPUT_MARK: char = '\u{2}';

/// An attribute within a value.
#[derive(Clone, Copy, Debug)]
pub struct AttributeValue<'a> {
    /// Name; empty in chunks and plans.
    pub name: &'a str,
    /// Type, without its modifier.
    pub pg_type: PgType,
    /// `None` for NULL.
    pub text: Option<&'a str>,
}

/// A text that stands for a composite value.
#[derive(Debug)]
pub enum CompositeInput<'a> {
    /// A literal such as `(1,"a b",)`.
    Literal(&'a str, TextStyle),
    /// PostgreSQL's binary form.
    Binary(Vec<u8>),
    /// The value of a result or of a routine.
    Value(Vec<AttributeValue<'a>>),
}

impl<'a> CompositeInput<'a> {
    /// Reads the result of [`Self::encode`]; `None` for other texts.
    #[must_use]
    pub fn decode(text: &'a str) -> Option<Self> {
        let Some(mut rest) = text.strip_prefix(INPUT_MARK) else {
            return decode_attributes(text).map(Self::Value);
        };
        let style = take_item(&mut rest)?;
        let content = take_item(&mut rest)??;
        Some(match style {
            Some(style) => Self::Literal(content, style.parse().ok()?),
            None => Self::Binary(hex::decode(content).ok()?),
        })
    }

    /// Returns the text that Arrow arrays hold.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut out =
            String::from(if matches!(self, Self::Value(_)) { VALUE_MARK } else { INPUT_MARK });
        match self {
            Self::Literal(text, style) => {
                put_items(&[Some(&style.to_string()), Some(text)], &mut out)
            }
            Self::Binary(bytes) => put_items(&[None, Some(&hex::encode(bytes))], &mut out),
            Self::Value(attributes) => {
                for AttributeValue { name, pg_type, text } in attributes {
                    put_items(&[Some(name), Some(&pg_type.oid.to_string()), *text], &mut out);
                }
            }
        }
        out
    }
}

/// Returns the type of composite values that have no definition, or that of their arrays.
#[must_use]
pub fn anonymous_composite(is_array: bool) -> PgType {
    let parts = EnumOid { id: TableId(0), is_array, is_composite: true };
    PgType::of(parts.to_oid().expect("the least id has an OID"))
}

/// Takes a value apart; `None` for other texts.
#[must_use]
pub fn decode_attributes(value: &str) -> Option<Vec<AttributeValue<'_>>> {
    let mut rest = value.strip_prefix(VALUE_MARK)?;
    let mut attributes = Vec::new();
    while !rest.is_empty() {
        attributes.push(AttributeValue {
            name: take_item(&mut rest)??,
            pg_type: PgType::of(take_item(&mut rest)??.parse().ok()?),
            text: take_item(&mut rest)?,
        });
    }
    Some(attributes)
}

fn put_items(items: &[Option<&str>], out: &mut String) {
    for item in items {
        match item {
            Some(text) => out.extend([text.len().to_string().as_str(), ":", text]),
            None => out.push('-'),
        }
    }
}

fn take_item<'a>(data: &mut &'a str) -> Option<Option<&'a str>> {
    if let Some(rest) = data.strip_prefix('-') {
        *data = rest;
        return Some(None);
    }
    let (length, rest) = data.split_once(':')?;
    let (item, rest) = rest.split_at_checked(length.parse().ok()?)?;
    *data = rest;
    Some(Some(item))
}

/// Returns the texts of exactly `count` fields; `None` is NULL.
pub fn split_row(text: &str, count: usize) -> Result<Vec<Option<String>>, Error> {
    let malformed = |detail: &str| {
        Error::of("22P02", format_args!("malformed record literal: \"{text}\"")).with_detail(detail)
    };
    let unclosed = || malformed("The row has no end.");
    let inner = text
        .trim_ascii()
        .strip_prefix('(')
        .ok_or_else(|| malformed("A row begins with a parenthesis."))?;
    let mut rest = inner.chars().peekable();
    let mut fields = Vec::with_capacity(count);
    let mut field: Option<String> = None;
    let mut is_quoted = false;
    while fields.len() < count {
        match rest.next().ok_or_else(unclosed)? {
            '\\' => field.get_or_insert_default().push(rest.next().ok_or_else(unclosed)?),
            '"' => {
                let doubled = rest.next_if(|next| is_quoted && *next == '"');
                field.get_or_insert_default().extend(doubled);
                is_quoted ^= doubled.is_none();
            }
            end @ (',' | ')') if !is_quoted => {
                fields.push(field.take());
                if (end == ')') != (fields.len() == count) {
                    return Err(malformed(&format!("The row must have {count} fields.")));
                }
            }
            other => field.get_or_insert_default().push(other),
        }
    }
    if rest.next().is_none() { Ok(fields) } else { Err(malformed("Text follows the row.")) }
}
