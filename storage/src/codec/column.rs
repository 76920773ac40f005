//! Encodes a block of a column, and chooses the encoding by measured size. [`decoder`] reads it.
//!
//! ```text
//! body  validity bitmap, if some but not all rows are null | encoded values
//! ```
//!
//! Encodings are tried from the fastest to the slowest to read. Since blocks are read more often than written, a slower
//! encoding must be smaller than the best one so far by a minimum share. The result is compressed with zstd if that
//! saves enough. With [`Effort::Strong`], for rows that rarely change, pco is tried as well and zstd uses a higher
//! level.

mod decoder;
mod nested_block;

use std::borrow::Cow;

use arrow::{
    array::{Array, ArrowPrimitiveType, AsArray, GenericByteArray},
    datatypes::{
        BinaryType, ByteArrayType, DataType, Date32Type, Decimal128Type, Float32Type, Float64Type,
        Int16Type, Int32Type, Int64Type, TimeUnit, TimestampMicrosecondType, Utf8Type,
    },
};

pub(crate) use self::{
    decoder::{StoredTexts, decode, decode_members, decode_selected, decode_texts},
    nested_block::{NestedBlock, put_block},
};
use super::{
    CodecError,
    floats::{self, Real, Scaled},
    ints::{self, Layout, Plan},
    parsed::{decimals::DecimalForm, objects, uuids},
    squeeze::{self, Effort},
    strings::{Dictionary, Strings},
};

/// All rows are null; there is no body.
const NULLS: u8 = 0;
/// Integers, timestamps, dates, and decimals that fit into 64 bits.
const INTEGERS: u8 = 1;
/// Floats with few decimal digits, stored as scaled integers.
const SCALED_FLOATS: u8 = 2;
/// Floats stored as their bits.
const FLOAT_BITS: u8 = 3;
/// Texts and byte strings, concatenated.
const PLAIN_STRINGS: u8 = 4;
/// Texts and byte strings with a dictionary.
const DICTIONARY_STRINGS: u8 = 5;
/// Booleans as a bitmap.
const BOOLEANS: u8 = 6;
/// Decimals of 128 bits: the upper halves, then the lower halves.
const WIDE_INTEGERS: u8 = 7;
/// Floats compressed by pco.
const COLD_FLOATS: u8 = 8;
/// Texts and byte strings that spell decimal numbers.
const DECIMAL_STRINGS: u8 = 9;
/// Texts that are UUIDs.
const UUID_TEXTS: u8 = 10;
/// Texts that are JSON objects.
const OBJECT_TEXTS: u8 = 11;
/// The greatest encoding number that this version knows.
const ENCODING_MAX: u8 = OBJECT_TEXTS;

/// Maximum size of all strings in a block, in bytes. Any single value that a client can send fits.
pub(crate) const VALUE_BYTES_MAX: usize = 256 << 20;
/// Maximum encoded size of a row without the bytes of strings: two streams of full 64-bit words with bases and widths.
const ROW_BYTES_MAX: usize = 24;
/// Maximum additional size of an encoded block, in bytes.
const BLOCK_OVERHEAD_BYTES_MAX: usize = 1024;
/// Planes and plain texts are chosen only if they are smaller than this share of the best so far, in percent.
const SLOWER_SHARE_PERCENT_MAX: usize = 90;
/// The same limit for integers compressed by pco, which decode at less than half the speed of planes.
const COLD_SHARE_PERCENT_MAX: usize = 80;
/// The same limit for floats compressed by pco, which decode as fast as their bits in planes.
const COLD_FLOATS_SHARE_PERCENT_MAX: usize = 97;
/// If the best encoding so far takes less than one byte for this many rows, no others are tried.
const ROWS_PER_BYTE_ENOUGH: usize = 16;
/// Least number of rows for which the blocks within a parsed one are worth their headers.
const PARSED_ROWS_MIN: usize = 64;

const _: () = assert!(VALUE_BYTES_MAX < i32::MAX as usize);

/// Properties of a block that its reader needs in addition to the stored bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Number of the encoding.
    pub(crate) encoding: u8,
    /// True if the stored bytes are compressed with zstd.
    pub(crate) squeezed: bool,
    /// Number of rows.
    pub(crate) rows: u32,
    /// Number of null rows.
    pub(crate) nulls: u32,
    /// Size of the body after decompression, in bytes.
    pub(crate) body_bytes: u32,
    /// Total size of the strings, in bytes; 0 for other types.
    pub(crate) value_bytes: u32,
}

