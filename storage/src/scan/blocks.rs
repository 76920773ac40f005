//! Reads the matching rows of a block: first the columns of the predicate, then the others, if any rows remain.

mod columns;
mod distinct_keys;
mod looked_up;
mod members;
mod recent_rows;
mod selection;
mod shortcuts;
mod text_filter;

use std::{cell::OnceCell, collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, Int32Array, RecordBatch},
    buffer::{BooleanBuffer, ScalarBuffer},
    compute,
    datatypes::{DataType, Field, SchemaRef},
};
use bytes::Bytes;
use hypertide_proto::{
    ids::{ChunkId, Csn},
    predicate::Term,
};

pub(crate) use self::columns::older;
pub(super) use self::columns::requested;
use self::{
    columns::{as_dictionary, assemble, not_requested, wanted_type},
    selection::{RowSelection, mask_of},
};
pub use self::{members::with_wanted_members, shortcuts::ScanShortcuts, text_filter::TextFilter};
use super::{
    ScanRequest, ScanStats, Source,
    since::{PassingShare, SinceFilter},
};
use crate::{
    Error, exact,
    segment::{self, Segment, SegmentKey},
    store::{
        cache::RowsName,
        file::{ChunkFile, segment_error},
    },
    tombstone::Deletes,
};

/// Maximum size of the extents kept from one block to the next, in bytes. In tables with many columns some are read
/// again.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// Maximum number of chosen rows of a block that are kept in the cache of rows.
const CACHED_ROWS_MAX: usize = 64;
/// A lookup tests only the remaining rows of a block if they are at most its rows divided by this number.
const TESTED_SHARE: usize = 4;

/// Chooses the useful rows of a block by one column, before the others are decoded.
pub(super) trait RowChoice {
    /// Returns the name of that column; `None` if the choice needs none.
    fn by(&self) -> Option<&str>;

    /// Returns true if it would exclude none of so few rows, whatever their values.
    fn keeps_all(&self, _rows: usize) -> bool {
        false
    }

    /// Selects the useful rows among the remaining ones. `values` is the column that [`RowChoice::by`] names.
    fn useful(&mut self, left: &BooleanBuffer, values: Option<&ArrayRef>) -> BooleanBuffer;
}

/// A block with its matching series.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) segment: Arc<Segment>,
    pub(super) block: usize,
    pub(super) series: Series,
    /// The rows that an index has found, in order.
    pub(super) indexed: Option<Vec<Range<usize>>>,
    /// True if few rows are wanted by their key. The cache of columns then serves the block.
    pub(super) is_looked_up: bool,
}

/// The rows of a block whose series match.
#[derive(Clone, Debug)]
pub(super) enum Series {
    /// All rows: the predicate does not concern the key columns.
    All,
    /// These ranges, in order.
    Some(Vec<Range<usize>>),
}

impl Place {
    /// Returns true if the series or an index leave no row.
    pub(super) fn is_empty(&self) -> bool {
        matches!(&self.series, Series::Some(ranges) if ranges.is_empty())
            || self.indexed.as_ref().is_some_and(Vec::is_empty)
    }
}

/// Reader for the blocks of one chunk.
#[derive(Debug)]
pub(super) struct Blocks {
    chunk: ChunkId,
    snapshot: Csn,
    /// `None` if the rows of all commits up to the snapshot count.
    pub(super) since: Option<Arc<SinceFilter>>,
    columns: SchemaRef,
    /// Positions of these columns in the segment whose size was asked for last.
    positions: Option<(SegmentKey, Vec<usize>)>,
    /// The terms of the predicate.
    terms: Arc<[Term]>,
    /// The same as the filter cache holds them; encoded on first use.
    encoded_terms: OnceCell<Vec<Arc<[u8]>>>,
    pub(super) shortcuts: ScanShortcuts,
    pub(super) text_filters: Arc<[TextFilter]>,
    /// Definitions of the predicate's columns, needed if a segment lacks one.
    known: Option<SchemaRef>,
    file: Option<Arc<ChunkFile>>,
    /// `None` if no row that the scan sees is deleted.
    deletes: Option<Deletes>,
    /// Extents used by the last blocks, by segment and extent number.
    extents: BTreeMap<(u64, usize), Bytes>,
    kept_bytes: usize,
}

