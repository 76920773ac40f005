//! SQL statements: execution of each kind.
//!
//! The crate `hypertide-sql` parses a text. Here, each statement is described ([`describe`]) and executed ([`run`]).
//! The methods of [`Session`](crate::Session) that servers call are in [`execute`].

pub(crate) mod describe;
mod execute;
mod lock_table;
mod prepared;
pub(crate) mod query;
mod reply;
pub(crate) mod role;
pub(crate) mod run;
pub(crate) mod stale_snapshot_retry;
pub(crate) mod transaction;

pub use reply::{CopyLines, CopyOut, ParquetPiece, Reply};
