//! Model of the archive on the real catalog: two tables with two replicas, leaders that overlap, and a copy of the cluster.
//!
//! Seeds choose among commits, deletes, purges, drops, losses, tiering, leases that yield, and the steps of the leaders, whose PUTs and
//! DELETEs fail, succeed unanswered or arrive late. After each step, every moment that the archive reports must be restorable from its
//! objects, and cold replicas must find theirs. Without faults, the last commit must become restorable and the garbage must vanish.

#![expect(clippy::indexing_slicing, reason = "the indexes are the model's own")]

mod leader;
mod objects;

use std::collections::BTreeMap;

use hypertide_meta::catalog::{
    Archive, ArchiveChange, ArchiveReport, ArchiveSettings, Catalog, Changes, Chunk, Command,
    CommitPart, CommitRecord, Held, Moment,
};
use hypertide_proto::ids::{AccessId, Boot, ChunkId, Csn, DiskId, TableId, TxnId};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use self::{leader::LeaderStep, objects::Objects};
use crate::model_catalog::ModelCatalog;

/// Each log entry takes a millisecond.
const KEEP_MS: u64 = 16;
const STEPS: usize = 500;
const SEEDS: u64 = 150;

/// A rule that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    HeadBeforeExtents,
    AnyParent,
    FirstIgnored,
    DropWithoutRest,
    LostCommitsKept,
    SettledEarly,
    DeletionByLiveCatalog,
    FloorByClock,
    HoleIgnored,
    NoToken,
    LaterRoundsIgnored,
}

/// The rows of a chunk on the disks.
#[derive(Clone, Default)]
struct Replicas {
    commits: Vec<Held>,
    last_delete: Csn,
    horizons: [Csn; 2],
    cold_lines: [Option<u64>; 2],
}

#[derive(Clone)]
struct ModelCluster {
    /// The catalog after each entry.
    log: Vec<Catalog>,
    purged: u64,
    replicas: BTreeMap<ChunkId, Replicas>,
    /// The remaining steps of each leader's task, the next one last.
    tasks: Vec<Vec<LeaderStep>>,
}

struct World {
    random: StdRng,
    flaw: Option<Flaw>,
    /// Without deletes, chunks become cold more often.
    deletes: bool,
    objects: Objects,
}

impl ModelCluster {
    fn new() -> Self {
        let start = ModelCatalog::with_tables(&["a", "b"]);
        let mut made = Self {
            log: vec![Catalog::clone(&start); 2],
            purged: 0,
            replicas: BTreeMap::new(),
            tasks: Vec::new(),
        };
        let none = String::new;
        assert!(made.apply(Command::RegisterData {
            rid: None,
            name: none(),
            disk: DiskId([2; 16]),
            rpc: none(),
            http: none(),
            certificate: None,
            zone: None
        }));
        assert!(made.change(ArchiveChange::Start(ArchiveSettings {
            keep_ms: KEEP_MS,
            ..Default::default()
        })));
        made
    }

    fn catalog(&self) -> &Catalog {
        self.log.last().expect("it has a start")
    }

    fn archive(&self) -> &Archive {
        self.catalog().archive().expect("it is never stopped")
    }

    fn now(&self) -> Moment {
        Moment { index: self.log.len() as u64 - 1, time_ms: self.catalog().time_ms() }
    }

    fn apply(&mut self, command: Command) -> bool {
        let (mut next, index) = (self.catalog().clone(), self.log.len() as u64);
        let is_accepted =
            next.apply(&command, Csn::at(index, 0), index, &mut Changes::default()).is_ok();
        self.log.push(next);
        is_accepted
    }

    fn change(&mut self, change: ArchiveChange) -> bool {
        self.apply(Command::ChangeArchive(Box::new(change)))
    }

    fn report(&mut self, report: ArchiveReport) -> bool {
        self.change(ArchiveChange::Report(self.archive().id, report))
    }

    fn chunk_of(&mut self, table: TableId) -> Chunk {
        if self.catalog().chunk_count(table) == 0 {
            assert!(self.apply(Command::EnsureChunks { table, points: vec![Vec::new()] }));
        }
        self.catalog().chunks_of(table).next().expect("it was made").clone()
    }

    fn commit(&mut self, chunk: &Chunk, hash: u128, deletes: bool) {
        let table_version = self.catalog().table(chunk.table).expect("it exists").version;
        let part = CommitPart {
            chunk: chunk.id,
            epoch: chunk.epoch,
            acks: chunk.in_sync.clone(),
            hash,
            rows: 0,
            table_version,
            keyed: true,
        };
        let txn = TxnId { access: AccessId(1), boot: Boot(1), seq: self.now().index };
        assert!(self.apply(Command::Commit(CommitRecord::new(txn, None, vec![part]))));
        let end = self.chunk_of(chunk.table).end();
        let replicas = self.replicas.entry(chunk.id).or_default();
        replicas.commits.push(end);
        if deletes {
            replicas.last_delete = end.csn;
        }
    }

