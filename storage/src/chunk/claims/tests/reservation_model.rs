//! A model of coordinators and a leader around the real replicas of one chunk, in random histories.
//!
//! Transactions lock and change rows, and undo that. Replicas join, leave, and forget the places of commits. With faults, they also
//! restart or miss the handover, and parts arrive late. The properties:
//!
//! - *exclusion*: nobody commits over a change that its snapshot lacks, or over a lock that ended while it held the row itself;
//! - *same parts*: each replica commits exactly the parts that are not void;
//! - *no refusal*: without faults, a transaction keeps the rows that it has won.

use hypertide_proto::decision::{ChunkLink, Fate};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{model_parts::*, *};
use crate::{
    Tombstone, TombstoneRole,
    chunk::{Arrival, Rows, Stored, part_hash},
    tables::PartKey,
};

const CHUNK: ChunkId = ChunkId(1);
const NODES: usize = 3;
const SESSIONS: usize = 3;
const SEEDS: u64 = 150;
const STEPS: u64 = 300;
const ROLES: [TombstoneRole; 5] = [
    TombstoneRole::Change,
    TombstoneRole::NoKeyChange,
    TombstoneRole::Lock(LockStrength::Update),
    TombstoneRole::Lock(LockStrength::Share),
    TombstoneRole::Lock(LockStrength::KeyShare),
];

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowRule {
    CommitNeedsUndo,
    NumbersAreNew,
    VoidPartIsDropped,
    CommittedLockCounts,
    CopyRaisesDoubt,
    RestartRaisesDoubt,
    WitnessIsHeard,
    ReservationsAreHandedOver,
}

#[derive(Clone, Default)]
struct ModelTransaction {
    seq: u64,
    next_number: u32,
    /// The parts that are not void. Each reservation was won at its snapshot.
    parts: BTreeMap<u32, Tombstone>,
}

struct ReplicaWorld {
    omitted: Option<RowRule>,
    has_faults: bool,
    random: StdRng,
    now: Instant,
    nodes: [Replicas; NODES],
    in_sync: Vec<usize>,
    epoch: Epoch,
    /// The parts of each commit. Its position, from 1, is its CSN.
    log: Vec<Vec<Tombstone>>,
    sessions: [ModelTransaction; SESSIONS],
    late: Vec<(usize, Arc<Rows>)>,
}

impl ReplicaWorld {
    fn new(omitted: Option<RowRule>, has_faults: bool, seed: u64) -> Self {
        let mut nodes: [Replicas; NODES] = Default::default();
        nodes[0].restore(CHUNK, Stored::default());
        Self {
            omitted,
            has_faults,
            random: StdRng::seed_from_u64(seed),
            now: Instant::now(),
            nodes,
            in_sync: vec![0],
            epoch: Epoch(0),
            log: Vec::new(),
            sessions: std::array::from_fn(|at| ModelTransaction {
                seq: at as u64,
                ..Default::default()
            }),
            late: Vec::new(),
        }
    }

    fn keeps(&self, rule: RowRule) -> bool {
        self.omitted != Some(rule)
    }

    fn pick(&mut self, count: usize) -> usize {
        self.random.random_range(0..count)
    }

    fn last_csn(&self) -> Csn {
        Csn(self.log.len() as u64)
    }

    fn part_key(&self, at: usize, number: u32) -> PartKey {
        PartKey { txn: owner(self.sessions[at].seq).txn, chunk: CHUNK, number }
    }

    fn add_part(&mut self, at: usize, tombstone: Tombstone) -> Arc<Rows> {
        let session = &mut self.sessions[at];
        let number = session.next_number;
        session.next_number += 1;
        session.parts.insert(number, tombstone.clone());
        build_part(self.part_key(at, number), self.epoch, tombstone)
    }

    fn deliver(&mut self, node: usize, part: &Arc<Rows>, compared: Csn) -> bool {
        if self.has_faults {
            self.late.push((node, Arc::clone(part)));
        }
        if !self.keeps(RowRule::CommittedLockCounts) {
            self.nodes[node].chunks.get_or_create(CHUNK).epoch_start = Some((part.epoch, Csn(0)));
        }
        if !self.keeps(RowRule::VoidPartIsDropped) && self.nodes[node].is_void(part.key) {
            self.nodes[node].prepare(spec_of(CHUNK), Arc::clone(part), self.now);
        }
        let compared = if self.keeps(RowRule::WitnessIsHeard) { compared } else { Csn(0) };
        deliver_part(&mut self.nodes[node], Arc::clone(part), compared, self.now).is_ok()
    }

