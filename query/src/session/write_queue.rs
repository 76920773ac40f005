//! Per-table write queue: after a conflict, retries take turns instead of aborting each other.
//!
//! Transactions that change the same rows refuse each other at the data nodes. A statement that keeps losing such conflicts
//! waits here for its turn. While one waits or runs, new statements that change the same table wait behind it. So if many
//! sessions of this access node change one row, they succeed one after the other instead of mostly failing.
//!
//! New statements do not wait for each other. Otherwise a single conflict would leave a busy table with a queue that never
//! ends.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use hypertide_proto::ids::TableId;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

/// Write queues of all tables.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteQueues(Arc<Mutex<BTreeMap<TableId, Arc<Queue<()>>>>>);

/// The right to change rows of one table; dropping it admits the next statement.
#[derive(Debug)]
pub(crate) struct Turn {
    _guard: OwnedMutexGuard<()>,
}

impl WriteQueues {
    /// Waits for the turn of a statement that lost a conflict.
    pub(crate) async fn wait(&self, table: TableId) -> Turn {
        let queue = {
            let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            Arc::clone(queues.entry(table).or_default())
        };
        Turn { _guard: queue.lock_owned().await }
    }

    /// Lets a new statement wait until the retries that are queued now have had their turns.
    pub(crate) async fn yield_to_retries(&self, table: TableId) {
        let queue = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&table).cloned();
        if let Some(queue) = queue {
            drop(queue.lock().await);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn new_statements_wait_for_retries_but_not_for_each_other() {
        let queues = WriteQueues::default();
        let turn = queues.wait(TableId(1)).await;
        let mut waiting = Box::pin(queues.yield_to_retries(TableId(1)));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(queues.yield_to_retries(TableId(2)).now_or_never().is_some());
        drop(turn);
        assert!(waiting.now_or_never().is_some());
        assert!(queues.yield_to_retries(TableId(1)).now_or_never().is_some());
    }
}
