//! Tests of rebalancing in tables with a hash dimension.

use std::time::Duration;

use hypertide_proto::partition::bucket_range;
use proptest::{collection::vec, prelude::*};

use super::*;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A replica's move: the chunk, its old node and its new node.
type ReplicaMove = (ChunkId, NodeId, NodeId);

impl Bench {
    pub(super) fn with_nodes(nodes: u64) -> Self {
        let mut bench = Self::new(nodes, 0, 1);
        bench.raise_version();
        bench
    }

    /// Creates a table with one bucket for each size, and in each bucket `slices` chunks of that many KiB.
    pub(super) fn add_table(&mut self, replicas: u16, slices: i64, sizes: &[u64]) -> TableId {
        let columns = ["time", "device"].map(|name| Column::new(name, ColumnType::BigInt));
        let created = self.apply(&Command::CreateTable {
            schema: "public".to_owned(),
            name: format!("t{}", self.csn),
            owner: "ann".to_owned(),
            columns: TableSchema::of(columns.into()),
            if_not_exists: false,
        });
        let Outcome::Table(table, _) = created else { panic!("a table") };
        let spec = HypertableSpec {
            distributed: true,
            time_column: "time".to_owned(),
            interval: 1,
            space: Some(("device".to_owned(), Some(sizes.len() as u16))),
            replication_factor: replicas,
            data_nodes: None,
            chunk_schema: None,
            chunk_prefix: None,
            skips_default_indexes: false,
        };
        self.apply(&Command::CreateHypertable { table: table.id, spec, if_not_exists: false });
        (0..slices).for_each(|time| self.add_slice(table.id, time, sizes));
        table.id
    }

    pub(super) fn add_slice(&mut self, table: TableId, time: i64, sizes: &[u64]) {
        for (bucket, kib) in (0..).zip(sizes) {
            let points = vec![vec![time, bucket_range(bucket, sizes.len() as u16).start().max(0)]];
            let Outcome::Chunks(chunks) = self.apply(&Command::EnsureChunks { table, points })
            else {
                panic!("chunks")
            };
            self.commit(chunks[0].id);
            self.report(chunks[0].id, |replica| replica.bytes = kib << 10);
        }
    }

    fn pass_time(&mut self, ms: u64) {
        self.now_ms += ms;
        self.catalog.counters.time_ms = self.now_ms;
    }

    pub(super) fn report(&mut self, id: ChunkId, change: impl Fn(&mut SeenChunk)) {
        for node in self.catalog.chunk(id).into_iter().flat_map(Chunk::nodes) {
            self.seen
                .get_mut(&node)
                .and_then(|own| own.chunks.get_mut(&id))
                .into_iter()
                .for_each(&change);
        }
    }

    /// Like [`Self::rest`], with a rest after each move. Returns the moves.
    fn settle(&mut self) -> Vec<ReplicaMove> {
        let now = Duration::from_millis(self.now_ms);
        self.pacing.end_rests(&self.catalog, &self.lost, now);
        let mut moves = Vec::new();
        for _ in 0..500 {
            let actions = self.plan();
            if actions.is_empty() {
                return moves;
            }
            for action in actions {
                self.pacing.start_rest(&self.catalog, &action, now);
                if let Action::Join { chunk, source, target, .. } = action {
                    moves.push((chunk, source.node, target.node));
                }
                self.perform(action);
            }
        }
        panic!("it does not come to rest: {:?}", self.plan());
    }

    /// Returns the chunks that are not on exactly the nodes of their bucket.
    pub(super) fn scattered(&self) -> Vec<&Chunk> {
        let is_apart = |chunk: &&Chunk| {
            self.catalog.bucket_of(chunk).is_some_and(|(_, nodes)| {
                chunk.nodes().collect::<BTreeSet<_>>() != nodes.iter().copied().collect()
            })
        };
        self.catalog.chunks().filter(is_apart).collect()
    }

    pub(super) fn buckets(&self, table: TableId) -> &[Vec<NodeId>] {
        self.catalog.tables[&table].hypertable().expect("a hypertable").buckets()
    }

    /// Returns how far the emptiest node is behind the fullest, in percent.
    fn lag_percent(&self) -> u64 {
        let bytes =
            self.seen.values().map(|node| node.chunks.values().map(|at| at.bytes).sum::<u64>());
        100 - 100 * bytes.clone().min().expect("nodes") / bytes.max().expect("nodes")
    }
}

#[test]
fn a_fourth_node_gets_whole_buckets_whatever_their_size() {
    for (slices, kib) in [(1, 1), (1, 1 << 20), (10, 1), (10, 1 << 20)] {
        let mut bench = Bench::with_nodes(3);
        bench.add_table(2, slices, &[kib; 6]);
        bench.add_node();
        assert_eq!(bench.settle().len() as i64, 3 * slices);
        assert_eq!((bench.lag_percent(), bench.scattered()), (0, Vec::new()));
    }
}

#[test]
fn a_bucket_moves_in_all_tables_that_are_cut_alike() {
    let mut bench = Bench::with_nodes(2);
    let large = bench.add_table(1, 3, &[900, 100, 900, 100]);
    let small = bench.add_table(1, 1, &[1; 4]);
    let other = bench.add_table(1, 1, &[1; 3]);
    let before = bench.buckets(other).to_vec();
    bench.settle();
    assert!(bench.lag_percent() <= 15 && bench.scattered().is_empty());
    let later = bench.add_table(1, 0, &[1; 4]);
    assert_eq!([bench.buckets(small), bench.buckets(later)], [bench.buckets(large); 2]);
    assert_eq!(bench.buckets(other), before);
}

