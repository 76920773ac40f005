//! Operator that runs a fragment of the plan on the data nodes that hold its chunks, with one partition per node.
//!
//! All nodes run the same fragment; only the chunks of its scans differ. `fragment_stream.rs` has the execution and the failover.

mod local_run;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use datafusion::{
    common::{
        DataFusionError, Statistics,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, Partitioning,
        PlanProperties,
        coalesce_partitions::CoalescePartitionsExec,
        execution_plan::{Boundedness, EmissionType, SchedulingType},
        metrics::{ExecutionPlanMetricsSet, MetricsSet},
        sorts::sort_preserving_merge::SortPreservingMergeExec,
        statistics::StatisticsArgs,
    },
};
use datafusion_proto::bytes::physical_plan_to_bytes_with_extension_codec;
use hypertide_proto::ids::NodeId;

pub use self::local_run::LocalRules;
use super::{
    ChunkScanExec, ExchangeExec, FROZEN_VERSION, FragmentCodec, FrozenScan, PLAN_VERSION, ScanPlan,
    ScanRows, ShareWriterExec, StatementContext,
    exchange::{
        ReceivedRowsExec,
        coordinator::{OpenAnswers, WaitingPartitions},
    },
    failover::hedge::Slow,
    fragment_stream::{Reports, is_repeatable},
    request::NodeReport,
    route::{Fragment, ScanChunk, buckets_apart, chunks_read, route},
    template::{EncodedFragment, TemplateRows, without_rows},
};

/// Condition on how chunks are spread over nodes, without which a fragment's result would change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Spread {
    /// Any node may read any chunk.
    Any,
    /// One node must read all chunks of a bucket, since the fragment computes complete groups.
    Buckets,
    /// One node must read all chunks.
    OneNode,
}

impl Spread {
    fn allows(self, fragments: &[Fragment]) -> bool {
        match self {
            Self::Any => true,
            Self::Buckets => fragments.len() <= 1 || buckets_apart(fragments),
            Self::OneNode => fragments.len() <= 1,
        }
    }
}

