//! Column encodings: convert arrays to compact bytes and back.
//!
//! [`mod@column`] chooses an encoding for each block by measured size. The encodings are:
//!
//! - [`ints`]: constant, repeated, delta, and delta of delta; bit-packed by [`bits`], in bit planes, or compressed by
//!   pco. The other encodings build on it.
//! - [`floats`]: scaled integers for decimal values, else the bits, or compressed by pco.
//! - [`strings`]: plain or with a dictionary.
//! - [`cold`]: pco, for data that rarely changes.
//! - [`mod@squeeze`]: zstd with bounded output.
//!
//! Decoders of numbers return only the rows that a [`row_mask`] selects.
//!
//! Measured as columns of a segment in blocks of 8,192 values, with normal effort (`cargo bench -p hypertide-storage --
//! code`), on one core of an idle 2-core EPYC machine:
//!
//! ```text
//!                                bits a value   encode M/s   decode M/s
//! time, regular                       0.08         141         2,800
//! time, jitter                       13.43          63         1,310
//! integer, counter                   11.21          70         1,380
//! integer, 5 states                   0.12         193         7,660
//! double, walk of whole numbers       2.30          70           885
//! double, walk of two decimals        9.69          60           652
//! double, noise                      53.11          34           955
//! text, 100 tags at random            7.92          44           239
//! text, 64 random bits in hex        65.10          39           145
//! boolean, one in ten                 0.64         308         4,030
//! ```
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
mod row_mask;
mod squeeze;
mod strings;

pub(crate) use bytes::{Reader, put_sized, put_varint, put_varint_signed};
pub(crate) use column::{Shape, VALUE_BYTES_MAX, decode, decode_selected, encode, supports};
pub(crate) use error::CodecError;
pub use squeeze::Effort;
pub(crate) use squeeze::{compress, decompress, squeeze};
