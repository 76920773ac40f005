//! Scans one chunk at a snapshot with a predicate and a projection, as an iterator of record batches.
//!
//! A scan fixes its recent rows and its list of segments at the start; later flushes and merges change neither. It
//! reads as little as possible, in this order:
//!
//! ```text
//! segments   excluded by zone map, because no series in them matches, or by an index      (scan/indexed.rs)
//! blocks     excluded by zone map, because they hold no matching series or indexed row, by the filter cache or a Bloom filter
//! rows       the columns of the predicate are decoded, and rows that fail it are excluded      (scan/blocks.rs)
//! columns    the other columns are decoded, only where rows remain
//! ```
//!
//! - Segments, blocks and rows that earlier scans found deleted are excluded, too (tombstone/dead_rows.rs).
//! - Returned rows are visible at the snapshot and pass the predicate, as far as the segment has its columns.
//! - A requested column of type `Dictionary(Int32, _)` is returned as stored, without copying the text of each row.
//! - Memory is bounded by one block per column and the extents that hold them, whatever the size of the chunk.
//! - [`Scan::answer`] removes the blocks that zone maps answer completely. [`Scan::ordered`] reads the most promising
//!   blocks first, while its reader excludes useless rows with [`Scan::narrow`] (scan/listed.rs). [`Scan::latest`]
//!   returns the last rows of each key (scan/latest.rs).
//! - [`Scan::top`] also skips the rows that are worse than a given number of others (scan/top.rs).
//! - Rows in memory are found by the indexes of their parts (scan/recent.rs).
//! - [`Scan::since`] leaves out the rows of earlier commits (scan/since.rs).
//! - A batch may be empty: a scan that finds nothing for a while returns one, so that its reader can cancel it.
//!
//! `docs/internals/benchmarks.md` has the measured speeds.

mod blocks;
mod indexed;
mod latest;
mod listed;
mod numbers;
mod recent;
mod sample;
mod since;
mod top;

use std::{ops::Range, sync::Arc};

use arrow::{array::RecordBatch, buffer::BooleanBuffer, datatypes::SchemaRef};
use hypertide_proto::{
    ids::{ChunkId, Csn, TxnId},
    predicate::{Predicate, Term},
};

pub(crate) use self::blocks::older;
use self::{
    blocks::Blocks,
    indexed::IndexedRows,
    latest::Finder,
    recent::RecentCursor,
    sample::RowSampler,
    since::PassingShare,
    top::{BestRows, Ranked},
};
pub use self::{
    blocks::{ScanShortcuts, TextFilter, with_wanted_members},
    indexed::IndexLookup,
    latest::{Latest, LatestBy, RowTest, Seen},
    listed::{Answer, Asked, ColumnAnswer},
    sample::SampleShares,
    since::RowsSince,
    top::Top,
};
use crate::{
    Error,
    chunk::Rows,
    segment::Segment,
    store::file::{ChunkFile, Segments},
    summary::{ChunkSummary, summarize},
    tombstone::Deletes,
};

/// Number of blocks without a match after which a scan returns an empty batch.
const BLOCKS_A_CALL: usize = 32;

/// Parameters of a scan.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    /// The chunk.
    pub chunk: ChunkId,
    /// The chunk's last commit that the reader knows of; 0 if there is none. A replica that lacks it refuses the scan.
    /// With 0, a chunk that this node has never seen has no rows.
    pub last: Csn,
    /// Rows with a commit number up to this one are visible.
    pub snapshot: Csn,
    /// Pending rows that are visible, too.
    pub own: Option<OwnParts>,
    /// The requested columns, as the table currently declares them. If older rows lack a column, it is null for them,
    /// or has the value given by [`OLDER_ROWS_KEY`](crate::OLDER_ROWS_KEY).
    pub columns: SchemaRef,
    /// Rows that fail the predicate are excluded. If a segment lacks the column of a term, the caller must check that
    /// term.
    pub predicate: Predicate,
}

/// Pending rows of the reader's own transaction in one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnParts {
    /// The transaction.
    pub txn: TxnId,
    /// Parts with a lower number are visible.
    pub parts: u32,
}

