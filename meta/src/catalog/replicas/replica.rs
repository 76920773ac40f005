//! Changes of a chunk's replica set: shrinking, returning, joining, and the reset of a lost disk.
//!
//! ```text
//! none --start join--> joining --finish join--> in sync --shrink--> left --start join--> joining ...
//!      --return, holding every commit-------->         --remove--> none
//! any  --reset of the disk--> none, or the previous state under the next incarnation
//! ```
//!
//! **Entering the in-sync set.** A replica may enter if it holds every commit up to some position, proved by the
//! running hash, and if every later commit needed its acknowledgement. `start join` fixes the position and `finish
//! join` takes the proof. `return` does both at once for a replica that already holds the last commit; no commit can
//! intervene within one command.
//!
//! **Leaving it.** A replica may leave while another in-sync replica remains. Only the loss of a disk removes the last
//! one. Then a replica that left and has missed no commit since takes its place; if there is none, the chunk is
//! damaged.
//!
//! **Reset of a disk.** A disk keeps its chunks if it proves, by the running hash, that it holds their last commit and
//! so every earlier one. Undecided batches may be lost; their acknowledgements no longer count, because they name the
//! previous incarnation (and, for keyed parts, the previous epoch). Their coordinators prepare them again, and
//! reservations from the lost journal are made again or refused. A chunk without commits needs no proof. A replica that
//! had left or was joining, and holds the last commit, is recorded as one that left complete. If the reset leaves a
//! chunk damaged, the catalog still records what the disk holds, so that an operator can decide about it (`loss.rs`).

use std::collections::BTreeMap;

use hypertide_proto::ids::{ChunkId, Csn, DiskId, Epoch, Rid};

use crate::catalog::{
    Catalog, Chunk, ChunkState, DataNode, DiskState, Health, Held, Joiner, Outcome, Reject, RowKey,
    apply::Step,
};

impl Chunk {
    /// Returns true if the replica is in sync or joining.
    #[must_use]
    pub fn has_member(&self, rid: Rid) -> bool {
        self.members().any(|member| member == rid)
    }

    /// Removes the disk from all lists. Returns true if it was a member.
    fn take_off(&mut self, rid: Rid) -> bool {
        let was = self.has_member(rid);
        self.in_sync.retain(|other| *other != rid);
        self.joining.retain(|joiner| joiner.rid != rid);
        self.left.retain(|(other, _)| *other != rid);
        was
    }

    pub(super) fn enter(&mut self, rid: Rid) {
        self.take_off(rid);
        self.in_sync.push(rid);
        if self.state == ChunkState::Damaged {
            // The box may already have an open chunk of a later generation.
            self.state = ChunkState::Sealed;
        }
    }

    /// Called after a disk was removed. If no in-sync replica remains, one that left complete takes its place; if there
    /// is none, the chunk becomes damaged.
    fn mend(&mut self) {
        if !self.in_sync.is_empty() || self.state == ChunkState::Damaged {
            return;
        }
        let complete = self.complete_left().next();
        match complete {
            Some(rid) => self.enter(rid),
            None => self.state = ChunkState::Damaged,
        }
    }

    /// Returns true if `held` is the chunk's last commit.
    pub(crate) fn ends_at(&self, held: &Held) -> bool {
        (held.csn, held.chain) == (self.last_csn, self.chain)
    }
}

impl Catalog {
    /// Removes a disk from the write set of chunks. Chunks that it is not a member of, or whose only in-sync replica it
    /// holds, stay unchanged. The outcome names the changed chunks.
    pub(crate) fn shrink(
        &mut self,
        rid: Rid,
        chunks: &[ChunkId],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut changed = Vec::new();
        for id in chunks {
            let Some(chunk) = self.chunks.get(id) else { continue };
            let in_sync = chunk.in_sync.contains(&rid);
            if !chunk.has_member(rid) || (in_sync && chunk.in_sync.len() == 1) {
                continue;
            }
            let mut chunk = chunk.clone();
            // If a joiner had left before, that entry is kept.
            let before = chunk.left.iter().find(|(other, _)| *other == rid).copied();
            chunk.take_off(rid);
            chunk.left.extend(if in_sync { Some((rid, chunk.last_csn)) } else { before });
            chunk.epoch = chunk.epoch.next();
            changed.push(*id);
            self.put_replicas(chunk, step);
        }
        Ok(Outcome::Changed(changed))
    }

