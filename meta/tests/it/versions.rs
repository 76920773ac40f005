//! Access nodes of different programs in one cluster: upgrades, messages from the future, and catalogs that differ.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use hypertide_meta::{
    Answer, CatalogWriter, MetaNode, Tuning,
    catalog::{Command, Reject},
};
use hypertide_proto::{
    client::Channels,
    error::{Code, RpcError},
    ids::AccessId,
    version::{ClusterVersion, UPGRADE_ADVICE},
    wire::meta::{HeartbeatRequest, ProposeRequest, RaftRequest, RegisterRequest},
};
use serde_json::{Value, json};

use crate::harness::{Cluster, config, create_table, fast, soon, table_command, tables, until};

const CURRENT: ClusterVersion = ClusterVersion::CURRENT;
const NEXT: ClusterVersion = CURRENT.next();

async fn formed(count: u64, tuning: Tuning) -> Cluster {
    let mut cluster = Cluster::start(count, tuning).await;
    cluster.form().await;
    cluster
}

async fn version_at(cluster: &Cluster, id: u64) -> ClusterVersion {
    cluster.node(id).meta.barrier(soon()).await.expect("a barrier").catalog.cluster_version()
}

/// Restarts a node with another program. Before it is ready, it has tried to raise the cluster version.
async fn replace_program(cluster: &mut Cluster, id: u64, program: ClusterVersion) {
    cluster.set_program(program);
    cluster.restart(id).await;
    cluster.node(id).meta.ready().await.expect("it serves");
}

/// Waits until a node gives up, stops it as its process would, and returns its reason.
async fn stop_reason(cluster: &mut Cluster, id: u64) -> String {
    let failed = tokio::time::timeout_at(soon().into(), cluster.node(id).meta.failed()).await;
    cluster.halt(id).await;
    failed.expect("the node stops").to_string()
}

/// Returns the reason for which this program does not start in the directory of a node, which must stay unchanged.
async fn start_refusal(cluster: &Cluster, id: u64) -> String {
    let dir = cluster.dir(id);
    let before = read_files(&dir);
    let started = MetaNode::start(config(AccessId(id), &dir, &cluster.address(id))).await;
    assert!(read_files(&dir) == before, "the directory was changed");
    started.expect_err("it is refused").to_string()
}

fn read_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths =
        fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path());
    paths.map(|path| (path.clone(), fs::read(path).expect("a file"))).collect()
}

fn encode(value: &Value) -> bytes::Bytes {
    rmp_serde::to_vec_named(value).expect("it is plain").into()
}

/// Returns a message of the leader with one command as the entry after the last one that node `to` has applied.
async fn append_request(cluster: &Cluster, to: u64, command: &Value) -> RaftRequest {
    let from = cluster.leader().await;
    let meta = &cluster.node(to).meta;
    let last = meta.barrier(soon()).await.expect("a barrier").applied;
    let leader = json!({"term": meta.place().expect("a member").term, "node_id": from});
    let log_id = |index: u64| json!({"leader_id": leader, "index": index});
    let payload = json!({"Normal": {"time_ms": 0, "commands": [command]}});
    let append = json!({
        "vote": {"leader_id": leader, "committed": true},
        "prev_log_id": log_id(last),
        "entries": [{"log_id": log_id(last + 1), "payload": payload}],
        "leader_commit": null,
    });
    RaftRequest {
        cluster: meta.cluster().expect("a member").0.to_vec().into(),
        from,
        to,
        body: encode(&append),
        program_version: NEXT.0,
        cluster_version: CURRENT.0,
    }
}

