//! Encodes rows as a segment.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, AsArray, Int64Array, RecordBatch},
    datatypes::{BinaryType, DataType, Utf8Type},
};
use hypertide_proto::schema::COLUMNS_MAX;

use super::{
    BLOCK_BYTES_SMALL, BLOCK_ROWS, BLOCK_VALUE_BYTES, EXTENT_BYTES, EXTENT_BYTES_SMALL, Effort,
    Place, SEGMENT_ROWS_MAX, SegmentError, SegmentKey, bloom,
    constant::is_constant,
    frame::{self, Address, BLOOM_COLUMNS},
    header::{BloomPlaces, Entry, Header},
    keys::Keys,
    sketch::{Sketch, hashes_of},
    stats::Stats,
};
use crate::{
    codec::{self, CodecError, Shape},
    parallel::map_in_parallel,
};

/// An encoded segment: a header, and extents that hold the blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedSegment {
    /// Schema, zone maps and block locations.
    pub header: Vec<u8>,
    /// Packed blocks. Each extent is just under 64 or 256 KiB, or holds a single larger block.
    pub extents: Vec<Vec<u8>>,
}

/// Options for encoding a segment.
#[derive(Clone, Copy, Debug, Default)]
pub struct EncodeOptions<'a> {
    /// CPU time to spend on compression.
    pub effort: Effort,
    /// Columns that the rows are sorted by, before time. They identify a series. Names that the schema lacks are
    /// ignored.
    pub keys: &'a [String],
    /// True to store decimals, UUIDs and JSON objects in encodings that release 0.3 cannot read.
    pub parses_strings: bool,
    /// Number of further threads that may encode the blocks of a column. The bytes do not depend on it.
    pub helpers: usize,
}

/// Encodes a segment with fast compression and without a key index.
pub fn encode(
    key: SegmentKey,
    rows: &RecordBatch,
    csns: &[u64],
) -> Result<EncodedSegment, SegmentError> {
    encode_with(key, rows, csns, EncodeOptions::default())
}

/// Encodes rows, which the caller has sorted, with their commit numbers as a hidden column.
///
/// Deterministic: the same rows always give the same bytes. Fails only for rows that no segment can hold: too many
/// rows, an unsupported type, or a single value of more than 256 MiB.
pub fn encode_with(
    key: SegmentKey,
    rows: &RecordBatch,
    csns: &[u64],
    options: EncodeOptions<'_>,
) -> Result<EncodedSegment, SegmentError> {
    check(rows, csns)?;
    let keys = Keys::of(rows, options.keys);
    let mut encoder = SegmentEncoder {
        key,
        effort: options.effort,
        helpers: options.helpers,
        levels: if options.parses_strings { codec::PARSED_LEVELS } else { 0 },
        blocks: cut(rows, &keys),
        extents: Extents::default(),
        bloom_filters: Vec::new(),
    };
    let mut columns = Vec::with_capacity(rows.num_columns() + 1);
    let mut sketches = Vec::with_capacity(rows.num_columns());
    for (column, (array, field)) in rows.columns().iter().zip(rows.schema().fields()).enumerate() {
        // The key index finds the rows of a series exactly.
        let filtered = bloom::has_filters(field.data_type()) && keys.column(column).is_none();
        let encoded = encoder.put_column(column, array, filtered);
        let (entries, sketch) = encoded.map_err(|error| invalid(field.name(), &error))?;
        columns.push(entries);
        sketches.push(sketch);
    }
    let entries = encoder.put_csns(rows.num_columns(), csns);
    columns.push(entries.map_err(|error| invalid("commit number", &error))?);
    let bloom_filters = encoder.put_bloom_filters();
    let SegmentEncoder { blocks, extents, .. } = encoder;
    let header = Header {
        schema: rows.schema(),
        block_rows: blocks.iter().map(|range| range.len() as u32).collect(),
        extent_bytes: extents.all.iter().map(|extent| extent.len() as u64).collect(),
        keys,
        sketches: sketches.into(),
        columns: columns.into_iter().map(Box::from).collect(),
        bloom_filters,
    };
    Ok(EncodedSegment { header: header.to_bytes(key)?, extents: extents.all })
}

