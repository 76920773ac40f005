//! Runs a scan on a data node: reads one chunk after the other and skips what the operators above do not need.

mod index_bounds;

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use arrow::{
    array::{AsArray as _, BooleanArray, RecordBatch, RecordBatchOptions},
    compute::{concat_batches, filter_record_batch},
    datatypes::SchemaRef,
};
use datafusion::{
    common::internal_err,
    error::{DataFusionError, Result},
    execution::memory_pool::MemoryPool,
    physical_plan::metrics::Count,
};
use hypertide_proto::{
    error::RpcError,
    ids::Csn,
    predicate::{Term, Test},
};
use hypertide_sql::pg_types::stored_form::from_stored;
use hypertide_storage::{
    ChunkStore, IndexLookup, Scan, ScanRequest, ScanShortcuts, ScanStats, Seen, Top,
};

use self::index_bounds::IndexBound;
use super::{
    TextCondition,
    bind::Above,
    dictionary_groups::Numbered,
    range_selector::RangeSelector,
    scan_spec::{NullOrder, ScanOrder, ScanSpec, ScannedChunk},
    scan_stream::StepwiseScan,
    text_condition::row_test,
};
use crate::OwnRows;

/// Number of rows up to which the batches of a top-k scan are combined.
const COMBINED_ROWS: usize = 256;

/// Totals over the scans of a fragment, updated while they run.
#[derive(Debug, Default)]
pub struct ScanTotals {
    chunks_opened: AtomicU64,
    segments: AtomicU64,
    segments_skipped: AtomicU64,
    blocks: AtomicU64,
    blocks_skipped: AtomicU64,
    bytes_read: AtomicU64,
    extents_read: AtomicU64,
    extents_cached: AtomicU64,
    bytes_skipped: AtomicU64,
}

impl ScanTotals {
    /// Adds the difference between two readings of a scan's statistics.
    fn add(&self, before: ScanStats, now: ScanStats) {
        let counts = [
            (&self.segments, now.segments - before.segments),
            (&self.segments_skipped, now.segments_skipped - before.segments_skipped),
            (&self.blocks, now.blocks - before.blocks),
            (&self.blocks_skipped, now.blocks_skipped - before.blocks_skipped),
            (&self.bytes_read, now.bytes_read - before.bytes_read),
            (&self.extents_read, now.extents_read - before.extents_read),
            (&self.extents_cached, now.extents_cached - before.extents_cached),
            (&self.bytes_skipped, now.bytes_skipped - before.bytes_skipped),
        ];
        for (total, more) in counts {
            total.fetch_add(more, Ordering::Relaxed);
        }
    }

    /// Returns the current totals, without the row count.
    pub fn now(&self) -> ScanStats {
        ScanStats {
            segments: self.segments.load(Ordering::Relaxed),
            segments_skipped: self.segments_skipped.load(Ordering::Relaxed),
            blocks: self.blocks.load(Ordering::Relaxed),
            blocks_skipped: self.blocks_skipped.load(Ordering::Relaxed),
            bytes_read: self.bytes_read.load(Ordering::Relaxed),
            extents_read: self.extents_read.load(Ordering::Relaxed),
            extents_cached: self.extents_cached.load(Ordering::Relaxed),
            bytes_skipped: self.bytes_skipped.load(Ordering::Relaxed),
            ..ScanStats::default()
        }
    }

    /// Returns the number of chunks opened. All other chunks of the fragment count as skipped, even if the operator
    /// above had enough rows before the scan reached them.
    pub fn chunks_opened(&self) -> u64 {
        self.chunks_opened.load(Ordering::Relaxed)
    }
}

/// Context that a data node adds to the scans of a received plan so that they can run.
#[derive(Clone, Debug)]
pub struct Binding {
    /// The chunk store.
    pub store: Arc<ChunkStore>,
    /// Rows are visible if their commit sequence number is at most this.
    pub snapshot: Csn,
    /// Rows of the statement's transaction that are visible too.
    pub own: Option<OwnRows>,
    /// The ways in which scans may skip blocks.
    pub shortcuts: ScanShortcuts,
    /// Totals to update.
    pub totals: Arc<ScanTotals>,
}

/// State shared by the partitions of one scan.
#[derive(Debug)]
pub(crate) struct Bound {
    binding: Binding,
    /// Position of the next chunk that no partition has taken.
    next: AtomicUsize,
    /// Number of rows output.
    given: AtomicU64,
    /// State shared with the operators above.
    above: Above,
    /// Latest row of each key so far.
    seen: Arc<Seen>,
}

impl Bound {
    pub(super) fn new(binding: Binding, above: Above) -> Self {
        let (next, given) = (AtomicUsize::new(0), AtomicU64::new(0));
        Self { binding, next, given, above, seen: Arc::default() }
    }

