//! Converts messages for a client whose `client_encoding` is not UTF8. The rest of the server reads and writes only UTF-8.

use hypertide_runtime::Error;
use hypertide_sql::pg_types::{binary::Transcoder, encoding::TextEncoding, pg_type::PgType};

use super::frontend::{Bind, Format};

/// Size of the type and length of a message.
const HEADER_BYTES: usize = 5;
/// Size of a number of columns.
const COUNT_BYTES: usize = 2;
/// Size of what follows the name of a column in RowDescription, with the zero byte.
const COLUMN_TAIL_BYTES: usize = 19;

/// Converts the parameters of a Bind message to UTF-8.
pub(super) fn decode_parameters(
    bind: &mut Bind,
    types: &[PgType],
    encoding: TextEncoding,
) -> Result<(), Error> {
    if encoding == TextEncoding::Utf8 {
        return Ok(());
    }
    for (at, pg_type) in types.iter().enumerate() {
        let pg_type = wire_type(*pg_type, bind.format(at));
        if let Some(Some(value)) = bind.values.get_mut(at) {
            *value = Transcoder::Decode(encoding).convert_value(pg_type, value)?.into();
        }
    }
    Ok(())
}

/// Appends a message that holds no rows. Characters that the client cannot receive become `?`.
pub(super) fn append_message(message: &[u8], encoding: TextEncoding, out: &mut Vec<u8>) {
    let kind = message.first().filter(|_| encoding != TextEncoding::Utf8);
    let Some(kind @ (b'A' | b'E' | b'N' | b'S' | b'T')) = kind else {
        return out.extend_from_slice(message);
    };
    let (_, body) = message.split_at(HEADER_BYTES);
    match kind {
        b'A' => {
            let (pid, texts) = body.split_at(size_of::<i32>());
            append_frame(*kind, &[pid, &encoding.encode_lossy(texts)].concat(), out);
        }
        b'T' => append_frame(*kind, &encode_column_names(body, encoding), out),
        _ => append_frame(*kind, &encoding.encode_lossy(body), out),
    }
}

/// Converts the DataRow message from `start` to the end of a buffer. After an error, the buffer ends at `start`.
pub(super) fn encode_row(
    buffer: &mut Vec<u8>,
    start: usize,
    types: &[(PgType, Format)],
    encoding: TextEncoding,
) -> Result<(), Error> {
    if encoding != TextEncoding::Utf8 {
        let mut tuple = buffer.split_off(start + HEADER_BYTES);
        buffer.truncate(start);
        encode_tuple(&mut tuple, 0, types, encoding)?;
        append_frame(b'D', &tuple, buffer);
    }
    Ok(())
}

/// Converts the tuple from `start` to the end of a buffer: a number of values, then each with its length.
pub(super) fn encode_tuple(
    buffer: &mut Vec<u8>,
    start: usize,
    types: &[(PgType, Format)],
    encoding: TextEncoding,
) -> Result<(), Error> {
    if encoding != TextEncoding::Utf8 {
        let values = buffer.split_off(start + COUNT_BYTES);
        let mut rest = values.as_slice();
        for (pg_type, format) in types {
            Transcoder::Encode(encoding).convert_field(
                wire_type(*pg_type, *format),
                &mut rest,
                buffer,
            )?;
        }
    }
    Ok(())
}

fn encode_column_names(description: &[u8], encoding: TextEncoding) -> Vec<u8> {
    let (count, mut rest) = description.split_at(COUNT_BYTES);
    let mut body = count.to_vec();
    while let Some(end) = memchr::memchr(0, rest) {
        let (column, after) = rest.split_at(end + COLUMN_TAIL_BYTES);
        let (name, tail) = column.split_at(end);
        body.extend_from_slice(&encoding.encode_lossy(name));
        body.extend_from_slice(tail);
        rest = after;
    }
    body
}

fn append_frame(kind: u8, body: &[u8], out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(&(body.len() as u32 + 4).to_be_bytes());
    out.extend_from_slice(body);
}

/// Returns the type whose binary form a value has on the wire.
const fn wire_type(pg_type: PgType, format: Format) -> PgType {
    match format {
        Format::Text => PgType::TEXT,
        Format::Binary => pg_type,
    }
}
