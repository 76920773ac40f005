//! LISTEN and NOTIFY.
//!
//! Both take effect at the commit, whose record puts the notifications into a queue in the catalog. A listener reads that queue
//! on its own access node, between its transactions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::catalog::{Notification, SentNotifications};
use hypertide_runtime::{Error, TransactionStatus};
use tokio::sync::{Mutex, watch};

use super::Session;

/// PostgreSQL's limits for a name and a payload.
const CHANNEL_BYTES_MAX: usize = 63;
const PAYLOAD_BYTES_MAX: usize = 7999;
/// Size of the notifications of a transaction, which share one log entry.
const TRANSACTION_BYTES_MAX: usize = 4 << 20;
/// Number of channels of a session, with the changes of its transaction.
const CHANNELS_MAX: usize = 100_000;
/// Size after which a listener takes no more notifications at once.
const PORTION_BYTES: usize = 64 << 10;
/// Time limit of one wait for the log, and the pause after one in vain.
const WAIT_TIME: Duration = Duration::from_secs(60);
const WAIT_PAUSE: Duration = Duration::from_millis(10);

/// The effects of a transaction on channels. Each has a number, by which a savepoint undoes it.
#[derive(Debug, Default)]
pub(crate) struct PendingSignals {
    count: usize,
    bytes: usize,
    notifications: BTreeMap<Notification, usize>,
    changes: Vec<(ChannelChange, usize)>,
}

#[derive(Debug)]
pub(crate) enum ChannelChange {
    Listen(String),
    /// `None` for all channels.
    Unlisten(Option<String>),
}

/// The channels of a session, and the position in the queue that it has read.
#[derive(Debug, Default)]
pub(crate) struct ChannelListener {
    pub(super) channels: Arc<BTreeSet<String>>,
    position: u64,
}

/// Lets one of a node's idle listeners follow the log for all, so that a commit without notifications wakes no others.
#[derive(Debug, Default)]
pub struct QueueWatch {
    turn: Mutex<()>,
    position: watch::Sender<u64>,
}

impl PendingSignals {
    pub(super) const fn mark(&self) -> usize {
        self.count
    }

    pub(super) fn undo_since(&mut self, mark: usize) {
        if mark < self.count {
            self.count = mark;
            self.notifications.retain(|_, number| *number < mark);
            self.changes.retain(|(_, number)| *number < mark);
            self.bytes = self.notifications.keys().map(Notification::bytes).sum();
        }
    }

    /// Takes the notifications for the commit record of a session.
    pub(crate) fn take_notifications(
        &mut self,
        session: &Session,
    ) -> Option<Arc<SentNotifications>> {
        let ordered = BTreeMap::from_iter(
            std::mem::take(&mut self.notifications).into_iter().map(|(own, number)| (number, own)),
        );
        (!ordered.is_empty()).then(|| {
            Arc::new(SentNotifications {
                database: session.engine.scope().database,
                pid: session.waiter.pid(),
                list: ordered.into_values().collect(),
            })
        })
    }
}

impl ChannelListener {
    /// Applies the LISTEN and UNLISTEN of a committed transaction.
    pub(crate) fn apply(&mut self, committed: PendingSignals) {
        for (change, _) in committed.changes {
            let channels = Arc::make_mut(&mut self.channels);
            match change {
                ChannelChange::Listen(name) => _ = channels.insert(name),
                ChannelChange::Unlisten(Some(name)) => _ = channels.remove(&name),
                ChannelChange::Unlisten(None) => channels.clear(),
            }
        }
    }
}

impl Session {
    /// Adds a notification to the open block, unless that has an equal one.
    pub(crate) fn notify(&mut self, channel: &str, payload: &str) -> Result<(), Error> {
        let faults = [
            (channel.is_empty(), "channel name cannot be empty"),
            (channel.len() > CHANNEL_BYTES_MAX, "channel name too long"),
            (payload.len() > PAYLOAD_BYTES_MAX, "payload string too long"),
        ];
        if let Some((_, message)) = faults.into_iter().find(|(is_wrong, _)| *is_wrong) {
            return Err(Error::of("22023", message));
        }
        let pending = self.pending_signals()?;
        let new = Notification { channel: channel.to_owned(), payload: payload.to_owned() };
        if !pending.notifications.contains_key(&new) {
            if pending.bytes + new.bytes() > TRANSACTION_BYTES_MAX {
                return Err(Error::of(
                    "54000",
                    format!(
                        "the notifications of a transaction exceed {} MiB",
                        TRANSACTION_BYTES_MAX >> 20
                    ),
                ));
            }
            pending.bytes += new.bytes();
            pending.notifications.insert(new, pending.count);
            pending.count += 1;
        }
        Ok(())
    }

