//! The SQL servers of an access node, and the public names of the layers below them.
//!
//! ```text
//! client -> server -> engine -> planner -> distributed ==> planner::data_node, on the data nodes
//!                       |
//!                       +-> write ==> the chunk stores of the data nodes
//! ```
//!
//! Each layer is a crate in a folder beside `src`; `docs/internals/architecture.md` lists them.

// The futures of sessions nest deeply.
#![recursion_limit = "256"]

pub mod server;
#[cfg(test)]
#[expect(dead_code, reason = "the tests of the engine use the rest")]
#[path = "../engine/src/tests/cluster.rs"]
mod test_cluster;

pub use hypertide_distributed::{OwnRows, Snapshot};
pub use hypertide_engine::{
    CopyIn, CopyLines, CopyOut, Engine, EngineConfig, Notice, Prepared, Reply, Session,
    schedule_jobs,
};
pub use hypertide_planner::FragmentService;
pub use hypertide_runtime::{
    Error, Settings, SqlState, TransactionStatus,
    metrics::{describe_metrics, register_statement_outcomes},
    worker_pool::shut_down_in_background,
};
pub use hypertide_storage::batch::split_by_bytes;
