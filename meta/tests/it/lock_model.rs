//! A model of sessions and access nodes around the real lock table, in random histories.
//!
//! Nodes see the catalog late. Commands arrive late, twice or in another order, and sessions give up at any time. With faults,
//! nodes are also skipped, expire while they run, and restart. The properties:
//!
//! - *exclusion*: nobody commits to the table between the grant of a fence and the commit of its holder;
//! - *no straddling*: no write that began before an ALTER TABLE outside a block commits after it;
//! - *no refusal*: without faults, no commit is refused;
//! - *progress*: once all messages arrive, every session ends, and the lock table becomes empty.

#![expect(clippy::indexing_slicing, reason = "the model numbers its own sessions and nodes")]

use hypertide_meta::catalog::{
    Command, CommitRecord, LockChange, LockClaim, LockId, LockKey, LockMode, LockOwner, LockReport,
    LockRequest, Reject, TableChange,
};
use hypertide_proto::ids::{AccessId, TableId, TxnId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::model_catalog::ModelCatalog;

const TABLE: TableId = TableId(1);
const KEY: LockKey = LockKey::Table(TABLE);
const NODES: usize = 2;
/// Session `n` runs at node `n % NODES`. Two that upgrade would be a real deadlock.
const ROLES: [SessionRole; 5] = [
    SessionRole::Migrates,
    SessionRole::Migrates,
    SessionRole::Writes,
    SessionRole::Writes,
    SessionRole::Upgrades,
];
const SEEDS: u64 = 300;
const STEPS: u64 = 300;

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OmittedRule {
    RecordNamesLocks,
    RecordNamesOwnerOfDroppedFence,
    FenceRefusesRecords,
    RepeatedRequestGetsNewTicket,
    ReportNamesWriters,
    WriterQueuesBehindFence,
    KeeperEndsLateEntries,
    WriterPassesItsWaiters,
    LoneDdlTakesFence,
    AlterRefusesOvertakenWrites,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SessionRole {
    Writes,
    Migrates,
    /// Writes, and then takes the fence.
    Upgrades,
}

#[derive(Clone, Default)]
struct ModelSession {
    is_writer: bool,
    request: Option<LockRequest>,
    /// Its fence, and the number of commits that it has read behind it.
    fence: Option<(LockId, u64)>,
    committing: Option<TxnId>,
}

#[derive(Clone)]
struct SentCommand {
    command: Command,
    /// Of a commit, its session at the time.
    sender: ModelSession,
}

#[derive(Default)]
struct LockWorld {
    omitted: Option<OmittedRule>,
    has_faults: bool,
    catalog: ModelCatalog,
    commits: u64,
    fenced_commits: u64,
    /// The catalog of each node, with its number of commits.
    views: [(ModelCatalog, u64); NODES],
    sessions: [ModelSession; ROLES.len()],
    network: Vec<SentCommand>,
    /// The requests whose entries a keeper has ended.
    ended: Vec<u64>,
    last_number: u64,
}

impl LockWorld {
    fn new(omitted: Option<OmittedRule>, has_faults: bool) -> Self {
        let mut catalog = ModelCatalog::with_tables(&["t"]);
        catalog.run(&Command::EnsureChunks { table: TABLE, points: vec![Vec::new()] });
        let mut world = Self { omitted, has_faults, catalog, ..Self::default() };
        (0..NODES).for_each(|node| world.restart(node));
        world
    }

    fn keeps(&self, rule: OmittedRule) -> bool {
        self.omitted != Some(rule)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn owner(&self, session: usize) -> LockOwner {
        let access = AccessId((session % NODES) as u64 + 1);
        let boot = self.catalog.access_node(access).expect("it has registered").boot;
        LockOwner { access, boot, session: session as u64 }
    }

    fn send(&mut self, change: LockChange) {
        self.network.push(SentCommand {
            command: Command::ChangeLocks(change),
            sender: ModelSession::default(),
        });
    }

    fn catch_up(&mut self, node: usize) {
        self.views[node] = (self.catalog.clone(), self.commits);
    }

    fn restart(&mut self, node: usize) {
        self.catalog.start_access_node(AccessId(node as u64 + 1));
        self.catch_up(node);
        for session in self.sessions.iter_mut().skip(node).step_by(NODES) {
            *session = ModelSession::default();
        }
    }

    /// Takes the next step of a session.
    fn advance(&mut self, at: usize, may_begin: bool) {
        let ModelSession { is_writer, request, fence, committing } = self.sessions[at];
        let (view, commits) = &self.views[at % NODES];
        match request {
            _ if committing.is_some() => {}
            _ if fence.is_some() => self.commit(at),
            Some(request) => match view.lock_queue(KEY).find_request(request.owner, request.serial)
            {
                None => self.send(LockChange::Request(request)),
                Some(entry) if !entry.is_granted => {}
                Some(entry) if entry.mode == LockMode::RowExclusive => self.commit(at),
                Some(entry) => {
                    self.sessions[at].fence =
                        Some((LockId { key: KEY, ticket: entry.ticket }, *commits))
                }
            },
            None if is_writer && ROLES[at] == SessionRole::Writes => self.commit(at),
            None if !is_writer && !may_begin => {}
            None if is_writer || ROLES[at] == SessionRole::Migrates => {
                self.request(at, LockMode::AccessExclusive)
            }
            None => {
                let sees_fence = view.foreign_fences(TABLE, Some(self.owner(at))).next().is_some();
                match sees_fence && self.keeps(OmittedRule::WriterQueuesBehindFence) {
                    true => self.request(at, LockMode::RowExclusive),
                    false => self.sessions[at].is_writer = true,
                }
            }
        }
    }

    fn request(&mut self, at: usize, mode: LockMode) {
        let is_writer =
            self.sessions[at].is_writer && self.keeps(OmittedRule::WriterPassesItsWaiters);
        let serial = self.next_number();
        let request = LockRequest {
            key: KEY,
            mode,
            owner: self.owner(at),
            pid: 0,
            serial,
            waits: true,
            is_writer,
        };
        self.sessions[at].request = Some(request);
        self.send(LockChange::Request(request));
    }

    fn commit(&mut self, at: usize) {
        let owner = self.owner(at);
        let txn = TxnId { access: owner.access, boot: owner.boot, seq: self.next_number() };
        let part = |chunk| self.catalog.part_for(chunk);
        let chunks = self.catalog.chunks().filter(|_| self.keeps(OmittedRule::FenceRefusesRecords));
        let mut record = CommitRecord::new(txn, None, chunks.map(part).collect());
        record.locks = self.sessions[at].fence.map(|(id, _)| {
            let ending = Vec::from_iter(self.keeps(OmittedRule::RecordNamesLocks).then_some(id));
            Box::new(LockClaim { owner, ending, lasting: None, job: None })
        });
        let has_entry =
            self.views[at % NODES].0.foreign_fences(TABLE, None).any(|fence| fence.owner == owner);
        if has_entry && self.keeps(OmittedRule::RecordNamesOwnerOfDroppedFence) {
            record.locks.get_or_insert_with(|| {
                Box::new(LockClaim { owner, ending: Vec::new(), lasting: None, job: None })
            });
        }
        self.sessions[at].committing = Some(txn);
        self.network.push(SentCommand {
            command: Command::Commit(record),
            sender: self.sessions[at].clone(),
        });
    }

    /// Sends the report of a node's keeper.
    fn report(&mut self, node: usize) {
        let LockOwner { access, boot, .. } = self.owner(node);
        let mut report = LockReport { access, boot, ended: Vec::new(), writers: Vec::new() };
        for entry in self.views[node].0.lock_queue(KEY).entries() {
            let id = LockId { key: KEY, ticket: entry.ticket };
            let mut wanted = self.sessions.iter().filter_map(|session| session.request);
            if entry.owner.access == access
                && wanted.all(|request| request.serial != entry.serial)
                && (self.keeps(OmittedRule::KeeperEndsLateEntries)
                    || !self.ended.contains(&entry.serial))
            {
                self.ended.push(entry.serial);
                report.ended.push(id);
            }
            if entry.writers.contains_key(&access) {
                let local = (node..ROLES.len()).step_by(NODES);
                let open = local.filter(|at| {
                    self.sessions[*at].is_writer && self.keeps(OmittedRule::ReportNamesWriters)
                });
                let open = open.map(|at| self.owner(at)).filter(|writer| *writer != entry.owner);
                report.writers.push((id, open.collect()));
            }
        }
        self.send(LockChange::Report(report));
    }

    fn deliver(
        &mut self,
        SentCommand { mut command, sender }: SentCommand,
    ) -> Result<(), &'static str> {
        if let Command::Commit(CommitRecord { locks: Some(claim), .. }) = &mut command
            && let Some(request) =
                sender.request.filter(|_| !self.keeps(OmittedRule::RepeatedRequestGetsNewTicket))
            && let Some(entry) =
                self.catalog.lock_queue(KEY).find_request(request.owner, request.serial)
        {
            claim.ending = vec![LockId { key: KEY, ticket: entry.ticket }];
        }
        let undecided = sender.committing.filter(|txn| self.catalog.fate(*txn).is_none());
        let answer = self.catalog.apply(&command);
        let Some(txn) = undecided else { return Ok(()) };
        for session in self.sessions.iter_mut().filter(|session| session.committing == Some(txn)) {
            *session = ModelSession::default();
        }
        self.catalog.check().expect("the invariants hold");
        match answer {
            Ok(_) if sender.fence.is_some_and(|(_, read)| read != self.commits) => {
                return Err("exclusion");
            }
            Ok(_) => {
                self.commits += 1;
                self.fenced_commits += u64::from(sender.fence.is_some());
            }
            Err(Reject::TableLocked(_) | Reject::LockLost | Reject::StaleSchema(_))
                if self.has_faults => {}
            Err(_) => return Err("no refusal"),
        }
        Ok(())
    }

    fn take_random_step(&mut self, random: u64) -> Result<(), &'static str> {
        let pick = |count: usize| (random >> 32) as usize % count;
        let at = pick(ROLES.len());
        match random % 100 {
            0..25 => self.advance(at, true),
            25..40 => self.catch_up(pick(NODES)),
            40..52 => self.report(pick(NODES)),
            52..90 if !self.network.is_empty() => {
                // One in three arrives again, and the newest ones tend to arrive first.
                let count = self.network.len();
                let chosen =
                    count - 1 - pick(if random & 1 << 20 == 0 { count } else { count.min(3) });
                let sent = if (random >> 8).is_multiple_of(3) {
                    self.network[chosen].clone()
                } else {
                    self.network.remove(chosen)
                };
                self.deliver(sent)?;
            }
            90 if self.has_faults || self.sessions[at].committing.is_none() => {
                self.sessions[at] = ModelSession::default()
            }
            91..96 if self.has_faults => {
                let last = self.catalog.lock_queue(KEY).entries().last().map(|entry| entry.ticket);
                last.into_iter().for_each(|ticket| {
                    self.send(LockChange::SkipSilent(LockId { key: KEY, ticket }))
                });
            }
            96..98 if self.has_faults => {
                self.send(LockChange::Expire(self.owner(at).access, self.owner(at).boot))
            }
            98 if self.has_faults && at == 0 => self.restart(pick(NODES)),
            _ => {}
        }
        Ok(())
    }

    /// Delivers all commands, and lets each node answer with its report.
    fn exchange_messages(&mut self) -> Result<(), &'static str> {
        std::mem::take(&mut self.network).into_iter().try_for_each(|sent| self.deliver(sent))?;
        for node in 0..NODES {
            self.catch_up(node);
            self.report(node);
        }
        Ok(())
    }

    /// Runs a history, and returns its number of commits behind a fence, or the property that it violates.
    fn run(mut self, seed: u64) -> Result<u64, &'static str> {
        (0..STEPS).try_for_each(|step| {
            self.take_random_step(xxh3_64_with_seed(&step.to_le_bytes(), seed))
        })?;
        for _ in 0..4 * ROLES.len() {
            self.exchange_messages()?;
            (0..ROLES.len()).for_each(|at| self.advance(at, false));
        }
        let are_idle =
            self.sessions.iter().all(|session| !session.is_writer && session.request.is_none());
        if are_idle && self.catalog.locks().next().is_none() {
            Ok(self.fenced_commits)
        } else {
            Err("progress")
        }
    }
}

