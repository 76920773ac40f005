//! Splits record batches into messages of bounded size.
//!
//! Arrow's encoder gives all pieces of a batch the same number of rows, so a few large neighbours exceed any limit.

use arrow::{
    array::{
        Array, ArrayData, BinaryViewArray, RecordBatch, StringViewArray, UInt64Array, make_array,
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
use hypertide_storage::batch::split_by_bytes;

/// Encodes batches as messages of about `bytes_max` at most. A larger row has a message of its own.
pub fn encode_batches(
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
