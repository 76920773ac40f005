//! Clients that write one row per statement, and their coordinators on the access nodes.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{Chunk, Command, CommitPart, CommitRecord, Outcome, Reject};
use hypertide_proto::ids::{ChunkId, Csn, Rid, TxnId, WriteId};

use super::{
    cluster::{ACCESS, At, Cluster, Event, Lost, TABLE},
    data::Pending,
};

const DEADLINE_MS: u64 = 8_000;
const STEP_MS: u64 = 250;
/// Number of time slices that receive writes.
const SLICES: u64 = 3;
pub(crate) const HASH_END: u64 = 1 << 31;

/// A client's statement.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) id: WriteId,
    pub(crate) point: Vec<i64>,
    /// The access node that coordinates it; `None` if no access node continues it.
    at: Option<usize>,
    pub(crate) txn: TxnId,
    pub(crate) chunk: Option<Chunk>,
    acks: BTreeMap<(ChunkId, usize), Rid>,
    pub(crate) deadline: u64,
    /// True once the client has received the acknowledgement.
    acknowledged: bool,
    /// True once the client has learned that its key has a row.
    pub(crate) is_refused: bool,
    retries: u8,
    /// All commits of the statement, by any of its transactions.
    pub(crate) commits: Vec<(ChunkId, TxnId, Csn)>,
}

fn hash_of(id: WriteId) -> u128 {
    u128::from_be_bytes(id.0)
}

impl Cluster {
    pub(crate) fn start_write(&mut self) {
        let number = self.writes.len() as u128 + 1;
        let slice = self.below(SLICES) as i64;
        let hash = self.below(HASH_END - 1) as i64;
        let id = WriteId(number.to_be_bytes());
        let point = if self.ordered.is_enabled { self.draw_key() } else { vec![slice * 10, hash] };
        self.writes.push(Write {
            id,
            point,
            at: None,
            txn: TxnId::default(),
            chunk: None,
            acks: BTreeMap::new(),
            deadline: 0,
            acknowledged: false,
            is_refused: false,
            retries: 0,
            commits: Vec::new(),
        });
        self.send(number as usize - 1);
    }

    /// Sends the statement to a random access node, always under the same write id.
    fn send(&mut self, write: usize) {
        let access = self.below(ACCESS as u64) as usize;
        let txn = if self.access[access].up { self.begin(access) } else { None };
        let deadline = self.now + DEADLINE_MS;
        let statement = &mut self.writes[write];
        statement.chunk = None;
        statement.acks.clear();
        statement.deadline = deadline;
        match txn {
            Some(txn) => (statement.at, statement.txn) = (Some(access), txn),
            None => statement.at = None,
        }
        // If the access node is down, the client waits before the next attempt.
        let pause = if txn.is_some() { 0 } else { STEP_MS };
        self.after(pause, Event::Step(write));
    }

    /// Removes the coordinators of a stopped access node.
    pub(crate) fn lose_writes(&mut self, access: usize) {
        for write in self.writes.iter_mut().filter(|write| write.at == Some(access)) {
            write.at = None;
        }
    }

    /// Continues a statement: finds its chunk, asks the missing replicas, proposes the commit, or gives up at the
    /// deadline.
    pub(crate) fn step(&mut self, write: usize) {
        let statement = &self.writes[write];
        if statement.acknowledged {
            return;
        }
        let Some(access) = statement.at.filter(|_| self.now < statement.deadline) else {
            return self.give_up(write);
        };
        if self.writes[write].chunk.is_none() {
            self.find_chunk(write, access);
            self.take_snapshot(write);
        }
        self.ask_missing(write, access);
        self.try_commit(write);
        if !self.writes[write].acknowledged {
            self.after(STEP_MS, Event::Step(write));
        }
    }

    /// Retries a statement whose outcome the client does not know.
    fn give_up(&mut self, write: usize) {
        if self.writes[write].retries < 20 {
            self.writes[write].retries += 1;
            self.totals.retried += 1;
            // The coordinator aborts the transaction first, if it can reach the log.
            if let Some(access) = self.writes[write].at {
                let txn = self.writes[write].txn;
                let _ = self.propose(access, &Command::Abort { txn });
            }
            if !self.writes[write].is_refused {
                self.send(write);
            }
        }
    }

    fn find_chunk(&mut self, write: usize, access: usize) {
        let point = self.writes[write].point.clone();
        if let Some(chunk) = self.catalog.chunk_at(TABLE, &point) {
            self.writes[write].chunk = Some(chunk.clone());
            return;
        }
        let points = vec![point];
        let ensure = Command::EnsureChunks { table: TABLE, points };
        if let Ok(Ok(Outcome::Chunks(chunks))) = self.propose(access, &ensure) {
            self.writes[write].chunk = chunks.into_iter().next();
        }
    }

    fn ask_missing(&mut self, write: usize, access: usize) {
        let statement = &self.writes[write];
        let Some(chunk) = &statement.chunk else { return };
        let missing: Vec<usize> = chunk
            .members()
            .filter(|rid| {
                let node = Self::node_of(*rid);
                statement.acks.get(&(chunk.id, node)) != Some(rid)
            })
            .map(Self::node_of)
            .collect();
        for node in missing {
            if self.connected(At::Access(access), At::Data(node)) {
                let delay = self.delay();
                self.after(delay, Event::Prepare { write, node });
            }
        }
    }

