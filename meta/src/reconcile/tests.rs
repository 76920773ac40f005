//! Tests of the planner with an executor that completes every action at once: each rule on its own, and that planning
//! always reaches a state without actions.

mod balance;
mod bench;
mod buckets;
mod default_factor;
mod incremental;
mod many_nodes;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use hypertide_proto::{
    ids::{AccessId, Boot, ChunkId, Csn, DiskId, NodeId, Rid, TableId, TxnId},
    schema::{Column, ColumnType, TableSchema},
    version::ClusterVersion,
};

use self::bench::Bench;
use super::{
    MovePacing,
    chunk_index::ChunkIndex,
    compression::ALONE_MS,
    plan::{Action, Reason, Scene, SeenChunk, SeenCompression, SeenNode, plan, plan_unsettled},
};
use crate::catalog::{
    Catalog, Changes, Chunk, ChunkState, Command, CommitPart, CommitRecord, Compression, DiskState,
    Health, Held, HypertableSpec, Order, Outcome, Rebalancing,
};

const BYTES: u64 = 10 << 20;
/// A write rate of 1,000 rows per second.
const RATE: u64 = 1_000_000;

#[test]
fn nothing_is_done_about_a_sound_cluster() {
    assert_eq!(Bench::new(3, 6, 2).plan(), []);
}

#[test]
fn replicas_are_brought_to_the_compression_that_is_asked_for() {
    let mut bench = Bench::new(2, 2, 2);
    let table = bench.chunk(1).table;
    let compression = Some(Compression::default());
    bench.apply(&Command::SetCompression { table, compression });
    let chunks = vec![ChunkId(1), ChunkId(2)];
    bench.apply(&Command::AskCompression { chunks: chunks.clone(), compress: true });
    assert_eq!(bench.plan(), [], "the statement has time alone");
    bench.now_ms += ALONE_MS;
    let of = |bench: &Bench, chunk, node| Action::Compress { chunk, rid: bench.rid(node) };
    let first = [of(&bench, ChunkId(1), 1), of(&bench, ChunkId(1), 2)];
    assert_eq!(bench.plan(), first, "one a node");
    bench.compressing.insert((ChunkId(1), NodeId(1)), false);
    let next = [of(&bench, ChunkId(1), 2), of(&bench, ChunkId(2), 1)];
    assert_eq!(bench.plan(), next, "what failed waits");
    bench.compressing.clear();
    bench.rest();
    assert_eq!(bench.chunk(2).compressed.expect("noted").csn, bench.chunk(2).last_csn);
    bench.commit(ChunkId(1));
    assert_eq!(bench.plan(), [], "later rows are not asked for");
    bench.apply(&Command::AskCompression { chunks, compress: false });
    assert_eq!(bench.chunk(1).compressed, None);
    bench.now_ms += ALONE_MS;
    bench.rest();
    assert!(bench.compressed.is_empty());
}

#[test]
fn dead_disks_leave_write_sets_unless_nobody_else_serves() {
    let mut bench = Bench::new(2, 1, 2);
    bench.health(1, Health::Suspect);
    assert_eq!(bench.plan(), [], "a suspect is only avoided");
    bench.health(1, Health::Down);
    let rid = bench.rid(1);
    assert_eq!(bench.plan(), [Action::Shrink { rid, chunks: vec![ChunkId(1)] }]);
    bench.health(2, Health::Suspect);
    assert_eq!(bench.plan(), [], "the other one may be gone, too");
}

#[test]
fn a_node_that_comes_back_returns_at_once_or_catches_up() {
    let mut bench = Bench::new(2, 2, 2);
    bench.health(1, Health::Down);
    bench.rest();
    bench.commit(ChunkId(1));
    bench.health(1, Health::Up);
    let (rid, source) = (bench.rid(1), bench.rid(2));
    let (csn, chain) = (bench.chunk(2).last_csn, bench.chunk(2).chain);
    let held = vec![Held { chunk: ChunkId(2), csn, chain }];
    let join = Action::Join { chunk: ChunkId(1), target: rid, source, reason: Reason::Return };
    assert_eq!(bench.plan(), [Action::Return { rid, held }, join]);
    // Copies in progress, and those that failed recently, are left alone.
    bench.running.insert((ChunkId(1), rid.node), source.node);
    assert!(!bench.plan().iter().any(|action| matches!(action, Action::Join { .. })));
    bench.running.clear();
    bench.failed.insert((ChunkId(1), rid.node));
    assert!(!bench.plan().iter().any(|action| matches!(action, Action::Join { .. })));
    bench.failed.clear();
    assert_eq!(bench.rest(), 1);
    assert_eq!(bench.chunk(1).in_sync.len(), 2);
}

