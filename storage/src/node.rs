//! The data node: runs the chunk store, its membership in the cluster, and its services.
//!
//! ```text
//! waiting --Adopt--> registering --reply--> resolving --one full answer--> serving
//!    \--(addresses are known)--^  ^  \--refusal--> refused                     /
//!                                 \---------(unknown incarnation)--------------/
//! ```
//!
//! - A disk that returns under a new incarnation keeps only the chunks that it proved to hold completely. The others
//!   are set aside before the node serves under the new incarnation (`node/registration.rs`).
//! - The identity is saved before anything is served under it, and never changes to another cluster.
//! - The node accepts rows only after it has asked for the outcome of every transaction that was pending at the start.
//!   From then on it has every commit that it acknowledged.

use std::{
    sync::{Arc, Mutex, PoisonError, RwLock},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use hypertide_proto::{
    client::{AccessNodes, Channels},
    decision::Decision,
    error::{Code, RpcError},
    ids::{ClusterId, Rid, TxnId},
    wire,
};
use tokio::{sync::watch, task::JoinHandle};

use self::registration::FailedRegistration;
use crate::{
    ChunkStore, Disk, Error, FileDisk, StoreConfig, rpc,
    tables::{Member, Revoked},
};

mod heartbeat;
mod incoming_definitions;
mod registration;
mod revocations;
mod sending;
pub(crate) mod transfers;

pub use transfers::TransferStats;

type AccessClient = wire::meta::meta_client::MetaClient<tonic::transport::Channel>;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for resolving pending transactions, and their minimum age.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);
const RESOLVE_AGE: Duration = Duration::from_secs(1);
/// Maximum number of transactions in one request.
const RESOLVE_MAX: usize = 10_000;
/// Pause before a failed registration is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Longest time that an adoption may take.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest time that background tasks may take to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Configuration of a data node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Configuration of the chunk store.
    pub store: StoreConfig,
    /// Requested name; if empty, the catalog assigns the next free one.
    pub name: String,
    /// The group of nodes with which it may fail.
    pub zone: Option<String>,
    /// Addresses of the access nodes. If empty, the node waits until an access node adopts it.
    pub access: Vec<String>,
    /// Address of this node's gRPC service as seen by others. The port is already bound.
    pub rpc: String,
    /// Address of this node's HTTP service.
    pub http: String,
    /// Connections to other nodes.
    pub channels: Channels,
}

/// Membership of a node in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node's id and the incarnation of its disk.
    pub rid: Rid,
    /// The node's name.
    pub name: String,
}

/// Startup phase of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// No access node is known yet.
    Waiting,
    /// The node is registering. Holds the cluster that adopted it, if any, and the requested name.
    Registering(Option<ClusterId>, String),
    /// The node resolves pending transactions.
    Resolving,
    Serving,
    /// The node could not register.
    Refused(FailedRegistration),
}

/// A running data node.
#[derive(Debug)]
pub struct DataNode {
    store: Arc<ChunkStore>,
    access: AccessNodes,
    channels: Channels,
    addresses: (String, String),
    zone: Option<String>,
    phase: watch::Sender<Phase>,
    stop: watch::Sender<bool>,
    /// Nodes that were removed from the cluster.
    revoked: RwLock<Revoked>,
    /// Time of issue before which the certificates of operators are revoked.
    operator_cutoff_ms: std::sync::atomic::AtomicU64,
    /// Held while the definitions of the catalog are saved.
    saving: Arc<tokio::sync::Mutex<()>>,
    task: Mutex<Option<JoinHandle<()>>>,
    transfers: Arc<transfers::Transfers>,
}

impl DataNode {
    /// Opens the store. Registration and heartbeats continue in the background.
    pub async fn start(config: NodeConfig) -> Result<Arc<Self>, Error> {
        Self::start_on(config, Arc::new(FileDisk)).await
    }

