//! Undo parts and reservations of transactions that are open while a replica is copied.

use hypertide_proto::{
    ids::{Csn, Epoch},
    wire::storage::{PrepareRequest, ReservationsRequest},
};
use hypertide_storage::{Error, Part, Tombstone};

use super::*;

fn reservation(number: u32, snapshot: u64, place: u64) -> Part {
    part_of(CHUNK, number, Tombstone::reserving(Csn(snapshot), Some(vec![place])).encode().unwrap())
}

/// Returns the request that hands the reservations of a transaction to another replica.
async fn handover(source: &Node, target: &Node, seq: u64) -> PrepareRequest {
    let request = ReservationsRequest {
        cluster: CLUSTER.0.to_vec().into(),
        rid: Some(source.rid().into()),
        chunk: CHUNK,
        last_csn: source.report().applied_csn.0,
        txn: Some(txn(seq).into()),
        first_part: 0,
    };
    let reply = Channels::default().storage(&source.rpc).unwrap().reservations(request).await;
    let parts = reply.unwrap().into_inner().parts;
    assert_eq!(parts.len(), 1);
    PrepareRequest { rid: Some(target.rid().into()), parts, ..prepare_request(seq, Vec::new()) }
}

async fn send(target: &Node, request: PrepareRequest) -> Result<(), Code> {
    let reply = Channels::default().storage(&target.rpc).unwrap().prepare(request).await;
    reply.map(drop).map_err(|status| RpcError::from(status).code)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_during_a_copy_holds_at_both_replicas() {
    let access = access_node().await;
    let source = Node::start(&access).await;
    let target = Node::start(&access).await;
    source.write(1, (10, 0), &noise(1, 20_000)).await;
    source.flush();
    let rows = vec![part(CHUNK, 0, &rows_of(2, 5)), part(CHUNK, 1, &rows_of(3, 7))];
    for node in [&source, &target] {
        node.node.store().prepare(txn(2), rows.clone()).await.unwrap();
    }
    source.node.store().prepare(txn(2), vec![reservation(2, 10, 7)]).await.unwrap();
    let outdated = handover(&source, &target, 2).await;
    let undoing = async {
        until("the copy has begun", || target.unfinished() == 1 || target.report().rows > 0).await;
        for node in [&source, &target] {
            let undo = part_of(CHUNK, 3, Tombstone::undoing(1).encode().unwrap());
            node.node.store().prepare(txn(2), vec![undo]).await.unwrap();
        }
    };
    let slow = CatchUpRequest { bytes_per_second: 4 * SLOW, ..target.request(&source) };
    tokio::join!(target.catch_up(slow), undoing).0.unwrap();
    send(&target, outdated).await.unwrap();
    for node in [&source, &target] {
        node.node.store().prepare(txn(3), vec![reservation(0, 10, 7)]).await.unwrap();
        node.decide(2, (20, 10)).await;
    }
    assert_eq!(target.report().rows, 20_005);
    same(&source, &target);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_forgotten_commits_needs_a_witness() {
    let access = access_node().await;
    let witness = Node::start(&access).await;
    let other = Node::start(&access).await;
    for node in [&witness, &other] {
        node.write(1, (10, 0), &rows_of(1, 5)).await;
        node.node.store().prepare(txn(2), vec![reservation(0, 10, 7)]).await.unwrap();
        node.node.store().prepare(txn(3), vec![reservation(0, 10, 8)]).await.unwrap();
        node.decide(3, (20, 10)).await;
        node.flush();
    }
    let other = other.restart(&access).await;
    let renewal = || vec![Part { epoch: Epoch(2), ..reservation(0, 10, 7) }];
    let refused = other.node.store().prepare(txn(2), renewal()).await;
    assert!(matches!(refused, Err(Error::Contended { .. })), "{refused:?}");
    assert_eq!(handover(&other, &witness, 2).await.parts[0].compared_csn, 0);
    send(&other, handover(&witness, &other, 2).await).await.unwrap();
    other.node.store().prepare(txn(2), renewal()).await.unwrap();
}
