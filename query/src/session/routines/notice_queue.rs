//! The notices of routines, which a connection sends while their statement still runs.

use std::sync::Mutex;

use tokio::sync::Notify;

use super::lock;
use crate::{Notice, SqlState};

/// Size of the waiting notices beyond which further ones are dropped.
const BYTES_MAX: usize = 16 << 20;

/// Notices that the client has not received.
#[derive(Debug, Default)]
pub(crate) struct NoticeQueue {
    waiting: Mutex<WaitingNotices>,
    pub(crate) added: Notify,
}

#[derive(Debug, Default)]
struct WaitingNotices {
    notices: Vec<Notice>,
    bytes: usize,
    dropped: u64,
}

impl NoticeQueue {
    pub(crate) fn push(&self, notice: Notice) {
        let mut waiting = lock(&self.waiting);
        if waiting.bytes > BYTES_MAX {
            waiting.dropped += 1;
            return;
        }
        let texts = notice.detail.iter().chain(&notice.hint).chain([&notice.message]);
        waiting.bytes += size_of::<Notice>() + texts.map(String::len).sum::<usize>();
        waiting.notices.push(notice);
        self.added.notify_one();
    }

    /// Returns the waiting notices, and after them a warning if some were dropped.
    pub(crate) fn take(&self) -> Vec<Notice> {
        let WaitingNotices { mut notices, dropped, .. } = std::mem::take(&mut *lock(&self.waiting));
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
