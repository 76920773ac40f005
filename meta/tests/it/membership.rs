//! Adds and removes access nodes, and silences data nodes, over real gRPC and Raft.

use std::time::{Duration, Instant};

use hypertide_meta::{
    CatalogWriter, Error, Tuning,
    catalog::{
        Chunk, Command, CommitPart, CommitRecord, DiskState, Health, HypertableSpec, Outcome,
    },
};
use hypertide_proto::{
    client::Channels,
    ids::{AccessId, ChunkId, ClusterId, Rid, TableId},
    schema::{Column, ColumnType, TableSchema},
    version::ClusterVersion,
    wire::meta::{ChunkProgress, HeartbeatRequest, RegisterReply, RegisterRequest},
};

use crate::harness::{Cluster, create_table, fast, soon, tables, until};

const HEARTBEAT_PAUSE: Duration = Duration::from_millis(200);
const CHUNKS: i64 = 3_000;

#[tokio::test(flavor = "multi_thread")]
async fn an_access_node_is_added_and_a_lost_one_replaced() {
    let mut cluster = Cluster::start(3, fast()).await;
    cluster.form().await;
    create_table(cluster.node(1), "before").await.expect("the cluster works");
    let (id, address) = cluster.start_another().await;
    // A follower forwards the request to the leader.
    let follower = cluster.follower().await;
    let added = cluster.node(follower).meta.add_access(AccessId(id), &address, soon()).await;
    let added = added.expect("it catches up");
    assert_eq!(added.voters, [1, 2, 3, 4].map(AccessId));
    assert!(added.notice.expect("an even number").contains("odd number"));
    let again = cluster.node(1).meta.add_access(AccessId(id), &address, soon()).await;
    assert_eq!(again.expect("it is one already").voters.len(), 4);
    cluster.node(id).meta.ready().await.expect("it registers by itself");
    let image = cluster.node(id).meta.barrier(soon()).await.expect("a barrier at the new node");
    assert_eq!(tables(&image), ["before"]);

    // One node is lost for good. The others continue, and its id cannot be used again.
    let lost = cluster.follower().await;
    cluster.halt(lost).await;
    let other = cluster.leader().await;
    let removed = cluster.node(other).meta.remove_access(AccessId(lost), soon()).await;
    let removed = removed.expect("three of four are there");
    assert_eq!(removed.voters.len(), 3);
    assert_eq!(removed.notice, None);
    let image = cluster.node(id).meta.barrier(soon()).await.expect("a barrier");
    assert!(image.catalog.access_nodes().all(|node| node.id != AccessId(lost)));
    let back = cluster.node(other).meta.add_access(AccessId(lost), &address, soon()).await;
    assert!(back.expect_err("retired").to_string().contains("another id"));

    // The new node votes: thanks to it, one more node may fail.
    let gone = cluster.leader().await;
    cluster.halt(gone).await;
    let left = cluster.leader().await;
    create_table(cluster.node(left), "after").await.expect("two of three suffice");
    cluster.restart(id).await;
    let image = cluster.node(id).meta.barrier(soon()).await.expect("it comes back as a member");
    assert_eq!(tables(&image), ["before", "after"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_access_node_that_was_removed_learns_of_it_and_ends() {
    let mut cluster = Cluster::start(3, fast()).await;
    cluster.form().await;
    let gone = cluster.follower().await;
    let leader = cluster.leader().await;
    cluster.node(leader).meta.remove_access(AccessId(gone), soon()).await.expect("three are there");
    let failed = tokio::time::timeout_at(soon().into(), cluster.node(gone).meta.failed()).await;
    let failed = failed.expect("it asks the others").to_string();
    assert_eq!(failed, format!("access node a{gone} was removed from the cluster"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_access_node_and_strangers_are_refused() {
    let mut cluster = Cluster::start(1, fast()).await;
    cluster.form().await;
    let node = cluster.node(1);
    let last = node.meta.remove_access(AccessId(1), soon()).await.expect_err("the last one");
    assert!(last.to_string().contains("the last one"), "{last}");
    let address = cluster.address(1);
    let wrong = node.meta.add_access(AccessId(7), &address, soon()).await.expect_err("it is a1");
    assert!(wrong.to_string().contains("is a1, not a7"), "{wrong}");
    cluster.stop().await;
}

/// A simulated data node that registers, sends heartbeats and lists its holders. It fails all probes.
struct Pulse {
    cluster: ClusterId,
    reply: RegisterReply,
    disk: u8,
    held: Option<Chunk>,
    free_bytes: u64,
}

impl Pulse {
    async fn register(cluster: &Cluster, name: &str, disk: u8) -> Result<Self, Error> {
        let mut client = Channels::default().meta(&cluster.address(1))?;
        let request = RegisterRequest {
            program_version: ClusterVersion::CURRENT.0,
            name: name.to_owned(),
            disk: vec![disk; 16].into(),
            rpc: crate::idle_storage::serve().await,
            ..RegisterRequest::default()
        };
        let reply =
            client.register(request).await.map_err(hypertide_proto::error::RpcError::from)?;
        let reply = reply.into_inner();
        let id = hypertide_proto::wire::cluster(&reply.cluster)?;
        Ok(Self { cluster: id, reply, disk, held: None, free_bytes: 1 << 40 })
    }

    fn rid(&self) -> Rid {
        self.reply.rid.expect("registered").into()
    }

    async fn beat(&self, cluster: &Cluster) {
        let held = self.held.iter().map(|chunk| ChunkProgress {
            chunk: chunk.id.0,
            applied_csn: chunk.last_csn.0,
            chain: chunk.chain.to_be_bytes().to_vec().into(),
            ..ChunkProgress::default()
        });
        let heartbeat = HeartbeatRequest {
            program_version: ClusterVersion::CURRENT.0,
            cluster: self.cluster.0.to_vec().into(),
            rid: self.reply.rid,
            disk: vec![self.disk; 16].into(),
            progress: held.collect(),
            full: true,
            free_bytes: self.free_bytes,
            reserve_bytes: 1 << 20,
            ..HeartbeatRequest::default()
        };
        let mut client = Channels::default().meta(&cluster.address(1)).expect("an address");
        client.heartbeat(heartbeat).await.expect("heard");
    }
}

/// Sends heartbeats until the catalog satisfies `wanted`.
async fn beat_until(
    cluster: &Cluster,
    beating: &[&Pulse],
    wanted: impl Fn(&Chunk, &[Health]) -> bool,
) {
    let deadline = soon();
    loop {
        for pulse in beating {
            pulse.beat(cluster).await;
        }
        let image = cluster.node(1).meta.image();
        let health: Vec<Health> = image.catalog.data_nodes().map(|node| node.health).collect();
        let chunk = image.catalog.chunk(ChunkId(1)).expect("made");
        if wanted(chunk, &health) {
            return;
        }
        assert!(Instant::now() < deadline, "{chunk} {health:?}");
        tokio::time::sleep(HEARTBEAT_PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_data_node_leaves_the_write_set_and_returns_by_itself() {
    let mut cluster = Cluster::start(1, fast()).await;
    cluster.form().await;
    let mut one = Pulse::register(&cluster, "d1", 1).await.expect("new");
    let mut two = Pulse::register(&cluster, "d2", 2).await.expect("new");
    create_table(cluster.node(1), "r").await.expect("the cluster works");
    let meta = &cluster.node(1).meta;
    let table = meta.image().catalog.table_named("public", "r").expect("made").id;
    let ensure = Command::EnsureChunks { table, points: vec![Vec::new()] };
    let (_, made) = meta.propose(ensure, soon()).await.expect("proposed");
    let Ok(Outcome::Chunks(chunks)) = made else { panic!("{made:?}") };
    assert_eq!(chunks[0].in_sync, [one.rid(), two.rid()]);
    let part = CommitPart {
        chunk: chunks[0].id,
        epoch: chunks[0].epoch,
        acks: chunks[0].in_sync.clone(),
        hash: 5,
        rows: 1,
        table_version: 1,
        keyed: false,
    };
    let record = CommitRecord::new(meta.begin().id(), None, vec![part]);
    let (index, _) = meta.propose(Command::Commit(record), soon()).await.expect("proposed");
    let image = meta.applied(index, soon()).await.expect("applied");
    let held = image.catalog.chunk(chunks[0].id).cloned();
    (one.held, two.held) = (held.clone(), held);

    beat_until(&cluster, &[&one, &two], |chunk, health| {
        chunk.in_sync.len() == 2 && health == [Health::Up, Health::Up]
    })
    .await;
    beat_until(&cluster, &[&one], |_, health| health[1] != Health::Up).await;
    beat_until(&cluster, &[&one], |chunk, health| {
        chunk.in_sync == [one.rid()] && health[1] == Health::Down
    })
    .await;
    let status = meta.status().await;
    let state =
        |name: &str| status.nodes.iter().find(|node| node.name == name).map(|at| at.state.clone());
    assert_eq!((state("d1"), state("d2")), (Some("up".to_owned()), Some("down".to_owned())));
    // The node holds the last commit, so nothing is copied.
    beat_until(&cluster, &[&one, &two], |chunk, health| {
        chunk.in_sync.len() == 2 && health[1] == Health::Up
    })
    .await;

    // A node without disk space leaves the write set, too, although it reports regularly.
    two.free_bytes = 0;
    beat_until(&cluster, &[&one, &two], |chunk, health| {
        chunk.in_sync == [one.rid()] && health[1] == Health::Up
    })
    .await;
    let status = meta.status().await;
    let full = status.nodes.iter().find(|node| node.name == "d2").map(|node| node.state.as_str());
    assert_eq!(full, Some("full"));
    two.free_bytes = 1 << 40;
    beat_until(&cluster, &[&one, &two], |chunk, _| chunk.in_sync.len() == 2).await;

    // Another disk under the name of a running node is refused. Once the old node is silent, the new disk replaces it.
    let deadline = soon();
    let wiped = loop {
        match Pulse::register(&cluster, "d2", 9).await {
            Ok(wiped) => break wiped,
            Err(error) => assert!(error.to_string().contains("may still be running"), "{error}"),
        }
        one.beat(&cluster).await;
        assert!(Instant::now() < deadline);
        tokio::time::sleep(HEARTBEAT_PAUSE).await;
    };
    assert_eq!(wiped.rid(), Rid { incarnation: two.rid().incarnation.next(), ..two.rid() });
    beat_until(&cluster, &[&one], |chunk, _| chunk.in_sync == [one.rid()]).await;
    cluster.stop().await;
}

/// Starts a cluster in which each of [`CHUNKS`] chunks has just got a surplus replica.
async fn lower_replication_factor(program_version: ClusterVersion) -> (Cluster, Pulse, Pulse) {
    let mut cluster = Cluster::start(1, Tuning { program_version, ..fast() }).await;
    cluster.form().await;
    let one = Pulse::register(&cluster, "d1", 1).await.expect("new");
    let two = Pulse::register(&cluster, "d2", 2).await.expect("new");
    let meta = &cluster.node(1).meta;
    until("the version is reached", async || {
        tokio::join!(one.beat(&cluster), two.beat(&cluster));
        meta.image().catalog.cluster_version() == program_version
    })
    .await;
    let table = TableId(1);
    let columns = TableSchema {
        columns: vec![Column::new("t", ColumnType::BigInt)],
        ..TableSchema::default()
    };
    let spec = HypertableSpec {
        distributed: true,
        time_column: "t".to_owned(),
        interval: 1,
        space: None,
        replication_factor: 2,
        data_nodes: None,
        chunk_schema: None,
        chunk_prefix: None,
        skips_default_indexes: false,
    };
    let mut commands = vec![
        Command::CreateTable {
            schema: "public".to_owned(),
            name: "m".to_owned(),
            owner: "ann".to_owned(),
            columns,
            if_not_exists: false,
        },
        Command::CreateHypertable { table, spec, if_not_exists: false },
    ];
    let points: Vec<_> = (0..CHUNKS).map(|time| vec![time]).collect();
    commands.extend(
        points.chunks(100).map(|points| Command::EnsureChunks { table, points: points.to_vec() }),
    );
    commands.push(Command::SetReplicationFactor { table, factor: 1 });
    for command in commands {
        tokio::join!(one.beat(&cluster), two.beat(&cluster));
        meta.propose(command, soon()).await.expect("proposed").1.expect("it applies");
    }
    (cluster, one, two)
}

#[tokio::test(flavor = "multi_thread")]
async fn surplus_replicas_are_removed_in_batches() {
    let (mut cluster, one, two) = lower_replication_factor(ClusterVersion::CURRENT).await;
    let meta = &cluster.node(1).meta;
    let start = meta.image().applied;
    until("each chunk has one replica", async || {
        tokio::join!(one.beat(&cluster), two.beat(&cluster));
        meta.image().catalog.chunks().all(|chunk| chunk.in_sync.len() == 1)
    })
    .await;
    let entries = meta.image().applied - start;
    assert!(entries < 30, "{entries} log entries");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_nodes_are_judged_during_a_long_plan() {
    // In this version, each surplus replica is removed by a log entry of its own.
    let (mut cluster, one, mut two) =
        lower_replication_factor(ClusterVersion::COMPARED_CATALOGS).await;
    let meta = &cluster.node(1).meta;
    let start = meta.image().applied;
    let entries = || meta.image().applied - start;
    until("the disk is found full", async || {
        two.free_bytes = if entries() > 10 { 0 } else { two.free_bytes };
        tokio::join!(one.beat(&cluster), two.beat(&cluster));
        meta.image().catalog.data_nodes().any(|node| node.disk_state == DiskState::Full)
    })
    .await;
    assert!(entries() < CHUNKS.unsigned_abs(), "the plan ran to its end first");
    cluster.stop().await;
}
