//! Reads JSON objects, one after another or in one array. Numbers keep all their digits.

use std::{borrow::Cow, collections::HashMap, fmt};

use anyhow::{anyhow, bail};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    record::{FieldForm, Record, RecordReader, excerpt},
    source::ByteReader,
    text_window::TextWindow,
};

/// Most different keys in a file.
const KEYS_MAX: usize = 10_000;
/// Python's words that are no JSON, and the strings that replace them. A needless escape tells those from the file's strings.
const NON_FINITE: [(&str, &str, FieldForm); 3] = [
    ("NaN", r#""\u004eaN""#, FieldForm::NotANumber),
    ("Infinity", r#""\u0049nfinity""#, FieldForm::Typed),
    ("-Infinity", r#""-\u0049nfinity""#, FieldForm::Typed),
];

/// Returns true if a text starts with an object that has a key, alone or in an array.
pub(crate) fn starts_like_json(text: &str) -> bool {
    let text = text.trim_start();
    let text = text.strip_prefix('[').unwrap_or(text).trim_start();
    text.strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with('"'))
}

/// Reader of JSON. A key keeps the position at which it first occurred.
pub(crate) struct JsonRecords {
    window: TextWindow,
    keys: KeyPositions,
    is_in_array: bool,
}

impl JsonRecords {
    pub(crate) fn new(text: ByteReader) -> Self {
        Self { window: TextWindow::new(text), keys: KeyPositions::default(), is_in_array: false }
    }

    /// Reads the object at the start of the window; returns false if the window must grow first.
    fn parse(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        record.start(self.window.line);
        let mut objects = serde_json::Deserializer::from_slice(self.window.unread()).into_iter();
        match objects.next().expect("the window starts with a brace") {
            Ok(JsonMembers(members)) => self.keys.fill(&members, record)?,
            // The end of the window within a number is a syntax error, at the last byte.
            Err(error) if !self.window.is_last && self.is_at_end(&error) => return Ok(false),
            Err(error) => return self.parse_non_finite(record, &error),
        }
        let length = objects.byte_offset();
        self.window.advance(length);
        Ok(true)
    }

    /// Like [`Self::parse`], for an object that has failed as JSON.
    fn parse_non_finite(
        &mut self,
        record: &mut Record,
        error: &serde_json::Error,
    ) -> anyhow::Result<bool> {
        let (json, length) = match quote_non_finite(self.window.unread()) {
            Some(object) => object,
            // A word may be cut off. An object that is not closed must not fill the window, though.
            None if !self.window.is_last && self.window.unread().len() < 16 << 20 => {
                return Ok(false);
            }
            None => return Err(invalid_json(record.line, error)),
        };
        let members = serde_json::from_slice::<JsonMembers<'_>>(&json);
        let JsonMembers(members) = members.map_err(|error| invalid_json(record.line, &error))?;
        self.keys.fill(&members, record)?;
        self.window.advance(length);
        Ok(true)
    }

    fn is_at_end(&self, error: &serde_json::Error) -> bool {
        let mut lines = self.window.unread().split(|byte| *byte == b'\n');
        let line = lines.nth(error.line().saturating_sub(1));
        error.is_eof()
            || (line.is_some_and(|line| error.column() >= line.len()) && lines.next().is_none())
    }
}

impl RecordReader for JsonRecords {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        loop {
            match (self.window.skip_line_ends()?, self.is_in_array) {
                (None, false) => return Ok(false),
                (None, true) => bail!("the JSON array is cut off"),
                (Some(b' ' | b'\t' | b','), _) => self.window.advance(1),
                (Some(b'['), false) | (Some(b']'), true) => {
                    self.is_in_array = !self.is_in_array;
                    self.window.advance(1);
                }
                (Some(b'{'), _) if self.parse(record)? => return Ok(true),
                (Some(b'{'), _) => self.window.extend()?,
                (Some(_), _) => bail!("line {}: expected a JSON object", self.window.line),
            }
        }
    }

    fn names(&self) -> &[String] {
        &self.keys.names
    }
}

/// Returns the first object with strings for the words of [`NON_FINITE`], and its length in `text`; `None` if it does not end.
fn quote_non_finite(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut json = Vec::new();
    let mut rest = text;
    let mut depth = 0;
    let mut is_in_string = false;
    loop {
        let word =
            NON_FINITE.iter().find(|(word, ..)| !is_in_string && rest.starts_with(word.as_bytes()));
        let length = word.map_or(1 + usize::from(rest.starts_with(b"\\")), |(word, ..)| word.len());
        let (token, after) = rest.split_at_checked(length)?;
        json.extend_from_slice(word.map_or(token, |(_, quoted, _)| quoted.as_bytes()));
        rest = after;
        match token {
            b"\"" => is_in_string = !is_in_string,
            b"{" if !is_in_string => depth += 1,
            b"}" if !is_in_string => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some((json, text.len() - rest.len()));
        }
    }
}

fn invalid_json(first_line: u64, error: &serde_json::Error) -> anyhow::Error {
    let message = error.to_string();
    let reason = message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _)| reason);
    let place = match error.line() as u64 {
        0 | 1 => format!("at byte {} of the object", error.column()),
        line => format!("in line {}", first_line + line - 1),
    };
    anyhow!("line {first_line}: invalid JSON: {reason} {place}")
}

#[derive(Default)]
struct KeyPositions {
    names: Vec<String>,
    positions: HashMap<String, usize>,
}

impl KeyPositions {
    fn find(&mut self, key: &str, likely: usize) -> usize {
        if self.names.get(likely).is_some_and(|name| name == key) {
            return likely;
        }
        *self.positions.entry(key.to_owned()).or_insert_with(|| {
            self.names.push(key.to_owned());
            self.names.len() - 1
        })
    }

    fn fill(
        &mut self,
        members: &[(JsonText<'_>, &RawValue)],
        record: &mut Record,
    ) -> anyhow::Result<()> {
        let line = record.line;
        for (likely, (JsonText(key), value)) in members.iter().enumerate() {
            let position = self.find(key, likely);
            if position >= KEYS_MAX {
                bail!("line {line}: the objects have more than {KEYS_MAX} different keys");
            }
            let (text, form) = match value.get().as_bytes().first() {
                Some(b'n') => (Cow::Borrowed(""), FieldForm::Null),
                Some(b'[' | b'{') => (value.get().into(), FieldForm::Nested),
                Some(b'"') => {
                    let text = serde_json::from_str::<JsonText<'_>>(value.get());
                    let word = NON_FINITE.iter().find(|(_, quoted, _)| *quoted == value.get());
                    let form = word.map_or(FieldForm::JsonString, |(.., form)| *form);
                    (text.map_err(|error| invalid_json(line, &error))?.0, form)
                }
                _ => (value.get().into(), FieldForm::Typed),
            };
            record.spans.resize(self.names.len(), (0..0, FieldForm::Null));
            let span = record.spans.get_mut(position).expect("each key has a field");
            if span.1 != FieldForm::Null {
                bail!("line {line}: the key {} occurs twice", excerpt(key));
            }
            *span = (record.text.len()..record.text.len() + text.len(), form);
            record.text.push_str(&text);
        }
        Ok(())
    }
}

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
struct JsonText<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of an object in their order.
struct JsonMembers<'a>(Vec<(JsonText<'a>, &'a RawValue)>);

impl<'a> Deserialize<'a> for JsonMembers<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for JsonMembers<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
