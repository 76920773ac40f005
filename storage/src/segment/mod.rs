//! Segments: the immutable columnar format for the rows of a chunk.
//!
//! A segment consists of a header and some extents, each stored as one value in the chunk's redb file. All numbers are
//! little endian; *varint* is seven bits per byte, lowest first, and *signed* is a varint in zigzag encoding.
//!
//! ```text
//! frame, around the header and around every block                         (frame.rs)
//!  0  "HTsg"        4
//!  4  version       2    2
//!  6  encoding      1    of the block; 0 around the header
//!  7  compression   1    0 none, 1 zstd
//!  8  file         16    \
//! 24  segment       8    | address of the frame: a block of another file, segment, column or row range is
//! 32  column        4    | detected; the commit numbers are the column after the last; column and block are
//! 36  block         4    / 2^32-1 around the header
//! 40  rows          4    \ 0 around the header
//! 44  nulls         4    /
//! 48  body bytes    4    after decompression
//! 52  value bytes   4    total length of the block's strings; 0 for other types
//! 56  body               compressed or not
//!  n  checksum      8    xxh3-64 of all preceding bytes
//!
//! body of the header                                                      (header.rs)
//!     columns: varint; each: name, type, nullable u8, metadata            (schema.rs)
//!     metadata of the schema
//!     blocks: varint; each: rows varint
//!     extents: varint; each: bytes varint
//!     key index: first row of each series                                 (keys.rs)
//!     each column: sketch of its distinct values                          (sketch.rs)
//!     each column, then the commit numbers; for each block:
//!         bytes varint; unless 0: extent varint | offset varint           location of the block
//!         nulls varint | least value | greatest value | sum | exact u8    (stats.rs)
//!     unless there are none, Bloom filters: varint; each:                 (bloom.rs)
//!         column varint | block varint | bytes, extent, offset varint     its frame has the column plus 2^31
//!
//! body of a block                                                         (codec/column.rs)
//!     validity bitmap, if some rows are null | encoded values
//!
//! extent
//!     frames of blocks, one after another, a column's blocks in sequence; then those of Bloom filters
//! ```
//!
//! - Rows keep the order in which the caller sorted them. A block holds the same rows in every column.
//! - A block has at most [`BLOCK_ROWS`] rows, and fewer if strings are long, so that decoding a block is cheap. Once it
//!   is half full, a block ends at the end of a series, so that the rows of a series share few blocks with others.
//! - A block whose rows are all equal, such as a tag of a series, has no bytes: its zone map holds the value
//!   (`constant`).
//! - Zone maps in the header and Bloom filters decide whether a block is read. They never exclude a matching row.
//! - Stored bytes are not trusted: every frame is verified on every read, sizes are bounded by what the rows can take,
//!   and any fault is returned as a [`SegmentError`].
//! - Segments deliberately store no deletes, row versions or value indexes. A new encoding gets a new number; the format
//!   version stays the same.

mod bloom;
mod constant;
mod decode;
mod encode;
mod error;
mod frame;
mod header;
mod keys;
mod reframe;
mod schema;
mod size;
mod sketch;
mod stats;
#[cfg(test)]
mod tests;
mod value_index;

pub use decode::Segment;
pub use encode::{EncodeOptions, EncodedSegment, encode, encode_with};
pub use error::SegmentError;
pub(crate) use reframe::Reframe;
pub(crate) use size::batch_bytes;
pub(crate) use sketch::Sketch;
pub(crate) use value_index::{
    IndexedValue, IndexedValues, SPLITTER_BYTES_MAX, ValueIndex, ValueIndexBuilder,
};

pub use crate::codec::Effort;

/// Returns the body of a header without its frame, for tests that corrupt it.
#[cfg(test)]
pub(crate) fn header_body(key: SegmentKey, header: &[u8]) -> Option<Vec<u8>> {
    let (shape, stored) = frame::unwrap(frame::Address::header(key), header).ok()?;
    match shape.squeezed {
        true => crate::codec::decompress(stored, shape.body_bytes as usize).ok(),
        false => Some(stored.to_vec()),
    }
}

/// Returns a header with this body and a valid frame.
#[cfg(test)]
pub(crate) fn header_of(key: SegmentKey, body: &[u8]) -> Vec<u8> {
    let body_bytes = body.len() as u32;
    let shape = crate::codec::Shape { body_bytes, ..crate::codec::Shape::default() };
    frame::wrap(frame::Address::header(key), &shape, body)
}

/// Maximum number of rows in a block.
pub const BLOCK_ROWS: usize = 8192;
/// Maximum number of rows in a segment.
pub const SEGMENT_ROWS_MAX: usize = 1 << 20;
/// Maximum size of a column's strings in a block, in bytes. Only a single longer string exceeds it.
const BLOCK_VALUE_BYTES: usize = 8 << 20;
/// Target size of extents with large blocks, in bytes. It is slightly less than 256 KiB, because redb stores the value
/// in a run of pages that also holds the page header and the key.
const EXTENT_BYTES: usize = (256 << 10) - 1024;
/// Target size of extents with small blocks, in bytes. In larger extents, a reader of one column would also read many
/// blocks of other columns. It also bounds the space that the last extent of a segment may waste.
const EXTENT_BYTES_SMALL: usize = (64 << 10) - 1024;
/// Maximum size of a small block, in bytes: eight of them or more fill an extent well.
const BLOCK_BYTES_SMALL: usize = EXTENT_BYTES_SMALL / 8;
/// Maximum size of the body of a header, in bytes.
const HEADER_BYTES_MAX: usize = 32 << 20;

const _: () = assert!(SEGMENT_ROWS_MAX.is_multiple_of(BLOCK_ROWS));
const _: () = assert!(SEGMENT_ROWS_MAX <= u32::MAX as usize);
// The positions of exceptions in float blocks have 16 bits.
const _: () = assert!(BLOCK_ROWS <= 1 << 16);
const _: () = assert!(BLOCK_VALUE_BYTES <= crate::codec::VALUE_BYTES_MAX);
const _: () = assert!(EXTENT_BYTES > frame::FRAME_BYTES);
const _: () = assert!(HEADER_BYTES_MAX <= u32::MAX as usize);

/// Unique name of a segment; never reused. Every frame contains it, so that a block of another file or segment is
/// detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentKey {
    /// The UUID that the file got when it was created.
    pub file: [u8; 16],
    /// Number of the segment in the file; never reused.
    pub segment: u64,
}

/// Location of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Number of the extent, from 0.
    pub extent: usize,
    /// Offset of the block in the extent, in bytes.
    pub offset: usize,
    /// Size of the block with its frame, in bytes.
    pub len: usize,
}

/// The Bloom filter of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BloomFilter {
    /// Position of the block's column in the schema.
    pub(crate) column: usize,
    pub(crate) block: usize,
    pub(crate) place: Place,
}
