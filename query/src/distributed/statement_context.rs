//! Facts about a statement that its execution nodes need.

use std::{fmt, sync::Arc, time::Instant};

use datafusion::{
    common::internal_datafusion_err, execution::memory_pool::MemoryReservation,
    prelude::SessionConfig,
};
use hypertide_meta::CatalogWriter;
use hypertide_proto::client::Channels;
use hypertide_storage::ScanShortcuts;

use super::{LatencyTracker, PlanAttempt, PlanRecorder, SnapshotLease, Suspects, TableUses};
use crate::{Snapshot, statistics::NodeStatistics, worker_pool::WorkerPool};

/// Facts about the statement that its execution nodes need; an extension of the session configuration.
#[derive(Clone)]
pub(crate) struct StatementContext {
    /// Access to the replicated catalog.
    pub(crate) catalog: Arc<dyn CatalogWriter>,
    /// Client channels to the data nodes.
    pub(crate) channels: Channels,
    /// Data nodes that failed recently.
    pub(crate) suspects: Suspects,
    /// The present run of a query's plan.
    pub(crate) attempt: Arc<PlanAttempt>,
    /// Response times of the data nodes.
    pub(crate) latencies: LatencyTracker,
    pub(crate) statistics: Arc<NodeStatistics>,
    /// Threads that plan and run the statement.
    pub(crate) queries: Arc<WorkerPool>,
    /// Accounts for the plans of the statement until it ends.
    pub(crate) plans: Arc<MemoryReservation>,
    /// True if slow fragments are also sent to a second replica.
    pub(crate) hedged: bool,
    /// Snapshot that the statement reads.
    pub(crate) snapshot: Snapshot,
    /// Keeps the first snapshot of the statement readable, and so all later ones.
    pub(crate) _lease: Arc<SnapshotLease>,
    /// Tables that its transaction block has read; `None` outside of a block.
    pub(crate) block_reads: Option<Arc<TableUses>>,
    /// Deadline of the statement.
    pub(crate) deadline: Instant,
    /// Set by EXPLAIN ANALYZE. Data nodes then report their plans with the metrics of each operator.
    pub(crate) recorder: Option<Arc<PlanRecorder>>,
    /// True if filters, aggregates and other operators may run on data nodes.
    pub(crate) pushdown: bool,
    /// True if scans may answer from zone maps and skip rows that cannot reach the result.
    pub(crate) summaries: bool,
    /// The ways in which scans may skip blocks.
    pub(crate) shortcuts: ScanShortcuts,
    /// True if the statement uses the plan cache.
    pub(crate) caches_plans: bool,
    /// Trace id: names the statement in the logs of all nodes.
    pub(crate) trace: String,
}

impl fmt::Debug for StatementContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StatementContext").field("trace", &self.trace).finish_non_exhaustive()
    }
}

impl StatementContext {
    /// Returns the statement that the session stored in this configuration.
    pub(crate) fn of(config: &SessionConfig) -> datafusion::error::Result<Arc<Self>> {
        config
            .get_extension::<Self>()
            .ok_or_else(|| internal_datafusion_err!("the session has no statement"))
    }
}
