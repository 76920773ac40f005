//! Reads Arrow IPC streams from untrusted senders: validates everything that Arrow's reader assumes.
//!
//! ```text
//! message  0xffffffff u32 | length of the metadata u32 | metadata, a flatbuffer | body
//! stream   a message with a schema | messages with dictionaries and record batches | 0xffffffff u32 | 0 u32
//! ```
//!
//! A dictionary precedes the first batch that uses it, and is valid until another one with the same id replaces it.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    buffer::Buffer,
    datatypes::{DataType, Field, Schema, SchemaRef},
    ipc::{self, convert::try_fb_to_schema, reader::read_record_batch},
};
use hypertide_proto::schema::COLUMNS_MAX;

use super::{DICTIONARY_ENTRIES_MAX, shared_schemas::share_schema};

const CONTINUATION: u32 = u32::MAX;

/// Dictionaries by their id in the schema.
type Dictionaries = HashMap<i64, ArrayRef>;

/// Description of a fault in a stream.
type Wrong = String;

/// Reads all batches of a stream, which together may have at most `rows_max` rows.
pub(super) fn read(stream: Buffer, rows_max: usize) -> Result<Vec<RecordBatch>, Wrong> {
    let mut messages = Messages { stream: &stream, rest: &stream };
    let first = messages.next()?.ok_or("there is no schema")?;
    let (message, _) = stream.split_at(stream.len() - messages.rest.len());
    let schema = share_schema(message, || read_schema(&first))?;
    let texts = Arc::new(Schema::new(vec![Field::new("", DataType::Utf8, true)]));
    let (mut batches, mut dictionaries) = (Vec::new(), Dictionaries::new());
    let mut rows_left = rows_max;
    while let Some(next) = messages.next()? {
        let root = next.root;
        if let Some(dictionary) = root.header_as_dictionary_batch() {
            let values = read_dictionary(&next, dictionary, &texts)?;
            dictionaries.insert(dictionary.id(), values);
            continue;
        }
        let batch = root.header_as_record_batch().ok_or("a message is neither schema nor rows")?;
        let batch = read_batch(&next, batch, (&schema, &dictionaries), rows_left)?;
        rows_left -= batch.num_rows();
        batches.push(batch);
    }
    Ok(batches)
}

/// The metadata and the body of a message.
struct Message<'a> {
    /// The metadata, whose structure flatbuffers has verified.
    root: ipc::Message<'a>,
    body: Buffer,
}

fn root(metadata: &[u8]) -> Result<ipc::Message<'_>, Wrong> {
    ipc::root_as_message(metadata).map_err(|error| format!("malformed metadata: {error}"))
}

/// Splits a stream into its messages.
struct Messages<'a> {
    stream: &'a Buffer,
    rest: &'a [u8],
}

impl<'a> Messages<'a> {
    fn next(&mut self) -> Result<Option<Message<'a>>, Wrong> {
        if self.number()? != CONTINUATION {
            return Err("a message has no valid start marker".to_owned());
        }
        let metadata_bytes = self.number()? as usize;
        if metadata_bytes == 0 {
            let rest = self.rest.len();
            let ended = rest == 0;
            return ended
                .then_some(None)
                .ok_or_else(|| format!("{rest} extra bytes follow the end of the stream"));
        }
        let root = root(self.take(metadata_bytes)?)?;
        let body_bytes = usize::try_from(root.bodyLength())
            .map_err(|_| "the body of a message has a negative length")?;
        let start = self.stream.len() - self.rest.len();
        self.take(body_bytes)?;
        let body = self.stream.slice_with_length(start, body_bytes);
        Ok(Some(Message { root, body }))
    }

    fn number(&mut self) -> Result<u32, Wrong> {
        let bytes = self.take(size_of::<u32>())?;
        let bytes = bytes.first_chunk().ok_or("the stream ends early")?;
        Ok(u32::from_le_bytes(*bytes))
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], Wrong> {
        Ok(self.rest.split_off(..len).ok_or("the stream ends early")?)
    }
}

