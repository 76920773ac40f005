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
//!
//! A [`lookup`] fetches a few rows of an ordinary table without these operators.

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

mod allowed_operators;
mod asof_join;
mod codec;
mod distinct_aggregate;
mod exchange;
mod explain;
mod failover;
mod fragment_stream;
pub mod lookup;
mod own_rows;
mod own_task;
mod plan_children;
mod plan_copy;
mod plan_recorder;
mod remote_fragment;
mod request;
pub mod route;
mod run_aggregate;
pub mod scalar;
mod scan;
mod series_index;
pub mod snapshot;
mod snapshot_lease;
mod statement_context;
mod stream_source;
mod table_uses;
pub mod template;
mod time_merge;
pub mod value_hashes;
mod yield_exec;

pub use allowed_operators::check_operators;
pub use asof_join::{AsofCondition, AsofDirection, AsofJoinExec};
pub use codec::{FragmentCodec, PLAN_VERSION};
pub use distinct_aggregate::{StateLayout, find_aggregate, spill_distinct_values};
pub use exchange::{ExchangeExec, KeptShares, ShareStore, ShareWriterExec};
pub use explain::{explain_lines, plan_lines};
pub use failover::{
    AttemptTerms, FirstChunks, LatencyTracker, PlanAttempt, Queueing, Suspects,
    fresh_snapshot_may_do, rpc_error,
};
pub use own_rows::{OwnRows, PartsInTransit};
pub use own_task::in_own_task;
pub use plan_copy::copy_plan;
pub use plan_recorder::{ExplainedPart, PlanRecorder};
pub use remote_fragment::{LocalRules, RemoteFragmentExec, Spread};
pub use run_aggregate::{RunAggregateExec, takes_first_row};
pub use scan::{
    AnswerExec, Binding, CHUNK_COLUMN, ChunkScanExec, EncodedLookup, ExpressionKey,
    ExpressionLookup, ExpressionOrder, FROZEN_VERSION, FrozenScan, JoinKeysExec, KeyFilter,
    KeyMatch, NearestRows, NullOrder, PageStart, ScanExpression, ScanIndex, ScanOrder, ScanPlan,
    ScanRows, ScanSpec, ScanTotals, ScannedChunk, State, TextCondition, TextsExec, TopBuckets,
    bind, count_rows, fixes_value, partition_scans, scanned_field,
};
pub use series_index::{SeriesIndex, as_integers, is_countable};
pub use snapshot::Snapshot;
pub use snapshot_lease::{SnapshotLease, SnapshotLeases};
pub use statement_context::StatementContext;
pub use stream_source::StreamSourceExec;
pub use table_uses::TableUses;
pub use time_merge::TimeMergeExec;
pub use yield_exec::YieldExec;
