//! Part of a scan that is sent to the data nodes: table, columns, predicate and chunks.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use hypertide_meta::catalog::{Rule, Table, TableKind};
use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    predicate::{Predicate, Term, Test, Value, Zone},
    schema::{Column, ColumnType, NAME_BYTES_MAX},
    time::TimeRange,
};
use hypertide_storage::{Asked, Latest, LatestBy, RowsSince, SampleShares, with_wanted_members};
use serde::{Deserialize, Serialize};

use super::{
    EncodedLookup, ExpressionLookup, ExpressionOrder, KeyFilter, ScanIndex, TextCondition,
    TopBuckets, series_ranges::SeriesRanges,
};
use crate::route::ScanChunk;

/// Up to this limit, a single partition reads all rows.
const FEW_ROWS: u64 = 8192;
/// Number of chunks whose commits EXPLAIN lists.
const SHOWN_CHUNKS_MAX: usize = 8;
/// Name of a `bigint` column that holds the id of each row's chunk. It is too long for a column of a table.
pub const CHUNK_COLUMN: &str = "hypertide_chunk_id______________________________________________";
const _: () = assert!(CHUNK_COLUMN.len() > NAME_BYTES_MAX);

/// A chunk to scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScannedChunk {
    /// Chunk id.
    pub id: ChunkId,
    /// Time slice; `None` for a reference table.
    pub time: Option<TimeRange>,
    /// The chunk's last commit. A replica that lacks it must not answer.
    pub last: Csn,
    /// The rows to read; `None` for all.
    pub since: Option<Vec<RowsSince>>,
}

/// Sort column of a scan whose first rows in this order are needed first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScanOrder {
    /// Name of a column of integers, decimals, timestamps or dates; for a page also of texts, and in an ordinary table
    /// of texts, floats or times of day.
    pub column: String,
    /// True if the greatest values come first.
    pub descending: bool,
    /// Number of rows needed, beside those that tie with the last one; `None` if a filter above may drop any of them.
    pub rows: Option<usize>,
    /// For a page whose second sort column is the time.
    pub page: Option<PageStart>,
    pub nulls: NullOrder,
}

/// The place of NULLs in a [`ScanOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NullOrder {
    /// They come last, or there are none.
    Last,
    /// They come first, and any of them will do.
    First,
    /// They come first, and all are needed, as for a further sort column.
    FirstWithTies,
}

impl NullOrder {
    /// Returns the place of NULLs that may come first.
    pub const fn new(come_first: bool, needs_ties: bool) -> Self {
        match (come_first, needs_ties) {
            (false, _) => Self::Last,
            (true, false) => Self::First,
            (true, true) => Self::FirstWithTies,
        }
    }
}

/// The place after which a page by series and time begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PageStart {
    /// The first value of the sort column that a needed row can have.
    pub series: Value,
    /// A test of the time that the needed rows of this series pass.
    pub time: Test,
    /// True if the latest times come first.
    pub descending: bool,
}

