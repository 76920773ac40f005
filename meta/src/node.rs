//! The catalog service of an access node: Raft, the catalog as its state machine, and the gRPC services.

use std::{
    fmt,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use async_trait::async_trait;
use futures::future::BoxFuture;
use hypertide_proto::{
    call_stream::{APPEND, LOG_END, PROPOSE, READ_BARRIER, StreamedService},
    client::MESSAGE_BYTES_MAX,
    ids::{AccessId, Boot, ClusterId, Csn, TxnId},
    running_clock::RunningClock,
    tls::{ClientCertificate, Holder},
    wire::meta::{
        StatusReply,
        meta_server::{Meta as _, MetaServer},
        raft_server::{Raft as _, RaftServer},
    },
};
use tokio::{sync::watch, task::AbortHandle};

use crate::{
    Error, LogHints,
    barrier::Barrier,
    catalog::{Catalog, Command, Outcome, Reject},
    commit::Committer,
    config::{Config, Tuning},
    definitions::DefinitionsCache,
    fleet::Fleet,
    leader::Leader,
    open::{OpenTxn, OpenTxns},
    raft::{Formed, Group, LogStore, RaftService, Setup, mark_failed_disk},
    reconcile::Jobs,
    rpc::MetaService,
    session_peers::{SessionHandler, SessionPeers},
};

/// Duration of a disk operation after which a warning is logged.
const DISK_WARN: Duration = Duration::from_secs(5);
/// Duration of a disk operation after which the node stops. A leader without a working disk must not go on leading.
const DISK_FATAL: Duration = Duration::from_secs(10);
/// Time limit for marking the directory of a node that stops.
pub(crate) const MARK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for one step of the registration.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);
const REGISTER_PAUSE: Duration = Duration::from_millis(100);
/// Time limit for closing the files at shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// A read-only copy of the catalog at an applied index.
#[derive(Clone, Debug)]
pub struct Image {
    /// The applied Raft log index.
    pub applied: u64,
    /// The catalog at that index.
    pub catalog: Catalog,
}

impl Image {
    /// Returns a copy whose catalog has another scope.
    #[must_use]
    pub fn with_scope(&self, scope: crate::catalog::CatalogScope) -> Arc<Self> {
        Arc::new(Self { applied: self.applied, catalog: self.catalog.with_scope(scope) })
    }

    /// Returns the snapshot that sees every commit in this image.
    #[must_use]
    pub fn snapshot(&self) -> Csn {
        Csn::snapshot(self.applied)
    }
}

/// The catalog's answer to one command.
pub type Answer = Result<Outcome, Reject>;

/// The interface through which the rest of an access node reads and changes the catalog.
#[async_trait]
pub trait CatalogWriter: fmt::Debug + Send + Sync {
    /// Returns the cluster id; `None` if the node belongs to no cluster yet.
    fn cluster(&self) -> Option<ClusterId>;
    /// Returns the latest image applied on this node, which may be outdated.
    fn image(&self) -> Arc<Image>;
    /// Returns an image that contains everything acknowledged by any access node before the call.
    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, Error>;
    /// Returns the hints that the log is ahead of [`Self::image`].
    fn hints(&self) -> &LogHints;
    /// Waits until this node has applied the log entry at `index`, and returns an image that contains it.
    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, Error>;
    /// Proposes a command. Returns the index of its log entry and the answer.
    ///
    /// The error [`Error::Unknown`] means that the command may or may not have been applied.
    async fn propose(&self, command: Command, deadline: Instant) -> Result<(u64, Answer), Error>;
    /// Begins a transaction of this access node and boot. It stays open until the returned handle is dropped.
    fn begin(&self) -> OpenTxn;
    /// Returns the address at which data nodes reach this access node.
    fn rpc(&self) -> String;
    /// Returns the cluster status as the leader sees it, or else as this node does.
    async fn status(&self) -> StatusReply;
    /// Returns the way to the sessions of the other access nodes; `None` if the catalog is not replicated.
    fn session_peers(self: Arc<Self>) -> Option<SessionPeers> {
        None
    }
}

/// The parts of a node that exist only while it belongs to a Raft group.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) leader: Arc<Leader>,
    pub(crate) committer: Committer,
    pub(crate) barrier: Barrier,
}