    /// Returns the state of another scan at the same snapshot, which works with no operator above.
    pub(super) fn restarted(&self) -> Self {
        Self::new(self.binding.clone(), Above::default())
    }

    /// Like [`Self::restarted`], for a scan that the totals of the fragment leave out.
    pub(super) fn uncounted(&self) -> Self {
        Self::new(Binding { totals: Arc::default(), ..self.binding.clone() }, Above::default())
    }
}

/// One partition of a running scan. Each partition takes the next chunk when it has finished one, so that all of them
/// are busy until the end.
#[derive(Debug)]
pub(super) struct Reader {
    spec: ScanSpec,
    bound: Arc<Bound>,
    partition: usize,
    /// Output schema.
    schema: SchemaRef,
    rows: Count,
    /// Scan of the current chunk.
    scan: Option<(Scan, ScannedChunk)>,
    /// While that scan reads the NULLs that come first, the one of the other rows.
    after_nulls: Option<Scan>,
    has_ended: bool,
    selectors: Vec<RangeSelector>,
    /// Numbers of the texts in the latest dictionaries.
    numbered: Numbered,
    pool: Arc<dyn MemoryPool>,
}

impl Reader {
    pub(super) fn new(
        (spec, bound): (ScanSpec, Arc<Bound>),
        partition: usize,
        (schema, rows): (SchemaRef, Count),
        pool: &Arc<dyn MemoryPool>,
    ) -> Result<Self> {
        let selectors = spec
            .ranges
            .iter()
            .filter_map(|own| RangeSelector::new(own, &spec).transpose())
            .collect::<Result<_>>()?;
        let (scan, numbered, pool) = (None, Numbered::default(), Arc::clone(pool));
        Ok(Self {
            spec,
            bound,
            partition,
            schema,
            rows,
            scan,
            after_nulls: None,
            has_ended: false,
            selectors,
            numbered,
            pool,
        })
    }

    /// Reads a little more of the current chunk, and closes it at its end. Returns the rows, if there were any.
    fn next_of_chunk(&mut self) -> Result<Option<RecordBatch>> {
        let wanted = self.wanted();
        let Some((mut scan, chunk)) = self.scan.take().filter(|_| wanted > 0) else {
            return Ok(None);
        };
        if (self.is_narrowed() && self.after_nulls.is_none()) || self.bound.above.buckets.is_some()
        {
            scan.narrow(self.useful()?);
        } else if self.selectors.iter().any(|own| own.ranges.nearest.is_some()) {
            let Some(terms) = self.range_terms(&chunk) else { return Ok(None) };
            scan.narrow(terms);
        }
        let before = scan.stats();
        let batch = scan.next();
        self.bound.binding.totals.add(before, scan.stats());
        let Some(batch) = batch else {
            self.scan = self.after_nulls.take().map(|rest| (rest, chunk));
            return Ok(None);
        };
        self.scan = Some((scan, chunk));
        let batch = batch.map_err(store_error)?;
        let rows = usize::try_from(wanted).unwrap_or(usize::MAX).min(batch.num_rows());
        self.bound.given.fetch_add(rows as u64, Ordering::Relaxed);
        let batch = if rows < batch.num_rows() { batch.slice(0, rows) } else { batch };
        if rows == 0 {
            return Ok(None);
        }
        let batch = self.fit(batch).and_then(|batch| self.select_ranges(batch))?;
        self.rows.add(batch.num_rows());
        Ok((batch.num_rows() > 0).then_some(batch))
    }

    /// Returns conditions for the rows of a chunk that the ranges of joins still need; `None` if they need none.
    fn range_terms(&self, chunk: &ScannedChunk) -> Option<Vec<Term>> {
        let terms = self
            .selectors
            .iter()
            .map(|own| own.needed_terms(self.spec.values_within(chunk, &own.ranges.time)));
        Some(terms.collect::<Option<Vec<_>>>()?.concat())
    }

    /// Excludes the first and the last series of a page if their rows in this chunk lie outside of it.
    fn page_terms(&self, chunk: &ScannedChunk) -> Result<Vec<Term>> {
        let (Some(ScanOrder { page: Some(page), column, descending, .. }), Some(time)) =
            (&self.spec.order, &self.spec.time)
        else {
            return Ok(Vec::new());
        };
        let end = self
            .bound
            .above
            .threshold
            .as_ref()
            .map(|own| own.page_end(page))
            .transpose()?
            .flatten();
        let ends = [Some((page.series.clone(), page.time.clone())), end]
            .into_iter()
            .zip([*descending, !descending]);
        let terms = ends.filter_map(|(end, is_upper)| {
            let (series, test) = end?;
            let is_outside = !self.spec.may_hold(chunk, &[Term { column: time.clone(), test }]);
            is_outside.then(|| Term {
                column: column.clone(),
                test: if is_upper { Test::Lt(series) } else { Test::Gt(series) },
            })
        });
        Ok(terms.collect())
    }

