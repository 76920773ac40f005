//! Encodes rows of Arrow batches as DataRow messages.
//!
//! The types of columns are resolved once per batch; encoding a row costs one branch per column and allocates
//! nothing.

mod binary_column;

use std::{collections::VecDeque, fmt};

use arrow::array::{Array as _, ArrayRef, AsArray as _, RecordBatch, StringArray};
use bytes::{Buf as _, Bytes};
use futures::future::try_join_all;
use hypertide_runtime::{Error, worker_pool::cores};
use hypertide_sql::pg_types::{
    pg_type::PgType,
    text_output::{TextColumn, TextStyle},
};

use self::binary_column::BinaryColumn;
use super::frontend::Format;

/// Length field of a NULL value.
const NULL: [u8; 4] = (-1_i32).to_be_bytes();
/// Size of a length field. The length of a message includes the field itself, that of a value does not.
const LENGTH_BYTES: usize = 4;
/// Number of values whose texts are worth waking a thread, and the size at which it leaves the rest to the session.
const PART_TEXTS_MIN: usize = 8192;
const AHEAD_BYTES_MAX: usize = 2 << 20;

/// Encoder for the rows of one batch.
pub(super) struct Rows {
    columns: Vec<Column>,
    count: usize,
    next: usize,
    /// DataRow messages of the rows before `next` that were not written yet.
    ahead: Bytes,
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {} of {}", self.next, self.count)
    }
}

impl Rows {
    /// Prepares the columns of a batch for encoding.
    pub(super) fn new(
        batch: &RecordBatch,
        types: &[(PgType, Format)],
        style: TextStyle,
    ) -> Result<Self, Error> {
        let columns = batch
            .columns()
            .iter()
            .zip(types)
            .map(|(array, (pg_type, format))| Column::new(array, *pg_type, *format, style))
            .collect::<Result<_, Error>>()?;
        Ok(Self { columns, count: batch.num_rows(), next: 0, ahead: Bytes::new() })
    }

    /// Returns encoders for consecutive parts of a batch. If many values need a text, the parts have computed these on all cores.
    pub(super) async fn in_parts(
        batch: &RecordBatch,
        types: &[(PgType, Format)],
        style: TextStyle,
    ) -> Result<VecDeque<Self>, Error> {
        let whole = Self::new(batch, types, style)?;
        let texts = whole.columns.iter().filter(|column| matches!(column, Column::Text(_))).count();
        let parts = (texts * whole.count / PART_TEXTS_MIN).min(cores());
        if parts < 2 {
            return Ok([whole].into());
        }
        let (count, length) = (whole.count, whole.count.div_ceil(parts));
        let tasks = (0..count).step_by(length).map(|start| {
            let part = Self::new(&batch.slice(start, length.min(count - start)), types, style);
            tokio::task::spawn_blocking(|| part.map(Self::encode_ahead))
        });
        try_join_all(tasks).await.map_err(|_| Error::query_panicked())?.into_iter().collect()
    }

    fn encode_ahead(mut self) -> Self {
        let mut messages = Vec::new();
        while messages.len() < AHEAD_BYTES_MAX && self.write_next(&mut messages) {}
        Self { ahead: messages.into(), ..self }
    }

    /// Appends the next row as a DataRow message; returns false if there is none.
    pub(super) fn write_next(&mut self, out: &mut Vec<u8>) -> bool {
        if let Some([_, length @ ..]) = self.ahead.first_chunk::<{ 1 + LENGTH_BYTES }>() {
            let length = 1 + u32::from_be_bytes(*length) as usize;
            out.extend_from_slice(self.ahead.split_at(length).0);
            self.ahead.advance(length);
            return true;
        }
        if self.next >= self.count {
            return false;
        }
        out.push(b'D');
        with_length(out, 0, |out| self.write_tuple(out));
        self.next += 1;
        true
    }

    /// Appends the next row as a tuple of binary COPY; returns false if there is none.
    pub(super) fn copy_next(&mut self, out: &mut Vec<u8>) -> bool {
        let more = self.next < self.count;
        if more {
            self.write_tuple(out);
            self.next += 1;
        }
        more
    }

    fn write_tuple(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.columns.len() as u16).to_be_bytes());
        for column in &self.columns {
            column.write(self.next, out);
        }
    }
}

/// Appends a length field and then what `write` appends. The length excludes `uncounted` bytes.
fn with_length(out: &mut Vec<u8>, uncounted: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&NULL);
    write(out);
    let length = (out.len() - start - uncounted) as u32;
    if let Some(place) = out.get_mut(start..).and_then(|rest| rest.first_chunk_mut()) {
        *place = length.to_be_bytes();
    }
}

/// Column of a batch in the format in which its values are sent.
enum Column {
    /// Values without nulls that are sent as eight bytes: floats, integers and timestamps.
    Words(Vec<[u8; 8]>),
    /// Texts without nulls that are sent as they are.
    PlainTexts(StringArray),
    Text(TextColumn),
    Binary(BinaryColumn),
    /// Results of functions that return nothing: an empty text in each row.
    Void,
}

impl Column {
    fn new(
        array: &ArrayRef,
        pg_type: PgType,
        format: Format,
        style: TextStyle,
    ) -> Result<Self, Error> {
        if pg_type == PgType::VOID {
            // A strict function returns texts, so that it can return NULL.
            if array.data_type().is_string() {
                return Self::new(array, PgType::TEXT, format, style);
            }
            return Ok(Self::Void);
        }
        if pg_type.oid == PgType::TEXT.oid
            && let Some(texts) = array.as_string_opt().filter(|texts| texts.null_count() == 0)
        {
            return Ok(Self::PlainTexts(texts.clone()));
        }
        let binary = match format {
            Format::Text => None,
            Format::Binary => BinaryColumn::new(array, pg_type, style)?,
        };
        if let Some(words) = binary.as_ref().and_then(BinaryColumn::words) {
            return Ok(Self::Words(words));
        }
        // The binary form of a text is the text itself, which also serves types without a counterpart in PostgreSQL.
        let text = || Self::Text(TextColumn::of_type(array, pg_type, style));
        Ok(binary.map_or_else(text, Self::Binary))
    }

    #[inline]
    #[expect(clippy::indexing_slicing, reason = "all columns have the rows of their batch")]
    fn write(&self, row: usize, out: &mut Vec<u8>) {
        match self {
            Self::Words(words) => {
                let [a, b, c, d, e, f, g, h] = words[row];
                out.extend_from_slice(&[0, 0, 0, 8, a, b, c, d, e, f, g, h]);
            }
            Self::PlainTexts(texts) => put(texts.value(row).as_bytes(), out),
            Self::Binary(column) => column.write(row, out),
            Self::Text(column) => put_text(column, row, out),
            Self::Void => with_length(out, LENGTH_BYTES, |_| ()),
        }
    }
}

/// Appends a value with its length.
#[inline]
fn put(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Appends the text of a value with its length.
fn put_text(column: &TextColumn, row: usize, out: &mut Vec<u8>) {
    let start = out.len();
    let mut null = false;
    with_length(out, LENGTH_BYTES, |out| null = !column.write(row, out));
    if null {
        out.truncate(start);
        out.extend_from_slice(&NULL);
    }
}

#[cfg(test)]
mod tests;
