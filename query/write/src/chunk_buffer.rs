//! Collects the rows of one chunk until they fill a part worth sending.
//!
//! Clients send small units, such as a block of COPY or a Flight message, which are then split further by chunk.
//! Combining the rows of a chunk saves messages, journal records and headers.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, RecordBatch, UInt32Array},
    compute::{concat, take},
    datatypes::{DataType, Schema, SchemaRef},
    error::ArrowError,
};
use hypertide_sql::pg_types::stored_form::with_precision_of;
use hypertide_storage::batch::{DICTIONARY_ENTRIES_MAX, bytes_of, plain_type};

use super::dictionary::Texts;

/// Greatest size of a part in bytes, before encoding.
const PART_BYTES: usize = 8 << 20;
/// With little memory, a part takes one of this many bytes of it, down to a minimum. A load has about 20 parts on their way.
const MEMORY_SHARE: usize = 64;
const PART_BYTES_MIN: usize = 1 << 20;
/// Greatest number of rows in a part, since its dictionary keys for texts have 16 bits.
const PART_ROWS: usize = 64 << 10;

const _: () = assert!(PART_ROWS <= DICTIONARY_ENTRIES_MAX);

/// Rows of one chunk that have not been sent.
#[derive(Debug)]
pub(super) struct ChunkBuffer {
    /// The table's schema, without dictionaries.
    schema: SchemaRef,
    columns: Vec<Column>,
    rows: usize,
    bytes: usize,
    part_bytes: usize,
}

#[derive(Debug)]
enum Column {
    Texts(Texts),
    Others(Vec<ArrayRef>),
}

impl ChunkBuffer {
    /// Creates an empty collection for a table with this schema.
    pub(super) fn new(schema: SchemaRef) -> Self {
        Self::with_part_bytes(schema, PART_BYTES)
    }

    /// Like [`ChunkBuffer::new`], for parts of this size.
    pub(super) fn with_part_bytes(schema: SchemaRef, part_bytes: usize) -> Self {
        let columns = columns(&schema);
        Self { schema, columns, rows: 0, bytes: 0, part_bytes }
    }

    /// Adds the rows at these positions and returns the parts that are full.
    pub(super) fn add(
        &mut self,
        batch: &RecordBatch,
        mut rows: &[u32],
    ) -> Result<Vec<RecordBatch>, ArrowError> {
        let mut parts = Vec::new();
        let row_bytes = row_bytes(batch);
        while !rows.is_empty() {
            let left = self.part_bytes.saturating_sub(self.bytes) / row_bytes;
            let left = left.min(PART_ROWS - self.rows).min(rows.len());
            // A row larger than a part becomes a part of its own.
            let left = if self.rows == 0 { left.max(1) } else { left };
            if left == 0 {
                parts.extend(self.finish()?);
                continue;
            }
            let (fitting, rest) = rows.split_at(left);
            let given = batch.columns().iter().zip(self.schema.fields());
            for (column, (array, field)) in self.columns.iter_mut().zip(given) {
                match column {
                    Column::Texts(texts) => texts.add(array, fitting)?,
                    Column::Others(pieces) => {
                        pieces.push(with_precision_of(pick(array, fitting)?, field.data_type()))
                    }
                }
            }
            self.rows += left;
            self.bytes += left * row_bytes;
            rows = rest;
        }
        Ok(parts)
    }

    /// Approximate size of the collected rows in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the remaining rows as a part; `None` if there are none.
    pub(super) fn finish(&mut self) -> Result<Option<RecordBatch>, ArrowError> {
        if self.rows == 0 {
            return Ok(None);
        }
        (self.rows, self.bytes) = (0, 0);
        let gathered = std::mem::replace(&mut self.columns, columns(&self.schema));
        let mut arrays = Vec::with_capacity(gathered.len());
        let mut fields = Vec::with_capacity(gathered.len());
        for (column, field) in gathered.into_iter().zip(self.schema.fields()) {
            let array = match column {
                Column::Texts(mut texts) => texts.finish()?,
                Column::Others(pieces) => {
                    concat(&pieces.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())?
                }
            };
            fields.push(field.as_ref().clone().with_data_type(array.data_type().clone()));
            arrays.push(array);
        }
        RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map(Some)
    }
}

/// Returns the size of a full part on a node with this much memory.
pub(super) fn part_bytes_for(memory_bytes: usize) -> usize {
    (memory_bytes / MEMORY_SHARE).clamp(PART_BYTES_MIN, PART_BYTES)
}

