//! Parses the data of COPY FROM, in text or CSV format, into columns of values. Pure: no I/O.
//!
//! The client's messages may end anywhere, even within a row. They are collected into blocks of 1 MiB. The complete
//! rows of a block are parsed into column builders; an incomplete last row waits for the next block.
//!
//! Fast path: most rows contain neither quotes nor backslashes, and most blocks are valid UTF-8. This is checked once
//! for each block and once for each row, and such rows are simply split at their delimiters.

use std::{borrow::Cow, collections::HashSet, ops::Range, str};

use arrow::array::ArrayRef;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::ValueBuilder,
    parser::copy::{Format, Header},
    pg_types::{
        binary, catalog::enums::EnumDefinition, encoding::TextEncoding, text_output::TextStyle,
    },
};
use memchr::{memchr, memchr_iter, memchr2, memchr3};

/// Bytes to collect before they are parsed.
const BLOCK_BYTES: usize = 1 << 20;
/// Maximum size of a row, in bytes.
const ROW_BYTES_MAX: usize = 256 << 20;
/// Maximum number of characters of a value or row that an error quotes.
const SHOWN_CHARS_MAX: usize = 100;

/// A column that is present in the data.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    /// The column of the table.
    pub(crate) column: Column,
    /// The column's default as text, which replaces the DEFAULT marker; `None` for NULL.
    pub(crate) default: Option<String>,
    /// The enum of the column, and the texts of its labels. They are checked while the line is known.
    pub(crate) labels: Option<(EnumDefinition, HashSet<String>)>,
}

impl Field {
    fn append(&self, builder: &mut ValueBuilder, text: &str) -> Result<(), hypertide_sql::Error> {
        match &self.labels {
            Some((own, labels)) if !labels.contains(text) => Err(own.invalid_label(text)),
            Some(_) | None => builder.append_text(text),
        }
    }
}

/// Parser for rows in text or CSV format.
#[derive(Debug)]
pub(crate) struct Rows {
    table: String,
    format: Format,
    fields: Vec<Field>,
    force_not_null: Vec<bool>,
    force_null: Vec<bool>,
    builders: Vec<ValueBuilder>,
    encoding: TextEncoding,
    /// Data in UTF-8 that is not parsed yet.
    pending: Vec<u8>,
    /// Error of the byte after `pending`. Parsing the rows before it tells its line.
    undecodable: Option<Error>,
    /// Size that `pending` must reach before it is parsed.
    wanted: usize,
    line: u64,
    rows: usize,
    /// True if lines end in CR, false if they end in LF or CRLF; `None` until the first line end has decided it.
    lines_end_in_cr: Option<bool>,
    /// Length of the first line end, in bytes.
    line_end_bytes: Option<usize>,
    /// The first line that ends in LF among lines with CRLF, or the reverse.
    first_mixed_line: Option<u64>,
    header_seen: bool,
    ended: bool,
}

/// One value of a row.
struct Found<'a> {
    /// Bytes as they stand in the data, to compare with the markers for NULL and DEFAULT.
    raw: &'a [u8],
    /// Bytes without quotes and escapes.
    value: Cow<'a, [u8]>,
    quoted: bool,
}

/// A row cut from the data, not yet split into values.
#[derive(Clone, Copy)]
struct Cut<'a> {
    /// The row without its line ending.
    row: &'a [u8],
    /// Offset of the next row.
    next: usize,
    /// True if the row contains neither quotes nor backslashes.
    plain: bool,
}

impl Rows {
    /// Creates a parser for these columns, in the order of the data.
    pub(crate) fn new(
        table: &str,
        format: Format,
        fields: Vec<Field>,
        style: TextStyle,
        client_encoding: TextEncoding,
    ) -> Result<Self, Error> {
        let flags = |names: &[String]| -> Result<Vec<bool>, Error> {
            let known = |name: &String| {
                name == "*" || fields.iter().any(|field| field.column.name == *name)
            };
            if let Some(unknown) = names.iter().find(|name| !known(name)) {
                return Err(Error::of(
                    "42P10",
                    format_args!("column \"{unknown}\" is not referenced by COPY"),
                ));
            }
            let named =
                |field: &Field| names.iter().any(|name| name == "*" || *name == field.column.name);
            Ok(fields.iter().map(named).collect())
        };
        Ok(Self {
            table: table.to_owned(),
            force_not_null: flags(&format.force_not_null)?,
            force_null: flags(&format.force_null)?,
            builders: fields
                .iter()
                .map(|field| ValueBuilder::new(field.column.column_type, style))
                .collect(),
            header_seen: format.header == Header::None,
            encoding: format.encoding.unwrap_or(client_encoding),
            undecodable: None,
            format,
            fields,
            pending: Vec::new(),
            wanted: BLOCK_BYTES,
            line: 0,
            lines_end_in_cr: None,
            line_end_bytes: None,
            first_mixed_line: None,
            rows: 0,
            ended: false,
        })
    }

