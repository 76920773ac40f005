//! Encodes the rows of COPY TO as a Parquet file, one row group at a time.
//!
//! A column gets a type of Parquet if that holds all values of its SQL type. Otherwise it has their text in the default
//! style, so that the file does not depend on the settings of the session.

use std::{collections::BTreeSet, mem, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, FixedSizeBinaryArray, ListArray, RecordBatch, StringBuilder,
    },
    buffer::OffsetBuffer,
    compute::cast,
    datatypes::{
        DataType, Date32Type, Field, Schema, SchemaRef, TimeUnit, TimestampMicrosecondType,
    },
};
use datafusion::execution::SendableRecordBatchStream;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{
    catalog::catalog,
    pg_type::PgType,
    text_output::{TextColumn, TextStyle},
};
use parquet::{
    arrow::{ArrowSchemaConverter, ArrowWriter, arrow_writer::ArrowWriterOptions},
    basic::{Compression, LogicalType, ZstdLevel},
    errors::ParquetError,
    file::properties::{EnabledStatistics, WriterProperties},
    schema::types::{SchemaDescriptor, Type, TypePtr},
};
use uuid::Uuid;

use crate::ParquetPiece;

/// A row group ends at this many rows, or after the batch with which the writer holds this much memory.
const GROUP_ROWS_MAX: usize = 1 << 18;
const GROUP_BYTES: usize = 32 << 20;
const UUID_BYTES: i32 = 16;

/// Returns the pieces of the file. Each batch is a task of its own, so a dropped stream stops after one batch, and a slow
/// client holds no thread.
pub(super) fn encode_parquet(
    rows: SendableRecordBatchStream,
) -> Result<BoxStream<'static, Result<ParquetPiece, Error>>, Error> {
    let schema = rows.schema();
    check_columns(&schema)?;
    let encoder = ParquetEncoder::new(&schema).map_err(encoding_error)?;
    let pieces = stream::try_unfold(Some((rows, encoder)), |state| async move {
        let Some((mut rows, mut encoder)) = state else { return Ok::<_, Error>(None) };
        let batch = rows.try_next().await?;
        let has_more = batch.is_some();
        let task = tokio::task::spawn_blocking(move || (encoder.encode(batch.as_ref()), encoder));
        let (piece, encoder) = task.await.map_err(|_| Error::query_panicked())?;
        Ok(Some((piece.map_err(encoding_error)?, has_more.then_some((rows, encoder)))))
    });
    Ok(pieces.boxed())
}

fn check_columns(schema: &Schema) -> Result<(), Error> {
    if schema.fields().is_empty() {
        return Err(Error::unsupported("a Parquet file without columns"));
    }
    let mut names = BTreeSet::new();
    for name in schema.fields().iter().map(|field| field.name()) {
        if !names.insert(name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(Error::of("42701", message)
                .with_hint("Readers of Parquet find columns by name. Rename one with AS."));
        }
    }
    Ok(())
}

fn encoding_error(error: ParquetError) -> Error {
    Error::of("XX000", format_args!("could not encode the rows as Parquet: {error}"))
}

struct ParquetEncoder {
    writer: ArrowWriter<Vec<u8>>,
    /// The columns as the writer takes them.
    schema: SchemaRef,
    /// The SQL type of each column; for a list, that of its elements.
    value_types: Vec<PgType>,
}

