//! Per-view queue: the refreshes of a materialized view at one access node take turns instead of aborting each other.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use hypertide_proto::ids::TableId;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

/// Queues of the views that are being refreshed.
#[derive(Clone, Debug, Default)]
pub struct RefreshQueues(Arc<Mutex<BTreeMap<TableId, Arc<Queue<()>>>>>);

impl RefreshQueues {
    /// Waits for the turn of a refresh; dropping the result admits the next one.
    pub(crate) async fn wait(&self, view: TableId) -> OwnedMutexGuard<()> {
        let queue = {
            let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            Arc::clone(queues.entry(view).or_default())
        };
        queue.lock_owned().await
    }
}
