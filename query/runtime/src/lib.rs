//! The state that all layers of a query share: errors, settings, rights, the list of sessions, statistics and threads.

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

pub mod access;
pub mod admission;
pub mod backends;
pub mod batch_splitter;
pub mod error;
pub mod generation_cache;
pub mod metrics;
pub mod settings;
pub mod statistics;
pub mod string_interner;
pub mod worker_pool;

pub use backends::TransactionStatus;
pub use error::{Error, SqlState};
pub use settings::Settings;
