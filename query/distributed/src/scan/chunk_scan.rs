//! Leaf operator of plans: scans chunks of one table.
//!
//! On the access node a scan is *planned*: it knows its chunks and their replicas. On a data node it is *bound* to
//! the chunk store; only a bound scan can run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use datafusion::{
    common::{Statistics, internal_err, stats::Precision, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{
        AcrossPartitions, ConstExpr, EquivalenceProperties, PhysicalExpr, expressions::Column,
    },
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
        execution_plan::{Boundedness, EmissionType, SchedulingType},
        metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet},
        statistics::StatisticsArgs,
        stream::{EmptyRecordBatchStream, RecordBatchStreamAdapter},
    },
};
use futures::{TryStreamExt as _, future::join_all, stream};
use hypertide_proto::{
    ids::{ChunkId, NodeId},
    predicate::Predicate,
    schema,
};
use hypertide_runtime::{statistics::table_profiles::TableProfile, worker_pool::cores};
use hypertide_storage::RowsSince;

use super::{
    KeyFilter, ScanIndex,
    scan_reader::{Bound, Reader},
    scan_spec::{ScanSpec, ScannedChunk},
    scan_stream::scan_stream,
};
use crate::route::{Fragment, ScanChunk, chunks_read};

/// Parts of a scan that only the access node knows.
#[derive(Clone, Debug, Default)]
pub struct ScanPlan {
    /// Chunks that each data node reads.
    pub fragments: Vec<Fragment>,
    /// Names of the data nodes.
    pub names: BTreeMap<NodeId, String>,
    /// Number of chunks that the filters excluded.
    pub excluded: usize,
    /// Number of rows in the chunks according to the catalog, or of those that an index is expected to find.
    pub rows: u64,
    /// True if the planner may order joins by their rows.
    pub uses_statistics: bool,
    /// Number of rows from which data nodes exchange them; `None` for never.
    pub exchange_rows: Option<u64>,
    pub profile: Option<Arc<TableProfile>>,
    /// True if operators above the scan may run on the data nodes.
    pub pushdown: bool,
    /// True if the scan may answer from zone maps and skip rows that an operator above does not need.
    pub summaries: bool,
}

/// The part of a scan that depends on the constants of a statement and on its snapshot.
#[derive(Clone, Debug, Default)]
pub struct ScanRows {
    pub predicate: Predicate,
    pub indexes: Vec<ScanIndex>,
    pub plan: Arc<ScanPlan>,
    /// The chunks of which it reads only some rows; see [`ScannedChunk::since`].
    pub since: BTreeMap<ChunkId, Vec<RowsSince>>,
}

impl ScanRows {
    fn applied_to(&self, spec: &ScanSpec) -> ScanSpec {
        let chunks = chunks_read(&self.plan.fragments);
        let Self { predicate, indexes, mut since, plan: _ } = self.clone();
        let mut spec = ScanSpec { predicate, indexes, ..spec.of_chunks(chunks) };
        for chunk in &mut spec.chunks {
            chunk.since = since.remove(&chunk.id);
        }
        spec
    }
}

/// Operator that scans chunks of one table.
#[derive(Clone, Debug)]
pub struct ChunkScanExec {
    spec: ScanSpec,
    plan: Arc<ScanPlan>,
    bound: Option<Arc<Bound>>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

/// Declares the columns that a filter fixes to one value. Sorts are planned with this knowledge, and still need it
/// after the filter has moved into the scan.
fn equivalences_of(spec: &ScanSpec) -> EquivalenceProperties {
    let schema = spec.schema();
    let constants: Vec<ConstExpr> = spec
        .constants()
        .filter_map(|name| Some((name, schema.index_of(name).ok()?)))
        .map(|(name, at)| {
            let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(name, at));
            ConstExpr::new(column, AcrossPartitions::Uniform(None))
        })
        .collect();
    let mut equivalences = EquivalenceProperties::new(Arc::clone(&schema));
    match equivalences.add_constants(constants) {
        Ok(()) => equivalences,
        Err(_) => EquivalenceProperties::new(schema),
    }
}

impl ChunkScanExec {
    /// Creates the access node's scan, with one partition per data node.
    pub fn planned(spec: ScanSpec, rows: &ScanRows) -> Self {
        Self::new(rows.applied_to(&spec), Arc::clone(&rows.plan), rows.plan.fragments.len())
    }

    /// Creates the scan of a received plan.
    pub(crate) fn received(spec: ScanSpec, partitions: usize) -> Self {
        Self::new(spec, Arc::new(ScanPlan { summaries: true, ..ScanPlan::default() }), partitions)
    }

    fn new(spec: ScanSpec, plan: Arc<ScanPlan>, partitions: usize) -> Self {
        let properties = Self::properties_of(&spec, partitions);
        let metrics = ExecutionPlanMetricsSet::new();
        Self { spec, plan, bound: None, properties, metrics }
    }

