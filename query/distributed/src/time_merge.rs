//! Merge for `ORDER BY time LIMIT n` that asks the data nodes with the first chunks in this order, and the others only if they
//! may have better rows.
//!
//! After rebalancing or adding nodes, the history of a series lies on many nodes, but its newest chunk on one.

use std::{fmt, sync::Arc};

use arrow::array::RecordBatch;
use datafusion::{
    common::{ScalarValue, internal_datafusion_err, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext, memory_pool::MemoryConsumer},
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
        execution_plan::ChildrenPropertiesMode,
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet},
        sorts::{
            sort_preserving_merge::SortPreservingMergeExec, streaming_merge::StreamingMergeBuilder,
        },
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{TryStreamExt as _, future::try_join_all, stream};
use hypertide_proto::{predicate::Value, time::TimeRange};

use super::{RemoteFragmentExec, route::Fragment, scalar::value_of};

/// Operator that replaces a merge with a limit. Its input is a [`RemoteFragmentExec`], and the first sort key is the time column
/// of its chunks, in the unit of their slices.
#[derive(Clone, Debug)]
pub struct TimeMergeExec(pub SortPreservingMergeExec);

impl TimeMergeExec {
    fn descends(&self) -> bool {
        self.0.expr().first().options.descending
    }

    /// Returns the position of a time in the order: the less, the earlier its row comes.
    fn rank(&self, time: i128) -> i128 {
        if self.descends() { -time } else { time }
    }

    /// Returns the ranks of the first and the last time of a slice.
    fn ranks(&self, slice: TimeRange) -> (i128, i128) {
        // The last slice includes its end.
        let last = if slice.end() == i64::MAX { i64::MAX } else { slice.end() - 1 };
        let (one, other) = (self.rank(slice.start().into()), self.rank(last.into()));
        (one.min(other), one.max(other))
    }

    /// Returns the ranks of a node's first chunk; those of all times if a chunk has no slice.
    fn first_chunk(&self, fragment: &Fragment) -> (i128, i128) {
        let ranks = fragment.chunks.iter().map(|chunk| chunk.time.map(|slice| self.ranks(slice)));
        ranks.min().flatten().unwrap_or((i128::MIN, i128::MAX))
    }

    async fn run(self, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.0.input().downcast_ref::<RemoteFragmentExec>();
        let input =
            input.ok_or_else(|| internal_datafusion_err!("TimeMergeExec merges a fragment"))?;
        let firsts: Vec<_> = input.fragments().iter().map(|node| self.first_chunk(node)).collect();
        let Some(&(_, end)) = firsts.iter().min() else { return Ok(self.stream_of(Vec::new())) };
        let (leading, others): (Vec<_>, Vec<_>) = firsts
            .iter()
            .map(|(start, _)| *start)
            .enumerate()
            .partition(|(_, start)| *start <= end);
        let best = self.merge(self.ask(&leading, &context).await?, &context).await?;
        let worst = self.rank_at_limit(&best)?;
        let needed =
            others.into_iter().filter(|(_, start)| worst.is_none_or(|worst| *start <= worst));
        let mut answers = self.ask(&needed.collect::<Vec<_>>(), &context).await?;
        answers.push(best);
        Ok(self.stream_of(self.merge(answers, &context).await?))
    }

    /// Returns the rows of the nodes with these partitions, which all work at the same time.
    async fn ask(
        &self,
        nodes: &[(usize, i128)],
        context: &Arc<TaskContext>,
    ) -> Result<Vec<Vec<RecordBatch>>> {
        let streams = nodes
            .iter()
            .map(|(partition, _)| self.0.input().execute(*partition, Arc::clone(context)));
        let streams: Vec<_> = streams.collect::<Result<_>>()?;
        try_join_all(streams.into_iter().map(|rows| rows.try_collect())).await
    }

    /// Merges sorted answers up to the limit. An answer exceeds it if several replicas took over from a failed node.
    async fn merge(
        &self,
        answers: Vec<Vec<RecordBatch>>,
        context: &TaskContext,
    ) -> Result<Vec<RecordBatch>> {
        let rows: usize = answers.iter().flatten().map(RecordBatch::num_rows).sum();
        if answers.len() <= 1 && self.0.fetch().is_none_or(|limit| rows <= limit) {
            return Ok(answers.concat());
        }
        let merged = StreamingMergeBuilder::new()
            .with_streams(answers.into_iter().map(|rows| self.stream_of(rows)).collect())
            .with_schema(self.schema())
            .with_expressions(self.0.expr())
            .with_metrics(BaselineMetrics::new(&ExecutionPlanMetricsSet::new(), 0))
            .with_batch_size(context.session_config().batch_size())
            .with_fetch(self.0.fetch())
            .with_reservation(MemoryConsumer::new(self.name()).register(context.memory_pool()))
            .build()?;
        merged.try_collect().await
    }

    /// Returns the rank of the last row; `None` if there are fewer rows than the limit.
    fn rank_at_limit(&self, rows: &[RecordBatch]) -> Result<Option<i128>> {
        let is_full = Some(rows.iter().map(RecordBatch::num_rows).sum()) == self.0.fetch();
        let Some(last) = rows.iter().rfind(|batch| batch.num_rows() > 0).filter(|_| is_full) else {
            return Ok(None);
        };
        let times = self.0.expr().first().expr.evaluate(last)?.into_array(last.num_rows())?;
        Ok(match value_of(&ScalarValue::try_from_array(&times, last.num_rows() - 1)?) {
            Some(Value::Int(time)) => Some(self.rank(time)),
            _ => None,
        })
    }

    fn stream_of(&self, rows: Vec<RecordBatch>) -> SendableRecordBatchStream {
        Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            stream::iter(rows.into_iter().map(Ok)),
        ))
    }
}

impl DisplayAs for TimeMergeExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TimeMergeExec: [{}]", self.0.expr())?;
        self.0.fetch().map_or(Ok(()), |fetch| write!(f, ", fetch={fetch}"))
    }
}

impl ExecutionPlan for TimeMergeExec {
    fn name(&self) -> &'static str {
        "TimeMergeExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.0.children()
    }

    fn fetch(&self) -> Option<usize> {
        self.0.fetch()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.0.apply_expressions(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let replaced = Arc::new(self.0.clone()).replace_children(children, options)?;
        let merge = replaced.downcast_ref::<SortPreservingMergeExec>();
        Ok(match merge.filter(|merge| merge.input().is::<RemoteFragmentExec>()) {
            Some(merge) => Arc::new(Self(merge.clone())),
            None => replaced,
        })
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(
            children,
            ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute),
        )
    }

    fn execute(
        &self,
        _partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let rows = stream::once(self.clone().run(context)).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