    /// Adds a LISTEN or UNLISTEN to the open block.
    pub(crate) async fn change_channels(&mut self, change: ChannelChange) -> Result<(), Error> {
        if matches!(change, ChannelChange::Listen(_)) {
            if !self.backend.as_ref().is_some_and(|backend| backend.speaks_postgres()) {
                return Err(Error::unsupported("LISTEN outside of the PostgreSQL protocol"));
            }
            if self.listener.channels.len() + self.block.signals.changes.len() >= CHANNELS_MAX {
                return Err(Error::of(
                    "54000",
                    format!("a session can listen on at most {CHANNELS_MAX} channels"),
                ));
            }
            if self.listener.channels.is_empty() {
                self.listener.position = self
                    .engine
                    .catalog
                    .barrier(self.commit_deadline())
                    .await?
                    .catalog
                    .notified_position();
            }
        } else if self.listener.channels.is_empty() && self.block.signals.changes.is_empty() {
            return Ok(());
        }
        let pending = self.pending_signals()?;
        pending.changes.push((change, pending.count));
        pending.count += 1;
        Ok(())
    }

    fn pending_signals(&mut self) -> Result<&mut PendingSignals, Error> {
        match self.block.status() == TransactionStatus::Open && !self.routines.is_detached {
            true => Ok(&mut self.block.signals),
            false => Err(Error::unsupported("a notification in this place")),
        }
    }

    fn takes_notifications(&self) -> bool {
        !self.listener.channels.is_empty() && self.status() == TransactionStatus::Idle
    }

    /// Returns the next notifications for the client, each with the pid of its sender. An error must end the connection.
    pub fn take_notifications(&mut self) -> Result<Vec<(i32, Notification)>, Error> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        if !self.takes_notifications() {
            return Ok(found);
        }
        let image = self.engine.catalog.image();
        let unread = image
            .catalog
            .notifications_after(self.listener.position)
            .ok_or_else(|| {
                Error::of("54000", "terminating connection because it has missed notifications")
                    .with_hint("A listener must read its connection and end its transactions.")
            })
            .inspect_err(|error| self.log_error(error))?;
        let database = self.engine.scope().database;
        for (position, sent) in unread {
            self.listener.position = *position;
            for own in sent.list.iter().filter(|own| {
                sent.database == database && self.listener.channels.contains(&own.channel)
            }) {
                bytes += own.bytes();
                found.push((sent.pid, own.clone()));
            }
            if bytes >= PORTION_BYTES {
                break;
            }
        }
        Ok(found)
    }

    /// Waits until [`Self::take_notifications`] may return some, for as long as the client is idle.
    pub fn await_notifications(&self) -> impl Future<Output = ()> + use<> {
        let listening =
            self.takes_notifications().then(|| (Arc::clone(&self.engine), self.listener.position));
        async move {
            let Some((engine, read)) = listening else { return std::future::pending().await };
            let QueueWatch { turn, position } = &*engine.notifications;
            let mut published = position.subscribe();
            let follow_log = async {
                let _turn = turn.lock().await;
                loop {
                    let image = engine.catalog.image();
                    let newest = image.catalog.notified_position();
                    position.send_if_modified(|known| std::mem::replace(known, newest) != newest);
                    let next =
                        engine.catalog.applied(image.applied + 1, Instant::now() + WAIT_TIME).await;
                    if !next.is_ok_and(|next| next.applied > image.applied) {
                        tokio::time::sleep(WAIT_PAUSE).await;
                    }
                }
            };
            tokio::select! {
                _ = published.wait_for(|newest| *newest > read) => {}
                () = follow_log => {}
            }
        }
    }
}