/// The catalog service of a running access node.
pub struct MetaNode {
    config: Config,
    tuning: Tuning,
    log: Mutex<Option<LogStore>>,
    images: watch::Sender<Arc<Image>>,
    group: watch::Sender<Option<Arc<Group>>>,
    member: OnceLock<Member>,
    boot: watch::Sender<Option<Boot>>,
    open: OpenTxns,
    hints: LogHints,
    pub(crate) session_handler: OnceLock<SessionHandler>,
    failure: watch::Sender<Option<String>>,
    /// True if the failure is a refusal by the other access nodes.
    is_refused: AtomicBool,
    fleet: Fleet,
    definitions: DefinitionsCache,
    jobs: Mutex<Jobs>,
    started: Instant,
    /// Held while the node becomes a member of a group.
    forming: tokio::sync::Mutex<()>,
    /// Held while an access node is added or removed.
    changing: tokio::sync::Mutex<()>,
    tasks: Mutex<Vec<AbortHandle>>,
}

impl fmt::Debug for MetaNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetaNode").field("id", &self.config.id).finish_non_exhaustive()
    }
}

impl MetaNode {
    /// Opens the directory and starts the node. A node that belongs to a cluster rejoins it at once.
    pub async fn start(config: Config) -> Result<Arc<Self>, Error> {
        Self::start_tuned(config, Tuning::default()).await
    }