    /// Sends a part to all replicas, with the findings of its witnesses.
    fn cover(&mut self, part: &Arc<Rows>) -> bool {
        let findings =
            self.in_sync.iter().flat_map(|node| self.nodes[*node].witness_reservations(part.key));
        let compared = findings
            .filter(|(held, _)| held.key == part.key)
            .fold(Csn(0), |last, (_, csn)| last.max(csn));
        self.in_sync.clone().into_iter().all(|node| self.deliver(node, part, compared))
    }

    fn reserve(&mut self, at: usize) {
        let role = ROLES[self.pick(ROLES.len())];
        let places = Some(vec![self.pick(2) as u64]);
        let part =
            self.add_part(at, Tombstone { role, ..Tombstone::reserving(self.last_csn(), places) });
        if !self.cover(&part) {
            self.undo_last(at);
        }
    }

    fn undo_last(&mut self, at: usize) {
        let parts = &mut self.sessions[at].parts;
        let Some((&from, _)) = parts.iter().rfind(|(_, part)| ROLES.contains(&part.role)) else {
            return;
        };
        parts.retain(|number, _| *number < from);
        if !self.keeps(RowRule::NumbersAreNew) {
            self.sessions[at].next_number = from;
            let txn = self.part_key(at, from).txn;
            for pending in self.nodes.iter_mut().filter_map(|node| node.pending.get_mut(&txn)) {
                pending.parts.remove(&(CHUNK, from));
            }
            return;
        }
        let undo = self.add_part(at, Tombstone::undoing(from));
        for node in 0..NODES {
            if !self.has_faults || self.pick(2) == 0 {
                self.deliver(node, &undo, Csn(0));
            }
        }
    }