/// A segment while its blocks are encoded.
struct SegmentEncoder {
    key: SegmentKey,
    effort: Effort,
    levels: u8,
    helpers: usize,
    /// Rows of each block.
    blocks: Vec<Range<usize>>,
    extents: Extents,
    /// Filters with their column and block. They follow all blocks, so that a search reads few extents for them.
    bloom_filters: Vec<(usize, usize, Vec<u8>)>,
}

/// A block before it has its place.
struct EncodedBlock {
    /// `None` for a constant.
    frame: Option<Vec<u8>>,
    stats: Stats,
    sketch: Sketch,
    bloom_filter: Option<Vec<u8>>,
}

impl SegmentEncoder {
    /// Encodes the blocks of a column. With `filtered`, they get Bloom filters where that is worthwhile.
    fn put_column(
        &mut self,
        column: usize,
        array: &dyn Array,
        filtered: bool,
    ) -> Result<(Vec<Entry>, Sketch), CodecError> {
        let mut entries = Vec::with_capacity(self.blocks.len());
        let mut sketch = Sketch::default();
        let blocks = Vec::from_iter(self.blocks.iter().enumerate());
        let encoded = map_in_parallel("encode", &blocks, self.helpers, |(block, range)| {
            self.encode_block(
                Address::block(self.key, column, *block),
                &array.slice(range.start, range.len()),
                filtered,
            )
        });
        for (block, own) in encoded.into_iter().enumerate() {
            let own = own?;
            sketch.merge(&own.sketch);
            self.bloom_filters.extend(own.bloom_filter.map(|filter| (column, block, filter)));
            entries.push(Entry {
                place: own.frame.map_or_else(Place::default, |frame| self.extents.put(frame)),
                stats: own.stats,
            });
        }
        Ok((entries, sketch))
    }

    fn encode_block(
        &self,
        address: Address,
        array: &dyn Array,
        filtered: bool,
    ) -> Result<EncodedBlock, CodecError> {
        let stats = Stats::of(array);
        let frame = (!is_constant(array, &stats))
            .then(|| encode_frame(address, array, self.effort, self.levels))
            .transpose()?;
        let hashes = hashes_of(array);
        let sketch = Sketch::of(&hashes);
        let bytes = frame
            .as_ref()
            .filter(|_| filtered)
            .and_then(|own| bloom::filter_bytes(sketch.estimate(), stats.zone(), own.len()));
        Ok(EncodedBlock {
            frame,
            stats,
            sketch,
            bloom_filter: bytes.map(|bytes| bloom::build_filter(&hashes, bytes)),
        })
    }

    fn put_csns(&mut self, column: usize, csns: &[u64]) -> Result<Vec<Entry>, CodecError> {
        let mut entries = Vec::with_capacity(self.blocks.len());
        for (block, range) in self.blocks.iter().enumerate() {
            let csns = csns.get(range.clone()).expect("each row has a commit number");
            let array = Int64Array::from_iter_values(csns.iter().map(|csn| csn.cast_signed()));
            let address = Address::block(self.key, column, block);
            let place = self.extents.put(encode_frame(address, &array, self.effort, 0)?);
            entries.push(Entry { place, stats: Stats::of_csns(csns) });
        }
        Ok(entries)
    }

    fn put_bloom_filters(&mut self) -> BloomPlaces {
        let places = self.bloom_filters.drain(..).map(|(column, block, filter)| {
            let address = Address::block(self.key, BLOOM_COLUMNS + column, block);
            let shape = Shape { body_bytes: filter.len() as u32, ..Shape::default() };
            ((column, block), self.extents.put(frame::wrap(address, &shape, &filter)))
        });
        places.collect()
    }
}

fn invalid(column: &str, error: &CodecError) -> SegmentError {
    SegmentError::Invalid(format!("column \"{column}\": {error}"))
}

