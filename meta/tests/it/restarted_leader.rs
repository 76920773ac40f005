//! A leader that starts again before an election, and whose disk lacks something that it knew.

use std::{
    fs,
    time::{Duration, Instant},
};

use hypertide_meta::CatalogWriter;
use hypertide_proto::{
    client::Channels,
    wire::meta::{
        RaftReply, RaftRequest, ReadBarrierRequest,
        raft_server::{Raft, RaftServer},
    },
};
use serde_json::{Value, json};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming};

use crate::harness::{Cluster, create_table, fast, soon, table_command, tables, until};

type RaftAnswer = Result<Response<RaftReply>, Status>;

/// A follower that grants its vote and confirms the leadership, but no entry.
struct StalledFollower;

fn reply(answer: &Value) -> Response<RaftReply> {
    let body = rmp_serde::to_vec_named(&json!({"Ok": answer})).expect("it is plain");
    Response::new(RaftReply { body: body.into() })
}

#[tonic::async_trait]
impl Raft for StalledFollower {
    async fn append(&self, request: Request<RaftRequest>) -> RaftAnswer {
        let append = rmp_serde::from_slice::<Value>(&request.get_ref().body);
        if !append.is_ok_and(|append| {
            append.get("entries") == Some(&json!([]))
                && append.get("prev_log_id") == Some(&Value::Null)
        }) {
            return Err(Status::unavailable("stalled"));
        }
        Ok(reply(&json!("Success")))
    }

    async fn vote(&self, request: Request<RaftRequest>) -> RaftAnswer {
        let asked: Value = rmp_serde::from_slice(&request.get_ref().body).expect("it is a request");
        Ok(reply(&json!({"vote": asked.get("vote"), "vote_granted": true, "last_log_id": null})))
    }

    async fn log_end(&self, _: Request<RaftRequest>) -> RaftAnswer {
        Err(Status::unavailable("stalled"))
    }

    async fn snapshot(&self, _: Request<Streaming<RaftRequest>>) -> RaftAnswer {
        Err(Status::unavailable("stalled"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn its_barrier_covers_entries_beyond_its_stored_commit_index() {
    let mut cluster = Cluster::start(2, fast()).await;
    let id = cluster.form().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let committed = cluster.node(leader).meta.barrier(soon()).await.expect("a barrier").applied;
    cluster.halt(follower).await;
    let listener =
        tokio::net::TcpListener::bind(cluster.address(follower)).await.expect("it is free");
    let server = tonic::transport::Server::builder().add_service(RaftServer::new(StalledFollower));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    // On disk, this entry looks like one that was acknowledged just before a crash.
    let proposed = cluster
        .node(leader)
        .meta
        .propose(table_command("t"), Instant::now() + Duration::from_secs(2));
    proposed.await.expect_err("no majority has it");
    cluster.restart(leader).await;
    let mut client = Channels::default().meta(&cluster.address(leader)).expect("an address");
    let mut index = None;
    until("it leads again", async || {
        let answer = client
            .read_barrier(ReadBarrierRequest { from: 0, vote: None, cluster: id.0.to_vec().into() })
            .await;
        index = answer.ok().map(|answer| answer.into_inner().index);
        index.is_some()
    })
    .await;
    assert!(index > Some(committed), "{index:?} after {committed}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_it_sent_but_did_not_sync_keeps_its_place() {
    let mut cluster = Cluster::start(3, fast()).await;
    cluster.form().await;
    let leader = cluster.leader().await;
    create_table(cluster.node(leader), "before").await.expect("it leads");
    // The catalog's file is read first, so that it is not ahead of the log.
    let files =
        ["catalog.1.redb", "raft.redb", "raft.tail"].map(|name| cluster.dir(leader).join(name));
    let synced = files.each_ref().map(|path| fs::read(path).expect("it is readable"));
    create_table(cluster.node(leader), "sent").await.expect("it leads");
    for id in 1..=3 {
        cluster.node(id).meta.barrier(soon()).await.expect("it has the entry");
    }
    cluster.stop().await;
    for (path, bytes) in files.iter().zip(synced) {
        fs::write(path, bytes).expect("it is writable");
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.node(leader).meta.barrier(soon()).await.expect("a node leads");
    create_table(cluster.node(leader), "after").await.expect("a node leads");
    for id in 1..=3 {
        let image = cluster.node(id).meta.barrier(soon()).await.expect("a barrier");
        let mut names = tables(&image);
        names.sort();
        assert_eq!(names, ["after", "before", "sent"], "a{id}");
    }
    cluster.stop().await;
}
