//! Bucket threshold: ends the scan below `GROUP BY bucket ORDER BY bucket LIMIT k` once k groups are known.
//!
//! [`BucketWatchExec`] notes the best k groups among the rows that enter the aggregate. A bucket that is worse than all of
//! them cannot reach the result, so the scan skips its times. The aggregate may still return such groups, with only a part of
//! their rows; the limit drops them.

use std::{
    collections::BTreeSet,
    fmt,
    iter::zip,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::{
    array::{AsArray as _, RecordBatch, UInt64Array},
    compute::{cast, partition, take_arrays},
    datatypes::{DataType, Int64Type},
};
use datafusion::{
    common::{
        hash_utils::{RandomState, create_hashes},
        tree_node::TreeNodeRecursion,
    },
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{PhysicalExprRef, expressions::Column},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, filter::FilterExec,
        projection::ProjectionExec, stream::RecordBatchStreamAdapter,
    },
};
use futures::StreamExt as _;
use hypertide_proto::predicate::{Term, Test, Value};
use serde::{Deserialize, Serialize};

use super::ChunkScanExec;
use crate::{find_aggregate, run_aggregate::evaluate};

/// Greatest number of batches that pass unseen after others brought no better group. Any sample of the rows gives a valid
/// threshold, and a query whose limit exceeds its groups should not compute all keys twice.
const UNSEEN_BATCHES_MAX: usize = 32;

type Plan = Arc<dyn ExecutionPlan>;

/// The needed groups of the aggregate above a scan: the first ones in the order of a key that rounds the time column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopBuckets {
    /// Position of the bucket among the keys of the aggregate.
    pub key: usize,
    /// True if the newest buckets come first.
    pub descending: bool,
    /// Number of groups needed, beside others of the same buckets.
    pub groups: usize,
    /// Greatest distance by which a time follows its bucket in this order, in units of the column.
    pub reach: i64,
}

/// The best groups so far, shared by all partitions.
#[derive(Debug)]
pub(super) struct BucketThreshold {
    top: TopBuckets,
    /// The bucket, followed by the other keys that are cheap to compare.
    keys: Vec<PhysicalExprRef>,
    /// Rank of the bucket and hash of the keys. Groups that collide count as one, which only delays the threshold.
    best: Mutex<BTreeSet<(i64, u64)>>,
}

impl BucketThreshold {
    /// Creates the threshold of an aggregate whose scan has [`TopBuckets`]; `None` for other operators.
    pub(super) fn of(node: &dyn ExecutionPlan) -> Option<Self> {
        let aggregate = find_aggregate(node)?;
        let mut below = aggregate.input();
        while below.is::<ProjectionExec>() || below.is::<FilterExec>() {
            below = below.children().pop()?;
        }
        let top = below.downcast_ref::<ChunkScanExec>()?.spec().buckets?;
        let mut keys = aggregate.group_expr().input_exprs();
        let bucket = Arc::clone(keys.get(top.key)?);
        let schema = aggregate.input().schema();
        let is_plain = |own: DataType| own.is_integer() || own.is_string();
        keys.retain(|key| key.is::<Column>() && key.data_type(&schema).is_ok_and(is_plain));
        keys.insert(0, bucket);
        Some(Self { top, keys, best: Mutex::default() })
    }

    /// Returns the condition on the time column that rows of needed groups pass; `None` until there are enough groups.
    pub(super) fn term(&self, time: &str) -> Option<Term> {
        let best = self.lock();
        let (rank, _) = best.last().filter(|_| best.len() == self.top.groups)?;
        let bucket = i128::from(self.rank(*rank));
        let test = match self.top.descending {
            true => Test::GtEq(Value::Int(bucket - i128::from(self.top.reach))),
            false => Test::LtEq(Value::Int(bucket + i128::from(self.top.reach))),
        };
        Some(Term { column: time.to_owned(), test })
    }

    /// Notes the groups of a batch. Returns true if one of them is new among the best.
    fn note_groups(&self, batch: &RecordBatch) -> Result<bool> {
        let keys = evaluate(&self.keys, batch)?;
        let starts = partition(&keys)?.ranges().into_iter().map(|run| run.start as u64);
        let keys = take_arrays(&keys, &UInt64Array::from_iter_values(starts), None)?;
        let buckets = cast(keys.first().expect("the bucket is a key"), &DataType::Int64)?;
        let mut hashes = vec![0; buckets.len()];
        create_hashes(&keys, &RandomState::default(), &mut hashes)?;
        let groups = zip(buckets.as_primitive::<Int64Type>(), hashes);
        let mut groups: Vec<_> =
            groups.filter_map(|(bucket, hash)| Some((self.rank(bucket?), hash))).collect();
        // Times mostly ascend. If the best come first, few enter the set.
        if self.top.descending {
            groups.reverse();
        }
        let mut best = self.lock();
        let mut has_changed = false;
        for group in groups {
            if best.len() < self.top.groups {
                has_changed |= best.insert(group);
            } else if best.last().is_some_and(|worst| group.0 < worst.0) && best.insert(group) {
                best.pop_last();
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Converts a bucket to a number that is lower for better buckets, or back.
    const fn rank(&self, bucket: i64) -> i64 {
        if self.top.descending { !bucket } else { bucket }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<(i64, u64)>> {
        self.best.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Operator that passes on the input of an aggregate, and notes its groups.
#[derive(Debug)]
pub(super) struct BucketWatchExec {
    pub(super) input: Plan,
    pub(super) threshold: Arc<BucketThreshold>,
}

impl DisplayAs for BucketWatchExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for BucketWatchExec {
    fn name(&self) -> &'static str {
        "BucketWatchExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    crate::rebuild_with_inputs!(|own, [input]| Arc::new(Self {
        input,
        threshold: Arc::clone(&own.threshold)
    }));

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let threshold = Arc::clone(&self.threshold);
        let mut pause = 0;
        let mut unseen = 0;
        let rows = self.input.execute(partition, context)?.map(move |batch| {
            let batch = batch?;
            unseen += 1;
            if unseen > pause {
                let has_changed = threshold.note_groups(&batch)?;
                pause = if has_changed { 0 } else { UNSEEN_BATCHES_MAX.min(pause * 2 + 1) };
                unseen = 0;
            }
            Ok(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
