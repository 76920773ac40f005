//! SQL statements on real processes: recorded answers of PostgreSQL, random queries, and mutated statements.

#![allow(clippy::indexing_slicing, reason = "a test may fail by panicking")]

mod answer;
#[path = "../cluster/mod.rs"]
mod cluster;
mod fuzz;
mod grammar;
mod progress;
mod random_queries;
mod recorded;
