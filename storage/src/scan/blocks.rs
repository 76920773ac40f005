//! Reads the matching rows of a block: first the columns of the predicate, then the others, if any rows remain.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, BinaryArray, BooleanArray, Int32Array, RecordBatch, RecordBatchOptions,
        StringArray, new_null_array,
    },
    buffer::BooleanBuffer,
    compute::{self, FilterBuilder},
    datatypes::{DataType, Field, SchemaRef},
};
use bytes::Bytes;
use hypertide_proto::{
    ids::{ChunkId, Csn},
    predicate::{Predicate, Term},
    schema::OLDER_BYTES_KEY,
};

use super::{OLDER_ROWS_KEY, ScanRequest, ScanStats, Source};
use crate::{
    Error, batch, exact,
    segment::{self, Segment},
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

/// Chooses the useful rows of a block by one column, before the others are decoded.
pub(super) trait RowChoice {
    /// Returns the name of that column; `None` if the choice needs none.
    fn by(&self) -> Option<&str>;

    /// Selects the useful rows among the remaining ones. `values` is the column that [`RowChoice::by`] names.
    fn useful(&mut self, left: &BooleanBuffer, values: Option<&ArrayRef>) -> BooleanBuffer;
}

/// A block with its matching series.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) segment: Arc<Segment>,
    pub(super) block: usize,
    pub(super) series: Series,
}

/// The rows of a block whose series match.
#[derive(Clone, Debug)]
pub(super) enum Series {
    /// All rows: the predicate does not concern the key columns.
    All,
    /// These ranges, in order.
    Some(Vec<Range<usize>>),
}

impl Series {
    pub(super) const fn is_empty(&self) -> bool {
        matches!(self, Self::Some(ranges) if ranges.is_empty())
    }
}

/// The remaining rows of a batch.
#[derive(Debug)]
struct Selection {
    rows: usize,
    /// One bit per row; `None` if all rows remain.
    mask: Option<BooleanBuffer>,
}

impl Selection {
    const fn all(rows: usize) -> Self {
        Self { rows, mask: None }
    }

    fn and(&mut self, mask: &BooleanBuffer) {
        let joined = match self.mask.take() {
            Some(before) => &before & mask,
            None => mask.clone(),
        };
        // A mask that excludes nothing only costs time.
        self.mask = (joined.count_set_bits() < self.rows).then_some(joined);
    }

    /// Returns one bit per row, set if the row remains.
    fn bits(&self) -> BooleanBuffer {
        self.mask.clone().unwrap_or_else(|| BooleanBuffer::new_set(self.rows))
    }

    fn count(&self) -> usize {
        self.mask.as_ref().map_or(self.rows, BooleanBuffer::count_set_bits)
    }

    /// Returns the remaining rows of these columns. Adjacent rows are returned as a slice, without copying.
    fn apply(&self, arrays: Vec<ArrayRef>) -> Result<Vec<ArrayRef>, Error> {
        let Some(mask) = &self.mask else { return Ok(arrays) };
        let mut slices = mask.set_slices();
        if let (Some((start, end)), None) = (slices.next(), slices.next()) {
            return Ok(arrays.iter().map(|array| array.slice(start, end - start)).collect());
        }
        let mask = BooleanArray::new(mask.clone(), None);
        let mut builder = FilterBuilder::new(&mask);
        if arrays.len() > 1 {
            builder = builder.optimize();
        }
        let filter = builder.build();
        let filtered = arrays.iter().map(|array| filter.filter(array)).collect::<Result<_, _>>();
        filtered.map_err(|error| Error::Invalid(format!("cannot filter rows: {error}")))
    }
}

/// Reader for the blocks of one chunk.
#[derive(Debug)]
pub(super) struct Blocks {
    chunk: ChunkId,
    snapshot: Csn,
    columns: SchemaRef,
    predicate: Predicate,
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
            columns: Arc::clone(&request.columns),
            predicate: request.predicate.clone(),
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

    /// Returns true if rows of a block may be deleted.
    pub(super) fn may_delete(&self, segment: &Segment, block: usize) -> bool {
        self.deletes.as_ref().is_some_and(|deletes| deletes.concern_block(segment, block))
    }