/// Runs a fragment on data nodes.
#[derive(Clone, Debug)]
pub struct RemoteFragmentExec {
    inner: Arc<dyn ExecutionPlan>,
    /// The encoded [template](super::template) of `inner`, shared by all copies of a cached plan; `None` in other plans.
    template: Option<Arc<OnceLock<Bytes>>>,
    fragments: Vec<Fragment>,
    /// Chunks of reference tables that each node reads beside its own.
    references: Vec<ScanChunk>,
    names: BTreeMap<NodeId, String>,
    excluded: usize,
    pushdown: bool,
    summaries: bool,
    spread: Spread,
    /// Nodes that failed and are not tried again.
    failed: BTreeSet<NodeId>,
    /// True if it was started because another node is late. It then starts no second attempt for lateness itself.
    rival: bool,
    /// True if it is a scan that travels in the frozen form.
    pub(crate) is_frozen: bool,
    /// For the source of an exchange.
    pub(crate) open_answers: Option<OpenAnswers>,
    pub(crate) waiting: Arc<WaitingPartitions>,
    reports: Reports,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl RemoteFragmentExec {
    /// Creates the smallest fragment, which is the scan alone.
    pub fn scan(scan: &ChunkScanExec) -> Self {
        let ScanPlan { fragments, names, excluded, pushdown, summaries, .. } = scan.plan().clone();
        // A data node uses all its cores, so operators above must expect several partitions.
        let inner: Arc<dyn ExecutionPlan> = Arc::new(scan.with_partitions(2));
        let properties = properties_of(&inner, fragments.len());
        Self {
            inner,
            template: None,
            fragments,
            references: Vec::new(),
            names,
            excluded,
            pushdown,
            summaries,
            spread: Spread::Any,
            failed: BTreeSet::new(),
            rival: false,
            is_frozen: false,
            open_answers: None,
            waiting: Arc::default(),
            reports: Reports::default(),
            properties,
            metrics: ExecutionPlanMetricsSet::new(),
        }
    }

    /// Returns the same chunks with a larger fragment.
    pub fn with_inner(&self, inner: Arc<dyn ExecutionPlan>, spread: Spread) -> Self {
        let properties = properties_of(&inner, self.fragments.len());
        let spread = self.spread.max(spread);
        Self { inner, template: None, waiting: Arc::default(), spread, properties, ..self.clone() }
    }

    /// Returns a fragment without chunks, which reads one share of its exchanges for each entry of `nodes`.
    pub fn over_shares(&self, inner: Arc<dyn ExecutionPlan>, nodes: &[NodeId]) -> Self {
        let fragments =
            nodes.iter().map(|node| Fragment { node: *node, chunks: Vec::new() }).collect();
        self.on_nodes(fragments).with_inner(inner, Spread::Any)
    }

    /// Returns a new fragment with the settings of this one.
    fn on_nodes(&self, fragments: Vec<Fragment>) -> Self {
        Self {
            fragments,
            references: Vec::new(),
            excluded: 0,
            spread: Spread::Any,
            failed: BTreeSet::new(),
            reports: Reports::default(),
            metrics: ExecutionPlanMetricsSet::new(),
            ..self.clone()
        }
    }

    /// Returns the fragment with a [`ShareWriterExec`] on top. Its receipts do not count as rows.
    pub(crate) fn as_source(
        &self,
        writer: Arc<dyn ExecutionPlan>,
        answers: &OpenAnswers,
    ) -> Arc<dyn ExecutionPlan> {
        Arc::new(Self {
            open_answers: Some(answers.clone()),
            metrics: ExecutionPlanMetricsSet::new(),
            ..self.with_inner(writer, Spread::Any)
        })
    }

    /// Returns true if another node could read each chunk.
    pub fn is_replicated(&self) -> bool {
        chunks_read(&self.fragments).all(|chunk| chunk.replicas.len() > 1)
    }

    /// Returns false for a fragment that reads the shares of an exchange.
    pub fn has_chunks(&self) -> bool {
        chunks_read(&self.fragments).next().is_some()
    }

    /// Returns the same fragment over other rows; see [`ChunkScanExec::with_rows`].
    pub fn with_rows(&self, rows: &ScanRows) -> Result<Self> {
        Ok(Self {
            inner: self.map_scans(|scan| scan.with_rows(rows))?,
            template: Some(self.template.clone().unwrap_or_default()),
            fragments: rows.plan.fragments.clone(),
            names: rows.plan.names.clone(),
            excluded: rows.plan.excluded,
            reports: Reports::default(),
            metrics: ExecutionPlanMetricsSet::new(),
            ..self.clone()
        })
    }

    /// Returns true if the fragment reads only reference tables.
    pub fn is_reference(&self) -> bool {
        self.has_chunks() && chunks_read(&self.fragments).all(|chunk| chunk.time.is_none())
    }

    /// Returns true if the fragment gives the same rows on every replica.
    pub fn is_repeatable(&self) -> bool {
        is_repeatable(&self.inner)
    }

    /// Like `with_reference`, for all tables of a fragment that reads only reference tables.
    pub fn with_references_of(&self, other: &Self) -> Option<Self> {
        chunks_read(&other.fragments)
            .chain(&other.references)
            .try_fold(self.clone(), |both, chunk| both.with_reference(chunk))
    }

    /// Returns true if each node reads all chunks of a fragment of reference tables.
    pub fn reads_chunks_of(&self, other: &Self) -> bool {
        let own = || self.references.iter().chain(chunks_read(&self.fragments));
        chunks_read(&other.fragments)
            .chain(&other.references)
            .all(|chunk| own().any(|own| own.id == chunk.id))
    }

    /// Returns a fragment whose nodes also read a reference table; `None` if one of them has no replica of it in sync.
    fn with_reference(&self, reference: &ScanChunk) -> Option<Self> {
        let mut both = self.has_chunks().then(|| self.clone())?;
        both.references.push(reference.clone());
        for chunk in both.fragments.iter_mut().flat_map(|fragment| &mut fragment.chunks) {
            // Only a node with both can take over.
            chunk.replicas.retain(|node| reference.replicas.contains(node));
        }
        self.fragments
            .iter()
            .all(|fragment| reference.replicas.contains(&fragment.node))
            .then_some(both)
    }

    /// Returns a fragment that also reads the chunks of another one, equal buckets on the same node; `None` if they do not
    /// lie so.
    pub fn with_buckets_of(&self, other: &Self) -> Option<Self> {
        (self.has_chunks() && other.has_chunks()).then_some(())?;
        let all = || self.fragments.iter().chain(&other.fragments);
        let chunks: Vec<ScanChunk> = all().flat_map(|fragment| fragment.chunks.clone()).collect();
        // Nodes that neither side has chosen may have failed.
        let unused = self.names.keys().filter(|node| all().all(|fragment| fragment.node != **node));
        let fragments = route(&chunks, &unused.copied().collect()).ok()?;
        let spread = self.spread.max(other.spread).max(Spread::Buckets);
        let excluded = self.excluded + other.excluded;
        let both = spread.allows(&fragments).then(|| Self {
            fragments,
            spread,
            excluded,
            references: Vec::new(),
            ..self.clone()
        })?;
        self.references
            .iter()
            .chain(&other.references)
            .try_fold(both, |both, reference| both.with_reference(reference))
    }

    /// Returns all chunks that the node of a fragment reads.
    pub(super) fn with_references(&self, fragment: &Fragment) -> Fragment {
        Fragment { node: fragment.node, chunks: [&fragment.chunks[..], &self.references].concat() }
    }

    /// Returns true if each chunk may be requested separately.
    pub(super) fn is_divisible(&self) -> bool {
        self.spread == Spread::Any
            || (self.scans().len() == 1 && self.operators::<ReceivedRowsExec>().is_empty())
    }

    /// Returns the scans of the fragment's plan.
    pub fn scans(&self) -> Vec<&ChunkScanExec> {
        self.operators()
    }

    /// Returns the places at which the fragment reads others.
    pub fn exchanges(&self) -> Vec<&ExchangeExec> {
        self.operators()
    }

    fn operators<T: ExecutionPlan>(&self) -> Vec<&T> {
        let mut found = Vec::new();
        let mut open = vec![&self.inner];
        while let Some(node) = open.pop() {
            found.extend(node.downcast_ref::<T>());
            open.extend(node.children());
        }
        found
    }

    /// Returns the plan as a data node gets it, but without the rows of other fragments.
    pub fn without_sources(&self) -> Result<Arc<dyn ExecutionPlan>> {
        let inputs = self
            .exchanges()
            .into_iter()
            .map(|own| Ok((own, ReceivedRowsExec::of_shares(&own.schema(), Vec::new())?)));
        Ok(self.with_received(&inputs.collect::<Result<Vec<_>>>()?)?.inner)
    }

    /// Returns the fragment's plan with other scans.
    fn map_scans(
        &self,
        change: impl Fn(&ChunkScanExec) -> ChunkScanExec,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let plan = Arc::clone(&self.inner).transform_up(|node| {
            Ok(match node.downcast_ref::<ChunkScanExec>() {
                Some(scan) => Transformed::yes(Arc::new(change(scan)) as _),
                None => Transformed::no(node),
            })
        });
        Ok(plan?.data)
    }

    /// Encodes the plan with the chunks of one node.
    pub(super) fn encode(&self, fragment: &Fragment) -> Result<EncodedFragment> {
        let chunks = self.with_references(fragment).chunks;
        if let Some(scan) = self.inner.downcast_ref::<ChunkScanExec>().filter(|_| self.is_frozen) {
            let plan = FrozenScan::of(scan.spec_for_node(&chunks)).encode()?.into();
            return Ok(EncodedFragment { version: FROZEN_VERSION, plan, scan_rows: Bytes::new() });
        }
        let encode = |plan| physical_plan_to_bytes_with_extension_codec(plan, &FragmentCodec);
        let (Some(template), [scan]) = (&self.template, &self.scans()[..]) else {
            let mut plan = self.map_scans(|scan| scan.with_similar(scan.spec_for_node(&chunks)))?;
            if let Some(mut writer) = plan.downcast_ref::<ShareWriterExec>().cloned() {
                writer.layout.node = fragment.node;
                plan = Arc::new(writer);
            }
            return Ok(EncodedFragment {
                version: PLAN_VERSION,
                plan: encode(plan)?,
                scan_rows: Bytes::new(),
            });
        };
        let plan = match template.get() {
            Some(plan) => plan,
            None => {
                let plan =
                    encode(self.map_scans(|scan| scan.with_similar(without_rows(scan.spec())))?)?;
                template.get_or_init(|| plan)
            }
        };
        let scan_rows = TemplateRows::encode(scan.spec_for_node(&chunks))?;
        Ok(EncodedFragment { version: PLAN_VERSION, plan: plan.clone(), scan_rows })
    }

    /// Returns true if further operators may be pushed into the fragment.
    pub fn grows(&self) -> bool {
        self.pushdown
    }

    /// Returns true if the scan may answer from zone maps and skip rows that operators above do not need.
    pub fn summaries(&self) -> bool {
        self.summaries
    }

    /// Returns the fragment's plan.
    pub fn inner(&self) -> &Arc<dyn ExecutionPlan> {
        &self.inner
    }

    /// Returns the chunks that each node reads.
    pub fn fragments(&self) -> &[Fragment] {
        &self.fragments
    }

    /// Returns the number of chunks that the filters excluded.
    pub fn excluded(&self) -> usize {
        self.excluded
    }

    /// Returns the name of a data node.
    pub fn node_name(&self, node: NodeId) -> &str {
        self.names.get(&node).map_or("?", String::as_str)
    }

    /// Returns the metrics of this partition's node, if it has run.
    pub fn report(&self, partition: usize) -> Option<NodeReport> {
        self.reports.of(partition)
    }

    /// Returns the store for the nodes' metrics.
    pub(super) fn reports(&self) -> &Reports {
        &self.reports
    }

    /// Returns the metrics of this operator.
    pub(super) fn metric_set(&self) -> &ExecutionPlanMetricsSet {
        &self.metrics
    }

    /// Returns true if it was started because another node is late.
    pub(super) fn rival(&self) -> bool {
        self.rival
    }

    /// Returns true if other replicas hold the chunks of a fragment, but only another plan can read them there.
    pub(super) fn is_fragile(&self, fragment: &Fragment, statement: &StatementContext) -> bool {
        (self.spread != Spread::Any || !self.references.is_empty())
            && self.has_other_replicas(fragment, statement)
            && self.reroute(fragment).is_none()
    }

    /// Asks for a plan without the node of a fragment, if that can help. Returns true if there will be one.
    pub(super) fn request_new_plan(
        &self,
        fragment: &Fragment,
        statement: &StatementContext,
    ) -> bool {
        self.has_other_replicas(fragment, statement)
            && statement.attempt.request_plan_without(fragment.node)
    }

    /// Returns true if each chunk of a fragment has another replica that has not failed.
    fn has_other_replicas(&self, fragment: &Fragment, statement: &StatementContext) -> bool {
        let except = &self.failed_with(fragment.node) | statement.attempt.avoided_nodes();
        fragment.chunks.iter().all(|chunk| {
            // The fragment lists only the replicas beside its reference tables, and the catalog no dropped chunks.
            let known = statement.snapshot.image.catalog.chunk(chunk.id);
            let in_sync = known.into_iter().flat_map(|chunk| &chunk.in_sync).map(|rid| &rid.node);
            in_sync.chain(&chunk.replicas).any(|node| !except.contains(node))
        })
    }

    fn failed_with(&self, node: NodeId) -> BTreeSet<NodeId> {
        self.failed.iter().copied().chain([node]).collect()
    }

    /// Assigns the chunks of a fragment to other replicas; `None` if that would change the result.
    fn reroute(&self, fragment: &Fragment) -> Option<Vec<Fragment>> {
        let fragments = route(&fragment.chunks, &self.failed_with(fragment.node)).ok()?;
        self.spread.allows(&fragments).then_some(fragments)
    }

    /// Returns the same fragment on other replicas of its chunks, merged into one partition. If the node is only
    /// late, it stays available in case one of these replicas fails.
    pub(super) fn elsewhere(
        &self,
        fragment: &Fragment,
        why: Slow,
    ) -> Option<Arc<dyn ExecutionPlan>> {
        let fragments = self.reroute(fragment)?;
        let properties = properties_of(&self.inner, fragments.len());
        let late = why == Slow::Late;
        let rerouted = Self {
            fragments,
            failed: if late { self.failed.clone() } else { self.failed_with(fragment.node) },
            rival: self.rival || late,
            reports: Reports::default(),
            properties,
            metrics: ExecutionPlanMetricsSet::new(),
            ..self.clone()
        };
        let ordering = rerouted.properties.output_ordering().cloned();
        let rerouted: Arc<dyn ExecutionPlan> = Arc::new(rerouted);
        Some(match ordering {
            Some(ordering) => Arc::new(SortPreservingMergeExec::new(ordering, rerouted)),
            None => Arc::new(CoalescePartitionsExec::new(rerouted)),
        })
    }
}

/// Derives the plan properties. The order within a node's rows is that of the fragment, if the fragment has one
/// partition.
fn properties_of(inner: &Arc<dyn ExecutionPlan>, nodes: usize) -> Arc<PlanProperties> {
    let mut equivalences = inner.equivalence_properties().clone();
    // A column may be constant on each node, but with different values.
    equivalences.clear_per_partition_constants();
    if inner.output_partitioning().partition_count() > 1 {
        equivalences.clear_orderings();
    }
    let properties = PlanProperties::new(
        equivalences,
        Partitioning::UnknownPartitioning(nodes.max(1)),
        EmissionType::Incremental,
        Boundedness::Bounded,
    );
    Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative))
}

impl DisplayAs for RemoteFragmentExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let read = chunks_read(&self.fragments).count();
        let nodes: Vec<&str> =
            self.fragments.iter().map(|fragment| self.node_name(fragment.node)).collect();
        write!(f, "RemoteFragmentExec: nodes=[{}], ", nodes.join(", "))?;
        write!(f, "chunks read={read} excluded={}", self.excluded)
    }
}

impl ExecutionPlan for RemoteFragmentExec {
    fn name(&self) -> &'static str {
        "RemoteFragmentExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    /// No children: the fragment does not run here.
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
        match self.exchanges().is_empty() {
            true => Arc::new(self.clone()).run(partition, context),
            false => Ok(self.clone().run_with_sources(partition, context)),
        }
    }

    fn reset_state(self: Arc<Self>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self { waiting: Arc::default(), ..Arc::unwrap_or_clone(self) }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn statistics_from_inputs(
        &self,
        _input_stats: &[Arc<Statistics>],
        _args: &StatisticsArgs,
    ) -> Result<Arc<Statistics>, DataFusionError> {
        Ok(Arc::new(Statistics::new_unknown(&self.schema())))
    }
}
