//! Loss of all in-sync disks of a chunk at once, and an operator who accepts the loss.
//!
//! The operator performs the steps of `hypertide_accept_loss` one by one, so that other events may happen in between:
//! ask the nodes that left the chunk how much they hold, let the one with the most commits settle, and make its last
//! commit the end of the chunk.

use hypertide_meta::catalog::{Chunk, ChunkState, Command, Held, Loss};
use hypertide_proto::ids::{ChunkId, Csn, Epoch, Rid};

use super::cluster::{ACCESS, At, Bug, Cluster, Event, FAULTS_MS};

/// Maximum pause between two checks for damaged chunks.
const OPERATE_MS: u64 = 1_000;
/// Maximum delay of an operator's step. Most steps are faster.
const LATE_MS: u64 = 3_000;
/// Pause between two searches for a chunk to destroy.
const RUIN_MS: u64 = 20;
/// Downtime of a destroyed node. It is short, so that other nodes are still down when it returns.
const RUINED_MS: u64 = 300;
/// Minimum number of commits of a replica that makes its loss interesting.
const WORTH: usize = 3;

/// The replica that an operator is about to accept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Taking {
    access: usize,
    chunk: ChunkId,
    epoch: Epoch,
    rid: Rid,
}

impl Cluster {
    /// Returns true if the commit is part of an accepted loss.
    pub(crate) fn gave_up(&self, chunk: ChunkId, csn: Csn) -> bool {
        let within = |loss: &Loss| loss.after < csn && csn <= loss.up_to;
        self.catalog.chunk(chunk).is_some_and(|chunk| chunk.lost.iter().any(within))
    }

    /// Destroys every in-sync disk of some chunk, as soon as there is a chunk of which another disk holds a part.
    pub(crate) fn ruin(&mut self) {
        if self.now >= FAULTS_MS {
            return;
        }
        let Some(chunk) = self.catalog.chunks().find(|chunk| self.may_ruin(chunk)).cloned() else {
            return self.after(RUIN_MS, Event::Ruin);
        };
        self.say(|| format!("ruin {chunk}"));
        self.totals.ruined += 1;
        let here = |(rid, _): &(Rid, Csn)| self.awake(At::Data(Self::node_of(*rid)));
        // Nodes that are down and return with more than was accepted have to copy the chunk again.
        let of_four = if chunk.left.iter().any(here) { 1 } else { 3 };
        let keeps = self.below(4) < of_four;
        for rid in chunk.in_sync {
            let node = Self::node_of(rid);
            self.wiped.insert(rid);
            if keeps {
                // The disk keeps fewer commits than the replicas that left, if those have any.
                let left = chunk.left.iter().map(|(_, csn)| *csn).max().unwrap_or(chunk.last_csn);
                let held = self.data[node].replicas.get(&chunk.id).into_iter().flatten();
                let since = held.filter(|one| one.csn >= left).count();
                let gone = since + self.below(2) as usize;
                self.data[node].lose_journal(|of| if of == chunk.id { gone } else { 0 });
            } else {
                self.data[node].wipe();
            }
            self.stop_data(node, RUINED_MS);
        }
    }

    /// Returns true if the chunk has enough commits, and a replica that left and has missed one since.
    fn may_ruin(&self, chunk: &Chunk) -> bool {
        let behind = |(rid, csn): &(Rid, Csn)| {
            let data = &self.data[Self::node_of(*rid)];
            let held = data.replicas.get(&chunk.id).map_or(0, Vec::len);
            *csn < chunk.last_csn && data.rid == Some(*rid) && held >= WORTH
        };
        let whole = |rid: &Rid| self.runs_as(*rid);
        chunk.state != ChunkState::Damaged
            && chunk.in_sync.iter().all(whole)
            && chunk.left.iter().any(behind)
    }