#[test]
fn a_dead_node_is_waited_for_and_then_replaced() {
    let mut bench = Bench::new(3, 3, 2);
    let held = bench.catalog.replicas(TableId(1), NodeId(1)) as usize;
    bench.health(1, Health::Down);
    assert_eq!(bench.rest(), 0, "it may come back any moment");
    bench.lost.insert(NodeId(1));
    assert_eq!(bench.rest(), held);
    assert!(bench.catalog.chunks().all(|chunk| chunk.in_sync.len() == 2 && chunk.left.is_empty()));
    // The node returns when its replicas are no longer needed.
    bench.lost.clear();
    bench.health(1, Health::Up);
    bench.seen.get_mut(&NodeId(1)).expect("seen").chunks.clear();
    bench.catalog.check().expect("sound");
    let moves = bench.rest();
    assert!(moves > 0, "what it lost is evened out again");
}

#[test]
fn a_hot_chunk_gets_a_new_generation_when_enough_nodes_are_healthy() {
    let mut bench = Bench::new(3, 2, 2);
    let dead = bench.chunk(1).in_sync[0].node.0;
    bench.health(dead, Health::Down);
    bench.hot.insert(ChunkId(1), 100);
    bench.rest();
    assert_eq!(bench.chunk(1).state.to_string(), "sealed");
    assert_eq!(bench.chunk(2).state.to_string(), "open", "nobody writes to it");
    let mut small = Bench::new(2, 1, 2);
    small.health(1, Health::Down);
    small.hot.insert(ChunkId(1), 100);
    small.rest();
    assert_eq!(small.chunk(1).state.to_string(), "open", "a new one would have no more replicas");
    // No replica serves, so new rows go to a new chunk.
    let mut alone = Bench::new(2, 1, 1);
    let only = alone.chunk(1).in_sync[0].node.0;
    alone.health(only, Health::Down);
    alone.hot.insert(ChunkId(1), 100);
    alone.rest();
    assert_eq!(alone.chunk(1).state.to_string(), "sealed");
    assert_eq!(alone.chunk(1).in_sync.len(), 1, "never replaced by nothing");
}

#[test]
fn a_chunk_that_nobody_can_write_is_sealed_whether_hot_or_not() {
    let sealed = |bench: &Bench, id| bench.chunk(id).state == ChunkState::Sealed;
    let mut bench = Bench::new(2, 100, 1);
    bench.health(1, Health::Suspect);
    assert_eq!(bench.plan(), [], "it may answer again");
    bench.health(1, Health::Down);
    // The busiest chunks come first, then the newest.
    let on_dead: Vec<ChunkId> = bench
        .catalog
        .chunks()
        .filter(|chunk| chunk.in_sync[0].node.0 == 1)
        .map(|chunk| chunk.id)
        .collect();
    let (first, last) = (on_dead[0], on_dead[on_dead.len() - 1]);
    bench.hot.insert(first, 5);
    let order: Vec<Action> = bench.plan().into_iter().take(2).collect();
    let seal =
        |bench: &Bench, id: ChunkId| Action::Seal { chunk: id, epoch: bench.chunk(id.0).epoch };
    assert_eq!(order, [seal(&bench, first), seal(&bench, last)]);
    bench.rest();
    let all = bench
        .catalog
        .chunks()
        .all(|chunk| (chunk.state == ChunkState::Sealed) == on_dead.contains(&chunk.id));
    assert!(all, "and no others");

    // The only replica has wrong bytes, on a living node.
    let mut damaged = Bench::new(2, 1, 1);
    let node = damaged.chunk(1).in_sync[0].node;
    damaged.seen.get_mut(&node).expect("seen").damaged.insert(ChunkId(1));
    damaged.rest();
    assert!(sealed(&damaged, 1));

    // One replica is left, and the table requires two.
    let mut few = Bench::new(5, 1, 3);
    let nodes: Vec<u64> = few.chunk(1).in_sync.iter().map(|rid| rid.node.0).collect();
    nodes[1..].iter().for_each(|node| few.health(*node, Health::Down));
    few.rest();
    assert!(sealed(&few, 1));

    // There is no node for a new generation.
    let mut alone = Bench::new(1, 1, 1);
    alone.health(1, Health::Down);
    assert_eq!(alone.plan(), []);
}

