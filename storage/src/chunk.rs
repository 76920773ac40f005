//! The replicas of a data node in memory, as a plain value: pending parts, committed rows, and the progress of each
//! chunk.
//!
//! ```text
//! part      absent --prepare--> pending --commit--> committed --flush--> in a segment
//!                               pending --abort or undo--> absent
//! ```
//!
//! - A transaction's rows are visible as soon as its commit is known. The commit counts as applied only when its
//!   decision is on disk, every earlier commit of the chunk is applied, and `prev` names the last of them. So `applied`
//!   only moves forward, without gaps, and everything up to it is durable.
//! - `flushed <= applied`: only applied commits are written to segments, so that one number tells which commits are
//!   there.
//! - A commit at or before `applied` is never added again, however late a repeated prepare arrives.
//! - If an acknowledged part is found corrupt, its transaction stays pending until its outcome is known: the
//!   acknowledgement may still count towards a commit, so the replica must not pass for complete. If the transaction
//!   was committed, the journal keeps the remaining parts and the decision until the commit has been copied from
//!   another replica; until then every start marks the chunk as damaged.
//! - Replicas that applied the same commits have the same chain hash.
//! - A replica that the catalog has removed stays readable for older snapshots, and is no longer reported
//!   (`chunk/removed.rs`).
//! - If two transactions reserve the same place and neither sees the other, every replica that received both refuses
//!   one of them. Reservations of commits from before a restart, or copied from another replica, are not known in
//!   detail: a transaction whose snapshot lacks such a commit is refused whatever it reserves, unless it has a witness
//!   (`chunk/witness.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{RangeBounds, RangeInclusive},
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::array::RecordBatch;
use hypertide_proto::{
    decision::{ChunkLink, Decision, Fate, chain_after},
    ids::{ChunkId, Csn, Epoch, TxnId},
};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    ChunkSpec, Tombstone,
    compact::SEGMENTS_MAX,
    store::{memory::Charge, spill::SpilledRows},
    tables::{CommitRow, Compressed, PartKey, Point, RecentReservations},
    tombstone::{Delete, DeleteLog},
};

pub(crate) mod claims;
mod contention;
mod due_work;
mod own_deletes;
mod own_view;
pub(crate) mod part_index;
mod removed;
mod replica_map;
mod reports;
mod reserved;
mod scan_view;
mod settled;
mod spilled_parts;
mod tail;
mod undone;
mod witness;

use due_work::DeleteArrival;
pub(crate) use own_deletes::OwnDeletes;
use own_view::OwnViews;
pub(crate) use removed::Presence;
use removed::Removed;
use replica_map::ReplicaMap;
pub(crate) use replica_map::StoreVersion;
pub(crate) use reserved::last_reserved;

/// Hashes a transaction's rows for one chunk: xxh3-128 over the big-endian hashes of its parts, in order of their
/// numbers.
#[must_use]
pub fn part_hash(hashes: impl Iterator<Item = u128>) -> u128 {
    let mut hash = Xxh3::new();
    hashes.for_each(|part| hash.update(&part.to_be_bytes()));
    hash.digest128()
}

/// A part of a transaction with its decoded rows.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) key: PartKey,
    /// The chunk's epoch as the sender knew it.
    pub(crate) epoch: Epoch,
    pub(crate) hash: u128,
    pub(crate) batches: Vec<RecordBatch>,
    /// The rows, if they are in a file instead of `batches`.
    pub(crate) spilled: Option<SpilledRows>,
    /// The delete that this part carries instead of rows.
    pub(crate) tombstone: Option<Tombstone>,
    /// Size of the part in the journal.
    pub(crate) journal_bytes: u64,
    /// Accounts for the memory of the rows until they are dropped.
    pub(crate) charge: Arc<Charge>,
    pub(crate) index: part_index::PartIndex,
}

#[derive(Debug)]
struct Pending {
    parts: BTreeMap<(ChunkId, u32), Arc<Rows>>,
    /// Memory of the parts.
    bytes: usize,
    since: Instant,
    /// Number of a chunk's parts when the deletes among them were applied to the others (`chunk/own_deletes.rs`).
    own_applied: BTreeMap<ChunkId, usize>,
    own_views: OwnViews,
    /// Reservations that may not have been compared with all commits.
    doubtful: BTreeSet<(ChunkId, u32)>,
    /// True if it began before the last restart, and so may have committed before that.
    is_recovered: bool,
}

impl Pending {
    /// Removes the parts in a range, and returns their keys.
    fn remove_parts(&mut self, range: impl RangeBounds<(ChunkId, u32)>) -> Vec<PartKey> {
        let removed = self.parts.extract_if(range, |_, _| true).map(|(_, rows)| {
            self.bytes -= rows.charge.bytes();
            rows.key
        });
        removed.collect()
    }
}

/// A committed transaction's rows in one chunk.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    pub(crate) csn: Csn,
    pub(crate) parts: Vec<Arc<Rows>>,
    /// Those with rows, and those that delete rows. A block has a tombstone for each statement, which a scan must not visit each time.
    row_parts: Vec<Arc<Rows>>,
    deleting_parts: Arc<[Arc<Rows>]>,
    txn: TxnId,
    /// The chunk's previous commit; `None` if the decision did not name the chunk.
    prev: Option<Csn>,
    hash: u128,
    rows: u64,
    bytes: usize,
    /// Size of its spilled rows after decoding.
    spilled_bytes: usize,
    /// Cost of its deletes; 0 if it has none.
    deletes_cost: u64,
    durable: bool,
    since: Instant,
}

