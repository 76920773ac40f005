//! Encodings that store the numbers and members of which strings consist.
//!
//! The store knows no SQL types, so each encoding recognizes its strings by their bytes. It takes a block only if it can restore all of them
//! exactly. Other blocks stay [strings](super::strings).

pub(super) mod decimals;
pub(super) mod objects;
#[cfg(test)]
mod tests;
pub(super) mod uuids;

use arrow::buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};

use super::{
    CodecError, Shape,
    strings::{Decoded, OTHER_SIZE, PADDING_BYTES},
};

/// Number of levels of parsed blocks within each other.
pub(crate) const PARSED_LEVELS: u8 = 3;

/// The rows of a parsed block that a reader wants.
pub(super) struct WantedRows {
    /// A bit for each string that is not null.
    selected: BooleanBuffer,
    /// The nulls among the wanted rows.
    pub(super) nulls: Option<NullBuffer>,
    /// The size that the block claims for all its strings, in bytes.
    value_bytes: u32,
}

impl WantedRows {
    /// `selected` has a bit for each row of the block.
    pub(super) fn new(shape: &Shape, nulls: Option<NullBuffer>, selected: &BooleanBuffer) -> Self {
        let (selected, nulls) = match nulls {
            None => (selected.clone(), None),
            Some(nulls) if selected.count_set_bits() == selected.len() => {
                (BooleanBuffer::new_set(nulls.len() - nulls.null_count()), Some(nulls))
            }
            Some(nulls) => (
                nulls.valid_indices().map(|row| selected.value(row)).collect(),
                Some(selected.set_indices().map(|row| nulls.is_valid(row)).collect()),
            ),
        };
        Self { selected, nulls, value_bytes: shape.value_bytes }
    }

    /// Returns the number of the block's strings that are not null.
    fn stored(&self) -> u32 {
        self.selected.len() as u32
    }

    /// Builds the strings, up to the size that the block claims. `append` gets a position among the wanted ones that are not null.
    fn restore(&self, mut append: impl FnMut(usize, &mut Vec<u8>)) -> Result<Decoded, CodecError> {
        let (count, bytes_max) = (self.selected.count_set_bits(), self.value_bytes as usize);
        let mut bytes = Vec::with_capacity(
            bytes_max.div_ceil(self.selected.len().max(1)) * count + PADDING_BYTES,
        );
        let mut ends = vec![0; 1 + self.nulls.as_ref().map_or(count, NullBuffer::len)];
        let mut present = 0;
        for (row, end) in ends.iter_mut().skip(1).enumerate() {
            if self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
                append(present, &mut bytes);
                present += 1;
            }
            if bytes.len() > bytes_max {
                return Err(OTHER_SIZE);
            }
            *end = bytes.len() as i32;
        }
        Ok((OffsetBuffer::new(ends.into()), bytes))
    }
}
