//! Undoes the latest writes of a transaction, for ROLLBACK TO SAVEPOINT and for a statement that runs again.
//!
//! Marks divide a transaction into steps. An undo adds one undo part to each chunk that was written since its mark
//! ([`super::share`]); earlier parts keep their reservations and are not sent again. It works on a writer in any state, also
//! after an error or a cancellation.
//!
//! Below [`ClusterVersion::LOCKS`], data nodes know no undo parts. The remaining parts then continue under a new transaction id.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use hypertide_proto::{
    deferred_sync::SyncRequest,
    ids::{ChunkId, Rid, TxnId},
    version::ClusterVersion,
    wire::storage::Part,
};
use hypertide_runtime::Error;
use tokio::task::{JoinHandle, JoinSet};

use super::{AppendBuffer, CommitProgress, Share, Writer, replicate::wire_part};
use crate::{
    deliver::{Shipment, prepare},
    write_context::WriteContext,
};

/// Longest wait until the data nodes have released reservations. The release then continues in the background.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Attempts to deliver an undo part by itself. A replica that misses all keeps the reservations until the transaction ends.
const RELEASE_ATTEMPTS: u32 = 3;

/// A point in a transaction, and the step that begins there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteMark(u64);

impl WriteMark {
    /// The point before all writes.
    pub const START: Self = Self(0);

    pub(super) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A mark, and the rows before it that are in no part yet.
#[derive(Debug)]
pub(super) struct BufferedMark {
    pub(super) mark: WriteMark,
    buffer: AppendBuffer,
}

impl BufferedMark {
    pub(super) fn at(mark: WriteMark) -> Self {
        Self { mark, buffer: AppendBuffer::default() }
    }
}

/// A share that the commit leaves out, so that data nodes discard its parts: all are void, or the transaction has dropped the
/// chunk.
#[derive(Debug)]
pub(super) struct ParkedShare {
    since: WriteMark,
    pub(super) share: Share,
}

impl Writer {
    /// Returns a mark behind all rows that the writer has accepted. Sends nothing.
    pub async fn mark(&mut self) -> Result<WriteMark, Error> {
        self.encode_gathered();
        self.keep_encoded(0).await?;
        self.step = self.step.next();
        Ok(self.step)
    }

    /// Like [`Writer::mark`], but leaves the rows in the buffer if they [may stay](Self::may_keep_buffer).
    pub(super) async fn mark_with_buffer(&mut self) -> Result<BufferedMark, Error> {
        if !self.is_buffering() || !self.may_keep_buffer() {
            return self.mark().await.map(BufferedMark::at);
        }
        self.step = self.step.next();
        Ok(BufferedMark { mark: self.step, buffer: self.buffer.clone() })
    }

    /// Discards the writes since a mark, which stays valid. Their reservations end in the background.
    pub fn undo(&mut self, mark: WriteMark) {
        self.undo_with_buffer(&BufferedMark::at(mark));
    }

    /// Like [`Writer::undo`]. Parts that were made of the buffered rows since are void, so these rows return to the buffer.
    pub(super) fn undo_with_buffer(&mut self, to: &BufferedMark) {
        let mark = to.mark;
        let returning = self.parked.extract_if(.., |_, parked| parked.since >= mark);
        self.shares.extend(returning.map(|(chunk, parked)| (chunk, parked.share)));
        let has_voided = self.void_parts(mark);
        self.row_moves.undo(mark);
        for share in self.shares.values_mut() {
            while let Some((_, table)) = share.earlier_tables.pop_if(|(step, _)| *step >= mark) {
                share.table = table;
            }
        }
        self.buffer = to.buffer.clone();
        self.charge_parts();
        let buffered = self.buffer.chunks();
        self.park_shares(|share| {
            share.readable_count() == 0 && !buffered.contains(&share.chunk.id)
        });
        self.found.clear();
        self.edges.clear();
        if has_voided && !self.has_undo_parts() {
            self.restart();
        }
        self.release_void_parts();
    }

    /// Makes the parts since a mark void, but keeps the chunks that were found for them. Returns false if there were none.
    pub(super) fn void_parts(&mut self, mark: WriteMark) -> bool {
        let has_unanswered = !self.under_way.is_empty() || !self.refusals.is_empty();
        self.under_way = JoinSet::new();
        self.buffer = AppendBuffer::default();
        self.references.known.clear();
        self.gathers.clear();
        self.encoding.clear();
        self.failed = None;
        self.closed = None;
        let mut has_voided = false;
        for share in self.shares.values_mut() {
            has_voided |= !share.void_since(mark, has_unanswered).is_empty();
        }
        self.recount_parts();
        has_voided
    }

