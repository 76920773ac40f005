//! Decodes PostgreSQL's binary format of values, which parameters and binary COPY use. Pure.
//!
//! Like PostgreSQL's receive functions, a decoder takes its value off the front of the data. The caller checks that
//! nothing is left, since the error for that names the place of the value: see [`read_whole`] and [`read_column`].

mod array;
mod column;
mod network;
mod transcode;

use std::{mem, str};

pub use column::read_column;
pub use network::write_network;
pub use transcode::Transcoder;

use super::{
    calendar::{self, DATE_END, DATE_MIN, DAY_MICROS},
    interval::Interval,
    json,
    numeric::Numeric,
    text_output::write_timetz,
};
use crate::Error;

/// PostgreSQL's epoch, 2000-01-01, in microseconds since the Unix epoch.
pub const EPOCH_MICROS: i64 = 946_684_800_000_000;
/// PostgreSQL's epoch, 2000-01-01, in days since the Unix epoch.
pub const EPOCH_DAYS: i32 = 10_957;
/// Signature at the start of binary COPY data.
pub const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";
/// Version of the binary format of jsonb.
pub const JSONB_VERSION: u8 = 1;
/// Maximum number of bytes of a `name`.
const NAME_BYTES_MAX: usize = 63;
/// Offsets from UTC are less than this number of seconds.
const OFFSET_END: i32 = 16 * 3600;
/// Bytes of a numeric before its digits.
const NUMERIC_HEADER_BYTES: usize = 8;

/// Decodes a value that must consist of all bytes.
pub fn read_whole<'a, T>(
    value: &'a [u8],
    decode: impl FnOnce(&mut &'a [u8]) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut data = value;
    let decoded = decode(&mut data)?;
    match data.is_empty() {
        true => Ok(decoded),
        false => Err(malformed("incorrect binary data format")),
    }
}

/// Decodes a text; refuses zero bytes.
pub fn text(value: &[u8]) -> Result<&str, Error> {
    let text = str::from_utf8(value).map_err(|error| {
        let bad = value.get(error.valid_up_to()).copied().unwrap_or_default();
        not_utf8(bad)
    })?;
    if text.contains('\0') { Err(not_utf8(0)) } else { Ok(text) }
}

fn not_utf8(byte: u8) -> Error {
    Error::of("22021", format_args!("invalid byte sequence for encoding \"UTF8\": 0x{byte:02x}"))
}

/// Error for bytes that are not a value.
fn malformed(message: impl std::fmt::Display) -> Error {
    Error::of("22P03", message)
}

/// Error for data that ends within a value.
fn too_short() -> Error {
    Error::of("08P01", "insufficient data left in message")
}

/// Takes a number of bytes, such as those of an integer.
pub fn take_bytes<const N: usize>(data: &mut &[u8]) -> Result<[u8; N], Error> {
    let (bytes, rest) = data.split_first_chunk().ok_or_else(too_short)?;
    *data = rest;
    Ok(*bytes)
}

/// Takes a number of bytes.
pub fn take_slice<'a>(data: &mut &'a [u8], length: usize) -> Result<&'a [u8], Error> {
    let (bytes, rest) = data.split_at_checked(length).ok_or_else(too_short)?;
    *data = rest;
    Ok(bytes)
}

fn take_byte(data: &mut &[u8]) -> Result<u8, Error> {
    let [byte] = take_bytes(data).map_err(|_| Error::of("08P01", "no data left in message"))?;
    Ok(byte)
}

/// Takes a boolean.
pub fn take_bool(data: &mut &[u8]) -> Result<bool, Error> {
    Ok(take_byte(data)? != 0)
}

/// Takes all data as text.
pub fn take_text<'a>(data: &mut &'a [u8]) -> Result<&'a str, Error> {
    text(mem::take(data))
}

/// Takes a value of type `"char"`. A zero byte is the empty text.
fn take_char<'a>(data: &mut &'a [u8]) -> Result<&'a str, Error> {
    match take_slice(data, 1).map_err(|_| Error::of("08P01", "no data left in message"))? {
        [0] => Ok(""),
        character => text(character),
    }
}

