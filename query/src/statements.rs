//! SQL statements: execution of each kind.
//!
//! The crate `hypertide-sql` parses a text. Here, each statement is described ([`describe`]) and executed ([`run`]).
//! The methods of [`Session`](crate::Session) that servers call are in [`execute`].

mod change;
mod copy;
mod ddl;
mod describe;
mod effects;
mod execute;
mod insert;
mod lock_table;
mod prepared;
mod query;
mod record_batches;
mod reply;
mod role;
mod routines;
mod row_rules;
mod run;
pub(crate) mod stale_snapshot_retry;
mod transaction;
mod triggers;
mod unique_keys;
mod update_delete;
mod values_list;

pub use copy::from::CopyIn;
pub use reply::{CopyLines, CopyOut, Reply};