impl Blocks {
    pub(super) fn new(request: &ScanRequest, source: Option<Source>, deletes: Deletes) -> Self {
        Self {
            chunk: request.chunk,
            snapshot: request.snapshot,
            since: None,
            columns: Arc::clone(&request.columns),
            positions: None,
            terms: request.predicate.terms.as_slice().into(),
            encoded_terms: OnceCell::new(),
            shortcuts: ScanShortcuts::default(),
            text_filters: Arc::default(),
            known: None,
            file: source.map(|source| source.file),
            deletes: Some(deletes).filter(|deletes| !deletes.is_empty()),
            extents: BTreeMap::new(),
            kept_bytes: 0,
        }
    }

    /// Sets the definitions of the predicate's columns, which contain the values of older rows.
    pub(super) fn know(&mut self, columns: SchemaRef) {
        self.known = Some(columns);
    }

    pub(super) fn file(&self) -> &ChunkFile {
        self.file.as_ref().expect("a scan with segments has a file")
    }

    /// Returns true if rows of a block may be deleted.
    pub(super) fn may_delete(&self, segment: &Segment, block: usize) -> bool {
        self.deletes.as_ref().is_some_and(|deletes| deletes.concern_block(segment, block))
    }

    /// Returns a bit for each block, which is set if all its rows are known to be deleted; `None` if nothing is known.
    pub(super) fn dead_blocks(&self, segment: &Segment) -> Option<BooleanBuffer> {
        self.deletes.as_ref()?.dead_blocks(segment)
    }

    /// Returns a bit for each row, which is unset if it is known to be deleted; `None` if nothing is known.
    pub(super) fn alive_rows(&self, segment: &Segment) -> Option<BooleanBuffer> {
        self.deletes.as_ref()?.alive_rows(segment)
    }

    /// Judges by zone maps which rows of a block, or of a whole segment, were committed late enough.
    pub(super) fn share_since(&self, segment: &Segment, block: Option<usize>) -> PassingShare {
        self.since.as_ref().map_or(PassingShare::All, |since| since.share_of(segment, block))
    }

    /// Returns true if rows that lack the term's column pass it; also true if the column's definition is unknown.
    fn older_pass(&self, term: &Term) -> Result<bool, Error> {
        let known = self.known.as_ref().map(|known| known.field_with_name(&term.column));
        let Some(Ok(field)) = known else { return Ok(true) };
        Ok(exact::passing(&term.test, &older(field, 1)?).value(0))
    }

    /// Returns the deletes that the scan sees, unless there are none.
    pub(super) fn deletes(&self) -> Option<&Deletes> {
        self.deletes.as_ref()
    }

    /// Drops the extents kept for the next block.
    pub(super) fn leave_segment(&mut self) {
        self.extents.clear();
        self.kept_bytes = 0;
    }

    /// Returns the encoded size of the requested columns in a block.
    pub(super) fn bytes_of(&mut self, segment: &Segment, block: usize) -> u64 {
        let known = self.positions.take().filter(|(key, _)| *key == segment.key());
        let (_, positions) = self.positions.insert(known.unwrap_or_else(|| {
            let position =
                |field: &Arc<Field>| Some(segment.schema().column_with_name(field.name())?.0);
            (segment.key(), self.columns.fields().iter().filter_map(position).collect())
        }));
        positions.iter().filter_map(|at| Some(segment.place(block, *at)?.len as u64)).sum()
    }