fn read_schema(message: &Message<'_>) -> Result<Schema, Wrong> {
    let root = message.root;
    let schema = root.header_as_schema().ok_or("the first message is not a schema")?;
    if root.version() != ipc::MetadataVersion::V5 || !message.body.is_empty() {
        return Err("the schema message has a version other than 5, or a body".to_owned());
    }
    if schema.endianness() != ipc::Endianness::Little {
        return Err("the stream is not little endian".to_owned());
    }
    let fields = schema.fields().ok_or("the schema has no fields")?;
    if fields.len() > COLUMNS_MAX {
        return Err(format!("there are more than {COLUMNS_MAX} columns"));
    }
    for field in fields {
        if !known(&field) {
            let name = field.name().unwrap_or_default();
            return Err(format!("column \"{name}\" has an unsupported type"));
        }
    }
    let schema = try_fb_to_schema(schema).map_err(|error| error.to_string())?;
    hypertide_proto::self_check!(
        schema.fields().iter().all(|field| super::supports(field.data_type()))
    );
    Ok(schema)
}

/// Returns true if tables can have columns of this type, which Arrow then converts without a panic.
fn known(field: &ipc::Field<'_>) -> bool {
    if field.children().is_some_and(|children| !children.is_empty()) {
        return false;
    }
    if let Some(dictionary) = field.dictionary() {
        let keys = |keys: ipc::Int<'_>| !keys.is_signed() && keys.bitWidth() == 16;
        return dictionary.indexType().is_some_and(keys) && field.type_as_utf_8().is_some();
    }
    let known = match field.type_type() {
        ipc::Type::Int => {
            field.type_as_int().map(|int| int.is_signed() && matches!(int.bitWidth(), 16 | 32 | 64))
        }
        ipc::Type::FloatingPoint => field.type_as_floating_point().map(|float| {
            matches!(float.precision(), ipc::Precision::SINGLE | ipc::Precision::DOUBLE)
        }),
        ipc::Type::Decimal => field.type_as_decimal().map(|decimal| {
            let precision = decimal.precision();
            let scales = i32::from(i8::MIN)..=precision;
            decimal.bitWidth() == 128
                && (1..=38).contains(&precision)
                && scales.contains(&decimal.scale())
        }),
        ipc::Type::Timestamp => field
            .type_as_timestamp()
            .map(|timestamp| timestamp.unit() == ipc::TimeUnit::MICROSECOND),
        ipc::Type::Date => field.type_as_date().map(|date| date.unit() == ipc::DateUnit::DAY),
        ipc::Type::Bool => field.type_as_bool().map(|_| true),
        ipc::Type::Utf8 => field.type_as_utf_8().map(|_| true),
        ipc::Type::Binary => field.type_as_binary().map(|_| true),
        _ => None,
    };
    known.unwrap_or(false)
}

/// Reads the entries of a dictionary.
fn read_dictionary(
    message: &Message<'_>,
    dictionary: ipc::DictionaryBatch<'_>,
    texts: &SchemaRef,
) -> Result<ArrayRef, Wrong> {
    if dictionary.isDelta() {
        return Err("delta dictionaries are not supported".to_owned());
    }
    let entries = dictionary.data().ok_or("a dictionary has no entries")?;
    let entries =
        read_batch(message, entries, (texts, &Dictionaries::new()), DICTIONARY_ENTRIES_MAX)?;
    match entries.columns().first() {
        Some(entries) if entries.null_count() == 0 => Ok(Arc::clone(entries)),
        Some(_) => Err("a dictionary has a null entry".to_owned()),
        None => Err("a dictionary has no entries".to_owned()),
    }
}

fn read_batch(
    message: &Message<'_>,
    batch: ipc::RecordBatch<'_>,
    (schema, dictionaries): (&SchemaRef, &Dictionaries),
    rows_max: usize,
) -> Result<RecordBatch, Wrong> {
    if batch.compression().is_some() {
        return Err("the body of a message is compressed".to_owned());
    }
    if batch.variadicBufferCounts().is_some_and(|counts| !counts.is_empty()) {
        return Err("a batch has variadic buffers, which none of its types use".to_owned());
    }
    check_rows(&batch, schema, rows_max)?;
    check_buffers(&batch, schema, message.body.len())?;
    let (body, version) = (&message.body, message.root.version());
    // Arrow validates the rest: offsets, UTF-8, null counts, and that keys are within their dictionary.
    read_record_batch(body, batch, Arc::clone(schema), dictionaries, None, &version)
        .map_err(|error| error.to_string())
}

