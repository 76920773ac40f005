//! From bound queries to running plans: the tables that they scan, chunk exclusion, and Hypertide's own rules.

pub(crate) mod cagg;
pub(crate) mod catalog_function;
pub(crate) mod chosen_chunks;
pub(crate) mod compiled_expression;
pub(crate) mod context;
mod filtered_scan;
pub(crate) mod gap_fill;
mod plan_cache;
mod plan_failover;
pub(crate) mod prune;
pub(crate) mod query_plan;
pub(crate) mod query_task;
pub(crate) mod retry_stream;
pub(crate) mod reusable_query;
pub(crate) mod row_program;
pub(crate) mod rules;
pub(crate) mod stored_table;
