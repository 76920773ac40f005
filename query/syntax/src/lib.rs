//! PostgreSQL's SQL as text: its types with their input and output, the parser, quoting, and errors with their SQLSTATEs.
//!
//! `parser` may import `pg_types`, but not the reverse, which `cli/tests/tidy.rs` enforces.

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

mod error;
pub mod parser;
pub mod pg_types;
pub mod quoting;
#[cfg(test)]
mod recorded;

pub use error::{Error, ErrorCause, ErrorObject, SqlState, nearest_name};

/// Name of the default database of a cluster.
pub const DATABASE: &str = "hypertide";
