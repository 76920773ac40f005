//! SQL on access nodes, and fragments of queries on data nodes.
//!
//! ```text
//! client -> server -> statements -> session -> planner -> distributed ==> data_node, on the data nodes
//!                         |
//!                         +-> write ==> the chunk stores of the data nodes
//! ```
//!
//! A folder imports only from folders that stand before it in this list, and a top-level file
//! from none of them. Tests may import everything. `cli/tests/tidy.rs` enforces the order.
//!
//! | Folder | Content |
//! |---|---|
//! | `distributed` | scans on many data nodes: snapshots, plan nodes, their wire form, failover |
//! | `waits` | waits for locks, and deadlocks |
//! | `locks` | locks of tables and advisory keys |
//! | `write` | rows to chunks, chunks to data nodes, and their commit |
//! | `planner` | DataFusion sessions, table provider, chunk pruning, optimizer rules |
//! | `system_catalog` | `pg_catalog`, `information_schema` and other views, and the search path |
//! | `session` | engine of an access node, sessions, transaction blocks, settings |
//! | `caggs` | continuous aggregates: checks of definitions, and refreshes |
//! | `admin` | functions that change the cluster, such as `create_hypertable` |
//! | `statements` | one kind of statement a file |
//! | `server` | the PostgreSQL protocol and Arrow Flight SQL |
//! | `data_node` | the other side: runs fragments next to the chunks |
//!
//! Parsing, types and functions are in the crate `hypertide-sql`.

mod access;
mod admin;
mod backends;
mod batch_splitter;
mod caggs;
mod data_node;
mod distributed;
mod error;
mod generation_cache;
mod locks;
mod metrics;
mod planner;
pub mod server;
mod session;
mod settings;
mod statements;
mod statistics;
mod string_interner;
mod system_catalog;
#[cfg(test)]
mod tests;
mod waits;
mod worker_pool;
mod write;

pub use self::metrics::{describe_metrics, register_statement_outcomes};
pub use admin::jobs::runner::schedule_jobs;
pub use backends::TransactionStatus;
pub use batch_splitter::split_by_bytes;
pub use data_node::FragmentService;
pub use distributed::{OwnRows, Snapshot};
pub use error::{Error, SqlState};
pub use session::{Engine, EngineConfig, Notice, Prepared, Session};
pub use settings::Settings;
pub use statements::{CopyIn, CopyLines, CopyOut, Reply};
