//! The open writers of an access node, and the entries of the lock table that its sessions want.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hypertide_meta::{
    CatalogWriter, Image,
    catalog::{Catalog, LockId, LockKey, LockOwner, LockReport},
};
use hypertide_proto::ids::TableId;
use tokio::sync::{Notify, watch};

use super::used_parts::SharedParts;

/// Greatest number of objects in one report.
const REPORTED_KEYS_MAX: usize = 4096;

/// The locks of all sessions of an access node. A catalog service has only one, since each ends the entries of others.
#[derive(Debug)]
pub struct NodeLocks {
    /// The replicated catalog.
    pub(super) catalog: Arc<dyn CatalogWriter>,
    /// Time limit of a command.
    pub(super) command_timeout: Duration,
    /// Wakes the waiters when the lock table has changed.
    pub(super) changes: watch::Sender<()>,
    /// Wakes the keeper when a report may be due.
    pub(super) report_due: Notify,
    state: Mutex<NodeLockState>,
}

#[derive(Debug, Default)]
struct NodeLockState {
    /// Sessions that hold a table in ROW EXCLUSIVE mode without an entry, each with its process id.
    writers: BTreeMap<(TableId, u64), i32>,
    /// The parts of tables that each session holds, from its first one until the session ends.
    parts: BTreeMap<u64, SharedParts>,
    /// Objects whose writers an entry awaits.
    draining: BTreeSet<LockKey>,
    last_serial: u64,
    /// Serial numbers of the requests that a session holds or awaits.
    wanted: BTreeSet<u64>,
    /// Objects that the next report has to look at.
    changed: BTreeSet<LockKey>,
}

impl NodeLocks {
    pub fn new(catalog: Arc<dyn CatalogWriter>, command_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            catalog,
            command_timeout,
            changes: watch::Sender::new(()),
            report_due: Notify::new(),
            state: Mutex::default(),
        })
    }

    /// Returns the writers that have no entry in the lock table, each with its process id.
    pub fn writers(&self) -> Vec<(TableId, LockOwner, i32)> {
        let state = self.state();
        state
            .writers
            .iter()
            .map(|(&(table, session), &pid)| (table, self.owner(session), pid))
            .collect()
    }

    /// Returns the local image of the replicated catalog.
    pub fn image(&self) -> Arc<Image> {
        self.catalog.image()
    }

    pub fn owner(&self, session: u64) -> LockOwner {
        let (access, boot) = self.catalog.begin().coordinator();
        LockOwner { access, boot, session }
    }

    /// Adds a writer and returns true, unless another session holds or awaits a fence of the table.
    pub(super) fn admit_writer(&self, table: TableId, session: u64, pid: i32) -> bool {
        // The image is read under the mutex: the writer either sees a fence, or the report to that fence sees the writer.
        let mut state = self.state();
        let image = self.catalog.image();
        let is_free = image
            .catalog
            .foreign_fences(table, None)
            .all(|fence| fence.owner == self.owner(session));
        if is_free {
            state.writers.insert((table, session), pid);
        }
        is_free
    }

    /// Adds a writer even if a fence is waiting. That fence must await another session which outlasts this one.
    pub(super) fn add_writer(&self, table: TableId, session: u64, pid: i32) {
        self.state().writers.insert((table, session), pid);
    }

    pub fn end_writer(&self, table: TableId, session: u64) {
        let mut state = self.state();
        state.writers.remove(&(table, session));
        if state.draining.contains(&LockKey::Table(table)) {
            drop(state);
            self.note_changed([LockKey::Table(table)]);
        }
    }

    /// Returns the place for a session's parts of tables. Reports read it until [`Self::forget_parts`].
    pub(super) fn watch_parts(&self, session: u64) -> SharedParts {
        self.state().parts.entry(session).or_default().clone()
    }

    pub(super) fn forget_parts(&self, session: u64) {
        self.state().parts.remove(&session);
    }

    /// Makes the keeper look at the waiting entries, after a session has given up parts.
    pub(super) fn note_freed_parts(&self) {
        let awaited = self.state().draining.clone();
        if !awaited.is_empty() {
            self.note_changed(awaited);
        }
    }

    /// Returns the serial number of a new request, whose entry stays until [`Self::end_request`].
    pub(super) fn begin_request(&self) -> u64 {
        let mut state = self.state();
        state.last_serial += 1;
        let serial = state.last_serial;
        state.wanted.insert(serial);
        serial
    }

    pub(super) fn end_request(&self, key: LockKey, serial: u64) {
        self.state().wanted.remove(&serial);
        self.note_changed([key]);
    }

    /// Makes the keeper look at these objects.
    pub(super) fn note_changed(&self, keys: impl IntoIterator<Item = LockKey>) {
        self.state().changed.extend(keys);
        self.report_due.notify_one();
    }

    /// Returns the report on the objects that have changed; `None` if the catalog knows it all.
    pub(super) fn next_report(&self) -> Option<LockReport> {
        let (access, boot) = self.catalog.begin().coordinator();
        let mut report = LockReport { access, boot, ended: Vec::new(), writers: Vec::new() };
        let mut state = self.state();
        let image = self.catalog.image();
        for _ in 0..REPORTED_KEYS_MAX {
            let Some(key) = state.changed.pop_first() else { break };
            state.add_to_report(key, &image.catalog, &mut report);
        }
        if !state.changed.is_empty() {
            self.report_due.notify_one();
        }
        let is_empty = report.ended.is_empty() && report.writers.is_empty();
        (!is_empty || image.catalog.is_silent(access)).then_some(report)
    }

    /// Waits until the lock table satisfies a condition. The caller limits the time.
    pub async fn await_image(&self, is_done: impl Fn(&Image) -> bool) {
        let mut changes = self.changes.subscribe();
        while !is_done(&self.catalog.image()) {
            changes.changed().await.expect("the sender is a field of `self`");
        }
    }

    fn state(&self) -> MutexGuard<'_, NodeLockState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeLockState {
    /// Returns the sessions that hold an object without an entry.
    fn writers_of(&self, key: LockKey) -> Vec<u64> {
        if let LockKey::Table(table) = key {
            let open = self.writers.range((table, 0)..=(table, u64::MAX));
            return open.map(|(&(_, session), _)| session).collect();
        }
        let users = self.parts.iter().filter(|(_, parts)| parts.lock().uses(key));
        users.map(|(session, _)| *session).collect()
    }

    fn add_to_report(&mut self, key: LockKey, catalog: &Catalog, report: &mut LockReport) {
        let LockReport { access, boot, .. } = *report;
        let entries = catalog.lock_queue(key).entries();
        let own =
            entries.iter().filter(|entry| entry.owner.access == access && entry.owner.boot == boot);
        let ended = own.filter(|entry| !self.wanted.contains(&entry.serial));
        report.ended.extend(ended.map(|entry| LockId { key, ticket: entry.ticket }));

        self.draining.remove(&key);
        for fence in entries {
            let Some(known) = fence.writers.get(&access) else { continue };
            self.draining.insert(key);
            let open =
                self.writers_of(key).into_iter().map(|session| LockOwner { access, boot, session });
            let open: BTreeSet<_> = open.filter(|writer| *writer != fence.owner).collect();
            if !known.as_ref().is_some_and(|known| known.is_subset(&open)) {
                report.writers.push((LockId { key, ticket: fence.ticket }, open));
            }
        }
    }
}
