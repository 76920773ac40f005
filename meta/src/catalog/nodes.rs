//! Nodes of the cluster, and the assignment of data nodes to hypertables.

pub(super) mod access;
pub(super) mod attach;
pub(super) mod block;
pub(super) mod data;
mod replication_factor;
pub(super) mod zone;
