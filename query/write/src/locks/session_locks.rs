//! The locks that one session holds, and their ends.

mod part_locks;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use hypertide_meta::catalog::{LockClaim, LockId, LockKey, LockMode, LockRequest, Reject};
use hypertide_proto::ids::{Csn, JobId, TableId};
use hypertide_runtime::Error;

pub use self::part_locks::LockPatience;
use super::{
    NodeLocks,
    lock_request::{EndedRequests, WantedLock},
    used_parts::SharedParts,
};
use crate::waits::LockWaiter;

/// Greatest number of entries that a session has in the lock table.
const LOCKS_MAX: usize = 10_000;

/// The lifetime of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockScope {
    /// Until it was released as often as acquired, or the session ends.
    Session,
    /// Until the transaction ends, or rolls back to an earlier savepoint.
    Transaction,
}

/// The locks of a session. Clones share them, and they end with the last clone.
#[derive(Clone, Debug)]
pub struct SessionLocks(Arc<LockHolder>);

#[derive(Debug)]
struct LockHolder {
    node: Arc<NodeLocks>,
    waiter: LockWaiter,
    /// Held during a request: the partitions of a query may ask for one lock at the same time.
    turn: tokio::sync::Mutex<()>,
    ended: Arc<EndedRequests>,
    held: Mutex<HeldLocks>,
}

/// The catalog has all entries of a session or none: they expire together, and none is added to expired ones.
#[derive(Debug, Default)]
struct HeldLocks {
    /// Tables that [`NodeLocks`] lists the session as a writer of, each with the number of savepoints before that.
    written: BTreeMap<TableId, usize>,
    /// Its parent keys and chunks; `None` before the first.
    parts: Option<SharedParts>,
    /// The keys to whose writers the running statement has given way.
    given_way: BTreeSet<LockKey>,
    /// Number of times that the patience of the transaction has run out.
    times_given_way: u32,
    /// Serial number of the last request.
    last_serial: u64,
    of_transaction: HeldEntries,
    of_session: HeldEntries,
    savepoints: usize,
    has_expired: bool,
    /// The job that the session runs, and the ticket of its claim.
    job: Option<(JobId, Csn)>,
}

type HeldEntries = BTreeMap<(LockKey, LockMode), HeldEntry>;

#[derive(Debug)]
struct HeldEntry {
    id: LockId,
    wanted: WantedLock,
    /// Number of times that it was acquired and not released.
    count: u64,
    /// Number of savepoints before the first time.
    savepoints: usize,
}

impl SessionLocks {
    pub fn new(node: Arc<NodeLocks>, waiter: LockWaiter) -> Self {
        Self(Arc::new(LockHolder {
            node,
            waiter,
            turn: tokio::sync::Mutex::default(),
            ended: Arc::default(),
            held: Mutex::default(),
        }))
    }

    /// Takes a lock, and returns true. Unless it `waits`, returns false if another session is in the way. The local catalog then
    /// has all commits of the earlier holders.
    pub async fn acquire(
        &self,
        key: LockKey,
        mode: LockMode,
        scope: LockScope,
        waits: bool,
    ) -> Result<bool, Error> {
        let _turn = self.0.turn.lock().await;
        if let Some(held) = self.held().entries(scope).get_mut(&(key, mode)) {
            held.count += 1;
            return Ok(true);
        }
        let wanted = self.new_request(key, mode, waits)?;
        Box::pin(wanted.send()).await?;
        Box::pin(self.keep_once_granted(wanted, scope, None)).await
    }

    async fn keep_once_granted(
        &self,
        wanted: WantedLock,
        scope: LockScope,
        gives_way_at: Option<Instant>,
    ) -> Result<bool, Error> {
        let Some(id) = wanted.await_grant(&self.0.waiter, gives_way_at).await? else {
            return Ok(false);
        };
        self.check_held()?;
        let LockRequest { key, mode, .. } = wanted.request;
        let mut held = self.held();
        let entry = HeldEntry { id, wanted, count: 1, savepoints: held.savepoints };
        held.entries(scope).insert((key, mode), entry);
        Ok(true)
    }

    /// Locks a table in ROW EXCLUSIVE mode for the transaction, without a message unless it has a fence. Returns true after a
    /// fence, whose changes an earlier snapshot lacks.
    pub async fn lock_for_write(&self, table: TableId) -> Result<bool, Error> {
        if self.try_lock_for_write(table) {
            return Ok(false);
        }
        Box::pin(self.acquire(
            LockKey::Table(table),
            LockMode::RowExclusive,
            LockScope::Transaction,
            true,
        ))
        .await
    }