fn check_rows(
    batch: &ipc::RecordBatch<'_>,
    schema: &SchemaRef,
    rows_max: usize,
) -> Result<(), Wrong> {
    let rows = batch.length();
    if !usize::try_from(rows).is_ok_and(|rows| rows <= rows_max) {
        return Err(format!("a batch has {rows} rows, outside of the range 0 to {rows_max}"));
    }
    let nodes = batch.nodes().ok_or("a batch has no columns")?;
    if nodes.len() != schema.fields().len() {
        return Err("a batch and its schema differ in the number of columns".to_owned());
    }
    let whole =
        |node: &ipc::FieldNode| node.length() == rows && (0..=rows).contains(&node.null_count());
    let all = nodes.iter().all(whole);
    all.then_some(())
        .ok_or_else(|| "a column and its batch differ in the number of rows".to_owned())
}

/// Checks that every column has its buffers, that they lie within the body, and that they are long enough for its rows.
fn check_buffers(
    batch: &ipc::RecordBatch<'_>,
    schema: &SchemaRef,
    body_bytes: usize,
) -> Result<(), Wrong> {
    let nodes = batch.nodes().ok_or("a batch has no columns")?;
    let mut buffers = batch.buffers().ok_or("a batch has no buffers")?.iter();
    for (field, node) in schema.fields().iter().zip(nodes) {
        for needed in buffers_of(field.data_type(), node).into_iter().flatten() {
            let buffer = buffers.next().ok_or("a batch has fewer buffers than its columns need")?;
            let len =
                length_inside(buffer, body_bytes).ok_or("a buffer lies outside of its message")?;
            if len < needed.bytes_min || len % needed.multiple != 0 {
                let name = field.name();
                return Err(format!("column \"{name}\" has a buffer that does not fit its rows"));
            }
        }
    }
    let left = buffers.len();
    if left > 0 {
        return Err(format!("a batch has {left} buffers more than its columns need"));
    }
    Ok(())
}

/// Arrow's requirements for a buffer.
struct Needed {
    bytes_min: usize,
    /// The length must be a multiple of this.
    multiple: usize,
}

/// Returns the requirements for a column's buffers: validity, then values, or else offsets and bytes.
fn buffers_of(data_type: &DataType, node: &ipc::FieldNode) -> [Option<Needed>; 3] {
    const OFFSET_BYTES: usize = size_of::<i32>();
    let needed = |bytes_min| Some(Needed { bytes_min, multiple: 1 });
    // `check_rows` has verified that the length is neither negative nor too large.
    let rows = usize::try_from(node.length()).unwrap_or(usize::MAX);
    let bitmap_bytes = rows.div_ceil(8);
    let validity = needed(if node.null_count() > 0 { bitmap_bytes } else { 0 });
    match data_type {
        DataType::Boolean => [validity, needed(bitmap_bytes), None],
        DataType::Utf8 | DataType::Binary => {
            // Arrow allows an empty column to omit its single offset.
            let offsets = if rows == 0 { 0 } else { rows + 1 };
            let bytes_min = offsets * OFFSET_BYTES;
            [validity, Some(Needed { bytes_min, multiple: OFFSET_BYTES }), needed(0)]
        }
        DataType::Dictionary(keys, _) => {
            [validity, needed(rows * keys.primitive_width().unwrap_or(0)), None]
        }
        other => [validity, needed(rows * other.primitive_width().unwrap_or(0)), None],
    }
}

/// Returns the length of a buffer, or `None` if it does not lie within the body.
fn length_inside(buffer: &ipc::Buffer, body_bytes: usize) -> Option<usize> {
    let start = usize::try_from(buffer.offset()).ok()?;
    let len = usize::try_from(buffer.length()).ok()?;
    (start.checked_add(len)? <= body_bytes).then_some(len)
}
