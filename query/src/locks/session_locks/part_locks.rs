//! Locks of parent keys and chunks. Writers hold them at their access node, and those who remove one wait for these writers.
//!
//! New writers queue behind a waiting remover, so it soon *gives way*: it ends its request, waits for the open writers without
//! stopping anybody, and asks again with twice the patience.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::future::try_join_all;
use hypertide_meta::catalog::{LockEntry, LockKey, LockMode, LockOwner};
use hypertide_proto::ids::TableId;

use super::{LockScope, SessionLocks};
use crate::{
    Error,
    locks::{TablePart, lock_request::WantedLock},
};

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
pub(crate) enum LockPatience {
    NoWait,
    /// The caller goes on with [`SessionLocks::give_way`] if open writers last.
    GivesWay,
    Waits,
}

impl SessionLocks {
    /// Holds parts of a table for the transaction, without a message unless another session removes one. Returns true after a wait.
    pub(crate) async fn hold_parts(
        &self,
        table: TableId,
        mut parts: BTreeSet<TablePart>,
    ) -> Result<bool, Error> {
        let mut has_waited = false;
        while let Some(key) = self.try_hold_parts(table, &mut parts, has_waited) {
            let mode = key.writer_mode().expect("parts have writers");
            Box::pin(self.acquire(key, mode, LockScope::Transaction, true)).await?;
            has_waited = true;
        }
        Ok(has_waited)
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
                let awaits_session = used.uses(key) && may_await(entry, own);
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

    /// Returns true if the transaction has this entry in the lock table.
    pub(crate) fn holds(&self, key: LockKey, mode: LockMode) -> bool {
        self.held().of_transaction.contains_key(&(key, mode))
    }

    /// Returns true if the transaction may lock that many more parent keys one by one.
    pub(crate) fn has_room_for(&self, keys: usize) -> bool {
        self.held().of_transaction.len() + keys <= SINGLE_KEYS_MAX
    }

    /// Locks objects for the transaction. Returns those that it has not got; after giving way, only the first of them.
    pub(crate) async fn acquire_all(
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
        let factor = 1_u32 << self.held().times_given_way.min(DOUBLINGS_MAX);
        let gives_way_at =
            (patience == LockPatience::GivesWay).then(|| Instant::now() + FIRST_PATIENCE * factor);
        let mut refused = BTreeSet::new();
        for wanted in requests {
            let key = wanted.request.key;
            if !self.keep_once_granted(wanted, LockScope::Transaction, gives_way_at).await? {
                refused.insert(key);
                if patience == LockPatience::GivesWay {
                    self.held().given_way = Some(key);
                    break;
                }
            }
        }
        Ok(refused)
    }

    /// Returns a mark between the requests so far and later ones.
    pub(crate) fn last_request(&self) -> u64 {
        self.held().last_serial
    }

    /// Ends the locks for removals since a mark, whose work the caller has undone. Then waits for the writers to which a request has
    /// given way, if any.
    pub(crate) async fn give_way(&self, mark: u64) -> Result<(), Error> {
        self.held().of_transaction.retain(|(key, mode), entry| {
            let removes = TablePart::covered_by(*key).is_some() && key.writer_mode() != Some(*mode);
            !removes || entry.wanted.request.serial <= mark
        });
        let Some(key) = self.held().given_way.take() else { return Ok(()) };
        self.held().times_given_way += 1;
        let wanted = self.new_request(key, LockMode::RowShare, true)?;
        wanted.send().await?;
        wanted.await_grant(&self.0.waiter, None).await.map(drop)
    }
}

/// Returns true if an entry waits for a writer, or for the first report of its node.
fn may_await(entry: &LockEntry, writer: LockOwner) -> bool {
    let reported = entry.writers.get(&writer.access);
    reported.is_some_and(|open| open.as_ref().is_none_or(|open| open.contains(&writer)))
}
