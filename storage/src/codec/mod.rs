//! Column encodings: convert arrays to compact bytes and back.
//!
//! [`mod@column`] chooses an encoding for each block by measured size. The encodings are:
//!
//! - [`ints`]: constant, repeated, delta, and delta of delta; bit-packed by [`bits`], in bit planes, or compressed by
//!   pco. The other encodings build on it.
//! - [`floats`]: scaled integers for decimal values, else the bits, or compressed by pco.
//! - [`strings`]: plain or with a dictionary.
//! - [`parsed`]: decimals, UUIDs and JSON objects in strings.
//! - [`cold`]: pco, for data that rarely changes.
//! - [`mod@squeeze`]: zstd with bounded output.
//!
//! Decoders of numbers return only the rows that a [`row_mask`] selects.
//!
//! `docs/internals/benchmarks.md` has the size and speed for each kind of column.
//!
//! Every decoder accepts arbitrary bytes: it returns an error, never panics, and allocates no more than its caller
//! allows. Encodings see no nulls: each null is replaced by the value before it.

mod bits;
mod bytes;
mod cold;
mod column;
mod error;
mod floats;
mod ints;
mod parsed;
mod row_mask;
mod squeeze;
mod strings;

pub(crate) use bytes::{Reader, put_sized, put_varint, put_varint_signed};
pub(crate) use column::{
    NestedBlock, Shape, StoredTexts, VALUE_BYTES_MAX, decode, decode_members, decode_selected,
    decode_texts, encode, put_block, supports,
};
pub(crate) use error::CodecError;
pub(crate) use parsed::PARSED_LEVELS;
pub use squeeze::Effort;
pub(crate) use squeeze::{compress, compress_quickly, decompress, squeeze};