fn take_name<'a>(data: &mut &'a [u8]) -> Result<&'a str, Error> {
    let name = take_text(data)?;
    if name.len() > NAME_BYTES_MAX {
        let detail =
            format_args!("Identifier must be less than {} characters.", NAME_BYTES_MAX + 1);
        return Err(Error::of("42622", "identifier too long").with_detail(detail));
    }
    Ok(name)
}

fn take_json<'a>(data: &mut &'a [u8]) -> Result<&'a str, Error> {
    let text = take_text(data)?;
    json::check(text).map(|()| text)
}

/// Takes a jsonb value, whose text follows a version byte. Returns its canonical form.
pub fn take_jsonb(data: &mut &[u8]) -> Result<String, Error> {
    match take_bytes(data)? {
        [JSONB_VERSION] => json::canonical(take_text(data)?),
        [version] => Err(malformed(format_args!("unsupported jsonb version number {version}"))),
    }
}

/// Takes a uuid and returns its text.
pub fn take_uuid(data: &mut &[u8]) -> Result<String, Error> {
    Ok(uuid::Uuid::from_bytes(take_bytes(data)?).to_string())
}

/// Takes a timestamp and returns microseconds since the Unix epoch; infinity stays infinity.
pub fn take_timestamp(data: &mut &[u8]) -> Result<i64, Error> {
    match i64::from_be_bytes(take_bytes(data)?) {
        infinite @ (i64::MIN | i64::MAX) => Ok(infinite),
        micros => {
            let micros = micros.checked_add(EPOCH_MICROS);
            calendar::check_timestamp(micros.ok_or_else(calendar::timestamp_out_of_range)?)
        }
    }
}

/// Takes a date and returns days since the Unix epoch; infinity stays infinity.
pub fn take_date(data: &mut &[u8]) -> Result<i32, Error> {
    match i32::from_be_bytes(take_bytes(data)?) {
        infinite @ (i32::MIN | i32::MAX) => Ok(infinite),
        days => {
            let days = days.checked_add(EPOCH_DAYS);
            let days = days.filter(|days| (DATE_MIN..DATE_END).contains(days));
            days.ok_or_else(|| Error::of("22008", "date out of range"))
        }
    }
}

/// Takes a time and returns microseconds since midnight.
fn take_time(data: &mut &[u8]) -> Result<i64, Error> {
    let micros = i64::from_be_bytes(take_bytes(data)?);
    match (0..=DAY_MICROS).contains(&micros) {
        true => Ok(micros),
        false => Err(Error::of("22008", "time out of range")),
    }
}

/// Takes a time with its offset, which counts seconds west of UTC, and returns its text.
fn take_timetz(data: &mut &[u8]) -> Result<String, Error> {
    let micros = take_time(data)?;
    let west = i32::from_be_bytes(take_bytes(data)?);
    if !(1 - OFFSET_END..OFFSET_END).contains(&west) {
        return Err(Error::of("22009", "time zone displacement out of range"));
    }
    let mut out = Vec::new();
    write_timetz(micros, -west, &mut out);
    Ok(text(&out)?.to_owned())
}

fn take_interval(data: &mut &[u8]) -> Result<Interval, Error> {
    Ok(Interval {
        micros: i64::from_be_bytes(take_bytes(data)?),
        days: i32::from_be_bytes(take_bytes(data)?),
        months: i32::from_be_bytes(take_bytes(data)?),
    })
}

/// Takes a numeric.
pub fn take_numeric(data: &mut &[u8]) -> Result<Numeric, Error> {
    let count = data.first_chunk().ok_or_else(too_short)?;
    let length = NUMERIC_HEADER_BYTES + 2 * usize::from(u16::from_be_bytes(*count));
    Numeric::from_wire(take_slice(data, length)?)
}

#[cfg(test)]
mod tests;