impl OwnParts {
    /// Returns all parts of a transaction, also those that it has yet to write.
    #[must_use]
    pub fn all(txn: TxnId) -> Self {
        Self { txn, parts: u32::MAX }
    }

    /// Returns the number of parts that a replica must have.
    pub(crate) fn known(self) -> usize {
        if self.parts == u32::MAX { 0 } else { self.parts as usize }
    }
}

/// Counters of a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanStats {
    /// Number of segments in the chunk.
    pub segments: u64,
    /// Segments excluded.
    pub segments_skipped: u64,
    /// Number of blocks in the segments that were not excluded.
    pub blocks: u64,
    /// Blocks excluded.
    pub blocks_skipped: u64,
    /// Encoded bytes read.
    pub bytes_read: u64,
    /// Extents that were read from the file.
    pub extents_read: u64,
    /// Extents that were found in the cache.
    pub extents_cached: u64,
    /// Encoded bytes of requested columns that were never decoded, because their segment or block was excluded or had
    /// no matching row.
    pub bytes_skipped: u64,
    /// Rows excluded individually, in blocks that were read and among the recent rows that no index excluded.
    pub rows_skipped: u64,
    /// Rows returned.
    pub rows: u64,
}

/// The file of the scanned chunk, and the segments that the scan sees.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) file: Arc<ChunkFile>,
    pub(crate) segments: Segments,
}

/// The rows in memory that a scan sees, each with its commit, and the deletes that it sees.
pub(crate) type Recent = (Vec<(Csn, Arc<Rows>)>, Deletes);

/// Callback for corruption that a scan finds.
pub(crate) type OnDamage = Box<dyn Fn(&Error) + Send>;

/// A segment that may hold matching rows.
#[derive(Clone, Debug)]
struct Candidate {
    segment: Arc<Segment>,
    /// Row ranges of matching series, in order; `None` if all rows may match.
    series: Option<Arc<Vec<Range<u64>>>>,
    indexed: IndexedRows,
    /// The blocks whose rows are all deleted, as far as that is known.
    dead: Option<BooleanBuffer>,
}

/// The remaining work of a scan.
#[derive(Debug)]
enum Progress {
    /// Segments and blocks in their order, followed by recent rows.
    Forward {
        /// Index of the next segment.
        next: usize,
        /// The current segment and its next block.
        current: Option<(Candidate, usize)>,
    },
    /// Recent rows, followed by these blocks from last to first.
    Listed(Vec<Ranked>),
}

/// A running scan: an iterator over batches of some thousand rows. Dropping it stops the scan.
pub struct Scan {
    request: ScanRequest,
    segments: Segments,
    blocks: Blocks,
    progress: Progress,
    recent: std::vec::IntoIter<(Csn, Arc<Rows>)>,
    cursor: RecentCursor,
    /// Number of rows that may still be returned.
    left: u64,
    /// Terms from the reader; rows that fail one of them are no longer useful.
    narrowed: Vec<Term>,
    /// Selects the useful rows in a scan for the last rows of each key.
    finder: Option<Finder>,
    /// Excludes rows before the finder sees them.
    row_test: Option<Box<RowTest>>,
    /// Selects the useful rows in a top-k scan.
    best: Option<BestRows>,
    sampler: Option<RowSampler>,
    lookups: Arc<[IndexLookup]>,
    /// For each OR, the lookups of its branches.
    branches: Vec<Arc<[Vec<IndexLookup>]>>,
    has_built_index: bool,
    stats: ScanStats,
    ended: bool,
    on_damage: OnDamage,
}

impl std::fmt::Debug for Scan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scan").field("request", &self.request).field("stats", &self.stats).finish()
    }
}

