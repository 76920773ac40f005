//! Slices of a record batch whose messages have a bounded size.

use std::ops::Range;

use arrow::{
    array::{Array, AsArray, OffsetSizeTrait, RecordBatch},
    datatypes::DataType,
};

/// Size of the view of a value, whose lowest 32 bits are its length.
const VIEW_BYTES: usize = 16;

/// Halves a batch until each slice has at most `bytes_max` or a single row.
#[must_use]
pub fn split_by_bytes(batch: &RecordBatch, bytes_max: usize) -> Vec<RecordBatch> {
    let rows = batch.num_rows();
    let sizes = batch.columns().iter().map(|column| sent_bytes(column, 0..rows));
    if rows <= 1 || sizes.sum::<usize>() <= bytes_max {
        return vec![batch.clone()];
    }
    let mut pieces = split_by_bytes(&batch.slice(0, rows / 2), bytes_max);
    pieces.extend(split_by_bytes(&batch.slice(rows / 2, rows - rows / 2), bytes_max));
    pieces
}

/// Returns the size of some rows in a message, in which dictionaries are expanded.
fn sent_bytes(array: &dyn Array, rows: Range<usize>) -> usize {
    let count = rows.len();
    let viewed = |views: &[u128]| -> usize {
        views
            .iter()
            .skip(rows.start)
            .take(count)
            .map(|view| VIEW_BYTES + *view as u32 as usize)
            .sum()
    };
    match array.data_type() {
        DataType::Utf8 => 4 * count + span(array.as_string::<i32>().offsets(), &rows).len(),
        DataType::Binary => 4 * count + span(array.as_binary::<i32>().offsets(), &rows).len(),
        DataType::LargeUtf8 => 8 * count + span(array.as_string::<i64>().offsets(), &rows).len(),
        DataType::LargeBinary => 8 * count + span(array.as_binary::<i64>().offsets(), &rows).len(),
        DataType::Utf8View => viewed(array.as_string_view().views()),
        DataType::BinaryView => viewed(array.as_binary_view().views()),
        DataType::List(_) => {
            let list = array.as_list::<i32>();
            4 * count + sent_bytes(list.values(), span(list.offsets(), &rows))
        }
        DataType::Struct(_) => {
            array.as_struct().columns().iter().map(|field| sent_bytes(field, rows.clone())).sum()
        }
        DataType::Dictionary(..) => {
            let slice = array.slice(rows.start, count);
            let dictionary = slice.as_any_dictionary();
            let entries = dictionary.values();
            let keys = if entries.is_empty() { Vec::new() } else { dictionary.normalized_keys() };
            keys.into_iter().map(|key| sent_bytes(entries, key..key + 1)).sum()
        }
        DataType::Boolean => count.div_ceil(8),
        DataType::FixedSizeBinary(width) => count * width.unsigned_abs() as usize,
        other => {
            let mean = || array.get_buffer_memory_size() / array.len().max(1);
            count * other.primitive_width().unwrap_or_else(mean)
        }
    }
}

/// Returns the positions of the values of some rows.
#[expect(clippy::indexing_slicing, reason = "an array has one offset more than rows")]
fn span<O: OffsetSizeTrait>(offsets: &[O], rows: &Range<usize>) -> Range<usize> {
    offsets[rows.start].as_usize()..offsets[rows.end].as_usize()
}
