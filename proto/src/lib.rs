//! Wire messages, and the value types that several Hypertide processes share.
//!
//! - [`ids`], [`time`], [`calendar`], [`schema`], [`predicate`], [`partition`], [`row_lock`] and [`decision`] hold plain values without I/O.
//! - [`deferred_sync`] tells a coordinator which acknowledgements a crash can still undo. It is pure.
//! - [`error`] defines the errors that travel between processes, and maps them to and from gRPC statuses.
//! - [`version`] decides which programs may share a cluster.
//! - [`wire`] holds the messages generated from `proto/*.proto` and their conversion to the value types.
//! - [`scram`] checks passwords without seeing them. It is pure, too.
//! - [`running_clock`] measures time without the freezes of the process, for the watchdogs of disks.
//! - [`process_usage`] reads the memory and processor time of a process.
//! - [`tail_file`] frames the small writes of the Raft log and of the journal. It is pure.
//! - [`tls`] holds the certificates of nodes, operators and roles, and encrypted connections.
//! - [`client`] holds the gRPC channels and all retry loops.
//! - [`call_stream`] carries the calls of a commit over long-lived streams.
//!
//! This crate does not depend on SQL, the catalog or the format of chunks.

pub mod acl;
pub mod calendar;
pub mod call_stream;
pub mod client;
pub mod decision;
pub mod deferred_sync;
pub mod error;
pub mod ids;
pub mod partition;
#[cfg(feature = "planted_bugs")]
pub mod planted;
pub mod predicate;
pub mod process_usage;
pub mod routine;
pub mod row_lock;
pub mod row_security;
pub mod running_clock;
pub mod schema;
pub mod scram;
pub mod self_check;
pub mod tail_file;
pub mod time;
pub mod tls;
pub mod trigger;
pub mod version;
pub mod wire;

use workspace_features as _;
