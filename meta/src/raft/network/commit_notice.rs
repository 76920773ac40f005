//! Postpones the message that only tells a follower of a commit, so that the next append can carry the news.
//!
//! openraft sends such a *notice* after every commit, which doubles the messages. A notice waits only during a run of
//! transactions, and only for a follower whose sessions have neither proposed nor read lately.
//! Heartbeats, which confirm read barriers, have streams of their own and never wait.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream::FusedStream};
use hypertide_proto::ids::AccessId;
use openraft::raft::AppendEntriesRequest;

use crate::raft::types::{LogId, TypeConfig, committed_parts};

/// Delay of a notice, and the longest pause within a run.
const NOTICE_DELAY: Duration = Duration::from_millis(15);
/// Time after a follower's last request during which it receives notices at once.
const WAITING_PERIOD: Duration = Duration::from_secs(1);

/// The followers that sent a proposal or asked for a read barrier lately.
#[derive(Debug, Default)]
pub(in crate::raft) struct WaitingFollowers(Mutex<BTreeMap<AccessId, Instant>>);

impl WaitingFollowers {
    pub(in crate::raft) fn note(&self, follower: AccessId) {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        asked.retain(|_, at| at.elapsed() < WAITING_PERIOD);
        asked.insert(follower, Instant::now());
    }

    pub(super) fn contains(&self, follower: AccessId) -> bool {
        let asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        asked.get(&follower).is_some_and(|at| at.elapsed() < WAITING_PERIOD)
    }
}

/// The appends of commit records that one follower has acknowledged in quick succession.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppendRun {
    /// The last entry, and the time of its acknowledgement.
    last: Option<(LogId, Instant)>,
    has_several: bool,
}

impl AppendRun {
    /// Returns the run after the follower has accepted a message.
    pub(super) fn after(self, message: &AppendEntriesRequest<TypeConfig>, now: Instant) -> Self {
        match message.entries.last() {
            None => self,
            Some(_) if committed_parts(&message.entries).is_none() => Self::default(),
            Some(entry) => Self {
                last: Some((entry.log_id, now)),
                has_several: self.continues_with(message, now),
            },
        }
    }

    /// Returns the next message to send. A notice that may wait gives way to a message that arrives meanwhile, which has the same
    /// commit position or a later one.
    pub(super) async fn next_message(
        self,
        input: &mut (impl FusedStream<Item = AppendEntriesRequest<TypeConfig>> + Unpin),
        needs_notice: impl Fn() -> bool,
    ) -> Option<AppendEntriesRequest<TypeConfig>> {
        let mut message = input.next().await?;
        while self.may_postpone(&message, Instant::now())
            && !needs_notice()
            && let Ok(Some(next)) = tokio::time::timeout(NOTICE_DELAY, input.next()).await
        {
            message = next;
        }
        Some(message)
    }

    /// Returns true if the message is a notice that another append is likely to follow.
    fn may_postpone(self, message: &AppendEntriesRequest<TypeConfig>, now: Instant) -> bool {
        self.has_several && message.entries.is_empty() && self.continues_with(message, now)
    }

    fn continues_with(self, message: &AppendEntriesRequest<TypeConfig>, now: Instant) -> bool {
        self.last.is_some_and(|(id, at)| message.prev_log_id == Some(id) && now < at + NOTICE_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, type_config::alias::EntryPayloadOf};

    use super::*;
    use crate::raft::types::{Entry, Proposal, Vote, log_id};

    fn message(
        after: u64,
        payload: Option<EntryPayloadOf<TypeConfig>>,
    ) -> AppendEntriesRequest<TypeConfig> {
        let id = |index| log_id(1, 1, index);
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(after)),
            entries: Vec::from_iter(
                payload.map(|payload| Entry { log_id: id(after + 1), payload }),
            ),
            leader_commit: Some(id(after)),
        }
    }

    fn append(after: u64) -> AppendEntriesRequest<TypeConfig> {
        let proposal = Proposal { time_ms: 0, log_ms: None, commands: Vec::new() };
        message(after, Some(EntryPayload::Normal(proposal)))
    }

    #[test]
    fn only_a_notice_within_a_run_of_acknowledged_appends_waits() {
        let now = Instant::now();
        let new = AppendRun::default();
        assert!(!new.may_postpone(&message(1, None), now), "the stream of a heartbeat");
        let single = new.after(&append(1), now);
        assert!(!single.may_postpone(&message(2, None), now));
        let run = single.after(&message(2, None), now).after(&append(2), now);
        assert!(run.may_postpone(&message(3, None), now));
        assert!(!run.may_postpone(&append(3), now));
        assert!(!run.may_postpone(&message(4, None), now), "not acknowledged");
        assert!(!run.may_postpone(&message(3, None), now + NOTICE_DELAY), "a heartbeat");
        let ended = run.after(&message(3, Some(EntryPayload::Blank)), now);
        assert!(!ended.may_postpone(&message(4, None), now));
    }

    #[tokio::test]
    async fn a_notice_is_left_out_only_if_a_message_follows_and_the_follower_can_wait() {
        let later = Instant::now() + Duration::from_hours(1);
        let run = AppendRun::default().after(&append(1), later).after(&append(2), later);
        let entries_sent = async |messages: Vec<_>, needs_notice: bool| {
            let mut input =
                futures::stream::iter(messages).chain(futures::stream::pending()).fuse();
            run.next_message(&mut input, || needs_notice).await.unwrap().entries.len()
        };
        assert_eq!(entries_sent(vec![message(3, None), append(3)], false).await, 1);
        assert_eq!(entries_sent(vec![message(3, None), append(3)], true).await, 0);
        assert_eq!(entries_sent(vec![message(3, None)], false).await, 0);
    }
}