    fn select_ranges(&mut self, mut rows: RecordBatch) -> Result<RecordBatch> {
        for selector in &mut self.selectors {
            let filter =
                self.bound.above.filter.as_ref().filter(|_| selector.ranges.nearest.is_some());
            let eligible =
                filter.map(|own| own.evaluate(&rows)?.into_array(rows.num_rows())).transpose()?;
            let kept = selector.select(&rows, eligible.as_ref().map(|own| own.as_boolean()))?;
            rows = filter_record_batch(&rows, &BooleanArray::new(kept, None))?;
        }
        Ok(rows)
    }

    /// Returns the next chunk that may hold needed rows.
    fn next_chunk(&self) -> Result<Option<ScannedChunk>> {
        let useful = self.useful()?;
        loop {
            let at = self.bound.next.fetch_add(1, Ordering::Relaxed);
            let Some(chunk) = self.spec.chunks.get(at) else { return Ok(None) };
            if self.wanted() > 0
                && self.spec.may_hold(chunk, &useful)
                && self.spec.may_hold(chunk, &self.spec.predicate.terms)
                && self.range_terms(chunk).is_some()
            {
                return Ok(Some(chunk.clone()));
            }
        }
    }

    /// Starts a scan of the rows of a chunk that pass the conditions of a specification, of which only the `first` may be needed.
    fn filtered_scan(
        &self,
        spec: &ScanSpec,
        chunk: &ScannedChunk,
        first: Option<&IndexLookup>,
    ) -> Result<Scan> {
        let binding = &self.bound.binding;
        let mut predicate = spec.predicate.clone();
        predicate.terms.extend(self.range_terms(chunk).into_iter().flatten());
        predicate.terms.extend(self.page_terms(chunk)?);
        predicate.terms.extend(spec.implied_terms());
        let request = ScanRequest {
            chunk: chunk.id,
            last: chunk.last,
            snapshot: binding.snapshot,
            own: binding.own.as_ref().map(|own| own.of_chunk(chunk.id)),
            columns: spec.read_schema(),
            predicate,
        };
        let scan = binding.store.scan(request).map_err(store_error)?;
        let scan = scan.knowing(spec.tested_schema()).with_shortcuts(binding.shortcuts);
        let texts = spec.text_conditions.iter().map(TextCondition::to_filter);
        Ok(spec.add_lookups(scan.with_text_filters(texts.collect()), first))
    }

    /// Starts the scan of a chunk with everything that lets it skip rows.
    fn open(&mut self, mut chunk: ScannedChunk) -> Result<(Scan, ScannedChunk)> {
        self.spec.enter_chunk(chunk.id);
        let binding = &self.bound.binding;
        binding.totals.chunks_opened.fetch_add(1, Ordering::Relaxed);
        let mut scan = self.filtered_scan(&self.spec, &chunk, None)?;
        let bound = self.bound_by_index(&mut scan, &chunk)?;
        let (term, first, tuples) = match &bound {
            Some(IndexBound::Column(column, test)) => (Some((*column, test)), None, None),
            Some(IndexBound::Expression(first)) => (None, Some(first), None),
            Some(IndexBound::Tuple(first)) => (None, Some(first), Some(first)),
            None => (None, None, None),
        };
        let without_nulls =
            self.order_with_first_nulls().map(|own| (&*own.column, &Test::IsNotNull));
        if let Some((column, test)) = term.or(without_nulls) {
            scan = self.filtered_scan(&self.spec.with_test(column, test.clone()), &chunk, first)?;
        } else if first.is_some() {
            scan = self.filtered_scan(&self.spec, &chunk, first)?;
        }
        if let Some(ranges) = chunk.since.take() {
            let Some(time) = &self.spec.time else {
                return internal_err!("a scan since a commit needs a time column");
            };
            scan = scan.since(time, ranges).map_err(store_error)?;
        }
        if let Some(shares) = self.spec.sample {
            scan = scan.sampled(shares);
        } else if let Some(own) = self.spec.ranges.iter().find(|own| own.nearest.is_some()) {
            scan = scan.ordered(&own.time, !own.looks_ahead());
        } else if let Some(latest) = &self.spec.latest {
            scan = scan.latest(latest.clone(), Arc::clone(&self.bound.seen));
            if let Some(filter) = self.bound.above.filter.clone() {
                scan = scan.among(row_test(filter, Arc::clone(&self.schema)));
            }
        } else if let Some(ScanOrder { column, descending, rows, .. }) = self.spec.order.clone() {
            scan = match rows {
                Some(rows) => scan.top(Top { column, descending, rows }),
                None => scan.ordered(&column, descending),
            };
        } else if let (Some(top), Some(time)) = (self.spec.buckets, &self.spec.time) {
            scan = scan.ordered(time, top.descending);
        } else if let (Some(asked), Some(answers)) = (&self.spec.answer, &self.bound.above.answers)
        {
            answers.add(self.partition, scan.answer(asked));
        }
        binding.totals.add(ScanStats::default(), scan.stats());
        if let Some(order) = self.order_with_first_nulls() {
            let mut nulls = self.filtered_scan(
                &self.spec.with_test(&order.column, Test::IsNull),
                &chunk,
                tuples,
            )?;
            if let (Some(rows), NullOrder::First) = (order.rows, order.nulls) {
                nulls = nulls.limit(rows as u64);
            }
            self.after_nulls = Some(std::mem::replace(&mut scan, nulls));
        }
        Ok((scan, chunk))
    }

