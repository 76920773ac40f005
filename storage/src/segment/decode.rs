//! Reads segments: decodes the header once, and blocks on demand.

use std::ops::Range;

use arrow::{
    array::{ArrayRef, AsArray},
    buffer::BooleanBuffer,
    datatypes::{DataType, Int64Type, SchemaRef},
};
use hypertide_proto::{
    ids::Csn,
    predicate::{Predicate, Value, Zone},
};

use super::{
    BloomFilter, Place, SegmentError, SegmentKey, bloom, constant,
    frame::{self, Address, BLOOM_COLUMNS, Fault},
    header::{CSN_TYPE, Entry, Header},
    sketch::Sketch,
    stats::Stats,
};
use crate::codec;

/// An opened segment header with its statistics and block locations.
#[derive(Clone, Debug)]
pub struct Segment {
    key: SegmentKey,
    header: Header,
    /// Statistics of each column over all rows, then those of the commit numbers.
    zones: Vec<Stats>,
    /// First row of each block.
    starts: Vec<u64>,
    rows: u64,
    /// Size of the encoded header, in bytes.
    header_bytes: u64,
}

impl Segment {
    /// Decodes and checks a header.
    pub fn open(key: SegmentKey, header: &[u8]) -> Result<Self, SegmentError> {
        let header_bytes = header.len() as u64;
        let header = Header::from_bytes(key, header)
            .map_err(|fault| fault.at(key, "the header".to_owned()))?;
        let merge = |entries: &[Entry]| Stats::merge(entries.iter().map(|entry| &entry.stats));
        let zones = header.columns.iter().map(|entries| merge(entries)).collect();
        let mut rows = 0;
        let mut starts = Vec::with_capacity(header.block_rows.len());
        for block_rows in &header.block_rows {
            starts.push(rows);
            rows += u64::from(*block_rows);
        }
        Ok(Self { key, header, zones, starts, rows, header_bytes })
    }

    /// Returns the name under which the segment was opened.
    #[must_use]
    pub const fn key(&self) -> SegmentKey {
        self.key
    }