/// Returns true if columns of this type can be stored.
pub(crate) const fn supports(data_type: &DataType) -> bool {
    matches!(
        data_type,
        DataType::Int16
            | DataType::Int32
            | DataType::Int64
            | DataType::Float32
            | DataType::Float64
            | DataType::Decimal128(1..=38, _)
            | DataType::Boolean
            | DataType::Utf8
            | DataType::Binary
            | DataType::Timestamp(TimeUnit::Microsecond, _)
            | DataType::Date32
    )
}

/// A candidate for the encoded body.
#[derive(Debug)]
struct Offer {
    encoding: u8,
    /// Size before compression with zstd; `None` if not compressed.
    squeezed_from: Option<usize>,
    stored: Vec<u8>,
}

/// The best candidate so far, with the parameters for creating others.
#[derive(Debug)]
struct Choice {
    rows: usize,
    effort: Effort,
    /// Number of levels of parsed blocks that may be used.
    levels: u8,
    /// Validity bitmap at the start of every body.
    validity: Vec<u8>,
    best: Option<Offer>,
}

impl Choice {
    /// Tries an encoding of numbers, which must be smaller than `percent` of the best so far. Skipped if `put` returns
    /// false.
    fn offer(&mut self, encoding: u8, percent: usize, put: impl FnOnce(&mut Vec<u8>) -> bool) {
        let mut stored = self.validity.clone();
        if put(&mut stored) {
            self.take(Offer { encoding, squeezed_from: None, stored }, percent);
        }
    }

    /// Tries an encoding of texts or bits, which are compared by their size after zstd.
    fn offer_squeezed(&mut self, encoding: u8, put: impl FnOnce(&mut Vec<u8>)) {
        let mut stored = self.validity.clone();
        put(&mut stored);
        let offer = Offer { encoding, squeezed_from: None, stored }.squeeze(self.effort);
        self.take(offer, SLOWER_SHARE_PERCENT_MAX);
    }

    fn take(&mut self, offer: Offer, percent: usize) {
        let better = self
            .best
            .as_ref()
            .is_none_or(|best| offer.stored.len() * 100 < best.stored.len() * percent);
        if better {
            self.best = Some(offer);
        }
    }

    /// Returns true if the best candidate is so small that trying others is a waste of time.
    fn enough(&self) -> bool {
        let least = self.validity.len() + self.rows / ROWS_PER_BYTE_ENOUGH;
        self.best.as_ref().is_some_and(|best| best.stored.len() < least)
    }

    fn cold(&self) -> bool {
        self.effort == Effort::Strong && !self.enough()
    }

    fn offer_integers(&mut self, values: &[i64]) {
        self.offer(INTEGERS, SLOWER_SHARE_PERCENT_MAX, |out| ints::put_repeats(values, out));
        if self.enough() {
            return;
        }
        let plan = Plan::best(values);
        self.offer_layouts(INTEGERS, |layout, out| plan.put(layout, out));
        if self.cold() {
            let put = |out: &mut Vec<u8>| ints::put_cold(values, plan.order(), out);
            self.offer(INTEGERS, COLD_SHARE_PERCENT_MAX, put);
        }
    }

    /// Tries integers bit-packed and in planes.
    fn offer_layouts(&mut self, encoding: u8, put: impl Fn(Layout, &mut Vec<u8>)) {
        for layout in [Layout::Packed, Layout::Nibbles] {
            if !self.enough() {
                self.offer(encoding, SLOWER_SHARE_PERCENT_MAX, |out| {
                    put(layout, out);
                    true
                });
            }
        }
    }

    fn offer_decimals(&mut self, values: &[i128]) {
        let narrow: Result<Vec<i64>, _> =
            values.iter().map(|value| i64::try_from(*value)).collect();
        if let Ok(narrow) = narrow {
            return self.offer_integers(&narrow);
        }
        let upper: Vec<i64> = values.iter().map(|value| (value >> 64) as i64).collect();
        let lower: Vec<i64> = values.iter().map(|value| *value as i64).collect();
        let plans = [Plan::best(&upper), Plan::best(&lower)];
        self.offer_layouts(WIDE_INTEGERS, |layout, out| {
            plans.iter().for_each(|plan| plan.put(layout, out));
        });
    }