    /// Like [`Self::start`], with other parameters.
    pub fn start_tuned(
        config: Config,
        tuning: Tuning,
    ) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        // The body of a public `async fn` is compiled again in every crate that polls it, with all of Raft.
        Box::pin(Self::open_directory(config, tuning))
    }

    async fn open_directory(config: Config, tuning: Tuning) -> Result<Arc<Self>, Error> {
        let (dir, id) = (config.dir.clone(), config.id);
        let opened =
            tokio::task::spawn_blocking(move || LogStore::open(&dir, id, tuning.program_version))
                .await;
        let log = opened.map_err(|error| Error::Storage(error.to_string()))??;
        let formed = log.formed().map_err(|error| Error::Storage(error.to_string()))?;
        let image = Image { applied: 0, catalog: Catalog::default() };
        let node = Arc::new(Self {
            config,
            tuning,
            log: Mutex::new(Some(log)),
            images: watch::Sender::new(Arc::new(image)),
            group: watch::Sender::new(None),
            member: OnceLock::new(),
            boot: watch::Sender::new(None),
            open: OpenTxns::default(),
            hints: LogHints::default(),
            session_handler: OnceLock::new(),
            failure: watch::Sender::new(None),
            is_refused: AtomicBool::new(false),
            fleet: Fleet::default(),
            definitions: DefinitionsCache::default(),
            jobs: Mutex::default(),
            started: Instant::now(),
            forming: tokio::sync::Mutex::new(()),
            changing: tokio::sync::Mutex::new(()),
            tasks: Mutex::new(Vec::new()),
        });
        if let Some(formed) = formed {
            node.join(formed).await?;
        }
        Ok(node)
    }

    /// Returns the gRPC services, to be added to the tonic server on the rpc address.
    pub fn routes(self: &Arc<Self>) -> tonic::service::Routes {
        let service = Arc::new(MetaService::new(Arc::clone(self)));
        let meta = MetaServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let meta = StreamedService::new(meta)
            .with_method(PROPOSE, &service, |service, request| service.propose(request))
            .with_method(READ_BARRIER, &service, |service, request| service.read_barrier(request));
        let service = Arc::new(RaftService::new(
            self.id(),
            self.config.dir.clone(),
            self.group.subscribe(),
            self.failure.clone(),
        ));
        let raft = RaftServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let raft = StreamedService::new(raft)
            .with_method(APPEND, &service, |service, request| service.append(request))
            .with_method(LOG_END, &service, |service, request| service.log_end(request));
        let mut routes = tonic::service::Routes::builder();
        routes.add_service(meta).add_service(raft);
        routes.routes()
    }

    /// Returns true if the node belongs to a cluster. A new node does not, until it is initialised or added.
    pub fn is_member(&self) -> bool {
        self.formed().is_some()
    }

    /// Waits until the node belongs to a cluster, has registered its boot, and can serve reads.
    pub async fn ready(&self) -> Result<(), Error> {
        let mut boot = self.boot.subscribe();
        tokio::select! {
            registered = boot.wait_for(Option::is_some) => {
                let stopped =
                    |_| Error::Unavailable("this access node is shutting down".to_owned());
                registered.map(drop).map_err(stopped)
            }
            failure = self.failed() => Err(failure),
        }
    }

    /// Returns true if the holder of a certificate was removed from the cluster, as far as this node knows.
    ///
    /// A leader that removes itself is retired first, and still has to replicate the new list of voters. So an access
    /// node is not revoked before it has lost its vote.
    pub fn is_revoked(&self, holder: &Holder) -> bool {
        let revoked = self.images.borrow().catalog.is_revoked(holder);
        let votes = |member: &Member| {
            let voters = member.leader.view().voters;
            voters.into_iter().any(|(id, _)| Holder::Access(id) == *holder)
        };
        revoked && !self.member.get().is_some_and(votes)
    }

    /// Returns true if the certificate of an operator was revoked, as far as this node knows.
    pub fn is_client_revoked(&self, certificate: &ClientCertificate) -> bool {
        self.images.borrow().catalog.is_client_revoked(certificate)
    }

    /// Resolves only if the node has failed for good. The process must then end.
    pub async fn failed(&self) -> Error {
        let mut failure = self.failure.subscribe();
        let reason = failure.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(Some(reason)) if self.is_refused.load(Ordering::Acquire) => Error::Identity(reason),
            Ok(reason) => Error::Storage(reason.unwrap_or_default()),
            // The sender is part of `self`.
            Err(_) => std::future::pending().await,
        }
    }

    /// Leaves the group and stops all tasks. When it returns, the files are closed, unless the disk hangs.
    pub async fn shutdown(&self) {
        // Raft does not stop before its current write has returned.
        let patience = DISK_FATAL.saturating_sub(self.disk_waiting());
        if tokio::time::timeout(patience, self.stop_and_close()).await.is_err() {
            tracing::warn!(id = %self.id(), "stopping without closing the files: they are still in use");
        }
    }

    async fn stop_and_close(&self) {
        let _forming = self.forming.lock().await;
        for task in self.tasks.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            task.abort();
        }
        let group = self.group.send_replace(None);
        if let Some(group) = &group {
            group.shutdown().await;
        }
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner).take();
        let log = log.map(LogStore::open_elsewhere);
        let open = || {
            log.as_ref().is_some_and(|open| open())
                || group.as_ref().is_some_and(|group| group.catalog_open())
        };
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while open() && Instant::now() < deadline {
            tokio::time::sleep(CLOSE_CHECK_INTERVAL).await;
        }
    }

    /// Returns true if the log has taken the registration of this start.
    pub(crate) fn is_registered(&self) -> bool {
        self.boot.borrow().is_some()
    }

    /// Marks the node as failed for good. Its process reports the reason and ends.
    pub(crate) fn fail(&self, why: String) {
        self.failure.send_replace(Some(why));
    }

    /// Stops the node because the other access nodes refuse it.
    pub(crate) fn fail_as_refused(&self, why: String) {
        self.is_refused.store(true, Ordering::Release);
        self.fail(why);
    }

    pub(crate) fn id(&self) -> AccessId {
        self.config.id
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    pub(crate) fn definitions(&self) -> &DefinitionsCache {
        &self.definitions
    }

    pub(crate) fn tuning(&self) -> &Tuning {
        &self.tuning
    }

    /// Returns the copies that this node has started as the leader.
    pub(crate) fn jobs(&self) -> std::sync::MutexGuard<'_, Jobs> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how long the node has been running.
    pub(crate) fn age(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns those of the given transactions that are still open on this node.
    pub(crate) fn still_open(&self, txns: Vec<TxnId>) -> Vec<TxnId> {
        self.open.of(txns)
    }

    /// Returns the parts that the node has as a member of its group.
    pub(crate) fn member(&self) -> Result<&Member, Error> {
        self.member.get().ok_or_else(|| {
            Error::Unavailable(format!("access node {} belongs to no cluster yet", self.id()))
        })
    }

    /// Returns the group that the node belongs to, even if Raft is not running yet.
    pub(crate) fn formed(&self) -> Option<Formed> {
        let running = self.group.borrow().as_ref().map(|group| group.formed().clone());
        running.or_else(|| self.log().ok()?.formed().ok().flatten())
    }

    /// Makes the node a member of a group for the first time. The caller holds [`Self::lock_forming`].
    pub(crate) async fn form(self: &Arc<Self>, formed: Formed) -> Result<(), Error> {
        self.log()?.set_formed(&formed).await.map_err(|error| Error::Storage(error.to_string()))?;
        self.join(formed).await
    }

    pub(crate) async fn lock_forming(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.forming.lock().await
    }

    pub(crate) fn changing(&self) -> &tokio::sync::Mutex<()> {
        &self.changing
    }

    fn log(&self) -> Result<LogStore, Error> {
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner).clone();
        log.ok_or_else(|| Error::Unavailable("this access node is shutting down".to_owned()))
    }

    /// Returns the duration of the longest disk operation in progress so far.
    fn disk_waiting(&self) -> Duration {
        let log = self.log().ok().and_then(|log| log.disk_waiting());
        let catalog = self.group.borrow().as_ref().and_then(|group| group.disk_waiting());
        log.max(catalog).unwrap_or_default()
    }

    /// Starts Raft in the given group.
    async fn join(self: &Arc<Self>, formed: Formed) -> Result<(), Error> {
        let setup = Setup {
            id: self.id(),
            dir: self.config.dir.clone(),
            formed,
            log: self.log()?,
            images: self.images.clone(),
            channels: self.config.channels.clone(),
            peers: self.config.peers.clone(),
            tuning: self.tuning,
        };
        let group = Arc::new(Group::start(setup).await?);
        self.group.send_replace(Some(Arc::clone(&group)));
        group.initialize().await?;
        let leader = Arc::new(Leader::new(
            self.id(),
            Arc::clone(&group),
            self.config.channels.clone(),
            self.images.subscribe(),
        ));
        let member = Member {
            committer: Committer::start(Arc::clone(&leader)),
            barrier: Barrier::start(Arc::clone(&leader)),
            leader,
        };
        if self.member.set(member).is_err() {
            return Err(Error::Storage("Raft was already started".to_owned()));
        }
        self.spawn(watch_raft(Arc::downgrade(self), group));
        self.spawn(watch_disk(Arc::downgrade(self)));
        self.spawn(keep_registered(Arc::downgrade(self)));
        self.spawn(crate::fleet::report_progress(Arc::downgrade(self)));
        self.spawn(crate::reconcile::run::run(Arc::downgrade(self)));
        self.spawn(crate::reconcile::lock_expiry::run(Arc::downgrade(self)));
        self.spawn(crate::members::keep(Arc::downgrade(self)));
        self.spawn(crate::majority::watch(Arc::downgrade(self)));
        self.spawn(crate::upgrade::keep_raising(Arc::downgrade(self)));
        self.spawn(crate::divergence::keep_comparing(Arc::downgrade(self)));
        let stores = Arc::new(hypertide_archive::StoreCache::new(&self.config.dir));
        self.spawn(crate::archive::keep_archiving(Arc::downgrade(self), stores));
        self.spawn(crate::archive::keep_tending(Arc::downgrade(self)));
        self.spawn(crate::relays::follow(Arc::downgrade(self)));
        Ok(())
    }

    /// Runs a task until the node is shut down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let handle = tokio::spawn(task).abort_handle();
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|task| !task.is_finished());
        tasks.push(handle);
    }

    /// Registers this start of the node and returns its boot number.
    async fn register(&self) -> Result<Boot, Error> {
        let deadline = Instant::now() + REGISTER_TIMEOUT;
        let Config { id, rpc, pg, flight, http, .. } = self.config.clone();
        let command = Command::RegisterAccess { id, rpc, pg, flight, http };
        let (index, answer) = self.propose(command, deadline).await?;
        let image = self.applied(index, deadline).await?;
        let boot = match answer {
            Ok(Outcome::Boot(boot)) => boot,
            other => {
                let message = format!("access node {id} could not register: {other:?}");
                return Err(Error::Unavailable(message));
            }
        };
        if let Some(verifier) = &self.config.first_password
            && !image.catalog.has_first_password()
        {
            // Before the node serves, so that the first login succeeds.
            let command = Command::SetFirstPassword { verifier: verifier.clone() };
            let (index, answer) = self.propose(command, deadline).await?;
            answer.map_err(|reject| Error::Unavailable(reject.to_string()))?;
            self.applied(index, deadline).await?;
        }
        // Before the node serves, so that a new cluster has all features from its first statement on.
        crate::upgrade::raise_version(self).await;
        Ok(boot)
    }
}