#[test]
fn fences_exclude_writers_refuse_nobody_and_end() {
    for has_faults in [false, true] {
        let run = |seed| {
            LockWorld::new(None, has_faults)
                .run(seed)
                .unwrap_or_else(|property| panic!("seed {seed}, faults {has_faults}: {property}"))
        };
        let fenced_commits: u64 = (0..SEEDS).map(run).sum();
        assert!(fenced_commits > 2 * SEEDS, "only {fenced_commits} commits behind a fence");
    }
}

#[test]
fn each_rule_of_the_lock_table_is_needed() {
    for (rule, has_faults, property) in [
        (OmittedRule::RecordNamesLocks, true, "exclusion"),
        (OmittedRule::FenceRefusesRecords, true, "exclusion"),
        (OmittedRule::ReportNamesWriters, false, "no refusal"),
        (OmittedRule::WriterQueuesBehindFence, false, "no refusal"),
        (OmittedRule::KeeperEndsLateEntries, false, "progress"),
        (OmittedRule::WriterPassesItsWaiters, false, "progress"),
        (OmittedRule::RecordNamesOwnerOfDroppedFence, false, "no refusal"),
    ] {
        let found =
            (0..4 * SEEDS).find_map(|seed| LockWorld::new(Some(rule), has_faults).run(seed).err());
        assert_eq!(found, Some(property), "without {rule:?}");
    }
}