    /// Returns the approximate memory use in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let texts: usize = self.zones.iter().map(Stats::text_bytes).sum();
        let lists = size_of_val(&*self.zones) + size_of_val(&*self.starts);
        size_of::<Self>() + self.header.memory_bytes() + lists + texts
    }

    /// Returns the encoded size of the header and all extents, in bytes.
    pub(crate) fn encoded_bytes(&self) -> u64 {
        self.header_bytes + self.header.extent_bytes.iter().sum::<u64>()
    }

    pub(super) const fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the number of rows.
    #[must_use]
    pub const fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the columns, without the hidden column of commit numbers.
    #[must_use]
    pub const fn schema(&self) -> &SchemaRef {
        &self.header.schema
    }

    /// Returns the least and the greatest commit number of all rows; the full range if there are no rows.
    #[must_use]
    pub fn csn_range(&self) -> (Csn, Csn) {
        self.zones.last().map_or(ALL_CSNS, csn_range)
    }

    /// Returns the least and the greatest commit number of a block; `None` if the block does not exist.
    #[must_use]
    pub fn block_csn_range(&self, block: usize) -> Option<(Csn, Csn)> {
        Some(csn_range(&self.entry(block, self.csn_column())?.stats))
    }

    /// Returns the zone map of a column over all rows; `None` if the segment lacks the column.
    #[must_use]
    pub fn zone(&self, column: &str) -> Option<Zone<'_>> {
        Some(self.zones.get(self.position(column)?)?.zone())
    }

    /// Returns the exact sum of an integer or decimal column; `None` for other types and if it overflows 128 bits.
    #[must_use]
    pub fn sum(&self, column: &str) -> Option<i128> {
        self.zones.get(self.number_position(column)?)?.sum()
    }

    /// Returns the least and the greatest value of a column; `None` if only bounds are known. The inner values are
    /// `None` if all rows are null.
    #[must_use]
    pub fn extremes(&self, column: &str) -> Option<(Option<&Value>, Option<&Value>)> {
        let zone = self.zones.get(self.position(column)?).filter(|zone| zone.exact())?;
        let known = zone.edges().0.is_some() || zone.zone().nulls == zone.zone().rows;
        known.then_some(zone.edges())
    }

    /// Returns the sketch of a column's distinct values.
    pub(crate) fn sketch(&self, column: &str) -> Option<&Sketch> {
        self.header.sketches.get(self.position(column)?)
    }

    /// Estimates the number of distinct values of a column; `None` if the segment lacks the column.
    #[must_use]
    pub fn distinct(&self, column: &str) -> Option<u64> {
        self.sketch(column).map(Sketch::estimate)
    }

    /// Returns the names of the key columns; none if series are too short for an index.
    pub fn key_columns(&self) -> impl Iterator<Item = &str> {
        let fields = self.header.schema.fields();
        let positions = self.header.keys.positions().iter();
        positions.filter_map(|position| fields.get(*position)).map(|field| field.name().as_str())
    }

    /// Returns the first row of each run of equal keys; empty without an index.
    pub(crate) fn run_starts(&self) -> &[u32] {
        self.header.keys.starts()
    }

    /// Returns the value of each run in a key column; `None` for other columns.
    pub(crate) fn run_keys(&self, column: &str) -> Option<ArrayRef> {
        self.header.keys.column(self.position(column)?).map(std::sync::Arc::clone)
    }

    /// Returns the rows whose series pass the predicate, as sorted ranges; `None` if no term concerns a key column.
    #[must_use]
    pub fn rows_of_series(&self, predicate: &Predicate) -> Option<Vec<Range<u64>>> {
        let is_key = |column: &str| self.key_columns().any(|key| key == column);
        if !predicate.terms.iter().any(|term| is_key(&term.column)) {
            return None;
        }
        // Rows are sorted by series, so zone maps leave few blocks whose keys must be compared.
        let mut blocks = (0..self.block_count()).filter(|block| {
            predicate.may_pass(|column| is_key(column).then(|| self.block_zone(*block, column))?)
        });
        let Some(first) = blocks.next() else { return Some(Vec::new()) };
        let last = blocks.next_back().unwrap_or(first);
        let rows = self.block_rows(first).start..self.block_rows(last).end;
        self.header.keys.passing(predicate, &self.header.schema, rows)
    }

    /// Returns the number of blocks.
    #[must_use]
    pub const fn block_count(&self) -> usize {
        self.header.block_rows.len()
    }

    /// Returns the number of extents.
    #[must_use]
    pub const fn extent_count(&self) -> usize {
        self.header.extent_bytes.len()
    }

    /// Returns the size of each extent.
    pub(crate) fn extent_bytes(&self) -> &[u64] {
        &self.header.extent_bytes
    }

    /// Returns the zone map of a column in a block; `None` if the segment lacks the column or the block.
    #[must_use]
    pub fn block_zone(&self, block: usize, column: &str) -> Option<Zone<'_>> {
        Some(self.entry(block, self.position(column)?)?.stats.zone())
    }

    /// Like [`Segment::sum`], for the rows of a block.
    #[must_use]
    pub fn block_sum(&self, block: usize, column: &str) -> Option<i128> {
        self.entry(block, self.number_position(column)?)?.stats.sum()
    }

    /// Returns the least and the greatest value of a column in a block; `None` if only bounds are known or all rows are
    /// null.
    #[must_use]
    pub fn block_extremes(&self, block: usize, column: &str) -> Option<(&Value, &Value)> {
        let stats = &self.entry(block, self.position(column)?)?.stats;
        let (min, max) = stats.edges();
        min.zip(max).filter(|_| stats.exact())
    }

    /// Returns the rows of a block as positions in the segment; empty if the block does not exist.
    #[must_use]
    pub fn block_rows(&self, block: usize) -> Range<u64> {
        let start = self.starts.get(block).copied().unwrap_or(self.rows);
        let rows = self.header.block_rows.get(block).copied().unwrap_or(0);
        start..start + u64::from(rows)
    }

    /// Returns the location of a column's block; `column` is a position in the schema. A constant block has the length
    /// 0 and is decoded from an empty extent.
    #[must_use]
    pub fn place(&self, block: usize, column: usize) -> Option<Place> {
        let column = Some(column).filter(|column| *column < self.csn_column())?;
        Some(self.entry(block, column)?.place)
    }

    /// Returns the location of a block's commit numbers.
    #[must_use]
    pub fn csn_place(&self, block: usize) -> Option<Place> {
        Some(self.entry(block, self.csn_column())?.place)
    }

    /// Returns the Bloom filter of a column's block; `None` if it has none.
    pub(crate) fn bloom_filter(&self, block: usize, column: &str) -> Option<BloomFilter> {
        let column = self.position(column)?;
        let place = *self.header.bloom_filters.get(&(column, block))?;
        Some(BloomFilter { column, block, place })
    }

    /// Returns all Bloom filters.
    pub(crate) fn bloom_filters(&self) -> impl Iterator<Item = BloomFilter> {
        let places = self.header.bloom_filters.iter();
        places.map(|(&(column, block), &place)| BloomFilter { column, block, place })
    }

    /// Verifies a Bloom filter in its complete extent. Returns false if its block has none of these values.
    pub(crate) fn may_contain(
        &self,
        BloomFilter { column, block, place }: BloomFilter,
        values: &[Value],
        extent: &[u8],
    ) -> Result<bool, SegmentError> {
        let address = Address::block(self.key, BLOOM_COLUMNS + column, block);
        let unwrapped = frame_at(place, extent).and_then(|frame| frame::unwrap(address, frame));
        let (_, filter) = unwrapped.map_err(|fault| {
            let name = self.place_name(block, column, place);
            fault.at(self.key, format!("the Bloom filter of {name}"))
        })?;
        let data_type = self.header.schema.field(column).data_type();
        Ok(values.iter().any(|value| bloom::may_contain(filter, data_type, value)))
    }

    /// Decodes a column's block from the complete extent given by [`Segment::place`].
    pub fn decode(
        &self,
        block: usize,
        column: usize,
        extent: &[u8],
    ) -> Result<ArrayRef, SegmentError> {
        let missing = SegmentError::Missing { segment: self.key.segment, block, column };
        let field = self.header.schema.fields().get(column).ok_or(missing)?;
        self.decode_typed(block, column, field.data_type(), extent)
    }

    /// Like [`Segment::decode`], with `data_type` as the result: the type in the schema, or `Dictionary(Int32, _)` of
    /// it.
    pub fn decode_as(
        &self,
        block: usize,
        column: usize,
        data_type: &DataType,
        extent: &[u8],
    ) -> Result<ArrayRef, SegmentError> {
        self.decode_typed(block, column, data_type, extent)
    }

    /// Decodes only the selected rows of a column's block, like [`Segment::decode_as`]; `None` if that takes as long as
    /// decoding all. `selected` has a bit for each row of the block.
    pub(crate) fn decode_selected(
        &self,
        (block, column): (usize, usize),
        data_type: &DataType,
        extent: &[u8],
        selected: &BooleanBuffer,
    ) -> Result<Option<ArrayRef>, SegmentError> {
        let may_skip_rows =
            data_type.is_primitive() || matches!(data_type, DataType::Utf8 | DataType::Binary);
        let entry = self.entry(block, column).filter(|entry| entry.place.len > 0 && may_skip_rows);
        let Some(entry) = entry else { return Ok(None) };
        verified_body(entry, Address::block(self.key, column, block), extent)
            .and_then(|(shape, stored)| {
                Ok(codec::decode_selected(data_type, &shape, stored, selected)?)
            })
            .map_err(|fault| fault.at(self.key, self.place_name(block, column, entry.place)))
    }

    /// Decodes the selected JSON objects of a block with only the members of some keys; `None` unless it stores them apart.
    pub(crate) fn decode_members(
        &self,
        (block, column): (usize, usize),
        extent: &[u8],
        selected: &BooleanBuffer,
        keys: &[&str],
    ) -> Result<Option<ArrayRef>, SegmentError> {
        let Some(entry) = self.entry(block, column).filter(|entry| entry.place.len > 0) else {
            return Ok(None);
        };
        verified_body(entry, Address::block(self.key, column, block), extent)
            .and_then(|(shape, stored)| Ok(codec::decode_members(&shape, stored, selected, keys)?))
            .map_err(|fault| fault.at(self.key, self.place_name(block, column, entry.place)))
    }

    /// Decodes a block of a text column without repeating any text.
    pub(crate) fn decode_texts(
        &self,
        block: usize,
        column: usize,
        extent: &[u8],
    ) -> Result<codec::StoredTexts, SegmentError> {
        let missing = SegmentError::Missing { segment: self.key.segment, block, column };
        let entry = self.entry(block, column).ok_or(missing)?;
        if let Some(texts) = self.constant_rows((block, column), &DataType::Utf8, 1) {
            let run_rows = Some(vec![entry.stats.zone().rows as usize]);
            return Ok(codec::StoredTexts { texts, run_rows });
        }
        verified_body(entry, Address::block(self.key, column, block), extent)
            .and_then(|(shape, stored)| Ok(codec::decode_texts(&shape, stored)?))
            .map_err(|fault| fault.at(self.key, self.place_name(block, column, entry.place)))
    }

    /// Returns some rows of a column's block, like [`Segment::decode_as`]; `None` unless all its rows are equal.
    pub(crate) fn constant_rows(
        &self,
        (block, column): (usize, usize),
        data_type: &DataType,
        rows: usize,
    ) -> Option<ArrayRef> {
        let entry = self.entry(block, column).filter(|entry| entry.place.len == 0)?;
        constant::expand(data_type, &entry.stats, rows)
    }

    /// Decodes a block's commit numbers from the complete extent given by [`Segment::csn_place`].
    pub fn decode_csns(&self, block: usize, extent: &[u8]) -> Result<Vec<u64>, SegmentError> {
        let array = self.decode_typed(block, self.csn_column(), &CSN_TYPE, extent)?;
        let csns = array.as_primitive::<Int64Type>();
        Ok(csns.values().iter().map(|csn| csn.cast_unsigned()).collect())
    }

    fn decode_typed(
        &self,
        block: usize,
        column: usize,
        data_type: &DataType,
        extent: &[u8],
    ) -> Result<ArrayRef, SegmentError> {
        let missing = SegmentError::Missing { segment: self.key.segment, block, column };
        let entry = self.entry(block, column).ok_or(missing)?;
        self.decode_entry(entry, Address::block(self.key, column, block), data_type, extent)
            .map_err(|fault| fault.at(self.key, self.place_name(block, column, entry.place)))
    }

    fn decode_entry(
        &self,
        entry: &Entry,
        address: Address,
        data_type: &DataType,
        extent: &[u8],
    ) -> Result<ArrayRef, Fault> {
        if entry.place.len == 0 {
            let rows = entry.stats.zone().rows as usize;
            let what =
                || Fault::Damaged("the block has neither bytes nor a constant value".to_owned());
            return constant::expand(data_type, &entry.stats, rows).ok_or_else(what);
        }
        let (shape, stored) = verified_body(entry, address, extent)?;
        Ok(codec::decode(data_type, &shape, stored)?)
    }

    fn place_name(&self, block: usize, column: usize, place: Place) -> String {
        let name = match self.header.schema.fields().get(column) {
            Some(field) => format!("column \"{}\"", field.name()),
            None => "commit numbers".to_owned(),
        };
        let Place { extent, offset, .. } = place;
        format!("{name}, block {block}, extent {extent} at offset {offset}")
    }

    fn entry(&self, block: usize, column: usize) -> Option<&Entry> {
        self.header.columns.get(column)?.get(block)
    }

    fn position(&self, column: &str) -> Option<usize> {
        self.header.schema.column_with_name(column).map(|(position, _)| position)
    }

    /// Returns the position of a column whose zone maps have a sum.
    fn number_position(&self, column: &str) -> Option<usize> {
        let (position, field) = self.header.schema.column_with_name(column)?;
        let text = matches!(field.data_type(), DataType::Utf8 | DataType::Binary);
        (!text).then_some(position)
    }

    fn csn_column(&self) -> usize {
        self.header.schema.fields().len()
    }
}

