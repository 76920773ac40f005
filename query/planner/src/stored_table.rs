//! A table whose rows lie on data nodes: its columns, and a scan of the chunks that the filters do not exclude.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::{Fields, Schema, SchemaRef},
    catalog::{Session, TableProvider},
    datasource::{provider_as_source, source_as_provider},
    error::{DataFusionError, Result},
    logical_expr::{Expr, TableProviderFilterPushDown, TableScan, TableSource, TableType},
    physical_plan::ExecutionPlan,
};
use hypertide_distributed::{
    ChunkScanExec, ScanIndex, ScanPlan, ScanRows, ScanSpec, Snapshot, StatementContext,
    route::{Fragment, ScanChunk, route},
    scanned_field,
};
use hypertide_meta::catalog::{Chunk, ChunkState, Reject, Table};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::ChunkId,
    schema::Generated,
    time::TimeRange,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::schema::{ColumnDefinition, ColumnGeneration, TableDefinition},
    pg_types::pg_type::PgType,
};

use crate::{first_chunks::take_slices, prune};

/// A hypertable or a reference table. It holds only the definition, so that a plan stays valid while chunks change; each
/// scan finds the chunks in the snapshot of its statement.
#[derive(Clone, Debug)]
pub struct StoredTable {
    table: Arc<Table>,
    schema: SchemaRef,
}

impl StoredTable {
    /// Creates the provider of a table of the catalog.
    pub(crate) fn new(table: &Table) -> Self {
        let fields: Fields = table.columns.columns.iter().map(scanned_field).collect();
        Self { table: Arc::new(table.clone()), schema: Arc::new(Schema::new(fields)) }
    }

    /// Defines a table of the catalog for the binder.
    pub fn definition(table: &Table) -> Arc<TableDefinition> {
        Self::definition_with_source(table, provider_as_source(Arc::new(Self::new(table))))
    }

    /// Defines a table whose rows come from another provider with the same columns.
    pub(crate) fn definition_with_source(
        table: &Table,
        source: Arc<dyn TableSource>,
    ) -> Arc<TableDefinition> {
        let columns = table.columns.columns.iter().map(|column| ColumnDefinition {
            name: column.name.clone(),
            pg_type: PgType::of_column(column.column_type),
            nullable: column.nullable,
            generation: match column.generated {
                Some(Generated::Identity { always: true }) => Some(ColumnGeneration::Identity),
                Some(Generated::Stored(_)) => Some(ColumnGeneration::Expression),
                Some(Generated::Identity { always: false }) | None => None,
            },
        });
        let primary = table.columns.keys.iter().find(|key| key.primary);
        Arc::new(TableDefinition {
            schema: table.schema.clone(),
            name: table.name.clone(),
            columns: columns.collect(),
            primary_key: primary.map(|key| table.columns.key_positions(key)).unwrap_or_default(),
            source,
        })
    }

    /// Returns the table that a plan scans; `None` for views and computed rows.
    pub(super) fn of_scan(scan: &TableScan) -> Option<Self> {
        Self::of_source(&scan.source)
    }

    /// Like [`Self::of_scan`], for the table of a bound query.
    pub(super) fn of_source(source: &Arc<dyn TableSource>) -> Option<Self> {
        source_as_provider(source).ok()?.downcast_ref::<Self>().cloned()
    }

    /// Returns the definition in the catalog.
    pub(super) const fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// Finds the chunks that may hold rows which pass the filters, and the nodes that read them. Looks only at the chunks
    /// within the filters' time range.
    pub(super) fn rows(&self, filters: &[Expr], statement: &StatementContext) -> Result<ScanRows> {
        self.rows_among(filters, statement, &|_| true)
    }

