//! Interface to Raft for the rest of the crate, free of openraft's generic types.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use hypertide_proto::{
    client::Channels,
    error::{Code, RpcError},
    ids::{AccessId, ClusterId},
    version::ClusterVersion,
    wire::meta::RaftVote,
};
use openraft::{
    BasicNode, ChangeMembers, Config, Instant as _, ReadPolicy, SnapshotPolicy,
    async_runtime::WatchReceiver as _,
    errors::{
        ChangeMembershipError, ClientWriteError, ForwardReason, InitializeError,
        LinearizableReadError, RaftError,
    },
    metrics::RaftServerMetrics,
    raft::ClientWriteResponse,
};
use tokio::sync::watch;

use super::{
    directory::{DirectoryMarks, Formed},
    disk_watchdog::DiskWatchdog,
    log_file::LogFile,
    log_reader::LogReader,
    log_store::LogStore,
    network::Peers,
    quorum_read::{LogEnd, PairRead, QuorumRead},
    snapshot_policy,
    state_machine::StateMachine,
    types::{Proposal, Raft, TypeConfig},
};
use crate::{
    Error,
    config::Tuning,
    divergence::ComparisonPoints,
    node::{Answer, Image},
};

/// Time for the log to answer after this node stopped leading. Normally the new leader's first message replaces or
/// commits the entry.
const ANSWER_GRACE: Duration = Duration::from_secs(1);
/// Time since the last answer of a majority after which a leader doubts that there is one.
const QUORUM_AGE_MAX: Duration = Duration::from_secs(1);
/// Pause before a change of the members is proposed again to a leader that was not ready for it.
const CHANGE_PAUSE: Duration = Duration::from_millis(20);
/// Time limit for an answer of the log while this node leads. Without a majority there is none.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Parameters for starting a group.
pub(crate) struct Setup {
    pub(crate) id: AccessId,
    pub(crate) dir: PathBuf,
    pub(crate) formed: Formed,
    pub(crate) log: LogStore,
    pub(crate) images: watch::Sender<Arc<Image>>,
    pub(crate) channels: Channels,
    pub(crate) peers: BTreeMap<AccessId, String>,
    pub(crate) tuning: Tuning,
}

/// This node's membership in its Raft group.
pub(crate) struct Group {
    id: AccessId,
    formed: Formed,
    raft: Raft,
    peers: Peers,
    log_end: LogEnd,
    log_file: Weak<LogFile>,
    disk: Arc<DiskWatchdog>,
    marks: Arc<DirectoryMarks>,
    comparison_points: Arc<ComparisonPoints>,
    /// Returns true while the catalog's file is open.
    open: Box<dyn Fn() -> bool + Send + Sync>,
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("id", &self.id).field("formed", &self.formed).finish()
    }
}

/// The state of the group as this node knows it.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) leader: Option<AccessId>,
    pub(crate) term: u64,
    /// The voters, with the addresses they had when the group was formed.
    pub(crate) voters: Vec<(AccessId, String)>,
    /// The access nodes that follow the log without a vote.
    pub(crate) learners: Vec<(AccessId, String)>,
}

/// Reason why a proposal has no answer.
#[derive(Debug)]
pub(crate) enum NotWritten {
    /// This node does not lead, and has not appended the proposal.
    NotLeader,
    /// This node cannot store the proposal, and has not appended it.
    Refused(RpcError),
    /// The proposal may or may not be in the log.
    Unknown(String),
}

/// Reason why there is no read index.
#[derive(Debug)]
pub(crate) enum NotRead {
    /// This node does not lead.
    NotLeader,
    /// The leader did not hear from a majority in time.
    NoQuorum(String),
}

