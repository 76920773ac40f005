//! Strings of JSON text.

use std::{borrow::Cow, fmt::Write as _};

/// Appends a string with its quotes, escaped as PostgreSQL does it.
pub fn write_string(text: &str, out: &mut String) {
    out.push('"');
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c < ' ' || c == '"' || c == '\\') {
        let (plain, special) = rest.split_at(at);
        out.push_str(plain);
        let (special, after) = special.split_at(1);
        match special {
            "\"" => out.push_str("\\\""),
            "\\" => out.push_str("\\\\"),
            "\n" => out.push_str("\\n"),
            "\t" => out.push_str("\\t"),
            "\r" => out.push_str("\\r"),
            "\u{8}" => out.push_str("\\b"),
            "\u{c}" => out.push_str("\\f"),
            other => {
                let code = other.bytes().next().unwrap_or_default();
                // Writing to a string cannot fail.
                let _ = write!(out, "\\u{code:04x}");
            }
        }
        rest = after;
    }
    out.push_str(rest);
    out.push('"');
}

/// Returns the characters of a string that is given without its quotes; `None` if an escape stands for no character that
/// PostgreSQL's text can hold.
pub(super) fn decode(raw: &str) -> Option<Cow<'_, str>> {
    let Some(first) = memchr::memchr(b'\\', raw.as_bytes()) else { return Some(raw.into()) };
    let (plain, mut rest) = raw.split_at(first);
    let mut text = String::with_capacity(raw.len());
    text.push_str(plain);
    while let Some(at) = memchr::memchr(b'\\', rest.as_bytes()) {
        let (plain, escaped) = rest.split_at(at);
        text.push_str(plain);
        let (character, after) = decode_escape(escaped)?;
        text.push(character);
        rest = after;
    }
    text.push_str(rest);
    Some(text.into())
}

/// Splits an escape sequence from the text that starts with it.
fn decode_escape(text: &str) -> Option<(char, &str)> {
    let character = match text.get(1..2)? {
        "u" => {
            let high = hex(text, 2)?;
            // A low surrogate follows in an escape of its own.
            let (code, length) = match high {
                0xd800..0xdc00 => {
                    let low = hex(text.strip_prefix(text.get(..6)?)?.strip_prefix("\\u")?, 0)?;
                    let low = low.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
                    (0x10000 + ((high - 0xd800) << 10) + low, 12)
                }
                code => (code, 6),
            };
            let character = char::from_u32(code).filter(|c| *c != '\0')?;
            return Some((character, text.get(length..)?));
        }
        "b" => '\u{8}',
        "f" => '\u{c}',
        "n" => '\n',
        "r" => '\r',
        "t" => '\t',
        other => other.chars().next()?,
    };
    Some((character, text.get(2..)?))
}

fn hex(text: &str, at: usize) -> Option<u32> {
    u32::from_str_radix(text.get(at..at + 4)?, 16).ok()
}