    /// Starts a node like [`DataNode::start`], on the given disk.
    pub fn start_on(
        config: NodeConfig,
        disk: Arc<dyn Disk>,
    ) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        // The body of a public `async fn` is compiled again in every crate that polls it.
        Box::pin(Self::open_store(config, disk))
    }

    async fn open_store(config: NodeConfig, disk: Arc<dyn Disk>) -> Result<Arc<Self>, Error> {
        let NodeConfig { store, name, zone, access, rpc, http, channels } = config;
        let dir = store.dir.display().to_string();
        let store = tokio::task::spawn_blocking(move || ChunkStore::open_on(store, disk)).await;
        let store = store.map_err(|error| Error::Disk {
            action: format!("open data directory {dir}"),
            cause: error.into(),
        })??;
        // Until the first answer to a heartbeat, the archive may need everything.
        store.archive().set_lease(Some(hypertide_proto::ids::Csn(0)));
        let identity = store.identity();
        if let Some(member) = &identity.member
            && !name.is_empty()
            && name != member.name
            && !registration::is_returned_name(&member.name, &name)
        {
            let owner = &member.name;
            let text = format!("data directory {dir} belongs to data node {owner}, not {name}");
            return Err(Error::Identity(text));
        }
        let known = if access.is_empty() { identity.access } else { access };
        let phase = match known.is_empty() {
            true => Phase::Waiting,
            false => Phase::Registering(None, name),
        };
        let node = Arc::new(Self {
            store,
            access: AccessNodes::new(channels.clone(), known),
            channels,
            addresses: (rpc, http),
            zone,
            phase: watch::Sender::new(phase),
            stop: watch::Sender::new(false),
            revoked: RwLock::new(identity.revoked),
            operator_cutoff_ms: 0.into(),
            saving: Arc::default(),
            task: Mutex::default(),
            transfers: Arc::default(),
        });
        let task = tokio::spawn(Arc::clone(&node).run());
        *node.task.lock().unwrap_or_else(PoisonError::into_inner) = Some(task);
        Ok(node)
    }

    /// Returns the gRPC services of this node.
    #[must_use]
    pub fn routes(self: &Arc<Self>) -> tonic::service::Routes {
        rpc::routes(Arc::clone(self))
    }

    /// Returns the access nodes that this node knows.
    #[must_use]
    pub const fn access_nodes(&self) -> &AccessNodes {
        &self.access
    }

    /// Returns the chunk store.
    #[must_use]
    pub fn store(&self) -> &Arc<ChunkStore> {
        &self.store
    }

    /// Returns the node's membership; `None` before its first registration.
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        let Member { cluster, rid, name } = self.store.identity().member?;
        Some(Membership { cluster, rid, name })
    }

    /// Returns true if the node accepts rows.
    #[must_use]
    pub fn serving(&self) -> bool {
        *self.phase.borrow() == Phase::Serving
    }

    /// Waits until the node is registered, has resolved its pending transactions, and serves.
    pub async fn ready(&self) -> Result<(), Error> {
        let mut phase = self.phase.subscribe();
        let over = |phase: &Phase| matches!(phase, Phase::Serving | Phase::Refused(_));
        let reached = phase.wait_for(over).await.map(|phase| phase.clone());
        match reached {
            Ok(Phase::Refused(why)) => Err(why.into()),
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Closed("it was shut down".into())),
        }
    }

    /// Waits until the node has failed for good, through a disk that failed or hangs, or a refusal by the cluster. The process must
    /// end then.
    pub async fn failed(&self) -> Error {
        let mut phase = self.phase.subscribe();
        let refused = async {
            let refused = |phase: &Phase| matches!(phase, Phase::Refused(_));
            let reached = phase.wait_for(refused).await.map(|phase| phase.clone());
            match reached {
                Ok(phase) => phase,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            error = self.store.failed() => error,
            error = self.store.hung() => error,
            phase = refused => match phase {
                Phase::Refused(why) => why.into(),
                _ => Error::Closed("it was shut down".into()),
            },
        }
    }

    /// Stops the background work and closes the store. Does not wait for a disk that hangs.
    pub async fn shutdown(&self) {
        self.stop.send_replace(true);
        tokio::select! {
            () = self.wait_for_background_work() => {}
            _ = self.store.hung() => {}
        }
        // Starts even if the disk hangs: while this task holds the store, no other thread blocks in dropping it.
        let store = Arc::clone(&self.store);
        let closing = tokio::task::spawn_blocking(move || store.close());
        tokio::select! {
            closed = closing => if closed.is_err() {
                tracing::error!("closing the chunk store panicked");
            },
            error = self.store.hung() => tracing::error!("the chunk store was not closed: {error}"),
        }
    }

    async fn wait_for_background_work(&self) {
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(mut task) = task
            && tokio::time::timeout(SHUTDOWN_TIMEOUT, &mut task).await.is_err()
        {
            task.abort();
        }
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.transfers.ended()).await.is_err() {
            tracing::warn!("a copy of a chunk is still being sent");
        }
    }

    /// Joins the cluster of an access node. Returns false if the node is already a member.
    pub(crate) async fn adopt(
        &self,
        cluster: ClusterId,
        name: String,
        access: Vec<String>,
    ) -> Result<(bool, Rid), RpcError> {
        if access.is_empty() {
            return Err(RpcError::new(Code::Invalid, "field access is empty"));
        }
        let known = self.membership();
        if known.is_none() {
            self.access.learn(access);
            self.phase.send_if_modified(|phase| {
                let waiting = *phase == Phase::Waiting;
                if waiting {
                    *phase = Phase::Registering(Some(cluster), name);
                }
                waiting
            });
        }
        let mut phase = self.phase.subscribe();
        let settled = |phase: &Phase| !matches!(phase, Phase::Registering(..));
        let settled = tokio::time::timeout(ADOPT_TIMEOUT, phase.wait_for(settled)).await;
        if let Ok(Ok(phase)) = &settled
            && let Phase::Refused(why) = &**phase
        {
            return Err(RpcError::new(Code::WrongNode, &why.reason));
        }
        drop(settled);
        let member = self.membership().ok_or_else(|| {
            RpcError::new(Code::DeadlineExceeded, "this data node was not registered in time")
        })?;
        wire::check_cluster(&cluster.0, member.cluster)?;
        Ok((known.is_none(), member.rid))
    }

    async fn run(self: Arc<Self>) {
        let mut stop = self.stop.subscribe();
        tokio::select! {
            () = self.live() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn live(&self) {
        let mut phase = self.phase.subscribe();
        let wanted = |phase: &Phase| matches!(phase, Phase::Registering(..));
        let (mut adopter, mut name) = match phase.wait_for(wanted).await.map(|phase| phase.clone())
        {
            Ok(Phase::Registering(adopter, name)) => (adopter, name),
            _ => return,
        };
        loop {
            if let Err(error) = self.register(adopter, &name).await {
                tracing::error!("this data node cannot join the cluster: {error}");
                self.phase.send_replace(Phase::Refused(FailedRegistration::new(&error)));
                return;
            }
            self.phase.send_replace(Phase::Resolving);
            let resolving = async {
                self.resolve_all().await;
                self.phase.send_replace(Phase::Serving);
                self.keep_resolving().await;
            };
            tokio::select! {
                () = resolving => {}
                () = heartbeat::run(self) => {}
            }
            // The cluster no longer trusts this disk's contents, so the node must not continue under the old
            // incarnation. Or it removed the node, which the next registration tells.
            tracing::warn!("registering again, because the cluster does not accept this disk");
            (adopter, name) = (None, String::new());
            self.phase.send_replace(Phase::Registering(adopter, name.clone()));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn save(&self, identity: crate::tables::Identity) -> Result<(), Error> {
        let store = Arc::clone(&self.store);
        let saved = tokio::task::spawn_blocking(move || store.save_identity(identity)).await;
        saved.map_err(|error| Error::Disk {
            action: "save the identity".into(),
            cause: error.into(),
        })?
    }

    /// Resolves all transactions that were pending at the start; retries until every request has been answered.
    async fn resolve_all(&self) {
        while let Err(error) = self.resolve(Duration::ZERO).await {
            tracing::info!("cannot resolve pending transactions yet: {error}");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Resolves transactions that stay pending, so that no batch waits for a dead coordinator.
    async fn keep_resolving(&self) {
        let mut tick = tokio::time::interval(RESOLVE_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            if let Err(error) = self.resolve(RESOLVE_AGE).await {
                tracing::debug!("cannot resolve pending transactions yet: {error}");
            }
        }
    }

    async fn resolve(&self, age: Duration) -> Result<(), Error> {
        let Some(member) = self.membership() else { return Ok(()) };
        let mut pending = self.store.pending(&[]);
        pending.retain(|(_, pending)| *pending >= age);
        for pending in pending.chunks(RESOLVE_MAX) {
            let wire_pending = |(txn, age): &(TxnId, Duration)| wire::meta::PendingTxn {
                txn: Some((*txn).into()),
                age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
            };
            let request = wire::meta::ResolveRequest {
                cluster: member.cluster.0.to_vec().into(),
                pending: pending.iter().map(wire_pending).collect(),
            };
            let deadline = Instant::now() + RESOLVE_TIMEOUT;
            let reply = self.access.ask(deadline, move |mut client: AccessClient| {
                let request = request.clone();
                async move { client.resolve(request).await.map(tonic::Response::into_inner) }
            });
            let decisions = reply.await?.decisions.into_iter().map(Decision::try_from);
            let decisions = decisions.collect::<Result<Vec<_>, _>>()?;
            self.store.apply_decisions(decisions).await?;
        }
        Ok(())
    }
}
