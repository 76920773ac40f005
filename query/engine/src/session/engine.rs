//! State shared by all SQL sessions of an access node.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicU8},
    time::Duration,
};

use datafusion::{
    error::DataFusionError,
    execution::{
        memory_pool::{MemoryConsumer, MemoryReservation},
        runtime_env::RuntimeEnv,
    },
};
use hypertide_distributed::{LatencyTracker, SnapshotLeases, Suspects, lookup::LookupCache};
use hypertide_meta::{CatalogWriter, catalog::DatabaseId};
use hypertide_planner::context::{PlannerSetup, runtime_env};
use hypertide_proto::client::Channels;
use hypertide_runtime::{
    Error,
    admission::AdmissionQueue,
    backends::Backends,
    statistics::temp_files::TempFiles,
    worker_pool::{WorkerPool, cores},
};
use hypertide_system_catalog::pg_catalog::routines::ListedRoutine;
use hypertide_write::{
    deliver::DecisionOutbox,
    edge_cache::EdgeCache,
    group_queues::GroupQueues,
    kept_rows::{SMALL_LIST_BYTES, SpillLimit},
    locks::{LockKeeper, NodeLocks},
    refusal_backoff::RefusalBackoff,
    sequence_reserves::SequenceReserves,
    staged_catalog::StagedCatalog,
    waits::WaitRegistry,
    write_context::WriteContext,
    writer::AppendQueues,
};

use super::{
    database::{ScopedCatalog, ScopedImages},
    definition_versions::DefinitionVersions,
    exported_snapshots::ExportedSnapshots,
    foreign_keys::ParentKeyCache,
    point_changes::{LoneRows, PointChange},
    refresh_queue::RefreshQueues,
    statement_cache::StatementCache,
};

/// Memory up to which a statement is parsed even if none is left: it may be the end of a transaction.
const SMALL_STATEMENT_BYTES: usize = 256 << 10;

/// Limits of an access node's sessions.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// Directory of the node, below which queries spill; `None` for the system's temporary directory.
    pub dir: Option<PathBuf>,
    /// Memory that all queries together may use before they spill or fail.
    pub memory_bytes: usize,
    /// Longest time that a read barrier, a prepare or a commit may take.
    pub commit_deadline: Duration,
    /// Age up to which the statements of a routine share a read barrier.
    pub barrier_sharing_time: Duration,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            dir: None,
            memory_bytes: 2 << 30,
            commit_deadline: Duration::from_secs(30),
            barrier_sharing_time: Duration::from_millis(10),
        }
    }
}

/// State shared by all SQL sessions of an access node.
#[derive(Clone, Debug)]
pub struct Engine {
    /// Access to the replicated catalog.
    pub catalog: Arc<dyn CatalogWriter>,
    /// Client channels to the data nodes.
    pub channels: Channels,
    /// Memory pool and spill files shared by all queries.
    pub runtime: Arc<RuntimeEnv>,
    /// The place of spools.
    pub temp_files: Arc<TempFiles>,
    /// Limits.
    pub config: EngineConfig,
    /// Threads that serve the clients.
    pub sessions: Arc<WorkerPool>,
    /// Threads that plan and run queries.
    pub queries: Arc<WorkerPool>,
    /// Rules and configuration that every statement shares.
    pub planner: Arc<PlannerSetup>,
    /// Statements by their shapes.
    pub statements: Arc<StatementCache>,
    /// Replies of data nodes to lookups.
    pub lookups: Arc<LookupCache>,
    /// A bit for each of the last eight read barriers of cached queries, set if it found the local catalog outdated.
    pub outdated_barriers: Arc<AtomicU8>,
    /// The definitions with which the entries of caches were bound.
    pub definition_versions: Arc<DefinitionVersions>,
    /// Data nodes that failed recently.
    pub suspects: Suspects,
    /// Response times of the data nodes.
    pub latencies: LatencyTracker,
    /// The queue of large queries.
    pub admission: Arc<AdmissionQueue>,
    /// Per-view queue of REFRESH MATERIALIZED VIEW.
    pub refresh_queues: RefreshQueues,
    /// Tables whose optimistic writes were refused lately.
    pub backoff: RefusalBackoff,
    /// Per-table queue of single-row changes that commit in groups.
    pub point_queues: Arc<GroupQueues<PointChange>>,
    pub lone_rows: Arc<LoneRows>,
    /// Small appends that wait to commit in groups.
    pub append_queues: AppendQueues,
    /// Decisions that wait for the next prepare.
    pub outbox: Arc<DecisionOutbox>,
    /// Irregular chunk edges of the tables.
    pub edges: EdgeCache,
    /// Keys that the parents of foreign keys are known to have.
    pub parent_keys: Arc<ParentKeyCache>,
    /// Values of busy sequences.
    pub sequences: Arc<SequenceReserves>,
    /// Open writers and lock requests of the sessions.
    pub locks: Arc<NodeLocks>,
    pub _lock_keeper: Arc<LockKeeper>,
    /// Snapshots in use.
    pub leases: Arc<SnapshotLeases>,
    /// Snapshots exported to other sessions.
    pub exported_snapshots: ExportedSnapshots,
    /// Connections and calls of clients.
    pub backends: Arc<Backends>,
    /// The newest notifications that listeners know of.
    pub notifications: Arc<super::notifications::QueueWatch>,
    /// Sessions and their waits for locks.
    pub waits: Arc<WaitRegistry>,
    /// Entries of the administrative functions for `pg_proc`.
    pub routines: &'static [ListedRoutine],
    /// Images of the catalog for sessions outside the default scope.
    pub scoped_images: Arc<ScopedImages>,
    /// The catalog below `staged`, if this is the engine of one session.
    pub scoped: Option<Arc<ScopedCatalog>>,
    /// The same object as `catalog`, if this is the engine of a transaction block with DDL.
    pub staged: Option<Arc<StagedCatalog>>,
    /// Number of jobs within whose runs the session of this engine works.
    pub job_depth: u8,
}