async fn send_append(cluster: &Cluster, request: RaftRequest) -> Result<(), RpcError> {
    Channels::default().raft(&cluster.address(request.to))?.append(request).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_mix_and_can_go_back_until_the_last_node_is_upgraded() {
    let mut cluster = formed(3, fast()).await;
    for (id, program) in [(1, NEXT), (2, NEXT), (1, CURRENT), (3, NEXT)] {
        replace_program(&mut cluster, id, program).await;
        create_table(cluster.node(id), &format!("by_{id}_{program}")).await.expect("it writes");
        assert_eq!(version_at(&cluster, id).await, CURRENT);
    }
    replace_program(&mut cluster, 1, NEXT).await;
    for id in 1..=3 {
        until("the version rises", async || version_at(&cluster, id).await == NEXT).await;
        assert_eq!(tables(&cluster.node(id).meta.image()).len(), 4);
    }
    cluster.stop().await;
    for id in 1..=3 {
        let refusal = start_refusal(&cluster, id).await;
        assert!(refusal.contains("has format") && refusal.ends_with(UPGRADE_ADVICE), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_node_holds_the_version_back_and_is_refused_once_it_has_risen() {
    let mut cluster = formed(1, fast()).await;
    assert_eq!(version_at(&cluster, 1).await, CURRENT, "a new cluster has the newest version");
    let address = cluster.address(1);
    let client = || Channels::default().meta(&address).expect("an address");
    let register = async |program: ClusterVersion| {
        let request = RegisterRequest {
            disk: vec![5; 16].into(),
            program_version: program.0,
            ..Default::default()
        };
        client().register(request).await.map_err(RpcError::from)
    };
    let refusal = register(ClusterVersion::UNVERSIONED).await.expect_err("it sends no version");
    assert!(refusal.message.contains("without cluster versions"), "{refusal}");
    let registered = register(CURRENT).await.expect("it fits").into_inner();
    let beat = async |program: ClusterVersion| {
        let request = HeartbeatRequest {
            cluster: registered.cluster.clone(),
            rid: registered.rid,
            full: true,
            program_version: program.0,
            ..Default::default()
        };
        let reply = client().heartbeat(request).await.map_err(RpcError::from)?;
        Ok::<_, RpcError>(ClusterVersion(reply.into_inner().cluster_version))
    };
    replace_program(&mut cluster, 1, NEXT).await;
    assert_eq!(beat(CURRENT).await, Ok(CURRENT));
    until("the version rises", async || beat(NEXT).await == Ok(NEXT)).await;
    assert_eq!(beat(CURRENT).await.expect_err("it is too old").code, Code::Stale);
    let refusal = register(CURRENT).await.expect_err("it is too old");
    assert!(
        refusal.code == Code::Version && refusal.message.ends_with(UPGRADE_ADVICE),
        "{refusal}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_access_node_needs_the_version_and_gets_the_format_with_a_raft_snapshot() {
    let tuning = Tuning { snapshot_entries: 5, kept_entries: 1, program_version: NEXT, ..fast() };
    let mut cluster = formed(1, tuning).await;
    for number in 0..20 {
        create_table(cluster.node(1), &format!("t{number}")).await.expect("it leads");
    }
    cluster.wait_for_snapshot(1).await;
    cluster.set_program(CURRENT);
    let (id, address) = cluster.start_another().await;
    let refusal = cluster.node(1).meta.add_access(AccessId(id), &address, soon()).await;
    let refusal = refusal.expect_err("it is too old").to_string();
    assert!(refusal.starts_with("access node a2 supports cluster versions up to"), "{refusal}");
    cluster.set_program(NEXT);
    let (id, address) = cluster.start_another().await;
    cluster.node(1).meta.add_access(AccessId(id), &address, soon()).await.expect("it fits");
    cluster.stop().await;
    assert!(start_refusal(&cluster, id).await.contains("has format"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_at_an_entry_from_the_future_and_the_others_go_on() {
    let mut cluster = formed(3, fast()).await;
    let nested = json!({"Abort": {"txn": {"access": 1, "boot": 1, "seq": 1, "shard": 2}}});
    let futures = [
        (json!({"Teleport": {"table": 1}}), "unknown variant `Teleport`"),
        (json!({"DropTables": {"tables": [], "keep_rows": true}}), "unknown field `keep_rows`"),
        (nested, "unknown field `shard`"),
        (json!({"RaiseVersion": {"to": NEXT}}), "supports cluster versions up to"),
    ];
    for (round, (command, expected)) in futures.iter().enumerate() {
        let follower = cluster.follower().await;
        let sent = send_append(&cluster, append_request(&cluster, follower, command).await).await;
        assert_eq!(sent.expect_err("it is refused").code, Code::Version);
        let reason = stop_reason(&mut cluster, follower).await;
        assert!(reason.contains(expected) && reason.ends_with(UPGRADE_ADVICE), "{reason}");
        let leader = cluster.leader().await;
        create_table(cluster.node(leader), &format!("t{round}")).await.expect("two suffice");
        // It has stored nothing of the entry.
        replace_program(&mut cluster, follower, CURRENT).await;
        assert_eq!(tables(&cluster.node(follower).meta.image()).len(), round + 1);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_versions_in_a_raft_message_decide_who_is_refused_and_who_stops() {
    let mut cluster = formed(3, fast()).await;
    let follower = cluster.follower().await;
    let request = append_request(&cluster, follower, &json!(table_command("t"))).await;
    let sent = send_append(&cluster, RaftRequest { program_version: 0, ..request.clone() }).await;
    assert!(sent.expect_err("it has no version").message.contains("without cluster versions"));
    assert!(futures::FutureExt::now_or_never(cluster.node(follower).meta.failed()).is_none());
    let sent = send_append(&cluster, RaftRequest { cluster_version: NEXT.0, ..request }).await;
    assert_eq!(
        sent.expect_err("the receiver is too old").message,
        stop_reason(&mut cluster, follower).await
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_from_the_future_stays_out_of_the_log_and_spares_its_group() {
    let mut cluster = formed(1, fast()).await;
    let meta = &cluster.node(1).meta;
    let before = meta.barrier(soon()).await.expect("a barrier").applied;
    let early = meta.propose(Command::RaiseVersion { to: NEXT.next() }, soon()).await;
    let (index, answer) = early.expect("it is answered");
    assert!(answer.expect_err("it must wait").to_string().contains("needs cluster version"));
    assert_eq!(index, before);

    let commands =
        [json!(table_command("one")), json!({"Teleport": {}}), json!(table_command("two"))];
    let request = ProposeRequest {
        from: 0,
        cluster: meta.cluster().expect("a member").0.to_vec().into(),
        commands: commands.iter().map(encode).collect(),
        deadline_ms: 20_000,
        forwarded: true,
        name: vec![7; 16].into(),
        program_version: NEXT.0,
    };
    let mut client = Channels::default().meta(&cluster.address(1)).expect("an address");
    let answers = client.propose(request).await.expect("it is answered").into_inner().answers;
    let answers: Vec<Answer> =
        answers.iter().map(|answer| rmp_serde::from_slice(answer).expect("an answer")).collect();
    let [Ok(_), Err(Reject::NotSupported(refusal)), Ok(_)] = answers.as_slice() else {
        panic!("{answers:?}")
    };
    assert!(refusal.contains("unknown variant `Teleport`"), "{refusal}");
    assert_eq!(tables(&meta.image()), ["one", "two"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_catalog_differs_from_the_majority_stops_for_good() {
    let mut cluster = formed(3, fast()).await;
    // A follower keeps an entry whose log id the leader sends again, and so applies another command than the others. An
    // election in between replaces the entry.
    let mut round = 0;
    let odd = loop {
        round += 1;
        assert!(round < 10, "the follower never kept the entry");
        let follower = cluster.follower().await;
        let request = append_request(&cluster, follower, &json!(table_command("odd"))).await;
        send_append(&cluster, request).await.expect("it is well-formed");
        create_table(cluster.node(follower), &format!("t{round}")).await.expect("it writes");
        let image = cluster.node(follower).meta.barrier(soon()).await.expect("a barrier");
        if tables(&image).contains(&"odd".to_owned()) {
            break follower;
        }
    };
    cluster.restart(odd).await;
    let reason = stop_reason(&mut cluster, odd).await;
    assert!(
        reason.contains(&format!("access node a{odd} differs from that of the majority")),
        "{reason}"
    );
    assert_eq!(start_refusal(&cluster, odd).await, reason);
    for id in (1..=3).filter(|id| *id != odd) {
        create_table(cluster.node(id), &format!("after_{id}")).await.expect("the others go on");
        assert!(futures::FutureExt::now_or_never(cluster.node(id).meta.failed()).is_none());
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_access_node_without_a_majority_stops_no_data_node_for_its_version() {
    let mut cluster = Cluster::start(2, fast()).await;
    let id = cluster.form().await;
    cluster.halt(2).await;
    cluster.restart(1).await;
    let mut client = Channels::default().meta(&cluster.address(1)).expect("an address");
    let heartbeat = HeartbeatRequest {
        cluster: id.0.to_vec().into(),
        rid: Some(Default::default()),
        ..Default::default()
    };
    let heard = client.heartbeat(heartbeat).await.map(drop);
    let registered = client.register(RegisterRequest::default()).await.map(drop);
    for answer in [heard, registered] {
        assert_eq!(RpcError::from(answer.expect_err("it has no version")).code, Code::Unavailable);
    }
    cluster.stop().await;
}
