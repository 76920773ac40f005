//! Verifies a chunk's file and lists the faults in it.
//!
//! A check reads the file itself and bypasses all caches of this process. It verifies the frame of each header and
//! extent; a thorough check also decodes every block. If an extent is corrupt, its blocks are tried one by one, so that
//! the report names the affected columns.

use std::{fmt, sync::PoisonError};

use hypertide_proto::ids::{ChunkId, Csn};

use super::{
    Inner,
    file::{ChunkFile, RawExtent},
};
use crate::{
    Error,
    segment::{Place, Segment},
};

/// Maximum number of faults in a report.
const FAULTS_MAX: usize = 1000;

/// A corrupt place in a chunk's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Number of the segment; `None` if the whole file is affected.
    pub segment: Option<u64>,
    /// Name of the column; `None` if the fault is not limited to one column, or is in the hidden column of commit
    /// numbers.
    pub column: Option<String>,
    /// Number of the block.
    pub block: Option<usize>,
    /// Number of the extent that holds the block.
    pub extent: Option<usize>,
    /// Offset in the extent, in bytes.
    pub offset: Option<usize>,
    /// Description of the fault.
    pub what: String,
}

impl Fault {
    fn of_file(what: String) -> Self {
        Self { segment: None, column: None, block: None, extent: None, offset: None, what }
    }

    fn of_segment(segment: u64, what: String) -> Self {
        Self { segment: Some(segment), ..Self::of_file(what) }
    }

    /// Describes the place within the segment.
    pub(crate) fn place(&self) -> String {
        let mut words = Vec::new();
        match (&self.column, self.block) {
            (Some(column), _) => words.push(format!("column \"{column}\"")),
            (None, Some(_)) => words.push("commit numbers".to_owned()),
            (None, None) => {}
        }
        let numbers = [("block", self.block), ("extent", self.extent)];
        let numbers = numbers.into_iter().filter_map(|(name, n)| Some(format!("{name} {}", n?)));
        words.extend(numbers);
        let offset = self.offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
        format!("{}{offset}", words.join(", "))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(segment) = self.segment else { return f.write_str(&self.what) };
        let place = self.place();
        let comma = if place.is_empty() { "" } else { ", " };
        write!(f, "segment {segment}{comma}{place}: {}", self.what)
    }
}

/// Result of checking a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// The chunk.
    pub chunk: ChunkId,
    /// Number of segments checked.
    pub segments: u64,
    /// Number of blocks decoded.
    pub blocks: u64,
    /// Number of rows in the segments.
    pub rows: u64,
    /// Number of encoded bytes verified.
    pub bytes: u64,
    /// All commits up to this one are in the file.
    pub flushed_csn: Csn,
    /// Running hash over all commits up to `flushed_csn`.
    pub chain: u128,
    /// The faults found; empty if the file is intact.
    pub faults: Vec<Fault>,
}

/// Depth and speed of a check.
pub(super) struct Pace<'a> {
    /// True to decode every block.
    pub(super) thorough: bool,
    /// Called with the number of bytes after each read; returns false to end the check early.
    pub(super) read: &'a mut dyn FnMut(u64) -> bool,
}

/// Verifies the file of a chunk. Faults mark the chunk as damaged.
pub(super) fn check(inner: &Inner, chunk: ChunkId, pace: Pace<'_>) -> Result<CheckReport, Error> {
    let mut report = CheckReport { chunk, ..CheckReport::default() };
    inner.files.forget_cached(chunk);
    match inner.file(chunk) {
        Ok(Some(file)) => check_file(inner, &file, (&mut report, pace))?,
        Ok(None) => {}
        Err(Error::Damaged { what, .. }) => {
            inner.note_damage(&Error::Damaged { chunk, what: what.clone() });
            report.faults.push(Fault::of_file(what));
        }
        Err(error) => return Err(error),
    }
    inner.counters.faults(report.faults.len());
    if let Some(fault) = report.faults.first() {
        let (count, what) = (report.faults.len(), fault.to_string());
        tracing::error!("chunk {chunk} has {count} faults, first: {what}");
        inner.replicas().mark_suspect(chunk, &what);
    }
    Ok(report)
}