impl Engine {
    /// Returns the limit for the rows that a statement keeps for a later step or for its client.
    pub(crate) fn row_limit(&self) -> SpillLimit<'_> {
        const BYTES_MAX: usize = 64 << 20;
        const MEMORY_SHARE: usize = 16;
        let bytes_max = BYTES_MAX.min(self.config.memory_bytes / MEMORY_SHARE);
        SpillLimit { bytes_max, pool: &self.runtime.memory_pool, files: &self.temp_files }
    }

    /// Returns the limit for a list of which there may be many, or whose rows must leave the memory to their writer.
    pub(crate) fn small_limit(&self) -> SpillLimit<'_> {
        SpillLimit { bytes_max: SMALL_LIST_BYTES, ..self.row_limit() }
    }

    /// Creates an engine over this catalog, whose `pg_proc` also lists `routines`.
    pub(crate) fn with_routines(
        catalog: Arc<dyn CatalogWriter>,
        channels: Channels,
        config: EngineConfig,
        routines: &'static [ListedRoutine],
    ) -> Result<Arc<Self>, Error> {
        let runtime = runtime_env(config.memory_bytes, config.dir.as_deref())?;
        let planner = PlannerSetup::new(Arc::clone(&runtime), cores());
        let (suspects, latencies, refresh_queues) =
            (Suspects::default(), LatencyTracker::default(), RefreshQueues::default());
        let exported_snapshots = ExportedSnapshots::default();
        let sessions = WorkerPool::with_sockets("session").map_err(DataFusionError::IoError)?;
        let queries = WorkerPool::shared("query").map_err(DataFusionError::IoError)?;
        let leases =
            SnapshotLeases::start(Arc::clone(&catalog), channels.clone(), sessions.handle());
        // Groups of appends mostly wait for Raft and the connections, which run there.
        let node_runtime =
            tokio::runtime::Handle::try_current().unwrap_or_else(|_| sessions.handle().clone());
        let locks = NodeLocks::new(Arc::clone(&catalog), config.commit_deadline);
        let listed = Arc::clone(&locks);
        let waits =
            WaitRegistry::start(&catalog, Box::new(move || listed.writers()), sessions.handle());
        let engine = Self {
            admission: Arc::new(AdmissionQueue::new(config.memory_bytes, cores())),
            lookups: Arc::new(LookupCache::new(config.memory_bytes)),
            temp_files: Arc::new(TempFiles::new(Arc::clone(&runtime), config.dir.clone())),
            _lock_keeper: Arc::new(LockKeeper::start(Arc::clone(&locks), &node_runtime)),
            locks,
            sequences: SequenceReserves::new(Arc::clone(&catalog)),
            scoped_images: ScopedImages::new(Arc::clone(&catalog)),
            scoped: None,
            definition_versions: Arc::default(),
            catalog,
            channels,
            runtime,
            config,
            sessions: Arc::new(sessions),
            point_queues: GroupQueues::new(queries.handle().clone()),
            queries: Arc::new(queries),
            planner,
            statements: Arc::default(),
            outdated_barriers: Arc::default(),
            suspects,
            outbox: Arc::new(DecisionOutbox::new(latencies.clone())),
            latencies,
            refresh_queues,
            backoff: RefusalBackoff::default(),
            lone_rows: Arc::default(),
            notifications: Arc::default(),
            append_queues: GroupQueues::new(node_runtime),
            edges: EdgeCache::default(),
            parent_keys: Arc::default(),
            leases,
            exported_snapshots,
            backends: Arc::clone(&waits.backends),
            waits,
            routines,
            staged: None,
            job_depth: 0,
        };
        Ok(Arc::new(engine.counting_files_for(DatabaseId::default())))
    }

    /// Returns the engine whose temporary files count in the statistics of a database.
    pub(super) fn counting_files_for(&self, database: DatabaseId) -> Self {
        let statistics = Arc::clone(&self.waits.statistics);
        let files = self
            .temp_files
            .counted_by(move |bytes| statistics.count_temp_files(database, 1, bytes));
        let runtime = files.to_runtime();
        Self {
            planner: self.planner.with_runtime(Arc::clone(&runtime)),
            runtime,
            temp_files: Arc::new(files),
            ..self.clone()
        }
    }

    /// Reserves memory for parsing a statement, for as long as the returned value lives.
    pub(crate) fn reserve_for_parsing(&self, bytes: usize) -> Result<MemoryReservation, Error> {
        let memory = MemoryConsumer::new("a parsed statement").register(&self.runtime.memory_pool);
        if bytes <= SMALL_STATEMENT_BYTES {
            memory.grow(bytes);
            return Ok(memory);
        }
        memory.try_grow(bytes).map_err(|error| {
            let hint = "Send the rows or values in several statements, or use COPY.";
            Error::from(error).with_hint(hint)
        })?;
        Ok(memory)
    }

    /// Returns the handles for a transaction that writes.
    pub(crate) fn write_context(&self) -> Arc<WriteContext> {
        Arc::new(WriteContext {
            catalog: Arc::clone(&self.catalog),
            channels: self.channels.clone(),
            memory_pool: Arc::clone(&self.runtime.memory_pool),
            memory_bytes: self.config.memory_bytes,
            temp_files: Arc::clone(&self.temp_files),
            commit_deadline: self.config.commit_deadline,
            append_queues: Arc::clone(&self.append_queues),
            outbox: Arc::clone(&self.outbox),
            edges: self.edges.clone(),
            backoff: self.backoff.clone(),
            staged: self.staged.clone(),
        })
    }
}