/// Part of a scan that is sent to the data nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScanSpec {
    /// Table id.
    pub table: TableId,
    /// Table name, for display.
    pub name: String,
    /// Time column, which has no nulls.
    pub time: Option<String>,
    /// Column of the first hash dimension. Groups by it may be complete on one node.
    pub space: Option<String>,
    /// Columns to read, in output order.
    #[serde(serialize_with = "without_domains")]
    pub columns: Vec<Column>,
    /// Renamed columns, each with the name that the chunk store still uses.
    pub stored: BTreeMap<String, String>,
    /// Positions of text columns that are output as numbers, for a [`TextsExec`](super::TextsExec) above to convert
    /// back. Set by the data node.
    #[serde(skip)]
    pub ids: BTreeSet<usize>,
    /// Positions of the columns that are output in their stored form. Set by the data node.
    #[serde(skip)]
    pub unconverted: BTreeSet<usize>,
    /// Positions of JSON columns, each with the only keys that the plan reads. Set by the data node.
    #[serde(skip)]
    pub members: BTreeMap<usize, BTreeSet<String>>,
    /// True if only the number of rows is needed: a column is read but not output.
    pub rows_only: bool,
    /// Predicate for pruning: rows that fail it may be skipped.
    pub predicate: Predicate,
    /// Columns whose terms of the predicate no filter above the scan repeats, so the scan must test them on every
    /// row.
    #[serde(serialize_with = "without_domains")]
    pub tested: Vec<Column>,
    /// Filters of joins above the scan, on the same node. They become part of the predicate when they are complete.
    #[serde(skip)]
    pub key_filters: Vec<KeyFilter>,
    /// The times that these joins need of each series. Other rows may be skipped.
    pub ranges: Vec<Arc<SeriesRanges>>,
    /// For a scan of random rows.
    pub sample: Option<SampleShares>,
    /// Conditions that the scan tests after the predicate. Set by the data node.
    #[serde(skip)]
    pub text_conditions: Vec<TextCondition>,
    /// The indexes of the table.
    pub indexes: Vec<ScanIndex>,
    /// Conditions of the filter above that indexes may serve. Each node derives them from that filter.
    #[serde(skip)]
    pub expression_lookups: Vec<ExpressionLookup>,
    /// The same for each of its ORs, by branches.
    #[serde(skip)]
    pub branch_lookups: Vec<Arc<[Vec<ExpressionLookup>]>>,
    /// The same for the sort above.
    #[serde(skip)]
    pub expression_order: Option<Arc<ExpressionOrder>>,
    /// Further lookups, by the keys of joins on the access node.
    pub joined_lookups: Vec<EncodedLookup>,
    /// For an aggregate of which only the groups of the first or last time buckets are needed.
    pub buckets: Option<TopBuckets>,
    /// Order in which rows are needed, so that the scan can stop before it has read all.
    pub order: Option<ScanOrder>,
    /// Number of rows needed; any rows will do.
    pub limit: Option<u64>,
    /// Aggregates to answer from zone maps. Rows covered by such an answer are not output.
    pub answer: Option<Vec<Asked>>,
    /// For queries that need only the latest row of each key.
    pub latest: Option<Latest>,
    /// True if these rows may well lie in any chunk, as below a filter.
    pub may_read_all: bool,
    /// True if most groups of the aggregate above are expected to have one row.
    pub has_single_groups: bool,
    /// Chunks to scan.
    pub chunks: Vec<ScannedChunk>,
}

impl ScanSpec {
    /// Creates a scan of the projected columns (all without a projection), with no chunks yet.
    pub fn of(table: &Table, projection: Option<&[usize]>) -> Self {
        let all = &table.columns.columns;
        let mut columns: Vec<Column> = match projection {
            Some(wanted) => wanted.iter().filter_map(|at| all.get(*at)).cloned().collect(),
            None => all.clone(),
        };
        let rows_only = columns.is_empty();
        let (mut time, mut space) = (None, None);
        if let TableKind::Hypertable(hypertable) = &table.kind {
            for dimension in hypertable.dimensions.iter().rev() {
                let of_rule = match dimension.rule {
                    Rule::Time { .. } => &mut time,
                    Rule::Hash { .. } => &mut space,
                };
                *of_rule = Some(dimension.column.clone());
            }
        }
        if rows_only {
            let counted = time.as_deref().and_then(|time| table.columns.column(time));
            columns.extend(counted.or(all.first()).cloned());
        }
        let renamed = all.iter().filter(|column| column.stored.is_some());
        let stored = renamed.map(|column| (column.name.clone(), column.stored_name().to_owned()));
        Self {
            table: table.id,
            name: table.name.clone(),
            time,
            space,
            columns,
            stored: stored.collect(),
            rows_only,
            ..Self::default()
        }
    }