    /// Like [`Self::lock_for_write`], but returns false instead of sending a message.
    pub fn try_lock_for_write(&self, table: TableId) -> bool {
        let LockHolder { node, waiter, .. } = &*self.0;
        let held = &mut *self.held();
        let Entry::Vacant(place) = held.written.entry(table) else { return true };
        if held.of_transaction.contains_key(&(LockKey::Table(table), LockMode::RowExclusive)) {
            return true;
        }
        let is_admitted = node.admit_writer(table, waiter.session_number(), waiter.pid());
        if is_admitted {
            place.insert(held.savepoints);
        }
        is_admitted
    }

    /// Locks a table for writing ahead of waiting fences, if an idle transaction of the same client holds it. They wait for that
    /// transaction, and so for this session.
    pub fn write_beside(&self, transaction: &Self, table: TableId) {
        if transaction.holds_for_write(table) {
            let LockHolder { node, waiter, .. } = &*self.0;
            node.add_writer(table, waiter.session_number(), waiter.pid());
            self.held().written.entry(table).or_insert(0);
        }
    }

    /// Returns true if the transaction holds a table in ROW EXCLUSIVE mode, at its node or in the lock table.
    pub fn holds_for_write(&self, table: TableId) -> bool {
        let held = self.held();
        held.written.contains_key(&table)
            || held.of_transaction.contains_key(&(LockKey::Table(table), LockMode::RowExclusive))
    }

    /// Waits for the fences that were granted beside the session's writes, because its node was silent.
    pub async fn await_overtaking_fences(&self) -> Result<(), Error> {
        while let Some(key) = self.find_overtaken() {
            Box::pin(self.acquire(key, LockMode::RowExclusive, LockScope::Transaction, true))
                .await?;
        }
        Ok(())
    }

    fn find_overtaken(&self) -> Option<LockKey> {
        let LockHolder { node, waiter, .. } = &*self.0;
        let image = node.catalog.image();
        let held = self.held();
        let is_overtaken = |table: &TableId| {
            let key = LockKey::Table(*table);
            !image.catalog.lock_queue(key).entries().is_empty()
                && !held.of_transaction.contains_key(&(key, LockMode::RowExclusive))
                && image
                    .catalog
                    .foreign_fences(*table, Some(node.owner(waiter.session_number())))
                    .any(|fence| fence.is_granted)
        };
        held.written.keys().copied().find(is_overtaken).map(LockKey::Table)
    }

    /// Releases a lock of [`LockScope::Session`] once. Returns false if the session does not hold it.
    pub async fn release(&self, key: LockKey, mode: LockMode) -> Result<bool, Error> {
        self.check_held()?;
        match self.held().of_session.entry((key, mode)) {
            Entry::Vacant(_) => return Ok(false),
            Entry::Occupied(mut held) if held.get().count > 1 => held.get_mut().count -= 1,
            Entry::Occupied(held) => drop(held.remove()),
        }
        self.await_releases().await;
        Ok(true)
    }

    /// Releases all locks of [`LockScope::Session`].
    pub async fn release_session_locks(&self) -> Result<(), Error> {
        self.check_held()?;
        self.held().of_session.clear();
        self.await_releases().await;
        Ok(())
    }

    /// Ends all locks with the session.
    pub async fn close(&self) {
        self.end_transaction();
        self.held().of_session.clear();
        self.await_releases().await;
    }

    /// Notes the number of savepoints. The locks of released ones pass to the last that remains.
    pub fn follow_savepoints(&self, count: usize) {
        let held = &mut *self.held();
        if count < std::mem::replace(&mut held.savepoints, count) {
            let entries = held.of_transaction.values_mut().map(|entry| &mut entry.savepoints);
            entries
                .chain(held.written.values_mut())
                .for_each(|before| *before = count.min(*before));
            held.parts.iter().for_each(|parts| parts.lock().release_to(count));
        }
    }

    /// Ends the locks that the transaction took after it had this many savepoints.
    pub fn roll_back_to(&self, savepoints: usize) {
        self.0.roll_back_to(savepoints);
    }

    /// Ends all locks of the transaction.
    pub fn end_transaction(&self) {
        self.roll_back_to(0);
    }

    /// Waits until other sessions can get the locks that have ended.
    pub async fn await_releases(&self) {
        if self.0.ended.take_news() {
            Box::pin(self.0.ended.await_release(&self.0.node)).await;
        }
    }

    /// Fails, now and from then on, if the local catalog shows that the locks of the session have expired.
    pub fn check_held(&self) -> Result<(), Error> {
        let held = &mut *self.held();
        let one = held.of_session.values().chain(held.of_transaction.values()).next();
        held.has_expired |=
            one.is_some_and(|entry| !self.0.node.catalog.image().catalog.is_lock_held(entry.id));
        if held.has_expired { Err(Reject::LockLost.into()) } else { Ok(()) }
    }

