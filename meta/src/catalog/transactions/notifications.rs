//! The queue of committed notifications. It is part of the catalog, so all access nodes have the same order.
//!
//! The key of a row is its *position*: the size of all notifications up to its own. Each listener keeps the position that it has
//! read. The oldest rows leave whether or not anybody has read them, so no listener holds up a commit.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, DatabaseId, RowKey, apply::Step};

/// Size of the newest notifications that the queue keeps.
const QUEUE_BYTES: u64 = 16 << 20;
/// Size that a notification counts beside its texts.
const OVERHEAD_BYTES: usize = 64;

/// A notification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notification {
    /// The channel.
    pub channel: String,
    /// The payload.
    pub payload: String,
}

/// The notifications of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SentNotifications {
    /// The database of their channels.
    pub database: DatabaseId,
    /// The pid of the sender.
    pub pid: i32,
    /// At least one notification.
    pub list: Vec<Notification>,
}

impl Notification {
    /// Returns its size in the queue.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.channel.len() + self.payload.len()
    }
}

impl SentNotifications {
    pub(in crate::catalog) fn bytes(&self) -> usize {
        self.list.iter().map(Notification::bytes).sum()
    }
}

impl Catalog {
    /// Returns the position of the newest notifications.
    #[must_use]
    pub fn notified_position(&self) -> u64 {
        self.notifications.get_max().map_or(0, |(position, _)| *position)
    }

    /// Returns the notifications after a position, with theirs; `None` if some of them have left the queue.
    #[must_use]
    pub fn notifications_after(
        &self,
        read: u64,
    ) -> Option<impl Iterator<Item = (&u64, &Arc<SentNotifications>)>> {
        let mut later = self.notifications.range(read + 1..).peekable();
        later
            .peek()
            .is_none_or(|(position, first)| **position == read + first.bytes() as u64)
            .then_some(later)
    }

    pub(super) fn queue_notifications(&mut self, sent: &Arc<SentNotifications>, step: &mut Step) {
        let end = self.notified_position() + sent.bytes() as u64;
        self.notifications.insert(end, Arc::clone(sent));
        step.changes.touch(RowKey::Notifications(end));
        while let Some(&(oldest, _)) =
            self.notifications.get_min().filter(|(oldest, _)| oldest + QUEUE_BYTES <= end)
        {
            self.notifications.remove(&oldest);
            step.changes.touch(RowKey::Notifications(oldest));
        }
    }
}