fn check_file(
    inner: &Inner,
    file: &ChunkFile,
    (report, pace): (&mut CheckReport, Pace<'_>),
) -> Result<(), Error> {
    let (segments, manifest) = {
        // Segments and manifest change only under this lock, so they fit each other.
        let _replicas = inner.replicas();
        (file.segments(), file.manifest())
    };
    if inner.files.size(report.chunk)? == 0 {
        report.faults.push(Fault::of_file("its file is missing or empty".into()));
    }
    report.flushed_csn = manifest.flushed.csn;
    report.chain = manifest.flushed.chain;
    for segment in segments.iter() {
        let id = segment.key().segment;
        if segment.csn_range().1 > manifest.flushed.csn {
            let what = "it holds a commit that was not flushed".to_owned();
            report.faults.push(Fault::of_segment(id, what));
        }
        match file.header_bytes(segment) {
            Ok(bytes) => report.bytes += bytes,
            // A merge replaced the segment meanwhile: its header is gone, though running scans may still read its
            // extents.
            Err(Error::Damaged { .. }) if was_replaced(inner, file, segment) => continue,
            Err(Error::Damaged { what, .. }) => report.faults.push(Fault::of_segment(id, what)),
            Err(error) => return Err(error),
        }
        // The scrub leaves the archive to `archive verify`.
        for extent in (0..segment.extent_count()).filter(|_| pace.thorough || !manifest.is_cold(id))
        {
            let read = check_extent(file, segment, (extent, pace.thorough), report)?;
            report.bytes += read;
            if !(pace.read)(read) || report.faults.len() >= FAULTS_MAX {
                return Ok(());
            }
        }
        report.segments += 1;
        report.rows += segment.rows();
    }
    Ok(())
}

/// Returns true if a merge has replaced a segment. Waits for a write in progress, which removes the segment from the file
/// before it removes it from memory.
fn was_replaced(inner: &Inner, file: &ChunkFile, segment: &Segment) -> bool {
    let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
    !file.has_segment(segment)
}

/// Verifies an extent and returns its size in bytes.
fn check_extent(
    file: &ChunkFile,
    segment: &Segment,
    (extent, thorough): (usize, bool),
    report: &mut CheckReport,
) -> Result<u64, Error> {
    let id = segment.key().segment;
    let whole =
        |what: &str| Fault { extent: Some(extent), ..Fault::of_segment(id, what.to_owned()) };
    let raw = match file.raw_extent(id, extent) {
        Ok(raw) => raw,
        Err(Error::Damaged { what, .. }) => {
            report.faults.push(whole(&what));
            return Ok(0);
        }
        Err(error) => return Err(error),
    };
    match raw {
        RawExtent::Whole(bytes) => {
            if thorough {
                report.blocks += blocks_of_extent(segment, extent).count() as u64;
                report.faults.extend(faults_of_extent(segment, extent, &bytes));
            }
            Ok(bytes.len() as u64)
        }
        RawExtent::Wrong(bytes) => {
            let faults = faults_of_extent(segment, extent, &bytes);
            if faults.is_empty() {
                report.faults.push(whole("its checksum does not match"));
            }
            report.faults.extend(faults);
            Ok(bytes.len() as u64)
        }
        RawExtent::Missing => {
            report.faults.push(whole("it is missing"));
            Ok(0)
        }
    }
}

/// Returns column, block number and place of all blocks in an extent. The hidden commit numbers count as the column
/// after the last.
fn blocks_of_extent(
    segment: &Segment,
    extent: usize,
) -> impl Iterator<Item = (usize, usize, Place)> {
    let columns = segment.schema().fields().len();
    let all = (0..=columns).flat_map(|column| (0..segment.block_count()).map(move |b| (column, b)));
    all.filter_map(move |(column, block)| {
        let place = match column == columns {
            true => segment.csn_place(block),
            false => segment.place(block, column),
        };
        place.filter(|place| place.extent == extent).map(|place| (column, block, place))
    })
}

/// Decodes all blocks and Bloom filters of an extent that may be corrupt, and returns the faults.
pub(super) fn faults_of_extent(segment: &Segment, extent: usize, bytes: &[u8]) -> Vec<Fault> {
    let columns = segment.schema().fields();
    let blocks = blocks_of_extent(segment, extent).map(|(column, block, place)| {
        let decoded = match column < columns.len() {
            true => segment.decode(block, column, bytes).map(drop),
            false => segment.decode_csns(block, bytes).map(drop),
        };
        (column, block, place, decoded)
    });
    let filters = segment.bloom_filters().filter(|filter| filter.place.extent == extent);
    let filters = filters.map(|filter| {
        let verified = segment.may_contain(filter, &[], bytes).map(drop);
        (filter.column, filter.block, filter.place, verified)
    });
    let faults = blocks.chain(filters).filter_map(|(column, block, place, result)| {
        Some(Fault {
            what: result.err()?.what().to_owned(),
            segment: Some(segment.key().segment),
            column: columns.get(column).map(|field| field.name().clone()),
            block: Some(block),
            extent: Some(extent),
            offset: Some(place.offset),
        })
    });
    faults.collect()
}
