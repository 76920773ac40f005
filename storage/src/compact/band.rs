//! Splits the rows of many segments into bands of their new sort order, each small enough to be sorted in memory.
//!
//! ```text
//! segments of one schema      a  [..........]   b  [......]   c  [...........]
//! least and greatest key of every block, and a sample of the keys in between
//! splitters                        |           |            |
//! band                       0     1           2            3
//! ```
//!
//! A band holds the rows from one splitter up to the next, so all rows of a key are in one band. A block is decoded
//! once for each band that it overlaps: once or twice if the rows are already in roughly the new order.
//!
//! Bands are equal in the decoded size of their rows, as far as the sample tells. A band is sorted in several runs if
//! memory is scarce, or if the band is larger than planned, because many rows have one key or there is no key to sort
//! by. The memory of a run is reserved before its rows are read.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch, UInt64Array},
    compute::{filter, filter_record_batch},
    datatypes::SchemaRef,
    error::ArrowError,
    row::{OwnedRow, RowConverter, Rows},
};
use hypertide_proto::ids::ChunkId;

use super::rewrite::reserve;
use crate::{
    Error,
    segment::{Segment, batch_bytes},
    store::{
        block_reader::BlockReader,
        file::ChunkFile,
        memory::{Charge, Memory},
        order::OrderBy,
        sort::{Sorted, Unsorted, keys, sort},
    },
    tombstone::Deletes,
};

/// Every n-th key is added to the sample from which the splitters are chosen, or fewer if the sample would exceed
/// [`SAMPLE_KEYS_MAX`], which takes several MiB.
const SAMPLE: usize = 64;
const SAMPLE_KEYS_MAX: usize = 1 << 16;

/// Parameters of the rewritten rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    /// The new sort order.
    pub(super) order: &'a [OrderBy],
    /// Deletes whose rows are dropped.
    pub(super) deletes: &'a Deletes,
    /// Maximum decoded size of the rows that are sorted at once, in bytes.
    pub(super) run_bytes_max: u64,
    /// Accounts for the rows in memory.
    pub(super) memory: &'a Arc<Memory>,
}

/// Maximum number of rows in a band.
const BAND_ROWS_MAX: u64 = 1 << 18;
/// Share of a run that a band is planned to take, so that most bands that turn out larger still fit into one run.
const BAND_SHARE: u64 = 2;

/// Rows to be sorted together.
#[derive(Debug)]
struct Gathered {
    batches: Vec<RecordBatch>,
    csns: Vec<u64>,
    /// Decoded size of the rows.
    bytes: u64,
    /// Memory reserved for the rows and for their sorted copy.
    charge: Charge,
}

impl Gathered {
    fn new(charge: Charge) -> Self {
        Self { batches: Vec::new(), csns: Vec::new(), bytes: 0, charge }
    }

    /// Returns true if more rows of this size fit into the reserved memory.
    fn fits(&self, bytes: u64) -> bool {
        2 * (self.bytes + bytes) <= self.charge.bytes() as u64
    }

    fn add(&mut self, rows: RecordBatch, csns: Vec<u64>) {
        self.bytes += batch_bytes(&rows);
        // The size of long texts from older versions was only estimated.
        self.charge.grow((2 * self.bytes as usize).saturating_sub(self.charge.bytes()));
        self.batches.push(rows);
        self.csns.extend(csns);
    }
}

/// A block with rows of a band.
struct BandBlock<'a> {
    segment: &'a Segment,
    block: usize,
    /// Decoded size of the whole block.
    bytes: u64,
    /// True if no other band has rows of the block.
    whole: bool,
}

/// Segments of one schema, split into bands of a new sort order.
#[derive(Debug)]
pub(super) struct Bands<'a> {
    file: &'a ChunkFile,
    chunk: ChunkId,
    target: Target<'a>,
    segments: Vec<Arc<Segment>>,
    schema: SchemaRef,
    /// First key of each band except for the first band.
    splitters: Vec<OwnedRow>,
    /// For each segment and block, the first and the last band that the block overlaps.
    touched: Vec<Vec<(usize, usize)>>,
}