    fn offer_floats<R: Real>(&mut self, values: &[R]) {
        if let Some(scaled) = Scaled::new(values) {
            self.offer(SCALED_FLOATS, SLOWER_SHARE_PERCENT_MAX, |out| {
                scaled.put_with::<R>(out, ints::put_repeats)
            });
            if self.enough() {
                return;
            }
            let plan = scaled.plan();
            self.offer_layouts(SCALED_FLOATS, |layout, out| {
                scaled.put_with::<R>(out, |_, out| {
                    plan.put(layout, out);
                    true
                });
            });
            if self.cold() {
                let put =
                    |values: &[i64], out: &mut Vec<u8>| ints::put_cold(values, plan.order(), out);
                self.offer(SCALED_FLOATS, COLD_SHARE_PERCENT_MAX, |out| {
                    scaled.put_with::<R>(out, put)
                });
            }
            return;
        }
        let bits = floats::to_bits(values);
        self.offer(FLOAT_BITS, SLOWER_SHARE_PERCENT_MAX, |out| {
            ints::encode(&bits, out);
            true
        });
        if !self.enough() {
            self.offer(FLOAT_BITS, SLOWER_SHARE_PERCENT_MAX, |out| {
                Plan::of_values(&bits).put(Layout::Bytes, out);
                true
            });
        }
        if self.cold() {
            let put = |out: &mut Vec<u8>| floats::put_cold(values, out);
            self.offer(COLD_FLOATS, COLD_FLOATS_SHARE_PERCENT_MAX, put);
        }
    }

    fn offer_strings(&mut self, values: &Strings<'_>, are_texts: bool) {
        let dictionary = Dictionary::new(values);
        if let Some(dictionary) = &dictionary {
            self.offer_squeezed(DICTIONARY_STRINGS, |out| dictionary.put(out));
        }
        if dictionary.is_some_and(|dictionary| dictionary.is_small()) {
            return;
        }
        if self.offer_parsed(values, are_texts).is_none() || self.cold() {
            self.offer_squeezed(PLAIN_STRINGS, |out| values.put_plain(out));
        }
    }

    /// Tries the parsed encoding that fits the first string; `None` if it does not take the block.
    fn offer_parsed(&mut self, values: &Strings<'_>, are_texts: bool) -> Option<()> {
        let levels = self.levels.checked_sub(1).filter(|_| self.rows >= PARSED_ROWS_MIN)?;
        let mut stored = self.validity.clone();
        let out = &mut stored;
        let encoding = match values.iter().flatten().next()? {
            _ if !are_texts => {
                DecimalForm::Binary.put(values, self.effort, out).and(Some(DECIMAL_STRINGS))
            }
            [b'{', ..] => objects::put(values, self.effort, levels, out).and(Some(OBJECT_TEXTS)),
            first if first.len() == uuid::fmt::Hyphenated::LENGTH => {
                uuids::put(values, out).and(Some(UUID_TEXTS))
            }
            _ => DecimalForm::Text.put(values, self.effort, out).and(Some(DECIMAL_STRINGS)),
        }?;
        (stored.len() as u64 <= values.value_bytes()).then(|| {
            self.take(Offer { encoding, squeezed_from: None, stored }, SLOWER_SHARE_PERCENT_MAX)
        })
    }
}

impl Offer {
    /// Compresses the candidate with zstd if that saves enough.
    fn squeeze(self, effort: Effort) -> Self {
        // A reader of one member would have to decompress all.
        if self.squeezed_from.is_some() || self.encoding == OBJECT_TEXTS {
            return self;
        }
        match squeeze::squeeze(effort, &self.stored) {
            Some(stored) => {
                Self { squeezed_from: Some(self.stored.len()), stored, encoding: self.encoding }
            }
            None => self,
        }
    }
}

/// Encodes a block, with up to so many levels of [parsed](super::parsed) ones. Returns its shape and the bytes to store.
pub(crate) fn encode(
    array: &dyn Array,
    effort: Effort,
    levels: u8,
) -> Result<(Shape, Vec<u8>), CodecError> {
    let rows = u32::try_from(array.len()).map_err(|_| TOO_LARGE)?;
    let nulls = array.null_count() as u32;
    if nulls == rows {
        return Ok((Shape { encoding: NULLS, rows, nulls, ..Shape::default() }, Vec::new()));
    }
    let present = array.nulls().filter(|_| nulls > 0);
    let validity = present.map(|nulls| nulls.inner().sliced().as_slice().to_vec());
    let validity = validity.unwrap_or_default();
    let mut choice = Choice { rows: array.len(), effort, levels, validity, best: None };
    let value_bytes = offer_all(&mut choice, array)?;
    let value_bytes = u32::try_from(value_bytes).map_err(|_| TOO_LARGE)?;
    let best = choice.best.ok_or(OTHER_TYPE)?.squeeze(effort);
    let Offer { encoding, squeezed_from, stored } = best;
    let body_bytes = u32::try_from(squeezed_from.unwrap_or(stored.len()));
    let shape = Shape {
        encoding,
        squeezed: squeezed_from.is_some(),
        rows,
        nulls,
        body_bytes: body_bytes.map_err(|_| TOO_LARGE)?,
        value_bytes,
    };
    shape.check()?;
    Ok((shape, stored))
}