    /// Writes the batch to the data node's journal and answers.
    pub(crate) fn prepare(&mut self, write: usize, node: usize) {
        let statement = &self.writes[write];
        let (Some(access), Some(chunk)) = (statement.at, statement.chunk.as_ref()) else { return };
        let (txn, id, hash) = (statement.txn, chunk.id, hash_of(statement.id));
        let expected = chunk.members().find(|rid| Self::node_of(*rid) == node);
        let (now, data) = (self.now, &mut self.data[node]);
        let fits = expected.is_some() && data.rid == expected;
        if data.paused {
            // The node processes the message when it resumes.
            return self.after(200, Event::Prepare { write, node });
        }
        if !data.up || !data.serves || !fits {
            return;
        }
        let epoch = chunk.epoch;
        if !self.admit_ordered(write, node) {
            return;
        }
        let data = &mut self.data[node];
        if !data.has_committed(id, txn) {
            let batch = Pending { hash, at: now, epoch };
            data.pending.entry((txn, id)).or_insert(batch);
        }
        let slow = if data.slow_until > now { 3_000 } else { 0 };
        let Some(acked) = expected else { return };
        if self.connected(At::Access(access), At::Data(node)) {
            let delay = self.delay() + slow;
            // The answer belongs to this attempt. A later attempt has another chunk or transaction.
            self.after(delay, Event::Ack { write, node, acked });
        }
    }

    pub(crate) fn ack(&mut self, write: usize, node: usize, acked: Rid) {
        let (txn, statement) = (self.writes[write].txn, &self.writes[write]);
        let (Some(_), Some(chunk)) = (statement.at, statement.chunk.as_ref()) else { return };
        let id = chunk.id;
        // Count only what the disk holds, because the message may belong to an earlier attempt.
        let data = &self.data[node];
        if data.has_committed(id, txn) || data.pending.contains_key(&(txn, id)) {
            self.writes[write].acks.insert((id, node), acked);
        }
        self.try_commit(write);
    }

    fn try_commit(&mut self, write: usize) {
        let statement = &self.writes[write];
        let (Some(access), Some(chunk)) = (statement.at, statement.chunk.clone()) else { return };
        let acks = statement.acks.iter().filter(|((of, _), _)| *of == chunk.id);
        let acks: Vec<Rid> = acks.map(|(_, rid)| *rid).collect();
        if statement.acknowledged || !chunk.members().all(|rid| acks.contains(&rid)) {
            return;
        }
        let part = CommitPart {
            chunk: chunk.id,
            epoch: chunk.epoch,
            acks,
            hash: hash_of(statement.id),
            rows: 1,
            table_version: 2,
            keyed: self.ordered.is_enabled,
        };
        let write_id = Some((statement.id, hash_of(statement.id)));
        let txn = statement.txn;
        let record = CommitRecord::new(txn, write_id, vec![part]);
        match self.propose_noted(access, write, record) {
            Ok(Ok(Outcome::Committed { .. })) => self.acknowledge(write),
            Ok(Ok(Outcome::Duplicate { .. })) => {
                self.totals.duplicates += 1;
                self.acknowledge(write);
            }
            // The log has aborted the transaction, so the client has to send the statement again.
            Ok(Ok(Outcome::Aborted) | Err(Reject::Fenced(_))) => self.writes[write].at = None,
            // The model covers reservations that follow their chunk. Here the statement starts again.
            Ok(Err(Reject::Uncovered(_) | Reject::ChunkClosed(_))) if self.ordered.is_enabled => {
                self.writes[write].deadline = 0;
            }
            Ok(Err(Reject::Uncovered(now))) => {
                self.writes[write].chunk = Some(*now);
                self.ask_missing(write, access);
            }
            Ok(Err(Reject::ChunkClosed(_))) => self.writes[write].chunk = None,
            // Retried in the next step.
            Ok(_) | Err(Lost::NotApplied | Lost::Unknown) => {}
        }
    }

    /// Proposes a commit, and records its outcome even if the coordinator does not receive the answer.
    fn propose_noted(
        &mut self,
        access: usize,
        write: usize,
        record: CommitRecord,
    ) -> Result<Result<Outcome, Reject>, Lost> {
        let (txn, chunk) = (record.txn, record.parts[0].chunk);
        let before = self.catalog.fate(txn);
        let answer = self.propose_certainly(access, &Command::Commit(record))?;
        if let Ok(Outcome::Committed { csn, .. }) = &answer
            && before.is_none()
        {
            self.writes[write].commits.push((chunk, txn, *csn));
            self.note_holders(chunk);
        }
        if self.below(30) == 0 { Err(Lost::Unknown) } else { Ok(answer) }
    }

    fn acknowledge(&mut self, write: usize) {
        self.totals.acknowledged += 1;
        self.writes[write].acknowledged = true;
    }

    /// Checks that every acknowledged write committed once and is on every in-sync replica, or on none if it was lost.
    pub(crate) fn check_writes(&self) -> Result<(), String> {
        for write in &self.writes {
            if write.commits.len() > 1 {
                return Err(format!("write {} was committed twice: {:?}", write.id, write.commits));
            }
            let Some((chunk, txn, csn)) = write.commits.first() else {
                if write.acknowledged {
                    return Err(format!("write {} was acknowledged, never committed", write.id));
                }
                continue;
            };
            let row = self.catalog.chunk(*chunk).ok_or("a chunk is gone")?;
            let wanted = usize::from(!self.gave_up(*chunk, *csn));
            for rid in &row.in_sync {
                let replica = self.data[Self::node_of(*rid)].replicas.get(chunk);
                let times = replica
                    .map_or(0, |all| all.iter().filter(|committed| committed.txn == *txn).count());
                if times != wanted {
                    return Err(format!("write {} is {times} times on {rid} of {row}", write.id));
                }
            }
        }
        Ok(())
    }
}
