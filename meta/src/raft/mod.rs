//! Raft on top of openraft, redb and gRPC. No generic type of openraft is visible outside this module.
//!
//! A proposal enters through `group`, which passes it to openraft. `log_store` writes it with a single writer thread
//! and an fsync, while `network` sends it to the other nodes; `state_machine` applies it to the catalog in memory, and writes
//! the changed rows to `catalog.<n>.redb` in the background. `snapshot` writes and reads the files that replace a
//! purged log. `quorum_read` proves without the leader that a catalog is current.
//!
//! Invariants:
//!
//! - An entry or vote is on disk before it is acknowledged or applied. Log and vote share one writer, so no vote can
//!   overtake an entry.
//! - The log has no gaps.
//! - The log is purged only up to a snapshot, and a snapshot is published only when its state is durable on this node.
//! - The published snapshot is never replaced by an older one.
//! - A command refused by the catalog is a normal answer. Only disk failures are errors here, and they stop the node.
//!   The next start verifies all files (`failed_disk`).

mod catalog_file;
mod directory;
mod disk_watchdog;
mod failed_disk;
mod files;
mod found;
mod group;
mod log_file;
mod log_reader;
mod log_store;
mod messages;
mod network;
mod quorum_read;
mod server;
mod snapshot;
pub(crate) mod snapshot_policy;
mod state_machine;
mod survivor;
mod types;

#[cfg(test)]
mod tests;

pub(crate) use directory::Formed;
pub(crate) use failed_disk::mark as mark_failed_disk;
pub use found::{Founder, found};
pub(crate) use group::{Group, NotRead, NotWritten, Setup, View};
pub(crate) use log_reader::{LogReader, LoggedEntry};
pub(crate) use log_store::LogStore;
pub(crate) use server::RaftService;
pub(crate) use state_machine::apply_proposal;
pub use survivor::survivor;
pub(crate) use types::Proposal;