fn check(rows: &RecordBatch, csns: &[u64]) -> Result<(), SegmentError> {
    let count = rows.num_rows();
    if count > SEGMENT_ROWS_MAX {
        let what = format!("{count} rows exceed the segment limit of {SEGMENT_ROWS_MAX}");
        return Err(SegmentError::Invalid(what));
    }
    if rows.num_columns() > COLUMNS_MAX {
        let columns = rows.num_columns();
        let what = format!("{columns} columns exceed the segment limit of {COLUMNS_MAX}");
        return Err(SegmentError::Invalid(what));
    }
    if csns.len() != count {
        let what = format!("there are {} commit numbers for {count} rows", csns.len());
        return Err(SegmentError::Invalid(what));
    }
    for field in rows.schema_ref().fields() {
        if !codec::supports(field.data_type()) {
            let (name, data_type) = (field.name(), field.data_type());
            let what = format!("column \"{name}\" has the unsupported type {data_type}");
            return Err(SegmentError::Invalid(what));
        }
    }
    Ok(())
}

/// Splits the rows into blocks: at the end of a series once a block is half full, and earlier if strings are long.
fn cut(rows: &RecordBatch, keys: &Keys) -> Vec<Range<usize>> {
    let mut blocks = Vec::new();
    let mut start = 0;
    while start < rows.num_rows() {
        let end = (start + BLOCK_ROWS).min(rows.num_rows());
        let series = keys.starts().partition_point(|begin| *begin as usize <= end);
        let begin = series.checked_sub(1).and_then(|last| keys.starts().get(last));
        let end = match begin.map(|begin| *begin as usize) {
            Some(begin) if end < rows.num_rows() && begin >= start + BLOCK_ROWS / 2 => begin,
            _ => end,
        };
        let ends = rows.columns().iter().map(|array| cut_strings(array, start, end));
        let end = ends.min().unwrap_or(end);
        blocks.push(start..end);
        start = end;
    }
    blocks
}

/// Returns the end of the longest row range whose strings fit into a block; at least one row.
fn cut_strings(array: &Arc<dyn Array>, start: usize, end: usize) -> usize {
    let offsets = match array.data_type() {
        DataType::Utf8 => array.as_bytes::<Utf8Type>().value_offsets(),
        DataType::Binary => array.as_bytes::<BinaryType>().value_offsets(),
        _ => return end,
    };
    let first = offsets.get(start).copied().unwrap_or_default();
    let ends = offsets.get(start + 1..=end).unwrap_or_default();
    let fitting = ends.partition_point(|end| (end - first) as usize <= BLOCK_VALUE_BYTES);
    start + fitting.max(1)
}

fn encode_frame(
    address: Address,
    array: &dyn Array,
    effort: Effort,
    levels: u8,
) -> Result<Vec<u8>, CodecError> {
    let (shape, body) = codec::encode(array, effort, levels)?;
    Ok(frame::wrap(address, &shape, &body))
}

/// Packs blocks into extents, and keeps small blocks apart from large ones.
#[derive(Debug, Default)]
struct Extents {
    all: Vec<Vec<u8>>,
    /// Target size of each extent, in bytes.
    capacities: Vec<usize>,
}

impl Extents {
    /// Number of recent extents that may still be filled. With more, extents would be fuller, but the blocks of a
    /// column more scattered.
    const OPEN: usize = 4;

    fn put(&mut self, frame: Vec<u8>) -> Place {
        let len = frame.len();
        let capacity = if len <= BLOCK_BYTES_SMALL { EXTENT_BYTES_SMALL } else { EXTENT_BYTES };
        let first_open = self.all.len().saturating_sub(Self::OPEN);
        let mut open = self.all.iter_mut().zip(&self.capacities).enumerate().skip(first_open);
        let fits = |(_, (extent, of)): &(usize, (&mut Vec<u8>, &usize))| {
            **of == capacity && extent.len() + len <= capacity
        };
        if let Some((extent, (bytes, _))) = open.find(fits) {
            let offset = bytes.len();
            bytes.extend_from_slice(&frame);
            return Place { extent, offset, len };
        }
        self.all.push(frame);
        self.capacities.push(capacity);
        Place { extent: self.all.len() - 1, offset: 0, len }
    }
}
