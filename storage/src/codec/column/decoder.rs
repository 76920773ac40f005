//! Decodes a block of a column, or its selected rows.

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{
        ArrayRef, ArrowPrimitiveType, BooleanArray, DictionaryArray, GenericByteArray,
        PrimitiveArray, new_null_array,
    },
    buffer::{BooleanBuffer, Buffer, NullBuffer},
    compute,
    datatypes::{
        ArrowNativeType, BinaryType, ByteArrayType, DataType, Date32Type, Decimal128Type,
        Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, TimeUnit,
        TimestampMicrosecondType, Utf8Type,
    },
};

use super::{
    BOOLEANS, COLD_FLOATS, DECIMAL_STRINGS, DICTIONARY_STRINGS, FLOAT_BITS, INTEGERS, NULLS,
    OBJECT_TEXTS, OTHER_TYPE, PLAIN_STRINGS, SCALED_FLOATS, Shape, UUID_TEXTS, WIDE_INTEGERS,
};
use crate::codec::{
    CodecError,
    bytes::Reader,
    floats::{self, Real},
    ints,
    parsed::{PARSED_LEVELS, WantedRows, decimals::DecimalForm, objects, uuids},
    row_mask::RowMask,
    squeeze,
    strings::{self, Decoded, DictionaryEntries},
};

/// Decodes a block. The caller must limit its number of rows.
pub(crate) fn decode(
    data_type: &DataType,
    shape: &Shape,
    stored: &[u8],
) -> Result<ArrayRef, CodecError> {
    shape.check()?;
    if shape.encoding == NULLS {
        let empty = shape.nulls == shape.rows && stored.is_empty();
        let nulls = || new_null_array(data_type, shape.rows as usize);
        return empty.then(nulls).ok_or(CodecError::Wrong("a block of nulls has a body"));
    }
    if shape.is_parsed() {
        return decode_parsed(
            data_type,
            shape,
            stored,
            &BooleanBuffer::new_set(shape.rows as usize),
            PARSED_LEVELS,
            None,
        );
    }
    read_body(shape, stored, |reader, nulls| read_values(reader, data_type, shape, nulls))
}

/// Decodes the selected JSON objects with only the members of some keys; `None` if the block has another encoding.
pub(crate) fn decode_members(
    shape: &Shape,
    stored: &[u8],
    selected: &BooleanBuffer,
    keys: &[&str],
) -> Result<Option<ArrayRef>, CodecError> {
    (shape.encoding == OBJECT_TEXTS)
        .then(|| decode_parsed(&DataType::Utf8, shape, stored, selected, PARSED_LEVELS, Some(keys)))
        .transpose()
}

/// Decodes the selected rows of a parsed block that may have so many levels.
pub(super) fn decode_parsed(
    data_type: &DataType,
    shape: &Shape,
    stored: &[u8],
    selected: &BooleanBuffer,
    levels: u8,
    keys: Option<&[&str]>,
) -> Result<ArrayRef, CodecError> {
    shape.check()?;
    let levels = levels.checked_sub(1).ok_or(CodecError::Wrong("blocks are nested too deeply"))?;
    let plain = if let DataType::Dictionary(_, values) = data_type { values } else { data_type };
    read_body(shape, stored, |reader, nulls| {
        let rows = WantedRows::new(shape, nulls, selected);
        let (offsets, mut bytes) = match (plain, shape.encoding) {
            (DataType::Binary, DECIMAL_STRINGS) => DecimalForm::Binary.decode(reader, &rows),
            (DataType::Utf8, DECIMAL_STRINGS) => DecimalForm::Text.decode(reader, &rows),
            (DataType::Utf8, UUID_TEXTS) => uuids::decode(reader, &rows),
            (DataType::Utf8, OBJECT_TEXTS) => objects::decode(reader, &rows, levels, keys),
            _ => Err(OTHER_TYPE),
        }?;
        if keys.is_some() {
            bytes.shrink_to_fit();
        } else if selected.count_set_bits() == selected.len()
            && bytes.len() != shape.value_bytes as usize
        {
            return Err(strings::OTHER_SIZE);
        }
        let strings = match plain {
            DataType::Binary => byte_array::<BinaryType>((offsets, bytes), rows.nulls),
            _ => byte_array::<Utf8Type>((offsets, bytes), rows.nulls),
        };
        compute::cast(&strings?, data_type).map_err(|_| OTHER_TYPE)
    })
}

