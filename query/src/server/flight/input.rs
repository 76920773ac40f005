//! Decodes record batches from clients: each message is checked before it is decoded with full validation.
//!
//! arrow's reader trusts the buffer positions in a message and panics if they are wrong. Known cases are checked here
//! in advance; a panic in any other case is caught and ends the call with an error.

use std::{panic::AssertUnwindSafe, sync::Arc};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::cast,
    datatypes::{DataType, Field, FieldRef, Schema, SchemaRef},
    ipc::{self, MessageHeader},
};
use arrow_flight::{
    FlightData,
    decode::{DecodedPayload, FlightDataDecoder},
    error::FlightError,
};
use datafusion::{
    error::DataFusionError, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use hypertide_runtime::{Error, SqlState};
use tonic::Status;

/// Greatest number of rows in a batch. Needed because columns of type null can claim any number of rows in no bytes.
const ROWS_MAX: i64 = 16 << 20;
/// Greatest number of columns in a batch.
const COLUMNS_MAX: usize = hypertide_proto::schema::COLUMNS_MAX;

/// SQLSTATE of messages that break the protocol.
const PROTOCOL_VIOLATION: SqlState = SqlState("08P01");

/// Returns the client's schema and the batches that follow, or `None` if the client sends no schema.
pub(super) async fn batches(
    messages: impl Stream<Item = Result<FlightData, Status>> + Send + 'static,
) -> Result<Option<SendableRecordBatchStream>, Error> {
    let checked = messages.map(|message| {
        let message = message.map_err(|status| FlightError::Tonic(Box::new(status)))?;
        check(&message).map_err(|error| FlightError::ExternalError(Box::new(error)))?;
        Ok(message)
    });
    // Commands without batches have an empty header.
    let checked = checked.try_filter(|message| {
        let holds = !message.data_header.is_empty();
        async move { holds }
    });
    let mut decoder = FlightDataDecoder::new(checked);
    let schema = loop {
        match next(&mut decoder).await? {
            None => return Ok(None),
            Some(DecodedPayload::Schema(schema)) => break schema,
            Some(DecodedPayload::None) => {}
            Some(DecodedPayload::RecordBatch(_)) => {
                return Err(Error::new(PROTOCOL_VIOLATION, "received a batch before its schema"));
            }
        }
    };
    if schema.fields().len() > COLUMNS_MAX {
        let message = format!("a batch can have at most {COLUMNS_MAX} columns");
        return Err(Error::new(SqlState("54011"), message));
    }
    let rest = stream::try_unfold(decoder, next_batch);
    Ok(Some(Box::pin(RecordBatchStreamAdapter::new(schema, rest))))
}

async fn next_batch(
    mut decoder: FlightDataDecoder,
) -> Result<Option<(RecordBatch, FlightDataDecoder)>, DataFusionError> {
    loop {
        match next(&mut decoder).await? {
            None => return Ok(None),
            Some(DecodedPayload::RecordBatch(batch)) => {
                return Ok(Some((batch, decoder)));
            }
            Some(DecodedPayload::Schema(_)) => {
                let error = Error::new(PROTOCOL_VIOLATION, "the stream has a second schema");
                return Err(error.into());
            }
            Some(DecodedPayload::None) => {}
        }
    }
}

/// Refuses messages whose sizes and positions are wrong, which the decoder would trust.
fn check(message: &FlightData) -> Result<(), Error> {
    if message.data_header.is_empty() {
        return Ok(());
    }
    let header = ipc::root_as_message(&message.data_header).map_err(|error| {
        Error::new(PROTOCOL_VIOLATION, format!("malformed Arrow message: {error}"))
    })?;
    let batch = match header.header_type() {
        MessageHeader::RecordBatch => header.header_as_record_batch(),
        MessageHeader::DictionaryBatch => {
            header.header_as_dictionary_batch().and_then(|dictionary| dictionary.data())
        }
        _ => return Ok(()),
    };
    let batch = batch.ok_or_else(|| Error::new(PROTOCOL_VIOLATION, "malformed Arrow batch"))?;
    if batch.compression().is_some() {
        let message = "compressed record batches are not accepted";
        return Err(Error::new(SqlState("0A000"), message));
    }
    check_rows(batch.length())?;
    for node in batch.nodes().into_iter().flatten() {
        check_rows(node.length())?;
        check_rows(node.null_count())?;
    }
    let body = message.data_body.len();
    let inside = |buffer: &ipc::Buffer| {
        let place =
            usize::try_from(buffer.offset()).ok().zip(usize::try_from(buffer.length()).ok());
        let end = place.and_then(|(offset, length)| offset.checked_add(length));
        end.is_some_and(|end| end <= body)
    };
    match batch.buffers().into_iter().flatten().all(inside) {
        true => Ok(()),
        false => Err(Error::new(PROTOCOL_VIOLATION, "an Arrow buffer exceeds the message")),
    }
}

fn check_rows(rows: i64) -> Result<(), Error> {
    if (0..=ROWS_MAX).contains(&rows) {
        return Ok(());
    }
    let message = format!("a batch of {rows} rows exceeds the limit of {ROWS_MAX}");
    Err(Error::new(SqlState("54000"), message))
}

/// Returns the decoder's next payload, and turns a panic of the decoder into an error.
async fn next(decoder: &mut FlightDataDecoder) -> Result<Option<DecodedPayload>, Error> {
    match AssertUnwindSafe(decoder.next()).catch_unwind().await {
        Ok(decoded) => decoded.transpose().map(|one| one.map(|one| one.payload)).map_err(refused),
        Err(_) => Err(Error::new(PROTOCOL_VIOLATION, "malformed Arrow data")),
    }
}

/// Converts an error of the client's stream.
fn refused(error: FlightError) -> Error {
    match error {
        FlightError::ExternalError(error) => match error.downcast::<Error>() {
            Ok(error) => *error,
            Err(other) => Error::new(PROTOCOL_VIOLATION, other),
        },
        FlightError::Tonic(status) => Error::new(
            SqlState("57014"),
            format!("the client's stream ended early: {}", status.message()),
        ),
        other => Error::new(PROTOCOL_VIOLATION, format!("malformed Arrow data: {other}")),
    }
}

/// Returns the column type without dictionary encoding, as tables have it.
pub(super) fn plain_type(data_type: &DataType) -> &DataType {
    match data_type {
        DataType::Dictionary(_, value) => value,
        other => other,
    }
}

/// Returns the type in which this server holds values that a client sends. Clients have byte strings in several types,
/// one of which stands for numerics here.
pub(super) fn server_type(data_type: &DataType) -> DataType {
    let inner = |field: &FieldRef| {
        let data_type = server_type(field.data_type());
        Arc::new(Field::clone(field).with_data_type(data_type))
    };
    match data_type {
        DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
            DataType::Binary
        }
        DataType::Dictionary(_, values) => server_type(values),
        DataType::List(element)
        | DataType::LargeList(element)
        | DataType::FixedSizeList(element, _) => DataType::List(inner(element)),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(inner).collect()),
        other => other.clone(),
    }
}