/// Renames the table by a statement outside a block, while a writer at another node is open.
fn rename_beside_writer(omitted: Option<OmittedRule>, is_silent: bool) -> Result<(), &'static str> {
    let [migration, writer] = [0, 3];
    let mut world = LockWorld::new(omitted, is_silent);
    let settle = |world: &mut LockWorld| (0..3).try_for_each(|_| world.exchange_messages());
    world.advance(writer, true);
    world.commit(writer);
    let mut record = world.network.pop().expect("it was sent");
    if world.keeps(OmittedRule::LoneDdlTakesFence) {
        world.advance(migration, true);
        settle(&mut world)?;
        assert!(!world.catalog.is_fenced(TABLE), "the writer is open");
        let LockOwner { access, boot, .. } = world.owner(writer);
        match is_silent {
            true => world.send(LockChange::Expire(access, boot)),
            false => world.network.push(record.clone()),
        }
        settle(&mut world)?;
        assert!(world.catalog.is_fenced(TABLE));
    }
    let changes = vec![TableChange::Rename { to: "old".into() }];
    world.catalog.run(&Command::AlterTable { table: TABLE, changes });
    let copied = world.commits;
    world.sessions[migration] = ModelSession::default();
    settle(&mut world)?;
    if let Command::Commit(record) = &mut record.command
        && !world.keeps(OmittedRule::AlterRefusesOvertakenWrites)
    {
        record.parts[0].table_version += 1;
    }
    world.deliver(record)?;
    if world.commits == copied { Ok(()) } else { Err("no straddling") }
}

