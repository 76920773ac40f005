//! The types of a Parquet file, corrected where the defaults of the `parquet` crate would change values.

use std::{collections::HashMap, fs::File, slice, sync::Arc};

use anyhow::Context;
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use parquet::{
    arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions},
    basic::{ConvertedType, LogicalType, Type as PhysicalType},
    file::metadata::{FileMetaData, ParquetMetaData, ParquetMetaDataReader},
    schema::types::{ColumnDescPtr, ColumnDescriptor, SchemaDescriptor, Type, TypePtr},
};

/// Key in the metadata of a field whose Arrow type does not tell its SQL type.
const SQL_TYPE_KEY: &str = "hypertide.load.type";

/// Returns the metadata by which to decode a file, and its fields for [`sql_type`].
pub(super) fn read_schema(file: &File) -> anyhow::Result<(ArrowReaderMetadata, Fields)> {
    let stored = ParquetMetaDataReader::new().parse_and_finish(file)?;
    let footer = stored.file_metadata();
    let leaves = footer.schema_descr().columns();
    // Some writers leave the footer's count at 0, and the crate then reads no row.
    let rows =
        stored.row_groups().iter().try_fold(0, |sum, group| group.num_rows().checked_add(sum));
    let corrected = FileMetaData::new(
        footer.version(),
        rows.context("it claims too many rows")?,
        footer.created_by().map(str::to_owned),
        footer.key_value_metadata().cloned(),
        Arc::new(SchemaDescriptor::new(with_raw_intervals(
            &footer.schema_descr().root_schema_ptr(),
        )?)),
        footer.column_orders().cloned(),
    );
    let corrected = Arc::new(ParquetMetaData::new(corrected, stored.row_groups().to_vec()));
    let mut metadata =
        ArrowReaderMetadata::try_new(Arc::clone(&corrected), ArrowReaderOptions::new())?;
    if leaves.iter().any(|leaf| leaf.physical_type() == PhysicalType::INT96) {
        let fields = map_leaves(metadata.schema().fields(), &mut leaves.iter(), with_microseconds);
        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        metadata = ArrowReaderMetadata::try_new(corrected, options)?;
    }
    let fields = map_leaves(metadata.schema().fields(), &mut leaves.iter(), with_sql_type);
    Ok((metadata, fields))
}

/// Declares intervals as bytes: the crate reads either their months, or their days and time.
fn with_raw_intervals(stored: &TypePtr) -> parquet::errors::Result<TypePtr> {
    Ok(match &**stored {
        Type::GroupType { basic_info, fields } => Arc::new(Type::GroupType {
            basic_info: basic_info.clone(),
            fields: fields.iter().map(with_raw_intervals).collect::<Result<_, _>>()?,
        }),
        Type::PrimitiveType { basic_info, physical_type, type_length, .. }
            if basic_info.converted_type() == ConvertedType::INTERVAL =>
        {
            let raw = Type::primitive_type_builder(basic_info.name(), *physical_type);
            Arc::new(
                raw.with_length(*type_length).with_repetition(basic_info.repetition()).build()?,
            )
        }
        Type::PrimitiveType { .. } => Arc::clone(stored),
    })
}

/// Asks for INT96 in microseconds: nanoseconds wrap around outside the years 1677 to 2262.
fn with_microseconds(field: Field, leaf: &ColumnDescriptor) -> Field {
    let zone = match field.data_type() {
        _ if leaf.physical_type() != PhysicalType::INT96 => return field,
        DataType::Timestamp(_, zone) => zone.clone(),
        _ => None,
    };
    field.with_data_type(DataType::Timestamp(TimeUnit::Microsecond, zone))
}

/// Replaces the metadata of a field, so that no file can name its own SQL type.
fn with_sql_type(field: Field, leaf: &ColumnDescriptor) -> Field {
    let name = match (leaf.self_type().get_basic_info().logical_type_ref(), leaf.converted_type()) {
        (Some(LogicalType::Uuid), _) => "uuid".to_owned(),
        (Some(LogicalType::Json), _) if leaf.max_rep_level() == 0 => "jsonb".to_owned(),
        (_, ConvertedType::INTERVAL) => "interval".to_owned(),
        _ => arrow_sql_type(field.data_type()),
    };
    field.with_metadata(HashMap::from([(SQL_TYPE_KEY.to_owned(), name)]))
}

type LeafChange = fn(Field, &ColumnDescriptor) -> Field;

/// Changes the innermost fields, which have the order of the stored columns.
fn map_leaves(
    fields: &Fields,
    leaves: &mut slice::Iter<'_, ColumnDescPtr>,
    change: LeafChange,
) -> Fields {
    fields.iter().map(|field| map_field(field, leaves, change)).collect()
}

fn map_field(
    field: &Field,
    leaves: &mut slice::Iter<'_, ColumnDescPtr>,
    change: LeafChange,
) -> FieldRef {
    use DataType as T;
    let data_type = match field.data_type() {
        T::Struct(fields) => T::Struct(map_leaves(fields, leaves, change)),
        T::Map(entry, is_sorted) => T::Map(map_field(entry, leaves, change), *is_sorted),
        T::List(item) | T::ListView(item) => T::List(map_field(item, leaves, change)),
        T::LargeList(item) | T::LargeListView(item) => {
            T::LargeList(map_field(item, leaves, change))
        }
        T::FixedSizeList(item, size) => T::FixedSizeList(map_field(item, leaves, change), *size),
        _ => return Arc::new(change(field.clone(), leaves.next().expect("each field is stored"))),
    };
    Arc::new(Field::new(field.name(), data_type, field.is_nullable()))
}

/// Returns the SQL type that holds the values of a field from [`read_schema`].
pub(super) fn sql_type(field: &Field) -> String {
    field.metadata().get(SQL_TYPE_KEY).cloned().unwrap_or_else(|| arrow_sql_type(field.data_type()))
}

fn arrow_sql_type(data_type: &DataType) -> String {
    use DataType as T;
    let name = match data_type {
        T::Boolean => "boolean",
        T::Int8 | T::Int16 | T::UInt8 => "smallint",
        T::Int32 | T::UInt16 => "integer",
        T::Int64 | T::UInt32 => "bigint",
        T::UInt64 => "numeric(20)",
        T::Float16 | T::Float32 => "real",
        T::Float64 => "double precision",
        T::Decimal32(digits, scale)
        | T::Decimal64(digits, scale)
        | T::Decimal128(digits, scale)
        | T::Decimal256(digits, scale) => return format!("numeric({digits}, {scale})"),
        T::Timestamp(..) => "timestamptz",
        T::Date32 | T::Date64 => "date",
        T::Time32(_) | T::Time64(_) => "time",
        T::Duration(_) | T::Interval(_) => "interval",
        T::Binary | T::LargeBinary | T::BinaryView | T::FixedSizeBinary(_) => "bytea",
        T::Dictionary(_, values) => return arrow_sql_type(values),
        T::List(item) | T::LargeList(item) | T::FixedSizeList(item, _)
            if !item.data_type().is_nested() =>
        {
            return format!("{}[]", sql_type(item));
        }
        nested if nested.is_nested() => "jsonb",
        _ => "text",
    };
    name.to_owned()
}
