//! Queries over many data nodes: the snapshot that they read, Hypertide's physical operators, their wire format, and
//! the calls to data nodes.
//!
//! ```text
//! access node                                            data node
//! RemoteFragmentExec -> fragment_stream -> request  ==>  operators of DataFusion
//!    one fragment a node    |  ^                            ChunkScanExec (scan)
//!                           v  |
//!                        failover: another replica continues after a failed node
//! ```

mod allowed_operators;
mod codec;
mod explain;
mod failover;
mod fragment_stream;
mod own_rows;
mod plan_recorder;
mod remote_fragment;
mod request;
pub(crate) mod route;
mod run_aggregate;
pub(crate) mod scalar;
mod scan;
pub(crate) mod snapshot;
mod snapshot_lease;
mod statement_context;
mod table_uses;
pub(crate) mod template;
mod time_merge;
mod yield_exec;

pub(crate) use allowed_operators::check_operators;
pub(crate) use codec::{FragmentCodec, PLAN_VERSION};
pub(crate) use explain::{explain_lines, plan_lines};
pub(crate) use failover::{
    LatencyTracker, PlanAttempt, Suspects, fresh_snapshot_may_do, resume::TOO_LONG_TO_RESUME,
    rpc_error,
};
pub use own_rows::OwnRows;
pub(crate) use plan_recorder::{ExplainedPart, PlanRecorder};
pub(crate) use remote_fragment::{RemoteFragmentExec, Spread};
pub(crate) use run_aggregate::RunAggregateExec;
pub(crate) use scan::{
    AnswerExec, Binding, CHUNK_COLUMN, ChunkScanExec, JoinKeysExec, KeyFilter, ScanOrder, ScanPlan,
    ScanRows, ScanSpec, ScanTotals, ScannedChunk, State, TextCondition, TextsExec, TopBuckets,
    bind, count_rows, fixes_value, partition_scans, scanned_field,
};
pub use snapshot::Snapshot;
pub(crate) use snapshot_lease::{SnapshotLease, SnapshotLeases};
pub(crate) use statement_context::StatementContext;
pub(crate) use table_uses::TableUses;
pub(crate) use time_merge::TimeMergeExec;
pub(crate) use yield_exec::YieldExec;
