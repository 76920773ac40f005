//! Detects a disk that does not respond, so that a leader with a dead disk can be stopped.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use hypertide_proto::running_clock::RunningClock;

/// Measures the disk operation in progress. A freeze of the process adds at most a second.
#[derive(Debug, Default)]
pub(super) struct DiskWatchdog(Mutex<OperationTimer>);

#[derive(Debug, Default)]
struct OperationTimer {
    clock: RunningClock,
    /// Reading of the clock at the start of the operation in progress.
    began: Option<Duration>,
}

impl DiskWatchdog {
    /// Runs a disk operation and records its start time.
    pub(super) fn watch<T>(&self, operation: impl FnOnce() -> T) -> T {
        self.lock().begin(Instant::now());
        let done = operation();
        self.lock().began = None;
        done
    }

    /// Returns the duration of the operation in progress so far. Call it every [`RunningClock::READ_INTERVAL`].
    pub(super) fn waiting(&self) -> Option<Duration> {
        self.lock().waiting(Instant::now())
    }

    fn lock(&self) -> MutexGuard<'_, OperationTimer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OperationTimer {
    fn begin(&mut self, now: Instant) {
        self.began = Some(self.clock.read(now));
    }

    fn waiting(&mut self, now: Instant) -> Option<Duration> {
        self.began.map(|began| self.clock.read(now).saturating_sub(began))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operation_under_way_is_seen() {
        let watchdog = DiskWatchdog::default();
        assert_eq!(watchdog.waiting(), None);
        watchdog.watch(|| assert!(watchdog.waiting().is_some()));
        assert_eq!(watchdog.waiting(), None);
    }

    #[test]
    fn a_hanging_disk_counts_but_a_freeze_of_the_process_does_not() {
        let (mut timer, start) = (OperationTimer::default(), Instant::now());
        timer.begin(start);
        let resumed = start + Duration::from_secs(60);
        assert_eq!(timer.waiting(resumed), Some(Duration::from_secs(1)));
        let readings = (1..=20).map(|n| timer.waiting(resumed + RunningClock::READ_INTERVAL * n));
        assert_eq!(readings.max(), Some(Some(Duration::from_secs(11))));
    }
}
