//! Detects that no majority of the access nodes responds, so that callers need not wait until their deadlines.
//!
//! A missing leader alone is no reason to give up, because an election takes a second or two. So the voters are asked
//! while requests wait without an answer, while there is no leader, or while this node leads without hearing from a
//! majority. An idle node with a leader asks nobody.

use std::{
    ops::Range,
    sync::{
        Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::sync::watch;

use crate::{init::ask_identity, leader::Leader, node::MetaNode};

/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// Time limit for the answer of a voter.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// Time without a majority after which callers give up. Together with the time until the first question, callers get an
/// answer within 3 s.
const MISSING_FOR: Duration = Duration::from_secs(1);

/// The latest finding, and the requests that led to it.
#[derive(Debug, Default)]
pub(crate) struct Majority {
    /// Start of the last round, if no majority has responded for some time.
    missing: watch::Sender<Option<Instant>>,
    /// Number of requests in progress that need a majority.
    waiting: AtomicUsize,
    /// Number of such requests that were answered.
    answered: AtomicU64,
}

impl Majority {
    /// Starts a request that only a majority can answer.
    pub(crate) fn request(&self) -> Waiting<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Waiting { majority: self, began: Instant::now() }
    }

    /// Returns true if a majority certainly responds, or if nobody needs to know. `answered` is the number of answers at
    /// the previous call.
    fn is_evident(&self, leader: &Leader, answered: &mut u64) -> bool {
        let now = self.answered.load(Ordering::Relaxed);
        let before = std::mem::replace(answered, now);
        let idle = self.waiting.load(Ordering::Relaxed) == 0 && self.missing.borrow().is_none();
        match leader.here() {
            true => leader.group().has_quorum(),
            false => now != before || (idle && leader.known()),
        }
    }
}

/// A request in progress that only a majority can answer. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Waiting<'a> {
    majority: &'a Majority,
    began: Instant,
}

impl Waiting<'_> {
    /// Returns true if no majority responds. Findings from before the request do not count, because the nodes may have
    /// returned since.
    pub(crate) fn is_hopeless(&self) -> bool {
        self.majority.missing.borrow().is_some_and(|round| round >= self.began)
    }

    /// Waits until no majority responds.
    pub(crate) async fn hopeless(&self) {
        let mut missing = self.majority.missing.subscribe();
        // The sender outlives this request, so the wait cannot fail.
        drop(missing.wait_for(|round| round.is_some_and(|round| round >= self.began)).await);
    }

    /// Notes that the request was answered.
    pub(crate) fn answered(&self) {
        self.majority.answered.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.majority.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The latest rounds in a row in which no majority responded.
#[derive(Debug, Default)]
struct FailedRounds {
    /// Start of the first of them.
    since: Option<Instant>,
}

impl FailedRounds {
    /// Records a round. Returns true if callers should give up.
    ///
    /// The first failed round counts for [`ASK_TIMEOUT`] at most. If this process is frozen meanwhile, the round takes
    /// longer and times out although the voters answered.
    fn record(&mut self, round: Range<Instant>, responds: bool) -> bool {
        if responds {
            self.since = None;
            return false;
        }
        let frozen = (round.end - round.start).saturating_sub(ASK_TIMEOUT);
        round.end >= *self.since.get_or_insert(round.start + frozen) + MISSING_FOR
    }
}

/// Runs until the node is dropped.
pub(crate) async fn watch(node: Weak<MetaNode>) {
    let mut answered = 0;
    let mut failed = FailedRounds::default();
    loop {
        tokio::time::sleep(ROUND_PAUSE).await;
        let Some(node) = node.upgrade() else { return };
        let Ok(member) = node.member() else { continue };
        let (majority, began) = (member.leader.majority(), Instant::now());
        let responds = majority.is_evident(&member.leader, &mut answered)
            || ask_voters(&node, &member.leader).await;
        let missing = failed.record(began..Instant::now(), responds);
        majority.missing.send_replace(missing.then_some(began));
    }
}

/// Returns true if a majority of the voters responds, including this node, or if the voters are not known yet.
async fn ask_voters(node: &MetaNode, leader: &Leader) -> bool {
    let voters = leader.view().voters;
    let asked = voters.iter().map(async |voter| {
        let address = leader.address(voter);
        let channels = &node.config().channels;
        voter.0 == node.id() || ask_identity(channels, &address, 0, ASK_TIMEOUT).await.is_ok()
    });
    let responding = futures::future::join_all(asked).await.into_iter().filter(|is| *is).count();
    voters.is_empty() || responding * 2 > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records rounds, given by their milliseconds and whether a majority responded. Returns the verdict after each.
    fn verdicts(rounds: &[(Range<u64>, bool)]) -> Vec<bool> {
        let (mut failed, start) = (FailedRounds::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        rounds
            .iter()
            .map(|(ms, responds)| failed.record(at(ms.start)..at(ms.end), *responds))
            .collect()
    }

    #[test]
    fn callers_give_up_after_a_second_without_a_majority() {
        let rounds =
            [(0..1, false), (251..751, false), (1_001..1_002, false), (1_252..1_253, true)];
        assert_eq!(verdicts(&rounds), [false, false, true, false]);
    }

    #[test]
    fn one_round_of_a_frozen_process_proves_nothing() {
        let rounds = [(0..60_000, false), (60_250..60_251, false), (60_501..60_502, true)];
        assert_eq!(verdicts(&rounds), [false; 3]);
    }
}
