//! Locks of tables and advisory keys at one access node.
//!
//! ```text
//! SessionLocks --writer, no fence in sight--> NodeLocks <--reads-- LockKeeper --Report--> lock table of the catalog
//!              --any other lock: Request------------------------------------------------>
//! ```
//!
//! A session ends a lock by dropping it. The keeper removes every entry of its node that no session wants, so a cancelled
//! statement, a lost answer and a request that arrives twice leave nothing behind.

mod lock_keeper;
mod lock_request;
mod node_locks;
mod session_locks;
mod used_parts;

pub use lock_keeper::LockKeeper;
pub use node_locks::NodeLocks;
pub use session_locks::{LockPatience, LockScope, SessionLocks};
pub use used_parts::TablePart;