/// Summary of a chunk's file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) flushed: Point,
    pub(crate) segments: u64,
    pub(crate) bytes: u64,
    /// Rows removed from the segments because they were deleted.
    pub(crate) removed: u64,
    /// The oldest snapshot that can still be read.
    pub(crate) horizon: Csn,
    /// The last commit that contains a delete.
    pub(crate) deleted: Csn,
    /// Cost of the deletes whose rows are still in the segments.
    pub(crate) deletes: u64,
    pub(crate) compressed: Option<Compressed>,
    pub(crate) cold: crate::tables::ColdPart,
}

#[derive(Debug, Default)]
struct Replica {
    spec: Option<ChunkSpec>,
    stored: Stored,
    applied: Point,
    commits: BTreeMap<Csn, Commit>,
    /// The deletes of `commits`. Each scan adds those that it sees, outside of the lock on the replicas.
    deletes: Arc<DeleteLog>,
    /// The commits with deletes that are not purged yet. Those from a file or a copy count as their last one.
    deleted_at: BTreeMap<Csn, DeleteArrival>,
    /// Reservations of the commits after `known`. Those of `known` and earlier commits are no longer held in detail.
    reserved: BTreeMap<Csn, reserved::CommittedPlaces>,
    reserved_places: usize,
    /// The last commit whose places have given way to their range of time.
    widened: Csn,
    known: Csn,
    /// The latest epoch among the commits, and a commit before which it had begun and this node had started.
    epoch_start: Option<(Epoch, Csn)>,
    /// The reason why the whole replica is unusable.
    damaged: Option<String>,
    /// Corruption found by a scan; the rest of the replica may still be readable.
    suspect: Option<String>,
    /// Set once the catalog no longer has this replica.
    removed: Option<Removed>,
}

/// Result of comparing an incoming part with the parts that are already here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The part is new.
    New,
    /// The same part is already here.
    Known,
    /// A part with the same name but other bytes is already here.
    Conflict,
}

/// Effect of applying a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decided {
    /// No part of the transaction was pending.
    Unknown,
    /// The transaction was aborted and its parts were dropped.
    Aborted {
        /// Parts to remove from the journal.
        removed: Vec<PartKey>,
    },
    /// The transaction was committed and its rows are visible.
    Committed {
        /// Parts to remove from the journal: they were sent again after their commit had been applied.
        removed: Vec<PartKey>,
        /// True if the decision must be written to the journal.
        kept: bool,
    },
}

/// Journal rows that can be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Released {
    pub(crate) parts: Vec<PartKey>,
    pub(crate) decisions: Vec<TxnId>,
}

/// The commits of a chunk that the next flush writes to a segment.
#[derive(Clone, Debug)]
pub(crate) struct FlushPlan {
    pub(crate) spec: ChunkSpec,
    pub(crate) commits: Vec<Commit>,
    /// The chunk's flushed position after the flush.
    pub(crate) to: Point,
    /// The deletes of the commits, which are dropped together with them.
    pub(crate) deletes: Arc<DeleteLog>,
}

/// State of a replica, as needed to copy it or to rebuild the catalog.
#[derive(Clone, Debug, Default)]
pub(crate) struct Standing {
    /// Known once a part has arrived in this run, or from the chunk's file.
    pub(crate) spec: Option<ChunkSpec>,
    pub(crate) stored: Stored,
    pub(crate) applied: Point,
    /// Applied commits that are not in a segment yet.
    pub(crate) recent: Vec<Commit>,
    /// True if some of its bytes are corrupt.
    pub(crate) damaged: bool,
    /// True if an acknowledged part of an undecided transaction is corrupt.
    pub(crate) lost: bool,
}

/// Commits copied from another replica, which are now in the chunk's file.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    pub(crate) spec: ChunkSpec,
    pub(crate) stored: Stored,
    /// True if the copy replaced the whole file, false if it was appended.
    pub(crate) whole: bool,
    /// Transactions whose commits were copied.
    pub(crate) txns: BTreeSet<TxnId>,
    pub(crate) reservations: Option<RecentReservations>,
    pub(crate) at: Instant,
}

/// All replicas of a data node.
#[derive(Debug, Default)]
pub(crate) struct Replicas {
    chunks: ReplicaMap,
    pending: BTreeMap<TxnId, Pending>,
    claims: claims::ClaimQueues,
    /// Corrupt parts in the journal whose transactions are undecided.
    lost: BTreeMap<TxnId, BTreeSet<PartKey>>,
    /// Parts of commits that lack a corrupt part. They are not applied, but stay in the journal to mark the chunk as
    /// damaged.
    gone: BTreeMap<ChunkId, BTreeMap<PartKey, Csn>>,
    /// For each committed transaction, the chunks whose parts are still in the journal.
    journaled: BTreeMap<TxnId, BTreeSet<ChunkId>>,
    /// True if the node had chunks at its start.
    pub(crate) has_restarted: bool,
    /// The latest commit of a transaction that had parts here.
    pub(crate) latest_commit: Csn,
}

