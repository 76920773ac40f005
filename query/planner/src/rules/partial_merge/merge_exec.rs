//! The operator that merges stored partials. Its partitions take the time slices of the scan in turn.

use std::{fmt, sync::Arc};

use datafusion::{
    common::{internal_err, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties as _, Partitioning,
        PlanProperties, ReplaceChildrenOptions,
        execution_plan::{Boundedness, EmissionType},
        metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_distributed::ScannedChunk;
use hypertide_proto::time::TimeRange;

use super::{
    Plan, scan_below,
    slice_merge::{SliceMerge, SliceRows},
};

/// Operator with the input of a partial aggregate and the output of the final one.
#[derive(Debug)]
pub(super) struct PartialMergeExec {
    merge: Arc<SliceMerge>,
    /// A scan below filters and projections.
    input: Plan,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl PartialMergeExec {
    pub(super) fn new(merge: Arc<SliceMerge>, input: Plan) -> Self {
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(&merge.schema)),
            Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        Self { merge, input, properties, metrics: ExecutionPlanMetricsSet::new() }
    }

    fn with_inputs(&self, inputs: &[Plan]) -> Result<Plan> {
        let [input] = inputs else { return internal_err!("a merge of partials has one input") };
        Ok(Arc::new(Self::new(Arc::clone(&self.merge), Arc::clone(input))))
    }
}

impl DisplayAs for PartialMergeExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> =
            self.merge.schema.fields().iter().map(|field| field.name().as_str()).collect();
        write!(f, "{}: columns=[{}]", self.name(), names.join(", "))
    }
}

impl ExecutionPlan for PartialMergeExec {
    fn name(&self) -> &'static str {
        "PartialMergeExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.merge.aggregate.apply_expressions(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        inputs: Vec<Plan>,
        _: ReplaceChildrenOptions,
    ) -> Result<Plan> {
        self.with_inputs(&inputs)
    }

    fn with_new_children(self: Arc<Self>, inputs: Vec<Plan>) -> Result<Plan> {
        self.with_inputs(&inputs)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let Some(scan) = scan_below(&self.input, true) else {
            return internal_err!("a merge of partials has lost its scan");
        };
        let slices = time_slices(scan.spec().chunks.clone()).into_iter();
        let slices = slices.skip(partition).step_by(self.properties.partitioning.partition_count());
        let scan = scan.clone();
        let merge = Arc::clone(&self.merge);
        let input = Arc::clone(&self.input);
        let groups = stream::iter(slices).then(move |chunks| {
            let scan = scan.restricted_to(chunks);
            let context = Arc::clone(&context);
            Arc::clone(&merge).run(SliceRows {
                scan,
                input: Arc::clone(&input),
                partition,
                context,
            })
        });
        let rows = MetricBuilder::new(&self.metrics).output_rows(partition);
        let groups = groups.try_flatten().inspect_ok(move |batch| rows.add(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), groups)))
    }
}

/// Splits chunks into sets that have no time in common. Slices of different widths may overlap.
fn time_slices(mut chunks: Vec<ScannedChunk>) -> Vec<Vec<ScannedChunk>> {
    let time = |chunk: &ScannedChunk| chunk.time.unwrap_or(TimeRange::ALL);
    chunks.sort_by_key(|chunk| time(chunk).start());
    let mut slices: Vec<Vec<ScannedChunk>> = Vec::new();
    let mut end = i64::MIN;
    for chunk in chunks {
        let range = time(&chunk);
        match slices.last_mut().filter(|_| range.start() < end) {
            Some(slice) => slice.push(chunk),
            None => slices.push(vec![chunk]),
        }
        end = end.max(range.end());
    }
    slices
}

#[cfg(test)]
mod tests {
    use hypertide_proto::ids::{ChunkId, Csn};

    use super::*;

    #[test]
    fn overlapping_chunks_are_read_together() {
        let chunks =
            [(30, 40), (20, 30), (0, 25), (5, 10), (30, 40), (40, 50)].map(|(start, end)| {
                ScannedChunk {
                    id: ChunkId(1),
                    time: TimeRange::new(start, end),
                    last: Csn(0),
                    since: None,
                }
            });
        assert_eq!(time_slices(chunks.into()).iter().map(Vec::len).collect::<Vec<_>>(), [3, 2, 1]);
    }
}
