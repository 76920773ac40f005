//! Repair of a damaged chunk: by a replaced disk that returns, or by an operator who accepts the loss of commits.
//!
//! A chunk is damaged when the last disk with all its commits is gone. Other disks may hold the first part of its
//! commits. No automatic rule may take that part for the whole, so readers are refused. An operator can decide to
//! continue with one of these replicas; the commits that it lacks are lost for good.
//!
//! - The chunk records the lost commits as a range of CSNs. CSNs are never reused, so a replica that holds one of them
//!   and returns later is recognised as diverged.
//! - The lost commits are removed from the decisions about their transactions. Otherwise a data node that still waits
//!   with parts of them could append them after the last remaining commit.
//! - The chosen replica is the only one afterwards. All others are copied from it again.
//! - Write ids are kept. If a write is lost only in part, a retry would otherwise duplicate the rest.

use std::fmt;

use hypertide_proto::{
    decision::Fate,
    ids::{ChunkId, Csn, Rid, TxnId},
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Asked, Catalog, Chunk, ChunkState, DataNode, Decided, Held, KeyClasses, Outcome, Reject,
    RowKey, Tail, apply::Step,
};

/// A range of lost commits of a chunk: after the first CSN, up to and including the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Loss {
    /// The last commit before the loss.
    pub after: Csn,
    /// The last lost commit.
    pub up_to: Csn,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {}]", self.after, self.up_to)
    }
}

impl Chunk {
    /// Returns true if the replica is a member or has left.
    pub(crate) fn knows(&self, rid: Rid) -> bool {
        self.has_member(rid) || self.left.iter().any(|(left, _)| *left == rid)
    }

    /// Returns true if `held` can be a position in this chunk's commits, as far as the catalog can tell.
    fn may_hold(&self, held: &Held) -> bool {
        let none = (held.csn == Csn(0)) == (held.chain == 0);
        none && (held.csn < self.last_csn || self.ends_at(held))
    }
}

impl Catalog {
    /// Records what a reset disk still holds of a chunk that it is not in sync with. That is either every commit, so
    /// that the replica may return, or part of a damaged chunk, which must not be deleted before an operator has
    /// decided.
    pub(crate) fn note_rest(&mut self, rid: Rid, held: &Held, step: &mut Step) {
        let Some(chunk) = self.chunks.get(&held.chunk) else { return };
        let of_use = chunk.state == ChunkState::Damaged || chunk.ends_at(held);
        if of_use && !chunk.knows(rid) && held.csn > Csn(0) && chunk.may_hold(held) {
            let mut chunk = chunk.clone();
            chunk.left.push((rid, held.csn));
            self.put_chunk(chunk, step);
        }
    }

    /// Returns true if a chunk needs this replica, even from a disk that it does not list: it is damaged, or the replica is
    /// complete and no other one serves. The disk `leaving` does not count, because it is about to be reset.
    pub(crate) fn needs_replica(&self, held: &Held, leaving: Option<Rid>) -> bool {
        let Some(chunk) = self.chunks.get(&held.chunk) else { return false };
        let others = || chunk.in_sync.iter().filter(|rid| Some(**rid) != leaving);
        let is_served = others().any(|rid| self.data_node(rid.node).is_some_and(DataNode::serves));
        let has_diverged =
            chunk.lost.iter().any(|loss| loss.after < held.csn && held.csn <= loss.up_to);
        let is_usable = held.csn > Csn(0) && chunk.may_hold(held) && !has_diverged;
        self.cluster_version() >= ClusterVersion::CONCURRENT_CLIENTS
            && is_usable
            && (others().next().is_none() || (!is_served && chunk.ends_at(held)))
    }

    /// Takes a replica of a reset disk that its chunk needs. The running hash proves a complete one, which ends the damage.
    pub(crate) fn salvage_replica(&mut self, rid: Rid, held: &Held, step: &mut Step) {
        if !self.needs_replica(held, None) {
            return;
        }
        self.note_rest(rid, held, step);
        let is_repaired =
            |chunk: &&Chunk| chunk.state == ChunkState::Damaged && chunk.ends_at(held);
        if let Some(mut chunk) = self.chunks.get(&held.chunk).filter(is_repaired).cloned() {
            chunk.enter(rid);
            chunk.epoch = chunk.epoch.next();
            self.put_replicas(chunk, step);
            self.note_applied(rid, (held.chunk, held.csn), step);
        }
    }

    /// Makes one replica the whole content of a damaged chunk.
    pub(crate) fn accept_loss(
        &mut self,
        rid: Rid,
        (held, rows): (&Held, u64),
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.current_node(rid)?;
        let chunk = self.existing_chunk(held.chunk)?;
        if chunk.state != ChunkState::Damaged {
            let message = format!("chunk \"{}\" is {}, not damaged", chunk.name, chunk.state);
            return Err(Reject::Replica(message));
        }
        if !chunk.left.iter().any(|(left, _)| *left == rid) || !chunk.may_hold(held) {
            let message = format!("{rid} has no usable replica of chunk \"{}\"", chunk.name);
            return Err(Reject::Replica(message));
        }
        let loss = Loss { after: held.csn, up_to: chunk.last_csn };
        let mut chunk = chunk.clone();
        (chunk.in_sync, chunk.joining, chunk.left) = (vec![rid], Vec::new(), Vec::new());
        (chunk.last_csn, chunk.chain, chunk.rows) = (held.csn, held.chain, rows);
        // The box may already have an open chunk of a later generation.
        (chunk.state, chunk.epoch) = (ChunkState::Sealed, chunk.epoch.next());
        chunk.compressed = chunk.compressed.filter(|compressed| compressed.csn <= held.csn);
        chunk.asked = chunk.asked.map(|asked| {
            let up_to = asked.up_to.map(|csn| csn.min(held.csn));
            Asked { up_to, ..asked }
        });
        chunk.lost.extend((loss.after < loss.up_to).then_some(loss));
        let id = chunk.id;
        self.release(id, loss.up_to);
        self.unlink(id, loss.after, step);
        self.mark_key_removal(chunk.table, KeyClasses::ALL, step);
        self.put_chunk(chunk, step);
        self.archive_loss(id, loss.after, loss.up_to, step);
        self.note_lost_rows(id, step);
        let applied = [(rid, held.csn)].into_iter().collect();
        self.tails.insert(id, Tail { applied, floor: held.csn });
        step.changes.touch(RowKey::Tail(id));
        Ok(Outcome::LossAccepted { chunk: id, loss })
    }

    /// Removes the chunk from decisions about commits after `after`.
    fn unlink(&mut self, chunk: ChunkId, after: Csn, step: &mut Step) {
        let names = |decided: &Decided| match &decided.fate {
            Fate::Committed { csn, links } => {
                *csn > after && links.iter().any(|link| link.chunk == chunk)
            }
            Fate::Aborted => false,
        };
        let lost = self.decided.iter().filter(|(_, decided)| names(decided));
        let lost: Vec<(TxnId, Decided)> = lost.map(|(txn, at)| (*txn, at.clone())).collect();
        for (txn, mut decided) in lost {
            if let Fate::Committed { links, .. } = &mut decided.fate {
                links.retain(|link| link.chunk != chunk);
            }
            self.decided.insert(txn, decided);
            step.changes.touch(RowKey::Decided(txn));
        }
    }
}
