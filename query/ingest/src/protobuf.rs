//! The protobuf wire format on borrowed bytes. Reading allocates nothing, whereas generated code turns an empty
//! message of two bytes into a large struct.

use std::iter;

use prost::encoding::{WireType, decode_varint, encode_key, encode_varint};

use crate::{BodyError, checks::DecodeFault};

/// The value of a field. An absent one reads as zero or empty.
#[derive(Clone, Copy)]
pub(crate) enum WireValue<'a> {
    Absent,
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32,
}

/// A cut message, or a field of the wrong wire type.
pub(crate) struct MalformedMessage;

pub(crate) type WireResult<T> = Result<T, MalformedMessage>;

impl<'a> WireValue<'a> {
    pub(crate) fn is_present(self) -> bool {
        !matches!(self, Self::Absent)
    }

    pub(crate) fn varint(self) -> WireResult<u64> {
        match self {
            Self::Absent => Ok(0),
            Self::Varint(value) => Ok(value),
            _ => Err(MalformedMessage),
        }
    }

    pub(crate) fn sint32(self) -> WireResult<i32> {
        Ok(from_zigzag(self.varint()? & 0xffff_ffff) as i32)
    }

    pub(crate) fn fixed64(self) -> WireResult<u64> {
        match self {
            Self::Absent => Ok(0),
            Self::Fixed64(value) => Ok(value),
            _ => Err(MalformedMessage),
        }
    }

    pub(crate) fn double(self) -> WireResult<f64> {
        self.fixed64().map(f64::from_bits)
    }

    pub(crate) fn bytes(self) -> WireResult<&'a [u8]> {
        match self {
            Self::Absent => Ok(&[]),
            Self::Bytes(value) => Ok(value),
            _ => Err(MalformedMessage),
        }
    }
}

impl From<MalformedMessage> for BodyError {
    fn from(_: MalformedMessage) -> Self {
        Self::Invalid("the body is cut or is not the expected protobuf message".into())
    }
}

impl From<MalformedMessage> for DecodeFault {
    fn from(error: MalformedMessage) -> Self {
        Self::Body(error.into())
    }
}

/// Iterates over the numbers and values of a message's fields.
#[inline]
pub(crate) fn fields(mut message: &[u8]) -> impl Iterator<Item = WireResult<(u32, WireValue<'_>)>> {
    iter::from_fn(move || {
        (!message.is_empty()).then(|| take_field(&mut message).inspect_err(|_| message = &[]))
    })
}

/// Returns the last value of each of the given fields.
#[inline]
pub(crate) fn pick_fields<const N: usize>(
    mut message: &[u8],
    numbers: [u32; N],
) -> WireResult<[WireValue<'_>; N]> {
    let mut values = [WireValue::Absent; N];
    while !message.is_empty() {
        let (number, value) = take_field(&mut message)?;
        if let Some((slot, _)) = values.iter_mut().zip(numbers).find(|own| own.1 == number) {
            *slot = value;
        }
    }
    Ok(values)
}

/// Iterates over a repeated field of messages or strings.
pub(crate) fn repeated_bytes(
    message: &[u8],
    number: u32,
) -> impl Iterator<Item = WireResult<&[u8]>> {
    repeated_values(message, number).map(|value| value?.bytes())
}

pub(crate) fn repeated_varints(
    message: &[u8],
    number: u32,
) -> impl Iterator<Item = WireResult<u64>> {
    repeated_numbers(message, number, take_varint, WireValue::varint)
}

pub(crate) fn repeated_fixed64(
    message: &[u8],
    number: u32,
) -> impl Iterator<Item = WireResult<u64>> {
    repeated_numbers(message, number, take_fixed64, WireValue::fixed64)
}

/// Iterates over numbers that may be packed, single, or both.
fn repeated_numbers<'a>(
    message: &'a [u8],
    number: u32,
    take_packed: impl Fn(&mut &[u8]) -> WireResult<u64>,
    read_single: impl Fn(WireValue<'a>) -> WireResult<u64>,
) -> impl Iterator<Item = WireResult<u64>> {
    let mut values = repeated_values(message, number);
    let mut packed: &[u8] = &[];
    iter::from_fn(move || {
        while packed.is_empty() {
            match values.next()? {
                Ok(WireValue::Bytes(bytes)) => packed = bytes,
                single => return Some(single.and_then(&read_single)),
            }
        }
        Some(take_packed(&mut packed).inspect_err(|_| packed = &[]))
    })
}

fn repeated_values(message: &[u8], number: u32) -> impl Iterator<Item = WireResult<WireValue<'_>>> {
    fields(message).filter_map(move |field| {
        field.map(|(own, value)| (own == number).then_some(value)).transpose()
    })
}

#[inline(always)]
fn take_field<'a>(rest: &mut &'a [u8]) -> WireResult<(u32, WireValue<'a>)> {
    let key =
        u32::try_from(take_varint(rest)?).ok().filter(|key| *key >= 8).ok_or(MalformedMessage)?;
    let value = match key & 7 {
        0 => WireValue::Varint(take_varint(rest)?),
        1 => WireValue::Fixed64(take_fixed64(rest)?),
        2 => {
            let length = take_varint(rest)? as usize;
            WireValue::Bytes(rest.split_off(..length).ok_or(MalformedMessage)?)
        }
        5 => rest.split_off(..4).map(|_| WireValue::Fixed32).ok_or(MalformedMessage)?,
        _ => return Err(MalformedMessage),
    };
    Ok((key >> 3, value))
}

#[inline(always)]
fn take_varint(rest: &mut &[u8]) -> WireResult<u64> {
    if let [byte @ 0..0x80, after @ ..] = *rest {
        *rest = after;
        return Ok(u64::from(*byte));
    }
    decode_varint(rest).map_err(|_| MalformedMessage)
}

#[inline]
fn take_fixed64(rest: &mut &[u8]) -> WireResult<u64> {
    let (bytes, after) = rest.split_first_chunk().ok_or(MalformedMessage)?;
    *rest = after;
    Ok(u64::from_le_bytes(*bytes))
}

pub(crate) fn from_zigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(crate) fn to_zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(crate) fn put_varint(out: &mut Vec<u8>, number: u32, value: u64) {
    prost::encoding::uint64::encode(number, &value, out);
}

pub(crate) fn put_fixed64(out: &mut Vec<u8>, number: u32, value: u64) {
    prost::encoding::fixed64::encode(number, &value, out);
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, number: u32, value: &[u8]) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(value.len() as u64, out);
    out.extend_from_slice(value);
}

pub(crate) fn put_message(out: &mut Vec<u8>, number: u32, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    close_message(out, number, start);
}

/// Turns the bytes from `start` into a field, by inserting a key and a length before them.
pub(crate) fn close_message(out: &mut Vec<u8>, number: u32, start: usize) {
    let length = out.len() - start;
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
    out.split_at_mut(start).1.rotate_left(length);
}
