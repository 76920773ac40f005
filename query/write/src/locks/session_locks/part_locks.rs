//! Locks of parent keys and chunks. Writers hold them at their access node, and those who remove one wait for these writers.
//!
//! New writers queue behind a waiting remover, so it soon *gives way*: it ends its request, waits for the open writers without
//! stopping anybody, and asks again with twice the patience.
//!
//! The writer of a child may need the row of its parent. So a statement that holds this row gives way at once, and is undone. It
//! waits behind a *gate*: an entry at which new writers only pause, so that it neither starves nor causes a deadlock.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::future::try_join_all;
use hypertide_meta::{
    Image,
    catalog::{LockEntry, LockId, LockKey, LockMode, LockOwner, Table},
};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::Error;

use super::{LockScope, SessionLocks};
use crate::locks::{TablePart, lock_request::WantedLock};

/// The mode of a gate. It conflicts with no other mode of a part.
const GATE: LockMode = LockMode::AccessShare;
/// The mode in which the holder of a parent's EXCLUSIVE lock also locks all its keys.
const WHOLE_PARENT: LockMode = LockMode::Exclusive;
/// Longest pause of a writer at gates.
const GATE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time after which a request gives way at first. It ends before the default `deadlock_timeout`.
const FIRST_PATIENCE: Duration = Duration::from_millis(200);
/// Number of times that it doubles, after which it outlasts every statement.
const DOUBLINGS_MAX: u32 = 20;
/// Number of requests that are proposed at once, and so share entries of the log.
const CONCURRENT_REQUESTS_MAX: usize = 128;
/// Number of entries up to which a transaction locks parent keys one by one.
const SINGLE_KEYS_MAX: usize = 1000;

/// The behaviour of a request that meets other sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockPatience {
    NoWait,
    /// Waits this long for open writers, and for others without a limit.
    GivesWay(Duration),
    Waits,
}

impl SessionLocks {
    /// Holds parts of a table for the transaction, without a message unless another session removes one. Returns true after a wait.
    pub async fn hold_parts(
        &self,
        table: TableId,
        mut parts: BTreeSet<TablePart>,
    ) -> Result<bool, Error> {
        let gates = self.find_gates(table, &parts);
        if !gates.is_empty() {
            let is_closed = |image: &Image, gate: &LockId| {
                image
                    .catalog
                    .lock_queue(gate.key)
                    .entries()
                    .iter()
                    .any(|entry| entry.ticket == gate.ticket)
            };
            let opened =
                self.0.node.await_image(|image| !gates.iter().any(|gate| is_closed(image, gate)));
            // After the time limit, the owner of the gate waits for this writer too.
            Box::pin(tokio::time::timeout(GATE_PAUSE_MAX, opened)).await.ok();
        }
        let mut has_waited = false;
        while let Some(key) = self.try_hold_parts(table, &mut parts, has_waited) {
            let mode = key.writer_mode().expect("parts have writers");
            Box::pin(self.acquire(key, mode, LockScope::Transaction, true)).await?;
            has_waited = true;
        }
        Ok(has_waited)
    }

    /// Like [`Self::hold_parts`], but returns false instead of pausing or waiting.
    pub fn hold_free_parts(&self, table: TableId, mut parts: BTreeSet<TablePart>) -> bool {
        self.find_gates(table, &parts).is_empty()
            && self.try_hold_parts(table, &mut parts, false).is_none()
    }

    /// Frees all parts of a transaction that has written nothing.
    pub fn free_parts(&self) {
        if self.held().parts.as_ref().is_some_and(|parts| parts.lock().roll_back_to(0)) {
            self.0.node.note_freed_parts();
        }
    }

    /// Returns the gates of these parts, except those whose owners may be waiting for the session.
    fn find_gates(&self, table: TableId, parts: &BTreeSet<TablePart>) -> Vec<LockId> {
        let image = self.0.node.image();
        let mut gates = Vec::new();
        for (key, queue) in image.catalog.part_locks(table) {
            if TablePart::covered_by(key)
                .is_some_and(|covered| parts.range(covered).next().is_some())
            {
                let entries = queue.entries().iter().filter(|entry| entry.mode == GATE);
                gates.extend(entries.map(|entry| LockId { key, ticket: entry.ticket }));
            }
        }
        let is_used = |key| self.held().parts.as_ref().is_some_and(|used| used.lock().uses(key));
        if gates.iter().any(|gate| is_used(gate.key) || self.holds_for_write(table)) {
            gates.clear();
        }
        gates
    }

