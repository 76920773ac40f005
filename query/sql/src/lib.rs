//! PostgreSQL's SQL, as plans of DataFusion: types, parser, functions, binder and planner.
//!
//! This crate knows neither the replicated catalog nor data nodes. A folder imports only from those before it in this
//! order, which `cli/tests/tidy.rs` enforces: `pg_types`, `parser`, `functions`, `binder`, `lower`.

#[cfg(test)]
mod answers;
pub mod binder;
mod error;
pub mod functions;
pub mod interrupt;
pub mod lower;
pub mod parser;
pub mod pg_types;
#[cfg(test)]
mod recorded;

pub use error::{Error, ErrorObject, SqlState, nearest_name};

/// Name of the default database of a cluster.
pub const DATABASE: &str = "hypertide";