impl<'a> Bands<'a> {
    /// Chooses the bands for these segments, which must have the same schema.
    pub(super) fn plan(
        (file, chunk): (&'a ChunkFile, ChunkId),
        segments: Vec<Arc<Segment>>,
        target: Target<'a>,
    ) -> Result<Option<Self>, Error> {
        let Some(schema) = segments.first().map(|segment| Arc::clone(segment.schema())) else {
            return Ok(None);
        };
        let blocks = segments.iter().flat_map(|segment| {
            (0..segment.block_count()).map(move |block| target.weight(segment, block))
        });
        let count = blocks.sum::<u64>().div_ceil(target.band_bytes());
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let touched = segments.iter().map(|segment| vec![(0, 0); segment.block_count()]).collect();
        let mut bands =
            Self { file, chunk, target, segments, schema, splitters: Vec::new(), touched };
        if count > 1 {
            bands.split(count)?;
        }
        Ok(Some(bands))
    }

    pub(super) fn count(&self) -> usize {
        self.splitters.len() + 1
    }

    /// Reads all keys once, chooses the splitters, and determines which bands each block overlaps.
    fn split(&mut self, count: usize) -> Result<(), Error> {
        let mut converter = None;
        let all: u64 = self.segments.iter().map(|segment| segment.rows()).sum();
        let step = SAMPLE.max(all as usize / SAMPLE_KEYS_MAX);
        let mut sample: Vec<(OwnedRow, u64)> = Vec::new();
        let mut edges: Vec<Vec<Option<(OwnedRow, OwnedRow)>>> = Vec::new();
        let mut blocks = BlockReader::of(self.file, self.chunk);
        for segment in &self.segments {
            let mut edges_here = Vec::with_capacity(segment.block_count());
            for block in 0..segment.block_count() {
                let rows = self.keys_of_block(&mut blocks, &mut converter, (segment, block))?;
                let Some(rows) = rows else { return Ok(()) };
                let weight = self.target.weight(segment, block) / (rows.num_rows() as u64).max(1);
                let sampled = rows.iter().step_by(step);
                sample.extend(sampled.map(|row| (row.owned(), weight)));
                let edge = rows.iter().min().zip(rows.iter().max());
                edges_here.push(edge.map(|(min, max)| (min.owned(), max.owned())));
            }
            edges.push(edges_here);
        }
        let mut splitters = splitters(sample, count as u64);
        splitters.dedup();
        let band = |key: &OwnedRow| splitters.partition_point(|splitter| splitter <= key);
        let touched = |edge: &Option<(OwnedRow, OwnedRow)>| match edge {
            Some((min, max)) => (band(min), band(max)),
            None => (0, 0),
        };
        self.touched = edges.iter().map(|edges| edges.iter().map(touched).collect()).collect();
        self.splitters = splitters;
        Ok(())
    }

    /// Returns the keys of a block; `None` if the rows have no column of the sort order.
    fn keys_of_block(
        &self,
        blocks: &mut BlockReader<'_>,
        converter: &mut Option<RowConverter>,
        (segment, block): (&Segment, usize),
    ) -> Result<Option<Rows>, Error> {
        let names: Vec<usize> = self
            .target
            .order
            .iter()
            .filter_map(|by| self.schema.column_with_name(&by.column))
            .map(|(position, _)| position)
            .collect();
        if names.is_empty() {
            return Ok(None);
        }
        let columns: Result<Vec<ArrayRef>, Error> =
            names.iter().map(|column| blocks.column(segment, block, *column)).collect();
        let projected = self.schema.project(&names).map_err(|error| self.failed(&error))?;
        let batch = RecordBatch::try_new(Arc::new(projected), columns?);
        let batch = batch.map_err(|error| self.failed(&error))?;
        self.keys_of(&batch, converter).map(Some).map_err(|error| self.failed(&error))
    }

    fn keys_of(
        &self,
        batch: &RecordBatch,
        converter: &mut Option<RowConverter>,
    ) -> Result<Rows, ArrowError> {
        let (fields, columns) = keys(self.target.order, batch);
        let converter = match converter {
            Some(converter) => converter,
            None => converter.insert(RowConverter::new(fields)?),
        };
        converter.convert_columns(&columns)
    }

    /// Passes the rows of a band on, sorted. There are several runs if they cannot be sorted at once.
    pub(super) fn read(
        &self,
        band: usize,
        mut put: impl FnMut(Sorted) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let blocks = self.blocks_of(band);
        let mut left: u64 = blocks.iter().map(|block| block.bytes).sum();
        let mut run = Gathered::new(Charge::default());
        let mut reader = BlockReader::of(self.file, self.chunk);
        let mut converter = None;
        for BandBlock { segment, block, bytes, whole } in blocks {
            if !run.fits(bytes) {
                // Releases the memory of the last run before it waits for more.
                let full = std::mem::replace(&mut run, Gathered::new(Charge::default()));
                self.pass_on(full, &mut put)?;
                let wanted = left.min(self.target.run_bytes_max).max(bytes);
                let charge = reserve(self.target.memory, self.chunk, 2 * bytes, 2 * wanted)?;
                run = Gathered::new(charge);
            }
            left -= bytes;
            let Some((rows, csns)) = self.undeleted(&mut reader, segment, block)? else { continue };
            if whole {
                run.add(rows, csns);
                continue;
            }
            let within = self.within(band, &rows, &mut converter);
            let kept = within.and_then(|within| keep(&rows, csns, &within));
            let (rows, csns) = kept.map_err(|error| self.failed(&error))?;
            run.add(rows, csns);
        }
        self.pass_on(run, &mut put)
    }

    /// Returns the blocks that overlap a band.
    fn blocks_of(&self, band: usize) -> Vec<BandBlock<'_>> {
        let mut blocks = Vec::new();
        for (segment, touched) in self.segments.iter().zip(&self.touched) {
            for (block, (first, last)) in touched.iter().enumerate() {
                if (*first..=*last).contains(&band) {
                    let bytes = segment.decoded_block_bytes(block);
                    blocks.push(BandBlock { segment, block, bytes, whole: first == last });
                }
            }
        }
        blocks
    }

