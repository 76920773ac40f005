//! Bloom filters: they prove for most values that a block lacks them, without decoding the block.
//!
//! Zone maps cannot exclude a block from `WHERE trace_id = …`, since the values of each block cover the whole range.
//!
//! - Only blocks of integers, texts and byte strings get a filter, and only if it is small beside the block. Floats, decimals
//!   and times are rarely searched by `=`.
//! - The body of a filter's frame is an array of bits, lowest first. A value sets [`PROBES`] of them, which follow from its
//!   hash in the [sketch](super::sketch). Stored filters depend on this, so it must never change.

use arrow::datatypes::DataType;
use hypertide_proto::predicate::{Value, Zone};

use super::{
    frame::FRAME_BYTES,
    sketch::{hash_of_bytes, hash_of_number},
};

/// Size of a filter for each distinct value, in bytes. About 2 % of the values that a block lacks then pass its filter.
const VALUE_BYTES: usize = 1;
/// Number of bits that a value sets.
const PROBES: u64 = 5;
/// Least size of a filter, in bytes. Beside its frame, a smaller one would save little.
const FILTER_BYTES_MIN: usize = 32;
/// A filter with its frame takes at most the size of its block divided by this number.
const BLOCK_SHARE: usize = 4;

/// Returns true if blocks of this type may have a filter.
pub(super) const fn has_filters(data_type: &DataType) -> bool {
    use DataType::{Binary, Int16, Int32, Int64, Utf8};
    matches!(data_type, Int16 | Int32 | Int64 | Utf8 | Binary)
}

/// Returns the size in bytes of the filter for a block with about `distinct` values; `None` if a filter is not worthwhile.
pub(super) fn filter_bytes(distinct: u64, zone: Zone<'_>, block_bytes: usize) -> Option<usize> {
    if let (Some(Value::Int(min)), Some(Value::Int(max))) = (zone.min, zone.max)
        && max - min < 2 * i128::from(distinct)
    {
        // The block has most of the values that its zone map allows.
        return None;
    }
    let bytes = (distinct as usize * VALUE_BYTES).max(FILTER_BYTES_MIN);
    (bytes + FRAME_BYTES <= block_bytes / BLOCK_SHARE).then_some(bytes)
}

/// Builds a filter of this size for the values with these hashes.
#[expect(clippy::indexing_slicing, reason = "positions are below the number of bits")]
pub(super) fn build_filter(hashes: &[u64], bytes: usize) -> Vec<u8> {
    let mut filter = vec![0; bytes];
    for bit in hashes.iter().flat_map(|hash| bits_of(*hash, bytes)) {
        filter[bit / 8] |= 1 << (bit % 8);
    }
    filter
}

/// Returns false if a block with this filter certainly lacks the value. As for zone maps, a value of another type passes.
pub(super) fn may_contain(filter: &[u8], data_type: &DataType, value: &Value) -> bool {
    let hash = match (data_type, value) {
        (DataType::Int16 | DataType::Int32 | DataType::Int64, Value::Int(number)) => {
            let Ok(number) = i64::try_from(*number) else { return false };
            hash_of_number(number)
        }
        (DataType::Utf8, Value::Text(text)) => hash_of_bytes(text.as_bytes()),
        (DataType::Binary, Value::Bytes(bytes)) => hash_of_bytes(bytes),
        _ => return true,
    };
    // A filter without bytes excludes nothing.
    let is_set = |bit: usize| filter.get(bit / 8).is_none_or(|byte| byte >> (bit % 8) & 1 == 1);
    bits_of(hash, filter.len()).all(is_set)
}

/// Returns the bits of a value in a filter of this size, by double hashing with the halves of its hash.
fn bits_of(hash: u64, bytes: usize) -> impl Iterator<Item = usize> {
    (0..PROBES).map(move |probe| {
        let fraction = hash.wrapping_add(probe * (hash >> u32::BITS)) as u32;
        ((u64::from(fraction) * (bytes as u64 * 8)) >> u32::BITS) as usize
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::sketch::hashes_of, *};
    use crate::samples::{batches, value_of};

    proptest! {
        #[test]
        fn a_filter_passes_every_value_of_its_block(rows in batches(1..60), bytes in 1..80usize) {
            for array in rows.columns() {
                let filter = build_filter(&hashes_of(array), bytes);
                for value in (0..array.len()).filter_map(|row| value_of(&array.slice(row, 1))) {
                    prop_assert!(may_contain(&filter, array.data_type(), &value), "{}", value);
                }
            }
        }
    }

    #[test]
    fn few_other_values_pass() {
        let hashes: Vec<u64> = (0..8000).map(hash_of_number).collect();
        let filter = build_filter(&hashes, hashes.len() * VALUE_BYTES);
        let passes = |number: &i128| may_contain(&filter, &DataType::Int64, &Value::Int(*number));
        assert!((8000..18_000).filter(passes).count() < 300);
    }

    #[test]
    fn the_bits_of_stored_filters_are_frozen() {
        let filter = build_filter(&[hash_of_number(-7), hash_of_bytes(b"Seattle")], 8);
        assert_eq!(filter, [4, 84, 1, 16, 0, 42, 32, 0]);
    }

    #[test]
    fn only_sparse_values_in_large_blocks_get_a_filter() {
        let (min, max) = (Value::Int(0), Value::Int(999));
        let zone = Zone { min: Some(&min), max: Some(&max), nulls: 0, rows: 8192 };
        assert_eq!(filter_bytes(100, zone, 10_000), Some(100));
        assert_eq!(filter_bytes(900, zone, 10_000), None);
        assert_eq!(filter_bytes(100, zone, 600), None);
    }
}
