//! Sessions of an access node, and the statements that they run.
//!
//! A folder imports only from its own row and those before it. Tests may import everything. `cli/tests/tidy.rs` enforces the order.
//!
//! | Folders | Content |
//! |---|---|
//! | `session` | engine of an access node, sessions, transaction blocks |
//! | `caggs` | continuous aggregates: checks of definitions, and refreshes |
//! | `admin` | functions that change the cluster, such as `create_hypertable` |
//! | `statements`, `dml`, `ddl`, `routines`, `triggers` | the dispatch of statements; changes of rows and of definitions; PL/pgSQL |
//!
//! `tests` has the tests of all layers that need a cluster.

// The futures of routines nest deeply.
#![recursion_limit = "256"]
#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

mod admin;
mod caggs;
mod ddl;
mod dml;
mod routines;
pub mod session;
mod statements;
#[cfg(test)]
mod tests;
mod triggers;

pub use admin::jobs::runner::schedule_jobs;
pub use dml::{copy::from::CopyIn, insert_sink::ExistingKeys};
pub use session::{Engine, EngineConfig, Notice, Prepared, Session};
pub use statements::{CopyLines, CopyOut, ParquetPiece, Reply};