    fn commit(&mut self, at: usize) -> Result<(), &'static str> {
        let parts = self.sessions[at].parts.iter();
        let parts: Vec<_> = parts
            .map(|(number, part)| build_part(self.part_key(at, *number), self.epoch, part.clone()))
            .collect();
        let skips_undos = !self.keeps(RowRule::CommitNeedsUndo);
        let is_covered = parts
            .iter()
            .all(|part| (skips_undos && part.undone_from().is_some()) || self.cover(part));
        if !is_covered && !self.has_faults {
            return Err("no refusal");
        }
        let held: Vec<Tombstone> =
            parts.iter().filter_map(|part| part.reservation().cloned()).collect();
        if !is_covered || held.is_empty() {
            self.end(at, &Fate::Aborted);
            return Ok(());
        }
        let conflicts = |own: &Tombstone| {
            let mut later = self.log.iter().skip(own.snapshot.0 as usize).flatten();
            later.any(|other| {
                other.touched == own.touched && other.strength().conflicts_with(own.strength())
            })
        };
        if held.iter().any(conflicts) {
            return Err("exclusion");
        }
        let links = vec![ChunkLink { chunk: CHUNK, prev: self.last_csn() }];
        self.log.push(held);
        let csn = self.last_csn();
        self.end(at, &Fate::Committed { csn, links });
        let hash = part_hash(parts.iter().map(|part| part.hash));
        let is_same = |node: &usize| {
            self.nodes[*node]
                .chunks
                .get(&CHUNK)
                .is_some_and(|replica| replica.commits[&csn].hash == hash)
        };
        self.in_sync.iter().all(is_same).then_some(()).ok_or("same parts")
    }

    fn end(&mut self, at: usize, fate: &Fate) {
        let txn = self.part_key(at, 0).txn;
        for (number, node) in self.nodes.iter_mut().enumerate() {
            let fate = if self.in_sync.contains(&number) { fate.clone() } else { Fate::Aborted };
            deliver_fate(node, txn, fate, self.now);
        }
        self.late.retain(|(_, part)| part.key.txn != txn);
        self.sessions[at] =
            ModelTransaction { seq: txn.seq + SESSIONS as u64, ..Default::default() };
    }

    fn join(&mut self, target: usize) {
        let source = &self.nodes[self.in_sync[0]];
        let flushed = source.standing(CHUNK).expect("it is in sync").applied;
        let held: Vec<_> = (0..SESSIONS)
            .flat_map(|at| source.witness_reservations(self.part_key(at, 0)))
            .collect();
        let arrival = Arrival {
            spec: spec_of(CHUNK),
            stored: Stored { flushed, ..Stored::default() },
            whole: true,
            txns: BTreeSet::new(),
            reservations: source.recent_reservations(CHUNK, flushed.csn),
            at: self.now,
        };
        self.nodes[target].arrived(CHUNK, arrival);
        self.drop_doubts_without(RowRule::CopyRaisesDoubt, target);
        self.in_sync.push(target);
        self.epoch = self.epoch.next();
        if self.keeps(RowRule::ReservationsAreHandedOver) && (!self.has_faults || self.pick(4) == 0)
        {
            for (part, compared) in held {
                self.deliver(target, &part, compared);
            }
        }
    }

    fn drop_doubts_without(&mut self, rule: RowRule, node: usize) {
        if !self.keeps(rule) {
            self.nodes[node].pending.values_mut().for_each(|pending| pending.doubtful.clear());
        }
    }

    fn take_random_step(&mut self) -> Result<(), &'static str> {
        // The first session is often idle for long.
        let at = self.pick(4 * SESSIONS - 3).div_ceil(4);
        let node = self.pick(NODES);
        let is_member = self.in_sync.contains(&node);
        match self.pick(100) {
            0..25 => self.reserve(at),
            25..28 => self.undo_last(at),
            28..45 => self.commit(at)?,
            45..60 if !is_member => self.join(node),
            60..90 if is_member && self.in_sync.len() > 1 => {
                self.in_sync.retain(|other| *other != node);
                self.epoch = self.epoch.next();
            }
            90..93 if is_member => {
                let last = self.last_csn();
                self.nodes[node].chunks.get_or_create(CHUNK).forget_reserved(last);
            }
            93..97 if self.has_faults => {
                self.nodes[node].doubt_reservations(None);
                self.drop_doubts_without(RowRule::RestartRaisesDoubt, node);
            }
            97.. if !self.late.is_empty() => {
                let chosen = self.pick(self.late.len());
                let (node, part) = self.late.swap_remove(chosen);
                self.deliver(node, &part, Csn(0));
            }
            _ => {}
        }
        Ok(())
    }

    /// Runs a history, and returns its number of commits, or the property that it violates.
    fn run(mut self) -> Result<u64, &'static str> {
        (0..STEPS).try_for_each(|_| self.take_random_step())?;
        Ok(self.last_csn().0)
    }
}

#[test]
fn reservations_exclude_each_other_and_survive_changes_of_replicas() {
    for has_faults in [false, true] {
        let run = |seed| {
            ReplicaWorld::new(None, has_faults, seed)
                .run()
                .unwrap_or_else(|property| panic!("seed {seed}, faults {has_faults}: {property}"))
        };
        let commits: u64 = (0..SEEDS).map(run).sum();
        assert!(commits > 5 * SEEDS, "only {commits} commits");
    }
}

#[test]
fn each_rule_of_rows_is_needed() {
    let rules = [
        (RowRule::CommitNeedsUndo, true, "same parts"),
        (RowRule::NumbersAreNew, true, "same parts"),
        (RowRule::VoidPartIsDropped, true, "same parts"),
        (RowRule::CommittedLockCounts, true, "exclusion"),
        (RowRule::CopyRaisesDoubt, true, "exclusion"),
        (RowRule::RestartRaisesDoubt, true, "exclusion"),
        (RowRule::WitnessIsHeard, false, "no refusal"),
        (RowRule::ReservationsAreHandedOver, false, "no refusal"),
    ];
    let found = rules.map(|(rule, has_faults, _)| {
        let run = |seed| ReplicaWorld::new(Some(rule), has_faults, seed).run().err();
        (rule, has_faults, (0..20 * SEEDS).find_map(run).unwrap_or("nothing"))
    });
    assert_eq!(found, rules);
}