    /// Returns replicas that hold every commit of their chunks to the in-sync set. The outcome names the changed
    /// chunks.
    pub(crate) fn return_replicas(
        &mut self,
        rid: Rid,
        held: &[Held],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.current_node(rid)?;
        let mut changed = Vec::new();
        for held in held {
            let Some(chunk) = self.chunks.get(&held.chunk) else { continue };
            // A damaged chunk gets a replica back only from `left` or `joining`, or by an operator's decision.
            let open = chunk.state != ChunkState::Damaged;
            if !open || !chunk.ends_at(held) || chunk.nodes().any(|node| node == rid.node) {
                continue;
            }
            let mut chunk = chunk.clone();
            chunk.enter(rid);
            chunk.epoch = chunk.epoch.next();
            changed.push(chunk.id);
            self.put_replicas(chunk, step);
        }
        Ok(Outcome::Changed(changed))
    }

    /// Starts the join of a replica, whose acknowledgement every later commit needs.
    pub(crate) fn start_join(
        &mut self,
        id: ChunkId,
        rid: Rid,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.current_node(rid)?;
        let chunk = self.existing_chunk(id)?;
        if chunk.has_member(rid) {
            return Ok(Outcome::Chunks(vec![chunk.clone()]));
        }
        if chunk.state == ChunkState::Damaged || chunk.nodes().any(|node| node == rid.node) {
            return Err(Reject::Replica(format!("{rid} cannot join {chunk}")));
        }
        let mut chunk = chunk.clone();
        chunk.joining.push(Joiner { rid, csn: chunk.last_csn, chain: chunk.chain });
        chunk.epoch = chunk.epoch.next();
        self.put_replicas(chunk.clone(), step);
        Ok(Outcome::Chunks(vec![chunk]))
    }

    /// Cancels the join of a replica.
    pub(crate) fn drop_join(
        &mut self,
        id: ChunkId,
        rid: Rid,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut chunk = self.existing_chunk(id)?.clone();
        if chunk.joining.iter().all(|joiner| joiner.rid != rid) {
            return Ok(Outcome::Changed(Vec::new()));
        }
        chunk.joining.retain(|joiner| joiner.rid != rid);
        chunk.epoch = chunk.epoch.next();
        self.put_replicas(chunk, step);
        Ok(Outcome::Changed(vec![id]))
    }

    /// Completes the join of a replica, which now holds all commits from before the join.
    ///
    /// The epoch stays the same: acknowledgements collected since the start of the join already include this replica.
    pub(crate) fn finish_join(
        &mut self,
        rid: Rid,
        held: &Held,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.current_node(rid)?;
        let chunk = self.existing_chunk(held.chunk)?;
        if chunk.in_sync.contains(&rid) {
            return Ok(Outcome::Changed(Vec::new()));
        }
        let Some(joiner) = chunk.joining.iter().find(|joiner| joiner.rid == rid) else {
            return Err(Reject::Replica(format!("{rid} is not joining chunk {}", chunk.id)));
        };
        let from_start = (held.csn, held.chain) == (joiner.csn, joiner.chain);
        if !from_start && !chunk.ends_at(held) {
            let Held { csn, chain, .. } = held;
            return Err(Reject::Replica(format!(
                "{rid} holds chunk {} up to {csn} with chain {chain:x}, which does not match the chunk at {}",
                chunk.id, joiner.csn
            )));
        }
        let mut chunk = chunk.clone();
        chunk.enter(rid);
        self.put_replicas(chunk, step);
        Ok(Outcome::Changed(vec![held.chunk]))
    }

    /// Removes a replica from a chunk for good, so that it cannot take the place of another later.
    pub(crate) fn remove_replica(
        &mut self,
        id: ChunkId,
        rid: Rid,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let chunk = self.existing_chunk(id)?;
        if chunk.in_sync == [rid] {
            return Err(Reject::LastReplica(id));
        }
        let (member, left) = (chunk.has_member(rid), chunk.left.iter().any(|left| left.0 == rid));
        if !member && !left {
            return Ok(Outcome::Changed(Vec::new()));
        }
        let mut chunk = chunk.clone();
        if chunk.take_off(rid) {
            chunk.epoch = chunk.epoch.next();
        }
        self.put_replicas(chunk, step);
        Ok(Outcome::Changed(vec![id]))
    }

    /// Removes the replicas on a disk from chunks for good, wherever another in-sync replica serves. The outcome names the
    /// changed chunks.
    pub(crate) fn remove_replicas(
        &mut self,
        rid: Rid,
        chunks: &[ChunkId],
        step: &mut Step,
    ) -> Outcome {
        let mut changed = Vec::new();
        for id in chunks {
            let remains = |other: &Rid| {
                *other != rid && self.data_node(other.node).is_some_and(DataNode::serves)
            };
            if self
                .chunk(*id)
                .is_some_and(|chunk| chunk.knows(rid) && chunk.in_sync.iter().any(remains))
            {
                self.remove_replica(*id, rid, step).expect("another replica remains");
                changed.push(*id);
            }
        }
        Outcome::Changed(changed)
    }