    /// Returns the rows of a block that are visible and pass the predicate and `more`; `None` if there are none.
    pub(super) fn read(
        &mut self,
        place: &Place,
        more: &[Term],
        stats: &mut ScanStats,
    ) -> Result<Option<RecordBatch>, Error> {
        let read = self.read_chosen(place, more, None, stats);
        #[cfg(feature = "bug_truncate_on_checksum_error")]
        if hypertide_proto::planted::shown("bug_truncate_on_checksum_error")
            && let Err(Error::Damaged { .. }) = read
        {
            return Ok(None);
        }
        read
    }

    /// Like [`Blocks::read`], but returns only the rows that `choice` finds useful.
    pub(super) fn read_chosen(
        &mut self,
        place: &Place,
        more: &[Term],
        choice: Option<&mut dyn RowChoice>,
        stats: &mut ScanStats,
    ) -> Result<Option<RecordBatch>, Error> {
        let before = self.used();
        let read = self.read_block(place, more, choice, stats)?;
        if read.is_none() {
            stats.bytes_skipped += self.bytes_of(&place.segment, place.block);
        }
        self.forget(&before);
        Ok(read)
    }

    fn read_block(
        &mut self,
        place: &Place,
        more: &[Term],
        choice: Option<&mut dyn RowChoice>,
        stats: &mut ScanStats,
    ) -> Result<Option<RecordBatch>, Error> {
        let mut decoded = BTreeMap::new();
        let Some(mut left) = self.passing_rows(place, &mut decoded, stats)? else {
            stats.blocks_skipped += 1;
            return Ok(None);
        };
        self.leave_out_later(place, &mut left, stats)?;
        self.leave_out_earlier(place, &mut left, &mut decoded, stats)?;
        self.leave_out_failing(place, more, (&mut left, &mut decoded), stats)?;
        // Last, because comparing rows with deleted ones takes longest.
        self.leave_out_deleted(place, (&mut left, &decoded), stats)?;
        self.filter_stored_texts(place, &mut left, &mut decoded, stats)?;
        let is_chosen = choice.is_some();
        if let Some(choice) = choice.filter(|own| left.count() > 0 && !own.keeps_all(left.count()))
        {
            let values = self.deciding(place, choice.by(), &mut decoded, stats)?;
            left.and(&choice.useful(&left.bits(), values.as_ref()));
        }
        stats.rows_skipped += (left.rows - left.count()) as u64;
        Ok(match left.count() {
            0 => None,
            ..=CACHED_ROWS_MAX if is_chosen => {
                Some(self.cached_rows(place, &left, &decoded, stats)?)
            }
            _ => Some(self.remaining_rows(place, &left, &decoded, stats)?),
        })
    }