#[test]
fn a_node_whose_disk_is_full_leaves_write_sets_and_returns_when_there_is_space() {
    let mut bench = Bench::new(3, 6, 2);
    let paused = Rebalancing { enabled: false, ..Rebalancing::default() };
    bench.apply(&Command::SetRebalancing(paused));
    let rid = bench.rid(1);
    let held = bench.catalog.replicas(TableId(1), rid.node);
    let state = |state| Command::SetDiskState { rid, state };
    bench.apply(&state(DiskState::Full));
    assert_eq!(bench.rest(), 0, "its replicas are complete");
    let left = |chunk: &Chunk| !chunk.in_sync.contains(&rid) && !chunk.in_sync.is_empty();
    assert!(bench.catalog.chunks().all(left));
    // Complete replicas are never copied elsewhere. Those that miss commits are, like those of a dead node.
    bench.lost.insert(rid.node);
    assert_eq!(bench.rest(), 0);
    let behind = bench.catalog.chunks().find(|chunk| !chunk.left.is_empty()).expect("one left").id;
    bench.commit(behind);
    assert_eq!(bench.rest(), 1);
    assert_eq!(bench.chunk(behind.0).in_sync.len(), 2);
    bench.lost.clear();
    bench.apply(&state(DiskState::Ready));
    assert_eq!(bench.rest(), 0, "nothing has to be copied");
    assert_eq!(bench.catalog.replicas(TableId(1), rid.node), held - 1);
}

#[test]
fn a_full_disk_still_serves_the_last_replica() {
    let mut bench = Bench::new(2, 1, 2);
    let full = bench.rid(1);
    bench.apply(&Command::SetDiskState { rid: full, state: DiskState::Full });
    bench.rest();
    assert_eq!(bench.chunk(1).in_sync, [bench.rid(2)]);
    bench.health(2, Health::Down);
    bench.rest();
    assert_eq!(bench.chunk(1).in_sync, [full], "it can be read there");
    // The only node that could take rows is down.
    assert_eq!(bench.chunk(1).state, ChunkState::Open);
    bench.add_node();
    bench.rest();
    assert_eq!(bench.chunk(1).state, ChunkState::Sealed);
}

#[test]
fn a_damaged_replica_is_rebuilt_from_a_good_one() {
    let mut bench = Bench::new(3, 1, 2);
    let (bad, good) = (bench.chunk(1).in_sync[0], bench.chunk(1).in_sync[1]);
    bench.seen.get_mut(&bad.node).expect("seen").damaged.insert(ChunkId(1));
    let demoted = Action::Remove { chunk: ChunkId(1), rid: bad, damaged: true };
    assert!(bench.plan().contains(&demoted));
    assert_eq!(bench.rest(), 1);
    assert!(bench.chunk(1).in_sync.contains(&good));
    // A wrong chain counts as damage, too. The last replica is never removed, but new rows go to another chunk.
    let both = bench.chunk(1).in_sync.clone();
    for rid in &both {
        let seen = bench.seen.get_mut(&rid.node).expect("seen");
        seen.chunks.get_mut(&ChunkId(1)).expect("held").chain ^= 1;
    }
    let seal = Action::Seal { chunk: ChunkId(1), epoch: bench.chunk(1).epoch };
    assert_eq!(bench.plan(), [seal]);
}

#[test]
fn a_drained_node_ends_up_empty() {
    for replicas in 1..3 {
        let mut bench = Bench::new(4, 8, replicas);
        let held = bench.catalog.replicas(TableId(1), NodeId(2));
        bench.apply(&Command::SetDraining { node: "d2".to_owned(), draining: true });
        assert!(bench.rest() >= held as usize);
        let node = bench.catalog.data_node(NodeId(2)).expect("a node");
        assert_eq!(bench.catalog.node_state(node).to_string(), "drained");
        let whole = |chunk: &Chunk| chunk.in_sync.len() == usize::from(replicas);
        assert!(bench.catalog.chunks().all(whole));
    }
}

#[test]
fn a_new_node_gets_its_share_and_rebalancing_can_be_paused() {
    let mut bench = Bench::new(3, 24, 2);
    bench.add_node();
    let mut paused = bench.catalog.rebalancing().clone();
    paused.enabled = false;
    bench.apply(&Command::SetRebalancing(paused.clone()));
    assert_eq!(bench.plan(), []);
    paused.enabled = true;
    bench.apply(&Command::SetRebalancing(paused));
    let moves = bench.rest();
    let counts: Vec<u64> =
        (1..5).map(|node| bench.catalog.replicas(TableId(1), NodeId(node))).collect();
    let (most, least) = (counts.iter().max().expect("4"), counts.iter().min().expect("4"));
    assert!(most * 100 <= least * 120, "{counts:?}");
    assert!(moves <= 14, "{moves} moves for a share of 12");
}

#[test]
fn load_is_evened_out_like_bytes() {
    let mut bench = Bench::new(2, 8, 1);
    // All chunks that receive rows are on one node.
    let hot: Vec<ChunkId> = bench
        .catalog
        .chunks()
        .filter(|chunk| chunk.in_sync[0].node == NodeId(1))
        .map(|chunk| chunk.id)
        .collect();
    bench.hot = hot.iter().map(|chunk| (*chunk, RATE)).collect();
    bench.rest();
    let on =
        |node: u64| hot.iter().filter(|id| bench.chunk(id.0).in_sync[0].node.0 == node).count();
    assert!(on(1) > 0 && on(2) > 0, "{} and {}", on(1), on(2));
}

