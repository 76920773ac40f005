//! A model of coordinators that defer their syncs, around the real [`UnsyncedDisks`] and the real replicas of one chunk.
//!
//! A write goes to all replicas at once, or only to the first, which makes its part and may find other rows than the coordinator.
//! Requests and replies overtake each other, a power cut takes the unsynced end of a journal, and the first replica may leave.
//! The properties:
//!
//! - *exclusion*: nobody commits over a change that its snapshot lacks, or over a lock that ended while it held the row itself;
//! - *same parts*: each replica commits exactly the parts that are not void, also if its power fails just before the decision.

use hypertide_proto::{
    decision::{ChunkLink, Fate},
    deferred_sync::{SyncRequest, UnsyncedDisks},
    ids::{Incarnation, NodeId, Rid},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{model_parts::*, *};
use crate::{
    Tombstone, TombstoneRole,
    chunk::{Rows, Stored, part_hash},
    tables::PartKey,
};

const CHUNK: ChunkId = ChunkId(1);
const NODES: usize = 2;
const SESSIONS: usize = 2;
const SEEDS: u64 = 200;
const STEPS: u64 = 800;
const LOCK: TombstoneRole = TombstoneRole::Lock(LockStrength::Update);

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncRule {
    CommitNeedsSync,
    RestartVoidsAcks,
    SyncCoversOnlyEarlierAcks,
    ResentPartKeepsItsSnapshot,
    LocksCountAfterRestart,
    FoundPartIsCompared,
    TrailingPartHasWitness,
}

enum JournalEntry {
    Part(Arc<Rows>),
    Decision(TxnId, Fate),
}

#[derive(Default)]
struct ModelNode {
    replicas: Replicas,
    journal: Vec<JournalEntry>,
    /// Number of the entries that a power cut leaves at least.
    synced: usize,
    boot: u64,
    counts_locks: bool,
}

#[derive(Default)]
struct ModelCoordinator {
    seq: u64,
    next_number: u32,
    /// The parts that are not void, with the snapshots at which their rows were read.
    parts: BTreeMap<u32, Tombstone>,
    acks: [BTreeSet<u32>; NODES],
    /// For each part, the last commit at the time when its statement could end.
    won_after: BTreeMap<u32, Csn>,
    /// For each trailing part, the commit up to which the first replica has compared it.
    witnessed: BTreeMap<u32, Csn>,
    unsynced: UnsyncedDisks,
    /// The nodes that may have lost parts.
    restarted: BTreeSet<usize>,
}

struct ModelCall {
    session: usize,
    node: usize,
    /// Each with the finding of its witness.
    parts: Vec<(Arc<Rows>, Csn)>,
    sync: SyncRequest,
    epoch: Epoch,
    /// Set if the node makes the last part: its finding, once it has accepted that part.
    found: Option<Csn>,
    /// The boot of the node, once it has accepted the parts.
    reply: Option<u64>,
}

struct SyncWorld {
    omitted: Option<SyncRule>,
    random: StdRng,
    now: Instant,
    nodes: [ModelNode; NODES],
    /// The first node that has not left. It is also the epoch.
    first: usize,
    sessions: [ModelCoordinator; SESSIONS],
    calls: Vec<ModelCall>,
    /// The reservations of each commit. Its position, from 1, is its CSN.
    log: Vec<Vec<Tombstone>>,
}

fn is_reservation(part: &Tombstone) -> bool {
    !matches!(part.role, TombstoneRole::Undo { .. })
}

fn rid_of(node: usize) -> Rid {
    Rid { node: NodeId(node.try_into().unwrap()), incarnation: Incarnation(1) }
}

impl ModelNode {
    /// Starts with the first entries of the journal. It asks for the decisions that it has lost.
    fn restart(&mut self, kept: usize, now: Instant) {
        let lost = self.journal.split_off(kept);
        self.journal
            .extend(lost.into_iter().filter(|entry| matches!(entry, JournalEntry::Decision(..))));
        self.synced = self.journal.len();
        self.boot += 1;
        self.replicas = Replicas::default();
        self.replicas.restore(CHUNK, Stored::default());
        for entry in &self.journal {
            match entry {
                JournalEntry::Part(part) if self.replicas.is_void(part.key) => {}
                JournalEntry::Part(part) => {
                    _ = self.replicas.prepare(spec_of(CHUNK), Arc::clone(part), now)
                }
                JournalEntry::Decision(txn, fate) => {
                    deliver_fate(&mut self.replicas, *txn, fate.clone(), now)
                }
            }
        }
        if self.counts_locks {
            self.replicas.note_restart();
        }
    }

    fn accept(&mut self, call: &mut ModelCall, now: Instant) -> bool {
        for (part, compared) in &call.parts {
            let is_new = !self.replicas.is_pending(part.key);
            if deliver_part(&mut self.replicas, Arc::clone(part), *compared, now).is_err() {
                return false;
            }
            self.journal.extend(is_new.then(|| JournalEntry::Part(Arc::clone(part))));
        }
        if let Some((found, (last, _))) = call.found.as_mut().zip(call.parts.last()) {
            let findings = self.replicas.witness_reservations(last.key);
            let own = findings.iter().find(|(part, _)| part.key == last.key);
            *found = own.map_or(Csn(0), |(_, compared)| *compared);
        }
        if call.sync != SyncRequest::Deferred {
            self.synced = self.journal.len();
        }
        true
    }
}

impl ModelCoordinator {
    fn txn(&self) -> TxnId {
        owner(self.seq).txn
    }

    fn push(&mut self, tombstone: Tombstone) {
        self.parts.insert(self.next_number, tombstone);
        self.next_number += 1;
    }

    fn undo_last(&mut self) {
        if let Some((&from, _)) = self.parts.iter().rfind(|(_, part)| is_reservation(part)) {
            self.parts.split_off(&from);
            self.push(Tombstone::undoing(from));
        }
    }
}

impl SyncWorld {
    fn new(omitted: Option<SyncRule>, seed: u64) -> Self {
        let now = Instant::now();
        let mut nodes: [ModelNode; NODES] = Default::default();
        for node in &mut nodes {
            node.counts_locks = omitted != Some(SyncRule::LocksCountAfterRestart);
            node.restart(0, now);
        }
        Self {
            omitted,
            random: StdRng::seed_from_u64(seed),
            now,
            nodes,
            first: 0,
            sessions: std::array::from_fn(|at| ModelCoordinator {
                seq: at as u64,
                ..Default::default()
            }),
            calls: Vec::new(),
            log: Vec::new(),
        }
    }

    fn keeps(&self, rule: SyncRule) -> bool {
        self.omitted != Some(rule)
    }

    fn last_csn(&self) -> Csn {
        Csn(self.log.len() as u64)
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.first.try_into().unwrap())
    }

    /// Sends each replica the parts that it lacks.
    fn send(&mut self, at: usize, sync: SyncRequest) {
        for node in self.first..NODES {
            self.calls.push(self.call_for(at, node, sync));
        }
    }

    fn call_for(&self, at: usize, node: usize, sync: SyncRequest) -> ModelCall {
        let (session, last) = (&self.sessions[at], self.last_csn());
        let is_moved =
            !self.keeps(SyncRule::ResentPartKeepsItsSnapshot) && session.restarted.contains(&node);
        let lacking =
            session.parts.iter().filter(|(number, _)| !session.acks[node].contains(number));
        let parts = lacking.map(|(number, part)| {
            let key = PartKey { txn: session.txn(), chunk: CHUNK, number: *number };
            let mut rows = Arc::into_inner(build_part(key, self.epoch(), part.clone())).unwrap();
            rows.tombstone.iter_mut().filter(|_| is_moved).for_each(|own| own.snapshot = last);
            (Arc::new(rows), session.witnessed.get(number).copied().unwrap_or(Csn(0)))
        });
        let parts = parts.collect();
        ModelCall { session: at, node, parts, sync, epoch: self.epoch(), found: None, reply: None }
    }

    /// Adds a reservation of a place. If it `trails`, only the first replica gets it.
    fn reserve(&mut self, at: usize, place: u64, role: TombstoneRole, trails: bool) {
        let reserving = Tombstone::reserving(self.last_csn(), Some(vec![place]));
        self.sessions[at].push(Tombstone { role, ..reserving });
        if trails {
            let call = self.call_for(at, self.first, SyncRequest::Deferred);
            self.calls.push(ModelCall { found: Some(Csn(0)), ..call });
        } else {
            self.send(at, SyncRequest::Deferred);
        }
    }

    /// Lets the first replica find another row than the coordinator, for the reservation that was just sent to it.
    fn find_other_row(&mut self) {
        let (part, _) = self.calls.last_mut().unwrap().parts.last_mut().unwrap();
        let mut other = part.tombstone.clone().unwrap();
        other.touched.iter_mut().flatten().for_each(|place| *place ^= 1);
        *part = build_part(part.key, part.epoch, other);
    }

    /// Begins an epoch without the first replica, in which the other one has to acknowledge all parts again.
    fn remove_first(&mut self) {
        self.first = 1;
        self.sessions.iter_mut().for_each(|own| own.acks = Default::default());
    }

    /// Lets a node take a request, or its coordinator the reply.
    fn advance_call(&mut self) {
        let mut call = self.calls.swap_remove(self.random.random_range(0..self.calls.len()));
        let Some(boot) = call.reply else {
            if self.nodes[call.node].accept(&mut call, self.now) {
                call.reply = Some(self.nodes[call.node].boot);
                self.calls.push(call);
            } else if self.random.random() {
                self.sessions[call.session].undo_last();
            } else {
                self.end(call.session, &Fate::Aborted);
            }
            return;
        };
        if call.epoch != self.epoch() {
            return;
        }
        if !self.keeps(SyncRule::SyncCoversOnlyEarlierAcks) && call.sync != SyncRequest::Deferred {
            call.sync = self.sessions[call.session].unsynced.sync_all();
        }
        let voids_acks = self.keeps(SyncRule::RestartVoidsAcks);
        let compares = self.keeps(SyncRule::FoundPartIsCompared);
        let has_witness = self.keeps(SyncRule::TrailingPartHasWitness);
        let last = self.last_csn();
        let session = &mut self.sessions[call.session];
        let differs = |(part, _): &(Arc<Rows>, Csn)| {
            let own = session.parts.get(&part.key.number);
            own.is_some_and(|own| own.encode().unwrap().hash != part.hash)
        };
        if compares && call.parts.iter().any(differs) {
            return session.undo_last();
        }
        if session.unsynced.note_reply(rid_of(call.node), call.sync, boot) && voids_acks {
            session.acks[call.node].clear();
            session.restarted.insert(call.node);
        }
        session.acks[call.node].extend(call.parts.iter().map(|(part, _)| part.key.number));
        // Before the first commit there is no finding, and the statement waits for all replicas.
        if let Some((compared, (part, _))) =
            call.found.filter(|csn| *csn > Csn(0)).zip(call.parts.last())
        {
            session.won_after.entry(part.key.number).or_insert(last);
            session.witnessed.extend(has_witness.then_some((part.key.number, compared)));
        }
        let needed = &session.acks[self.first..];
        for number in needed[0].iter().filter(|own| needed.iter().all(|acks| acks.contains(own))) {
            session.won_after.entry(*number).or_insert(last);
        }
    }

    /// Commits if all replicas have acknowledged all parts.
    fn try_commit(&mut self, at: usize) -> Result<(), &'static str> {
        let session = &self.sessions[at];
        let is_covered = |node: usize| {
            session.parts.keys().all(|number| session.acks[node].contains(number))
                && !(session.unsynced.contains(rid_of(node))
                    && self.keeps(SyncRule::CommitNeedsSync))
        };
        let held: Vec<Tombstone> =
            session.parts.values().filter(|part| is_reservation(part)).cloned().collect();
        if held.is_empty() || !(self.first..NODES).all(is_covered) {
            return Ok(());
        }
        let conflicts = |(number, own): (&u32, &Tombstone)| {
            let mut later = self.log.iter().zip(1..).skip(own.snapshot.0 as usize);
            later.any(|(parts, csn)| {
                let was_held = Csn(csn) > session.won_after[number];
                parts.iter().any(|other| {
                    other.touched == own.touched && (was_held || other.role.is_change())
                })
            })
        };
        if session.parts.iter().filter(|(_, part)| is_reservation(part)).any(conflicts) {
            return Err("exclusion");
        }
        let hash = part_hash(session.parts.values().map(|part| part.encode().unwrap().hash));
        let links = vec![ChunkLink { chunk: CHUNK, prev: self.last_csn() }];
        self.log.push(held);
        let csn = self.last_csn();
        if self.random.random_ratio(1, 3) {
            self.nodes.iter_mut().for_each(|node| node.restart(node.synced, self.now));
        }
        self.end(at, &Fate::Committed { csn, links });
        let is_same = |node: &ModelNode| {
            let commit =
                node.replicas.chunks.get(&CHUNK).and_then(|replica| replica.commits.get(&csn));
            commit.is_some_and(|commit| commit.hash == hash)
        };
        self.nodes[self.first..].iter().all(is_same).then_some(()).ok_or("same parts")
    }

    fn end(&mut self, at: usize, fate: &Fate) {
        let txn = self.sessions[at].txn();
        for node in &mut self.nodes[self.first..] {
            deliver_fate(&mut node.replicas, txn, fate.clone(), self.now);
            node.journal.push(JournalEntry::Decision(txn, fate.clone()));
        }
        self.calls.retain(|call| call.session != at);
        self.sessions[at] =
            ModelCoordinator { seq: txn.seq + SESSIONS as u64, ..Default::default() };
    }

    fn take_random_step(&mut self) -> Result<(), &'static str> {
        let at = self.random.random_range(0..SESSIONS);
        match self.random.random_range(0..100) {
            0..5 if self.sessions[at].parts.len() < 4 => {
                let place = self.random.random_range(0..2);
                let role = if self.random.random() { TombstoneRole::Change } else { LOCK };
                let trails = self.random.random();
                self.reserve(at, place, role, trails);
                if trails && self.random.random_ratio(1, 4) {
                    self.find_other_row();
                }
            }
            0..11 => self.send(at, self.sessions[at].unsynced.sync_all()),
            11..25 => self.try_commit(at)?,
            25 => self.sessions[at].undo_last(),
            26 => self.end(at, &Fate::Aborted),
            27 => {
                let node = &mut self.nodes[self.random.random_range(0..NODES)];
                node.restart(self.random.random_range(node.synced..=node.journal.len()), self.now);
            }
            28..30 => self.nodes.iter_mut().for_each(|node| node.restart(node.synced, self.now)),
            30 if self.first == 0 && self.random.random_ratio(1, 8) => self.remove_first(),
            _ if self.calls.is_empty() => {}
            _ => self.advance_call(),
        }
        Ok(())
    }

    fn advance_all_calls(&mut self) {
        while !self.calls.is_empty() {
            self.advance_call();
        }
    }

    fn sync_and_commit(&mut self, at: usize) -> Result<(), &'static str> {
        self.advance_all_calls();
        self.send(at, self.sessions[at].unsynced.sync_all());
        self.advance_all_calls();
        self.try_commit(at)
    }

    /// Runs a history, and returns its number of commits, or the property that it violates.
    fn run(mut self) -> Result<u64, &'static str> {
        (0..STEPS).try_for_each(|_| self.take_random_step())?;
        Ok(self.last_csn().0)
    }
}

