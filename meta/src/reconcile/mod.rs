//! Automatic management of data nodes and replicas, which runs on the Raft leader.
//!
//! [`detect`] judges the health of data nodes from their heartbeats. [`plan`] compares the catalog with the reports of
//! the data nodes and returns actions. `run` performs the actions and tracks those in progress. `detect` and `plan` are
//! deterministic, [`chunk_index`] tells `plan` which chunks to visit, and [`standing`] measures the time for which a node
//! has been in a state. A new leader starts from the catalog and from the heartbeats, which every access node receives;
//! nothing else is handed over, and repeating a completed action has no effect.

pub mod chunk_index;
mod compression;
mod departures;
pub mod detect;
mod holders;
mod job_queue;
pub(crate) mod lock_expiry;
mod long_call;
pub mod plan;
mod progress;
mod rebalance;
pub(crate) mod replica_copy;
mod rewrite;
pub(crate) mod run;
pub mod standing;
#[cfg(test)]
mod tests;
mod write_rates;

pub use job_queue::JobQueue;
pub(crate) use progress::Jobs;
pub use rebalance::MovePacing;
pub use rewrite::compress_request;
