//! A record of any format, with its values as text.

use std::ops::Range;

use super::text_window::TextWindow;

/// Reader of one format.
pub(crate) trait RecordReader {
    /// Replaces `record` by the next one; returns false at the end.
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool>;

    /// Returns the names of the fields so far, if the format has them in its records. Later names are appended.
    fn names(&self) -> &[String];

    /// Returns the unread text, if it has the punctuation of `COPY … (FORMAT csv)`.
    fn standard_csv(&mut self) -> Option<&mut TextWindow> {
        None
    }
}

/// The way in which a format has marked a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldForm {
    /// No value.
    Null,
    /// CSV without quotes.
    Bare,
    /// CSV in quotes, or a string of Parquet.
    Quoted,
    /// The content of a JSON string.
    JsonString,
    /// A JSON array or object.
    Nested,
    /// A number, time or boolean of a format with types, which needs no guess about its spelling.
    Typed,
    /// `NaN` in JSON, which Python also writes for a missing text or time.
    NotANumber,
    /// Bytes in PostgreSQL's hexadecimal form.
    Binary,
}

/// A value of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<'a> {
    pub(crate) text: &'a str,
    pub(crate) form: FieldForm,
}

/// One row of the input.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    /// Line of the file in which it starts, from 1; in Parquet, the number of the row.
    pub(crate) line: u64,
    /// The values, possibly with other text between them.
    pub(crate) text: String,
    pub(super) spans: Vec<(Range<usize>, FieldForm)>,
}

impl Record {
    pub(super) fn start(&mut self, line: u64) {
        self.line = line;
        self.text.clear();
        self.spans.clear();
    }

    /// Makes the text from `start` on the next field.
    pub(super) fn end_field(&mut self, start: usize, form: FieldForm) {
        self.spans.push((start..self.text.len(), form));
    }

    /// Returns the line of a CSV file in which the record ends.
    pub(crate) fn last_line(&self) -> u64 {
        self.line + self.text.matches('\n').count() as u64
    }

    /// Gives a field another text, if the record has that field.
    pub(crate) fn replace_field(&mut self, position: usize, text: &str) {
        if let Some(span) = self.spans.get_mut(position) {
            *span = (self.text.len()..self.text.len() + text.len(), FieldForm::Bare);
            self.text.push_str(text);
        }
    }

    /// Returns the number of fields.
    pub(crate) fn width(&self) -> usize {
        self.spans.len()
    }

    /// Returns a field; one beyond the last is NULL.
    #[inline]
    pub(crate) fn field(&self, position: usize) -> Field<'_> {
        match self.spans.get(position) {
            Some((span, form)) => Field { text: &self.text[span.clone()], form: *form },
            None => Field { text: "", form: FieldForm::Null },
        }
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        (0..self.width()).map(|position| self.field(position))
    }

    /// Returns the number of fields up to the last one that is not blank.
    pub(crate) fn filled_width(&self) -> usize {
        let last = (0..self.width()).rfind(|at| !self.field(*at).text.trim().is_empty());
        last.map_or(0, |last| last + 1)
    }
}

/// Returns the start of a value in quotes, for a message.
pub(crate) fn excerpt(text: &str) -> String {
    let start: String = text.chars().take(60).collect();
    let rest = if start.len() < text.len() { "…" } else { "" };
    format!("\"{}{rest}\"", hypertide_client::output::escape_to_one_line(&start))
}