const TOO_LARGE: CodecError = CodecError::Wrong("the block exceeds the size limit");
const OTHER_TYPE: CodecError = CodecError::Wrong("the encoding does not fit the column's type");

/// Tries every encoding that fits the type. Returns the total size of strings.
fn offer_all(choice: &mut Choice, array: &dyn Array) -> Result<u64, CodecError> {
    match array.data_type() {
        DataType::Int16 => choice.offer_integers(&integers::<Int16Type>(array)),
        DataType::Int32 => choice.offer_integers(&integers::<Int32Type>(array)),
        DataType::Int64 => choice.offer_integers(&integers::<Int64Type>(array)),
        DataType::Date32 => choice.offer_integers(&integers::<Date32Type>(array)),
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            choice.offer_integers(&integers::<TimestampMicrosecondType>(array));
        }
        DataType::Float32 => choice.offer_floats(&filled::<Float32Type>(array)),
        DataType::Float64 => choice.offer_floats(&filled::<Float64Type>(array)),
        DataType::Decimal128(..) => choice.offer_decimals(&filled::<Decimal128Type>(array)),
        DataType::Boolean => {
            let bits = array.as_boolean().values();
            let bits = match array.nulls() {
                Some(nulls) => bits & nulls.inner(),
                None => bits.clone(),
            };
            let bytes = bits.sliced();
            choice.offer_squeezed(BOOLEANS, |out| out.extend_from_slice(&bytes));
        }
        DataType::Utf8 => return offer_bytes(choice, array.as_bytes::<Utf8Type>()),
        DataType::Binary => return offer_bytes(choice, array.as_bytes::<BinaryType>()),
        _ => return Err(OTHER_TYPE),
    }
    Ok(0)
}

fn offer_bytes<T: ByteArrayType<Offset = i32>>(
    choice: &mut Choice,
    array: &GenericByteArray<T>,
) -> Result<u64, CodecError> {
    let bytes = array.values().as_slice();
    let values = Strings { offsets: array.value_offsets(), bytes, nulls: array.nulls() };
    let value_bytes = values.value_bytes();
    if value_bytes > VALUE_BYTES_MAX as u64 {
        return Err(TOO_LARGE);
    }
    choice.offer_strings(&values, T::DATA_TYPE == DataType::Utf8);
    Ok(value_bytes)
}

/// Returns the values, with each null replaced by the value before it.
fn filled<T: ArrowPrimitiveType>(array: &dyn Array) -> Cow<'_, [T::Native]> {
    let array = array.as_primitive::<T>();
    let values: &[T::Native] = array.values();
    let Some(nulls) = array.nulls().filter(|nulls| nulls.null_count() > 0) else {
        return Cow::Borrowed(values);
    };
    let mut last = nulls.valid_indices().next().and_then(|first| values.get(first)).copied();
    let fill = |(value, valid): (&T::Native, bool)| {
        if valid {
            last = Some(*value);
        }
        last.unwrap_or_default()
    };
    Cow::Owned(values.iter().zip(nulls.iter()).map(fill).collect())
}

/// Like [`filled`], converted to 64-bit integers.
fn integers<T: ArrowPrimitiveType<Native: Into<i64>>>(array: &dyn Array) -> Vec<i64> {
    filled::<T>(array).iter().map(|value| (*value).into()).collect()
}

impl Shape {
    const fn is_parsed(&self) -> bool {
        matches!(self.encoding, DECIMAL_STRINGS | UUID_TEXTS | OBJECT_TEXTS)
    }

    /// Checks that the sizes that a block claims are possible for its number of rows.
    pub(crate) fn check(&self) -> Result<(), CodecError> {
        if self.encoding > ENCODING_MAX {
            return Err(CodecError::Unknown { what: "encoding", id: self.encoding });
        }
        if self.nulls > self.rows {
            return Err(CodecError::Wrong("there are more nulls than rows"));
        }
        let value_bytes = self.value_bytes as usize;
        let rows_bytes = self.rows as usize * ROW_BYTES_MAX;
        let body_bytes_max = value_bytes + rows_bytes + BLOCK_OVERHEAD_BYTES_MAX;
        if value_bytes > VALUE_BYTES_MAX || self.body_bytes as usize > body_bytes_max {
            return Err(TOO_LARGE);
        }
        Ok(())
    }
}