    /// Adds received data; returns true if there is enough to call [`Rows::read`].
    pub(crate) fn push(&mut self, piece: &[u8]) -> bool {
        if !self.ended && self.undecodable.is_none() {
            self.undecodable =
                self.encoding.decode_piece(piece, &mut self.pending).err().map(Error::from);
        }
        self.pending.len() >= self.wanted || self.undecodable.is_some()
    }

    /// Parses all complete rows. With `end`, the last row needs no line ending.
    pub(crate) fn read(&mut self, end: bool) -> Result<(), Error> {
        let Some(mut error) = self.undecodable.take() else { return self.read_block(end) };
        // A stand-in for the byte lets a CR before it end its line.
        self.pending.push(b'?');
        self.read_block(false)?;
        error.context = Some(format!("COPY {}, line {}", self.table, self.line + 1));
        if self.ended { Ok(()) } else { Err(error) }
    }

    fn read_block(&mut self, end: bool) -> Result<(), Error> {
        let block = std::mem::take(&mut self.pending);
        // A delimiter byte that is not ASCII could split a UTF-8 character, so the fast path does not apply.
        let cuts = self.format.delimiter.is_ascii() && !self.fields.is_empty();
        let valid = if cuts { valid_text(&block) } else { "" };
        let mut at = 0;
        while at < block.len() && !self.ended {
            let rest = block.get(at..).unwrap_or_default();
            let cut = match self.format.csv {
                true => self.csv_row(rest, end)?,
                false => self.text_row(rest, end)?,
            };
            let Some(Cut { row, next, plain }) = cut else { break };
            self.line += 1;
            match valid.get(at..at + row.len()).filter(|_| plain && self.header_seen) {
                Some(row) => self.plain_row(row)?,
                None => self.row(row)?,
            }
            if self.format.csv && !plain {
                let line_end = if self.lines_end_in_cr == Some(true) { b'\r' } else { b'\n' };
                self.line += memchr_iter(line_end, row).count() as u64;
            }
            at += next;
        }
        if !self.ended {
            self.pending = block.get(at..).unwrap_or_default().to_vec();
        }
        if self.pending.len() > ROW_BYTES_MAX {
            return Err(self.at_line(
                Error::of("54000", format_args!("row is longer than {ROW_BYTES_MAX} bytes")),
                b"",
            ));
        }
        // A row longer than a block must not be scanned again for every message that belongs to it.
        self.wanted = BLOCK_BYTES.max(2 * self.pending.len());
        Ok(())
    }

    /// Number of rows parsed since the last [`Rows::take`].
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Returns a warning if the data mixes LF and CRLF, which PostgreSQL refuses.
    pub(crate) fn line_end_warning(&self) -> Option<String> {
        let line = self.first_mixed_line?;
        Some(format!("the data of COPY mixes LF and CRLF from line {line} on; both end a line"))
    }

    /// Returns the rows parsed so far, as columns in the order of the data.
    pub(crate) fn take(&mut self) -> Vec<ArrayRef> {
        self.rows = 0;
        self.builders.iter_mut().map(ValueBuilder::finish).collect()
    }