    /// Returns true if rows that lack the term's column pass it; also true if the column's definition is unknown.
    fn older_pass(&self, term: &Term) -> Result<bool, Error> {
        let known = self.known.as_ref().map(|known| known.field_with_name(&term.column));
        let Some(Ok(field)) = known else { return Ok(true) };
        Ok(exact::passing(&term.test, &older(field, 1)?).value(0))
    }

    /// Returns true if rows that the scan would see may be deleted.
    pub(super) fn has_deletes(&self) -> bool {
        self.deletes.is_some()
    }

    /// Drops the extents kept for the next block.
    pub(super) fn leave_segment(&mut self) {
        self.extents.clear();
        self.kept_bytes = 0;
    }

    /// Returns the encoded size of the requested columns in a block.
    pub(super) fn bytes_of(&self, segment: &Segment, block: usize) -> u64 {
        let len = |field: &Arc<Field>| {
            let (position, _) = segment.schema().column_with_name(field.name())?;
            Some(segment.place(block, position)?.len as u64)
        };
        self.columns.fields().iter().filter_map(len).sum()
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
        let Place { segment, block, series } = place;
        if self.deletes.as_ref().is_some_and(|deletes| deletes.is_dead((segment.key(), *block))) {
            stats.blocks_skipped += 1;
            stats.bytes_skipped += self.bytes_of(segment, *block);
            return Ok(None);
        }
        let range = segment.block_rows(*block);
        let rows = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let mut left = Selection::all(rows);
        if let Series::Some(ranges) = series {
            left.and(&mask_of(rows, ranges));
        }
        let before = self.used();
        self.leave_out_later(place, &mut left, stats)?;
        let mut decoded = BTreeMap::new();
        self.leave_out_failing(place, more, (&mut left, &mut decoded), stats)?;
        // Last, because comparing rows with deleted ones takes longest.
        self.leave_out_deleted(place, (&mut left, &decoded), stats)?;
        let is_chosen = choice.is_some();
        if let Some(choice) = choice.filter(|_| left.count() > 0) {
            let values = self.deciding(place, choice.by(), &mut decoded, stats)?;
            left.and(&choice.useful(&left.bits(), values.as_ref()));
        }
        stats.rows_skipped += (rows - left.count()) as u64;
        if left.count() == 0 {
            stats.bytes_skipped += self.bytes_of(segment, *block);
            self.forget(&before);
            return Ok(None);
        }
        let read = match is_chosen && left.count() <= CACHED_ROWS_MAX {
            true => self.cached_rows(place, &left, &decoded, stats)?,
            false => self.remaining_rows(place, &left, &decoded, stats)?,
        };
        self.forget(&before);
        Ok(Some(read))
    }