/// Converts the rows of a client to the types of [`server_type`].
pub(super) fn in_server_types(rows: SendableRecordBatchStream) -> SendableRecordBatchStream {
    let sent = rows.schema();
    let fields = sent.fields().iter().map(|field| {
        let data_type = server_type(field.data_type());
        Field::clone(field).with_data_type(data_type)
    });
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let target = Arc::clone(&schema);
    let rows = rows.map(move |batch| batch.and_then(|batch| in_schema(&batch, &target)));
    Box::pin(RecordBatchStreamAdapter::new(schema, rows))
}

fn in_schema(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, DataFusionError> {
    let columns = batch.columns().iter().zip(schema.fields());
    let columns = columns.map(|(column, field)| cast(column, field.data_type()));
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray, Int32Array, LargeBinaryArray, NullArray},
        ipc::writer::IpcWriteOptions,
    };
    use arrow_flight::{SchemaAsIpc, encode::FlightDataEncoderBuilder};

    use super::*;

    fn batch() -> RecordBatch {
        let schema = Arc::new(Schema::new(vec![Field::new("x", DataType::Int32, true)]));
        RecordBatch::try_new(schema, vec![Arc::new(Int32Array::from(vec![1, 2, 3]))]).unwrap()
    }

    async fn messages(batches: Vec<RecordBatch>) -> Vec<FlightData> {
        let batches = stream::iter(batches.into_iter().map(Ok));
        FlightDataEncoderBuilder::new().build(batches).try_collect().await.unwrap()
    }

    async fn decode(messages: Vec<FlightData>) -> Result<Vec<RecordBatch>, Error> {
        let decoded = batches(stream::iter(messages.into_iter().map(Ok))).await?;
        let Some(decoded) = decoded else { return Ok(Vec::new()) };
        Ok(decoded.try_collect().await?)
    }

    #[tokio::test]
    async fn batches_come_through() {
        let sent = messages(vec![batch(), batch()]).await;
        assert_eq!(decode(sent).await.unwrap(), [batch(), batch()]);
        assert_eq!(decode(Vec::new()).await.unwrap(), []);
        assert_eq!(decode(vec![FlightData::new()]).await.unwrap(), []);
    }

    #[tokio::test]
    async fn byte_strings_of_clients_are_no_numerics() {
        let bytes = LargeBinaryArray::from(vec![&b"\x01\xff"[..]]);
        let field = Field::new("b", DataType::LargeBinary, true);
        let schema = Arc::new(Schema::new(vec![field]));
        let sent = RecordBatch::try_new(Arc::clone(&schema), vec![Arc::new(bytes)]).unwrap();
        let rows = RecordBatchStreamAdapter::new(schema, stream::iter([Ok(sent)]));
        let mut rows = in_server_types(Box::pin(rows));
        assert_eq!(rows.schema().field(0).data_type(), &DataType::Binary);
        let batch = rows.next().await.unwrap().unwrap();
        assert_eq!(batch.column(0).as_binary::<i32>().value(0), b"\x01\xff");
    }

    #[tokio::test]
    async fn broken_messages_are_refused() {
        let sent = messages(vec![batch()]).await;
        let error = decode(sent[1..].to_vec()).await.unwrap_err();
        assert_eq!(error.state, PROTOCOL_VIOLATION);
        let garbage = FlightData::new().with_data_header(vec![7; 40]);
        assert_eq!(decode(vec![garbage]).await.unwrap_err().state, PROTOCOL_VIOLATION);
        for cut in 0..sent[1].data_body.len() {
            let mut short = sent.clone();
            short[1].data_body.truncate(cut);
            // Only padding at the end of the body may be missing.
            assert!(decode(short).await.is_err() || cut >= 12, "body cut at {cut}");
        }
        for at in 0..sent[1].data_header.len() {
            for flip in [0x01, 0x80, 0xff] {
                let mut header = sent[1].data_header.to_vec();
                header[at] ^= flip;
                let mut broken = sent.clone();
                broken[1].data_header = header.into();
                // Some changed bits are harmless, but none may cause a panic.
                let _ = decode(broken).await;
            }
        }
    }

    #[tokio::test]
    async fn claims_of_rows_without_bytes_are_refused() {
        let schema = Arc::new(Schema::new(vec![Field::new("n", DataType::Null, true)]));
        let rows = usize::try_from(ROWS_MAX).unwrap() + 1;
        let huge = RecordBatch::try_new(schema, vec![Arc::new(NullArray::new(rows))]).unwrap();
        let error = decode(messages(vec![huge]).await).await.unwrap_err();
        assert_eq!(error.state, SqlState("54000"));
    }

    #[tokio::test]
    async fn the_same_schema_twice_is_refused() {
        for place in [1, 2] {
            let mut sent = messages(vec![batch()]).await;
            sent.insert(place, sent[0].clone());
            assert_eq!(decode(sent).await.unwrap_err().state, PROTOCOL_VIOLATION);
        }
    }

    #[tokio::test]
    async fn another_schema_in_the_midst_is_refused() {
        let mut sent = messages(vec![batch()]).await;
        let other = Schema::new(vec![Field::new("y", DataType::Utf8, true)]);
        let options = IpcWriteOptions::default();
        sent.push(SchemaAsIpc::new(&other, &options).into());
        assert_eq!(decode(sent).await.unwrap_err().state, PROTOCOL_VIOLATION);
    }
}
