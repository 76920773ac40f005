//! Tests that a plan visits few chunks, and that it has the same actions as one that visits all.

use std::{collections::HashSet, mem::discriminant};

use hypertide_proto::ids::JobId;
use rand::{
    RngExt as _, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};

use super::{super::job_queue::JobQueue, *};
use crate::catalog::{Block, Detach, Policy, Schedule, Span};

const TABLE: TableId = TableId(1);
const MANY_CHUNKS: u64 = 100_000;

impl Bench {
    /// Applies a command that the catalog may refuse.
    fn try_apply(&mut self, command: &Command) {
        self.csn += 1;
        drop(self.catalog.apply(command, Csn(self.csn), self.now_ms, &mut Changes::default()));
    }

    /// Adds copies of the given chunks in turn, with their reports, until there are `count` chunks. Commands would take too
    /// long. The catalog's lookup tables do not learn of the copies.
    fn multiply_chunks(&mut self, models: &[u64], count: u64) {
        let first = self.catalog.chunks.len() as u64 + 1;
        for (id, model) in (first..=count).map(ChunkId).zip(models.iter().cycle()) {
            let chunk = Chunk { id, ..self.chunk(*model).clone() };
            for rid in &chunk.in_sync {
                let reported = &mut self.seen.get_mut(&rid.node).expect("seen").chunks;
                reported.insert(id, reported[&ChunkId(*model)]);
            }
            self.catalog.chunks.insert(id, chunk);
        }
    }

    /// Changes the row and the reports of a chunk as a commit does, and makes the chunk hot.
    fn ingest(&mut self, id: ChunkId) {
        let chunk = self.catalog.chunks.get_mut(&id).expect("a chunk");
        chunk.last_csn.0 += 1;
        for rid in &chunk.in_sync {
            let reported = &mut self.seen.get_mut(&rid.node).expect("seen").chunks[&id];
            reported.csn = chunk.last_csn;
            reported.bytes += 1_000;
        }
        self.hot.insert(id, RATE);
    }

    /// Plans, expects no actions, and returns the number of visits to chunks.
    fn count_visits(&self) -> usize {
        let index = &mut self.index.borrow_mut();
        assert_eq!(plan(&self.scene(), index), []);
        index.visits()
    }
}

#[test]
fn a_plan_of_many_chunks_visits_only_those_that_receive_rows() {
    let mut bench = Bench::new(3, 3, 2);
    let compression = Some(Compression::default());
    bench.apply(&Command::SetCompression { table: TABLE, compression });
    bench.apply(&Command::AskCompression { chunks: vec![ChunkId(1)], compress: true });
    bench.now_ms += ALONE_MS;
    bench.rest();
    // This node stays empty, so every plan searches in vain for a chunk to move there.
    let node = bench.add_node().node;
    let block = Block { node, table: Some(TABLE), block: true, force: true };
    bench.apply(&Command::BlockNewChunks(block));
    bench.multiply_chunks(&[1, 2, 3], MANY_CHUNKS);
    assert!(bench.count_visits() >= MANY_CHUNKS as usize);
    assert_eq!(bench.count_visits(), 2, "the groups on the heaviest node");
    for _ in 0..3 {
        [7, 50_000, MANY_CHUNKS].into_iter().for_each(|id| bench.ingest(ChunkId(id)));
        assert_eq!(bench.count_visits(), 2 + 3 * 3, "to update, to weigh, and to find a move");
    }
    bench.hot.clear();
    bench.catalog.chunks.remove(&ChunkId(9));
    assert_eq!(bench.count_visits(), 2 + 1);

    let (chunk, rid) = (ChunkId(60_000), bench.chunk(60_000).in_sync[0]);
    bench.seen.get_mut(&rid.node).expect("seen").damaged.insert(chunk);
    let index = &mut bench.index.borrow_mut();
    assert_eq!(plan(&bench.scene(), index), [Action::Remove { chunk, rid, damaged: true }]);
    assert_eq!(index.visits(), 3, "to update, to repair, and to compress");
}

