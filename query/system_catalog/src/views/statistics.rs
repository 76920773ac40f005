//! PostgreSQL's cumulative statistics: the sums of the [counters](hypertide_runtime::statistics) of all access nodes.
//!
//! Counters of work that Hypertide never does, such as vacuums and index scans, are 0.

pub(crate) mod columns;
pub(crate) mod relations;
pub(crate) mod server;
pub(crate) mod statements;
