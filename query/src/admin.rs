//! Functions that change or list the catalog, such as `create_hypertable` and `move_chunk`.
//!
//! They run before the query that calls them: [`call`] takes their calls out of it. Each has one [`descriptor`] next to
//! its implementation, and [`registry`] lists them.

mod accept_loss;
mod add_data_node;
mod backend_signals;
pub(crate) mod call;
mod call_per_row;
pub(crate) mod chunks;
pub(crate) mod compression;
pub(crate) mod create_hypertable;
mod data_nodes;
mod descriptor;
mod health;
mod move_chunk;
mod policies;
pub(crate) mod registry;
mod replica_check;
mod set_config;
mod sizes;