impl Replicas {
    /// Registers a chunk file found at the start.
    pub(crate) fn restore(&mut self, chunk: ChunkId, stored: Stored) {
        self.doubt_reservations(Some(chunk));
        let replica = self.chunks.get_or_create(chunk);
        replica.stored = stored;
        replica.applied = stored.flushed;
        replica.forget_reserved(stored.deleted);
        if stored.deletes > 0 {
            replica
                .deleted_at
                .insert(stored.deleted, DeleteArrival { at: None, cost: stored.deletes });
        }
    }

    /// Compares an incoming part with the parts that are already here.
    pub(crate) fn admit(&self, key: PartKey, hash: u128) -> Admission {
        let pending = self.pending.get(&key.txn);
        let pending = pending.and_then(|pending| pending.parts.get(&(key.chunk, key.number)));
        let known = pending.map(|rows| rows.hash).or_else(|| self.committed_hash(key));
        match known {
            None => Admission::New,
            Some(known) if known == hash => Admission::Known,
            Some(_) => Admission::Conflict,
        }
    }

    fn committed_hash(&self, key: PartKey) -> Option<u128> {
        if !self.journaled.get(&key.txn)?.contains(&key.chunk) {
            return None;
        }
        let commits = self.chunks.get(&key.chunk)?.commits.values();
        let mut parts = commits.filter(|commit| commit.txn == key.txn).flat_map(|c| &c.parts);
        parts.find(|rows| rows.key == key).map(|rows| rows.hash)
    }

    /// Adds a part that [`Replicas::admit`] found new and that is not void. Returns the parts that it undoes.
    pub(crate) fn prepare(
        &mut self,
        spec: ChunkSpec,
        rows: Arc<Rows>,
        now: Instant,
    ) -> Vec<PartKey> {
        let undone = self.drop_undone(&rows);
        let key = rows.key;
        self.chunks.get_or_create(key.chunk).spec = Some(spec);
        let pending = self.pending.entry(key.txn);
        let pending = pending.or_insert_with(|| Pending {
            parts: BTreeMap::new(),
            bytes: 0,
            since: now,
            own_applied: BTreeMap::new(),
            own_views: OwnViews::default(),
            doubtful: BTreeSet::new(),
            is_recovered: false,
        });
        pending.bytes += rows.charge.bytes();
        pending.parts.insert((key.chunk, key.number), rows);
        undone
    }

    /// Notes that a part in the journal is corrupt.
    pub(crate) fn lose(&mut self, key: PartKey, what: &str) {
        self.mark_damaged(key.chunk, what);
        self.lost.entry(key.txn).or_default().insert(key);
    }

    /// Applies a commit or abort decided by the Raft log. `durable` is true if the journal already has the decision.
    /// [`Replicas::own_deletes`] must have been applied.
    pub(crate) fn decide(&mut self, decision: &Decision, durable: bool, now: Instant) -> Decided {
        hypertide_proto::self_check!(self.own_deletes(std::slice::from_ref(decision)).is_empty());
        let pending = self.pending.remove(&decision.txn);
        let lost = self.lost.remove(&decision.txn);
        if pending.is_none() && lost.is_none() {
            return Decided::Unknown;
        }
        let is_recovered = pending.as_ref().is_none_or(|pending| pending.is_recovered);
        let parts = pending.map(|pending| pending.parts).unwrap_or_default();
        let lost = lost.unwrap_or_default();
        let Fate::Committed { csn, links } = &decision.fate else {
            let removed = lost.into_iter().chain(parts.values().map(|rows| rows.key)).collect();
            return Decided::Aborted { removed };
        };
        self.latest_commit = self.latest_commit.max(*csn);
        let mut by_chunk: BTreeMap<ChunkId, (Vec<Arc<Rows>>, Vec<PartKey>)> = BTreeMap::new();
        for ((chunk, _), rows) in parts {
            by_chunk.entry(chunk).or_default().0.push(rows);
        }
        for key in lost {
            by_chunk.entry(key.chunk).or_default().1.push(key);
        }
        let (mut removed, mut kept) = (Vec::new(), false);
        for (chunk, (parts, lost)) in by_chunk {
            let replica = self.chunks.get_or_create(chunk);
            let keys = parts.iter().map(|rows| rows.key).chain(lost.iter().copied());
            let prev = prev_of(links, chunk);
            // A commit without a link to this chunk does not belong to it: the rows went to a later generation, or the
            // commit was abandoned here.
            let other = prev.is_none();
            if other || *csn <= replica.applied.csn || replica.commits.contains_key(csn) {
                removed.extend(keys);
                continue;
            }
            kept = true;
            self.journaled.entry(decision.txn).or_default().insert(chunk);
            if !lost.is_empty() {
                self.gone.entry(chunk).or_default().extend(keys.map(|key| (key, *csn)));
                continue;
            }
            let epoch = parts.iter().map(|rows| rows.epoch).max().filter(|_| !is_recovered);
            if epoch > replica.epoch_start.map(|(epoch, _)| epoch) {
                replica.epoch_start = epoch.map(|epoch| (epoch, *csn));
            }
            replica.reserve(*csn, &parts);
            let commit = Commit::new(decision.txn, (*csn, prev), parts, now);
            if commit.deletes_cost > 0 {
                replica
                    .deleted_at
                    .insert(*csn, DeleteArrival { at: Some(now), cost: commit.deletes_cost });
            }
            replica.commits.insert(*csn, Commit { durable, ..commit });
            replica.advance();
        }
        Decided::Committed { removed, kept }
    }