/// Verifies the frame of a block, and returns its shape and stored bytes.
fn verified_body<'a>(
    entry: &Entry,
    address: Address,
    extent: &'a [u8],
) -> Result<(codec::Shape, &'a [u8]), Fault> {
    let (shape, stored) = frame::unwrap(address, frame_at(entry.place, extent)?)?;
    let zone = entry.stats.zone();
    if (u64::from(shape.rows), u64::from(shape.nulls)) != (zone.rows, zone.nulls) {
        let what = "the numbers of rows or nulls differ between the block and the header";
        return Err(Fault::Damaged(what.to_owned()));
    }
    Ok((shape, stored))
}

fn frame_at(Place { offset, len, .. }: Place, extent: &[u8]) -> Result<&[u8], Fault> {
    let frame = extent.get(offset..).and_then(|rest| rest.get(..len));
    frame.ok_or_else(|| Fault::Damaged("the extent ends early".to_owned()))
}

const ALL_CSNS: (Csn, Csn) = (Csn(0), Csn(u64::MAX));

/// Returns the range of commit numbers; the full range if unknown, which excludes no row.
fn csn_range(stats: &Stats) -> (Csn, Csn) {
    stats.range().map_or(ALL_CSNS, |(min, max)| (Csn(min), Csn(max)))
}