    /// Measures the parts after some have become void.
    pub(super) fn recount_parts(&mut self) {
        let parts = self.all_shares().flat_map(Share::live_parts);
        self.kept_bytes = parts.map(|part| part.payload.len()).sum();
        self.lists.bytes =
            self.all_shares().map(|share| share.listed_bytes_since(WriteMark::START)).sum();
        self.charge_parts();
    }

    /// Takes shares out of the commit. No rows may be buffered or collected for them.
    pub(super) fn park_shares(&mut self, is_parked: impl Fn(&Share) -> bool) {
        let since = self.step;
        let shares = self.shares.extract_if(.., |_, share| is_parked(share));
        for (chunk, share) in shares.filter(|(_, share)| share.count() > 0) {
            self.parked.insert(chunk, ParkedShare { since, share });
            self.is_known_elsewhere = true;
        }
        self.found.retain(|_, chunk| self.shares.contains_key(chunk));
    }

    /// Returns true if all data nodes understand undo parts and claims.
    pub(super) fn has_undo_parts(&self) -> bool {
        self.context.catalog.image().catalog.cluster_version() >= ClusterVersion::LOCKS
    }

    /// Aborts the transaction, and continues under a new id with the parts that are not void. None of them counts as sent.
    /// Returns the task that tells the data nodes.
    pub(super) fn restart(&mut self) -> Option<JoinHandle<()>> {
        let aborting = self.abort_in_background();
        self.txn = self.context.catalog.begin();
        self.waiter.adopt(&self.txn);
        self.forget_syncs();
        self.refresh();
        self.shares.values_mut().for_each(Share::renumber);
        self.parked.retain(|_, parked| {
            parked.share.renumber();
            parked.share.count() > 0
        });
        self.is_known_elsewhere = false;
        aborting
    }

    /// Aborts the transaction, and waits a short time until other transactions can have its rows.
    pub async fn roll_back(mut self) {
        self.abandon_statement();
        if self.all_shares().any(|share| share.keyed.is_some()) {
            let aborting = self.abort_in_background();
            self.releases.extend(aborting);
            self.progress = CommitProgress::Ended;
        }
        self.await_releases().await;
    }

    /// Sends undo parts in the background, if replicas may hold what they undo. The commit does not rely on these requests.
    pub(super) fn release_void_parts(&mut self) {
        let image = self.context.catalog.image();
        let mut by_disk: BTreeMap<Rid, Vec<Part>> = BTreeMap::new();
        let parked = self.parked.values_mut().map(|parked| &mut parked.share);
        for share in self.shares.values_mut().chain(parked).filter(|share| share.needs_release) {
            share.needs_release = false;
            let Some(chunk) = image.catalog.chunk(share.chunk.id) else { continue };
            for number in share.readable_count()..share.count() {
                let Some(part) = share.part(number) else { continue };
                for rid in chunk.write_set() {
                    by_disk.entry(rid).or_default().push(wire_part(
                        &image.catalog,
                        share,
                        number,
                        part,
                    ));
                }
            }
        }
        if !by_disk.is_empty()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let sending = send_undo_parts(Arc::clone(&self.context), self.txn.id(), by_disk);
            self.releases.retain(|task| !task.is_finished());
            self.releases.push(runtime.spawn(sending));
        }
    }

    /// Waits a short time until other transactions can have the rows that were undone.
    pub async fn await_releases(&mut self) {
        if !self.releases.is_empty() {
            tokio::time::timeout(RELEASE_TIMEOUT, join_all(self.releases.drain(..))).await.ok();
        }
    }

    /// Returns the share of a chunk in which all parts are void, so that its numbers continue.
    pub(super) fn unpark_share(&mut self, chunk: ChunkId) -> Option<Share> {
        let share = self.parked.remove(&chunk)?.share;
        assert_eq!(share.readable_count(), 0, "the transaction has dropped chunk {chunk}");
        Some(share)
    }
}

async fn send_undo_parts(
    context: Arc<WriteContext>,
    txn: TxnId,
    by_disk: BTreeMap<Rid, Vec<Part>>,
) {
    let deadline = Instant::now() + context.commit_deadline;
    let context = &context;
    let send = |(rid, parts): (Rid, Vec<Part>)| async move {
        for _ in 0..RELEASE_ATTEMPTS {
            let shipment = Shipment {
                txn,
                rid,
                parts: parts.clone(),
                absent_keys: Vec::new(),
                sync: SyncRequest::Deferred,
            };
            match prepare(context, shipment, deadline).await {
                Ok(_) => return,
                Err(refused) => tracing::debug!(%txn, error = %refused.error, "undo not delivered"),
            }
            tokio::time::sleep(RELEASE_TIMEOUT).await;
        }
    };
    join_all(by_disk.into_iter().map(send)).await;
}