/// Registers the node, and again whenever the catalog shows a later boot of it. That happens if the answer to a
/// registration was lost and it was applied after a successful one: it fences this process until it registers a newer
/// boot.
async fn keep_registered(node: std::sync::Weak<MetaNode>) {
    let mut logged: Option<Instant> = None;
    loop {
        let Some(node) = node.upgrade() else { return };
        match node.register().await {
            Ok(boot) => {
                node.boot.send_replace(Some(boot));
                tracing::info!(id = %node.id(), %boot, "access node registered");
                let (own, mut images) = (node.id(), node.images.subscribe());
                drop(node);
                let fenced = |image: &Arc<Image>| {
                    image.catalog.access_node(own).is_some_and(|node| node.boot > boot)
                };
                while !fenced(&images.borrow_and_update()) {
                    // Without the pause, every commit would wake this task.
                    tokio::time::sleep(REGISTER_PAUSE).await;
                    if images.changed().await.is_err() {
                        return;
                    }
                }
            }
            Err(error) => {
                if logged.is_none_or(|at| at.elapsed() >= REGISTER_TIMEOUT) {
                    tracing::info!(id = %node.id(), %error, "registration failed; retrying");
                    logged = Some(Instant::now());
                }
                drop(node);
                tokio::time::sleep(REGISTER_PAUSE).await;
            }
        }
    }
}