impl Scan {
    pub(crate) fn new(
        request: ScanRequest,
        source: Option<Source>,
        (recent, deletes): Recent,
        on_damage: OnDamage,
    ) -> Self {
        let segments = source.as_ref().map(|source| Arc::clone(&source.segments));
        let segments = segments.unwrap_or_default();
        let stats = ScanStats { segments: segments.len() as u64, ..ScanStats::default() };
        Self {
            blocks: Blocks::new(&request, source, deletes),
            request,
            segments,
            progress: Progress::Forward { next: 0, current: None },
            recent: recent.into_iter(),
            cursor: RecentCursor::default(),
            left: u64::MAX,
            narrowed: Vec::new(),
            finder: None,
            row_test: None,
            best: None,
            sampler: None,
            lookups: Arc::default(),
            branches: Vec::new(),
            has_built_index: false,
            stats,
            ended: false,
            on_damage,
        }
    }

    /// Limits the scan to this many rows, in no particular order.
    #[must_use]
    pub fn limit(mut self, rows: u64) -> Self {
        self.left = rows;
        self
    }

    /// Restricts the ways in which the scan skips blocks. It uses all of them by default.
    #[must_use]
    pub fn with_shortcuts(mut self, shortcuts: ScanShortcuts) -> Self {
        self.blocks.shortcuts = shortcuts;
        self
    }

    /// Excludes the rows that fail one of these filters, which are tested in order and after the predicate.
    #[must_use]
    pub fn with_text_filters(mut self, filters: Arc<[TextFilter]>) -> Self {
        self.blocks.text_filters = filters;
        self
    }

    /// Summarizes all visible rows from zone maps, regardless of the predicate; `None` if that would not be exact.
    #[must_use]
    pub fn summary(&self) -> Option<ChunkSummary> {
        let snapshot = self.request.snapshot;
        let recent = self.recent.as_slice().iter().any(|(_, rows)| rows.has_rows());
        let later = self.segments.iter().any(|s| s.rows() > 0 && s.csn_range().1 > snapshot);
        let exact =
            !recent && !later && self.blocks.deletes().is_none() && self.blocks.since.is_none();
        exact.then(|| summarize(&self.segments))
    }

    /// Returns the counters so far.
    #[must_use]
    pub fn stats(&self) -> ScanStats {
        self.stats
    }

    fn advance(&mut self) -> Result<Option<RecordBatch>, Error> {
        if matches!(self.progress, Progress::Listed(_)) {
            return self.advance_listed();
        }
        for _ in 0..BLOCKS_A_CALL {
            let Some((candidate, block)) = self.next_block() else {
                return self.next_recent();
            };
            if !self.may_hold_narrowed(&candidate, block) || !self.samples_block() {
                continue;
            }
            let place = candidate.at(block);
            let read = self.blocks.read(&place, &self.narrowed, &mut self.stats)?;
            if read.is_some() {
                return Ok(read);
            }
        }
        Ok(Some(RecordBatch::new_empty(Arc::clone(&self.request.columns))))
    }

    /// Returns a segment with its matching series; `None` if it cannot hold matching rows.
    fn candidate(&mut self, segment: Arc<Segment>) -> Option<Candidate> {
        let predicate = &self.request.predicate;
        let visible = segment.csn_range().0 <= self.request.snapshot
            && self.blocks.share_since(&segment, None) != PassingShare::None;
        if visible && predicate.may_pass(|column| segment.zone(column)) {
            let series = segment.rows_of_series(predicate).map(Arc::new);
            let dead = self.blocks.dead_blocks(&segment);
            if series.as_ref().is_none_or(|series| !series.is_empty()) && !are_all(dead.as_ref()) {
                let indexed = self.look_up(&segment);
                if !matches!(&indexed, IndexedRows::Listed(rows) if rows.is_empty()) {
                    self.stats.blocks += segment.block_count() as u64;
                    return Some(Candidate { segment, series, indexed, dead });
                }
            }
        }
        self.stats.segments_skipped += 1;
        for block in 0..segment.block_count() {
            self.stats.bytes_skipped += self.blocks.bytes_of(&segment, block);
        }
        None
    }

