//! Transactions: their commit, their staged DDL, and the expiry of their decisions.

pub(super) mod commit;
pub(super) mod key_removals;
pub(super) mod notifications;
pub(super) mod reported_counts;
pub(super) mod retention;
pub(super) mod staged;
pub(super) mod txn;