    /// Like [`StoredTable::rows`], but only for chosen chunks.
    pub(super) fn rows_among(
        &self,
        filters: &[Expr],
        statement: &StatementContext,
        is_chosen: &dyn Fn(ChunkId) -> bool,
    ) -> Result<ScanRows> {
        let catalog = &statement.snapshot.image.catalog;
        let (chunks, total) = self.chunks_among(filters, statement, is_chosen)?;
        let mut predicate = prune::predicate(&self.table, filters);
        predicate.terms.extend(prune::implied_terms(&self.table, filters));
        let indexes = match statement.uses_indexes {
            true => ScanIndex::all_of(&statement.snapshot.defining().catalog, &self.table),
            false => Vec::new(),
        };
        let rows = chunks.iter().map(|chunk| chunk.rows).sum();
        let found =
            indexes.iter().filter_map(|own| own.estimate_rows(&self.table, &predicate, rows));
        let plan = ScanPlan {
            fragments: self.route(&chunks, statement)?,
            names: catalog.data_nodes().map(|node| (node.id(), node.name.clone())).collect(),
            excluded: total - chunks.len(),
            rows: found.fold(rows, u64::min),
            uses_statistics: statement.uses_statistics,
            exchange_rows: statement
                .exchange_rows
                .filter(|_| !statement.attempt.terms.avoids_exchanges),
            profile: statement
                .statistics
                .profiles
                .get(self.table.id)
                .filter(|_| statement.uses_statistics),
            pushdown: statement.pushdown,
            summaries: statement.summaries,
        };
        Ok(ScanRows { predicate, indexes, plan: Arc::new(plan), since: BTreeMap::new() })
    }

    /// Notes a read of the table, and returns the chosen chunks that the filters leave, with the number of all chunks.
    pub(super) fn chunks_among(
        &self,
        filters: &[Expr],
        statement: &StatementContext,
        is_chosen: &dyn Fn(ChunkId) -> bool,
    ) -> Result<(Vec<ScanChunk>, usize)> {
        let catalog = &statement.snapshot.image.catalog;
        if statement
            .snapshot
            .defining()
            .catalog
            .table(self.table.id)
            .is_some_and(Table::is_unpopulated)
        {
            let message =
                format_args!("materialized view \"{}\" has not been populated", self.table.name);
            return Err(Error::of("55000", message)
                .with_hint("Use the REFRESH MATERIALIZED VIEW command.")
                .into());
        }
        if let Some(reads) = &statement.block_reads {
            reads.note_read(&self.table, statement.snapshot.csn);
            if self.is_newer_than(&statement.snapshot) && reads.has_read_namesake(&self.table) {
                return Err(
                    Error::from(Reject::ChangedConcurrently(self.table.name.clone())).into()
                );
            }
        }
        let condition = prune::condition(&self.table, filters);
        let is_needed = |chunk: &Chunk| is_chosen(chunk.id) && condition.may_hold(&chunk.slices);
        let span = condition.time_span();
        let dropped = self.dropped(&statement.snapshot, span, &is_needed)?;
        let total = catalog.chunk_count(self.table.id) + dropped.len();
        let within = span.iter().flat_map(|span| catalog.chunks_overlapping(self.table.id, span));
        let first = statement.attempt.terms.first_chunks.filter(|_| dropped.is_empty());
        let needed = within.chain(dropped).filter(|chunk| is_needed(chunk));
        let (kept, has_omitted) = match first {
            Some(first) if first.descending => take_slices(needed.rev(), first.count),
            Some(first) => take_slices(needed, first.count),
            None => (needed.collect(), false),
        };
        if has_omitted {
            statement.attempt.omit_chunks();
        }
        let mut chunks: Vec<_> =
            kept.into_iter().map(|chunk| ScanChunk::new(&self.table, chunk)).collect();
        chunks.sort_by_key(|chunk| chunk.id);
        Ok((chunks, total))
    }

    /// Returns true if another transaction has created and filled the table after the snapshot, to which it looks empty.
    fn is_newer_than(&self, snapshot: &Snapshot) -> bool {
        snapshot.view.as_ref().is_some_and(|view| view.catalog.table(self.table.id).is_none())
            && snapshot
                .image
                .catalog
                .chunks_of(self.table.id)
                .any(|chunk| chunk.last_csn > snapshot.csn)
    }

