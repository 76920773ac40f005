//! Encoding of record batches for the way from the access node into the journal.
//!
//! A payload is an Arrow IPC stream of one or more record batches of one schema, zstd-compressed as a whole. The
//! buffers of all decoded batches point into the one decompressed stream, so that nothing is copied.
//!
//! Text columns may be dictionary-encoded with 16-bit keys ([`texts_type`]): the tags of a metric then take two bytes a
//! row instead of a dozen on the wire, in the journal and in memory. [`plain_schema`] gives the schema without
//! dictionaries.
//!
//! Payloads arrive over the network. Arrow's reader panics on malformed input, so `batch/ipc.rs` checks every length
//! and offset in a stream before Arrow uses it. Only the column types of `hypertide_proto::schema` are accepted.

mod ipc;
mod shared_schemas;
mod slices;
#[cfg(test)]
mod tests;

pub use slices::split_by_bytes;

use std::sync::Arc;

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, Schema, SchemaRef},
    error::ArrowError,
    ipc::writer::{IpcWriteOptions, StreamWriter},
};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use crate::{Error, codec};

/// Maximum size of a payload after decompression, in bytes.
pub const DECODED_BYTES_MAX: usize = 256 << 20;
/// Maximum number of rows in a payload.
pub const ROWS_MAX: usize = 1 << 24;
/// Maximum number of entries in a dictionary: the number of distinct 16-bit keys.
pub const DICTIONARY_ENTRIES_MAX: usize = 1 << 16;

const _: () = assert!(DECODED_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(ROWS_MAX <= u32::MAX as usize);
// Every value that fits a payload must also fit a block of a segment.
const _: () = assert!(DECODED_BYTES_MAX <= codec::VALUE_BYTES_MAX);

/// An encoded payload with its row count, hash and sizes.
#[derive(Clone, Debug)]
pub struct Encoded {
    /// Number of rows.
    pub rows: u32,
    /// xxh3-128 of `payload`.
    pub hash: u128,
    /// The compressed bytes.
    pub payload: Bytes,
    /// Size after decompression, in bytes.
    pub decoded_bytes: u32,
}

/// Returns the Arrow type of a dictionary-encoded text column.
#[must_use]
pub fn texts_type() -> DataType {
    DataType::Dictionary(Box::new(DataType::UInt16), Box::new(DataType::Utf8))
}

/// Returns true if payloads can carry columns of this type.
fn supports(data_type: &DataType) -> bool {
    codec::supports(data_type) || *data_type == texts_type()
}

/// Returns the type that the table declares for a column: the type without its dictionary.
#[must_use]
pub fn plain_type(data_type: &DataType) -> &DataType {
    match data_type {
        DataType::Dictionary(_, values) => values,
        other => other,
    }
}

/// Returns the schema that the table declares: all columns without dictionaries.
#[must_use]
pub fn plain_schema(schema: &SchemaRef) -> SchemaRef {
    if !schema.fields().iter().any(|field| matches!(field.data_type(), DataType::Dictionary(..))) {
        return Arc::clone(schema);
    }
    let fields = schema.fields().iter().map(|field| {
        let plain = plain_type(field.data_type()).clone();
        field.as_ref().clone().with_data_type(plain)
    });
    Arc::new(Schema::new_with_metadata(fields.collect::<Vec<_>>(), schema.metadata().clone()))
}

/// Encodes a batch. Fails if it exceeds [`ROWS_MAX`] or [`DECODED_BYTES_MAX`], in which case the sender must split it,
/// or if a column has a type that no table can have.
pub fn encode(batch: &RecordBatch) -> Result<Encoded, Error> {
    encode_with(batch, codec::compress)
}

/// Like [`encode`], but spends less time on a few rows. Its hashes differ from those that write ids remember.
pub fn encode_quickly(batch: &RecordBatch) -> Result<Encoded, Error> {
    encode_with(batch, codec::compress_quickly)
}

fn encode_with(
    batch: &RecordBatch,
    compress: fn(&[u8]) -> std::io::Result<Vec<u8>>,
) -> Result<Encoded, Error> {
    check(batch)?;
    // A generous estimate, so that the growing buffer is rarely reallocated.
    let guess = bytes_of(batch) + 4096 + batch.num_columns() * 512;
    let stream = write(batch, guess.min(DECODED_BYTES_MAX))
        .map_err(|error| Error::Invalid(format!("cannot encode rows: {error}")))?;
    if stream.len() > DECODED_BYTES_MAX {
        let bytes = stream.len();
        let what = format!("a batch of {bytes} bytes exceeds the limit of {DECODED_BYTES_MAX}");
        return Err(Error::Invalid(what));
    }
    let mut payload = compress(&stream).map_err(|error| Error::Disk {
        action: "compress rows".to_owned(),
        cause: Box::new(error),
    })?;
    // Compression reserves space for the worst case, which would stay allocated as long as the payload is queued.
    payload.shrink_to_fit();
    Ok(Encoded {
        rows: batch.num_rows() as u32,
        hash: hash(&payload),
        payload: payload.into(),
        decoded_bytes: stream.len() as u32,
    })
}

/// Returns the bytes that the rows of a batch occupy, without the rest of the buffers that a slice shares.
#[must_use]
pub fn bytes_of(batch: &RecordBatch) -> usize {
    let sizes = batch.columns().iter();
    sizes.map(|array| array.to_data().get_slice_memory_size().unwrap_or(0)).sum()
}

/// Returns the hash of a payload, as in [`Encoded::hash`].
#[must_use]
pub fn hash(payload: &[u8]) -> u128 {
    xxh3_128(payload)
}

fn check(batch: &RecordBatch) -> Result<(), Error> {
    if batch.num_rows() > ROWS_MAX {
        let rows = batch.num_rows();
        return Err(Error::Invalid(format!(
            "a batch of {rows} rows exceeds the limit of {ROWS_MAX}"
        )));
    }
    for field in batch.schema_ref().fields() {
        if !supports(field.data_type()) {
            let (name, data_type) = (field.name(), field.data_type());
            let what = format!("column \"{name}\" has the unsupported type {data_type}");
            return Err(Error::Invalid(what));
        }
    }
    Ok(())
}

fn write(batch: &RecordBatch, capacity: usize) -> Result<Vec<u8>, ArrowError> {
    let options = IpcWriteOptions::default();
    let out = Vec::with_capacity(capacity);
    let mut writer = StreamWriter::try_new_with_options(out, batch.schema_ref(), options)?;
    writer.write(batch)?;
    writer.into_inner()
}

/// Decodes a payload from an untrusted source: every length and offset in it is checked.
pub fn decode(payload: &[u8], decoded_bytes: u32) -> Result<Vec<RecordBatch>, Error> {
    let bytes = decoded_bytes as usize;
    if bytes > DECODED_BYTES_MAX {
        let what = format!("a payload of {bytes} bytes exceeds the limit of {DECODED_BYTES_MAX}");
        return Err(Error::Invalid(what));
    }
    let stream = codec::decompress(payload, bytes)
        .map_err(|error| Error::Invalid(format!("cannot decompress rows: {error}")))?;
    ipc::read(stream.into(), ROWS_MAX)
        .map_err(|what| Error::Invalid(format!("cannot decode rows: {what}")))
}
