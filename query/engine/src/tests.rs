//! Tests over a whole cluster in one process, and tests that need several folders.

mod append_groups;
mod batched_triggers;
mod block_writes;
pub(crate) mod cluster;
mod compatibility;
mod compiled_writes;
mod current_row;
mod functions;
mod indexes;
mod interrupt;
mod locks;
mod lookup_cache;
mod memory;
mod own_rows;
mod pending_rows;
mod pg_catalog;
mod plans;
mod reference;
mod rights;
mod scopes;
mod scripts;
mod series_queries;
mod shared_barriers;
mod statement_cache;
mod writes;
