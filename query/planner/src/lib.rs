//! From bound queries to running plans: the tables that they scan, chunk exclusion, and Hypertide's own rules.
//!
//! `data_node` is the other side: it runs fragments next to the chunks.

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

mod asof_join;
pub mod cagg;
pub mod catalog_function;
pub mod chosen_chunks;
pub mod compiled_expression;
pub mod context;
mod data_node;
mod filtered_scan;
mod first_chunks;
pub mod gap_fill;
mod implied_tests;
mod plan_cache;
mod plan_failover;
pub mod prune;
pub mod query_plan;
pub mod query_task;
pub mod retry_stream;
pub mod reusable_query;
pub mod row_condition;
pub mod row_program;
pub mod rules;
pub mod stored_table;
pub mod table_lookup;
pub mod table_sampling;
pub mod table_slot;

pub use data_node::FragmentService;