    /// Makes a chunk sealing or sealed, so that the next row for its box creates a chunk of the next generation.
    pub(crate) fn seal(
        &mut self,
        id: ChunkId,
        expected: Epoch,
        state: ChunkState,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let chunk = self.existing_chunk(id)?;
        if chunk.state == ChunkState::Sealed || chunk.state == state {
            return Ok(Outcome::Changed(Vec::new()));
        }
        if chunk.state == ChunkState::Damaged {
            return Err(Reject::ChunkClosed(id));
        }
        if chunk.epoch != expected {
            return Err(Reject::StaleEpoch { chunk: id, current: chunk.epoch, given: expected });
        }
        let mut chunk = chunk.clone();
        chunk.state = state;
        chunk.epoch = chunk.epoch.next();
        self.put_replicas(chunk, step);
        Ok(Outcome::Changed(vec![id]))
    }

    /// Assigns the next incarnation to a data node's disk. The new incarnation replaces the old one in the chunks that
    /// the disk proves to hold; in all others the old one is removed.
    pub(crate) fn reset_node(
        &mut self,
        rid: Rid,
        (disk, held): (DiskId, &[Held]),
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let node = self.current_node(rid)?;
        let taken = |other: &&DataNode| other.disk == disk && other.id() != rid.node;
        if let Some(other) = self.data_nodes.values().find(taken) {
            let message = format!("disk {disk} belongs to data node \"{}\"", other.name);
            return Err(Reject::Identity(message));
        }
        let mut node = node.clone();
        node.rid.incarnation = node.rid.incarnation.next();
        (node.disk, node.health, node.health_since_ms) = (disk, Health::Up, step.at_ms);
        node.disk_state = DiskState::Ready;
        self.data_nodes.insert(rid.node, node.clone());
        step.changes.touch(RowKey::Data(rid.node));
        self.keep_held(rid, (node.rid, held), step);
        let knows = |held: &&Held| self.chunks.get(&held.chunk).is_some_and(|at| at.knows(rid));
        let rest: Vec<Held> = held.iter().filter(knows).copied().collect();
        self.forget_disk(rid, step);
        rest.iter().for_each(|held| self.note_rest(node.rid, held, step));
        held.iter().for_each(|held| self.salvage_replica(node.rid, held, step));
        Ok(Outcome::Data(node))
    }

    /// Replaces the old incarnation of a disk by the new one wherever the old one was in sync and the disk holds every
    /// commit.
    fn keep_held(&mut self, old: Rid, (new, held): (Rid, &[Held]), step: &mut Step) {
        let held: BTreeMap<ChunkId, &Held> = held.iter().map(|held| (held.chunk, held)).collect();
        let proven = |chunk: &&Chunk| {
            let ends = held.get(&chunk.id).is_some_and(|held| chunk.ends_at(held));
            chunk.in_sync.contains(&old) && (ends || chunk.last_csn == Csn(0))
        };
        let chunks: Vec<Chunk> = self.chunks.values().filter(proven).cloned().collect();
        for mut chunk in chunks {
            let (id, last) = (chunk.id, chunk.last_csn);
            chunk.in_sync.iter_mut().filter(|rid| **rid == old).for_each(|rid| *rid = new);
            chunk.epoch = chunk.epoch.next();
            self.put_replicas(chunk, step);
            if last > Csn(0) {
                // The proof also reports what is durable. It is recorded, so that a later rollback of the disk is
                // detected.
                self.note_applied(new, (id, last), step);
            }
        }
    }

    /// Removes a disk that will never return from all chunks.
    pub(crate) fn forget_disk(&mut self, rid: Rid, step: &mut Step) {
        let known = self.chunks.values().filter(|chunk| chunk.knows(rid));
        let chunks: Vec<Chunk> = known.cloned().collect();
        for mut chunk in chunks {
            if chunk.take_off(rid) {
                chunk.epoch = chunk.epoch.next();
            }
            chunk.mend();
            self.put_replicas(chunk, step);
        }
    }

    pub(crate) fn existing_chunk(&self, id: ChunkId) -> Result<&Chunk, Reject> {
        self.chunks.get(&id).ok_or(Reject::UnknownChunk(id))
    }

    /// Returns the node whose current disk is `rid`, or a refusal.
    pub(crate) fn current_node(&self, rid: Rid) -> Result<&DataNode, Reject> {
        let node = self.data_nodes.get(&rid.node).filter(|node| node.rid == rid);
        node.ok_or_else(|| {
            Reject::Identity(format!("disk {rid} is not the registered disk of its node"))
        })
    }

    /// Replaces a chunk whose replicas changed, and releases commits that only a removed replica still had to learn.
    pub(super) fn put_replicas(&mut self, chunk: Chunk, step: &mut Step) {
        let id = chunk.id;
        self.put_chunk(chunk, step);
        self.refloor(id, step);
    }
}
