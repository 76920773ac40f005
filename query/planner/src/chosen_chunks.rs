//! A table that consists of chosen chunks of a hypertable, each with all its rows or with those since given commits.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::SchemaRef,
    catalog::{Session, TableProvider},
    datasource::provider_as_source,
    error::Result,
    logical_expr::{Expr, TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
};
use hypertide_distributed::{CHUNK_COLUMN, ChunkScanExec, ScanRows, ScanSpec, StatementContext};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{
    ids::ChunkId,
    schema::{Column, ColumnType},
};
use hypertide_sql::binder::schema::TableDefinition;
use hypertide_storage::RowsSince;

use super::stored_table::StoredTable;

/// Chosen chunks of a hypertable. Its columns are those of the hypertable, followed by [`CHUNK_COLUMN`].
#[derive(Debug)]
pub struct ChosenChunks {
    pub(super) table: StoredTable,
    chunks: BTreeMap<ChunkId, ChunkRows>,
    /// See [`ScanSpec::has_single_groups`].
    pub(super) has_single_groups: bool,
}

/// The rows to read of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChunkRows {
    All,
    /// The time ranges are disjoint. Rows outside of them are left out.
    Since(Vec<RowsSince>),
}

impl ChosenChunks {
    /// Chooses chunks, which must be those of the snapshot that will read them.
    pub(crate) fn new(table: &Table, chunks: BTreeMap<ChunkId, ChunkRows>) -> Self {
        let mut table = table.clone();
        table.columns.columns.push(Column::new(CHUNK_COLUMN, ColumnType::BigInt));
        Self { table: StoredTable::new(&table), chunks, has_single_groups: false }
    }

    /// Defines one chunk for the binder, under its own name and without [`CHUNK_COLUMN`].
    pub fn definition_of_chunk(table: &Table, schema: &str, chunk: &Chunk) -> Arc<TableDefinition> {
        let chunks = BTreeMap::from([(chunk.id, ChunkRows::All)]);
        let chosen = Self { table: StoredTable::new(table), chunks, has_single_groups: false };
        let source = provider_as_source(Arc::new(chosen));
        let renamed =
            Table { schema: schema.to_owned(), name: chunk.name.clone(), ..table.clone() };
        StoredTable::definition_with_source(&renamed, source)
    }

    /// Defines chosen chunks for the binder.
    pub(crate) fn definition(
        table: &Table,
        chunks: BTreeMap<ChunkId, ChunkRows>,
    ) -> Arc<TableDefinition> {
        Self::new(table, chunks).into_definition()
    }

    pub(super) fn into_definition(self) -> Arc<TableDefinition> {
        let table = Arc::clone(self.table.table());
        StoredTable::definition_with_source(&table, provider_as_source(Arc::new(self)))
    }

    /// Like [`StoredTable::rows`].
    pub(super) fn rows(&self, filters: &[Expr], statement: &StatementContext) -> Result<ScanRows> {
        let rows =
            self.table.rows_among(filters, statement, &|id| self.chunks.contains_key(&id))?;
        let since = self.chunks.iter().filter_map(|(id, rows)| match rows {
            ChunkRows::All => None,
            ChunkRows::Since(ranges) => Some((*id, ranges.clone())),
        });
        Ok(ScanRows { since: since.collect(), ..rows })
    }
}

#[async_trait]
impl TableProvider for ChosenChunks {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        self.table.supports_filters_pushdown(filters)
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let statement = StatementContext::of(session.config())?;
        let spec = ScanSpec {
            has_single_groups: self.has_single_groups,
            ..ScanSpec::of(self.table.table(), projection)
        };
        Ok(Arc::new(ChunkScanExec::planned(spec, &self.rows(filters, &statement)?)))
    }
}
