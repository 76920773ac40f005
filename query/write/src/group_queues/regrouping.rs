//! The wait of a group for the clients that the last one has answered.
//!
//! Clients that write without a pause would otherwise form two halves that commit in turns, so that each statement waits for two
//! commits. Together they need one. A queue tries this only while it is busy, and seldom if its clients do not return in time.

use std::time::Duration;

use tokio::sync::oneshot;

use super::EARLY_MEMBERS_MIN;

/// Longest wait, however long the last commit took.
const PATIENCE_MAX: Duration = Duration::from_millis(20);
/// Number of groups that start at once in a new queue, and the most between two waits.
const FIRST_PAUSE: u32 = 4;
const PAUSE_MAX: u32 = 64;
/// Factor by which the pause grows after a vain wait. It halves after any other, so two in three must succeed.
const PAUSE_FACTOR: u32 = 4;

/// The present wait of a queue, and the outcome of earlier ones.
#[derive(Debug)]
pub(super) struct Regrouping {
    /// The number of members that completes the waiting group, and the channel that tells it so.
    awaited: Option<(usize, oneshot::Sender<()>)>,
    /// Number of groups between two waits.
    pause: u32,
    /// Those of them that have yet to start.
    pause_left: u32,
}

impl Regrouping {
    pub(super) const fn new() -> Self {
        Self { awaited: None, pause: 0, pause_left: FIRST_PAUSE }
    }

    /// Counts the end of a commit that has `answered` clients. If the next group waits, returns the signal that it is complete.
    pub(super) fn begin(
        &mut self,
        answered: usize,
        waiting: usize,
    ) -> Option<oneshot::Receiver<()>> {
        let wanted = (answered + waiting).min(EARLY_MEMBERS_MIN);
        if self.pause_left > 0 || wanted <= waiting.max(1) {
            self.pause_left = self.pause_left.saturating_sub(1);
            return None;
        }
        let (complete, completed) = oneshot::channel();
        self.awaited = Some((wanted, complete));
        Some(completed)
    }

    /// Returns true if the `waiting` members complete a group, which takes them.
    pub(super) fn note_arrival(&mut self, waiting: usize) -> bool {
        let complete = self.awaited.take_if(|(wanted, _)| waiting >= *wanted);
        complete.is_some_and(|(_, complete)| complete.send(()).is_ok())
    }

    pub(super) fn end(&mut self, is_in_time: bool) {
        self.awaited = None;
        self.pause = match is_in_time {
            true => self.pause / 2,
            false => (self.pause * PAUSE_FACTOR).clamp(1, PAUSE_MAX),
        };
        self.pause_left = self.pause;
    }
}

/// Returns the longest wait after a commit that took so long. A longer wait would cost more than a second commit.
pub(super) fn patience_after(commit: Duration) -> Duration {
    commit.min(PATIENCE_MAX)
}