    /// Cuts the first row of the text format; `None` if it is incomplete.
    fn text_row<'a>(&mut self, rest: &'a [u8], end: bool) -> Result<Option<Cut<'a>>, Error> {
        let is_plain = |row| memchr(b'\\', row).is_none();
        for at in memchr::memchr2_iter(b'\n', b'\r', rest) {
            let (row, _) = rest.split_at(at);
            // A line end after a backslash belongs to the value.
            if row.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 0 {
                return self.cut_line(rest, at, is_plain(row), end);
            }
        }
        Ok(end.then(|| Cut { row: rest, next: rest.len(), plain: is_plain(rest) }))
    }

    /// Cuts a row before the CR or LF at `at`; `None` if the next byte must be seen first.
    fn cut_line<'a>(
        &mut self,
        rest: &'a [u8],
        at: usize,
        plain: bool,
        end: bool,
    ) -> Result<Option<Cut<'a>>, Error> {
        let (row, tail) = rest.split_at(at);
        let (is_cr, length) = match tail {
            [b'\r'] => return Ok(end.then_some(Cut { row, next: at + 1, plain })),
            [b'\r', b'\n', ..] => (false, 2),
            [b'\r', ..] => (true, 1),
            _ => (false, 1),
        };
        if *self.lines_end_in_cr.get_or_insert(is_cr) == is_cr {
            if *self.line_end_bytes.get_or_insert(length) != length {
                self.first_mixed_line.get_or_insert(self.line + 1);
            }
            return Ok(Some(Cut { row, next: at + length, plain }));
        }
        let (name, escape) =
            if is_cr { ("carriage return", "\"\\r\"") } else { ("newline", "\"\\n\"") };
        let (kind, remedy) =
            if self.format.csv { ("unquoted", "quoted CSV field") } else { ("literal", escape) };
        let error = Error::of("22P04", format_args!("{kind} {name} found in data"));
        self.line += 1;
        Err(self.at_line(error.with_hint(format_args!("Use {remedy} to represent {name}.")), row))
    }

    /// Cuts the first row of CSV; `None` if it is incomplete.
    fn csv_row<'a>(&mut self, rest: &'a [u8], end: bool) -> Result<Option<Cut<'a>>, Error> {
        let quote = self.format.quote;
        let (mut at, mut within, mut plain) = (0, false, true);
        loop {
            let tail = rest.get(at..).unwrap_or_default();
            let found = match within {
                true => memchr2(quote, self.format.escape, tail),
                false => memchr3(quote, b'\n', b'\r', tail),
            };
            let Some(offset) = found else {
                return match (end, within) {
                    (false, _) => Ok(None),
                    (true, true) => {
                        Err(self.at_line(Error::of("22P04", "unterminated CSV quoted field"), rest))
                    }
                    (true, false) => Ok(Some(Cut { row: rest, next: rest.len(), plain })),
                };
            };
            at += offset;
            let byte = rest.get(at).copied();
            if matches!(byte, Some(b'\n' | b'\r')) && !within {
                return self.cut_line(rest, at, plain, end);
            }
            plain = false;
            // An escape character other than the quote consumes the next byte. A doubled quote closes the quotes and
            // reopens them.
            let escape = within && byte == Some(self.format.escape) && self.format.escape != quote;
            let follows =
                rest.get(at + 1).is_some_and(|next| *next == quote || *next == self.format.escape);
            if escape {
                at += if follows { 2 } else { 1 };
            } else {
                within = !within;
                at += 1;
            }
        }
    }

    fn row(&mut self, row: &[u8]) -> Result<(), Error> {
        if row == b"\\." {
            self.ended = true;
            return Ok(());
        }
        if !self.header_seen {
            self.header_seen = true;
            return self.header(row);
        }
        let mut cursor = 0..row.len();
        let last = self.fields.len().saturating_sub(1);
        let mut more = true;
        for number in 0..self.fields.len() {
            if !more {
                let name = self.fields.get(number).map_or("", |field| field.column.name.as_str());
                let error = Error::of("22P04", format_args!("missing data for column \"{name}\""));
                return Err(self.at_line(error, row));
            }
            let (found, rest) = self.next(row, cursor)?;
            more = rest.is_some();
            cursor = rest.unwrap_or(row.len()..row.len());
            if number == last && more {
                let error = Error::of("22P04", "extra data after last expected column");
                return Err(self.at_line(error, row));
            }
            self.append(number, &found)?;
        }
        self.rows += 1;
        Ok(())
    }

    /// [`Rows::row`] for a row without quotes and backslashes, whose values need no decoding.
    fn plain_row(&mut self, row: &str) -> Result<(), Error> {
        if row == "\\." {
            self.ended = true;
            return Ok(());
        }
        let last = self.fields.len().saturating_sub(1);
        let (mut start, mut number) = (0, 0);
        for end in memchr_iter(self.format.delimiter, row.as_bytes()).chain([row.len()]) {
            if number == last && end < row.len() {
                let error = Error::of("22P04", "extra data after last expected column");
                return Err(self.at_line(error, row.as_bytes()));
            }
            let value = row.get(start..end).unwrap_or_default();
            self.append_plain(number, value)?;
            (start, number) = (end + 1, number + 1);
        }
        if let Some(field) = self.fields.get(number) {
            let name = &field.column.name;
            let error = Error::of("22P04", format_args!("missing data for column \"{name}\""));
            return Err(self.at_line(error, row.as_bytes()));
        }
        self.rows += 1;
        Ok(())
    }

    fn append_plain(&mut self, number: usize, value: &str) -> Result<(), Error> {
        let (Some(builder), Some(field)) = (self.builders.get_mut(number), self.fields.get(number))
        else {
            return Err(Error::of("XX000", "row has more values than columns"));
        };
        let given = self.format.default.as_deref() == Some(value);
        let result = match &field.default {
            Some(text) if given => builder.append_text(text),
            None if given => {
                builder.append_null();
                Ok(())
            }
            _ if value == self.format.null
                && !self.force_not_null.get(number).is_some_and(|forced| *forced) =>
            {
                builder.append_null();
                Ok(())
            }
            _ => field.append(builder, value),
        };
        result.map_err(|error| self.at_column(error.into(), &field.column.name, value.as_bytes()))
    }

    /// Returns the first value in the range `left` of the row, and the range after its delimiter.
    fn next<'a>(
        &self,
        row: &'a [u8],
        left: Range<usize>,
    ) -> Result<(Found<'a>, Option<Range<usize>>), Error> {
        let rest = row.get(left.clone()).unwrap_or_default();
        let (found, used) = match self.format.csv {
            true => self.next_csv(row, rest)?,
            false => self.next_text(rest),
        };
        let after = (used < rest.len()).then(|| left.start + used + 1..left.end);
        Ok((found, after))
    }

    fn next_text<'a>(&self, rest: &'a [u8]) -> (Found<'a>, usize) {
        let delimiter = self.format.delimiter;
        match memchr2(delimiter, b'\\', rest) {
            Some(at) if rest.get(at) == Some(&b'\\') => {
                let mut end = at;
                while let Some(byte) = rest.get(end).filter(|byte| **byte != delimiter) {
                    end += if *byte == b'\\' { 2 } else { 1 };
                }
                let end = end.min(rest.len());
                let raw = rest.get(..end).unwrap_or_default();
                (Found { raw, value: Cow::Owned(unescape(raw)), quoted: false }, end)
            }
            found => {
                let end = found.unwrap_or(rest.len());
                let raw = rest.get(..end).unwrap_or_default();
                (Found { raw, value: Cow::Borrowed(raw), quoted: false }, end)
            }
        }
    }

    fn next_csv<'a>(&self, row: &[u8], rest: &'a [u8]) -> Result<(Found<'a>, usize), Error> {
        let Format { delimiter, quote, escape, .. } = self.format;
        let plain = memchr2(delimiter, quote, rest);
        if plain.is_none_or(|at| rest.get(at) == Some(&delimiter)) {
            let end = plain.unwrap_or(rest.len());
            let raw = rest.get(..end).unwrap_or_default();
            return Ok((Found { raw, value: Cow::Borrowed(raw), quoted: false }, end));
        }
        let (mut value, mut at, mut within) = (Vec::new(), 0, false);
        while let Some(&byte) = rest.get(at) {
            let next = rest.get(at + 1).copied();
            match byte {
                byte if within
                    && byte == escape
                    && (next == Some(quote) || (next == Some(escape) && escape != quote)) =>
                {
                    value.extend(next);
                    at += 1;
                }
                byte if byte == quote => within = !within,
                byte if byte == delimiter && !within => break,
                byte => value.push(byte),
            }
            at += 1;
        }
        if within {
            return Err(self.at_line(Error::of("22P04", "unterminated CSV quoted field"), row));
        }
        let raw = rest.get(..at).unwrap_or_default();
        Ok((Found { raw, value: Cow::Owned(value), quoted: true }, at))
    }

    fn append(&mut self, number: usize, found: &Found<'_>) -> Result<(), Error> {
        let flag = |flags: &[bool]| flags.get(number).copied().unwrap_or(false);
        let null = self.format.null.as_bytes();
        let is_null = match found.quoted {
            true => flag(&self.force_null) && *found.value == *null,
            false => !flag(&self.force_not_null) && found.raw == null,
        };
        let is_default = !found.quoted
            && self.format.default.as_deref().is_some_and(|mark| found.raw == mark.as_bytes());
        let (Some(builder), Some(field)) = (self.builders.get_mut(number), self.fields.get(number))
        else {
            return Err(Error::of("XX000", "row has more values than columns"));
        };
        let result = if is_default {
            match &field.default {
                Some(text) => builder.append_text(text),
                None => {
                    builder.append_null();
                    Ok(())
                }
            }
        } else if is_null {
            builder.append_null();
            Ok(())
        } else {
            binary::text(&found.value).and_then(|text| field.append(builder, text))
        };
        result.map_err(|error| self.at_column(error.into(), &field.column.name, &found.value))
    }

    fn header(&self, row: &[u8]) -> Result<(), Error> {
        if self.format.header != Header::Match {
            return Ok(());
        }
        let mut names = Vec::new();
        let mut left = Some(0..row.len());
        while let Some(range) = left {
            let (found, rest) = self.next(row, range)?;
            names.push(String::from_utf8_lossy(&found.value).into_owned());
            left = rest;
        }
        if names.len() != self.fields.len() {
            let message = format_args!(
                "wrong number of fields in header line: got {}, expected {}",
                names.len(),
                self.fields.len()
            );
            return Err(self.at_line(Error::of("22P04", message), row));
        }
        let mut pairs = names.iter().zip(&self.fields).enumerate();
        let other = pairs.find(|(_, (name, field))| **name != field.column.name);
        if let Some((at, (name, field))) = other {
            let wanted = &field.column.name;
            let message = format_args!(
                "column name mismatch in header line field {}: got \"{name}\", expected \"{wanted}\"",
                at + 1
            );
            return Err(self.at_line(Error::of("22P04", message), row));
        }
        Ok(())
    }

    fn at_line(&self, mut error: Error, row: &[u8]) -> Error {
        let line = self.line.max(1);
        error.context = Some(format!("COPY {}, line {line}: \"{}\"", self.table, shown(row)));
        error
    }

    fn at_column(&self, mut error: Error, column: &str, value: &[u8]) -> Error {
        let (table, line) = (&self.table, self.line);
        error.context =
            Some(format!("COPY {table}, line {line}, column {column}: \"{}\"", shown(value)));
        error
    }
}

