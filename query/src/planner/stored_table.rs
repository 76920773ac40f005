//! A table whose rows lie on data nodes: its columns, and a scan of the chunks that the filters do not exclude.

use std::{collections::BTreeSet, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::SchemaRef,
    catalog::{Session, TableProvider},
    datasource::provider_as_source,
    error::{DataFusionError, Result},
    logical_expr::{Expr, TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
};
use hypertide_meta::catalog::{Chunk, ChunkState, Table};
use hypertide_proto::error::{Code, RpcError};
use hypertide_sql::{
    binder::schema::{ColumnDefinition, TableDefinition},
    pg_types::pg_type::PgType,
};

use crate::{
    Error, Snapshot,
    distributed::{
        ChunkScanExec, ScanPlan, ScanSpec, StatementContext,
        route::{Fragment, ScanChunk, route},
    },
    planner::prune,
};

/// A hypertable or a reference table. It holds only the definition, so that a plan stays valid while chunks change; each
/// scan finds the chunks in the snapshot of its statement.
#[derive(Debug)]
pub(crate) struct StoredTable {
    table: Table,
    schema: SchemaRef,
}

impl StoredTable {
    /// Defines a table of the catalog for the binder.
    pub(crate) fn definition(table: &Table) -> Arc<TableDefinition> {
        let columns = table.columns.columns.iter().map(|column| ColumnDefinition {
            name: column.name.clone(),
            pg_type: PgType::of_column(column.column_type),
            nullable: column.nullable,
        });
        let primary = table.columns.keys.iter().find(|key| key.primary);
        Arc::new(TableDefinition {
            schema: table.schema.clone(),
            name: table.name.clone(),
            columns: columns.collect(),
            primary_key: primary.map(|key| table.columns.key_positions(key)).unwrap_or_default(),
            source: provider_as_source(Arc::new(Self {
                table: table.clone(),
                schema: table.columns.to_arrow(),
            })),
        })
    }

    /// Assigns the chunks to nodes, if possible without those that failed recently or that the leader calls silent.
    fn route(&self, chunks: &[ScanChunk], statement: &StatementContext) -> Result<Vec<Fragment>> {
        let catalog = &statement.snapshot.image.catalog;
        let mut avoided = statement.suspects.now();
        let silent = catalog.data_nodes().filter(|node| !node.serves());
        avoided.extend(silent.map(|node| node.id()));
        route(chunks, &avoided).or_else(|_| route(chunks, &BTreeSet::new())).map_err(|error| {
            let message = format_args!("table \"{}\": {error}", self.table.name);
            let chunk = catalog.chunk(error.0);
            match chunk.filter(|chunk| chunk.state == ChunkState::Damaged) {
                // A damaged chunk stays unreadable until an operator acts.
                Some(chunk) => Error::of("XX001", message).with_hint(advice(chunk)).into(),
                None => {
                    DataFusionError::External(Box::new(RpcError::new(Code::Unavailable, message)))
                }
            }
        })
    }

    /// Returns the chunks of the snapshot that have been dropped since. Statements that cannot read them get an error,
    /// because they would otherwise miss rows.
    fn dropped<'a>(&self, snapshot: &'a Snapshot) -> Result<Vec<&'a Chunk>> {
        let before = snapshot.view.iter().flat_map(|view| view.catalog.chunks_of(self.table.id));
        let gone = before.filter(|chunk| snapshot.image.catalog.chunk(chunk.id).is_none());
        let gone: Vec<&Chunk> = gone.collect();
        match gone.first().filter(|_| !snapshot.dropped_too) {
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

    /// Every filter is inexact: the scan uses it to skip chunks and blocks, and DataFusion applies it again above
    /// the scan.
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
        let dropped = self.dropped(&statement.snapshot)?;
        let catalog = &statement.snapshot.image.catalog;
        let all = || catalog.chunks_of(self.table.id).chain(dropped.iter().copied());
        let kept = prune::prune(&self.table, filters, all());
        let excluded = all().count() - kept.len();
        let spec = ScanSpec {
            predicate: prune::predicate(&self.table, filters),
            ..ScanSpec::of(&self.table, projection)
        };
        let rows = kept.iter().map(|chunk| chunk.rows).sum();
        let chunks: Vec<ScanChunk> =
            kept.into_iter().map(|chunk| ScanChunk::new(&self.table, chunk)).collect();
        let spec = spec.of_chunks(&chunks);
        let fragments = self.route(&chunks, &statement)?;
        let plan = ScanPlan {
            fragments,
            names: catalog.data_nodes().map(|node| (node.id(), node.name.clone())).collect(),
            excluded,
            rows,
            pushdown: statement.pushdown,
            summaries: statement.summaries,
        };
        Ok(Arc::new(ChunkScanExec::planned(spec, plan)))
    }
}

/// Returns advice for the operator of a damaged chunk.
pub(crate) fn advice(chunk: &Chunk) -> String {
    if chunk.left.is_empty() {
        return "No usable replica is left: drop the chunk.".to_owned();
    }
    format!(
        "Bring back a disk with a complete replica, or accept the loss: hypertide chunk accept-loss {}",
        chunk.name
    )
}