#[test]
fn no_write_straddles_ddl_outside_a_block() {
    for (rule, is_silent) in
        [(OmittedRule::LoneDdlTakesFence, false), (OmittedRule::AlterRefusesOvertakenWrites, true)]
    {
        assert_eq!(rename_beside_writer(None, is_silent), Ok(()));
        assert_eq!(rename_beside_writer(Some(rule), is_silent), Err("no straddling"));
    }
}

/// Random histories take thousands of seeds to find this order.
#[test]
fn a_request_that_arrives_again_does_not_revive_an_expired_lock() {
    let run = |omitted| {
        let [migration, writer] = [0, 3];
        let mut world = LockWorld::new(omitted, true);
        let settle = |world: &mut LockWorld| (0..2).try_for_each(|_| world.exchange_messages());
        world.advance(migration, true);
        let request = world.network[0].clone();
        settle(&mut world)?;
        world.advance(migration, true);
        let LockOwner { access, boot, .. } = world.owner(migration);
        world.send(LockChange::Expire(access, boot));
        world.commit(writer);
        world.network.push(request);
        settle(&mut world)?;
        world.advance(migration, true);
        settle(&mut world)
    };
    assert_eq!(run(None), Ok(()));
    assert_eq!(run(Some(OmittedRule::RepeatedRequestGetsNewTicket)), Err("exclusion"));
}