    /// Notes that the decisions of these transactions are on disk.
    pub(crate) fn decisions_durable(&mut self, txns: &[TxnId]) {
        for txn in txns {
            for chunk in self.journaled.get(txn).into_iter().flatten() {
                let Some(replica) = self.chunks.get_mut(chunk) else { continue };
                // Applied commits are durable.
                let commits = replica.commits.range_mut(replica.applied.csn.next()..);
                commits
                    .map(|(_, commit)| commit)
                    .filter(|commit| commit.txn == *txn)
                    .for_each(|commit| commit.durable = true);
                replica.advance();
            }
        }
    }

    /// Returns true if the part is here and its transaction is undecided.
    pub(crate) fn is_pending(&self, key: PartKey) -> bool {
        let pending = self.pending.get(&key.txn);
        pending.is_some_and(|pending| pending.parts.contains_key(&(key.chunk, key.number)))
    }

    /// Returns the memory that the pending rows of a transaction take.
    pub(crate) fn pending_bytes(&self, txn: TxnId) -> usize {
        self.pending.get(&txn).map_or(0, |pending| pending.bytes)
    }

    /// Returns transactions with pending rows in any of these chunks (all chunks if empty), with the age of each.
    pub(crate) fn pending(&self, chunks: &[ChunkId], now: Instant) -> Vec<(TxnId, Duration)> {
        let chunks: BTreeSet<&ChunkId> = chunks.iter().collect();
        let concerned = |pending: &Pending| {
            let has_parts =
                |chunk: &&ChunkId| pending.parts.range(of_chunk(**chunk)).next().is_some();
            match chunks.len() < pending.parts.len() {
                _ if chunks.is_empty() => true,
                true => chunks.iter().any(has_parts),
                false => pending.parts.keys().any(|(chunk, _)| chunks.contains(chunk)),
            }
        };
        let found = self.pending.iter().filter(|(_, pending)| concerned(pending));
        let found =
            found.map(|(txn, pending)| (*txn, now.saturating_duration_since(pending.since)));
        let mut found: BTreeMap<TxnId, Duration> = found.collect();
        for (txn, keys) in &self.lost {
            if chunks.is_empty() || keys.iter().any(|key| chunks.contains(&key.chunk)) {
                // The part was read from the journal at the start, so its age is unknown: treat it as old enough to
                // resolve at once.
                found.insert(*txn, Duration::MAX);
            }
        }
        found.into_iter().collect()
    }

    /// Returns the applied commits of a chunk that are not in a segment yet; `None` if there are none.
    pub(crate) fn plan_flush(&self, chunk: ChunkId) -> Option<FlushPlan> {
        let replica = self.chunks.get(&chunk)?;
        if replica.damaged.is_some() {
            return None;
        }
        let commits: Vec<Commit> = replica
            .commits
            .range(..=replica.applied.csn)
            .map(|(_, commit)| commit.clone())
            .collect();
        let spec = replica.spec.clone()?;
        let deletes = Arc::clone(&replica.deletes);
        (!commits.is_empty()).then_some(FlushPlan { spec, commits, to: replica.applied, deletes })
    }

    /// Lets periodic tasks skip the replicas that are idle now, until these change again.
    pub(crate) fn forget_idle(&mut self) {
        self.chunks.forget_idle();
    }

    /// Records that commits up to `stored.flushed` are in segments, and drops them from memory.
    pub(crate) fn flushed(&mut self, chunk: ChunkId, stored: Stored) -> Released {
        let Some(replica) = self.chunks.get_mut(&chunk) else { return Released::default() };
        assert!(stored.flushed.csn <= replica.applied.csn, "only applied commits are flushed");
        replica.stored = stored;
        let later = replica.commits.split_off(&stored.flushed.csn.next());
        let gone = std::mem::replace(&mut replica.commits, later);
        replica.deletes = Arc::default();
        self.release(chunk, gone.into_values())
    }

    /// Records that a rewrite replaced the chunk's segments.
    pub(crate) fn rewritten(&mut self, chunk: ChunkId, stored: Stored) {
        if let Some(replica) = self.chunks.get_mut(&chunk) {
            assert_eq!(stored.flushed, replica.stored.flushed, "a rewrite takes in no commit");
            replica.stored = stored;
            replica.deleted_at = replica.deleted_at.split_off(&stored.horizon.next());
            // A transaction with an older snapshot can no longer read the chunk.
            replica.forget_reserved(stored.horizon);
        }
    }

    /// Returns the description of a chunk; `None` unless one of its parts arrived in this run.
    pub(crate) fn spec(&self, chunk: ChunkId) -> Option<ChunkSpec> {
        self.chunks.get(&chunk)?.spec.clone()
    }