#[test]
fn power_cuts_lose_no_commit_and_let_no_two_holders_commit() {
    let run = |seed| {
        SyncWorld::new(None, seed)
            .run()
            .unwrap_or_else(|property| panic!("seed {seed}: {property}"))
    };
    let commits: u64 = (0..SEEDS).map(run).sum();
    assert!(commits > 3 * SEEDS, "only {commits} commits");
}

#[test]
fn each_rule_of_syncs_is_needed() {
    for (rule, property) in [
        (SyncRule::CommitNeedsSync, "same parts"),
        (SyncRule::RestartVoidsAcks, "same parts"),
        (SyncRule::SyncCoversOnlyEarlierAcks, "same parts"),
        (SyncRule::ResentPartKeepsItsSnapshot, "exclusion"),
        (SyncRule::LocksCountAfterRestart, "exclusion"),
        (SyncRule::FoundPartIsCompared, "same parts"),
    ] {
        let is_violated = |seed| SyncWorld::new(Some(rule), seed).run() == Err(property);
        assert!((0..20 * SEEDS).any(is_violated), "{rule:?}");
    }
}

/// The first replica loses a lock, lets another holder commit, and leaves. Only then does the first lock reach the other replica.
#[test]
fn a_trailing_part_needs_the_finding_of_its_witness() {
    let run = |omitted, seed| {
        let mut world = SyncWorld::new(omitted, seed);
        world.reserve(1, 1, TombstoneRole::Change, false);
        world.sync_and_commit(1)?;
        world.reserve(0, 0, LOCK, true);
        world.advance_all_calls();
        let synced = world.nodes[0].synced;
        world.nodes[0].restart(synced, world.now);
        world.reserve(1, 0, LOCK, false);
        world.sync_and_commit(1)?;
        world.calls.push(world.call_for(0, 1, SyncRequest::Deferred));
        world.remove_first();
        world.sync_and_commit(0).map(|()| world.last_csn())
    };
    let mut seeds = 0..20;
    assert!(seeds.clone().all(|seed| run(None, seed) == Ok(Csn(2))));
    assert!(
        seeds.any(|seed| run(Some(SyncRule::TrailingPartHasWitness), seed) == Err("exclusion"))
    );
}