    /// Returns the order if it begins with NULLs that the conditions allow. Indexes and thresholds know only the other rows.
    fn order_with_first_nulls(&self) -> Option<&ScanOrder> {
        let order = self.spec.order.as_ref().filter(|own| own.nulls != NullOrder::Last)?;
        let mut terms = self.spec.predicate.terms.iter().filter(|own| own.column == order.column);
        terms.all(|own| own.test == Test::IsNull).then_some(order)
    }

    /// Converts a batch from the form of the chunk store to the output schema.
    fn fit(&mut self, batch: RecordBatch) -> Result<RecordBatch> {
        let schema = &self.schema;
        if schema.fields().is_empty() {
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            return Ok(RecordBatch::try_new_with_options(
                Arc::clone(schema),
                Vec::new(),
                &options,
            )?);
        }
        let mut columns = batch.columns().to_vec();
        for (at, (values, column)) in columns.iter_mut().zip(&self.spec.columns).enumerate() {
            let differs =
                !column.column_type.is_stored_as_is() || column.stored_precision.is_some();
            if differs && !self.spec.unconverted.contains(&at) {
                *values = from_stored(values, &column.column_type.to_arrow())?;
            }
        }
        if let Some(ids) = &self.bound.above.ids {
            for at in &self.spec.ids {
                if let Some(column) = columns.get_mut(*at) {
                    *column = ids.of(*at, column, &mut self.numbered, &self.pool)?;
                }
            }
        } else if batch.schema_ref() == schema {
            return Ok(batch);
        }
        Ok(RecordBatch::try_new(Arc::clone(schema), columns)?)
    }

    /// Returns the number of rows still needed, as far as a limit is known.
    fn wanted(&self) -> u64 {
        match self.spec.limit {
            Some(limit) => limit.saturating_sub(self.bound.given.load(Ordering::Relaxed)),
            None => u64::MAX,
        }
    }

    /// Returns the current threshold of the sort above as conditions on rows.
    fn useful(&self) -> Result<Vec<Term>> {
        if let (Some(buckets), Some(time)) = (&self.bound.above.buckets, &self.spec.time) {
            return Ok(Vec::from_iter(buckets.term(time)));
        }
        match (&self.bound.above.threshold, &self.spec.order) {
            (Some(threshold), Some(order)) => threshold.terms(order, self.spec.time.as_ref()),
            _ => Ok(Vec::new()),
        }
    }
}

impl StepwiseScan for Reader {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn is_narrowed(&self) -> bool {
        self.bound.above.threshold.is_some() && self.spec.order.is_some()
    }

    fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// A top-k scan finds its own threshold within a chunk, so its few rows of each block are combined: the sort takes longer
    /// for a batch than the scan.
    fn step(&mut self) -> Result<Option<RecordBatch>> {
        if self.scan.is_none() {
            self.scan = self.next_chunk()?.map(|chunk| self.open(chunk)).transpose()?;
            self.has_ended = self.scan.is_none();
        }
        let Some(first) = self.next_of_chunk()? else { return Ok(None) };
        if self.spec.order.as_ref().is_none_or(|order| order.rows.is_none()) {
            return Ok(Some(first));
        }
        let mut rows = first.num_rows();
        let mut batches = vec![first];
        while rows < COMBINED_ROWS && self.scan.is_some() {
            let more = self.next_of_chunk()?;
            rows += more.as_ref().map_or(0, RecordBatch::num_rows);
            batches.extend(more);
        }
        Ok(Some(concat_batches(&self.schema, &batches)?))
    }
}

fn store_error(error: hypertide_storage::Error) -> DataFusionError {
    match error {
        hypertide_storage::Error::Filter(cause) => {
            cause.downcast().map_or_else(DataFusionError::External, |own| *own)
        }
        error => DataFusionError::External(Box::new(RpcError::from(error))),
    }
}
