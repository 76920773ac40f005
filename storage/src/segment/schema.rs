//! Binary encoding of a segment's schema.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Mutex, PoisonError, Weak},
};

use arrow::datatypes::{DataType, Field, Metadata, Schema, SchemaRef, TimeUnit};
use hypertide_proto::schema::COLUMNS_MAX;

use crate::codec::{CodecError, Reader, put_sized, put_varint};

const INT16: u8 = 1;
const INT32: u8 = 2;
const INT64: u8 = 3;
const FLOAT32: u8 = 4;
const FLOAT64: u8 = 5;
/// Followed by precision and scale.
const DECIMAL128: u8 = 6;
const BOOLEAN: u8 = 7;
const UTF8: u8 = 8;
const BINARY: u8 = 9;
/// In microseconds.
const TIMESTAMP: u8 = 10;
/// In microseconds; followed by the time zone.
const TIMESTAMP_TZ: u8 = 11;
const DATE32: u8 = 12;

/// Appends a schema, all of whose types must be supported by [`crate::codec::supports`].
pub(super) fn put(out: &mut Vec<u8>, schema: &Schema) {
    put_varint(out, schema.fields().len() as u128);
    for field in schema.fields() {
        put_sized(out, field.name().as_bytes());
        put_type(out, field.data_type());
        out.push(field.is_nullable().into());
        put_metadata(out, field.metadata());
    }
    put_metadata(out, schema.metadata());
}

/// Appends the entries in the order of their keys, so that equal schemas are equal bytes.
fn put_metadata(out: &mut Vec<u8>, metadata: &Metadata) {
    put_varint(out, metadata.len() as u128);
    for (key, value) in metadata.iter() {
        put_sized(out, key.as_bytes());
        put_sized(out, value.as_bytes());
    }
}

fn put_type(out: &mut Vec<u8>, data_type: &DataType) {
    match data_type {
        DataType::Int16 => out.push(INT16),
        DataType::Int32 => out.push(INT32),
        DataType::Int64 => out.push(INT64),
        DataType::Float32 => out.push(FLOAT32),
        DataType::Float64 => out.push(FLOAT64),
        DataType::Decimal128(precision, scale) => {
            out.extend_from_slice(&[DECIMAL128, *precision, scale.cast_unsigned()]);
        }
        DataType::Boolean => out.push(BOOLEAN),
        DataType::Utf8 => out.push(UTF8),
        DataType::Binary => out.push(BINARY),
        DataType::Timestamp(_, None) => out.push(TIMESTAMP),
        DataType::Timestamp(_, Some(zone)) => {
            out.push(TIMESTAMP_TZ);
            put_sized(out, zone.as_bytes());
        }
        DataType::Date32 => out.push(DATE32),
        other => hypertide_proto::self_check!(false, "the caller checked the type {other}"),
    }
}

/// Reads what [`put`] wrote. Equal schemas share their memory, which exceeds the rest of a small segment's header.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<SchemaRef, CodecError> {
    static IN_USE: LazyLock<Mutex<SharedSchemas>> = LazyLock::new(Mutex::default);
    let schema = read_unshared(reader)?;
    let mut encoded = Vec::new();
    put(&mut encoded, &schema);
    Ok(IN_USE.lock().unwrap_or_else(PoisonError::into_inner).share(encoded, schema))
}

/// The schemas that are in use, by their encoding.
#[derive(Default)]
struct SharedSchemas(HashMap<Vec<u8>, Weak<Schema>>);

impl SharedSchemas {
    fn share(&mut self, encoded: Vec<u8>, schema: Schema) -> SchemaRef {
        if let Some(shared) = self.0.get(&encoded).and_then(Weak::upgrade) {
            return shared;
        }
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, schema| schema.strong_count() > 0);
            self.0.reserve(self.0.len());
        }
        let schema = Arc::new(schema);
        self.0.insert(encoded, Arc::downgrade(&schema));
        schema
    }
}

fn read_unshared(reader: &mut Reader<'_>) -> Result<Schema, CodecError> {
    let columns = reader.varint_u64()?;
    if columns > COLUMNS_MAX as u64 {
        return Err(CodecError::Wrong("there are more columns than a table can have"));
    }
    let mut fields = Vec::new();
    for _ in 0..columns {
        let name = reader.text()?.to_owned();
        let data_type = read_type(reader)?;
        let nullable = reader.u8()? != 0;
        let metadata = read_metadata(reader)?;
        fields.push(Field::new(name, data_type, nullable).with_metadata(metadata));
    }
    let metadata = read_metadata(reader)?;
    Ok(Schema::new(fields).with_metadata(metadata))
}

fn read_metadata(reader: &mut Reader<'_>) -> Result<Metadata, CodecError> {
    let mut metadata = Metadata::new();
    for _ in 0..reader.varint_u64()? {
        let entry = (reader.text()?.to_owned(), reader.text()?.to_owned());
        metadata.extend([entry]);
    }
    Ok(metadata)
}

fn read_type(reader: &mut Reader<'_>) -> Result<DataType, CodecError> {
    Ok(match reader.u8()? {
        INT16 => DataType::Int16,
        INT32 => DataType::Int32,
        INT64 => DataType::Int64,
        FLOAT32 => DataType::Float32,
        FLOAT64 => DataType::Float64,
        DECIMAL128 => {
            let (precision, scale) = (reader.u8()?, reader.u8()?.cast_signed());
            if !(1..=38).contains(&precision) || i16::from(scale) > i16::from(precision) {
                return Err(CodecError::Wrong("a decimal has a precision or scale out of range"));
            }
            DataType::Decimal128(precision, scale)
        }
        BOOLEAN => DataType::Boolean,
        UTF8 => DataType::Utf8,
        BINARY => DataType::Binary,
        TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
        TIMESTAMP_TZ => DataType::Timestamp(TimeUnit::Microsecond, Some(reader.text()?.into())),
        DATE32 => DataType::Date32,
        id => return Err(CodecError::Unknown { what: "column type", id }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_schemas_are_shared() {
        let read_back = |default: &str| {
            let metadata = Metadata::from_iter([("default".to_owned(), default.to_owned())]);
            let field = Field::new("value", DataType::Int64, true).with_metadata(metadata);
            let mut encoded = Vec::new();
            put(&mut encoded, &Schema::new(vec![field]));
            read(&mut Reader::new(&encoded)).unwrap()
        };
        let first = read_back("1");
        assert!(Arc::ptr_eq(&first, &read_back("1")));
        assert_ne!(first, read_back("2"));
    }

    #[test]
    fn unused_schemas_are_dropped() {
        let mut schemas = SharedSchemas::default();
        let kept = schemas.share(Vec::new(), Schema::empty());
        for number in 0..1000u32 {
            schemas.share(number.to_le_bytes().into(), Schema::empty());
        }
        assert!(schemas.0.len() < 10);
        assert!(Arc::ptr_eq(&kept, &schemas.share(Vec::new(), Schema::empty())));
    }
}