#[test]
fn a_vain_search_for_an_exchange_visits_no_cold_chunk() {
    // One node has two large chunks that receive all rows, the other as many bytes in small chunks.
    let mut bench = Bench::new(2, 3, 1);
    bench.multiply_chunks(&[2], 402);
    for id in [1, 3].map(ChunkId) {
        bench.seen.get_mut(&NodeId(1)).expect("seen").chunks[&id].bytes = 200 * BYTES;
        bench.hot.insert(id, RATE);
    }
    bench.count_visits();
    assert_eq!(bench.count_visits(), 2 * 2 + 1, "the hot chunks twice, and one group");
}

/// The number of replicas that the reference table wants changes here, though neither its row nor a node's does.
#[test]
fn a_reference_table_follows_the_last_chunk_of_a_drained_node() {
    let mut bench = Bench::new(3, 3, 1);
    bench.apply(&create_reference_table("r".to_owned()));
    bench.apply(&Command::EnsureChunks { table: TableId(2), points: vec![Vec::new()] });
    assert_eq!(bench.chunk(4).in_sync.len(), 3);
    bench.apply(&Command::SetDraining { node: "d2".to_owned(), draining: true });
    bench.rest();
    assert_eq!(bench.chunk(4).in_sync, [bench.rid(1), bench.rid(3)]);
    bench.apply(&Command::StartJoin { chunk: ChunkId(1), rid: bench.rid(2) });
    bench.plan();
    assert!(bench.index.borrow().unsettled.contains(&ChunkId(4)));
}

/// [`Bench::plan`] makes the comparison.
#[test]
fn plans_equal_full_plans_after_random_changes() {
    let mut kinds = HashSet::new();
    for seed in 0..60 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut bench = Bench::new(4, 10, random.random_range(1..4));
        let compression = Some(Compression::default());
        bench.apply(&Command::SetCompression { table: TABLE, compression });
        for _ in 0..150 {
            match random.random_range(0..8) {
                0 => change_node(&mut bench, random),
                1 => change_table(&mut bench, random),
                2 | 3 => change_chunk(&mut bench, random),
                4 | 5 => change_report(&mut bench, random),
                _ => change_leader_state(&mut bench, random),
            }
            // Most actions are lost, so that later plans have to repeat them.
            while let Some(action) = bench.plan().choose(random).filter(|_| random.random_bool(0.6))
            {
                kinds.insert(discriminant(action));
                bench.perform(action.clone());
            }
        }
    }
    assert_eq!(kinds.len(), 8, "every kind of action occurs");
}

fn pick_node(bench: &Bench, random: &mut StdRng) -> Rid {
    bench.catalog.data_nodes().choose(random).expect("a node").rid
}

/// Returns a chunk; `None` if all were dropped.
fn pick_chunk(bench: &Bench, random: &mut StdRng) -> Option<Chunk> {
    bench.catalog.chunks().choose(random).cloned()
}

fn change_node(bench: &mut Bench, random: &mut StdRng) {
    let rid = pick_node(bench, random);
    let node = format!("d{}", rid.node.0);
    let command = match random.random_range(0..14) {
        0 => Command::SetHealth { rid, health: Health::Suspect },
        1 => Command::SetHealth { rid, health: Health::Down },
        2 => Command::SetDiskState { rid, state: DiskState::Full },
        3 | 4 => Command::SetDiskState { rid, state: DiskState::Ready },
        5..8 => Command::SetDraining { node, draining: random.random() },
        8 => Command::NodeReset { rid, disk: DiskId(random.random()), held: Vec::new() },
        9 => {
            bench.add_node();
            return;
        }
        _ => Command::SetHealth { rid, health: Health::Up },
    };
    bench.try_apply(&command);
}

fn change_table(bench: &mut Bench, random: &mut StdRng) {
    let node = format!("d{}", pick_node(bench, random).node.0);
    let command = match random.random_range(0..6) {
        0 => Command::SetReplicationFactor { table: TABLE, factor: random.random_range(1..4) },
        1 => {
            let how = Detach { if_attached: true, force: true, repartition: false };
            Command::DetachDataNode { node, table: Some(TABLE), how }
        }
        2 => Command::AttachDataNode {
            node,
            table: TABLE,
            if_not_attached: true,
            repartition: false,
        },
        3 => create_reference_table(node),
        4 => Command::DropTables { tables: vec![TableId(random.random_range(2..5))] },
        _ => {
            Command::EnsureChunks { table: TABLE, points: vec![vec![random.random_range(0..200)]] }
        }
    };
    bench.try_apply(&command);
}