#[test]
fn bytes_are_evened_out_though_rows_are_written_elsewhere() {
    // The chunks that receive rows are small.
    let mut bench = Bench::new(3, 30, 2);
    let hot: Vec<ChunkId> = (1..=15).map(ChunkId).collect();
    bench.hot = hot.iter().map(|chunk| (*chunk, RATE)).collect();
    for node in bench.seen.values_mut() {
        for chunk in node.chunks.clone().keys() {
            node.chunks[chunk].bytes = if hot.contains(chunk) { 1_000 } else { BYTES };
        }
    }
    bench.add_node();
    let copies = bench.rest();
    let held = |node: u64, cold: bool| {
        let chunks = bench.catalog.chunks().filter(|chunk| hot.contains(&chunk.id) != cold);
        chunks.filter(|chunk| chunk.in_sync.iter().any(|rid| rid.node.0 == node)).count()
    };
    let (cold, warm): (Vec<usize>, Vec<usize>) =
        (1..=4).map(|node| (held(node, true), held(node, false))).unzip();
    assert!(cold.iter().all(|count| (7..=8).contains(count)), "{cold:?}");
    assert!(warm.iter().all(|count| (7..=8).contains(count)), "{warm:?}");
    assert!(copies <= 20, "{copies} copies for a share of 15");
}

#[test]
fn orders_are_carried_out_and_copies_stay() {
    let mut bench = Bench::new(3, 2, 1);
    let paused = Rebalancing { enabled: false, ..Rebalancing::default() };
    bench.apply(&Command::SetRebalancing(paused));
    let source = bench.chunk(1).in_sync[0].node;
    let free = |bench: &Bench, id: u64| {
        let held = bench.chunk(id).in_sync[0].node;
        (1..4).map(NodeId).find(|node| *node != held).expect("another")
    };
    let target = free(&bench, 1);
    let order = |operation: &str, chunk, target, source| {
        let operation = operation.to_owned();
        Command::OrderCopy(Order { operation, chunk, target, source, at_ms: 0 })
    };
    bench.apply(&order("move", ChunkId(1), target, Some(source)));
    let copy = free(&bench, 2);
    bench.apply(&order("copy", ChunkId(2), copy, None));
    bench.rest();
    assert_eq!(bench.chunk(1).in_sync, [bench.rid(target.0)]);
    assert_eq!(bench.chunk(2).in_sync.len(), 2, "it was asked for");
    assert_eq!(bench.catalog.orders().count(), 1, "the move is done, the copy is kept");
    bench.apply(&Command::CancelOrder { operation: "copy".to_owned() });
    bench.rest();
    assert_eq!(bench.chunk(2).in_sync.len(), 1);
}

#[test]
fn no_node_has_more_than_two_copies_under_way() {
    let mut bench = Bench::new(3, 30, 2);
    bench.apply(&Command::SetDraining { node: "d1".to_owned(), draining: true });
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    for action in bench.plan() {
        if let Action::Join { target, source, .. } = action {
            *load.entry(target.node).or_default() += 1;
            *load.entry(source.node).or_default() += 1;
        }
    }
    assert!(!load.is_empty() && load.values().all(|count| *count <= 2), "{load:?}");
}

#[test]
fn more_replicas_are_made_and_fewer_kept_when_the_factor_changes() {
    let mut bench = Bench::new(4, 6, 1);
    let factor = |factor| Command::SetReplicationFactor { table: TableId(1), factor };
    bench.apply(&factor(3));
    assert!(bench.rest() >= 12);
    assert!(bench.catalog.chunks().all(|chunk| chunk.in_sync.len() == 3));
    bench.apply(&factor(2));
    bench.rest();
    assert!(bench.catalog.chunks().all(|chunk| chunk.in_sync.len() == 2));
}

#[test]
fn a_batch_of_removals_spares_the_last_replica_that_serves() {
    let mut bench = Bench::new(3, 3, 2);
    bench.raise_version();
    bench.health(2, Health::Suspect);
    let chunks = (1..=4).map(ChunkId).collect();
    let removed = bench.apply(&Command::RemoveReplicas { rid: bench.rid(1), chunks });
    assert_eq!(removed, Outcome::Changed(vec![ChunkId(2)]));
    assert_eq!(bench.chunk(1).in_sync, [bench.rid(1), bench.rid(2)]);
}

#[test]
fn a_node_that_never_reported_has_no_time_of_silence() {
    let (silent, _) = crate::fleet::Fleet::default().silence(Rid::default(), None);
    assert_eq!(super::run::describe_silence(silent), "has not reported to this access node");
}