fn columns(schema: &SchemaRef) -> Vec<Column> {
    let column = |field: &Arc<arrow::datatypes::Field>| match plain_type(field.data_type()) {
        DataType::Utf8 => Column::Texts(Texts::new()),
        _ => Column::Others(Vec::new()),
    };
    schema.fields().iter().map(column).collect()
}

/// Returns the average size of a row in bytes.
fn row_bytes(batch: &RecordBatch) -> usize {
    (bytes_of(batch) / batch.num_rows().max(1)).max(1)
}

/// Returns the values at these positions, without a copy if they are consecutive.
fn pick(array: &ArrayRef, rows: &[u32]) -> Result<ArrayRef, ArrowError> {
    match rows.first() {
        Some(first) if rows.is_sorted_by(|row, next| row + 1 == *next) => {
            Ok(array.slice(*first as usize, rows.len()))
        }
        _ => take(array, &UInt32Array::from(rows.to_vec()), None),
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray, Float64Array, StringArray},
        compute::cast,
        datatypes::{Field, Float64Type},
    };

    use super::*;

    fn batch(rows: std::ops::Range<usize>, text: impl Fn(usize) -> String) -> RecordBatch {
        let names: StringArray = rows.clone().map(|row| Some(text(row))).collect();
        let values: Float64Array = rows.map(|row| Some(row as f64)).collect();
        let schema = Schema::new(vec![
            Field::new("name", DataType::Utf8, true),
            Field::new("value", DataType::Float64, true),
        ]);
        let columns: Vec<ArrayRef> = vec![Arc::new(names), Arc::new(values)];
        RecordBatch::try_new(Arc::new(schema), columns).expect("the columns fit")
    }

    fn values(parts: &[RecordBatch]) -> Vec<usize> {
        let each = |part: &RecordBatch| {
            let values = part.column(1).as_primitive::<Float64Type>().values().to_vec();
            let names = cast(part.column(0), &DataType::Utf8).expect("they are texts");
            let names: Vec<String> =
                names.as_string::<i32>().iter().flatten().map(str::to_owned).collect();
            for (name, value) in names.iter().zip(&values) {
                assert!(name.starts_with(&format!("{}/", *value as usize % 10)), "{name} {value}");
            }
            values
        };
        parts.iter().flat_map(each).map(|value| value as usize).collect()
    }

    #[test]
    fn small_pieces_become_one_part() {
        let all = batch(0..100, |row| format!("{}/", row % 10));
        let mut gather = ChunkBuffer::new(all.schema());
        for start in (0..100).step_by(10) {
            let odd: Vec<u32> = (0..10).filter(|row| row % 2 == 1).collect();
            let parts = gather.add(&all.slice(start, 10), &odd).expect("it fits");
            assert!(parts.is_empty());
        }
        let part = gather.finish().expect("it fits").expect("there are rows");
        assert_eq!(values(&[part]), (0..100).filter(|row| row % 2 == 1).collect::<Vec<_>>());
        assert!(gather.finish().expect("it fits").is_none());
    }

    #[test]
    fn positions_may_come_in_any_order() {
        let all = batch(0..10, |row| format!("{row}/"));
        for positions in [[0, 2, 1, 3], [4, 9, 0, 7], [3, 2, 1, 0]] {
            let mut gather = ChunkBuffer::new(all.schema());
            assert!(gather.add(&all, &positions).expect("it fits").is_empty());
            let part = gather.finish().expect("it fits").expect("there are rows");
            assert_eq!(values(&[part]), positions.map(|row| row as usize));
        }
    }

    #[test]
    fn parts_are_bounded_in_rows_and_bytes() {
        for (rows, width) in [(3 * PART_ROWS / 2, 1), (30, PART_BYTES / 4)] {
            let all = batch(0..rows, |row| format!("{}/{}", row % 10, "x".repeat(width)));
            let mut gather = ChunkBuffer::new(all.schema());
            let positions: Vec<u32> = (0..rows as u32).collect();
            let mut parts = gather.add(&all, &positions).expect("it fits");
            parts.extend(gather.finish().expect("it fits"));
            assert!(parts.len() > 1);
            for part in &parts {
                assert!(part.num_rows() <= PART_ROWS);
                assert!(part.num_rows() * width <= PART_BYTES);
            }
            assert_eq!(values(&parts), (0..rows).collect::<Vec<_>>());
        }
    }
}
