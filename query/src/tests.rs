//! Tests over a whole cluster in one process, and tests that need several folders.

pub(crate) mod cluster;
mod compatibility;
mod compiled_writes;
mod current_row;
mod functions;
mod interrupt;
mod memory;
mod reference;
mod scopes;
mod scripts;
mod series_queries;
mod statement_cache;
