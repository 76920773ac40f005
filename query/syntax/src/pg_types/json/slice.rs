//! Values inside of valid JSON text.

use std::borrow::Cow;

use super::{
    canonical::unquoted,
    compare_keys,
    escape::decode,
    parser::{JsonCheck, parse},
};
use crate::Error;

/// Length up to which a plain loop finds the end of a string sooner than a vector search.
const SHORT_STRING_BYTES: usize = 24;

/// Kind of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonKind {
    /// `null`
    Null,
    /// A string.
    String,
    /// A number.
    Number,
    /// `true` or `false`
    Boolean,
    /// An array.
    Array,
    /// An object.
    Object,
}

impl JsonKind {
    /// Returns the name that `jsonb_typeof` gives.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::String => "string",
            Self::Number => "number",
            Self::Boolean => "boolean",
            Self::Array => "array",
            Self::Object => "object",
        }
    }

    /// Returns true for arrays and objects.
    #[must_use]
    pub const fn is_container(self) -> bool {
        matches!(self, Self::Array | Self::Object)
    }
}

/// A value inside of valid JSON text. Its parts are found by skipping, so that reading one does not cost a tree of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonSlice<'a>(&'a str);

impl<'a> JsonSlice<'a> {
    /// Returns the value of a text that [`super::check`] or [`super::canonical()`] accepts.
    #[must_use]
    pub fn new(text: &'a str) -> Self {
        Self(text.trim_ascii())
    }

    /// Returns the text as it stands.
    #[must_use]
    pub const fn raw(self) -> &'a str {
        self.0
    }

    /// Returns the kind.
    #[must_use]
    pub fn kind(self) -> JsonKind {
        match self.0.as_bytes().first() {
            Some(b'{') => JsonKind::Object,
            Some(b'[') => JsonKind::Array,
            Some(b'"') => JsonKind::String,
            Some(b't' | b'f') => JsonKind::Boolean,
            Some(b'n') => JsonKind::Null,
            _ => JsonKind::Number,
        }
    }

    /// Returns the value as text: the characters of a string, `None` for null, the JSON text of everything else.
    pub fn text(self) -> Result<Option<Cow<'a, str>>, Error> {
        match self.kind() {
            JsonKind::Null => Ok(None),
            JsonKind::String => decode_string(self.0).map(Some),
            _ => Ok(Some(self.0.into())),
        }
    }

    /// Returns the members if this is an object, else none. Equal keys of `json` values all appear.
    #[must_use]
    pub fn members(self) -> JsonMembers<'a> {
        JsonMembers { rest: self.0.strip_prefix('{').unwrap_or("}") }
    }

    /// Returns the elements if this is an array, else none.
    #[must_use]
    pub fn elements(self) -> JsonElements<'a> {
        JsonElements { rest: self.0.strip_prefix('[').unwrap_or("]") }
    }

    /// Returns the member with this key; the last one if there are several. `canonical` tells that the keys are sorted.
    pub fn member(self, key: &str, canonical: bool) -> Result<Option<Self>, Error> {
        let mut found = None;
        for (raw, value) in self.members() {
            let order = match raw.bytes().any(|byte| byte == b'\\') {
                true => compare_keys(&decode_string(raw)?, key),
                false => compare_keys(unquoted(raw), key),
            };
            if order.is_eq() {
                found = Some(value);
            }
            if canonical && order.is_ge() {
                break;
            }
        }
        Ok(found)
    }

    /// Returns an element of an array; a negative number counts from the end.
    #[must_use]
    pub fn element(self, at: i32) -> Option<Self> {
        let skipped = match usize::try_from(at) {
            Ok(at) => at,
            Err(_) => {
                self.elements().count().checked_sub(usize::try_from(at.unsigned_abs()).ok()?)?
            }
        };
        self.elements().nth(skipped)
    }

    /// Returns the part at a path of keys and positions.
    pub fn at_path<'p>(
        self,
        path: impl IntoIterator<Item = &'p str>,
        canonical: bool,
    ) -> Result<Option<Self>, Error> {
        let mut value = self;
        for step in path {
            let part = match value.kind() {
                JsonKind::Object => value.member(step, canonical)?,
                JsonKind::Array => {
                    step.trim_ascii_start().parse().ok().and_then(|at| value.element(at))
                }
                _ => None,
            };
            let Some(part) = part else { return Ok(None) };
            value = part;
        }
        Ok(Some(value))
    }
}

/// Members of an object: keys with their quotes and escapes, and values.
#[derive(Clone, Debug)]
pub struct JsonMembers<'a> {
    rest: &'a str,
}

impl<'a> Iterator for JsonMembers<'a> {
    type Item = (&'a str, JsonSlice<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let text = skip_separator(self.rest);
        if !text.starts_with('"') {
            return None;
        }
        let (key, rest) = text.split_at(value_length(text));
        let value = skip_separator(rest);
        let (value, rest) = value.split_at(value_length(value));
        self.rest = rest;
        Some((key, JsonSlice(value)))
    }
}

/// Elements of an array.
#[derive(Clone, Debug)]
pub struct JsonElements<'a> {
    rest: &'a str,
}

impl<'a> Iterator for JsonElements<'a> {
    type Item = JsonSlice<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let text = skip_separator(self.rest);
        if text.is_empty() || text.starts_with(']') {
            return None;
        }
        let (value, rest) = text.split_at(value_length(text));
        self.rest = rest;
        Some(JsonSlice(value))
    }
}

/// Returns the characters of a string that is given with its quotes.
pub fn decode_string(raw: &str) -> Result<Cow<'_, str>, Error> {
    // Only texts of type json can hold escapes that stand for no character.
    match decode(unquoted(raw)) {
        Some(text) => Ok(text),
        None => Err(parse(raw, &mut JsonCheck::<true>).expect_err("an escape is not valid")),
    }
}

fn skip_separator(text: &str) -> &str {
    text.split_at(text.bytes().take_while(|byte| matches!(byte, b',' | b':' | ..=b' ')).count()).1
}

/// Returns the length of the value that a text starts with.
fn value_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    match bytes.first() {
        Some(b'"') => string_length(bytes),
        Some(b'{' | b'[') => container_length(bytes),
        _ => bytes
            .iter()
            .position(|byte| matches!(byte, b',' | b'}' | b']' | ..=b' '))
            .unwrap_or(text.len()),
    }
}

fn string_length(bytes: &[u8]) -> usize {
    let short = bytes.iter().skip(1).take(SHORT_STRING_BYTES);
    let mut at = 1 + short.take_while(|byte| !matches!(byte, b'"' | b'\\')).count();
    if bytes.get(at) == Some(&b'"') {
        return at + 1;
    }
    while let Some(rest) = bytes.get(at..) {
        match memchr::memchr2(b'"', b'\\', rest) {
            Some(found) if rest.get(found) == Some(&b'\\') => at += found + 2,
            Some(found) => return at + found + 1,
            None => break,
        }
    }
    bytes.len()
}

fn container_length(bytes: &[u8]) -> usize {
    let (mut at, mut depth) = (0, 0_usize);
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => at += string_length(bytes.get(at..).unwrap_or_default()) - 1,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return at + 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    bytes.len()
}