    /// Returns the rows of a block that pass the predicate, perhaps without deleted ones; `None` if the block is excluded without decoding it.
    fn passing_rows(
        &mut self,
        place: &Place,
        decoded: &mut BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<Option<RowSelection>, Error> {
        let Place { segment, block, series, indexed, .. } = place;
        // An index may exclude rows by other conditions than those in this name.
        let name = indexed.is_none().then(|| self.filter_name(place)).flatten();
        if name.as_ref().is_some_and(|name| self.is_known_empty(name))
            || (indexed.is_none() && self.is_excluded_by_bloom_filter(place, stats)?)
        {
            return Ok(None);
        }
        let range = segment.block_rows(*block);
        let mut left = RowSelection::all((range.end - range.start) as usize);
        if let Series::Some(ranges) = series {
            left.and(&mask_of(left.rows, ranges));
        }
        if let Some(ranges) = indexed {
            left.and(&mask_of(left.rows, ranges));
        }
        let deletes = self.deletes.as_ref().filter(|_| place.is_looked_up);
        let alive = deletes.and_then(|own| own.alive_in_block((segment, *block)));
        alive.iter().for_each(|alive| left.and(alive));
        self.leave_out_failing(place, &Arc::clone(&self.terms), (&mut left, decoded), stats)?;
        // Older snapshots may see a deleted row that passes.
        if let Some(name) = name.filter(|_| left.count() == 0 && alive.is_none()) {
            self.note_empty(name);
        }
        Ok(Some(left))
    }

    /// Decodes the requested columns that are not in `decoded` yet, and returns the remaining rows.
    fn remaining_rows(
        &mut self,
        place: &Place,
        left: &RowSelection,
        decoded: &BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<RecordBatch, Error> {
        let (columns, rows, filter) = (Arc::clone(&self.columns), left.count(), left.filter());
        let mut arrays: Vec<ArrayRef> = Vec::with_capacity(columns.fields().len());
        for field in columns.fields() {
            let Some((position, stored)) = place.segment.schema().column_with_name(field.name())
            else {
                arrays.push(older(field, rows)?);
                continue;
            };
            if let Some(objects) = self.decode_members(place, position, field, left, stats)? {
                arrays.push(objects);
                continue;
            }
            let wanted = wanted_type(field, stored.data_type());
            let constant = place.segment.constant_rows((place.block, position), &wanted, rows);
            arrays.push(match (constant, decoded.get(&position)) {
                (Some(constant), _) => constant,
                (None, Some(array)) => filter.apply(array)?,
                (None, None) if place.is_looked_up => {
                    filter.apply(&self.cached_column(place, position, stats)?.values)?
                }
                (None, None) => {
                    match self.decode_selected(place, (position, &wanted), left, stats)? {
                        Some(selected) => selected,
                        None => filter.apply(&self.decode(place, (position, wanted), stats)?)?,
                    }
                }
            });
        }
        assemble(self.chunk, &columns, arrays, rows)
    }

    /// Like [`Blocks::remaining_rows`], but from the cache of rows if possible.
    fn cached_rows(
        &mut self,
        place: &Place,
        left: &RowSelection,
        decoded: &BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<RecordBatch, Error> {
        let name = RowsName {
            segment: place.segment.key(),
            block: place.block,
            rows: left.bits().set_indices().collect(),
            columns: Arc::clone(&self.columns),
        };
        if let Some(rows) = self.file().caches().rows.get(&name) {
            return Ok(rows);
        }
        let rows = self.remaining_rows(place, left, decoded, stats)?;
        // A copy, since a slice would keep the whole block in memory.
        let all = Int32Array::from_iter_values(0..rows.num_rows() as i32);
        let copy = compute::take_record_batch(&rows, &all);
        let copy = copy.map_err(|error| Error::Invalid(format!("cannot copy rows: {error}")))?;
        let bytes = name.memory_bytes(&copy);
        self.file().caches().rows.put(name, copy.clone(), bytes);
        Ok(copy)
    }

    /// Excludes the rows that were committed after the snapshot.
    fn leave_out_later(
        &mut self,
        place: &Place,
        left: &mut RowSelection,
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let range = place.segment.block_csn_range(place.block);
        if left.count() > 0 && range.is_none_or(|(_, last)| last > snapshot) {
            let csns = self.csns(place, stats)?;
            left.and(&csns.iter().map(|csn| *csn <= snapshot.0).collect());
        }
        Ok(())
    }

    /// Excludes the rows that were committed too early for [`Scan::since`](super::Scan::since).
    fn leave_out_earlier(
        &mut self,
        place: &Place,
        left: &mut RowSelection,
        decoded: &mut BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        let Some(since) = self.since.clone().filter(|_| left.count() > 0) else { return Ok(()) };
        if since.share_of(&place.segment, Some(place.block)) != PassingShare::All {
            let times = self.deciding(place, Some(&since.column), decoded, stats)?;
            let times = times.ok_or_else(|| since.no_time())?;
            left.and(&since.passing(&times, self.csns(place, stats)?.iter().copied().map(Csn))?);
        }
        Ok(())
    }

    /// Excludes deleted rows.
    fn leave_out_deleted(
        &mut self,
        place: &Place,
        (left, decoded): (&mut RowSelection, &BTreeMap<usize, ArrayRef>),
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        let Place { segment, block, .. } = place;
        if left.count() == 0 || !self.may_delete(segment, *block) {
            return Ok(());
        }
        let Some(deletes) = self.deletes.clone() else { return Ok(()) };
        let csns = self.csns(place, stats)?;
        let column = |name: &str| {
            let found = segment.schema().column_with_name(name);
            let Some((position, stored)) = found else { return Ok(None) };
            match decoded.get(&position) {
                Some(array) => Ok(Some(Arc::clone(array))),
                None => self.decode(place, (position, stored.data_type().clone()), stats).map(Some),
            }
        };
        if let Some(kept) = deletes.kept_in_block((segment, *block), &csns, &left.bits(), column)? {
            left.and(&kept);
        }
        if place.is_looked_up && left.count() == 0 && deletes.is_dead_block((segment, *block)) {
            self.forget_cached(place);
        }
        Ok(())
    }

    /// Returns the commits of a block's rows.
    fn csns(&mut self, place: &Place, stats: &mut ScanStats) -> Result<ScalarBuffer<u64>, Error> {
        if place.is_looked_up {
            return self.cached_csns(place, stats);
        }
        self.decode_csns(place, stats).map(ScalarBuffer::from)
    }

    fn decode_csns(&mut self, place: &Place, stats: &mut ScanStats) -> Result<Vec<u64>, Error> {
        let Place { segment, block, .. } = place;
        let extent = self.extent(segment, segment.csn_place(*block), stats)?;
        let csns = segment.decode_csns(*block, &extent);
        csns.map_err(|error| segment_error(self.chunk, error))
    }

    /// Decodes the columns of the terms, and excludes the rows that fail one.
    fn leave_out_failing(
        &mut self,
        place: &Place,
        terms: &[Term],
        (left, decoded): (&mut RowSelection, &mut BTreeMap<usize, ArrayRef>),
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        let Place { segment, block, series, .. } = place;
        for term in terms {
            if left.count() == 0 {
                return Ok(());
            }
            let Some((position, stored)) = segment.schema().column_with_name(&term.column) else {
                if !self.older_pass(term)? {
                    left.and(&BooleanBuffer::new_unset(left.rows));
                }
                continue;
            };
            // If ranges of matching series are given, they already reflect the terms on key columns exactly.
            let of_key = || segment.key_columns().any(|key| key == term.column);
            let zone = segment.block_zone(*block, &term.column);
            if zone.is_some_and(|zone| exact::all_pass(&term.test, zone))
                || (matches!(series, Series::Some(_)) && of_key())
            {
                continue;
            }
            if place.is_looked_up && place.indexed.is_none() {
                let column = self.cached_column(place, position, stats)?;
                let found = column.search(&term.test);
                decoded.insert(position, column.values);
                if let Some(rows) = found {
                    left.and(&mask_of(left.rows, &rows));
                    continue;
                }
            }
            if let std::collections::btree_map::Entry::Vacant(slot) = decoded.entry(position) {
                let field = self.columns.field_with_name(&term.column).ok();
                let wanted = match field {
                    Some(field) => wanted_type(field, stored.data_type()),
                    // As a dictionary, so that each distinct text is tested only once.
                    None => as_dictionary(stored.data_type()),
                };
                slot.insert(self.decode(place, (position, wanted), stats)?);
            }
            if let Some(array) = decoded.get(&position) {
                let are_few = place.is_looked_up && left.count() * TESTED_SHARE <= left.rows;
                match are_few || place.indexed.is_some() {
                    true => left.test_each(&term.test, array)?,
                    false => left.and(exact::passing(&term.test, array).values()),
                }
            }
        }
        Ok(())
    }

    /// Returns the column with this name, which orders the rows; `None` if there is no order.
    fn deciding(
        &mut self,
        place: &Place,
        name: Option<&str>,
        decoded: &mut BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<Option<ArrayRef>, Error> {
        let schema = Arc::clone(place.segment.schema());
        let Some(name) = name else { return Ok(None) };
        let Some((position, stored)) = schema.column_with_name(name) else {
            let field = self.columns.field_with_name(name).map_err(|_| not_requested(name))?;
            let rows = place.segment.block_rows(place.block);
            return older(field, (rows.end - rows.start) as usize).map(Some);
        };
        if let std::collections::btree_map::Entry::Vacant(slot) = decoded.entry(position) {
            slot.insert(self.decode(place, (position, stored.data_type().clone()), stats)?);
        }
        Ok(decoded.get(&position).map(Arc::clone))
    }

    /// Returns a column in the wanted type, or in its stored one if the block is looked up.
    fn decode(
        &mut self,
        place: &Place,
        column: (usize, DataType),
        stats: &mut ScanStats,
    ) -> Result<ArrayRef, Error> {
        match place.is_looked_up {
            true => Ok(self.cached_column(place, column.0, stats)?.values),
            false => self.decode_stored(place, column, stats),
        }
    }

    fn decode_stored(
        &mut self,
        place: &Place,
        (position, wanted): (usize, DataType),
        stats: &mut ScanStats,
    ) -> Result<ArrayRef, Error> {
        let Place { segment, block, .. } = place;
        let extent = self.extent(segment, segment.place(*block, position), stats)?;
        let array = segment.decode_as(*block, position, &wanted, &extent);
        array.map_err(|error| segment_error(self.chunk, error))
    }

    /// Decodes only the remaining rows of a column; `None` if that takes as long as decoding all.
    fn decode_selected(
        &mut self,
        Place { segment, block, .. }: &Place,
        (position, wanted): (usize, &DataType),
        left: &RowSelection,
        stats: &mut ScanStats,
    ) -> Result<Option<ArrayRef>, Error> {
        if left.count() == left.rows {
            return Ok(None);
        }
        let extent = self.extent(segment, segment.place(*block, position), stats)?;
        let array = segment.decode_selected((*block, position), wanted, &extent, &left.bits());
        array.map_err(|error| segment_error(self.chunk, error))
    }

    /// Returns the extent that holds a block; empty for a block without bytes.
    fn extent(
        &mut self,
        segment: &Segment,
        place: Option<segment::Place>,
        stats: &mut ScanStats,
    ) -> Result<Bytes, Error> {
        let number = segment.key().segment;
        let damaged = |what: String| Error::Damaged { chunk: self.chunk, what };
        let missing = || damaged(format!("segment {number} has no location for a block"));
        let place = place.ok_or_else(missing)?;
        if place.len == 0 {
            return Ok(Bytes::new());
        }
        let name = (number, place.extent);
        if let Some(bytes) = self.extents.get(&name) {
            return Ok(bytes.clone());
        }
        let file = self.file.as_ref().ok_or_else(missing)?;
        let (bytes, is_cached) = file.extent(number, place.extent)?;
        stats.extents_cached += u64::from(is_cached);
        stats.extents_read += u64::from(!is_cached);
        stats.bytes_read += bytes.len() as u64;
        self.kept_bytes += bytes.len();
        self.extents.insert(name, bytes.clone());
        Ok(bytes)
    }

    /// Returns the names of the extents kept before a block is read.
    fn used(&self) -> Vec<(u64, usize)> {
        self.extents.keys().copied().collect()
    }

    /// Drops extents of earlier blocks while the total exceeds the limit.
    fn forget(&mut self, before: &[(u64, usize)]) {
        for name in before {
            if self.kept_bytes <= KEPT_BYTES_MAX {
                return;
            }
            if let Some(bytes) = self.extents.remove(name) {
                self.kept_bytes -= bytes.len();
            }
        }
        if self.kept_bytes > KEPT_BYTES_MAX {
            self.leave_segment();
        }
    }
}