    fn properties_of(spec: &ScanSpec, partitions: usize) -> Arc<PlanProperties> {
        let properties = PlanProperties::new(
            equivalences_of(spec),
            Partitioning::UnknownPartitioning(partitions.max(1)),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        // The stream of batches yields to other tasks by itself.
        Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative))
    }

    /// Returns the same scan with this number of partitions.
    pub(crate) fn with_partitions(&self, partitions: usize) -> Self {
        Self::new(self.spec.clone(), Arc::clone(&self.plan), partitions)
    }

    /// Returns the specification for a data node: restricted to its own chunks among these, and with the keys of joins.
    pub(crate) fn spec_for_node(&self, chunks: &[ScanChunk]) -> ScanSpec {
        let mut own: BTreeSet<_> = self.spec.chunks.iter().map(|chunk| chunk.id).collect();
        let spec = self.spec.of_chunks(chunks.iter().filter(|chunk| own.remove(&chunk.id)));
        let joined_lookups = spec.key_filters.iter().flat_map(KeyFilter::encode_lookups).collect();
        ScanSpec { joined_lookups, ..spec.with_known_keys() }
    }

    /// Returns the scan with a specification that has the same columns, and whose conditions fix the same ones.
    pub fn with_similar(&self, spec: ScanSpec) -> Self {
        self.with_same_properties(spec, &self.plan)
    }

    /// Returns the same scan over other rows. They must lie on as many nodes, and their conditions must fix the same columns.
    pub fn with_rows(&self, rows: &ScanRows) -> Self {
        self.with_same_properties(rows.applied_to(&self.spec), &rows.plan)
    }

    /// Returns a scan that shares the properties of this one, so that the operators above need not derive theirs again.
    fn with_same_properties(&self, spec: ScanSpec, plan: &Arc<ScanPlan>) -> Self {
        let properties = Arc::clone(&self.properties);
        let metrics = ExecutionPlanMetricsSet::new();
        Self { spec, plan: Arc::clone(plan), bound: None, properties, metrics }
    }

    /// Returns the same scan with another specification.
    pub fn with_leaf(&self, spec: ScanSpec) -> Self {
        Self::new(spec, Arc::clone(&self.plan), self.properties.partitioning.partition_count())
    }

    /// Binds the scan to a store.
    pub(super) fn bind(&self, bound: Bound) -> Self {
        Self { bound: Some(Arc::new(bound)), ..self.with_similar(self.spec.clone()) }
    }

    /// Returns a scan of some chunks that runs by itself, and adds to the metrics of this one.
    pub fn restricted_to(&self, chunks: Vec<ScannedChunk>) -> Self {
        let bound = self.bound.as_ref().map(|bound| Arc::new(bound.restarted()));
        let scan = self.with_similar(ScanSpec { chunks, ..self.spec.clone() });
        Self { bound, metrics: self.metrics.clone(), ..scan }
    }

    /// Returns a scan of some columns of the same rows, which runs by itself and counts in no metrics.
    pub fn preview(&self, columns: Vec<schema::Column>) -> Self {
        let bound = self.bound.as_ref().map(|bound| Arc::new(bound.uncounted()));
        Self { bound, ..self.with_leaf(ScanSpec { columns, ..self.spec.clone() }) }
    }

    /// Returns the part of the scan that is sent to data nodes.
    pub fn spec(&self) -> &ScanSpec {
        &self.spec
    }

    /// Returns the part of the scan that stays on the access node.
    pub fn plan(&self) -> &ScanPlan {
        &self.plan
    }
}

impl DisplayAs for ChunkScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkScanExec: {}", self.spec)?;
        if self.spec.chunks.is_empty() {
            write!(f, ", chunks read=0 excluded={}", self.plan.excluded)?;
        }
        Ok(())
    }
}

impl ExecutionPlan for ChunkScanExec {
    fn name(&self) -> &'static str {
        "ChunkScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    crate::rebuild_with_inputs!(|own, []| own);

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let schema = self.schema();
        if self.spec.chunks.is_empty() {
            return Ok(Box::pin(EmptyRecordBatchStream::new(schema)));
        }
        if !self.spec.key_filters.is_empty() {
            let mut scan = self.clone();
            let start = async move {
                join_all(scan.spec.key_filters.iter().map(KeyFilter::complete)).await;
                scan.spec = scan.spec.with_known_keys();
                scan.execute(partition, context)
            };
            return Ok(Box::pin(RecordBatchStreamAdapter::new(
                schema,
                stream::once(start).try_flatten(),
            )));
        }
        let Some(bound) = self.bound.clone() else {
            return internal_err!("a scan of chunks runs on data nodes only");
        };
        let rows = MetricBuilder::new(&self.metrics).output_rows(partition);
        let what = (self.spec.in_store(), bound);
        let reader = Reader::new(what, partition, (schema, rows), context.memory_pool())?;
        let has_idle_cores = self.properties.partitioning.partition_count() < cores();
        Ok(scan_stream(reader, has_idle_cores))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn statistics_from_inputs(
        &self,
        _input_stats: &[Arc<Statistics>],
        _args: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let mut statistics = Statistics::new_unknown(&self.schema());
        if self.bound.is_none() {
            // Inexact: the catalog counts all committed rows, not those visible at this snapshot.
            statistics.num_rows = Precision::Inexact(self.plan.rows as usize);
        }
        Ok(Arc::new(statistics))
    }
}