    /// Assigns the chunks to nodes, if possible without those that failed recently or that the leader calls silent.
    pub(super) fn route(
        &self,
        chunks: &[ScanChunk],
        statement: &StatementContext,
    ) -> Result<Vec<Fragment>> {
        let catalog = &statement.snapshot.image.catalog;
        let failed = statement.attempt.avoided_nodes();
        let mut avoided = &statement.suspects.now() | failed;
        let silent = catalog.data_nodes().filter(|node| !node.serves());
        avoided.extend(silent.map(|node| node.id()));
        if let (None, [chunk], Some(backend)) =
            (self.table.hypertable(), chunks, &statement.backend)
        {
            let own = statement.snapshot.own.as_ref();
            let lags = |node: &_| own.is_some_and(|own| own.in_transit(chunk.id, *node).is_some());
            let slower = chunk.nodes().filter(lags).chain(avoided.iter().copied()).collect();
            let choose = |except| chunk.read_by_session(backend.pid, except);
            if let Some(fragment) = choose(&slower).or_else(|| choose(&avoided)) {
                return Ok(vec![fragment]);
            }
        }
        let fragments = route(chunks, &avoided).or_else(|_| route(chunks, failed));
        fragments.or_else(|_| route(chunks, &BTreeSet::new())).map_err(|error| {
            let chunk = catalog.chunk(error.0);
            let name = chunk.map_or_else(|| error.0.to_string(), |chunk| chunk.name.clone());
            let table = &self.table.name;
            let message =
                format_args!("table \"{table}\": chunk {name} has no replica that can be read");
            match chunk.filter(|chunk| chunk.state == ChunkState::Damaged) {
                Some(chunk) if catalog.can_fetch(chunk) => Error::of("57P03", message)
                    .with_hint(
                        "It is being fetched from the archive; see hypertide archive status.",
                    )
                    .into(),
                // A damaged chunk stays unreadable until an operator acts.
                Some(chunk) => Error::of("XX001", message).with_hint(advice(chunk)).into(),
                None => {
                    DataFusionError::External(Box::new(RpcError::new(Code::Unavailable, message)))
                }
            }
        })
    }

    /// Returns the needed chunks of the snapshot that have been dropped since. Statements that cannot read them get an error,
    /// because they would otherwise miss rows.
    fn dropped<'a>(
        &self,
        snapshot: &'a Snapshot,
        span: Option<TimeRange>,
        is_needed: &dyn Fn(&Chunk) -> bool,
    ) -> Result<Vec<&'a Chunk>> {
        let old = snapshot.view.as_ref().and_then(|view| view.catalog.table(self.table.id));
        let has_same_form = || {
            old.is_some_and(|old| {
                old.columns.columns == self.table.columns.columns
                    && old.arity() == self.table.arity()
            })
        };
        let is_readable = snapshot.dropped_too || (snapshot.is_before_writes && has_same_form());
        // Filters say nothing about the slices of other columns.
        let may_have_rows = |chunk: &Chunk| is_needed(chunk) || !(is_readable || has_same_form());
        let span = span.filter(|_| has_same_form()).unwrap_or(TimeRange::ALL);
        let views = snapshot.view.iter();
        let before = views.flat_map(|view| view.catalog.chunks_overlapping(self.table.id, &span));
        let gone = before.filter(|chunk| {
            snapshot.image.catalog.chunk(chunk.id).is_none() && may_have_rows(chunk)
        });
        let gone: Vec<&Chunk> = gone.collect();
        match gone.first().filter(|_| !is_readable) {
            None => Ok(gone),
            Some(first) => {
                let (table, chunk) = (&self.table.name, first.id);
                let what = format_args!(
                    "snapshot too old: chunk {chunk} of table \"{table}\" has been dropped since"
                );
                let error = RpcError::new(Code::SnapshotTooOld, what);
                Err(DataFusionError::External(Box::new(error)))
            }
        }
    }
}

#[async_trait]
impl TableProvider for StoredTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    /// A filter is inexact: the scan uses it to skip chunks and blocks, and DataFusion applies it again above the scan.
    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let statement = StatementContext::of(session.config())?;
        let spec = ScanSpec::of(&self.table, projection);
        Ok(Arc::new(ChunkScanExec::planned(spec, &self.rows(filters, &statement)?)))
    }
}

/// Returns advice for the operator of a damaged chunk.
pub fn advice(chunk: &Chunk) -> String {
    if chunk.left.is_empty() {
        return "If a data node was replaced, start it with its old directory, and in a secured cluster with a new \
                token. If that disk is lost, or a restore of single tables has left the chunk out, drop the chunk.".to_owned();
    }
    format!(
        "Bring back a disk with a complete replica, or accept the loss: hypertide chunk accept-loss {}",
        chunk.name
    )
}
