//! The rules for taking raft snapshots and purging the log. A snapshot costs a pass over all rows, so a large catalog takes them less
//! often. Entries that the archive lacks stay as long as the disk has room.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use super::types::Raft;
use crate::node::Image;

/// Free disk space below which the log is purged without regard to the archive, in bytes.
const ARCHIVE_RESERVE_BYTES: u64 = 2 << 30;

/// Number of chunks up to which passes keep their least distance. With the defaults, there is an entry for each chunk.
const CHUNKS_PER_DISTANCE: u64 = 20_000;

/// Returns the number of log entries between two passes over a catalog with so many chunks: `least`, which doubles with the chunks
/// of a large catalog.
pub(crate) fn entries_between_passes(least: u64, chunks: usize) -> u64 {
    least.saturating_mul((chunks as u64).div_ceil(CHUNKS_PER_DISTANCE).next_power_of_two())
}

/// Background task: requests raft snapshots and purges, until Raft stops.
pub(super) async fn keep_taking(
    raft: Raft,
    images: watch::Receiver<Arc<Image>>,
    dir: PathBuf,
    tuning: crate::Tuning,
) {
    let mut metrics = raft.data_metrics();
    while metrics.changed().now_or_never().is_none_or(|open| open.is_ok()) {
        let (taken, purged) = {
            let now = metrics.borrow_watched();
            (now.snapshot.map_or(0, |id| id.index), now.purged.map_or(0, |id| id.index))
        };
        let image = Arc::clone(&images.borrow());
        let is_due = image.applied.saturating_sub(taken)
            >= entries_between_passes(tuning.snapshot_entries, image.catalog.chunks.len());
        let needless = taken.saturating_sub(tuning.kept_entries);
        let needless = image
            .catalog
            .archived_log_end()
            .filter(|end| *end < needless && has_room(&dir))
            .unwrap_or(needless);
        // Raft ignores a request that it is already serving.
        if (is_due && raft.trigger().snapshot().await.is_err())
            || (purged < needless && raft.trigger().purge_log(needless).await.is_err())
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(tuning.heartbeat_ms)).await;
    }
}

fn has_room(dir: &Path) -> bool {
    nix::sys::statvfs::statvfs(dir).is_ok_and(|disk| {
        disk.blocks_available().saturating_mul(disk.fragment_size()) >= ARCHIVE_RESERVE_BYTES
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_distance_grows_with_the_chunks() {
        let distances = [0, 20_000, 20_001, 1_000_000]
            .map(|chunks| super::entries_between_passes(20_000, chunks));
        assert_eq!(distances, [20_000, 20_000, 40_000, 1_280_000]);
    }

    #[test]
    fn a_short_distance_holds_for_thousands_of_chunks() {
        assert_eq!(super::entries_between_passes(200, 5_000), 200);
    }
}
