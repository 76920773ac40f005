//! Tests of zones and of growth, and the simulation of a large cluster.

use std::time::{Duration, Instant};

use proptest::{collection::vec, prelude::*};

use super::*;
use crate::reconcile::plan::CHUNK_BYTES_MAX;

const GIB_IN_KIB: u64 = 1 << 20;

/// The work that followed an event.
#[derive(Debug, Default)]
struct SimulatedWork {
    repairs: usize,
    moves: usize,
    /// Number of nodes that sent or received.
    nodes: usize,
    plans_before_first_copy: usize,
    longest_plan: Duration,
}

impl Bench {
    /// Neighbours by name share one of three zones.
    fn in_zones(nodes: u64) -> Self {
        let mut bench = Self::with_nodes(1);
        bench.apply(&Command::SetZone { rid: bench.rid(1), zone: Some("0".to_owned()) });
        for at in 1..nodes {
            bench.add_node_in(Some((at * 3 / nodes).to_string()));
        }
        bench
    }

    fn lose(&mut self, node: u64) {
        self.health(node, Health::Down);
        self.lost.insert(NodeId(node));
    }

    fn assert_spread(&self, replicas: usize) {
        let living = self.catalog.data_nodes().filter(|node| node.takes_new_chunks());
        let wanted = BTreeSet::from_iter(living.map(|node| &node.zone)).len().min(replicas);
        for chunk in self.catalog.chunks() {
            let zones =
                BTreeSet::from_iter(chunk.nodes().map(|node| &self.catalog.data_nodes[&node].zone));
            assert_eq!((chunk.in_sync.len(), zones.len()), (replicas, wanted), "{chunk}");
        }
        assert_eq!(self.catalog.standings(|_| false).crowded, 0);
    }

    fn add_ordinary_table(&mut self) -> Chunk {
        let columns = TableSchema::of(vec![Column::new("id", ColumnType::BigInt)]);
        let create = Command::CreateTable {
            schema: "public".to_owned(),
            name: format!("t{}", self.csn),
            owner: "ann".to_owned(),
            columns,
            if_not_exists: false,
        };
        let Outcome::Table(table, _) = self.apply(&create) else { panic!("a table") };
        let Outcome::Chunks(mut chunks) =
            self.apply(&Command::EnsureChunks { table: table.id, points: vec![Vec::new()] })
        else {
            panic!("chunks")
        };
        self.commit(chunks[0].id);
        chunks.remove(0)
    }

    /// Performs all wanted copies at once, until none is left, and prints their figures.
    fn simulate(&mut self, event: &str) -> SimulatedWork {
        let (mut copies, mut work) = (BTreeMap::<NodeId, usize>::new(), SimulatedWork::default());
        for _ in 0..100_000 {
            let began = Instant::now();
            self.index.borrow_mut().update(&self.scene());
            let actions = plan_unsettled(&self.scene(), &self.index.borrow(), usize::MAX);
            work.longest_plan = work.longest_plan.max(began.elapsed());
            work.plans_before_first_copy += usize::from(copies.is_empty());
            if actions.is_empty() {
                work.nodes = copies.len();
                eprintln!(
                    "{event}: {work:.1?}, at most {} copies by one node",
                    copies.values().max().unwrap_or(&0)
                );
                return work;
            }
            for action in actions {
                if let Action::Join { source, target, reason, .. } = action {
                    *if reason == Reason::Repair { &mut work.repairs } else { &mut work.moves } +=
                        1;
                    [source, target]
                        .iter()
                        .for_each(|rid| *copies.entry(rid.node).or_default() += 1);
                }
                self.perform(action);
            }
        }
        panic!("{event}: it does not come to rest");
    }
}

fn print_memory(with: &str) {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    eprintln!("{with}: {}", status.lines().find(|line| line.starts_with("VmRSS")).unwrap());
}

/// `HYPERTIDE_SIMULATE=200,1250` gives 200 nodes and a million chunks of 1 GiB.
#[test]
fn a_large_cluster_moves_only_what_it_must() {
    let size = std::env::var("HYPERTIDE_SIMULATE").unwrap_or_else(|_| "30,4".to_owned());
    let (nodes, slices) = size
        .split_once(',')
        .map(|(nodes, slices)| (nodes.parse::<u64>().unwrap(), slices.parse().unwrap()))
        .unwrap();
    let mut bench = Bench::in_zones(nodes);
    bench.add_table(2, slices, &vec![GIB_IN_KIB; nodes as usize * 4]);
    let share = slices as usize * 8;
    print_memory("catalog and reports");
    assert_eq!(bench.simulate("a new leader").nodes, 0);
    print_memory("with the leader's index");
    bench.simulate("at rest");
    bench.add_node_in(Some("2".to_owned()));
    assert!((share * 3 / 4..=share).contains(&bench.simulate("a node is added").moves));
    let held = bench.seen[&NodeId(nodes / 2)].chunks.len();
    bench.lose(nodes / 2);
    let work = bench.simulate("a node is lost");
    assert!(work.repairs == held && work.moves == 0 && work.nodes >= 10, "{held}: {work:?}");
    (1..=nodes.div_ceil(3)).for_each(|node| bench.lose(node));
    assert_eq!(bench.catalog.standings(|_| false).unavailable, 0);
    let work = bench.simulate("a zone is lost");
    assert!(work.repairs + work.moves <= share * nodes as usize * 2 / 5);
    assert_eq!(work.plans_before_first_copy, 2);
    bench.assert_spread(2);
    assert!(bench.scattered().iter().all(|chunk| chunk.pin.is_some()));
}