    /// Takes the parts, or returns a lock that is in the way. It then takes the free ones only if it `is_greedy`: that risks a
    /// deadlock, but ends the series of waits.
    fn try_hold_parts(
        &self,
        table: TableId,
        parts: &mut BTreeSet<TablePart>,
        is_greedy: bool,
    ) -> Option<LockKey> {
        let node = &self.0.node;
        let session = self.session_number();
        let writes_table = self.holds_for_write(table);
        let held = &mut *self.held();
        let mut used = held.parts.get_or_insert_with(|| node.watch_parts(session)).lock();
        // The image is read under the mutex: the writer either sees a lock, or the report to that lock sees the writer.
        let image = node.image();
        let mut obstacle = None;
        let mut stopped = BTreeSet::new();
        for (key, queue) in image.catalog.part_locks(table) {
            let (covered, mode) =
                TablePart::covered_by(key).zip(key.writer_mode()).expect("it locks parts");
            let mut wanted = parts.range(covered).copied().peekable();
            if wanted.peek().is_none() || held.of_transaction.contains_key(&(key, mode)) {
                continue;
            }
            let own = node.owner(session);
            let stops = |entry: &LockEntry| {
                let awaits_session = (used.uses(key) && may_await(entry, own))
                    || (entry.mode == WHOLE_PARENT && writes_table);
                entry.owner != own && entry.mode.conflicts_with(mode) && !awaits_session
            };
            if queue.entries().iter().any(stops) {
                obstacle = obstacle.or(Some(key));
                stopped.extend(wanted);
            }
        }
        if obstacle.is_none() || is_greedy {
            for part in parts.difference(&stopped) {
                used.add(*part, held.savepoints);
            }
            *parts = stopped;
        }
        obstacle
    }

    /// Locks a table for a transaction with further statements. Returns false if it would have to wait, and may not.
    ///
    /// As in PostgreSQL, EXCLUSIVE mode on a parent also excludes the writers of its children. Its keys are locked first, since
    /// those writers may go on to change the parent. They are free while the transaction waits for the writers of a child, who
    /// may be waiting for them.
    pub async fn lock_table(
        &self,
        id: TableId,
        mode: LockMode,
        waits: bool,
    ) -> Result<bool, Error> {
        let image = self.0.node.image();
        let keys_of = |parent| LockKey::ParentKey(parent, None);
        let table = image.catalog.table(id).filter(|_| {
            image.catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
                && mode.excludes_writers()
        });
        let mut freed = BTreeSet::new();
        if let Some(table) = table.filter(|_| !self.holds_fence(id)) {
            freed.extend(table.foreign_keys.iter().map(|key| keys_of(key.parent)));
            freed.retain(|key| self.held().of_transaction.remove(&(*key, WHOLE_PARENT)).is_some());
        }
        if table.is_some_and(Table::is_referenced)
            && mode.conflicts_with(LockMode::RowShare)
            && !self.lock_whole_parents([keys_of(id)].into(), waits).await?
        {
            return Ok(false);
        }
        Ok(self.acquire(LockKey::Table(id), mode, LockScope::Transaction, waits).await?
            && self.lock_whole_parents(freed, waits).await?)
    }

    async fn lock_whole_parents(
        &self,
        keys: BTreeSet<LockKey>,
        waits: bool,
    ) -> Result<bool, Error> {
        let patience = if waits { LockPatience::Waits } else { LockPatience::NoWait };
        Ok(self.acquire_all(keys, WHOLE_PARENT, patience).await?.is_empty())
    }

    /// Returns true if the transaction has this entry in the lock table.
    pub fn holds(&self, key: LockKey, mode: LockMode) -> bool {
        self.held().of_transaction.contains_key(&(key, mode))
    }