    /// Adopts the position that a newly opened file reports, unless a flush has changed the file since.
    pub(crate) fn recount(&mut self, chunk: ChunkId, stored: Stored) {
        let Some(replica) = self.chunks.get_mut(&chunk) else { return };
        if stored.flushed == replica.stored.flushed {
            replica.stored = stored;
        } else if stored.flushed.csn > replica.applied.csn && replica.commits.is_empty() {
            // The manifest was older than the file, and the journal no longer has the commits that the file holds.
            self.restore(chunk, stored);
        }
    }

    /// Returns the state of a replica; `None` if nothing of the chunk is here.
    pub(crate) fn standing(&self, chunk: ChunkId) -> Option<Standing> {
        let replica = self.chunks.get(&chunk)?;
        let applied = replica.applied;
        Some(Standing {
            spec: replica.spec.clone(),
            stored: replica.stored,
            applied,
            recent: replica.commits.range(..=applied.csn).map(|(_, c)| c.clone()).collect(),
            damaged: replica.wrong(),
            lost: self.lost.values().flatten().any(|key| key.chunk == chunk),
        })
    }

    /// Adopts commits copied from another replica and drops them from memory. Later commits continue from there.
    pub(crate) fn arrived(&mut self, chunk: ChunkId, arrival: Arrival) -> Released {
        let Arrival { spec, stored, whole, txns, reservations, at } = arrival;
        self.doubt_reservations(Some(chunk));
        let replica = self.chunks.get_or_create(chunk);
        let before = replica.stored.flushed.csn;
        assert!(before <= stored.flushed.csn, "what is in a file is not taken back");
        replica.spec = Some(spec);
        if stored.deletes > 0 && stored.deleted > replica.stored.deleted {
            // The real age of these deletes is unknown, so their rows are kept as if the deletes had arrived now.
            let cost = stored.deletes.saturating_sub(replica.stored.deletes);
            replica.deleted_at.insert(stored.deleted, DeleteArrival { at: Some(at), cost });
        }
        match reservations {
            Some(reservations) => replica.inherit_reserved(reservations, stored.flushed.csn),
            None => replica.forget_reserved(stored.deleted),
        }
        replica.stored = stored;
        replica.applied = stored.flushed;
        if whole {
            (replica.damaged, replica.suspect) = (None, None);
        }
        let later = replica.commits.split_off(&stored.flushed.csn.next());
        let gone = std::mem::replace(&mut replica.commits, later);
        replica.deletes = Arc::default();
        replica.advance();
        let mut released = self.release(chunk, gone.into_values());
        self.release_gone(chunk, stored.flushed.csn, &mut released);
        for txn in txns {
            let Some(pending) = self.pending.get_mut(&txn) else { continue };
            released.parts.extend(pending.remove_parts(of_chunk(chunk)));
        }
        self.pending.retain(|_, pending| !pending.parts.is_empty());
        released
    }

    /// Returns all chunks of which this node holds anything.
    pub(crate) fn chunks(&self) -> Vec<ChunkId> {
        self.chunks.all().map(|(chunk, _)| *chunk).collect()
    }

    /// Drops a chunk.
    pub(crate) fn remove(&mut self, chunk: ChunkId) -> Released {
        let gone = self.chunks.remove(&chunk).map(|replica| replica.commits).unwrap_or_default();
        let mut released = self.release(chunk, gone.into_values());
        self.release_gone(chunk, Csn(u64::MAX), &mut released);
        for pending in self.pending.values_mut() {
            released.parts.extend(pending.remove_parts(of_chunk(chunk)));
        }
        self.pending.retain(|_, pending| !pending.parts.is_empty());
        for keys in self.lost.values_mut() {
            let gone = keys.extract_if(.., |key| key.chunk == chunk);
            released.parts.extend(gone);
        }
        self.lost.retain(|_, keys| !keys.is_empty());
        released
    }

    fn release(&mut self, chunk: ChunkId, commits: impl Iterator<Item = Commit>) -> Released {
        let mut released = Released::default();
        for commit in commits {
            released.parts.extend(commit.parts.iter().map(|rows| rows.key));
            self.release_decision(commit.txn, chunk, &mut released);
        }
        released
    }

    /// Releases the parts and decisions that the journal kept for incomplete commits up to `to`.
    fn release_gone(&mut self, chunk: ChunkId, to: Csn, released: &mut Released) {
        let Some(mut gone) = self.gone.remove(&chunk) else { return };
        let over: Vec<PartKey> = gone.extract_if(.., |_, csn| *csn <= to).map(|(k, _)| k).collect();
        for key in over {
            released.parts.push(key);
            self.release_decision(key.txn, chunk, released);
        }
        if !gone.is_empty() {
            self.gone.insert(chunk, gone);
        }
    }

    fn release_decision(&mut self, txn: TxnId, chunk: ChunkId, released: &mut Released) {
        if let Some(chunks) = self.journaled.get_mut(&txn) {
            chunks.remove(&chunk);
            if chunks.is_empty() {
                self.journaled.remove(&txn);
                released.decisions.push(txn);
            }
        }
    }

    /// Marks a chunk as damaged; the first reason is kept.
    pub(crate) fn mark_damaged(&mut self, chunk: ChunkId, what: &str) {
        let replica = self.chunks.get_or_create(chunk);
        replica.damaged.get_or_insert_with(|| what.to_owned());
    }