    /// Returns the locks that the commit record has to name; `None` for a mere writer, which may commit in a group.
    pub fn claim(&self) -> Option<Box<LockClaim>> {
        let held = self.held();
        let mut entries = held.of_session.values().chain(held.of_transaction.values());
        let relied_on = entries.find(|entry| {
            !matches!(
                (entry.id.key, entry.wanted.request.mode),
                (LockKey::Table(_), LockMode::RowExclusive)
            )
        });
        let holder = relied_on.map(|entry| entry.wanted.request.owner);
        let holder = holder.or_else(|| held.job.map(|_| self.0.node.owner(self.session_number())));
        Some(Box::new(LockClaim {
            // A fence that the session has dropped would refuse a record without its owner.
            owner: holder.or_else(|| self.0.ended.remaining_owner(&self.0.node))?,
            ending: held.of_transaction.values().map(|entry| entry.id).collect(),
            job: held.job,
            lasting: held.of_session.values().next().map(|entry| entry.id),
        }))
    }

    /// Makes all commits of the session depend on the claim of a job's run.
    pub fn set_job_claim(&self, job: Option<(JobId, Csn)>) {
        self.held().job = job;
    }

    pub fn job_claim(&self) -> Option<(JobId, Csn)> {
        self.held().job
    }

    /// Returns the number of the session at its node.
    pub fn session_number(&self) -> u64 {
        self.0.waiter.session_number()
    }

    /// Returns true if the session must commit by itself.
    pub fn has_claim(&self) -> bool {
        self.claim().is_some()
    }

    /// Returns true if the transaction has locked a table.
    pub fn holds_tables(&self) -> bool {
        let held = self.held();
        !held.written.is_empty()
            || held.of_transaction.keys().any(|(key, _)| matches!(key, LockKey::Table(_)))
    }

    /// Returns true if the transaction keeps the writers of others out of a table, or out of some of its chunks.
    pub fn holds_fence(&self, table: TableId) -> bool {
        self.held().of_transaction.keys().any(|(key, mode)| {
            matches!(*key, LockKey::Table(id) | LockKey::Chunks(id, _) if id == table)
                && mode.excludes_writers()
        })
    }

    /// Returns true if the transaction holds a table in ROW EXCLUSIVE mode at its node.
    pub fn is_writer_of(&self, table: TableId) -> bool {
        self.held().written.contains_key(&table)
    }

    fn new_request(&self, key: LockKey, mode: LockMode, waits: bool) -> Result<WantedLock, Error> {
        let LockHolder { node, waiter, ended, .. } = &*self.0;
        let mut held = self.held();
        if held.of_session.len() + held.of_transaction.len() >= LOCKS_MAX {
            return Err(Error::of(
                "53200",
                format_args!("a session cannot hold more than {LOCKS_MAX} locks"),
            ));
        }
        let request = LockRequest {
            key,
            mode,
            owner: node.owner(waiter.session_number()),
            pid: waiter.pid(),
            serial: node.begin_request(),
            waits,
            is_writer: matches!(key, LockKey::Table(table) if held.written.contains_key(&table)),
        };
        held.last_serial = request.serial;
        Ok(WantedLock { node: Arc::clone(node), request, ended: Arc::clone(ended) })
    }

    fn held(&self) -> MutexGuard<'_, HeldLocks> {
        self.0.held()
    }
}

impl LockHolder {
    fn roll_back_to(&self, savepoints: usize) {
        let mut held = self.held();
        held.savepoints = savepoints;
        held.of_transaction.retain(|_, entry| entry.savepoints < savepoints);
        held.written.retain(|table, before| {
            if *before >= savepoints {
                self.node.end_writer(*table, self.waiter.session_number());
            }
            *before < savepoints
        });
        held.given_way.clear();
        held.times_given_way = 0;
        if held.parts.as_ref().is_some_and(|parts| parts.lock().roll_back_to(savepoints)) {
            self.node.note_freed_parts();
        }
    }

    fn held(&self) -> MutexGuard<'_, HeldLocks> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LockHolder {
    fn drop(&mut self) {
        self.roll_back_to(0);
        if self.held().parts.is_some() {
            self.node.forget_parts(self.waiter.session_number());
        }
    }
}

impl HeldLocks {
    fn entries(&mut self, scope: LockScope) -> &mut HeldEntries {
        match scope {
            LockScope::Session => &mut self.of_session,
            LockScope::Transaction => &mut self.of_transaction,
        }
    }
}