    /// Decodes the requested columns that are not in `decoded` yet, and returns the remaining rows.
    fn remaining_rows(
        &mut self,
        place: &Place,
        left: &Selection,
        decoded: &BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<RecordBatch, Error> {
        let columns = Arc::clone(&self.columns);
        let mut arrays: Vec<ArrayRef> = Vec::with_capacity(columns.fields().len());
        for field in columns.fields() {
            arrays.push(match place.segment.schema().column_with_name(field.name()) {
                None => older(field, left.rows)?,
                Some((position, stored)) => match decoded.get(&position) {
                    Some(array) => Arc::clone(array),
                    None => {
                        let wanted = wanted_type(field, stored.data_type());
                        self.decode(place, (position, wanted), stats)?
                    }
                },
            });
        }
        assemble(self.chunk, &columns, left.apply(arrays)?, left.count())
    }

    /// Like [`Blocks::remaining_rows`], but from the cache of rows if possible.
    fn cached_rows(
        &mut self,
        place: &Place,
        left: &Selection,
        decoded: &BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<RecordBatch, Error> {
        let file = Arc::clone(self.file.as_ref().expect("a scan with segments has a file"));
        let name = RowsName {
            segment: place.segment.key(),
            block: place.block,
            rows: left.bits().set_indices().collect(),
            columns: Arc::clone(&self.columns),
        };
        if let Some(rows) = file.row_cache().get(&name) {
            return Ok(rows);
        }
        let rows = self.remaining_rows(place, left, decoded, stats)?;
        // A copy, since a slice would keep the whole block in memory.
        let all = Int32Array::from_iter_values(0..rows.num_rows() as i32);
        let copy = compute::take_record_batch(&rows, &all);
        let copy = copy.map_err(|error| Error::Invalid(format!("cannot copy rows: {error}")))?;
        file.row_cache().put(name, &copy);
        Ok(copy)
    }

    /// Returns the rows of an in-memory batch that are not deleted and pass the predicate and `more`; `None` if there
    /// are none. All rows were committed at `csn`.
    pub(super) fn select(
        &self,
        (csn, batch): (Csn, RecordBatch),
        more: &[Term],
        stats: &mut ScanStats,
    ) -> Result<Option<RecordBatch>, Error> {
        let rows = batch.num_rows();
        let mut left = Selection::all(rows);
        for term in self.predicate.terms.iter().chain(more) {
            match batch.column_by_name(&term.column) {
                Some(array) => left.and(exact::passing(&term.test, array).values()),
                None if !self.older_pass(term)? => left.and(&BooleanBuffer::new_unset(rows)),
                None => {}
            }
        }
        if let Some(deletes) = self.deletes.as_ref().filter(|_| left.count() > 0) {
            let column = |name: &str| Ok(batch.column_by_name(name).map(Arc::clone));
            let kept = deletes.kept(&vec![csn.0; rows], Some(&left.bits()), column)?;
            if let Some(kept) = kept {
                left.and(kept.values());
            }
        }
        stats.rows_skipped += (rows - left.count()) as u64;
        if left.count() == 0 {
            return Ok(None);
        }
        let arrays = self.columns.fields().iter().map(|field| {
            let found = batch.column_by_name(field.name()).map(Arc::clone);
            found.map_or_else(|| older(field, rows), Ok)
        });
        let arrays = left.apply(arrays.collect::<Result<_, _>>()?)?;
        assemble(self.chunk, &self.columns, arrays, left.count()).map(Some)
    }

    /// Excludes the rows that were committed after the snapshot.
    fn leave_out_later(
        &mut self,
        place: &Place,
        left: &mut Selection,
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let range = place.segment.block_csn_range(place.block);
        if range.is_none_or(|(_, last)| last > snapshot) {
            let csns = self.csns(place, stats)?;
            left.and(&csns.iter().map(|csn| *csn <= snapshot.0).collect());
        }
        Ok(())
    }

    /// Excludes deleted rows.
    fn leave_out_deleted(
        &mut self,
        place: &Place,
        (left, decoded): (&mut Selection, &BTreeMap<usize, ArrayRef>),
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        let Place { segment, block, .. } = place;
        if left.count() == 0 || !self.may_delete(segment, *block) {
            return Ok(());
        }
        let Some(deletes) = self.deletes.clone() else { return Ok(()) };
        let csns = self.csns(place, stats)?;
        let mut column = |name: &str| {
            let found = segment.schema().column_with_name(name);
            let Some((position, stored)) = found else { return Ok(None) };
            match decoded.get(&position) {
                Some(array) => Ok(Some(Arc::clone(array))),
                None => self.decode(place, (position, stored.data_type().clone()), stats).map(Some),
            }
        };
        if let Some(kept) = deletes.kept(&csns, Some(&left.bits()), &mut column)? {
            left.and(kept.values());
        }
        if left.count() == 0 {
            deletes.examine((segment.key(), *block), &csns, column)?;
        }
        Ok(())
    }

    /// Returns the commits of a block's rows.
    fn csns(&mut self, place: &Place, stats: &mut ScanStats) -> Result<Vec<u64>, Error> {
        let Place { segment, block, .. } = place;
        let extent = self.extent(segment, segment.csn_place(*block), stats)?;
        let csns = segment.decode_csns(*block, &extent);
        csns.map_err(|error| segment_error(self.chunk, error))
    }

    /// Decodes the columns of the terms, and excludes the rows that fail one.
    fn leave_out_failing(
        &mut self,
        place: &Place,
        more: &[Term],
        (left, decoded): (&mut Selection, &mut BTreeMap<usize, ArrayRef>),
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        let Place { segment, block, series } = place;
        let terms: Vec<Term> = self.predicate.terms.iter().chain(more).cloned().collect();
        for term in terms {
            if left.count() == 0 {
                return Ok(());
            }
            let Some((position, stored)) = segment.schema().column_with_name(&term.column) else {
                if !self.older_pass(&term)? {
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
                left.and(exact::passing(&term.test, array).values());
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

    fn decode(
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
        let bytes = file.extent(number, place.extent)?;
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

/// Returns a column by which a scan chooses among rows.
pub(super) fn requested<'a>(rows: &'a RecordBatch, name: &str) -> Result<&'a ArrayRef, Error> {
    rows.column_by_name(name).ok_or_else(|| not_requested(name))
}

fn not_requested(column: &str) -> Error {
    Error::Invalid(format!("column \"{column}\" orders the rows but was not requested"))
}

fn mask_of(rows: usize, ranges: &[Range<usize>]) -> BooleanBuffer {
    let mut bits = arrow::array::BooleanBufferBuilder::new(rows);
    for range in ranges {
        bits.append_n(range.start.saturating_sub(bits.len()), false);
        bits.append_n(range.len(), true);
    }
    bits.append_n(rows.saturating_sub(bits.len()), false);
    bits.finish()
}

/// Returns the result type of a column: a dictionary of the stored type if requested.
fn wanted_type(field: &Field, stored: &DataType) -> DataType {
    match field.data_type() {
        DataType::Dictionary(key, value) if **key == DataType::Int32 && **value == *stored => {
            field.data_type().clone()
        }
        _ => stored.clone(),
    }
}

fn as_dictionary(stored: &DataType) -> DataType {
    match stored {
        DataType::Utf8 | DataType::Binary => {
            DataType::Dictionary(Box::new(DataType::Int32), Box::new(stored.clone()))
        }
        other => other.clone(),
    }
}

/// Returns the column for rows that were written before it was added: null, or the declared value for older rows.
pub(crate) fn older(field: &Field, rows: usize) -> Result<ArrayRef, Error> {
    let name = field.name();
    if let Some(text) = field.metadata().get(OLDER_BYTES_KEY) {
        let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
        let bytes = bytes.map_err(|_| {
            Error::Invalid(format!("column \"{name}\": invalid bytes for older rows"))
        })?;
        return Ok(Arc::new(BinaryArray::new_repeated(bytes, rows)));
    }
    let Some(text) = field.metadata().get(OLDER_ROWS_KEY) else {
        return Ok(new_null_array(field.data_type(), rows));
    };
    let failed = |error| {
        Error::Invalid(format!(
            "column \"{name}\": cannot convert the value of older rows: {error}"
        ))
    };
    let one = compute::cast(&StringArray::from(vec![text.as_str()]), field.data_type());
    let one = one.map_err(failed)?;
    if one.null_count() > 0 {
        let what = format!("column \"{name}\": invalid value for older rows: {text}");
        return Err(Error::Invalid(what));
    }
    compute::take(&one, &Int32Array::from_value(0, rows), None).map_err(failed)
}

/// Builds a batch with exactly the requested schema.
fn assemble(
    chunk: ChunkId,
    columns: &SchemaRef,
    mut arrays: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch, Error> {
    for (field, array) in columns.fields().iter().zip(&mut arrays) {
        let (stored, wanted) = (array.data_type(), field.data_type());
        if stored == wanted {
            continue;
        }
        if *wanted == wanted_type(field, batch::plain_type(stored)) {
            *array = compute::cast(array, wanted)
                .map_err(|error| Error::Invalid(format!("chunk {chunk}: {error}")))?;
            continue;
        }
        let column = field.name();
        return Err(Error::Invalid(format!(
            "chunk {chunk} stores column \"{column}\" as {stored}, but {wanted} was requested"
        )));
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::clone(columns), arrays, &options)
        .map_err(|error| Error::Invalid(format!("chunk {chunk}: {error}")))
}
