//! Writes JSON in the canonical form of `jsonb`.

use std::borrow::Cow;

use super::{
    compare_keys,
    escape::{decode, write_string},
    lexer::JsonToken,
    parser::JsonSink,
};
use crate::{Error, pg_types::numeric::Numeric};

/// Length from which a number may have more digits than a numeric holds.
const LONG_NUMBER: usize = 1000;
const SEPARATOR: &str = ", ";

/// Sink that writes the canonical text.
#[derive(Debug)]
pub(super) struct CanonicalWriter<'a> {
    out: String,
    /// Members of all open objects.
    members: Vec<Member<'a>>,
    /// Number of members before those of each open object.
    objects: Vec<usize>,
}

/// A member of an object that is not closed yet.
#[derive(Debug)]
struct Member<'a> {
    key: Cow<'a, str>,
    /// Position of its text.
    start: usize,
}

impl CanonicalWriter<'_> {
    pub(super) fn with_capacity(length: usize) -> Self {
        Self { out: String::with_capacity(length), members: Vec::new(), objects: Vec::new() }
    }

    pub(super) fn finish(self) -> String {
        self.out
    }

    /// Sorts the members of the last object, whose first one is given, and removes those that a later one replaces.
    fn sort_members(&mut self, first: usize) {
        let members = self.members.split_off(first);
        let sorted = members.is_sorted_by(|a, b| compare_keys(&a.key, &b.key).is_lt());
        let Some(start) = members.first().map(|member| member.start).filter(|_| !sorted) else {
            return;
        };
        let text = self.out.split_off(start);
        let ends = members.iter().skip(1).map(|next| next.start - SEPARATOR.len());
        let ends = ends.chain([start + text.len()]);
        let mut parts: Vec<(&str, &str)> = members
            .iter()
            .zip(ends)
            .map(|(member, end)| {
                let part = text.get(member.start - start..end - start);
                (member.key.as_ref(), part.expect("members lie between their positions"))
            })
            .collect();
        // The sort is stable, so that the last of equal keys comes first in the reversed order.
        parts.reverse();
        parts.sort_by(|(a, _), (b, _)| compare_keys(a, b));
        parts.dedup_by(|(a, _), (b, _)| a == b);
        for (at, (_, part)) in parts.into_iter().enumerate() {
            if at > 0 {
                self.out.push_str(SEPARATOR);
            }
            self.out.push_str(part);
        }
    }
}

impl<'a> JsonSink<'a> for CanonicalWriter<'a> {
    const DECODES: bool = true;

    fn scalar(&mut self, token: JsonToken, raw: &'a str) -> Result<(), Error> {
        match token {
            JsonToken::Number => write_number(raw, &mut self.out)?,
            JsonToken::String => write_raw_string(raw, &mut self.out),
            _ => self.out.push_str(raw),
        }
        Ok(())
    }

    fn open_object(&mut self) {
        self.out.push('{');
        self.objects.push(self.members.len());
    }

    fn key(&mut self, raw: &'a str) {
        if self.objects.last().is_some_and(|first| self.members.len() > *first) {
            self.out.push_str(SEPARATOR);
        }
        let key = decode(unquoted(raw)).expect("the lexer has checked the escapes");
        self.members.push(Member { key, start: self.out.len() });
        write_raw_string(raw, &mut self.out);
        self.out.push_str(": ");
    }

    fn close_object(&mut self) {
        let first = self.objects.pop().expect("an object closes after it opened");
        self.sort_members(first);
        self.out.push('}');
    }

    fn open_array(&mut self) {
        self.out.push('[');
    }

    fn next_element(&mut self) {
        self.out.push_str(SEPARATOR);
    }

    fn close_array(&mut self) {
        self.out.push(']');
    }
}

/// Returns a string without its quotes.
pub(super) fn unquoted(raw: &str) -> &str {
    raw.strip_prefix('"').and_then(|raw| raw.strip_suffix('"')).unwrap_or(raw)
}

fn write_raw_string(raw: &str, out: &mut String) {
    match memchr::memchr(b'\\', raw.as_bytes()) {
        None => out.push_str(raw),
        Some(_) => {
            let text = decode(unquoted(raw)).expect("the lexer has checked the escapes");
            write_string(&text, out);
        }
    }
}

/// Writes a number as a numeric.
fn write_number(raw: &str, out: &mut String) -> Result<(), Error> {
    if raw.len() >= LONG_NUMBER || raw.contains(['e', 'E']) {
        out.push_str(&Numeric::parse(raw)?.to_string());
        return Ok(());
    }
    // There is no negative zero.
    let zero = raw.starts_with('-') && !raw.contains(|c: char| ('1'..='9').contains(&c));
    out.push_str(if zero { raw.trim_start_matches('-') } else { raw });
    Ok(())
}
