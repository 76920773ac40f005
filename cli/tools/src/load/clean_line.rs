//! Passes on a line of CSV whose values need no rewriting, in one pass and eight bytes at a time.
//!
//! The result must equal that of the general path byte for byte: the end of a read decides which path a line takes, and a resumed
//! load compares hashes.

use super::values::{ValueKind, ValueReader};

/// Bytes for which a value goes to the server in quotes.
pub(super) const QUOTED_BYTES: [u8; 5] = *b",\"\n\r\\";
const HIGH_BITS: u64 = repeated(0x80);

/// Appends the first line of `text` as a row, and returns its length without the line end. After `None`, `out` may have a part of it.
#[inline]
pub(super) fn copy_clean_line<'a>(
    text: &[u8],
    mut readers: impl ExactSizeIterator<Item = &'a ValueReader>,
    out: &mut Vec<u8>,
) -> Option<usize> {
    let width = readers.len();
    let mut copied = 0;
    let mut at = 0;
    while let Some(reader) = readers.next() {
        let rest = text.get(at..)?;
        if let Some(points_max) = reader.plain_points_max() {
            at += number_length(rest, points_max)?;
        } else if let Some(quoted) = rest.strip_prefix(b"\"") {
            let value = plain_value(quoted, reader)?;
            let is_usual = matches!(reader.kind, ValueKind::Text | ValueKind::Time);
            if !is_usual || value.is_empty() || quoted.get(value.len()) != Some(&b'"') {
                return None;
            }
            out.extend_from_slice(text.get(copied..at)?);
            out.extend_from_slice(value);
            at += value.len() + 2;
            copied = at;
        } else {
            at += plain_value(rest, reader)?.len();
        }
        match (text.get(at)?, readers.len()) {
            (b',', 1..) => at += 1,
            (b'\n' | b'\r', 0) => {}
            _ => return None,
        }
    }
    out.extend_from_slice(text.get(copied..at)?);
    out.push(b'\n');
    // A line of delimiters alone is no row.
    (at >= width).then_some(at)
}

/// Returns the length of the digits, minus signs, points and slashes at the start. The server refuses a slash.
#[inline]
fn number_length(text: &[u8], points_max: usize) -> Option<usize> {
    let mut points = 0;
    for (position, word) in text.as_chunks::<8>().0.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let low = word & !HIGH_BITS;
        let from_minus = low + repeated(0x80 - b'-');
        let above_nine = low + repeated(0x7f - b'9');
        let others = (word | !from_minus | above_nine) & HIGH_BITS;
        let found = equal_bytes(word, b'.') & others.wrapping_sub(1) & !others;
        points += usize::from(found != 0) + usize::from(found & found.wrapping_sub(1) != 0);
        if others != 0 {
            return (points <= points_max).then_some(position * 8 + first_marked(others));
        }
    }
    None
}

/// Returns the bytes before the first one that would need quotes, if their column takes them as they are.
#[inline(always)]
fn plain_value<'a>(text: &'a [u8], reader: &ValueReader) -> Option<&'a [u8]> {
    let length = text.as_chunks::<8>().0.iter().enumerate().find_map(|(position, word)| {
        let word = u64::from_le_bytes(*word);
        // A borrow may mark further bytes, but none before the first.
        let mark = |byte| (word ^ repeated(byte)).wrapping_sub(repeated(1));
        let marks =
            QUOTED_BYTES.iter().fold(0, |marks, byte| marks | mark(*byte)) & !word & HIGH_BITS;
        (marks != 0).then(|| position * 8 + first_marked(marks))
    })?;
    let value = text.get(..length)?;
    let is_plain = value.is_empty()
        || (reader.keeps_all() && value.is_ascii())
        || reader.is_plain(str::from_utf8(value).ok()?);
    is_plain.then_some(value)
}

/// Returns the high bit of each byte of a word that has a value.
#[inline]
pub(super) const fn equal_bytes(word: u64, value: u8) -> u64 {
    let differences = word ^ repeated(value);
    !(((differences & !HIGH_BITS) + !HIGH_BITS) | differences) & HIGH_BITS
}

#[inline]
const fn first_marked(marks: u64) -> usize {
    marks.trailing_zeros() as usize / 8
}

#[inline]
const fn repeated(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}