#[test]
fn buckets_double_only_when_nodes_outnumber_them() {
    let mut bench = Bench::with_nodes(4);
    let partitions = |bench: &Bench| {
        bench.catalog.default_partitions(&Vec::from_iter(bench.seen.keys().copied()))
    };
    assert_eq!(partitions(&bench), 16);
    let table = bench.add_table(2, 1, &[1; 16]);
    for nodes in 5..=18 {
        bench.add_node();
        bench.rest();
        assert_eq!(bench.buckets(table).len(), if nodes <= 16 { 16 } else { 32 });
        assert_eq!(
            usize::from(partitions(&bench)),
            bench.buckets(table).len(),
            "a new table is cut alike"
        );
        assert!(bench.scattered().is_empty());
    }
}

#[test]
fn a_repair_has_the_rate_of_moves_until_it_gets_its_own() {
    let mut bench = Bench::with_nodes(1);
    for (repair_bytes_per_second, expected) in [(None, 7), (Some(9), 9)] {
        bench.apply(&Command::SetRebalancing(Rebalancing {
            enabled: true,
            bytes_per_second: 7,
            repair_bytes_per_second,
        }));
        assert_eq!(
            [Reason::Repair, Reason::Rebalance].map(|reason| reason.rate(&bench.catalog)),
            [expected, 7]
        );
    }
}

#[test]
fn a_new_node_relieves_its_own_zone() {
    let mut bench = Bench::in_zones(3);
    bench.add_table(3, 10, &[1000; 3]);
    let new = bench.add_node_in(Some("0".to_owned()));
    bench.rest();
    assert!(bench.seen[&new.node].chunks.len() >= 13);
    bench.assert_spread(3);
}

#[test]
fn only_the_clocks_of_voters_advance_log_time() {
    let (mut bench, id, at_ms) = (Bench::with_nodes(1), AccessId(2), 1 << 40);
    let none = String::new;
    bench.apply(&Command::RegisterAccess {
        id,
        rpc: none(),
        pg: none(),
        flight: none(),
        http: none(),
    });
    bench.apply(&Command::SetLearner { id, learner: true });
    bench.apply(&Command::AdvanceTime { access: id, at_ms: at_ms * 2 });
    bench.apply(&Command::AdvanceTime { access: AccessId(1), at_ms });
    assert_eq!(bench.catalog.time_ms(), at_ms);
}

#[test]
fn a_chunk_that_grows_too_large_is_sealed() {
    let mut bench = Bench::with_nodes(2);
    bench.add_table(2, 2, &[CHUNK_BYTES_MAX >> 10, 1]);
    bench.hot.extend([(ChunkId(3), 1), (ChunkId(4), 1)]);
    bench.rest();
    assert!(
        bench
            .catalog
            .chunks()
            .filter(|own| own.state == ChunkState::Sealed)
            .map(|own| own.id)
            .eq([ChunkId(3)])
    );
}

#[test]
fn an_older_ordinary_table_keeps_its_copies_and_a_new_one_has_three() {
    let mut bench = Bench::new(5, 0, 1);
    let old = bench.add_ordinary_table();
    bench.raise_version();
    let new = bench.add_ordinary_table();
    let nodes = |bench: &mut Bench| {
        bench.rest();
        [&old, &new].map(|own| {
            Vec::from_iter(BTreeSet::from_iter(bench.chunk(own.id.0).nodes().map(|node| node.0)))
        })
    };
    bench.add_node();
    assert_eq!(nodes(&mut bench), [vec![1, 2, 3, 4, 5, 6], vec![1, 2, 3]]);
    bench.apply(&Command::SetReplicationFactor { table: old.table, factor: 3 });
    assert_eq!(nodes(&mut bench), [[1, 2, 3]; 2]);
    bench.apply(&Command::SetDraining { node: "d2".to_owned(), draining: true });
    assert_eq!(nodes(&mut bench), [[1, 3, 4]; 2]);
    bench.apply(&Command::SetReplicationFactor { table: new.table, factor: 100 });
    assert_eq!(nodes(&mut bench)[1], [1, 3, 4, 5, 6]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn replicas_end_in_different_zones_after_any_changes(
        replicas in 2u16..4,
        sizes in vec(1u64..9000, 1..9),
        events in vec((0..5, 1u64..8, "[0-2]"), 1..5),
    ) {
        let mut bench = Bench::in_zones(7);
        bench.add_table(replicas, 3, &sizes);
        if replicas == 3 {
            bench.add_ordinary_table();
        }
        bench.assert_spread(replicas.into());
        for (kind, node, zone) in events {
            match kind {
                0 => drop(bench.add_node_in(Some(zone))),
                1 => bench.lose(node),
                2 => drop(bench.apply(&Command::SetDraining { node: format!("d{node}"), draining: true })),
                _ => drop(bench.apply(&Command::SetZone { rid: bench.rid(node), zone: Some(zone) })),
            }
            bench.rest();
            bench.assert_spread(replicas.into());
        }
    }
}