/// Decodes only the selected rows of a block; `selected` has a bit for each row. `None` if that takes as long as decoding all:
/// unless the block is parsed, or has numbers or texts with a dictionary, without nulls.
pub(crate) fn decode_selected(
    data_type: &DataType,
    shape: &Shape,
    stored: &[u8],
    selected: &BooleanBuffer,
) -> Result<Option<ArrayRef>, CodecError> {
    shape.check()?;
    if selected.len() != shape.rows as usize {
        return Err(CodecError::Wrong("the block does not have the expected number of rows"));
    }
    let read = match (data_type, shape.encoding) {
        _ if shape.is_parsed() => {
            decode_parsed(data_type, shape, stored, selected, PARSED_LEVELS, None)
        }
        _ if shape.nulls > 0 => return Ok(None),
        (DataType::Utf8, DICTIONARY_STRINGS) => read_body(shape, stored, |reader, _| {
            let value_bytes = shape.value_bytes as usize;
            let texts = strings::decode_dictionary(reader, selected, value_bytes, None)?;
            byte_array::<Utf8Type>(texts, None)
        }),
        _ if data_type.is_primitive() => read_body(shape, stored, |reader, _| {
            read_numbers(reader, data_type, shape.encoding, &RowMask::of(selected), None)
        }),
        _ => return Ok(None),
    };
    read.map(Some)
}

/// The texts of a block in the form in which they are stored.
#[derive(Debug)]
pub(crate) struct StoredTexts {
    /// Plain texts or a dictionary, with a value for each run.
    pub(crate) texts: ArrayRef,
    /// Number of rows of each run; `None` if each row is a run.
    pub(crate) run_rows: Option<Vec<usize>>,
}

/// Decodes a block of texts without repeating any of them.
pub(crate) fn decode_texts(shape: &Shape, stored: &[u8]) -> Result<StoredTexts, CodecError> {
    if shape.encoding != DICTIONARY_STRINGS {
        return Ok(StoredTexts { texts: decode(&DataType::Utf8, shape, stored)?, run_rows: None });
    }
    shape.check()?;
    let mut run_rows = None;
    let texts = read_body(shape, stored, |reader, nulls| {
        let rows = shape.rows as usize;
        let entries = DictionaryEntries::read(reader, rows)?;
        let repeats = if nulls.is_none() { ints::decode_repeats(reader, rows)? } else { None };
        let ids = match &repeats {
            Some(repeats) => repeats.iter().map(|(id, _)| narrow_id(*id)).collect(),
            None => ints::decode_as(reader, &RowMask::all(rows), narrow_id)?,
        };
        run_rows = repeats.map(|repeats| repeats.into_iter().map(|(_, rows)| rows).collect());
        dictionary_array::<Utf8Type>(entries, ids, nulls)
    })?;
    Ok(StoredTexts { texts, run_rows })
}