    /// Returns true if a block may hold a matching row; otherwise counts it as skipped.
    fn may_hold(&mut self, candidate: &Candidate, block: usize) -> bool {
        let Candidate { segment, dead, .. } = candidate;
        let snapshot = self.request.snapshot;
        let visible = segment.block_csn_range(block).is_none_or(|(min, _)| min <= snapshot);
        let predicate = &self.request.predicate;
        let may = visible
            && dead.as_ref().is_none_or(|dead| !dead.value(block))
            && self.blocks.share_since(segment, Some(block)) != PassingShare::None
            && !candidate.at(block).is_empty()
            && predicate.may_pass(|column| segment.block_zone(block, column));
        if !may {
            self.stats.blocks_skipped += 1;
            self.stats.bytes_skipped += self.blocks.bytes_of(segment, block);
        }
        may
    }

    /// Returns the next block that may hold a matching row.
    fn next_block(&mut self) -> Option<(Candidate, usize)> {
        loop {
            let Progress::Forward { next, current } = &mut self.progress else { return None };
            match current.take() {
                Some((candidate, block)) if block < candidate.segment.block_count() => {
                    *current = Some((candidate.clone(), block + 1));
                    if self.may_hold(&candidate, block) {
                        return Some((candidate, block));
                    }
                }
                _ => {
                    let segment = Arc::clone(self.segments.get(*next)?);
                    *next += 1;
                    self.blocks.leave_segment();
                    let candidate = self.candidate(segment);
                    if let Progress::Forward { current, .. } = &mut self.progress {
                        *current = candidate.map(|candidate| (candidate, 0));
                    }
                }
            }
        }
    }

    /// Returns the next recent rows that match.
    fn next_recent(&mut self) -> Result<Option<RecordBatch>, Error> {
        let narrowed = self.narrowed.clone();
        while let Some(slice) = self.next_recent_slice(&narrowed)? {
            let rows = self.blocks.select(&slice, &narrowed, &mut self.stats)?;
            if rows.is_some() && self.samples_block() {
                return Ok(rows);
            }
        }
        Ok(None)
    }

    /// Truncates a batch to the number of rows that may still be returned; `None` if that is zero.
    fn within_limit(&mut self, batch: RecordBatch) -> Option<RecordBatch> {
        let rows = batch.num_rows() as u64;
        if rows >= self.left {
            self.ended = true;
        }
        if self.left == 0 {
            return None;
        }
        let batch = match usize::try_from(self.left) {
            Ok(left) if left < batch.num_rows() => batch.slice(0, left),
            _ => batch,
        };
        self.left -= batch.num_rows() as u64;
        self.stats.rows += batch.num_rows() as u64;
        Some(batch)
    }
}

/// Returns true if these blocks of a segment are all that it has.
fn are_all(blocks: Option<&BooleanBuffer>) -> bool {
    blocks.is_some_and(|blocks| blocks.count_set_bits() == blocks.len())
}

impl Candidate {
    fn at(&self, block: usize) -> blocks::Place {
        let rows = self.segment.block_rows(block);
        let series = match &self.series {
            None => blocks::Series::All,
            Some(series) => {
                let from = series.partition_point(|range| range.end <= rows.start);
                let within = series.iter().skip(from).take_while(|range| range.start < rows.end);
                let inside = |range: &Range<u64>| {
                    let start = range.start.max(rows.start) - rows.start;
                    let end = range.end.min(rows.end) - rows.start;
                    start as usize..end as usize
                };
                blocks::Series::Some(within.map(inside).collect())
            }
        };
        blocks::Place {
            segment: Arc::clone(&self.segment),
            block,
            series,
            indexed: self.indexed.within(&rows),
            is_looked_up: !matches!(self.indexed, IndexedRows::Unknown),
        }
    }
}

impl Iterator for Scan {
    type Item = Result<RecordBatch, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended || self.left == 0 {
            return None;
        }
        match self.advance() {
            Ok(Some(batch)) => self.within_limit(batch).map(|rows| self.sample_rows(rows)),
            Ok(None) => {
                self.ended = true;
                None
            }
            Err(error) => {
                self.ended = true;
                if matches!(error, Error::Damaged { .. }) {
                    (self.on_damage)(&error);
                }
                Some(Err(error))
            }
        }
    }
}
