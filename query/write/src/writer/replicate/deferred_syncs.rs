//! The statements of a transaction block wait for no disk. Its commit asks each replica to sync, by the rules of
//! [`hypertide_proto::deferred_sync`].
//!
//! A replica that has restarted meanwhile gets all parts again, as a new one does. It compares the reservations with the commits
//! since their snapshots, so the transaction fails if another one has taken its rows.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hypertide_proto::{
    deferred_sync::{SyncRequest, UnsyncedDisks},
    ids::Rid,
    wire::storage::Part,
};

use crate::writer::{Share, Writer};

/// Greatest size of a request whose sync is deferred. A load must not outrun the disks.
const DEFERRED_BYTES_MAX: usize = 256 << 10;
/// Time in which no data node restarts, and after which it has written deferred parts by itself. Only reads of own rows rely on it.
const RESTART_TIME_MIN: Duration = Duration::from_millis(100);
/// Time after which a block looks whether the first replica has restarted. That one vouches for nobody much longer.
const BOOT_CHECK_DELAY: Duration = Duration::from_secs(5);

/// The syncs that a transaction has left to its commit.
#[derive(Debug, Default)]
pub(in crate::writer) struct DeferredSyncs {
    /// True while the statements of a block run.
    is_deferring: bool,
    disks: UnsyncedDisks,
    /// The time at which each disk has accepted deferred parts, unless it has replied since.
    accepted_at: BTreeMap<Rid, Instant>,
}

impl Writer {
    /// Sets whether further statements, or parts of one, may follow before the commit.
    pub fn set_in_block(&mut self, is_in_block: bool) {
        self.syncs.is_deferring = is_in_block;
    }

    /// Returns true if further statements, or parts of one, may follow before the commit.
    pub const fn is_in_block(&self) -> bool {
        self.syncs.is_deferring
    }

    pub(in crate::writer) fn choose_sync<'a>(
        &self,
        parts: impl Iterator<Item = &'a Part>,
    ) -> SyncRequest {
        let bytes: usize = parts.map(|part| part.decoded_bytes as usize).sum();
        match self.syncs.is_deferring && bytes <= DEFERRED_BYTES_MAX {
            true => SyncRequest::Deferred,
            false => self.syncs.disks.sync_all(),
        }
    }

    /// Notes a reply, before the parts that it acknowledges.
    pub(in crate::writer) fn note_sync(
        &mut self,
        rid: Rid,
        sync: SyncRequest,
        boot: u64,
        has_parts: bool,
    ) {
        match has_parts && sync == SyncRequest::Deferred {
            true => self.syncs.accepted_at.insert(rid, Instant::now()),
            false => self.syncs.accepted_at.remove(&rid),
        };
        if self.syncs.disks.note_reply(rid, sync, boot) {
            let parked = self.parked.values_mut().map(|parked| &mut parked.share);
            self.shares.values_mut().chain(parked).for_each(|share| share.forget_acks(rid));
        }
    }

    /// Returns true if a replica needs a request even without parts: to sync for the commit, or to show its boot. A restart of
    /// the only replica would fail a read, and the first one must not grant the rows of a lost reservation.
    pub(in crate::writer) fn is_sync_due(&self, share: &Share, rid: Rid) -> bool {
        let is_older = |age| self.syncs.accepted_at.get(&rid).is_some_and(|at| at.elapsed() > age);
        let must_show_boot = || match share.chunk.in_sync.as_slice() {
            [only] => *only == rid && is_older(RESTART_TIME_MIN),
            [first, ..] => *first == rid && share.keyed.is_some() && is_older(BOOT_CHECK_DELAY),
            [] => false,
        };
        self.syncs.disks.contains(rid) && (!self.syncs.is_deferring || must_show_boot())
    }

    /// Returns the disks on which all parts of a share are durable.
    pub(in crate::writer) fn durable_disks(&self, share: &Share) -> Vec<Rid> {
        share.covered().into_iter().filter(|rid| !self.syncs.disks.contains(*rid)).collect()
    }

    /// Forgets the acknowledgements, for a new transaction id.
    pub(in crate::writer) fn forget_syncs(&mut self) {
        self.syncs.disks = UnsyncedDisks::default();
    }
}