/// The longest prefix of a block that is valid UTF-8 without NUL bytes.
fn valid_text(block: &[u8]) -> &str {
    let valid = match str::from_utf8(block) {
        Ok(_) => block,
        Err(error) => block.get(..error.valid_up_to()).unwrap_or_default(),
    };
    let whole = memchr(0, valid).map_or(valid, |at| valid.get(..at).unwrap_or_default());
    str::from_utf8(whole).unwrap_or_default()
}

fn shown(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((at, _)) => format!("{}...", text.split_at(at).0),
        None => text.into_owned(),
    }
}

/// Decodes the backslash escapes of the text format.
fn unescape(raw: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(raw.len());
    let mut rest = raw;
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte != b'\\' {
            value.push(byte);
            continue;
        }
        let Some((&escaped, after)) = rest.split_first() else {
            value.push(b'\\');
            break;
        };
        rest = after;
        match escaped {
            b'b' => value.push(0x08),
            b'f' => value.push(0x0c),
            b'n' => value.push(b'\n'),
            b'r' => value.push(b'\r'),
            b't' => value.push(b'\t'),
            b'v' => value.push(0x0b),
            b'0'..=b'7' => {
                let (mut code, mut digits) = (u32::from(escaped - b'0'), 1);
                while let Some((&digit, after)) = rest
                    .split_first()
                    .filter(|(digit, _)| digits < 3 && (b'0'..=b'7').contains(*digit))
                {
                    code = code * 8 + u32::from(digit - b'0');
                    digits += 1;
                    rest = after;
                }
                value.push((code & 0xff) as u8);
            }
            b'x' if rest.first().is_some_and(u8::is_ascii_hexdigit) => {
                let length =
                    rest.iter().take(2).take_while(|digit| digit.is_ascii_hexdigit()).count();
                let (digits, after) = rest.split_at(length);
                let text = str::from_utf8(digits).unwrap_or_default();
                value.push(u8::from_str_radix(text, 16).unwrap_or_default());
                rest = after;
            }
            other => value.push(other),
        }
    }
    value
}

#[cfg(test)]
mod tests;
