//! Splits the text of a date, time or interval into fields.

/// Maximum number of fields in a text.
const FIELDS_MAX: usize = 25;

/// Kind of a field, as far as its characters tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::pg_types) enum FieldKind {
    /// Digits, perhaps with a decimal point.
    Number,
    /// Digits or words with `-`, `/` or `.` between them. May also be the name of a time zone.
    Date,
    /// Digits and colons, perhaps with a decimal point.
    Time,
    /// Letters.
    Word,
    /// A sign and digits, perhaps with colons, points and dashes.
    SignedNumber,
    /// A sign and letters.
    SignedWord,
}

/// A field of a text in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::pg_types) struct Field<'a> {
    /// Kind.
    pub(in crate::pg_types) kind: FieldKind,
    /// True after a minus sign.
    pub(in crate::pg_types) negative: bool,
    /// Characters without a leading sign.
    pub(in crate::pg_types) text: &'a str,
}

/// Reads a text from its start.
struct Scanner<'a> {
    rest: &'a str,
}

impl<'a> Scanner<'a> {
    fn next(&self) -> Option<u8> {
        self.rest.as_bytes().first().copied()
    }

    fn next_is(&self, test: impl Fn(u8) -> bool) -> bool {
        self.next().is_some_and(test)
    }

    fn skip(&mut self, test: impl Fn(u8) -> bool) {
        let end = self.rest.bytes().position(|byte| !test(byte)).unwrap_or(self.rest.len());
        self.rest = self.rest.split_at(end).1;
    }

    /// Skips one ASCII character.
    fn skip_one(&mut self) {
        self.rest = self.rest.get(1..).unwrap_or_default();
    }

    /// Returns the characters between an earlier state and now.
    fn since(&self, start: &'a str) -> &'a str {
        start.split_at(start.len() - self.rest.len()).0
    }
}

pub(super) const fn is_digit(byte: u8) -> bool {
    byte.is_ascii_digit()
}

const fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphabetic()
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Splits a text in lower case into its fields; `None` if it cannot be a date, time or interval. `is_word` tells words
/// that are no start of a zone's name.
pub(in crate::pg_types) fn split_fields(
    text: &str,
    is_word: fn(&str) -> bool,
) -> Option<Vec<Field<'_>>> {
    let mut scanner = Scanner { rest: text };
    let mut fields = Vec::with_capacity(4);
    loop {
        scanner.skip(is_space);
        let Some(first) = scanner.next() else { return Some(fields) };
        let start = scanner.rest;
        let (kind, negative, start) = match first {
            b'0'..=b'9' => (skip_number(&mut scanner), false, start),
            b'.' => {
                scanner.skip_one();
                scanner.skip(is_digit);
                (FieldKind::Number, false, start)
            }
            b'a'..=b'z' => (skip_word(&mut scanner, is_word), false, start),
            b'+' | b'-' => {
                scanner.skip_one();
                scanner.skip(is_space);
                let start = scanner.rest;
                (skip_signed(&mut scanner)?, first == b'-', start)
            }
            _ if first.is_ascii_punctuation() => {
                scanner.skip_one();
                continue;
            }
            _ => return None,
        };
        if fields.len() == FIELDS_MAX {
            return None;
        }
        fields.push(Field { kind, negative, text: scanner.since(start) });
    }
}

/// Skips a field that begins with a digit.
fn skip_number(scanner: &mut Scanner<'_>) -> FieldKind {
    scanner.skip(is_digit);
    let Some(delimiter @ (b':' | b'-' | b'/' | b'.')) = scanner.next() else {
        return FieldKind::Number;
    };
    scanner.skip_one();
    if delimiter == b':' {
        scanner.skip(|byte| is_digit(byte) || matches!(byte, b':' | b'.'));
        return FieldKind::Time;
    }
    if !scanner.next_is(is_digit) {
        // A month by its name may follow.
        scanner.skip(|byte| is_digit(byte) || is_letter(byte) || byte == delimiter);
        return FieldKind::Date;
    }
    scanner.skip(is_digit);
    // A date has the same delimiter twice.
    if scanner.next() == Some(delimiter) {
        scanner.skip(|byte| is_digit(byte) || byte == delimiter);
        return FieldKind::Date;
    }
    if delimiter == b'.' { FieldKind::Number } else { FieldKind::Date }
}

/// Skips a field that begins with a letter.
fn skip_word(scanner: &mut Scanner<'_>, is_word: fn(&str) -> bool) -> FieldKind {
    let start = scanner.rest;
    scanner.skip(is_letter);
    let continues = match scanner.next() {
        Some(b'-' | b'/' | b'.') => true,
        Some(b'+' | b'0'..=b'9') => !is_word(scanner.since(start)),
        _ => false,
    };
    if !continues {
        return FieldKind::Word;
    }
    scanner.skip(|byte| {
        is_digit(byte) || is_letter(byte) || matches!(byte, b'+' | b'-' | b'/' | b'_' | b'.' | b':')
    });
    FieldKind::Date
}

/// Skips a field after its sign; `None` if there is none.
fn skip_signed(scanner: &mut Scanner<'_>) -> Option<FieldKind> {
    if scanner.next_is(is_digit) {
        scanner.skip(|byte| is_digit(byte) || matches!(byte, b':' | b'.' | b'-'));
        return Some(FieldKind::SignedNumber);
    }
    if scanner.next_is(is_letter) {
        scanner.skip(is_letter);
        return Some(FieldKind::SignedWord);
    }
    None
}