    /// Sorts the rows of a run and passes them on.
    fn pass_on(
        &self,
        Gathered { batches, csns, charge, .. }: Gathered,
        put: &mut impl FnMut(Sorted) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if csns.is_empty() {
            return Ok(());
        }
        let schema = Arc::clone(&self.schema);
        let sorted = sort(self.target.order, Unsorted { schema, batches, csns });
        let passed = put(sorted.map_err(|error| self.failed(&error))?);
        drop(charge);
        passed
    }

    /// Reads the rows of a block that are not deleted, with their commits; `None` if there are none.
    fn undeleted(
        &self,
        reader: &mut BlockReader<'_>,
        segment: &Segment,
        block: usize,
    ) -> Result<Option<(RecordBatch, Vec<u64>)>, Error> {
        let kept = reader.kept(segment, block, self.target.deletes)?;
        if kept.as_ref().is_some_and(|kept| kept.true_count() == 0) {
            return Ok(None);
        }
        let (rows, csns) = (reader.rows(segment, block)?, reader.csns(segment, block)?);
        match kept {
            Some(kept) => keep(&rows, csns, &kept).map(Some).map_err(|error| self.failed(&error)),
            None => Ok(Some((rows, csns))),
        }
    }

    /// Returns a mask of the rows in a band.
    fn within(
        &self,
        band: usize,
        rows: &RecordBatch,
        converter: &mut Option<RowConverter>,
    ) -> Result<BooleanArray, ArrowError> {
        let keys = self.keys_of(rows, converter)?;
        let from = band.checked_sub(1).and_then(|before| self.splitters.get(before));
        let to = self.splitters.get(band);
        let inside =
            |key| from.is_none_or(|from| key >= from.row()) && to.is_none_or(|to| key < to.row());
        Ok(keys.iter().map(|key| Some(inside(key))).collect())
    }

    fn failed(&self, error: &ArrowError) -> Error {
        Error::Invalid(format!("cannot sort the rows of chunk {}: {error}", self.chunk))
    }
}

impl Target<'_> {
    /// Returns the planned decoded size of a band, in bytes.
    fn band_bytes(&self) -> u64 {
        (self.run_bytes_max / BAND_SHARE).max(1)
    }

    /// Returns the share of a band that a block takes, in bytes. Short rows weigh more than their size, which limits the
    /// number of rows in a band.
    fn weight(&self, segment: &Segment, block: usize) -> u64 {
        let rows = segment.block_rows(block);
        let of_rows = (rows.end - rows.start) * (self.band_bytes() / BAND_ROWS_MAX);
        segment.decoded_block_bytes(block).max(of_rows)
    }
}

/// Returns keys that split the sample into `count` parts of the same weight.
fn splitters(mut sample: Vec<(OwnedRow, u64)>, count: u64) -> Vec<OwnedRow> {
    sample.sort_unstable();
    let step = sample.iter().map(|(_, weight)| weight).sum::<u64>().div_ceil(count).max(1);
    let (mut before, mut next) = (0, step);
    let mut splitters = Vec::new();
    for (key, weight) in sample {
        if before >= next {
            splitters.push(key);
            next = before + step;
        }
        before += weight;
    }
    splitters
}

/// Returns the rows selected by a mask, with their commit numbers.
fn keep(
    rows: &RecordBatch,
    csns: Vec<u64>,
    mask: &BooleanArray,
) -> Result<(RecordBatch, Vec<u64>), ArrowError> {
    let rows = filter_record_batch(rows, mask)?;
    let csns = filter(&UInt64Array::from(csns), mask)?;
    let csns = csns.as_any().downcast_ref::<UInt64Array>().map(|csns| csns.values().to_vec());
    let csns =
        csns.ok_or_else(|| ArrowError::ComputeError("commit numbers lost their type".into()))?;
    Ok((rows, csns))
}
