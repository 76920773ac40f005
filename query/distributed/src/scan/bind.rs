//! Prepares a received plan for execution: connects its scans to the chunk store and to the operators above them.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{
        ExecutionPlan, ReplaceChildrenOptions, execution_plan::ChildrenPropertiesMode,
        filter::FilterExec, sorts::sort::SortExec,
    },
};
use hypertide_proto::ids::{ChunkId, Csn};

use super::{
    bucket_threshold::{BucketThreshold, BucketWatchExec},
    dictionary_groups::TextIds,
    scan_reader::Bound,
    topk_threshold::TopkThreshold,
    zone_map_aggregate::Answers,
};
use crate::{AnswerExec, Binding, ChunkScanExec, ScanSpec, TextsExec};

/// Gives each scan of a plan the number of partitions that `partitions` returns for it.
pub fn partition_scans(
    plan: Arc<dyn ExecutionPlan>,
    partitions: impl Fn(&ScanSpec) -> usize,
) -> Result<Arc<dyn ExecutionPlan>> {
    let partitioned = plan.transform_up(|node| {
        Ok(match node.downcast_ref::<ChunkScanExec>() {
            Some(scan) => {
                Transformed::yes(Arc::new(scan.with_partitions(partitions(scan.spec()))) as _)
            }
            None => Transformed::no(node),
        })
    });
    Ok(partitioned?.data)
}

/// Binds the scans of a plan to the store, and returns the chunks they read, each with its last commit.
pub fn bind(
    plan: &Arc<dyn ExecutionPlan>,
    binding: &Binding,
) -> Result<(Arc<dyn ExecutionPlan>, BTreeMap<ChunkId, Csn>)> {
    let mut binder = Binder { binding, chunks: BTreeMap::new() };
    let bound = binder.bind(plan, Above::default())?;
    Ok((bound, binder.chunks))
}

/// State that operators above a scan share with it. The access node has decided whether the scan uses it.
#[derive(Clone, Debug, Default)]
pub(super) struct Above {
    /// Threshold of a sort with a limit.
    pub(super) threshold: Option<TopkThreshold>,
    /// Threshold of an aggregate of which only some time buckets are needed.
    pub(super) buckets: Option<Arc<BucketThreshold>>,
    /// Destination for answers from zone maps.
    pub(super) answers: Option<Arc<Answers>>,
    /// Condition of a filter right above the scan.
    pub(super) filter: Option<PhysicalExprRef>,
    /// Numbering of texts, for grouping by number.
    pub(super) ids: Option<Arc<TextIds>>,
}

struct Binder<'a> {
    binding: &'a Binding,
    chunks: BTreeMap<ChunkId, Csn>,
}

impl Binder<'_> {
    fn bind(
        &mut self,
        node: &Arc<dyn ExecutionPlan>,
        mut above: Above,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if let Some(scan) = node.downcast_ref::<ChunkScanExec>() {
            self.chunks.extend(scan.spec().chunks.iter().map(|chunk| (chunk.id, chunk.last)));
            let bound = Bound::new(self.binding.clone(), above);
            return Ok(Arc::new(scan.bind(bound)));
        }
        above.filter = node.downcast_ref::<FilterExec>().map(|own| Arc::clone(own.predicate()));
        if let Some(sort) = node.downcast_ref::<SortExec>() {
            // A sort without a limit needs every row, so it replaces an outer threshold by `None`.
            above.threshold = TopkThreshold::of(sort);
        }
        if let Some(answer) = node.downcast_ref::<AnswerExec>() {
            above.answers = Some(Arc::clone(answer.answers()));
        }
        if let Some(texts) = node.downcast_ref::<TextsExec>() {
            above.ids = Some(Arc::clone(texts.ids()));
        }
        let buckets = BucketThreshold::of(node.as_ref()).map(Arc::new);
        above.buckets = buckets.clone().or(above.buckets);
        let children = node.children();
        let above = if children.len() == 1 {
            above
        } else {
            Above { threshold: above.threshold, ..Above::default() }
        };
        let children = children.into_iter().map(|child| {
            let input = self.bind(child, above.clone())?;
            Ok(match buckets.clone() {
                Some(threshold) => Arc::new(BucketWatchExec { input, threshold }) as _,
                None => input,
            })
        });
        let children = children.collect::<Result<Vec<_>>>()?;
        if children.is_empty() {
            return Ok(Arc::clone(node));
        }
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep);
        Arc::clone(node).replace_children(children, options)
    }
}
