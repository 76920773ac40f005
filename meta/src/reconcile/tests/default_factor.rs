//! Tests of tables that follow the default replication factor.

use super::*;
use crate::catalog::{Block, Detach, NodeState};

/// Lets the planner come to rest, and asserts the number of replicas of every chunk of the table.
#[track_caller]
fn assert_replicas(bench: &mut Bench, table: TableId, expected: usize) {
    bench.rest();
    let counts: BTreeSet<_> =
        bench.catalog.chunks_of(table).map(|chunk| chunk.in_sync.len()).collect();
    assert_eq!(counts, BTreeSet::from([expected]));
}

fn drain_first(bench: &mut Bench, draining: bool) -> NodeState {
    bench.apply(&Command::SetDraining { node: "d1".to_owned(), draining });
    bench.rest();
    bench.catalog.node_state(bench.catalog.data_node(NodeId(1)).expect("a node"))
}

#[test]
fn a_default_factor_follows_the_nodes_and_the_setting_while_an_explicit_one_holds() {
    let mut bench = Bench::with_nodes(1);
    let table = bench.add_table(HypertableSpec::DEFAULT_FACTOR, 2, &[1, 1, 1]);
    let explicit = bench.add_table(1, 2, &[1, 1, 1]);
    assert_replicas(&mut bench, table, 1);
    bench.add_node();
    assert_replicas(&mut bench, table, 2);
    assert_eq!(drain_first(&mut bench, true), NodeState::Drained);
    drain_first(&mut bench, false);
    bench.add_node();
    assert_replicas(&mut bench, table, 2);
    bench.apply(&Command::SetDefaultReplicationFactor(3));
    assert_replicas(&mut bench, table, 3);
    assert_replicas(&mut bench, explicit, 1);

    assert_eq!(drain_first(&mut bench, true), NodeState::Drained);
    let how = Detach::default();
    bench.apply(&Command::DeleteDataNode { node: "d1".to_owned(), if_exists: false, how });
    bench.apply(&Command::SetMinInSync { table, replicas: 2 });
    bench.apply(&Command::SetDefaultReplicationFactor(1));
    assert_replicas(&mut bench, table, 2);
    bench.apply(&Command::SetMinInSync { table, replicas: 1 });
    assert_replicas(&mut bench, table, 1);
}

#[test]
fn only_an_explicit_factor_holds_up_a_drain_beside_a_blocked_node() {
    for (factor, state) in
        [(HypertableSpec::DEFAULT_FACTOR, NodeState::Drained), (2, NodeState::Draining)]
    {
        let mut bench = Bench::with_nodes(3);
        bench.add_table(factor, 2, &[1, 1, 1]);
        let block = Block { node: NodeId(3), table: None, block: true, force: false };
        bench.apply(&Command::BlockNewChunks(block));
        assert_eq!(drain_first(&mut bench, true), state);
    }
}

#[test]
fn a_drain_waits_for_a_dead_node_until_it_is_lost() {
    let mut bench = Bench::with_nodes(3);
    bench.add_table(HypertableSpec::DEFAULT_FACTOR, 2, &[1, 1, 1]);
    bench.health(3, Health::Down);
    assert_eq!(drain_first(&mut bench, true), NodeState::Draining);
    bench.lost.insert(NodeId(3));
    assert_eq!(drain_first(&mut bench, true), NodeState::Drained);
}

#[test]
fn an_upgraded_cluster_keeps_one_replica_until_its_default_changes() {
    let mut bench = Bench::new(2, 3, 1);
    let table = TableId(1);
    bench.catalog.tables[&table].hypertable_mut().expect("a hypertable").distributed = false;
    let distributed = bench.add_table(1, 1, &[1, 1]);
    let at = || "host:1".to_owned();
    let id = AccessId(1);
    bench.apply(&Command::RegisterAccess { id, rpc: at(), pg: at(), flight: at(), http: at() });
    bench.raise_version();
    assert_replicas(&mut bench, table, 1);
    bench.apply(&Command::SetDefaultReplicationFactor(2));
    assert_replicas(&mut bench, table, 2);
    assert_replicas(&mut bench, distributed, 1);
}