    /// Notes that a scan found corrupt bytes.
    pub(crate) fn mark_suspect(&mut self, chunk: ChunkId, what: &str) {
        if let Some(replica) = self.chunks.get_mut(&chunk) {
            replica.suspect.get_or_insert_with(|| what.to_owned());
        }
    }

    /// Returns the fault found in a chunk, even if the rest of it is still readable.
    pub(crate) fn wrong(&self, chunk: ChunkId) -> Option<&str> {
        let replica = self.chunks.get(&chunk)?;
        replica.damaged.as_deref().or(replica.suspect.as_deref())
    }

    /// Returns the reason why a chunk is unusable.
    pub(crate) fn damage(&self, chunk: ChunkId) -> Option<&str> {
        self.chunks.get(&chunk)?.damaged.as_deref()
    }

    /// Returns the chunks with corrupt bytes.
    pub(crate) fn damaged(&self) -> Vec<ChunkId> {
        let damaged = self
            .chunks
            .active()
            .filter(|(_, replica)| replica.wrong() && replica.removed.is_none());
        damaged.map(|(chunk, _)| *chunk).collect()
    }

    /// Checks the invariants listed at the top of this file.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.chunks.check()?;
        for (chunk, replica) in self.chunks.all() {
            if replica.stored.flushed.csn > replica.applied.csn {
                return Err(format!("chunk {chunk} is flushed further than applied"));
            }
            if let Some((csn, _)) = replica.commits.range(..=replica.stored.flushed.csn).next() {
                return Err(format!("chunk {chunk} holds commit {csn} in memory and in a segment"));
            }
            for commit in replica.commits.values() {
                if !self.journaled.get(&commit.txn).is_some_and(|chunks| chunks.contains(chunk)) {
                    return Err(format!(
                        "{} of chunk {chunk} is not known as journaled",
                        commit.txn
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Returns the key range of a chunk's parts within a transaction.
fn of_chunk(chunk: ChunkId) -> RangeInclusive<(ChunkId, u32)> {
    (chunk, 0)..=(chunk, u32::MAX)
}

fn prev_of(links: &[ChunkLink], chunk: ChunkId) -> Option<Csn> {
    links.iter().find(|link| link.chunk == chunk).map(|link| link.prev)
}

impl Commit {
    /// Returns the deletes among its parts.
    pub(crate) fn deletes(&self) -> impl Iterator<Item = Delete> {
        let tombstones = self.deleting_parts.iter().filter_map(|rows| rows.tombstone.as_ref());
        tombstones.map(|tombstone| Delete { csn: self.csn, tombstone: tombstone.without_places() })
    }

    fn new(txn: TxnId, at: (Csn, Option<Csn>), parts: Vec<Arc<Rows>>, since: Instant) -> Self {
        let deletes =
            |rows: &&Arc<Rows>| rows.tombstone.as_ref().is_some_and(Tombstone::takes_rows);
        Self {
            csn: at.0,
            row_parts: parts.iter().filter(|rows| rows.has_rows()).cloned().collect(),
            deleting_parts: parts.iter().filter(deletes).cloned().collect(),
            txn,
            prev: at.1,
            hash: part_hash(parts.iter().map(|rows| rows.hash)),
            rows: parts.iter().map(|rows| rows.count()).sum(),
            bytes: parts.iter().map(|rows| rows.charge.bytes()).sum(),
            spilled_bytes: parts
                .iter()
                .flat_map(|rows| &rows.spilled)
                .map(SpilledRows::decoded_bytes)
                .sum(),
            deletes_cost: Tombstone::cost_of_commit(parts.iter().flat_map(|rows| &rows.tombstone)),
            parts,
            durable: false,
            since,
        }
    }

    /// Returns the history entry that remains once the rows are in a segment.
    pub(crate) fn row(&self) -> CommitRow {
        CommitRow { csn: self.csn, txn: self.txn, hash: self.hash, rows: self.rows }
    }
}

impl Replica {
    /// Returns true if some of its bytes are corrupt.
    fn wrong(&self) -> bool {
        self.damaged.is_some() || self.suspect.is_some()
    }

    fn is_crowded(&self) -> bool {
        self.stored.segments > SEGMENTS_MAX as u64
    }

    /// Returns true if there is nothing to flush, purge, merge, repair or delete.
    fn is_idle(&self) -> bool {
        let is_settled = self.commits.is_empty() && self.stored.deletes == 0 && !self.is_crowded();
        is_settled && !self.wrong() && self.removed.is_none()
    }

    /// Applies commits for as long as the next one is durable and follows the last applied one.
    fn advance(&mut self) {
        use std::ops::Bound::{Excluded, Unbounded};
        while let Some((csn, next)) =
            self.commits.range((Excluded(self.applied.csn), Unbounded)).next()
        {
            if next.prev.is_some_and(|prev| prev < self.applied.csn) {
                let applied = self.applied.csn;
                let what =
                    format!("commit {csn} does not follow the last applied commit {applied}");
                self.damaged.get_or_insert(what);
            }
            if !next.durable || next.prev != Some(self.applied.csn) {
                return;
            }
            self.applied = Point {
                csn: *csn,
                chain: chain_after(self.applied.chain, *csn, next.hash),
                rows: self.applied.rows + next.rows,
            };
        }
    }

    /// Returns the last commit up to which none is missing. Other than applied ones, the last of them need not be durable.
    fn held(&self) -> Csn {
        let mut held = self.applied.csn;
        for (csn, commit) in self.commits.range(held.next()..) {
            if commit.prev != Some(held) {
                break;
            }
            held = *csn;
        }
        held
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::Schema;
    use hypertide_proto::ids::{AccessId, Boot, TableId};

    use super::*;
    use crate::OwnParts;

    const CHUNK: ChunkId = ChunkId(7);

    fn txn(seq: u64) -> TxnId {
        TxnId { access: AccessId(1), boot: Boot(1), seq }
    }

    fn prepare(replicas: &mut Replicas, seq: u64, hash: u128) -> PartKey {
        let key = PartKey { txn: txn(seq), chunk: CHUNK, number: 0 };
        assert_eq!(replicas.admit(key, hash), Admission::New);
        let spec = ChunkSpec {
            chunk: CHUNK,
            table: TableId(1),
            time_column: None,
            order_columns: Vec::new(),
            origin: Vec::new(),
        };
        let charge = Arc::default();
        let epoch = Epoch(0);
        let batches = vec![RecordBatch::new_empty(Arc::new(Schema::empty()))];
        let (tombstone, journal_bytes) = (None, 100);
        let rows = Rows {
            key,
            epoch,
            hash,
            batches,
            tombstone,
            journal_bytes,
            charge,
            spilled: None,
            index: Default::default(),
        };
        replicas.prepare(spec, Arc::new(rows), Instant::now());
        key
    }

    fn commit(seq: u64, csn: u64, prev: u64) -> Decision {
        let links = vec![ChunkLink { chunk: CHUNK, prev: Csn(prev) }];
        Decision { txn: txn(seq), fate: Fate::Committed { csn: Csn(csn), links } }
    }

    fn applied(replicas: &Replicas) -> (u64, u128) {
        let report = replicas.report(&[CHUNK])[0];
        (report.applied_csn.0, report.chain)
    }

    #[test]
    fn commits_in_any_order_give_one_chain() {
        let mut chains = BTreeSet::new();
        let orders = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
        for order in orders {
            let mut replicas = Replicas::default();
            for seq in 1..=3 {
                prepare(&mut replicas, seq, seq.into());
            }
            for seq in order {
                let decision = commit(seq, seq * 10, (seq - 1) * 10);
                replicas.decide(&decision, true, Instant::now());
                // The rows are visible at once, even if an earlier commit is missing.
                assert_eq!(replicas.view(CHUNK, Csn(seq * 10), None).recent.len(), {
                    let taken = order.iter().take_while(|other| **other != seq);
                    taken.filter(|other| **other < seq).count() + 1
                });
                assert_eq!(replicas.check(), Ok(()));
            }
            assert_eq!(applied(&replicas).0, 30);
            chains.insert(applied(&replicas).1);
        }
        assert_eq!(chains.len(), 1);
    }

    #[test]
    fn a_commit_counts_as_applied_only_when_its_decision_is_durable() {
        let mut replicas = Replicas::default();
        prepare(&mut replicas, 1, 1);
        replicas.decide(&commit(1, 10, 0), false, Instant::now());
        assert_eq!(applied(&replicas).0, 0);
        assert!(replicas.plan_flush(CHUNK).is_none());
        replicas.decisions_durable(&[txn(1)]);
        let chain = chain_after(0, Csn(10), part_hash([1].into_iter()));
        assert_eq!(applied(&replicas), (10, chain));
    }

    #[test]
    fn a_late_repeat_of_a_flushed_part_is_not_taken_in_again() {
        let mut replicas = Replicas::default();
        let key = prepare(&mut replicas, 1, 1);
        replicas.decide(&commit(1, 10, 0), true, Instant::now());
        assert_eq!(replicas.admit(key, 1), Admission::Known);
        assert_eq!(replicas.admit(key, 2), Admission::Conflict);
        let to = replicas.plan_flush(CHUNK).expect("there is a commit").to;
        let stored = Stored { flushed: to, segments: 1, bytes: 1, ..Stored::default() };
        let released = replicas.flushed(CHUNK, stored);
        assert_eq!(released, Released { parts: vec![key], decisions: vec![txn(1)] });
        // The same part arrives once more: it stays pending until its outcome is asked for again.
        prepare(&mut replicas, 1, 1);
        assert_eq!(replicas.pending(&[], Instant::now()).len(), 1);
        let again = replicas.decide(&commit(1, 10, 0), false, Instant::now());
        assert_eq!(again, Decided::Committed { removed: vec![key], kept: false });
        assert!(replicas.view(CHUNK, Csn(99), None).recent.is_empty());
        assert_eq!(replicas.check(), Ok(()));
    }

    #[test]
    fn a_commit_into_the_past_marks_the_chunk() {
        let mut replicas = Replicas::default();
        prepare(&mut replicas, 1, 1);
        prepare(&mut replicas, 2, 2);
        replicas.decide(&commit(1, 10, 0), true, Instant::now());
        assert_eq!(replicas.damage(CHUNK), None);
        replicas.decide(&commit(2, 20, 5), true, Instant::now());
        assert!(
            replicas
                .damage(CHUNK)
                .is_some_and(|what| what.contains("does not follow the last applied commit 10"))
        );
    }

    #[test]
    fn own_rows_are_seen_and_aborted_ones_go() {
        let mut replicas = Replicas::default();
        let key = prepare(&mut replicas, 1, 1);
        assert_eq!(replicas.view(CHUNK, Csn(0), Some(OwnParts::all(txn(1)))).recent.len(), 1);
        let before = OwnParts { txn: txn(1), parts: key.number };
        assert!(replicas.view(CHUNK, Csn(0), Some(before)).recent.is_empty());
        let more = OwnParts { txn: txn(1), parts: key.number + 2 };
        assert!(replicas.view(CHUNK, Csn(0), Some(more)).lacks_own);
        assert!(!replicas.view(CHUNK, Csn(0), Some(before)).lacks_own);
        assert_eq!(replicas.view(CHUNK, Csn(0), Some(OwnParts::all(txn(2)))).recent.len(), 0);
        let decision = Decision { txn: txn(1), fate: Fate::Aborted };
        let decided = replicas.decide(&decision, false, Instant::now());
        assert_eq!(decided, Decided::Aborted { removed: vec![key] });
        assert_eq!(replicas.decide(&decision, false, Instant::now()), Decided::Unknown);
        assert!(replicas.view(CHUNK, Csn(0), Some(OwnParts::all(txn(1)))).recent.is_empty());
    }

    #[test]
    fn a_lost_part_keeps_its_transaction_open_until_it_is_decided() {
        let mut replicas = Replicas::default();
        let kept = prepare(&mut replicas, 1, 1);
        let lost = PartKey { number: 1, ..kept };
        replicas.lose(lost, "wrong bytes");
        replicas.lose(PartKey { txn: txn(2), ..lost }, "wrong bytes");
        let pending = |replicas: &Replicas, chunk| {
            let pending = replicas.pending(&[chunk], Instant::now());
            pending.into_iter().map(|(txn, _)| txn.seq).collect::<Vec<_>>()
        };
        assert_eq!(pending(&replicas, CHUNK), [1, 2]);
        assert!(pending(&replicas, ChunkId(8)).is_empty());
        assert!(replicas.standing(CHUNK).is_some_and(|standing| standing.lost));
        let aborted = Decision { txn: txn(2), fate: Fate::Aborted };
        let decided = replicas.decide(&aborted, false, Instant::now());
        let removed = vec![PartKey { txn: txn(2), ..lost }];
        assert_eq!(decided, Decided::Aborted { removed });
        // A commit that lacks a part is not applied: the journal keeps it until the commit is copied from another
        // replica.
        let decided = replicas.decide(&commit(1, 10, 0), true, Instant::now());
        assert_eq!(decided, Decided::Committed { removed: vec![], kept: true });
        assert_eq!(applied(&replicas).0, 0);
        assert!(replicas.view(CHUNK, Csn(99), None).recent.is_empty());
        assert!(replicas.standing(CHUNK).is_some_and(|standing| !standing.lost));
        assert_eq!(replicas.check(), Ok(()));
        let spec = ChunkSpec {
            chunk: CHUNK,
            table: TableId(1),
            time_column: None,
            order_columns: Vec::new(),
            origin: Vec::new(),
        };
        let arrival = |csn| {
            let flushed = Point { csn: Csn(csn), chain: 1, rows: 1 };
            let stored = Stored { flushed, segments: 1, bytes: 1, ..Stored::default() };
            Arrival {
                spec: spec.clone(),
                stored,
                whole: true,
                txns: BTreeSet::new(),
                reservations: None,
                at: Instant::now(),
            }
        };
        assert_eq!(replicas.arrived(CHUNK, arrival(5)), Released::default());
        let expected = Released { parts: vec![kept, lost], decisions: vec![txn(1)] };
        assert_eq!(replicas.arrived(CHUNK, arrival(10)), expected);
        assert!(replicas.damaged().is_empty());
        replicas.lose(PartKey { txn: txn(3), ..lost }, "wrong bytes");
        let released = replicas.remove(CHUNK);
        assert_eq!(released.parts, [PartKey { txn: txn(3), ..lost }]);
        assert!(pending(&replicas, CHUNK).is_empty());
    }

    #[test]
    fn removing_a_chunk_releases_all_of_it() {
        let mut replicas = Replicas::default();
        let first = prepare(&mut replicas, 1, 1);
        let second = prepare(&mut replicas, 2, 2);
        replicas.decide(&commit(1, 10, 0), true, Instant::now());
        let released = replicas.remove(CHUNK);
        assert_eq!(released, Released { parts: vec![first, second], decisions: vec![txn(1)] });
        assert!(replicas.report(&[]).is_empty());
        assert!(replicas.pending(&[], Instant::now()).is_empty());
    }

    #[test]
    fn hashes_are_pinned() {
        // Other crates compute the same hash: a change breaks every running cluster.
        assert_eq!(part_hash([1, 2].into_iter()), 0x4383_336a_530c_1643_aa86_cf9c_7161_68f7);
    }
}
