//! Locks and temporary schemas of access nodes that stop or restart.

use hypertide_meta::{
    CatalogWriter, Tuning,
    catalog::{
        Command, DatabaseChange, DatabaseId, LockChange, LockKey, LockMode, LockOwner, LockRequest,
        TempSchemaId,
    },
};
use hypertide_proto::version::ClusterVersion;

use crate::harness::{Cluster, fast, soon, until};

async fn lock(cluster: &Cluster, id: u64) {
    let meta = &cluster.node(id).meta;
    until("the cluster has locks", async || {
        meta.image().catalog.cluster_version() >= ClusterVersion::LOCKS
    })
    .await;
    let (access, boot) = meta.begin().coordinator();
    let request = LockRequest {
        key: LockKey::Advisory { key: -1, is_pair: false, database: DatabaseId::DEFAULT },
        mode: LockMode::Exclusive,
        owner: LockOwner { access, boot, session: 1 },
        pid: 1,
        serial: 1,
        waits: true,
        is_writer: false,
    };
    let answer = meta.propose(Command::ChangeLocks(LockChange::Request(request)), soon()).await;
    answer.expect("an answer").1.expect("it is queued");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lock_of_a_dead_leader_passes_on_and_those_of_live_nodes_stay() {
    let mut cluster = Cluster::start(3, Tuning { lock_expiry_ms: 2_000, ..fast() }).await;
    cluster.form().await;
    let leader = cluster.leader().await;
    let [second, third] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for id in [leader, second, third] {
        lock(&cluster, id).await;
    }
    let queue = |cluster: &Cluster, id| {
        let image = cluster.node(id).meta.image();
        Vec::from_iter(
            image.catalog.locks().map(|(_, entry)| (entry.owner.access.0, entry.is_granted)),
        )
    };
    cluster.halt(leader).await;
    until("the lock expires", async || queue(&cluster, third) == [(second, true), (third, false)])
        .await;
    cluster.halt(second).await;
    cluster.restart(second).await;
    until("the restart ends the next", async || queue(&cluster, second) == [(third, true)]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_temporary_schema_of_a_dead_node_ends() {
    let mut cluster = Cluster::start(3, Tuning { lock_expiry_ms: 2_000, ..fast() }).await;
    cluster.form().await;
    let leader = cluster.leader().await;
    let [dead, alive] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for id in [dead, alive] {
        let meta = &cluster.node(id).meta;
        until("the cluster has databases", async || {
            meta.image().catalog.cluster_version() >= ClusterVersion::DATABASES
        })
        .await;
        let (access, boot) = meta.begin().coordinator();
        let schema = TempSchemaId(LockOwner { access, boot, session: 1 });
        let change = Box::new(DatabaseChange::OpenTempSchema(schema, DatabaseId::DEFAULT));
        let answer = meta.propose(Command::ChangeDatabase(change), soon()).await;
        answer.expect("an answer").1.expect("it is opened");
    }
    cluster.halt(dead).await;
    until("the schema expires", async || {
        let image = cluster.node(leader).meta.image();
        image.catalog.temp_schemas().map(|id| id.0.access.0).eq([alive])
    })
    .await;
    cluster.stop().await;
}
