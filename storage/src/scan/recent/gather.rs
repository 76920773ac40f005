//! Copies chosen rows of many batches into one, since each batch costs the operators of a query more than hundreds of rows.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, BinaryArray, RecordBatch, RecordBatchOptions, StringArray},
    compute::interleave,
    datatypes::{DataType, Field, FieldRef, Schema, SchemaRef},
    error::ArrowError,
};

use super::PartBatch;
use crate::{
    batch::plain_type,
    chunk::part_index::{SearchedColumn, ValueKind},
    segment::BLOCK_ROWS,
};

/// Greatest size of the texts and byte strings in the result, in bytes.
const STRING_BYTES_MAX: usize = 8 << 20;

/// Rows of batches that have the same columns.
#[derive(Debug)]
pub(super) struct GatheredRows {
    /// The columns of the first batch.
    schema: SchemaRef,
    /// Positions of the columns to copy.
    columns: Vec<usize>,
    /// Each with the number of its rows.
    batches: Vec<(PartBatch, usize)>,
    /// For each row, the position of its batch and its position in that.
    rows: Vec<(usize, usize)>,
    string_bytes: usize,
}

impl GatheredRows {
    /// Prepares to copy the needed columns of batches like this one.
    pub(super) fn like(batch: &PartBatch, is_needed: impl Fn(&str) -> bool) -> Self {
        let schema = batch.rows().schema();
        let columns =
            (0..schema.fields().len()).filter(|at| is_needed(schema.field(*at).name())).collect();
        Self { schema, columns, batches: Vec::new(), rows: Vec::new(), string_bytes: 0 }
    }

    /// Adds rows of a batch. Returns false, and adds none, if they have other columns or do not fit.
    pub(super) fn add_rows(&mut self, batch: &PartBatch, rows: &[u32]) -> bool {
        let fields = batch.rows().schema_ref().fields();
        if self.rows.len() + rows.len() > BLOCK_ROWS
            || !fields.iter().map(declaration).eq(self.schema.fields().iter().map(declaration))
        {
            return false;
        }
        let sizes =
            self.columns.iter().map(|at| string_bytes(batch.rows().column(*at).as_ref(), rows));
        let bytes = self.string_bytes + sizes.sum::<usize>();
        if bytes > STRING_BYTES_MAX {
            return false;
        }
        self.string_bytes = bytes;
        self.rows.extend(rows.iter().map(|row| (self.batches.len(), *row as usize)));
        self.batches.push((batch.clone(), rows.len()));
        true
    }

    /// Returns the rows, without dictionaries, and their batches.
    pub(super) fn finish(self) -> Result<(RecordBatch, Vec<(PartBatch, usize)>), ArrowError> {
        let mut fields = Vec::with_capacity(self.columns.len());
        let mut arrays = Vec::with_capacity(self.columns.len());
        for position in &self.columns {
            let field = self.schema.field(*position);
            let sources =
                self.batches.iter().map(|(batch, _)| batch.rows().column(*position).as_ref());
            let sources: Vec<&dyn Array> = sources.collect();
            let array = match plain_type(field.data_type()) {
                DataType::Utf8 => self.copy_texts(&sources)?,
                _ => interleave(&sources, &self.rows)?,
            };
            fields.push(Field::new(field.name(), array.data_type().clone(), true));
            arrays.push(array);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows.len()));
        let rows =
            RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options)?;
        Ok((rows, self.batches))
    }

    /// Copies a column that each batch may hold as a dictionary of its own.
    #[expect(clippy::indexing_slicing, reason = "there is a source for each batch")]
    fn copy_texts(&self, sources: &[&dyn Array]) -> Result<ArrayRef, ArrowError> {
        let columns = sources.iter().map(|array| SearchedColumn::of(*array).expect("it has texts"));
        let columns: Vec<_> = columns.collect();
        let texts: BinaryArray =
            self.rows.iter().map(|(batch, row)| columns[*batch].bytes(*row)).collect();
        Ok(Arc::new(StringArray::try_from_binary(texts)?))
    }
}

fn declaration(field: &FieldRef) -> (&str, &DataType) {
    (field.name(), plain_type(field.data_type()))
}

/// Returns the size of these rows in a column of texts or byte strings; 0 for other columns.
fn string_bytes(array: &dyn Array, rows: &[u32]) -> usize {
    let column = SearchedColumn::of(array).filter(|column| column.kind() != ValueKind::Number);
    column.map_or(0, |column| {
        rows.iter().filter_map(|row| column.bytes(*row as usize)).map(<[u8]>::len).sum()
    })
}