/// Decompresses a body and reads its validity bitmap. `read` must read all the rest.
fn read_body(
    shape: &Shape,
    stored: &[u8],
    read: impl FnOnce(&mut Reader<'_>, Option<NullBuffer>) -> Result<ArrayRef, CodecError>,
) -> Result<ArrayRef, CodecError> {
    let body = match shape.squeezed {
        true => Cow::Owned(squeeze::decompress(stored, shape.body_bytes as usize)?),
        false => Cow::Borrowed(stored),
    };
    if body.len() != shape.body_bytes as usize {
        return Err(CodecError::Wrong("the body does not have the expected size"));
    }
    let mut reader = Reader::new(&body);
    let nulls = read_validity(&mut reader, shape)?;
    let array = read(&mut reader, nulls)?;
    reader.finish()?;
    Ok(array)
}

fn read_validity(reader: &mut Reader<'_>, shape: &Shape) -> Result<Option<NullBuffer>, CodecError> {
    if shape.nulls == 0 {
        return Ok(None);
    }
    let nulls = NullBuffer::new(read_bitmap(reader, shape.rows as usize)?);
    if nulls.null_count() != shape.nulls as usize {
        return Err(CodecError::Wrong("the bitmap does not have the expected number of nulls"));
    }
    Ok(Some(nulls))
}

fn read_bitmap(reader: &mut Reader<'_>, rows: usize) -> Result<BooleanBuffer, CodecError> {
    let bytes = reader.take(rows.div_ceil(8))?;
    Ok(BooleanBuffer::new(Buffer::from(bytes), 0, rows))
}

fn read_values(
    reader: &mut Reader<'_>,
    data_type: &DataType,
    shape: &Shape,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, CodecError> {
    match data_type {
        DataType::Boolean if shape.encoding == BOOLEANS => {
            let bits = read_bitmap(reader, shape.rows as usize)?;
            Ok(Arc::new(BooleanArray::new(bits, nulls)))
        }
        DataType::Utf8 => read_strings::<Utf8Type>(reader, shape, nulls),
        DataType::Binary => read_strings::<BinaryType>(reader, shape, nulls),
        DataType::Dictionary(key, value) if **key == DataType::Int32 => match **value {
            DataType::Utf8 => read_dictionary::<Utf8Type>(reader, shape, nulls),
            DataType::Binary => read_dictionary::<BinaryType>(reader, shape, nulls),
            _ => Err(OTHER_TYPE),
        },
        _ => {
            let all = RowMask::all(shape.rows as usize);
            read_numbers(reader, data_type, shape.encoding, &all, nulls)
        }
    }
}

/// Reads the selected values of a type with a fixed size. `nulls` has a bit for each of them.
fn read_numbers(
    reader: &mut Reader<'_>,
    data_type: &DataType,
    encoding: u8,
    mask: &RowMask,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, CodecError> {
    let mut integers = || match encoding {
        INTEGERS => ints::decode_as(reader, mask, |value| value),
        _ => Err(OTHER_TYPE),
    };
    match data_type {
        DataType::Int16 => narrow::<Int16Type>(integers()?, nulls),
        DataType::Int32 => narrow::<Int32Type>(integers()?, nulls),
        DataType::Date32 => narrow::<Date32Type>(integers()?, nulls),
        DataType::Int64 => Ok(Arc::new(primitive::<Int64Type>(integers()?, nulls)?)),
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            let array = primitive::<TimestampMicrosecondType>(integers()?, nulls)?;
            Ok(Arc::new(array.with_timezone_opt(zone.clone())))
        }
        DataType::Float32 => {
            Ok(Arc::new(primitive::<Float32Type>(read_floats(reader, encoding, mask)?, nulls)?))
        }
        DataType::Float64 => {
            Ok(Arc::new(primitive::<Float64Type>(read_floats(reader, encoding, mask)?, nulls)?))
        }
        DataType::Decimal128(precision, scale) => {
            let array = primitive::<Decimal128Type>(read_decimals(reader, encoding, mask)?, nulls)?;
            let array = array.with_precision_and_scale(*precision, *scale);
            Ok(Arc::new(array.map_err(|_| OTHER_TYPE)?))
        }
        _ => Err(OTHER_TYPE),
    }
}

fn read_floats<R: Real>(
    reader: &mut Reader<'_>,
    encoding: u8,
    mask: &RowMask,
) -> Result<Vec<R>, CodecError> {
    match encoding {
        SCALED_FLOATS => floats::decode_scaled(reader, mask),
        FLOAT_BITS => floats::decode_bits(reader, mask),
        COLD_FLOATS => Ok(mask.filter(floats::decode_cold(reader, mask.rows())?)),
        _ => Err(OTHER_TYPE),
    }
}

fn read_decimals(
    reader: &mut Reader<'_>,
    encoding: u8,
    mask: &RowMask,
) -> Result<Vec<i128>, CodecError> {
    let mut integers = || ints::decode_as(reader, mask, |value| value);
    match encoding {
        INTEGERS => Ok(integers()?.into_iter().map(i128::from).collect()),
        WIDE_INTEGERS => {
            let upper = integers()?;
            let lower = integers()?;
            let join = |(upper, lower): (i64, i64)| {
                i128::from(upper) << 64 | i128::from(lower.cast_unsigned())
            };
            Ok(upper.into_iter().zip(lower).map(join).collect())
        }
        _ => Err(OTHER_TYPE),
    }
}

fn read_strings<T: ByteArrayType<Offset = i32>>(
    reader: &mut Reader<'_>,
    shape: &Shape,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, CodecError> {
    let (rows, value_bytes) = (shape.rows as usize, shape.value_bytes as usize);
    let decoded = match shape.encoding {
        PLAIN_STRINGS => strings::decode_plain(reader, rows, value_bytes)?,
        DICTIONARY_STRINGS => {
            let all = BooleanBuffer::new_set(rows);
            strings::decode_dictionary(reader, &all, value_bytes, nulls.as_ref())?
        }
        _ => return Err(OTHER_TYPE),
    };
    byte_array::<T>(decoded, nulls)
}

fn byte_array<T: ByteArrayType<Offset = i32>>(
    (offsets, bytes): Decoded,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, CodecError> {
    let array = GenericByteArray::<T>::try_new(offsets, bytes.into(), nulls);
    Ok(Arc::new(array.map_err(|_| CodecError::Wrong("a text is not UTF-8"))?))
}

/// Decodes strings as a dictionary array, without copying each row if they are stored with a dictionary.
fn read_dictionary<T: ByteArrayType<Offset = i32>>(
    reader: &mut Reader<'_>,
    shape: &Shape,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, CodecError> {
    if shape.encoding != DICTIONARY_STRINGS {
        let plain = read_strings::<T>(reader, shape, nulls)?;
        let wanted = DataType::Dictionary(Box::new(DataType::Int32), Box::new(T::DATA_TYPE));
        return compute::cast(&plain, &wanted).map_err(|_| OTHER_TYPE);
    }
    let entries = DictionaryEntries::read(reader, shape.rows as usize)?;
    let ids = ints::decode_as(reader, &RowMask::all(shape.rows as usize), narrow_id)?;
    dictionary_array::<T>(entries, ids, nulls)
}

/// Converts the id of a dictionary entry. One that does not fit becomes -1, which is never in the dictionary.
fn narrow_id(id: i64) -> i32 {
    i32::try_from(id).unwrap_or(-1)
}

fn dictionary_array<T: ByteArrayType<Offset = i32>>(
    DictionaryEntries { offsets, bytes }: DictionaryEntries<'_>,
    ids: Vec<i32>,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, CodecError> {
    let array = DictionaryArray::<Int32Type>::try_new(
        PrimitiveArray::try_new(ids.into(), nulls).map_err(|_| OTHER_TYPE)?,
        byte_array::<T>((offsets, bytes.to_vec()), None)?,
    );
    Ok(Arc::new(array.map_err(|_| CodecError::Wrong("an id is not in the dictionary"))?))
}

fn primitive<T: ArrowPrimitiveType>(
    values: Vec<T::Native>,
    nulls: Option<NullBuffer>,
) -> Result<PrimitiveArray<T>, CodecError>
where
    T::Native: ArrowNativeType,
{
    PrimitiveArray::try_new(values.into(), nulls)
        .map_err(|_| CodecError::Wrong("the block does not have one value per row"))
}

/// Converts integers to a narrower type; fails if one does not fit.
fn narrow<T: ArrowPrimitiveType<Native: TryFrom<i64>>>(
    values: Vec<i64>,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, CodecError> {
    // Without an early exit, the compiler vectorizes both loops.
    if values.iter().fold(false, |any, value| any | T::Native::try_from(*value).is_err()) {
        return Err(CodecError::Wrong("an integer is out of range for its type"));
    }
    let values = values.iter().map(|value| T::Native::usize_as(*value as usize)).collect();
    Ok(Arc::new(primitive::<T>(values, nulls)?))
}
