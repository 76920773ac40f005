//! Splits record batches into messages of bounded size.
//!
//! Arrow's encoder gives all pieces of a batch the same number of rows, so a few large neighbours exceed any limit.

use std::ops::Range;

use arrow::{
    array::{
        Array, ArrayData, AsArray, BinaryViewArray, OffsetSizeTrait, RecordBatch, StringViewArray,
        UInt64Array, make_array,
    },
    compute::take,
    datatypes::{DataType, SchemaRef},
    error::ArrowError,
};
use arrow_flight::{
    encode::{FlightDataEncoder, FlightDataEncoderBuilder},
    error::FlightError,
};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};

/// Size of the view of a value, whose lowest 32 bits are its length.
const VIEW_BYTES: usize = 16;

/// Encodes batches as messages of about `bytes_max` at most. A larger row has a message of its own.
pub(crate) fn encode_batches(
    schema: SchemaRef,
    batches: BoxStream<'static, Result<RecordBatch, FlightError>>,
    bytes_max: usize,
) -> FlightDataEncoder {
    let pieces = batches.map_ok(move |batch| {
        stream::iter(split_by_bytes(&batch, bytes_max))
            .map(|piece| without_shared_views(piece).map_err(FlightError::from))
    });
    let encoder = FlightDataEncoderBuilder::new().with_schema(schema);
    encoder.with_max_flight_data_size(usize::MAX).build(pieces.try_flatten())
}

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

/// Copies the columns with views: a message has all their buffers, also the values of rows outside the slice.
fn without_shared_views(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    if !batch.columns().iter().any(|column| has_views(column.data_type())) {
        return Ok(batch);
    }
    let all = UInt64Array::from_iter_values(0..batch.num_rows() as u64);
    let (schema, mut columns, _) = batch.into_parts();
    for column in columns.iter_mut().filter(|column| has_views(column.data_type())) {
        // Taking the rows drops the other elements of lists.
        *column = make_array(compact_views(take(column.as_ref(), &all, None)?.to_data())?);
    }
    RecordBatch::try_new(schema, columns)
}

fn has_views(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(element) => has_views(element.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| has_views(field.data_type())),
        other => matches!(other, DataType::Utf8View | DataType::BinaryView),
    }
}

fn compact_views(data: ArrayData) -> Result<ArrayData, ArrowError> {
    match data.data_type() {
        DataType::Utf8View => Ok(StringViewArray::from(data).gc().into()),
        DataType::BinaryView => Ok(BinaryViewArray::from(data).gc().into()),
        _ => {
            let children = data.child_data().iter().cloned().map(compact_views);
            let children = children.collect::<Result<_, _>>()?;
            data.into_builder().child_data(children).build()
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::StringArray,
        compute::{cast, concat_batches},
    };
    use arrow_flight::{FlightData, utils::flight_data_to_batches};

    use super::*;

    #[tokio::test]
    async fn large_neighbours_get_messages_of_their_own_in_every_layout() {
        let text =
            |row| format!("{row:4}").repeat(if (500..540).contains(&row) { 2000 } else { 1 });
        let texts = StringArray::from_iter_values((0..2000).map(text));
        for layout in [
            DataType::Utf8,
            DataType::LargeBinary,
            DataType::Utf8View,
            DataType::new_list(DataType::Utf8, true),
            DataType::new_list(DataType::Utf8View, true),
            DataType::Dictionary(Box::new(DataType::Int32), Box::new(DataType::Utf8)),
        ] {
            let column = cast(&texts, &layout).unwrap();
            let batch = RecordBatch::try_from_iter([("t", column)]).unwrap();
            let encoder =
                encode_batches(batch.schema(), stream::iter([Ok(batch.clone())]).boxed(), 30_000);
            let messages: Vec<FlightData> = encoder.try_collect().await.unwrap();
            assert!(messages.len() < 40, "{layout}");
            assert!(messages.iter().all(|message| message.data_body.len() < 32_000), "{layout}");
            let pieces = flight_data_to_batches(&messages).unwrap();
            let whole = concat_batches(pieces[0].schema_ref(), &pieces).unwrap();
            assert!(&cast(whole.column(0), &layout).unwrap() == batch.column(0), "{layout}");
        }
    }
}