fn create_reference_table(name: String) -> Command {
    Command::CreateTable {
        schema: "public".to_owned(),
        name,
        owner: "ann".to_owned(),
        columns: TableSchema::of(vec![Column::new("key", ColumnType::BigInt)]),
        if_not_exists: true,
    }
}

fn change_chunk(bench: &mut Bench, random: &mut StdRng) {
    let Some(row) = pick_chunk(bench, random) else { return };
    let (chunk, rid) = (row.id, pick_node(bench, random));
    let command = match random.random_range(0..9) {
        0 => Command::DropChunks { table: TABLE, chunks: vec![chunk], force: false },
        1 | 2 => Command::AskCompression { chunks: vec![chunk], compress: random.random_bool(0.7) },
        3 => Command::StartJoin { chunk, rid },
        4 => Command::RemoveReplica { chunk, rid },
        5 => {
            let source = row.in_sync.choose(random).map(|source| source.node);
            let operation = chunk.to_string();
            Command::OrderCopy(Order { operation, chunk, target: rid.node, source, at_ms: 0 })
        }
        _ => bench.commit_command(chunk),
    };
    bench.try_apply(&command);
}

fn change_report(bench: &mut Bench, random: &mut StdRng) {
    let Some(chunk) = pick_chunk(bench, random) else { return };
    let rid = chunk.in_sync.choose(random).copied().unwrap_or_else(|| pick_node(bench, random));
    let seen = bench.seen.get_mut(&rid.node).expect("seen");
    match (random.random_range(0..10), seen.chunks.get_mut(&chunk.id)) {
        (0, _) => drop(seen.chunks.remove(&chunk.id)),
        (1, _) => drop(seen.damaged.insert(chunk.id)),
        (2, _) => seen.damaged.clear(),
        (3, Some(replica)) => replica.chain ^= 1,
        (4, Some(replica)) => replica.bytes = random.random_range(0..5) * BYTES,
        (5, Some(replica)) => replica.compression = None,
        (6, _) => {
            // The leader has no report of the node for one plan. Then the node's current disk reports.
            let seen = bench.seen.remove(&rid.node).expect("seen");
            bench.plan();
            bench.seen.insert(rid.node, SeenNode { rid, ..seen });
        }
        _ => bench.hold(chunk.id, rid),
    }
}

fn change_leader_state(bench: &mut Bench, random: &mut StdRng) {
    let Some(chunk) = pick_chunk(bench, random) else { return };
    let key = (chunk.id, pick_node(bench, random).node);
    match random.random_range(0..8) {
        0 => drop(bench.hot.insert(chunk.id, random.random_range(1..1_000) * RATE)),
        1 => drop(bench.running.insert(key, pick_node(bench, random).node)),
        2 => drop(bench.failed.insert(key)),
        3 => drop(bench.compressing.insert(key, random.random())),
        4 => drop(bench.lost.insert(key.1)),
        5 => bench.now_ms += ALONE_MS,
        _ => {
            bench.running.clear();
            bench.failed.clear();
            bench.compressing.clear();
        }
    }
}

#[test]
fn the_queue_finds_the_jobs_that_are_due() {
    let (mut bench, mut queue) = (Bench::new(1, 0, 1), JobQueue::default());
    // A policy needs a time column of a time type.
    let time = Column::new("time", ColumnType::TimestampTz);
    bench.catalog.tables[&TABLE].columns = TableSchema::of(vec![time]);
    bench.apply(&Command::AddJob {
        table: TABLE,
        owner: "ann".to_owned(),
        policy: Policy::Retention { drop_after: Span::default() },
        schedule: Schedule::new(60_000, Some(5_000)),
        if_not_exists: false,
    });
    let job = JobId(1_000);
    assert_eq!(queue.find_due(&bench.catalog, 4_999), []);
    assert_eq!(queue.find_due(&bench.catalog, 5_000), [job]);
    assert_eq!(queue.find_due(&bench.catalog, 5_000), [job], "the proposal may have failed");
    bench.now_ms = 5_000;
    bench.apply(&Command::RunJob { job, at_once: false });
    assert_eq!(queue.find_due(&bench.catalog, 64_999), []);
    assert_eq!(queue.find_due(&bench.catalog, 65_000), [job]);
    bench.apply(&Command::RemoveJob { job });
    assert_eq!(queue.find_due(&bench.catalog, u64::MAX), []);
}
