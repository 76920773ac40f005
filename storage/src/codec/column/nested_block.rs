//! A block within other bytes, whose reader knows its number of rows.
//!
//! ```text
//! encoding u8 | squeezed u8 | nulls, body bytes, value bytes: varint | bytes: varint | bytes
//! ```

use arrow::{
    array::{Array, ArrayRef, BooleanArray},
    buffer::BooleanBuffer,
    compute::filter,
    datatypes::DataType,
};

use super::{
    Shape, TOO_LARGE,
    decoder::{decode, decode_parsed, decode_selected},
    encode,
};
use crate::codec::{CodecError, Effort, Reader, put_sized, put_varint};

/// Appends a block that may have so many levels of parsed blocks.
pub(crate) fn put_block(
    out: &mut Vec<u8>,
    array: &dyn Array,
    effort: Effort,
    levels: u8,
) -> Result<(), CodecError> {
    let (shape, stored) = encode(array, effort, levels)?;
    out.extend_from_slice(&[shape.encoding, shape.squeezed.into()]);
    for number in [shape.nulls, shape.body_bytes, shape.value_bytes] {
        put_varint(out, number.into());
    }
    put_sized(out, &stored);
    Ok(())
}

/// A block of [`put_block`] that is not decoded yet.
#[derive(Debug)]
pub(crate) struct NestedBlock<'a> {
    pub(crate) shape: Shape,
    stored: &'a [u8],
}

impl<'a> NestedBlock<'a> {
    pub(crate) fn read(
        reader: &mut Reader<'a>,
        rows: u32,
        value_bytes_max: u32,
    ) -> Result<Self, CodecError> {
        let encoding = reader.u8()?;
        let squeezed = reader.u8()? != 0;
        let mut number = || u32::try_from(reader.varint_u64()?).map_err(|_| TOO_LARGE);
        let (nulls, body_bytes, value_bytes) = (number()?, number()?, number()?);
        if value_bytes > value_bytes_max {
            return Err(TOO_LARGE);
        }
        let shape = Shape { encoding, squeezed, rows, nulls, body_bytes, value_bytes };
        Ok(Self { shape, stored: reader.sized()? })
    }

    /// Returns the selected rows. Refuses more than so many levels of parsed blocks.
    pub(crate) fn decode(
        &self,
        data_type: &DataType,
        levels: u8,
        selected: &BooleanBuffer,
    ) -> Result<ArrayRef, CodecError> {
        let Self { shape, stored } = self;
        if shape.is_parsed() {
            return decode_parsed(data_type, shape, stored, selected, levels, None);
        }
        if selected.count_set_bits() == selected.len() {
            return decode(data_type, shape, stored);
        }
        match decode_selected(data_type, shape, stored, selected)? {
            Some(rows) => Ok(rows),
            None => Ok(filter(
                &decode(data_type, shape, stored)?,
                &BooleanArray::new(selected.clone(), None),
            )
            .expect("there is a bit for each row")),
        }
    }
}
