//! Functions that change or list the catalog, such as `create_hypertable` and `move_chunk`.
//!
//! They run before the query that calls them: [`call`] takes their calls out of it. Each has one [`descriptor`] next to
//! its implementation, and [`registry`] lists them.

mod accept_loss;
mod add_data_node;
mod archive;
mod backend_signals;
mod caggs;
pub(crate) mod call;
pub(crate) mod chunks;
pub(crate) mod compression;
mod data_nodes;
mod descriptor;
mod health;
pub(crate) mod hypertables;
pub(crate) mod jobs;
mod move_chunk;
pub(crate) mod policies;
mod refresh_cagg;
pub(crate) mod registry;
mod replica_check;
mod set_config;
mod sizes;