    /// Chooses a damaged chunk, and asks the nodes that left it how much they hold.
    pub(crate) fn operate(&mut self) {
        let pause = 1 + self.below(OPERATE_MS);
        self.after(pause, Event::Operate);
        let damaged = self.catalog.chunks().filter(|chunk| chunk.state == ChunkState::Damaged);
        let damaged: Vec<Chunk> = damaged.cloned().collect();
        if damaged.is_empty() || self.below(2) == 0 {
            return;
        }
        let chunk = &damaged[self.below(damaged.len() as u64) as usize];
        let access = self.below(ACCESS as u64) as usize;
        // The operator reads the catalog after a barrier.
        let informed = self.leader.is_some_and(|leader| {
            self.leads(leader) && self.connected(At::Access(access), At::Access(leader))
        });
        let left = chunk.left.iter().map(|(rid, _)| *rid);
        let holders = left.filter(|rid| informed && self.answers(access, (*rid, chunk.id)));
        let most = holders.max_by_key(|rid| self.data[Self::node_of(*rid)].point(chunk.id));
        let Some(rid) = most else { return };
        let (id, epoch) = (chunk.id, chunk.epoch);
        let delay = self.step_delay();
        self.after(delay, Event::Settle(Taking { access, chunk: id, epoch, rid }));
    }

    fn step_delay(&mut self) -> u64 {
        if self.below(4) == 0 { 1 + self.below(LATE_MS) } else { self.delay() }
    }

    /// Returns true if the registered disk has a replica. One may have left before it received any data.
    pub(crate) fn may_take(&self, rid: Rid, chunk: ChunkId) -> bool {
        let data = &self.data[Self::node_of(rid)];
        self.runs_as(rid) && data.has_any(chunk)
    }

    fn answers(&self, access: usize, (rid, chunk): (Rid, ChunkId)) -> bool {
        let (node, data) = (Self::node_of(rid), &self.data[Self::node_of(rid)]);
        let serves = data.serves && self.may_take(rid, chunk);
        serves && self.connected(At::Access(access), At::Data(node))
    }

    /// Makes the remaining node discard what it has not applied, and returns its last commit.
    pub(crate) fn settle(&mut self, taking: Taking) {
        let Taking { access, chunk, epoch, rid } = taking;
        if !self.answers(access, (rid, chunk)) {
            return;
        }
        self.say(|| format!("{rid} settles {chunk}"));
        let keeps = self.bug == Some(Bug::KeepsWaiting);
        let data = &mut self.data[Self::node_of(rid)];
        if !keeps {
            self.totals.forgotten += data.settle(chunk, epoch);
        }
        let (csn, chain) = data.point(chunk);
        let rows = data.replicas.get(&chunk).map_or(0, Vec::len) as u64;
        let delay = self.step_delay();
        self.after(delay, Event::Accept(taking, Held { chunk, csn, chain }, rows));
    }

    /// Makes the node's last commit the end of the chunk.
    pub(crate) fn accept(&mut self, taking: Taking, held: Held, rows: u64) {
        let command = Command::AcceptLoss { rid: taking.rid, held, rows };
        // Without an answer, the operator checks again.
        let _ = self.propose(taking.access, &command);
    }

    pub(crate) fn note_loss(&mut self, chunk: ChunkId, loss: Loss) {
        let within = |(of, _, csn): &&(ChunkId, _, Csn)| {
            *of == chunk && loss.after < *csn && *csn <= loss.up_to
        };
        let commits = self.writes.iter().flat_map(|write| &write.commits);
        self.totals.lost += commits.filter(within).count() as u64;
        self.totals.accepted += 1;
        self.totals.damaged += u64::from(self.totals.ruined == 0);
        self.note_holders(chunk);
    }

    /// Discards lost commits on a node that is to hold a replica.
    pub(crate) fn make_way(&mut self, chunk: ChunkId, node: usize) {
        let lost = self.catalog.chunk(chunk).map(|chunk| chunk.lost.clone()).unwrap_or_default();
        if self.bug != Some(Bug::KeepsLost) && self.data[node].give_up(chunk, &lost) {
            self.say(|| format!("d{} makes {chunk} anew", node + 1));
            self.totals.anew += 1;
        }
    }
}