    /// Returns the same scan, restricted to these chunks. If an order is given, the chunks with the first rows come
    /// first.
    pub(crate) fn of_chunks<'a>(&self, chunks: impl IntoIterator<Item = &'a ScanChunk>) -> Self {
        let mut since: BTreeMap<_, _> = self.chunks_since().collect();
        let leaf_chunk = |chunk: &ScanChunk| ScannedChunk {
            id: chunk.id,
            time: chunk.time,
            last: chunk.last,
            since: since.remove(&chunk.id).map(<[_]>::to_vec),
        };
        let mut chunks: Vec<ScannedChunk> = chunks.into_iter().map(leaf_chunk).collect();
        let descending = match (&self.order, &self.latest) {
            (Some(order), _) => {
                Some(order.page.as_ref().map_or(order.descending, |page| page.descending))
            }
            (None, Some(latest)) => latest.by.as_ref().map(|by| by.descending),
            (None, None) => None,
        };
        if let Some(descending) = descending.or(self.buckets.map(|top| top.descending)) {
            chunks.sort_by_key(|chunk| chunk.time.map_or(i64::MIN, |time| time.start()));
            if descending {
                chunks.reverse();
            }
        }
        if let (Some(ScanOrder { page: Some(page), .. }), Some(time)) = (&self.order, &self.time) {
            let start = [Term { column: time.clone(), test: page.time.clone() }];
            chunks.sort_by_cached_key(|chunk| !self.may_hold(chunk, &start));
        }
        Self { chunks, ..self.clone() }
    }

    /// Returns the chunks of which only some rows are read.
    fn chunks_since(&self) -> impl Iterator<Item = (ChunkId, &[RowsSince])> {
        self.chunks.iter().filter_map(|chunk| Some((chunk.id, chunk.since.as_deref()?)))
    }

    /// Sets the value of [`CHUNK_COLUMN`]. The chunk store treats it like a column that is newer than all rows.
    pub(super) fn enter_chunk(&mut self, chunk: ChunkId) {
        let columns = self.columns.iter_mut().chain(&mut self.tested);
        for column in columns.filter(|column| column.name == CHUNK_COLUMN) {
            column.older = Some(chunk.0.to_string());
        }
    }

    /// Describes the commits after which the first chunks are read, as `chunk: commit`.
    fn describe_since(&self) -> Vec<String> {
        let oldest = |(id, ranges): (ChunkId, &[RowsSince])| {
            Some((id, ranges.iter().map(|range| range.after).min()?))
        };
        let mut all =
            self.chunks_since().filter_map(oldest).map(|(id, csn)| format!("{id}: {csn}"));
        let mut shown: Vec<String> = all.by_ref().take(SHOWN_CHUNKS_MAX).collect();
        if let more @ 1.. = all.count() {
            shown.push(format!("{more} more"));
        }
        shown
    }

    /// Returns the same scan with the key filters in its predicate.
    pub(super) fn with_known_keys(mut self) -> Self {
        for filter in std::mem::take(&mut self.key_filters) {
            for test in filter.tests().iter().cloned() {
                match filter.expression.clone() {
                    Some(key) => self.expression_lookups.push(ExpressionLookup { key, test }),
                    None => self.predicate.terms.push(Term { column: filter.column.clone(), test }),
                }
            }
            self.ranges.extend(filter.ranges());
        }
        if let Some(own) = self.ranges.iter().find(|own| own.nearest.is_some()) {
            self.chunks.sort_by_key(|chunk| chunk.time.map(|time| !own.point(time.start())));
        }
        self
    }

    /// Returns true if the scan outputs every row that passes the predicate, regardless of what operators above need.
    pub fn gives_all(&self) -> bool {
        self.limit.is_none()
            && self.order.is_none()
            && self.buckets.is_none()
            && self.answer.is_none()
            && self.latest.is_none()
            && self.sample.is_none()
            && !self.key_filters.iter().any(KeyFilter::selects_nearest)
            && self.ranges.iter().all(|own| own.nearest.is_none())
    }

    /// Returns true if the scan outputs only the first, last or nearest rows.
    pub fn gives_few(&self) -> bool {
        self.latest.as_ref().is_some_and(|own| own.by.is_some())
            || self.buckets.is_some()
            || self.key_filters.iter().any(KeyFilter::selects_nearest)
    }

    /// Returns how many chunks are worth reading in parallel: one if few rows are needed, and with an order by time only
    /// those that may hold the first rows. The result is between 1 and `cores`.
    pub fn useful_partitions(&self, cores: usize) -> usize {
        if self.limit.is_some_and(|rows| rows <= FEW_ROWS) {
            return 1;
        }
        let ordered = self
            .order
            .as_ref()
            .is_some_and(|own| own.page.is_some() || Some(&own.column) == self.time.as_ref())
            || !self.may_read_all && self.latest.as_ref().is_some_and(|own| own.by.is_some());
        let first = self.chunks.first().map(|chunk| chunk.time);
        let alike = |chunk: &&ScannedChunk| !ordered || Some(chunk.time) == first;
        self.chunks.iter().take_while(alike).take(cores).count().max(1)
    }

    /// Returns true if the column has no nulls.
    pub fn never_null(&self, column: &Column) -> bool {
        !column.nullable || self.time.as_ref() == Some(&column.name)
    }

    /// Returns true if a chunk may hold rows that pass these terms, judging by its time slice alone.
    pub(crate) fn may_hold(&self, chunk: &ScannedChunk, terms: &[Term]) -> bool {
        let Some(time) = &self.time else { return true };
        let [min, max] = self.values_within(chunk, time).map(|end| Value::Int(end.into()));
        let zone = Zone { min: Some(&min), max: Some(&max), nulls: 0, rows: 1 };
        terms.iter().all(|term| term.column != *time || term.test.may_pass(zone))
    }

    /// Returns the least and the greatest integer that a column may have in a chunk.
    pub(super) fn values_within(&self, chunk: &ScannedChunk, name: &String) -> [i64; 2] {
        let column = self
            .columns
            .iter()
            .find(|column| column.name == *name && self.time.as_ref() == Some(name));
        // Dates are days and UUIDs are texts, but their slices are in microseconds.
        let has_unit = column
            .is_some_and(|own| !matches!(own.column_type, ColumnType::Date | ColumnType::Uuid));
        match chunk.time.filter(|_| has_unit) {
            Some(slice) => {
                [slice.start(), if slice.end() == i64::MAX { i64::MAX } else { slice.end() - 1 }]
            }
            None => [i64::MIN, i64::MAX],
        }
    }

    /// Returns the same scan with the column names that the chunk store uses.
    pub fn in_store(&self) -> Self {
        if self.stored.is_empty() {
            return self.clone();
        }
        let name = |name: &String| self.stored.get(name).unwrap_or(name).clone();
        let column = |column: &Column| Column { name: name(&column.name), ..column.clone() };
        let term = |term: &Term| Term { column: name(&term.column), ..term.clone() };
        let asked = |asked: &Asked| Asked { column: name(&asked.column), ..asked.clone() };
        let by = |by: &LatestBy| LatestBy { column: name(&by.column), ..by.clone() };
        let latest = |latest: &Latest| Latest {
            keys: latest.keys.iter().map(name).collect(),
            by: latest.by.as_ref().map(by),
        };
        let order = |order: &ScanOrder| ScanOrder { column: name(&order.column), ..order.clone() };
        Self {
            time: self.time.as_ref().map(name),
            columns: self.columns.iter().map(column).collect(),
            predicate: Predicate { terms: self.predicate.terms.iter().map(term).collect() },
            tested: self.tested.iter().map(column).collect(),
            order: self.order.as_ref().map(order),
            answer: self.answer.as_ref().map(|all| all.iter().map(asked).collect()),
            latest: self.latest.as_ref().map(latest),
            ..self.clone()
        }
    }

    /// Returns the schema to request from the store: text columns that are output as numbers are read as
    /// dictionaries.
    pub(super) fn read_schema(&self) -> SchemaRef {
        if self.rows_only && !self.text_conditions.is_empty() {
            return Arc::new(Schema::empty());
        }
        let field = |at, column: &Column| match self.members.get(&at) {
            Some(keys) => with_wanted_members(column.to_stored_field(), keys),
            None => column.to_stored_field(),
        };
        self.schema_of(field, |texts| {
            DataType::Dictionary(Box::new(DataType::Int32), Box::new(texts.clone()))
        })
    }

    fn schema_of(
        &self,
        field: impl Fn(usize, &Column) -> Field,
        id: impl Fn(&DataType) -> DataType,
    ) -> SchemaRef {
        let fields = self.columns.iter().enumerate().map(|(at, column)| {
            let field = field(at, column);
            match self.ids.contains(&at) {
                true => field.clone().with_data_type(id(field.data_type())),
                false if self.unconverted.contains(&at) => {
                    field.with_data_type(column.to_stored_field().data_type().clone())
                }
                false => field,
            }
        });
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    /// Returns the columns that have the same value in every output row.
    pub fn constants(&self) -> impl Iterator<Item = &str> {
        let tested = |term: &&Term| self.tested.iter().any(|column| column.name == term.column);
        let one = |term: &&Term| fixes_value(term);
        self.predicate.terms.iter().filter(tested).filter(one).map(|term| term.column.as_str())
    }

    /// Returns the columns whose predicate terms the scan tests on every row.
    pub(super) fn tested_schema(&self) -> SchemaRef {
        let fields = self.tested.iter().map(Column::to_stored_field);
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    /// Returns the specification with a further test of a column that it reads.
    pub(super) fn with_test(&self, column: &str, test: Test) -> Self {
        let mut spec = self.clone();
        spec.predicate.terms.push(Term { column: column.to_owned(), test });
        spec.tested.extend(self.columns.iter().find(|own| own.name == column).cloned());
        spec
    }

    /// Returns the output schema.
    pub(super) fn schema(&self) -> SchemaRef {
        if self.rows_only {
            return Arc::new(Schema::empty());
        }
        self.schema_of(|_, column| scanned_field(column), |_| DataType::UInt32)
    }
}

/// Returns the field of a column in plans. It has no metadata, which every operator would copy and compare.
pub fn scanned_field(column: &Column) -> Field {
    Field::new(&column.name, column.column_type.to_arrow(), true)
}

/// Returns true if a term allows only one value of its column.
pub fn fixes_value(term: &Term) -> bool {
    matches!(&term.test, Test::In(values) if values.len() == 1)
}

impl fmt::Display for ScanSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = |(at, column): (usize, &Column)| match self.ids.contains(&at) {
            true => format!("{} (id)", column.name),
            false if column.name == CHUNK_COLUMN => "(chunk)".to_owned(),
            false => self
                .members
                .get(&at)
                .map_or_else(|| column.name.clone(), |keys| format!("{} {keys:?}", column.name)),
        };
        let columns: Vec<String> = match self.rows_only {
            true => Vec::new(),
            false => self.columns.iter().enumerate().map(named).collect(),
        };
        write!(f, "table={}, columns=[{}]", self.name, columns.join(", "))?;
        let exact = |term: &&Term| self.tested.iter().any(|column| column.name == term.column);
        let shown = |terms: Vec<&Term>| {
            terms.into_iter().map(Term::to_string).collect::<Vec<_>>().join(" and ")
        };
        let (filter, prune): (Vec<&Term>, Vec<&Term>) =
            self.predicate.terms.iter().partition(exact);
        if !filter.is_empty() {
            write!(f, ", filter={}", shown(filter))?;
        }
        if !prune.is_empty() {
            write!(f, ", prune={}", shown(prune))?;
        }
        let indexes = self.used_indexes();
        if !indexes.is_empty() {
            write!(f, ", indexes=[{}]", indexes.join(", "))?;
        }
        let since = self.describe_since();
        if !since.is_empty() {
            write!(f, ", since=[{}]", since.join(", "))?;
        }
        for filter in &self.key_filters {
            write!(f, ", {filter}")?;
        }
        if let Some(ScanOrder { column, descending, rows, .. }) = &self.order {
            write!(f, ", order={column}{}", if *descending { " desc" } else { "" })?;
            rows.map_or(Ok(()), |rows| write!(f, ", first={rows}"))?;
        }
        for text in &self.text_conditions {
            write!(f, ", for each text={}", text.condition)?;
        }
        if let Some(TopBuckets { descending, groups, .. }) = self.buckets {
            write!(f, ", {} {groups} groups", if descending { "newest" } else { "oldest" })?;
        }
        if let Some(limit) = self.limit {
            write!(f, ", limit={limit}")?;
        }
        if let Some(latest) = &self.latest {
            write!(f, ", {latest}")?;
        }
        Ok(())
    }
}

/// Encodes columns for a data node. Fields have no names here, so only the last one of a column can be optional.
pub(super) fn without_domains<S: serde::Serializer>(
    columns: &[Column],
    out: S,
) -> Result<S::Ok, S::Error> {
    out.collect_seq(columns.iter().map(|column| match column.domain {
        Some(_) => Cow::Owned(Column { domain: None, ..column.clone() }),
        None => Cow::Borrowed(column),
    }))
}
