//! The rule for taking raft snapshots. One costs a pass over all rows, so a large catalog takes them less often.

use std::sync::Arc;

use tokio::sync::watch;

use super::types::TypeConfig;
use crate::node::Image;

/// Returns the number of log entries between two passes over a catalog with so many chunks: `least`, doubled until there is an
/// entry for each chunk.
pub(crate) fn entries_between_passes(least: u64, chunks: usize) -> u64 {
    least * (chunks as u64).div_ceil(least).next_power_of_two()
}

/// Background task: requests the raft snapshots, until Raft stops.
pub(super) async fn keep_taking(
    raft: openraft::Raft<TypeConfig>,
    images: watch::Receiver<Arc<Image>>,
    tuning: crate::Tuning,
) {
    let metrics = raft.data_metrics();
    while metrics.has_changed().is_ok() {
        let taken = metrics.borrow().snapshot.map_or(0, |id| id.index);
        let is_due = {
            let image = images.borrow();
            image.applied
                >= taken
                    + entries_between_passes(tuning.snapshot_entries, image.catalog.chunks.len())
        };
        // Raft ignores the request while it builds one.
        if is_due && raft.trigger().snapshot().await.is_err() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(tuning.heartbeat_ms)).await;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_distance_grows_with_the_chunks() {
        let distances = [0, 20_000, 20_001, 1_000_000]
            .map(|chunks| super::entries_between_passes(20_000, chunks));
        assert_eq!(distances, [20_000, 20_000, 40_000, 1_280_000]);
    }
}
