//! Tests that rebalancing ends, and that it moves no chunk back and forth.

use std::time::{Duration, Instant};

use proptest::{collection::vec, prelude::*};

use super::{super::write_rates::WriteRates, *};

/// Creates a cluster with one chunk for each pair of a size in MiB and a write rate.
fn cluster(nodes: u64, replicas: u16, chunks: &[(u64, u64)]) -> Bench {
    let mut bench = Bench::new(nodes, chunks.len() as i64, replicas);
    for (id, (mib, rate)) in (1..).map(ChunkId).zip(chunks) {
        let replicas = bench.seen.values_mut().filter_map(|node| node.chunks.get_mut(&id));
        replicas.for_each(|replica| replica.bytes = mib << 20);
        if *rate > 0 {
            bench.hot.insert(id, *rate * RATE);
        }
    }
    bench
}

/// Drains a node and undoes it. Returns the number of copies of each chunk after that.
fn drain_and_undo(bench: &mut Bench) -> BTreeMap<ChunkId, usize> {
    bench.rest();
    for draining in [true, false] {
        bench.copies.clear();
        bench.apply(&Command::SetDraining { node: "d2".to_owned(), draining });
        bench.rest();
    }
    bench.copies.clone()
}

/// Three moves belong together here, and the nodes can begin only two at a time. Once, the planner began the wrong two,
/// and undid them in the next round, for ever.
#[test]
fn each_chunk_moves_once_after_a_drain_is_undone() {
    let chunks = [(40, 100), (1, 0), (20, 0), (20, 0), (1, 100), (10, 0), (5, 100), (40, 0)];
    let copies = drain_and_undo(&mut cluster(4, 1, &chunks));
    assert!(copies.len() == 3 && copies.values().all(|count| *count == 1), "{copies:?}");
}

#[test]
fn a_chunk_that_its_new_node_has_not_reported_yet_causes_no_moves() {
    let mut bench = Bench::new(2, 8, 1);
    let chunks = bench.seen[&NodeId(1)].chunks.clone();
    for moved in chunks.keys().take(3) {
        bench.seen.get_mut(&NodeId(1)).expect("seen").chunks.remove(moved);
    }
    assert_eq!(bench.plan(), []);
    bench.seen.get_mut(&NodeId(1)).expect("seen").chunks = chunks;
    assert_eq!(bench.plan(), []);
}

#[test]
fn write_rates_are_averages_over_bursts() {
    let (mut bench, mut rates, start) =
        (Bench::new(1, 2, 1), WriteRates::default(), Instant::now());
    for measurement in 0..200 {
        rates.measure(&bench.catalog, start + Duration::from_secs(2 * measurement));
        let burst = if measurement % 2 == 0 { 1_900 } else { 100 };
        for (id, rows) in [(1, 1_000), (2, burst)] {
            bench.catalog.chunks.get_mut(&ChunkId(id)).expect("a chunk").rows += rows;
        }
        let hot = rates.hot();
        // A thousand rows in two seconds.
        let near = |rate: &u64| rate.abs_diff(500_000) < 50_000;
        assert!(measurement < 60 || (hot.len() == 2 && hot.values().all(near)), "{hot:?}");
    }
}

#[test]
fn a_single_load_has_no_write_rate() {
    let mut bench = Bench::new(1, 1, 1);
    let mut rates = WriteRates::default();
    let start = Instant::now();
    rates.measure(&bench.catalog, start);
    bench.catalog.chunks[&ChunkId(1)].rows += 1_000_000;
    rates.measure(&bench.catalog, start + Duration::from_secs(2));
    assert_eq!(rates.hot(), [(ChunkId(1), 1)].into());
}

#[test]
fn small_gains_and_low_rates_move_nothing() {
    let mut bench = cluster(2, 1, &[(500, 0), (1, 0), (1, 0), (1, 0), (1, 0)]);
    assert_eq!(bench.plan(), [], "the large chunk stays, and the others do not matter");
    bench = Bench::new(2, 8, 1);
    bench.hot = [1, 3, 5, 7].map(|id| (ChunkId(id), RATE / 10)).into();
    assert_eq!(bench.plan(), [], "any node can write 400 rows a second");
}

#[test]
fn moves_start_only_if_plans_keep_asking_for_them() {
    let mut bench = Bench::new(1, 4, 1);
    bench.add_node();
    let mut pacing = MovePacing::default();
    let mut starts = |mut actions: Vec<Action>, second| {
        pacing.delay_moves(&mut actions, false, Duration::from_secs(second));
        !actions.is_empty()
    };
    assert!(!starts(bench.plan(), 0) && !starts(Vec::new(), 3));
    assert!((4..9).all(|second| !starts(bench.plan(), second)));
    assert!(starts(bench.plan(), 9));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// [`Bench::rest`] fails if moving does not end.
    #[test]
    fn moving_ends_whatever_the_sizes_and_rates_are(
        nodes in 3u64..6,
        replicas in 1u16..3,
        chunks in vec((1u64..100, prop_oneof![Just(0u64), 1u64..10, 100u64..10_000]), 2..14),
    ) {
        let copies = drain_and_undo(&mut cluster(nodes, replicas, &chunks));
        prop_assert!(copies.values().all(|count| *count < 10), "{:?}", copies);
    }
}