impl ParquetEncoder {
    fn new(source: &Schema) -> Result<Self, ParquetError> {
        let (fields, value_types): (Vec<Field>, Vec<PgType>) =
            source.fields().iter().map(|field| written_field(field)).unzip();
        let schema = Arc::new(Schema::new(fields));
        let plain = ArrowSchemaConverter::new().convert(&schema)?;
        let columns = plain.root_schema().get_fields().iter().zip(&value_types);
        let columns = columns.map(|(column, value_type)| with_logical_type(column, *value_type));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let root = Type::group_type_builder("schema").with_fields(columns).build()?;
        // The writer would keep the indexes of all pages until the end of the file.
        let properties = WriterProperties::builder()
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true)
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_max_row_group_row_count(Some(GROUP_ROWS_MAX));
        let options = ArrowWriterOptions::new()
            .with_properties(properties.build())
            .with_parquet_schema(SchemaDescriptor::new(Arc::new(root)))
            .with_skip_arrow_metadata(true);
        let writer = ArrowWriter::try_new_with_options(Vec::new(), Arc::clone(&schema), options)?;
        Ok(Self { writer, schema, value_types })
    }

    /// Adds a batch, or ends the file if there is none.
    fn encode(&mut self, batch: Option<&RecordBatch>) -> Result<ParquetPiece, ParquetError> {
        if let Some(batch) = batch {
            let columns = batch.columns().iter().zip(self.schema.fields()).zip(&self.value_types);
            let columns = columns.map(|((values, field), value_type)| {
                convert_values(values, *value_type, field.data_type())
            });
            let columns = columns.collect::<Result<Vec<_>, _>>()?;
            self.writer.write(&RecordBatch::try_new(Arc::clone(&self.schema), columns)?)?;
            if self.writer.memory_size() >= GROUP_BYTES {
                self.writer.flush()?;
            }
        } else {
            self.writer.finish()?;
        }
        let rows = batch.map_or(0, RecordBatch::num_rows);
        Ok(ParquetPiece { bytes: mem::take(self.writer.inner_mut()), rows })
    }
}

/// Returns the field that the writer gets for a column, and the SQL type of its innermost values.
fn written_field(field: &Field) -> (Field, PgType) {
    let pg_type = PgType::of_arrow_field(field);
    let (data_type, value_type) = match (field.data_type(), catalog().element_of(pg_type)) {
        (DataType::List(item), Some(element))
            if !pg_type.is_vector() && !item.data_type().is_nested() =>
        {
            let item = Field::new("element", written_type(item.data_type(), element), true);
            (DataType::List(Arc::new(item)), element)
        }
        (data_type, _) => (written_type(data_type, pg_type), pg_type),
    };
    (Field::new(field.name(), data_type, true), value_type)
}

fn written_type(data_type: &DataType, pg_type: PgType) -> DataType {
    use DataType as T;
    match pg_type.arrow_type(None) {
        _ if pg_type == PgType::UUID => T::FixedSizeBinary(UUID_BYTES),
        _ if pg_type == PgType::OID => T::UInt32,
        decimal @ T::Decimal128(..) if decimal == *data_type => decimal,
        native @ (T::Boolean | T::Int16 | T::Int32 | T::Int64 | T::Float32 | T::Float64) => native,
        native @ (T::Binary | T::Date32 | T::Time64(_) | T::Timestamp(..)) => native,
        // This includes intervals: those of Parquet have neither signs nor microseconds.
        _ => T::Utf8,
    }
}

/// Marks UUIDs and JSON, which their Arrow types do not tell from bytes and texts.
fn with_logical_type(column: &TypePtr, value_type: PgType) -> Result<TypePtr, ParquetError> {
    let logical_type = match value_type {
        PgType::UUID => LogicalType::Uuid,
        PgType::JSON | PgType::JSONB => LogicalType::Json,
        _ => return Ok(Arc::clone(column)),
    };
    Ok(Arc::new(match &**column {
        Type::GroupType { basic_info, fields } => {
            let fields = fields.iter().map(|field| with_logical_type(field, value_type));
            let fields = fields.collect::<Result<Vec<_>, _>>()?;
            Type::GroupType { basic_info: basic_info.clone(), fields }
        }
        Type::PrimitiveType { basic_info, physical_type, type_length, .. } => {
            Type::primitive_type_builder(basic_info.name(), *physical_type)
                .with_length(*type_length)
                .with_repetition(basic_info.repetition())
                .with_logical_type(Some(logical_type))
                .build()?
        }
    }))
}

