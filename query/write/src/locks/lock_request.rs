//! One request to the lock table, from its proposal to the end of its lock.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use hypertide_meta::{
    Image,
    catalog::{Command, LockChange, LockEntry, LockId, LockOwner, LockRequest},
};
use hypertide_runtime::Error;

use super::NodeLocks;
use crate::waits::{Blocker, LOOK_INTERVAL, LockTarget, LockWaiter};

/// Time for which a fence waits for the first report of another access node, after its own node has reported.
const REPORT_PATIENCE: Duration = Duration::from_secs(3);
/// Longest wait of a session until its ended locks have left the lock table.
const RELEASE_PATIENCE: Duration = Duration::from_secs(3);

/// A request that a session holds or awaits. Dropping it ends its entry in the background.
#[derive(Debug)]
pub(super) struct WantedLock {
    pub(super) node: Arc<NodeLocks>,
    pub(super) request: LockRequest,
    pub(super) ended: Arc<EndedRequests>,
}

/// The dropped requests of a session whose entries may still exist.
#[derive(Debug, Default)]
pub(super) struct EndedRequests {
    requests: Mutex<Vec<LockRequest>>,
    /// True if the session has not waited for one of them yet.
    has_new: AtomicBool,
}

impl WantedLock {
    /// Proposes the request.
    pub(super) async fn send(&self) -> Result<(), Error> {
        self.propose(LockChange::Request(self.request)).await
    }

    /// Waits until the request is granted; `None` if it would have to wait for a session but must not, or for an open writer
    /// beyond `gives_way_at`.
    pub(super) async fn await_grant(
        &self,
        waiter: &LockWaiter,
        gives_way_at: Option<Instant>,
    ) -> Result<Option<LockId>, Error> {
        let LockRequest { key, mode, waits, .. } = self.request;
        let mut changes = self.node.changes.subscribe();
        let mut wait = None;
        let began = Instant::now();
        let mut own_report = None;
        loop {
            let image = self.node.catalog.image();
            let Some(entry) = find_entry(&image, &self.request) else {
                let expired = Error::of(
                    "57P03",
                    "could not obtain lock: the request expired while this access node did not respond",
                );
                return if waits { Err(expired) } else { Ok(None) };
            };
            let id = LockId { key, ticket: entry.ticket };
            if entry.is_granted {
                return Ok(Some(id));
            }
            let blockers: BTreeSet<_> = image.catalog.lock_queue(key).blockers(entry).collect();
            let next_look =
                async { drop(tokio::time::timeout(LOOK_INTERVAL, changes.changed()).await) };
            let gives_way = gives_way_at.is_some_and(|at| at <= Instant::now())
                && (entry.open_writers().next().is_some()
                    || image.catalog.lock_queue(key).entries().iter().any(|other| {
                        other.is_granted
                            && Some(other.mode) == key.writer_mode()
                            && blockers.contains(&other.owner)
                    }));
            if gives_way || (!waits && !blockers.is_empty()) {
                return Ok(None);
            } else if self.are_reports_overdue(entry, began, &mut own_report)? {
                self.propose(LockChange::SkipSilent(id)).await?;
            } else if blockers.is_empty() {
                // No session is in the way, so `lock_timeout` does not apply.
                wait = None;
                next_look.await;
            } else {
                let wait = wait.get_or_insert_with(|| waiter.begin(LockTarget::of(key, mode)));
                let blockers = blockers.into_iter().map(Blocker::Session).collect();
                wait.blocked_by(blockers, next_look).await?;
            }
        }
    }

    /// Returns true if a fence should go on without the missing reports. While its own node cannot report, the log is at fault.
    fn are_reports_overdue(
        &self,
        fence: &LockEntry,
        began: Instant,
        own_report: &mut Option<Instant>,
    ) -> Result<bool, Error> {
        if fence.unreported_nodes().all(|access| access != fence.owner.access) {
            let waited = own_report.get_or_insert_with(Instant::now).elapsed();
            return Ok(waited >= REPORT_PATIENCE && fence.unreported_nodes().next().is_some());
        }
        match began.elapsed() < self.node.command_timeout {
            true => Ok(false),
            false => {
                Err(Error::of("57P03", "could not obtain lock: the access nodes do not respond"))
            }
        }
    }

    async fn propose(&self, change: LockChange) -> Result<(), Error> {
        let catalog = &self.node.catalog;
        let deadline = Instant::now() + self.node.command_timeout;
        // Even after an unknown outcome the statement has certainly failed: the keeper removes its entry.
        let failed = |error| Error::of("57P03", format_args!("could not obtain lock: {error}"));
        let (index, answer) =
            catalog.propose(Command::ChangeLocks(change), deadline).await.map_err(failed)?;
        answer?;
        catalog.applied(index, deadline).await.map_err(failed)?;
        Ok(())
    }
}

impl Drop for WantedLock {
    fn drop(&mut self) {
        self.node.end_request(self.request.key, self.request.serial);
        if find_entry(&self.node.catalog.image(), &self.request).is_some() {
            self.ended.requests().push(self.request);
            self.ended.has_new.store(true, Ordering::Release);
        }
    }
}

impl EndedRequests {
    /// Returns true if a request was dropped since the last call.
    pub(super) fn take_news(&self) -> bool {
        self.has_new.swap(false, Ordering::Acquire)
    }

    /// Returns the owner if the lock table still has one of the entries, and forgets the others.
    pub(super) fn remaining_owner(&self, node: &NodeLocks) -> Option<LockOwner> {
        let mut requests = self.requests();
        requests.retain(|request| find_entry(&node.image(), request).is_some());
        requests.first().map(|request| request.owner)
    }

    /// Waits until the entries are gone. After the time limit they end later, which can only make others wait.
    pub(super) async fn await_release(&self, node: &NodeLocks) {
        let released = node.await_image(|_| self.remaining_owner(node).is_none());
        if tokio::time::timeout(RELEASE_PATIENCE, released).await.is_err() {
            tracing::debug!("the release of locks goes on in the background");
        }
    }

    fn requests(&self) -> MutexGuard<'_, Vec<LockRequest>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn find_entry<'a>(image: &'a Image, request: &LockRequest) -> Option<&'a LockEntry> {
    image.catalog.lock_queue(request.key).find_request(request.owner, request.serial)
}
