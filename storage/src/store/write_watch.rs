//! Measures the writes of the journal, to detect a disk that hangs or is slow without reporting an error.
//!
//! Every commit waits for the journals of all its replicas. So the leader takes a node with a slow disk out of the write
//! sets, and a node whose disk does not respond ends. A freeze of the process is not the fault of the disk,
//! and adds at most a second to a write.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use hypertide_proto::running_clock::RunningClock;

/// Duration from which on a write is slow.
const SLOW_WRITE: Duration = Duration::from_secs(1);
/// Duration of a single write from which on the disk counts as slow at once. It probably hangs.
const STALLED_WRITE: Duration = Duration::from_secs(3);
/// Time for which all writes must have been slow until the disk counts as slow.
const SLOW_FOR: Duration = Duration::from_secs(5);
/// Longest write of a disk that was slow and has recovered.
const FAST_WRITE: Duration = Duration::from_millis(500);
/// Time for which all writes must have been fast until a slow disk has recovered.
const FAST_FOR: Duration = Duration::from_secs(30);

/// The latest writes.
///
/// A task must call [`Self::waiting`] every [`RunningClock::READ_INTERVAL`], as
/// [`ChunkStore::hung`](crate::ChunkStore::hung) does. Otherwise a long write looks like a freeze.
#[derive(Debug, Default)]
pub(crate) struct WriteWatch(Mutex<Writes>);

/// Times of the latest writes, as readings of `clock`.
#[derive(Clone, Copy, Debug, Default)]
struct Writes {
    clock: RunningClock,
    /// Start of the write in progress.
    began: Option<Duration>,
    /// End of the last write.
    ended: Option<Duration>,
    /// Start of the first slow write since the last fast one.
    slow_since: Option<Duration>,
    /// End of the time for which the disk counts as slow.
    slow_until: Option<Duration>,
}

impl WriteWatch {
    /// Runs a write and measures it.
    pub(crate) fn watch<T>(&self, write: impl FnOnce() -> T) -> T {
        self.lock().begin(Instant::now());
        let written = write();
        self.lock().end(Instant::now());
        written
    }

    /// Returns the duration of the write in progress so far.
    pub(crate) fn waiting(&self) -> Duration {
        self.lock().waiting(Instant::now())
    }

    /// Returns true if the disk is slow.
    pub(crate) fn is_slow(&self) -> bool {
        self.lock().is_slow(Instant::now())
    }

    fn lock(&self) -> MutexGuard<'_, Writes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writes {
    fn begin(&mut self, at: Instant) {
        let now = self.clock.read(at);
        // Two slow writes with a long pause between them say nothing about the time between.
        if self.ended.is_none_or(|ended| now > ended + SLOW_FOR) {
            self.slow_since = None;
        }
        self.began = Some(now);
    }

    fn end(&mut self, at: Instant) {
        let now = self.clock.read(at);
        let took = self.waiting(at);
        if self.is_writing_slowly(now) || (self.is_slow(at) && took > FAST_WRITE) {
            self.slow_until = Some(now + FAST_FOR);
        }
        let began = self.began.take().filter(|_| took >= SLOW_WRITE);
        self.slow_since = began.map(|began| self.slow_since.unwrap_or(began));
        self.ended = Some(now);
    }

    fn waiting(&mut self, at: Instant) -> Duration {
        let now = self.clock.read(at);
        self.began.map_or(Duration::ZERO, |began| now.saturating_sub(began))
    }

    fn is_slow(&mut self, at: Instant) -> bool {
        let now = self.clock.read(at);
        self.slow_until.is_some_and(|until| now < until) || self.is_writing_slowly(now)
    }

    /// Returns true if the write in progress is very slow, or if it is slow and all others have been for some time.
    fn is_writing_slowly(&self, now: Duration) -> bool {
        self.began.is_some_and(|began| {
            let since = self.slow_since.unwrap_or(began);
            now >= began + STALLED_WRITE || (now >= began + SLOW_WRITE && now >= since + SLOW_FOR)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process with simulated time. All durations are milliseconds.
    struct SimulatedNode {
        writes: Writes,
        now: Instant,
    }

    impl SimulatedNode {
        fn new() -> Self {
            Self { writes: Writes::default(), now: Instant::now() }
        }

        /// Lets time pass while the watching task reads the clock.
        fn run(&mut self, duration: u64) {
            let end = self.now + Duration::from_millis(duration);
            while self.now < end {
                self.now = end.min(self.now + RunningClock::READ_INTERVAL);
                self.writes.waiting(self.now);
            }
        }

        /// Performs writes of these durations, each followed by idle time.
        fn write(&mut self, durations: &[u64], idle: u64) {
            for duration in durations {
                self.writes.begin(self.now);
                self.run(*duration);
                self.writes.end(self.now);
                self.run(idle);
            }
        }

        fn is_slow(&mut self) -> bool {
            self.writes.is_slow(self.now)
        }
    }

    #[test]
    fn a_disk_is_slow_when_all_writes_of_five_seconds_are() {
        let slow = |durations: &[u64], idle| {
            let mut node = SimulatedNode::new();
            node.write(durations, idle);
            node.is_slow()
        };
        assert!(!slow(&[1_200; 4], 0));
        assert!(slow(&[1_200; 5], 0));
        assert!(!slow(&[1_200, 1_200, 1_200, 900, 1_200, 1_200], 0), "one was fast");
        assert!(!slow(&[1_200; 9], 6_000), "they are rare");
        assert!(slow(&[3_000], 0), "one stalled");
    }

    #[test]
    fn a_slow_disk_recovers_when_all_writes_of_half_a_minute_are_fast() {
        let mut node = SimulatedNode::new();
        node.write(&[1_500; 4], 0);
        node.write(&[5, 600], 19_000);
        node.run(10_999);
        assert!(node.is_slow(), "600 ms are too long");
        node.run(1);
        assert!(!node.is_slow());
    }

    #[test]
    fn a_write_in_progress_counts() {
        let mut node = SimulatedNode::new();
        node.writes.begin(node.now);
        node.run(2_999);
        assert!(!node.is_slow());
        node.run(1);
        assert!(node.is_slow());
        node.run(7_000);
        assert_eq!(node.writes.waiting(node.now), Duration::from_secs(10));
    }

    #[test]
    fn a_freeze_during_a_write_is_not_blamed_on_the_disk() {
        let mut node = SimulatedNode::new();
        node.writes.begin(node.now);
        node.now += Duration::from_secs(60);
        assert_eq!(node.writes.waiting(node.now), Duration::from_secs(1));
        assert!(!node.is_slow());
        node.writes.end(node.now);
        assert!(!node.is_slow());
    }
}
