//! Response times of the data nodes, from which the access node derives the delay and the budget for hedged reads.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Number of response times kept.
const ANSWERS_KEPT: usize = 256;
/// Number of response times needed for an estimate.
const ANSWERS_MIN: usize = 32;
/// Least delay before a fragment is sent a second time, however fast other fragments were.
const PATIENCE_MIN: Duration = Duration::from_millis(50);
/// Fragments per hedged one: at most one in twenty is sent twice.
const FRAGMENTS_PER_HEDGE: u32 = 20;
/// Greatest number of hedged fragments that the budget can save up.
const HEDGES_MAX: u32 = 4;

/// Latency statistics, shared by all statements of an access node.
#[derive(Clone, Debug, Default)]
pub struct LatencyTracker {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// Response times of the latest fragments, oldest first.
    answers: VecDeque<Duration>,
    /// Budget for hedged reads: each response adds one, each hedged fragment costs [`FRAGMENTS_PER_HEDGE`].
    earned: u32,
    /// Number of all responses.
    answer_count: u64,
}

impl LatencyTracker {
    /// Records the response time of a fragment.
    pub fn answered(&self, took: Duration) {
        let mut state = self.lock();
        if state.answers.len() == ANSWERS_KEPT {
            state.answers.pop_front();
        }
        state.answers.push_back(took);
        state.answer_count += 1;
        state.earned = (state.earned + 1).min(FRAGMENTS_PER_HEDGE * HEDGES_MAX);
    }

    /// Returns the number of fragments that were answered so far.
    pub fn answer_count(&self) -> u64 {
        self.lock().answer_count
    }

    /// Returns the 95th percentile of the response times; `None` while there are too few.
    pub(crate) fn patience(&self) -> Option<Duration> {
        let mut answers: Vec<Duration> = self.lock().answers.iter().copied().collect();
        if answers.len() < ANSWERS_MIN {
            return None;
        }
        let at = answers.len() * 19 / 20;
        let (_, patience, _) = answers.select_nth_unstable(at);
        Some((*patience).max(PATIENCE_MIN))
    }

    /// Takes one hedged read from the budget; returns false if the budget is used up.
    pub(crate) fn take(&self) -> bool {
        let mut state = self.lock();
        let left = state.earned.checked_sub(FRAGMENTS_PER_HEDGE);
        state.earned = left.unwrap_or(state.earned);
        left.is_some()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patience_is_what_nineteen_of_twenty_take() {
        let latencies = LatencyTracker::default();
        for ms in 0..31 {
            latencies.answered(Duration::from_millis(ms));
        }
        assert_eq!(latencies.patience(), None);
        latencies.answered(Duration::from_millis(1));
        assert_eq!(latencies.patience(), Some(PATIENCE_MIN), "all were fast");
        for ms in 1..=400 {
            latencies.answered(Duration::from_millis(ms));
        }
        // The last 256 took 145 to 400 ms.
        assert_eq!(latencies.patience(), Some(Duration::from_millis(388)));
    }

    #[test]
    fn one_fragment_in_twenty_is_sent_twice() {
        let latencies = LatencyTracker::default();
        let mut sent_twice = 0;
        for _ in 0..1_000 {
            latencies.answered(Duration::ZERO);
            sent_twice += u32::from(latencies.take());
        }
        assert_eq!(sent_twice, 50);
        for _ in 0..1_000 {
            latencies.answered(Duration::ZERO);
        }
        let in_a_row = (0..100).filter(|_| latencies.take()).count();
        assert_eq!(in_a_row, HEDGES_MAX as usize, "the budget is bounded");
    }
}
