//! The notices of routines, which a connection sends while their statement still runs.
//!
//! Those of triggers wait for its end, or for a notice from outside a trigger, so that a statement that runs again can withdraw them.

use std::{
    mem::{replace, take},
    sync::Mutex,
};

use hypertide_runtime::SqlState;
use tokio::sync::Notify;

use super::lock;
use crate::Notice;

/// Size of the waiting notices beyond which further ones are dropped.
const BYTES_MAX: usize = 16 << 20;
/// Size of the waiting notices beyond which those of triggers are sent, too.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Notices that the client has not received.
#[derive(Debug, Default)]
pub struct NoticeQueue {
    waiting: Mutex<WaitingNotices>,
    pub added: Notify,
}

#[derive(Debug, Default)]
struct WaitingNotices {
    notices: Vec<Notice>,
    bytes: usize,
    dropped: u64,
    /// Number of the first `notices` that need not wait.
    ready: usize,
    /// Number of earlier notices, which have left the queue.
    taken: usize,
}

impl NoticeQueue {
    pub(crate) fn push(&self, notice: Notice, is_of_trigger: bool) {
        let mut waiting = lock(&self.waiting);
        if waiting.bytes > BYTES_MAX {
            waiting.dropped += 1;
            return;
        }
        waiting.bytes += size_of_notice(&notice);
        waiting.notices.push(notice);
        if !is_of_trigger || waiting.bytes > HELD_BYTES_MAX {
            waiting.ready = waiting.notices.len();
            self.added.notify_one();
        }
    }

    /// Returns the position of the next notice.
    pub(crate) fn position(&self) -> usize {
        let waiting = lock(&self.waiting);
        waiting.taken + waiting.notices.len()
    }

    /// Forgets the waiting notices from a position on.
    pub(crate) fn withdraw_since(&self, position: usize) {
        let waiting = &mut *lock(&self.waiting);
        let kept = position.saturating_sub(waiting.taken);
        waiting.bytes -= waiting.notices.iter().skip(kept).map(size_of_notice).sum::<usize>();
        waiting.notices.truncate(kept);
        waiting.ready = waiting.ready.min(kept);
    }

    /// Returns all waiting notices.
    pub(crate) fn take(&self) -> Vec<Notice> {
        let waiting = &mut *lock(&self.waiting);
        waiting.ready = waiting.notices.len();
        waiting.take_ready()
    }

    /// Returns the notices that the client may receive while their statement runs.
    pub fn take_ready(&self) -> Vec<Notice> {
        lock(&self.waiting).take_ready()
    }
}

impl WaitingNotices {
    /// Returns the ready notices, and after them a warning if some were dropped.
    fn take_ready(&mut self) -> Vec<Notice> {
        let held = self.notices.split_off(take(&mut self.ready));
        let mut notices = replace(&mut self.notices, held);
        self.taken += notices.len();
        self.bytes -= notices.iter().map(size_of_notice).sum::<usize>();
        let dropped = take(&mut self.dropped);
        if dropped > 0 {
            let message = format!(
                "{dropped} notices were dropped, because {} MiB of them waited for the client",
                BYTES_MAX >> 20
            );
            notices.push(Notice {
                severity: "WARNING",
                state: SqlState("01000"),
                message,
                detail: None,
                hint: None,
            });
        }
        notices
    }
}

fn size_of_notice(notice: &Notice) -> usize {
    let texts = notice.detail.iter().chain(&notice.hint).chain([&notice.message]);
    size_of::<Notice>() + texts.map(String::len).sum::<usize>()
}
