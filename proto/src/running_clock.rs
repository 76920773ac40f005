//! A monotonic clock that leaves out the time for which the process was frozen.
//!
//! [`Instant`] goes on while a process is stopped by a signal, a cgroup freezer or a paused virtual machine. A write
//! that was in progress then seems to have taken the whole freeze, and a watchdog would blame a healthy disk for it.

use std::time::{Duration, Instant};

/// Longest gap between two readings that counts in full.
const GAP_MAX: Duration = Duration::from_secs(1);

/// Clock of the time for which the process has been running.
///
/// It recognizes a freeze as a gap between two readings, so a task must read it every [`Self::READ_INTERVAL`]. A freeze
/// of any length then advances it by one second at most.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunningClock {
    last_read: Option<Instant>,
    running: Duration,
}

impl RunningClock {
    /// Time between the readings of a task that watches the clock.
    pub const READ_INTERVAL: Duration = Duration::from_millis(500);

    /// Returns the running time from the first reading until `now`.
    pub fn read(&mut self, now: Instant) -> Duration {
        let last_read = self.last_read.unwrap_or(now);
        self.running += now.saturating_duration_since(last_read).min(GAP_MAX);
        self.last_read = Some(now.max(last_read));
        self.running
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a new clock at these milliseconds, and returns the readings in milliseconds.
    fn read_at(times: &[u64]) -> Vec<u128> {
        let (mut clock, start) = (RunningClock::default(), Instant::now());
        times.iter().map(|ms| clock.read(start + Duration::from_millis(*ms)).as_millis()).collect()
    }

    #[test]
    fn a_freeze_of_an_hour_counts_as_a_second() {
        assert_eq!(read_at(&[0, 3_600_000]), [0, 1_000]);
    }

    #[test]
    fn time_counts_in_full_before_and_after_a_freeze() {
        assert_eq!(read_at(&[0, 500, 1_400, 61_400, 61_900]), [0, 500, 1_400, 2_400, 2_900]);
    }

    #[test]
    fn a_reading_out_of_order_counts_no_time_twice() {
        assert_eq!(read_at(&[0, 500, 400, 600]), [0, 500, 500, 600]);
    }
}