    /// Both disks lose the last commit of a chunk, and an operator accepts that.
    fn lose_commit(&mut self, chunk: &Chunk) {
        let replicas = self.replicas.entry(chunk.id).or_default();
        let Some(&[kept, _]) =
            replicas.commits.last_chunk().filter(|[_, last]| replicas.last_delete < last.csn)
        else {
            return;
        };
        replicas.commits.pop();
        let held = Vec::from_iter(
            self.catalog().chunks().map(|own| if own.id == chunk.id { kept } else { own.end() }),
        );
        for node in Vec::from_iter(self.catalog().data_nodes().cloned()) {
            assert!(self.apply(Command::NodeReset {
                rid: node.rid,
                disk: node.disk,
                held: held.clone()
            }));
        }
        let rid = self.chunk_of(chunk.table).left[0].0;
        assert!(self.apply(Command::AcceptLoss { rid, held: kept, rows: 0 }));
    }
}

impl World {
    fn step(&mut self, cluster: &mut ModelCluster) -> Result<(), &'static str> {
        let (chunk, disk) = (
            cluster.chunk_of(TableId(self.random.random_range(1..=2))),
            self.random.random_range(0..2),
        );
        let lease = cluster.catalog().archive_lease();
        let replicas = cluster.replicas.entry(chunk.id).or_default();
        match self.random.random_range(0..200) {
            0..24 => cluster.commit(
                &chunk,
                self.random.random(),
                self.deletes && self.random.random_bool(0.2),
            ),
            24..36 if Some(replicas.last_delete) <= lease || self.random.random_bool(0.3) => {
                replicas.horizons[disk] = replicas.last_delete
            }
            36..38 => assert!(cluster.apply(Command::TruncateTables { tables: vec![chunk.table] })),
            38..40 => cluster.lose_commit(&chunk),
            40..44 => assert!(
                cluster.change(ArchiveChange::Tier(vec![chunk.id], self.random.random_bool(0.7)))
            ),
            44..56 => self.tend(cluster, &chunk, disk),
            56 => cluster.purged = cluster.now().index,
            57 => cluster
                .replicas
                .retain(|id, _| cluster.log.last().is_some_and(|now| now.chunk(*id).is_some())),
            58..62 => {
                cluster.tasks.push(vec![LeaderStep::Upload { chunk: chunk.id, is_base: true }])
            }
            62..64 => cluster.tasks.push(vec![LeaderStep::Sweep]),
            number if number < 68 || cluster.tasks.is_empty() => {
                cluster.tasks.push(LeaderStep::round())
            }
            68..71 => drop(cluster.tasks.pop()),
            // Older tasks are those of deposed leaders, which seldom run.
            71..90 => {
                let task = self.random.random_range(0..cluster.tasks.len());
                self.advance(cluster, task)?;
            }
            _ => self.advance(cluster, cluster.tasks.len() - 1)?,
        }
        Ok(())
    }

    fn come_to_rest(&mut self, cluster: &mut ModelCluster) -> Result<(), &'static str> {
        let last = cluster.now();
        for _ in 0..KEEP_MS {
            cluster.tasks.insert(0, LeaderStep::round());
            while !cluster.tasks.is_empty() {
                self.advance(cluster, cluster.tasks.len() - 1)?;
            }
        }
        self.objects.check_restorable()?;
        self.objects.check_cold(cluster)?;
        if cluster.archive().timeline.newest() < Some(last) {
            return Err("the last commit is never restorable");
        }
        self.objects.check_tidy(cluster.catalog())
    }
}

fn run(seed: u64, flaw: Option<Flaw>) -> Result<(), &'static str> {
    let mut world = World {
        random: StdRng::seed_from_u64(seed),
        flaw,
        deletes: seed.is_multiple_of(2),
        objects: Objects::default(),
    };
    let (mut cluster, mut copy) = (ModelCluster::new(), None);
    let wakes = world.random.random_range(STEPS / 4..STEPS);
    for step in 0..STEPS {
        if step == STEPS / 4 && seed.is_multiple_of(3) {
            copy = Some(ModelCluster { tasks: Vec::new(), ..cluster.clone() });
        }
        let active = copy.as_mut().filter(|_| step >= wakes && world.random.random());
        world.step(active.unwrap_or(&mut cluster))?;
        world.objects.check_restorable()?;
        // A copy that wins the archive lets the cold chunks of the other cluster expire.
        if copy.is_none() {
            world.objects.check_cold(&cluster)?;
        }
    }
    if copy.is_none() { world.come_to_rest(&mut cluster) } else { Ok(()) }
}

#[test]
fn every_reported_moment_can_be_restored() {
    let seeds = if std::env::var_os("HYPERTIDE_LONG_TESTS").is_some() { 20 * SEEDS } else { SEEDS };
    (0..seeds).for_each(|seed| assert_eq!(run(seed, None), Ok(()), "seed {seed}"));
}

#[test]
fn each_rule_is_needed() {
    use Flaw::*;
    let flaws = [
        HeadBeforeExtents,
        AnyParent,
        FirstIgnored,
        DropWithoutRest,
        LostCommitsKept,
        SettledEarly,
        DeletionByLiveCatalog,
        FloorByClock,
        HoleIgnored,
        NoToken,
        LaterRoundsIgnored,
    ];
    let missed =
        flaws.into_iter().filter(|flaw| (0..SEEDS).all(|seed| run(seed, Some(*flaw)).is_ok()));
    assert_eq!(Vec::from_iter(missed), []);
}
