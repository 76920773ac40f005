//! Converts a text for `standard_conforming_strings = off` to one that has the same meaning with either value.

use crate::parser::split::{quoted, token_end};

/// Writes `E` before each ordinary literal with a backslash; `None` if the text has no such literal.
#[must_use]
pub fn mark_escapes(sql: &str) -> Option<String> {
    let bytes = sql.as_bytes();
    let mut marked = String::new();
    let mut copied = 0;
    let mut last = 0..0;
    while let Some(byte) = bytes.get(last.end) {
        let start = last.end;
        if *byte != b'\'' {
            last = start..token_end(bytes, start);
            continue;
        }
        let follows_unicode = matches!(bytes.split_at(start).0, [.., b'u' | b'U', b'&']);
        let mark = match bytes.get(last) {
            _ if follows_unicode => "",
            Some([b'e' | b'E' | b'b' | b'B' | b'x' | b'X']) => "",
            Some([b'n' | b'N']) => "CHAR E",
            Some(b" " | b"(") => "E",
            _ => " E",
        };
        last = start..literal_end(bytes, start, !follows_unicode);
        if !mark.is_empty() && bytes.get(last.clone())?.contains(&b'\\') {
            marked.extend([sql.get(copied..start)?, mark]);
            copied = start;
        }
    }
    (!marked.is_empty()).then(|| marked + sql.split_at(copied).1)
}

/// Returns the end of a literal, with the parts that continue it on further lines.
fn literal_end(bytes: &[u8], mut start: usize, has_escapes: bool) -> usize {
    loop {
        let end = quoted(bytes, start, b'\'', has_escapes);
        let rest = bytes.split_at(end).1.trim_ascii_start();
        if !rest.starts_with(b"'") {
            return end;
        }
        start = bytes.len() - rest.len();
    }
}
