//! PostgreSQL's SQL, as plans of DataFusion: functions, binder and planner. Types and the parser come from `hypertide-syntax`.
//!
//! This crate knows neither the replicated catalog nor data nodes. A folder imports only from those before it in this
//! order, which `cli/tests/tidy.rs` enforces: `functions`, `binder`, `lower`.

#[cfg(test)]
mod answers;
pub mod binder;
pub mod functions;
pub mod interrupt;
pub mod lower;
#[cfg(test)]
#[path = "../../syntax/src/recorded.rs"]
mod recorded;

pub use hypertide_syntax::{
    DATABASE, Error, ErrorCause, ErrorObject, SqlState, nearest_name, parser, pg_types, quoting,
};
