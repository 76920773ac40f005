//! Detection of file operations that hang without an error.
//!
//! While a read is stalled, or waits behind a stalled change, the node fails the probes of access nodes, which then ask another
//! replica. If the disk stays silent, the process ends. A freeze of the process counts as a second at most.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use hypertide_proto::running_clock::RunningClock;
use tokio::sync::oneshot;

use crate::{ChunkStore, Error, store::lock};

/// Duration of a read from which on queries should use other replicas.
const STALLED_READ: Duration = Duration::from_secs(1);
/// Duration of a change from which on the journal tests the disk.
const STALLED_CHANGE: Duration = Duration::from_secs(1);
/// Duration of a read, or of a write to the journal, after which the process ends, as access nodes do.
const HUNG_AFTER: Duration = Duration::from_secs(10);
/// The same for other changes. A healthy disk may take long to sync or delete gigabytes.
const CHANGE_HUNG_AFTER: Duration = Duration::from_secs(300);

/// The file operations of a store that are in progress.
#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    pub(super) reads: RunningCalls,
    pub(super) changes: RunningCalls,
    /// Readers of chunk files, from before they take a file's locks.
    readers: RunningCalls,
}

impl DiskWatch {
    /// Runs a reader of a chunk's file. It may wait for a writer that opens the file, or close one that was written.
    pub(crate) fn time_reader<T>(&self, reader: impl FnOnce() -> T) -> T {
        self.readers.time(reader)
    }

    fn has_stalled_read(&self, at: Instant) -> bool {
        let [read, reader, change] =
            [&self.reads, &self.readers, &self.changes].map(|calls| calls.waiting(at));
        read >= STALLED_READ || (reader >= STALLED_READ && change >= STALLED_CHANGE)
    }
}

/// Calls in progress on any number of threads.
///
/// A call takes no lock and reads no clock: it counts itself in the present one of two alternating periods. The observer
/// begins the next period once all calls of the previous one have returned.
#[derive(Debug, Default)]
pub(super) struct RunningCalls {
    is_odd: AtomicBool,
    even: AtomicUsize,
    odd: AtomicUsize,
    /// The observer's clock, and its reading at the start of the present period.
    period: Mutex<(RunningClock, Duration)>,
}

/// Ends the count of a call on drop, and so also after a panic.
struct CountedCall<'a>(&'a AtomicUsize);

impl Drop for CountedCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl RunningCalls {
    /// Runs a call, and counts it meanwhile.
    pub(super) fn time<T>(&self, call: impl FnOnce() -> T) -> T {
        let _counted = self.begin_call();
        call()
    }

    fn begin_call(&self) -> CountedCall<'_> {
        let count = self.count_of(self.is_odd.load(Relaxed));
        count.fetch_add(1, Relaxed);
        CountedCall(count)
    }

    /// Returns a time for which the oldest call has been running at least.
    fn waiting(&self, at: Instant) -> Duration {
        let mut period = lock(&self.period);
        let (clock, began) = &mut *period;
        let now = clock.read(at);
        let previous = !self.is_odd.load(Relaxed);
        if self.count_of(previous).load(Relaxed) == 0 {
            self.is_odd.store(previous, Relaxed);
            *began = now;
        }
        now - *began
    }

    fn count_of(&self, is_odd: bool) -> &AtomicUsize {
        if is_odd { &self.odd } else { &self.even }
    }
}

impl ChunkStore {
    /// Returns true if a read has been waiting so long that other replicas should answer.
    pub(crate) fn has_stalled_read(&self) -> bool {
        self.inner.disk_watch.has_stalled_read(Instant::now())
    }

    /// Writes an empty entry to the journal, whose duration judges the disk, if that is slow or another change stalls. There may be no
    /// other such writes: commits avoid a slow disk, and a node may have only closed chunks. Returns the end of the write.
    pub(crate) fn probe_disk(&self) -> Option<oneshot::Receiver<()>> {
        let journal = &self.inner.journal;
        let is_doubtful = journal.watch().is_slow()
            || self.inner.disk_watch.changes.waiting(Instant::now()) >= STALLED_CHANGE;
        (is_doubtful && journal.watch().waiting().is_zero()).then(|| journal.submit(Vec::new()))
    }

    /// Waits until the disk has not responded for some time, without an error. The process must end then.
    pub async fn hung(&self) -> Error {
        let DiskWatch { reads, changes, readers } = &*self.inner.disk_watch;
        loop {
            // Only an observer lets the time of a call count.
            readers.waiting(Instant::now());
            for (action, waiting, limit) in [
                ("write to the journal", self.inner.journal.watch().waiting(), HUNG_AFTER),
                ("read a file", reads.waiting(Instant::now()), HUNG_AFTER),
                ("change a file", changes.waiting(Instant::now()), CHANGE_HUNG_AFTER),
            ] {
                if waiting >= limit {
                    let cause = format!("the disk has not responded for {} s", waiting.as_secs());
                    return Error::Disk { action: action.into(), cause: cause.into() };
                }
            }
            tokio::time::sleep(RunningClock::READ_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_change_makes_an_idle_journal_test_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            crate::StoreConfig { background: false, ..crate::StoreConfig::new(dir.path()) };
        let store = ChunkStore::open(config).unwrap();
        assert!(store.probe_disk().is_none());
        let (changes, start) = (&store.inner.disk_watch.changes, Instant::now());
        let _stalled = changes.begin_call();
        (0..3).for_each(|second| _ = changes.waiting(start + Duration::from_secs(second)));
        store.probe_disk().unwrap().blocking_recv().unwrap();
    }

    #[test]
    fn a_long_reader_is_stalled_only_beside_a_stalled_change() {
        let (watch, start) = (DiskWatch::default(), Instant::now());
        let is_stalled = |mut seconds: std::ops::Range<u64>| {
            seconds.any(|second| watch.has_stalled_read(start + Duration::from_secs(second)))
        };
        assert!(!watch.changes.time(|| is_stalled(0..3)));
        assert!(!watch.time_reader(|| is_stalled(3..6)));
        assert!(watch.changes.time(|| watch.time_reader(|| is_stalled(6..9))));
    }

    #[test]
    fn only_a_call_that_does_not_return_adds_up() {
        let calls = RunningCalls::default();
        let start = Instant::now();
        let waiting_at = |second| calls.waiting(start + Duration::from_secs(second)).as_secs();
        let mut running = calls.begin_call();
        for second in 0..5 {
            assert_eq!(waiting_at(second), 0, "short calls overlap");
            drop(std::mem::replace(&mut running, calls.begin_call()));
        }
        for second in 5..9 {
            assert_eq!(calls.time(|| waiting_at(second)), second - 5);
        }
        assert_eq!(waiting_at(100), 4, "the process was frozen");
        drop(running);
        assert_eq!(waiting_at(101), 0);
    }
}