/// Stops the node when Raft has stopped, which only a failed disk causes.
async fn watch_raft(node: std::sync::Weak<MetaNode>, group: Arc<Group>) {
    let reason = group.failed().await;
    let Some(node) = node.upgrade() else { return };
    let (dir, why) = (node.config.dir.clone(), reason.clone());
    let marked = tokio::task::spawn_blocking(move || mark_failed_disk(&dir, &why));
    // A disk that does not respond must not delay the end.
    drop(tokio::time::timeout(MARK_TIMEOUT, marked).await);
    node.fail(reason);
}

/// Stops the node if its disk does not respond. Its ticks also reveal a freeze of the process.
async fn watch_disk(node: std::sync::Weak<MetaNode>) {
    let mut warned = false;
    loop {
        tokio::time::sleep(RunningClock::READ_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        node.fleet.note_running(Instant::now());
        let waiting = node.disk_waiting();
        if waiting >= DISK_FATAL {
            let reason = format!("the disk has not responded for {} s", waiting.as_secs());
            node.failure.send_replace(Some(reason));
            return;
        }
        if waiting >= DISK_WARN && !warned {
            tracing::warn!(id = %node.id(), ?waiting, "the disk is not responding");
        }
        warned = waiting >= DISK_WARN;
    }
}

/// Waits until the image includes the log entry at `index`.
pub(crate) async fn wait_applied(
    images: &watch::Receiver<Arc<Image>>,
    index: u64,
    deadline: Instant,
) -> Result<Arc<Image>, Error> {
    let mut images = images.clone();
    let until = tokio::time::Instant::from_std(deadline);
    let holds = images.wait_for(|image| image.applied >= index);
    match tokio::time::timeout_at(until, holds).await {
        Ok(Ok(image)) => Ok(Arc::clone(&image)),
        Ok(Err(_)) => Err(Error::Unavailable("this access node is shutting down".to_owned())),
        Err(_) => Err(Error::Unavailable(format!(
            "this access node has not applied log entry {index} yet"
        ))),
    }
}

#[async_trait]
impl CatalogWriter for MetaNode {
    fn cluster(&self) -> Option<ClusterId> {
        self.group.borrow().as_ref().map(|group| group.cluster())
    }

    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.images.borrow())
    }

    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, Error> {
        let index = self.member()?.barrier.index(deadline).await?;
        self.applied(index, deadline).await
    }

    fn hints(&self) -> &LogHints {
        &self.hints
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, Error> {
        let image = self.image();
        if image.applied >= index {
            return Ok(image);
        }
        wait_applied(&self.images.subscribe(), index, deadline).await
    }

    async fn propose(&self, command: Command, deadline: Instant) -> Result<(u64, Answer), Error> {
        // Nodes that do not know the command would stop if it reached the log.
        let supported = self.image().catalog.check_version_of(&command);
        if let Err(reject) = supported {
            return Ok((self.image().applied, Err(reject)));
        }
        let answer = self.member()?.committer.propose(command, deadline).await;
        match &answer {
            Ok((index, _)) => self.hints.note_entry(*index),
            Err(_) => self.hints.note_doubt(),
        }
        answer
    }

    fn begin(&self) -> OpenTxn {
        let boot = self.boot.borrow().unwrap_or_default();
        self.open.open(self.id(), boot)
    }

    fn rpc(&self) -> String {
        self.config.rpc.clone()
    }

    async fn status(&self) -> StatusReply {
        crate::status::ask(self).await
    }

    fn session_peers(self: Arc<Self>) -> Option<SessionPeers> {
        Some(SessionPeers(self))
    }
}
