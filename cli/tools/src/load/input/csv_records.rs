//! Splits CSV text into records.
//!
//! The `csv` crate cannot do this: it does not tell `""` from an empty field, and reads on after a quote that is not closed.

use anyhow::bail;
use memchr::{memchr, memchr2, memchr3};

use super::{
    encoding::as_text,
    record::{FieldForm, Record, RecordReader},
    source::ByteReader,
    text_window::TextWindow,
};
use crate::load::clean_line::equal_bytes;

/// The punctuation of a CSV file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CsvDialect {
    /// An ASCII character.
    pub(crate) delimiter: u8,
    /// True if a blank after a delimiter belongs to it.
    pub(crate) is_padded: bool,
    /// False if quotes are ordinary characters.
    pub(crate) has_quotes: bool,
}

/// Reader of CSV. It skips empty lines and those that have only delimiters.
pub(crate) struct CsvRecords {
    window: TextWindow,
    dialect: CsvDialect,
    first_line: u64,
}

impl CsvRecords {
    /// Reads the records from `first_line` on.
    pub(crate) fn new(text: ByteReader, dialect: CsvDialect, first_line: u64) -> Self {
        Self { window: TextWindow::new(text), dialect, first_line }
    }

    /// Leaves out the line at which an error has occurred.
    pub(crate) fn skip_line(&mut self) {
        self.first_line = self.window.line + 1;
    }

    /// Leaves out the lines before this one.
    pub(crate) fn skip_to(&mut self, line: u64) {
        self.first_line = line;
    }

    /// Reads the record at the start of the window; returns false if the window must grow first.
    #[inline]
    fn parse(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        record.start(self.window.line);
        let unread = self.window.unread();
        let stop = memchr3(b'\n', b'\r', b'"', unread);
        let Some(stop) = stop.or(self.window.is_last.then_some(unread.len())) else {
            return Ok(false);
        };
        let (line, rest) = unread.split_at(stop);
        if rest.first() == Some(&b'"') || self.dialect.is_padded {
            let Some(length) = self.parse_fields(record)? else { return Ok(false) };
            match memchr2(b'\n', b'\r', record.text.as_bytes()) {
                Some(_) => self.window.advance(length),
                None => self.window.advance_in_line(length),
            }
            return Ok(true);
        }
        record.text.push_str(as_text(line, record.line)?);
        split_line(line, self.dialect.delimiter, record);
        self.window.advance_in_line(stop);
        Ok(true)
    }

    /// Reads a record field by field, and returns its length.
    fn parse_fields(&self, record: &mut Record) -> anyhow::Result<Option<usize>> {
        let CsvDialect { delimiter, is_padded, has_quotes } = self.dialect;
        let mut rest = self.window.unread();
        loop {
            let start = record.text.len();
            let quoted = rest.strip_prefix(b"\"").filter(|_| has_quotes);
            if let Some(quoted) = quoted {
                let Some(after) = self.unquote(quoted, record)? else { return Ok(None) };
                rest = after;
            }
            let end = rest.iter().position(|byte| [delimiter, b'\n', b'\r'].contains(byte));
            let Some(end) = end.or(self.window.is_last.then_some(rest.len())) else {
                return Ok(None);
            };
            let (bare, after) = rest.split_at(end);
            if quoted.is_none() {
                record.text.push_str(as_text(bare, record.line)?);
                record.end_field(start, bare_form(end));
            } else if bare.trim_ascii().is_empty() {
                record.end_field(start, FieldForm::Quoted);
            } else {
                bail!(
                    "line {}, column {}: text follows the closing quote; double a quote within \
                     quotes, or pass --no-quotes",
                    record.line,
                    record.width() + 1
                );
            }
            let Some(next) = after.strip_prefix(&[delimiter]) else {
                return Ok(Some(self.window.unread().len() - after.len()));
            };
            rest = next.strip_prefix(b" ").filter(|_| is_padded).unwrap_or(next);
        }
    }

    /// Appends the text up to the closing quote, and returns what follows that.
    fn unquote<'a>(
        &self,
        mut rest: &'a [u8],
        record: &mut Record,
    ) -> anyhow::Result<Option<&'a [u8]>> {
        while let Some(quote) = memchr(b'"', rest) {
            let (text, after) = rest.split_at(quote);
            record.text.push_str(as_text(text, record.line)?);
            let Some(more) = after.strip_prefix(b"\"\"") else { return Ok(after.get(1..)) };
            record.text.push('"');
            rest = more;
        }
        if self.window.is_last {
            bail!("line {}, column {}: the quote is not closed", record.line, record.width() + 1);
        }
        Ok(None)
    }
}

impl RecordReader for CsvRecords {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        while self.window.skip_line_ends()?.is_some() {
            if self.window.line < self.first_line {
                let unread = self.window.unread();
                self.window.advance(memchr2(b'\n', b'\r', unread).unwrap_or(unread.len()));
            } else if !self.parse(record)? {
                self.window.extend()?;
            } else if record.spans.iter().any(|(_, form)| *form != FieldForm::Null) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn names(&self) -> &[String] {
        &[]
    }

    fn standard_csv(&mut self) -> Option<&mut TextWindow> {
        let is_standard = matches!(
            self.dialect,
            CsvDialect { delimiter: b',', is_padded: false, has_quotes: true }
        );
        is_standard.then_some(&mut self.window)
    }
}

/// Finds the fields of a line without quotes, eight bytes at a time: most fields are too short for a call of `memchr`.
#[inline]
fn split_line(line: &[u8], delimiter: u8, record: &mut Record) {
    let mut start = 0;
    let mut end_field = |end: usize| {
        record.spans.push((start..end, bare_form(end - start)));
        start = end + 1;
    };
    let (words, tail) = line.as_chunks::<8>();
    for (position, word) in words.iter().enumerate() {
        let mut matches = equal_bytes(u64::from_le_bytes(*word), delimiter);
        while matches != 0 {
            end_field(position * 8 + matches.trailing_zeros() as usize / 8);
            matches &= matches - 1;
        }
    }
    for (position, _) in tail.iter().enumerate().filter(|(_, byte)| **byte == delimiter) {
        end_field(words.len() * 8 + position);
    }
    end_field(line.len());
}

const fn bare_form(length: usize) -> FieldForm {
    if length == 0 { FieldForm::Null } else { FieldForm::Bare }
}
