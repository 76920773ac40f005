//! The operators that a data node runs for others.
//!
//! datafusion-proto also encodes scans and sinks of files. A data node would run them with its own rights, for anybody
//! who reaches its port. So it refuses every operator that push-down never sends.

use datafusion::physical_plan::{
    ExecutionPlan,
    aggregates::AggregateExec,
    coalesce_partitions::CoalescePartitionsExec,
    filter::FilterExec,
    joins::HashJoinExec,
    limit::{GlobalLimitExec, LocalLimitExec},
    projection::ProjectionExec,
    sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
    windows::{BoundedWindowAggExec, WindowAggExec},
};
use hypertide_proto::error::{Code, RpcError};

use super::{AnswerExec, AsofJoinExec, ChunkScanExec, ShareWriterExec, exchange::ReceivedRowsExec};

/// Refuses a received plan if it has an operator that push-down never sends.
pub fn check_operators(plan: &dyn ExecutionPlan) -> Result<(), RpcError> {
    if !is_sent(plan) {
        let message = format_args!("{} does not run on data nodes", plan.name());
        return Err(RpcError::new(Code::Invalid, message));
    }
    plan.children().into_iter().try_for_each(|child| check_operators(child.as_ref()))
}

fn is_sent(node: &dyn ExecutionPlan) -> bool {
    node.is::<ChunkScanExec>()
        || node.is::<ReceivedRowsExec>()
        || node.is::<ShareWriterExec>()
        || node.is::<AnswerExec>()
        || node.is::<FilterExec>()
        || node.is::<ProjectionExec>()
        || node.is::<AggregateExec>()
        || node.is::<AsofJoinExec>()
        || node.is::<HashJoinExec>()
        || node.is::<BoundedWindowAggExec>()
        || node.is::<WindowAggExec>()
        || node.is::<SortExec>()
        || node.is::<SortPreservingMergeExec>()
        || node.is::<CoalescePartitionsExec>()
        || node.is::<GlobalLimitExec>()
        || node.is::<LocalLimitExec>()
}