impl Group {
    /// Starts Raft on this node.
    pub(crate) async fn start(setup: Setup) -> Result<Self, Error> {
        let Setup { id, dir, formed, log, images, channels, peers, tuning } = setup;
        let storage =
            |error: &dyn fmt::Display| Error::Storage(format!("could not start Raft: {error}"));
        let peers = Peers {
            cluster: formed.cluster,
            own: id,
            program_version: tuning.program_version,
            channels,
            images: images.subscribe(),
            waiting: Arc::default(),
            configured: Arc::new(peers.into_iter().map(|(id, rpc)| (id, rpc.into())).collect()),
        };
        let marks = Arc::new(DirectoryMarks::new(&dir, id));
        let own_dir = dir.clone();
        let opening = tokio::task::spawn_blocking(move || StateMachine::open(&own_dir, images));
        let machine = opening.await.map_err(|error| storage(&error))?;
        let machine = machine.map_err(|error| match error.downcast::<Error>() {
            // The directory is in use by another process; the disk works.
            Ok(error @ Error::InUse(_)) => error,
            Ok(error) => storage(&error),
            Err(error) => storage(&error),
        })?;
        let open = Box::new(machine.open_elsewhere());
        let disk = machine.watchdog();
        let comparison_points = machine.comparison_points();
        let config = raft_config(formed.cluster, &tuning).map_err(|error| storage(&error))?;
        let log = log.with_images(peers.images.clone());
        let log_end = log.end();
        let log_file = log.file();
        let raft = Raft::new(id.0, Arc::new(config), peers.clone(), log, machine).await;
        let raft = raft.map_err(|error| storage(&error))?;
        tokio::spawn(snapshot_policy::keep_taking(raft.clone(), peers.images.clone(), dir, tuning));
        Ok(Self {
            id,
            formed,
            raft,
            peers,
            log_end,
            log_file,
            disk,
            marks,
            comparison_points,
            open,
        })
    }

    pub(crate) fn log_reader(&self) -> LogReader {
        LogReader(Weak::clone(&self.log_file))
    }

