//! Slow and failed data nodes: which errors another replica may avoid, which nodes to ask last, when to ask a second
//! one, and how a second one continues the answer of the first.

pub(crate) mod answer_buffer;
pub(crate) mod error_class;
pub(crate) mod hedge;
mod latency_tracker;
mod plan_attempt;
pub(crate) mod resume;
mod suspects;

pub use error_class::{fresh_snapshot_may_do, rpc_error};
pub use latency_tracker::LatencyTracker;
pub use plan_attempt::{AttemptTerms, FirstChunks, PlanAttempt, Queueing};
pub use suspects::Suspects;