    /// Returns true if the transaction may lock that many more parent keys one by one.
    pub fn has_room_for(&self, keys: usize) -> bool {
        self.held().of_transaction.keys().filter(|(_, mode)| *mode != GATE).count() + keys
            <= SINGLE_KEYS_MAX
    }

    /// Locks objects for the transaction. Returns those that it has not got; after giving way, only the first of them.
    pub async fn acquire_all(
        &self,
        mut keys: BTreeSet<LockKey>,
        mode: LockMode,
        patience: LockPatience,
    ) -> Result<BTreeSet<LockKey>, Error> {
        let _turn = self.0.turn.lock().await;
        keys.retain(|key| !self.holds(*key, mode));
        let mut requests = Vec::with_capacity(keys.len());
        for key in keys {
            requests.push(self.new_request(key, mode, patience != LockPatience::NoWait)?);
        }
        for some in requests.chunks(CONCURRENT_REQUESTS_MAX) {
            let sending: Vec<_> = some.iter().map(WantedLock::send).collect();
            try_join_all(sending).await?;
        }
        let gives_way_at = match patience {
            LockPatience::GivesWay(after) => Some(Instant::now() + after),
            LockPatience::NoWait | LockPatience::Waits => None,
        };
        let mut refused = BTreeSet::new();
        for wanted in requests {
            let key = wanted.request.key;
            if !self.keep_once_granted(wanted, LockScope::Transaction, gives_way_at).await? {
                refused.insert(key);
                if gives_way_at.is_some() {
                    break;
                }
            }
        }
        Ok(refused)
    }

    /// Returns a mark between the requests so far and later ones.
    pub fn last_request(&self) -> u64 {
        self.held().last_serial
    }

    /// Locks parts, and returns true. If their open writers last, gives way instead, and returns false after the wait.
    pub async fn acquire_or_give_way(
        &self,
        keys: BTreeSet<LockKey>,
        mode: LockMode,
    ) -> Result<bool, Error> {
        let mark = self.last_request();
        let factor = 1_u32 << self.held().times_given_way.min(DOUBLINGS_MAX);
        let patience = LockPatience::GivesWay(FIRST_PATIENCE * factor);
        let Some(key) = self.acquire_all(keys, mode, patience).await?.pop_first() else {
            return Ok(true);
        };
        self.end_removals(mark, |_| true);
        self.held().times_given_way += 1;
        let wanted = self.new_request(key, LockMode::RowShare, true)?;
        wanted.send().await?;
        wanted.await_grant(&self.0.waiter, None).await.map(|_| false)
    }

    /// Notes the keys for which the running statement has given way.
    pub(crate) fn note_given_way(&self, keys: BTreeSet<LockKey>) {
        self.held().given_way = keys;
    }

    /// Ends the locks of a statement that began at a mark and was undone. If it has given way, waits for the writers of its keys.
    pub async fn give_way(&self, mark: u64) -> Result<(), Error> {
        let keys = std::mem::take(&mut self.held().given_way);
        // Only a new gate waits for the writers that have passed the old one.
        self.end_removals(mark, |mode| mode != GATE || !keys.is_empty());
        self.acquire_or_give_way(keys, GATE).await.map(drop)
    }

    /// Ends the gates of a statement that began at a mark.
    pub fn open_gates(&self, mark: u64) {
        self.end_removals(mark, |mode| mode == GATE);
    }

    /// Ends the chosen entries for parts since a mark, except those of a writer.
    fn end_removals(&self, mark: u64, is_chosen: impl Fn(LockMode) -> bool) {
        let mut held = self.held();
        if held.last_serial > mark {
            held.of_transaction.retain(|(key, mode), entry| {
                let removes =
                    TablePart::covered_by(*key).is_some() && key.writer_mode() != Some(*mode);
                !(removes && is_chosen(*mode) && entry.wanted.request.serial > mark)
            });
        }
    }
}

/// Returns true if an entry waits for a writer, or for the first report of its node.
fn may_await(entry: &LockEntry, writer: LockOwner) -> bool {
    let reported = entry.writers.get(&writer.access);
    reported.is_some_and(|open| open.as_ref().is_none_or(|open| open.contains(&writer)))
}
