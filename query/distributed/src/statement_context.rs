//! Facts about a statement that its execution nodes need.

use std::{fmt, sync::Arc, time::Instant};

use datafusion::{
    common::internal_datafusion_err, execution::memory_pool::MemoryReservation,
    prelude::SessionConfig,
};
use hypertide_meta::CatalogWriter;
use hypertide_proto::client::Channels;
use hypertide_runtime::{
    admission::AdmissionQueue, backends::Backend, statistics::NodeStatistics,
    worker_pool::WorkerPool,
};
use hypertide_storage::ScanShortcuts;

use super::{LatencyTracker, PlanAttempt, PlanRecorder, SnapshotLease, Suspects, TableUses};
use crate::{Snapshot, lookup::LookupCache};

/// Facts about the statement that its execution nodes need; an extension of the session configuration.
#[derive(Clone)]
pub struct StatementContext {
    /// Access to the replicated catalog.
    pub catalog: Arc<dyn CatalogWriter>,
    /// Client channels to the data nodes.
    pub channels: Channels,
    /// Data nodes that failed recently.
    pub suspects: Suspects,
    /// The present run of a query's plan.
    pub attempt: Arc<PlanAttempt>,
    /// Response times of the data nodes.
    pub latencies: LatencyTracker,
    pub statistics: Arc<NodeStatistics>,
    /// Threads that plan and run the statement.
    pub queries: Arc<WorkerPool>,
    pub admission: Arc<AdmissionQueue>,
    /// The entry of the session in `pg_stat_activity`.
    pub backend: Option<Arc<Backend>>,
    /// Accounts for the plans of the statement until it ends.
    pub plans: Arc<MemoryReservation>,
    /// True if slow fragments are also sent to a second replica.
    pub hedged: bool,
    /// Snapshot that the statement reads.
    pub snapshot: Snapshot,
    /// Keeps the first snapshot of the statement readable, and so all later ones.
    pub _lease: Arc<SnapshotLease>,
    /// Tables that its transaction block has read; `None` outside of a block.
    pub block_reads: Option<Arc<TableUses>>,
    /// Deadline of the statement.
    pub deadline: Instant,
    /// Set by EXPLAIN ANALYZE. Data nodes then report their plans with the metrics of each operator.
    pub recorder: Option<Arc<PlanRecorder>>,
    /// True if filters, aggregates and other operators may run on data nodes.
    pub pushdown: bool,
    /// True if scans may answer from zone maps and skip rows that cannot reach the result.
    pub summaries: bool,
    /// True if scans of ordinary tables may use their indexes.
    pub uses_indexes: bool,
    /// True if the planner may sample tables and order joins by their rows.
    pub uses_statistics: bool,
    /// Number of rows from which data nodes exchange them; `None` for never.
    pub exchange_rows: Option<u64>,
    /// The ways in which scans may skip blocks.
    pub shortcuts: ScanShortcuts,
    /// True if the statement uses the plan cache.
    pub caches_plans: bool,
    /// `None` if its lookups must reach data nodes.
    pub lookups: Option<Arc<LookupCache>>,
    /// Trace id: names the statement in the logs of all nodes.
    pub trace: String,
}

impl fmt::Debug for StatementContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StatementContext").field("trace", &self.trace).finish_non_exhaustive()
    }
}

impl StatementContext {
    /// Returns the statement that the session stored in this configuration.
    pub fn of(config: &SessionConfig) -> datafusion::error::Result<Arc<Self>> {
        config
            .get_extension::<Self>()
            .ok_or_else(|| internal_datafusion_err!("the session has no statement"))
    }
}