    /// Writes the initial membership, unless the log already has one or the node joined an existing group.
    pub(crate) async fn initialize(&self) -> Result<(), Error> {
        if self.formed.joins {
            return Ok(());
        }
        let members = self.formed.members.iter();
        let members: BTreeMap<u64, BasicNode> =
            members.map(|(id, rpc)| (id.0, BasicNode::new(rpc))).collect();
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(Error::Storage(format!("could not form the Raft group: {error}"))),
        }
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.formed.cluster
    }

    pub(crate) fn formed(&self) -> &Formed {
        &self.formed
    }

    pub(super) fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the newest cluster version that this node supports.
    pub(crate) fn program_version(&self) -> ClusterVersion {
        self.peers.program_version
    }

    /// Refuses a cluster version that this node does not support.
    pub(super) fn check_supports(&self, version: ClusterVersion) -> Result<(), RpcError> {
        version.admit_node(format_args!("access node {}", self.id), self.program_version())
    }

    /// Refuses another access node whose program is too old for the cluster.
    pub(crate) fn admit_peer(
        &self,
        peer: AccessId,
        program: ClusterVersion,
    ) -> Result<(), RpcError> {
        self.peers.cluster_version().admit_node(format_args!("access node {peer}"), program)
    }

    /// Closes the directory to older programs, before it receives an entry or a raft snapshot of this version.
    pub(super) async fn prepare_directory(&self, version: ClusterVersion) -> Result<(), RpcError> {
        self.check_supports(version)?;
        let marks = Arc::clone(&self.marks);
        let log = self.log_file.upgrade().ok_or_else(|| io::Error::other("it is shutting down"));
        let raised =
            tokio::task::spawn_blocking(move || marks.raise_log_format(version, &*log?)).await;
        raised.map_err(io::Error::other).flatten().map_err(|error| {
            let message = format_args!(
                "access node {} cannot raise the format of its directory: {error}",
                self.id
            );
            RpcError::new(Code::Unavailable, message)
        })
    }

    pub(crate) fn comparison_points(&self) -> &ComparisonPoints {
        &self.comparison_points
    }

    /// Makes every later start in this directory fail with this reason.
    pub(crate) async fn mark_diverged(&self, reason: String) -> io::Result<()> {
        let marks = Arc::clone(&self.marks);
        tokio::task::spawn_blocking(move || marks.mark_diverged(&reason)).await?
    }

    /// Returns true if this node leads, as far as it knows.
    pub(crate) fn leads(&self) -> bool {
        self.leader() == Some(self.id)
    }

    /// Returns the leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<AccessId> {
        self.raft.server_metrics().borrow_watched().current_leader.map(AccessId)
    }

    pub(crate) fn view(&self) -> View {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let addressed = |id: u64| {
            (
                AccessId(id),
                membership.get_node(&id).map(|node| node.addr.clone()).unwrap_or_default(),
            )
        };
        View {
            leader: metrics.current_leader.map(AccessId),
            term: metrics.vote.leader_id().term,
            voters: membership.voter_ids().map(addressed).collect(),
            learners: membership.non_write_voter_ids().map(addressed).collect(),
        }
    }

    /// Returns true if a majority has answered this node, the leader, recently.
    pub(crate) fn has_quorum(&self) -> bool {
        let answered = self.raft.metrics().borrow_watched().last_quorum_acked;
        answered.is_some_and(|at| at.elapsed() < QUORUM_AGE_MAX) || self.voters().len() == 1
    }

    /// Waits until the leader or the voters change, or until `within` has passed.
    pub(crate) async fn changed(&self, within: Duration) {
        let roles = |metrics: &RaftServerMetrics<TypeConfig>| {
            (metrics.vote, metrics.current_leader, *metrics.membership_config.log_id())
        };
        let mut metrics = self.raft.server_metrics();
        let before = roles(&metrics.borrow_and_update());
        let _timeout =
            tokio::time::timeout(within, metrics.wait_until(|now| roles(now) != before)).await;
    }

    /// Appends a proposal to the log. Returns its index and the answers to its commands.
    pub(crate) async fn write(&self, proposal: Proposal) -> Result<(u64, Vec<Answer>), NotWritten> {
        if let Some(version) = proposal.raised_version() {
            self.prepare_directory(version).await.map_err(NotWritten::Refused)?;
        }
        match self.answered(self.raft.client_write(proposal)).await {
            Ok(Ok(written)) => Ok((written.log_id.index, written.data)),
            // An entry that a new leader has replaced here gives another error: a third node may still commit it.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(NotWritten::NotLeader)
            }
            Ok(Err(error)) => Err(NotWritten::Unknown(error.to_string())),
            Err(reason) => Err(NotWritten::Unknown(reason.to_owned())),
        }
    }

    /// Waits for the answer to a change of the log, but not much longer than this node leads.
    ///
    /// openraft answers when the entry is applied or discarded, which needs a new leader that reaches this node.
    async fn answered<T>(&self, answer: impl Future<Output = T>) -> Result<T, &'static str> {
        let term = self.view().term;
        let deposed = async {
            let mut metrics = self.raft.server_metrics();
            let leads = |metrics: &RaftServerMetrics<TypeConfig>| {
                metrics.current_leader == Some(self.id.0) && metrics.vote.leader_id().term == term
            };
            // An error means that Raft has stopped.
            drop(metrics.wait_until(|metrics| !leads(metrics)).await);
            tokio::time::sleep(ANSWER_GRACE).await;
        };
        tokio::select! {
            answer = answer => Ok(answer),
            () = deposed => Err("this access node stopped leading before the log answered"),
            () = tokio::time::sleep(ANSWER_TIMEOUT) => Err("the log did not answer in time"),
        }
    }

    /// Returns the index that a linearizable read starting now must have applied. Only the leader knows it.
    pub(crate) async fn read_index(&self) -> Result<u64, NotRead> {
        match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((id, _)) => Ok(id.log_id().index),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                Err(NotRead::NotLeader)
            }
            Err(error) => Err(NotRead::NoQuorum(error.to_string())),
        }
    }

    /// Returns this node's vote; `None` if Raft has stopped. The metrics might lack a vote that another node already counts.
    pub(crate) async fn current_vote(&self) -> Option<RaftVote> {
        let id = self.raft.with_raft_state(|state| *state.vote_ref().leader_id()).await.ok()?;
        Some(RaftVote { term: id.term, node: id.node_id })
    }

    /// Like [`Group::read_index`] without a message, if the vote of the asking follower proves that this node leads.
    pub(crate) async fn read_index_with(&self, follower: AccessId, vote: RaftVote) -> Option<u64> {
        let read = PairRead { leader: self.id.0, follower: follower.0, vote };
        let confirmed = self.raft.with_raft_state(move |state| {
            let voters = state.membership_state.effective();
            let committed = *state.local_committed().filter(|id| *voters.log_id() <= Some(**id))?;
            read.confirms(state.vote_ref(), committed, voters.membership().get_joint_config())
                .then_some(committed.index)
        });
        confirmed.await.ok()?
    }

    /// Returns the applied index if a majority confirms that no later entry is committed. `turn` chooses the voters to ask.
    pub(crate) async fn quorum_read(&self, turn: usize) -> Option<u64> {
        let read = QuorumRead::new(&self.raft.metrics().borrow_watched(), &self.log_end, turn)?;
        read.confirm(&self.peers).await
    }

    /// Like [`Group::quorum_read`], but only if this node is the only voter.
    pub(crate) fn read_alone(&self) -> Option<u64> {
        QuorumRead::confirm_alone(&self.raft.metrics().borrow_watched(), &self.log_end)
    }

    /// Returns an upper bound on the indexes of the entries that this node has acknowledged, except for those of a snapshot.
    pub(super) fn log_end(&self) -> u64 {
        self.log_end.get()
    }

    /// Returns the voters; during a change, the new ones.
    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        configs.last().cloned().unwrap_or_default()
    }

    /// Returns the new voters if a change of the voters is incomplete.
    pub(crate) fn joint(&self) -> Option<BTreeSet<u64>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        match metrics.membership_config.membership().get_joint_config().as_slice() {
            [_, .., last] => Some(last.clone()),
            _ => None,
        }
    }

    /// Adds a node as a learner.
    pub(crate) async fn add_learner(&self, id: AccessId, rpc: &str) -> Result<(), String> {
        self.change_members(|| self.raft.add_learner(id.0, BasicNode::new(rpc), false)).await
    }

    pub(crate) fn has_learner(&self, id: AccessId) -> bool {
        self.view().learners.iter().any(|learner| learner.0 == id)
    }

    pub(crate) async fn remove_learner(&self, id: AccessId) -> Result<(), String> {
        let removal = || ChangeMembers::RemoveNodes([id.0].into());
        self.change_members(|| self.raft.change_membership(removal(), false)).await
    }

    /// Returns the number of entries that a node lacks, as the leader knows it.
    pub(crate) fn lag(&self, id: AccessId) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&id.0)?.as_ref()?.index;
        Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched))
    }

    /// Changes the voters; through a joint configuration unless all old and new majorities overlap.
    pub(crate) async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), String> {
        self.change_members(|| self.raft.change_membership(voters.clone(), false)).await
    }

    /// Proposes a change of the members, and again while this leader lacks a commit of its own or a recent answer of a majority.
    async fn change_members<F>(&self, propose: impl Fn() -> F) -> Result<(), String>
    where
        F: Future<
            Output = Result<
                ClientWriteResponse<TypeConfig>,
                RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
            >,
        >,
    {
        let is_early = |error: &ClientWriteError<TypeConfig>| match error {
            ClientWriteError::ForwardToLeader(forward) => {
                forward.reason == ForwardReason::LeaseExpired
            }
            ClientWriteError::ChangeMembershipError(error) => {
                matches!(error, ChangeMembershipError::UncommittedLeaderLog(_))
            }
            _ => false,
        };
        let changing = async {
            loop {
                match propose().await {
                    Err(RaftError::APIError(error)) if is_early(&error) => {}
                    result => return result.map(drop).map_err(|error| error.to_string()),
                }
                tokio::time::sleep(CHANGE_PAUSE).await;
            }
        };
        self.answered(changing).await?
    }

    /// Waits until Raft has stopped for good, and returns the reason.
    pub(crate) async fn failed(&self) -> String {
        // Unlike the metrics, the vote does not change with every message. Its sender ends with Raft.
        let mut vote = self.raft.watch_vote_progress();
        while vote.changed().await.is_ok() {}
        match &self.raft.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "Raft has stopped".to_owned(),
        }
    }

    /// Notes that a follower waits for commits, which it then learns without a delay.
    pub(crate) fn note_waiting(&self, follower: AccessId) {
        self.peers.waiting.note(follower);
    }

    /// Returns the duration of the current write to the catalog's file, if there is one.
    pub(crate) fn disk_waiting(&self) -> Option<Duration> {
        self.disk.waiting()
    }

    /// Returns true if the catalog's file is still open after Raft was shut down.
    pub(crate) fn catalog_open(&self) -> bool {
        (self.open)()
    }

    /// Stops Raft on this node.
    pub(crate) async fn shutdown(&self) {
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
    }
}

fn raft_config(cluster: ClusterId, tuning: &Tuning) -> Result<Config, Box<openraft::ConfigError>> {
    let config = Config {
        cluster_name: cluster.to_string(),
        heartbeat_interval: tuning.heartbeat_ms,
        election_timeout_min: tuning.heartbeat_ms * 3,
        election_timeout_max: tuning.heartbeat_ms * 9 / 2,
        max_payload_entries: 64,
        // See `snapshot_policy.rs`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: 60_000,
        ..Config::default()
    };
    config.validate().map_err(Box::new)
}