#[test]
fn chunks_that_a_failure_scattered_return_to_their_buckets() {
    for is_lost in [false, true] {
        let mut bench = Bench::with_nodes(4);
        let table = bench.add_table(2, 2, &[500; 4]);
        bench.hot = bench.catalog.chunks().map(|chunk| (chunk.id, 1)).collect();
        bench.health(1, Health::Down);
        bench.settle();
        bench.add_slice(table, 1, &[500; 4]);
        assert!(!bench.scattered().is_empty());
        if is_lost {
            bench.lost.insert(NodeId(1));
            bench.settle();
            assert!(bench.scattered().iter().all(|chunk| chunk.pin.is_some()));
            bench.lost.clear();
        }
        bench.health(1, Health::Up);
        bench.settle();
        assert!(bench.scattered().iter().all(|chunk| chunk.pin.is_some()));
        assert!(bench.lag_percent() <= 20);
    }
}

#[test]
fn a_bucket_is_split_only_while_whole_buckets_cannot_balance() {
    let mut bench = Bench::with_nodes(2);
    let table = bench.add_table(1, 8, &[500, 0]);
    assert_eq!(bench.settle().len(), 4);
    assert_eq!((bench.lag_percent(), bench.scattered().len()), (0, 4));
    bench.add_slice(table, 8, &[0, 4_000]);
    assert_eq!(bench.settle(), [], "the chunks rest");
    bench.pass_time(DAY_MS);
    assert_eq!(bench.settle().len(), 4);
    assert!(
        bench.scattered().is_empty() && bench.catalog.chunks().all(|chunk| chunk.pin.is_none())
    );
}

#[test]
fn the_move_of_an_operator_stands_for_a_day() {
    let mut bench = Bench::with_nodes(2);
    bench.add_table(1, 2, &[5_000; 2]);
    let chunk = ChunkId(1);
    let operation = "move".to_owned();
    bench.apply(&Command::OrderCopy(Order {
        operation,
        chunk,
        target: NodeId(2),
        source: Some(NodeId(1)),
        at_ms: 0,
    }));
    assert_eq!(bench.settle(), [(chunk, NodeId(1), NodeId(2))]);
    bench.pass_time(DAY_MS - 1);
    assert_eq!(bench.settle(), []);
    bench.pass_time(1);
    assert_eq!(bench.settle(), [(chunk, NodeId(2), NodeId(1))]);
}

#[test]
fn a_flush_of_some_chunks_moves_nothing() {
    let mut bench = Bench::with_nodes(2);
    bench.add_table(1, 2, &[1_000; 4]);
    for id in 1..=8 {
        bench.report(ChunkId(id), |replica| {
            replica.rows = 50_000;
            if id % 2 == 0 {
                *replica =
                    SeenChunk { bytes: 0, recent_bytes: BYTES, recent_rows: 50_000, ..*replica };
            }
        });
        bench.plan();
    }
    assert_eq!(bench.plan(), []);
}

fn bucket_sizes() -> impl Strategy<Value = Vec<u64>> {
    vec(prop_oneof![1 => 0u64..20, 4 => 500u64..2_000, 1 => 5_000u64..20_000], 1..9)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// There are no rests here, so each plan could be that of a new leader. [`Bench::rest`] fails if moving does not end.
    #[test]
    fn moving_ends_and_only_pinned_chunks_leave_their_buckets(
        nodes in 3u64..6,
        replicas in 1u16..3,
        slices in 1i64..4,
        sizes in bucket_sizes(),
        other_sizes in bucket_sizes(),
        rates in vec(0..10 * RATE, 0..8),
    ) {
        let mut bench = Bench::with_nodes(nodes);
        let first = bench.add_table(replicas, slices, &sizes);
        let alike = bench.add_table(replicas, 1, &vec![10; sizes.len()]);
        bench.add_table(3 - replicas, 1, &other_sizes);
        bench.hot = (1..).map(ChunkId).zip(rates).collect();
        bench.rest();
        bench.add_node();
        for draining in [false, true, false] {
            bench.apply(&Command::SetDraining { node: "d2".to_owned(), draining });
            bench.rest();
            // An empty bucket keeps a drained node.
            let is_empty = |id| bench.seen.values().filter_map(|node| node.chunks.get(&id)).all(|at| at.bytes == 0);
            prop_assert!(bench.scattered().iter().all(|chunk| chunk.pin.is_some() || (draining && is_empty(chunk.id))));
            prop_assert_eq!(bench.buckets(first), bench.buckets(alike));
        }
    }

    #[test]
    fn no_move_undoes_another_while_sizes_and_rates_fluctuate(
        nodes in 2u64..5,
        replicas in 1u16..3,
        sizes in bucket_sizes(),
        changes in vec((1u64..25, 0..BYTES, 0..10 * RATE), 20),
    ) {
        let mut bench = Bench::with_nodes(nodes);
        bench.add_table(replicas, 3, &sizes);
        bench.add_node();
        let mut left = BTreeSet::new();
        for (id, bytes, rate) in changes {
            for (chunk, from, to) in bench.settle() {
                prop_assert!(!left.contains(&(chunk, to)), "{} returns to {}", chunk, to);
                left.insert((chunk, from));
            }
            bench.now_ms += 10_000;
            bench.report(ChunkId(id), |replica| replica.bytes = bytes);
            bench.hot.insert(ChunkId(id), rate);
        }
    }

    #[test]
    fn a_fourth_node_gets_its_share_of_unequal_buckets(sizes in vec(50u64..200, 6)) {
        let mut bench = Bench::with_nodes(3);
        bench.add_table(2, 8, &sizes);
        bench.settle();
        bench.add_node();
        bench.settle();
        prop_assert!(bench.lag_percent() <= 20, "{}", bench.lag_percent());
    }
}
