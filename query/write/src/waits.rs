//! Waits for locks of all kinds, and the deadlocks among them.
//!
//! ```text
//! lock_wait           the one function through which a session waits: timeouts, cancel, 40P01
//!   -> wait_registry    the sessions and waits of this access node
//!   -> survey           the same of all access nodes; also for pg_locks and pg_stat_activity
//!   -> deadlock_search  runs while a wait is older than its deadlock_timeout
//!   -> wait_graph       finds cycles and their victims
//! ```
//!
//! A statement that does not wait sends no message for any of this. `docs/internals/lock-protocol.md` has the rules.

mod deadlock_search;
mod lock_wait;
mod lock_waiter;
pub mod survey;
mod wait_graph;
mod wait_registry;

pub use lock_wait::{Blocker, LockTarget};
pub(crate) use lock_wait::{LOOK_INTERVAL, LockWait};
pub use lock_waiter::{LockWaiter, WaitLimits};
pub use wait_registry::WaitRegistry;