fn convert_values(
    values: &ArrayRef,
    value_type: PgType,
    written: &DataType,
) -> Result<ArrayRef, ParquetError> {
    match written {
        DataType::List(item) => {
            let lists = values.as_list::<i32>();
            // A slice of a batch still has the elements of all rows.
            let offsets = OffsetBuffer::<i32>::from_lengths(lists.offsets().lengths());
            let items =
                lists.values().slice(lists.offsets().first() as usize, offsets.last() as usize);
            let items = convert_values(&items, value_type, item.data_type())?;
            let nulls = lists.nulls().cloned();
            Ok(Arc::new(ListArray::try_new(Arc::clone(item), offsets, items, nulls)?))
        }
        DataType::FixedSizeBinary(_) => parse_uuids(values),
        DataType::Utf8 if values.data_type() != written || value_type.is_composite() => {
            format_values(values, value_type)
        }
        // Parquet defines no infinity. DuckDB takes the greatest number and its negative, not the least number.
        DataType::Date32 => {
            let days = cast(values, written)?;
            let days = days.as_primitive::<Date32Type>();
            Ok(Arc::new(days.unary::<_, Date32Type>(|day| day.max(-i32::MAX))))
        }
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            let times = cast(values, written)?;
            let times = times.as_primitive::<TimestampMicrosecondType>();
            let times = times.unary::<_, TimestampMicrosecondType>(|time| time.max(-i64::MAX));
            Ok(Arc::new(times.with_timezone_opt(zone.clone())))
        }
        _ => Ok(cast(values, written)?),
    }
}

fn parse_uuids(values: &ArrayRef) -> Result<ArrayRef, ParquetError> {
    let texts = cast(values, &DataType::Utf8)?;
    let ids = texts.as_string::<i32>().iter().map(|text| text.map(Uuid::try_parse).transpose());
    let ids = ids.collect::<Result<Vec<_>, _>>();
    let ids = ids.map_err(|error| ParquetError::General(error.to_string()))?;
    Ok(Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(ids.into_iter(), UUID_BYTES)?))
}

fn format_values(values: &ArrayRef, pg_type: PgType) -> Result<ArrayRef, ParquetError> {
    let column = TextColumn::of_type(values, pg_type, TextStyle::default());
    let mut texts = StringBuilder::new();
    let mut text = Vec::new();
    for row in 0..values.len() {
        text.clear();
        let has_value = column.write(row, &mut text);
        texts.append_option(has_value.then_some(std::str::from_utf8(&text)?));
    }
    Ok(Arc::new(texts.finish()))
}

#[cfg(test)]
mod tests {
    use arrow::array::Date32Array;
    use bytes::Bytes;
    use parquet::{
        arrow::arrow_reader::ParquetRecordBatchReader, file::metadata::ParquetMetaDataReader,
    };

    use super::*;

    #[test]
    fn full_row_groups_leave_the_encoder_before_the_end() {
        let days = (0..).take(GROUP_ROWS_MAX).chain([i32::MIN]);
        let days: ArrayRef = Arc::new(Date32Array::from_iter_values(days));
        let batch = RecordBatch::try_from_iter([("day", days)]).unwrap();
        let mut encoder = ParquetEncoder::new(&batch.schema()).unwrap();
        let first = encoder.encode(Some(&batch)).unwrap().bytes;
        let last = encoder.encode(None).unwrap().bytes;
        assert!(first.len() > last.len());
        let footer = ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(last.clone()));
        assert_eq!(footer.unwrap().num_row_groups(), 2);
        let file = Bytes::from([first, last].concat());
        let batches = ParquetRecordBatchReader::try_new(file, GROUP_ROWS_MAX).unwrap();
        let rest = batches.last().unwrap().unwrap();
        assert_eq!(rest.column(0).as_primitive::<Date32Type>().value(0), -i32::MAX);
    }
}
