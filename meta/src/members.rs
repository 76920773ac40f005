//! Addition and removal of access nodes, one at a time.
//!
//! A new node starts empty, learns from the leader which cluster it belongs to, and follows the log as a learner. It
//! becomes a voter only after it has kept up with the log for some time, since a slow voter would delay every commit
//! that needs it; or it stays a learner, which serves clients like any other.
//!
//! A removed node loses its vote, and the catalog retires its id: its transactions are fenced, and the
//! id is never assigned again. To replace a node that lost its disk, add one with a new id.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::AccessId,
    version::ClusterVersion,
    wire::{
        self,
        meta::{ChangeMemberReply, ChangeMemberRequest, IdentityReply, JoinRequest, Member},
        required,
    },
};
use tonic::Request;

use crate::{
    Error,
    catalog::{Command, JUMP_MAX_MS},
    init::{ask_identity, check_clocks},
    leader::Leader,
    memory::now_ms,
    node::{CatalogWriter, Image, MetaNode},
    raft::{Formed, Group},
    status::PROBE_TIMEOUT,
};

/// Maximum number of entries that a learner may lack to become a voter, and the time for which it must stay below it.
const LAG_MAX: u64 = 100;
const LAG_STEADY: Duration = Duration::from_secs(3);
const LAG_PAUSE: Duration = Duration::from_millis(100);
/// Age at which the leader completes an unfinished change of voters.
const JOINT_MAX: Duration = Duration::from_secs(10);
const KEEP_PAUSE: Duration = Duration::from_secs(1);
/// Number of rounds between two checks of the clock.
const ROUNDS_PER_CLOCK: u32 = 10;
/// Number of rounds between two checks whether this node still belongs to the cluster.
const ROUNDS_PER_DOUBT: u32 = 5;
/// Time limit for one answer of the node that is added.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a change whose sender gives no deadline.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Result of a change of the access nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberChange {
    /// The voters after the change.
    pub voters: Vec<AccessId>,
    /// A notice for the operator.
    pub notice: Option<String>,
}

impl MetaNode {
    /// Adds an empty, running access node to the cluster. Returns once it is a voter.
    pub async fn add_access(
        &self,
        id: AccessId,
        rpc: &str,
        deadline: Instant,
    ) -> Result<MemberChange, Error> {
        self.ask_to_change(Member { access: id.0, rpc: rpc.to_owned() }, deadline).await
    }

    /// Removes an access node, running or not, from the cluster for good.
    pub async fn remove_access(
        &self,
        id: AccessId,
        deadline: Instant,
    ) -> Result<MemberChange, Error> {
        self.ask_to_change(Member { access: id.0, rpc: String::new() }, deadline).await
    }

    async fn ask_to_change(
        &self,
        member: Member,
        deadline: Instant,
    ) -> Result<MemberChange, Error> {
        let left = deadline.saturating_duration_since(Instant::now());
        let request = ChangeMemberRequest {
            cluster: self.member()?.leader.cluster_bytes(),
            member: Some(member),
            deadline_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
            forwarded: false,
            learner: false,
        };
        let ChangeMemberReply { voters, notice } = change(self, request).await?;
        let voters = voters.into_iter().map(AccessId).collect();
        Ok(MemberChange { voters, notice: (!notice.is_empty()).then_some(notice) })
    }
}

/// Handles a request to change the access nodes. A node that does not lead forwards it to the leader.
pub(crate) async fn change(
    node: &MetaNode,
    request: ChangeMemberRequest,
) -> Result<ChangeMemberReply, RpcError> {
    let leader = &node.member()?.leader;
    let within = match request.deadline_ms {
        0 => CHANGE_TIMEOUT,
        ms => Duration::from_millis(ms.into()).min(CHANGE_TIMEOUT),
    };
    if !leader.here() {
        if request.forwarded {
            return Err(RpcError::new(Code::NotLeader, "this access node is not the leader"));
        }
        let mut message = Request::new(ChangeMemberRequest { forwarded: true, ..request });
        message.set_timeout(within);
        let mut client = leader.leader_client()?;
        let asked = tokio::time::timeout(within, client.change_member(message));
        let late = |_| RpcError::new(Code::DeadlineExceeded, "the leader did not answer in time");
        return Ok(asked.await.map_err(late)??.into_inner());
    }
    let Member { access, rpc } = required(request.member, "member")?;
    let (id, deadline) = (AccessId(access), Instant::now() + within);
    let Ok(_one) = node.changing().try_lock() else {
        return Err(RpcError::new(
            Code::Unavailable,
            "another access node is being added or removed",
        ));
    };
    let group = leader.group();
    let work = async {
        match rpc.is_empty() {
            true => remove(node, group, id, deadline).await,
            false => add(node, group, (id, &rpc), request.learner, deadline).await,
        }
    };
    let late = |_| {
        RpcError::new(
            Code::DeadlineExceeded,
            "the change of the access nodes was not completed in time",
        )
    };
    tokio::time::timeout(within, work).await.map_err(late)??;
    let voters = group.voters();
    let notice = match voters.len() {
        even if even.is_multiple_of(2) => format!(
            "{even} access nodes survive no more failures than {}: use an odd number",
            even - 1
        ),
        _ => String::new(),
    };
    Ok(ChangeMemberReply { voters: voters.into_iter().collect(), notice })
}

async fn add(
    node: &MetaNode,
    group: &Group,
    (id, rpc): (AccessId, &str),
    stays_learner: bool,
    deadline: Instant,
) -> Result<(), RpcError> {
    let mut voters = group.voters();
    if stays_learner && voters.contains(&id.0) {
        return Err(RpcError::new(
            Code::Invalid,
            format_args!("access node {id} is a voter, and cannot become a learner"),
        ));
    }
    if stays_learner && node.image().catalog.cluster_version() < ClusterVersion::MANY_NODES {
        let message = format_args!("learners need cluster version {}", ClusterVersion::MANY_NODES);
        return Err(RpcError::new(Code::Invalid, message));
    }
    if voters.contains(&id.0) || group.has_learner(id) {
        let identity = ask_identity(&node.config().channels, rpc, 0, ASK_TIMEOUT).await?;
        // A voter without its log could vote twice in one term, and the leader relies on the log of a learner, too.
        if identity.cluster.is_empty() {
            return Err(RpcError::new(
                Code::Invalid,
                format_args!(
                    "access node {id} belongs to the cluster, but the node at {rpc} has an empty directory; \
                     start it with a number that was never used, and remove {id}"
                ),
            ));
        }
    }
    if voters.contains(&id.0) {
        return Ok(());
    }
    if node.image().catalog.access_node(id).is_some_and(|known| known.retired) {
        let message = format_args!(
            "access node {id} was removed from the cluster; use another id for the new node"
        );
        return Err(RpcError::new(Code::Invalid, message));
    }
    take_in(node, group, (id, rpc)).await?;
    group.add_learner(id, rpc).await.map_err(unavailable)?;
    tracing::info!("access node {id} at {rpc} is catching up as a learner");
    let mut since: Option<Instant> = None;
    while since.is_none_or(|since| since.elapsed() < LAG_STEADY) {
        if Instant::now() + LAG_PAUSE >= deadline {
            let message = format_args!("access node {id} did not catch up in time");
            return Err(RpcError::new(Code::DeadlineExceeded, message));
        }
        tokio::time::sleep(LAG_PAUSE).await;
        let near = group.lag(id).is_some_and(|lag| lag < LAG_MAX);
        since = if near { since.or_else(|| Some(Instant::now())) } else { None };
    }
    if stays_learner {
        return Ok(());
    }
    voters.insert(id.0);
    group.set_voters(voters).await.map_err(unavailable)?;
    tracing::info!("access node {id} is now a voter");
    Ok(())
}

/// Sends an empty node the id and the members of its new cluster.
async fn take_in(
    node: &MetaNode,
    group: &Group,
    (id, rpc): (AccessId, &str),
) -> Result<(), RpcError> {
    let channels = &node.config().channels;
    let identity = ask_identity(channels, rpc, 0, ASK_TIMEOUT).await?;
    if identity.access != id.0 {
        let own = AccessId(identity.access);
        let message = format_args!("the access node at {rpc} is {own}, not {id}");
        return Err(RpcError::new(Code::WrongNode, message));
    }
    group.admit_peer(id, ClusterVersion(identity.program_version))?;
    check_clocks(&BTreeMap::from([(node.id(), now_ms()), (id, identity.clock_ms)]))?;
    let request = JoinRequest {
        cluster: Bytes::copy_from_slice(&group.cluster().0),
        members: members_of(&node.image()),
    };
    let mut client = channels.meta(rpc)?;
    let asked = tokio::time::timeout(ASK_TIMEOUT, client.join(request)).await;
    let late = |_| RpcError::new(Code::Unavailable, "the new access node did not answer in time");
    asked.map_err(late)??;
    Ok(())
}

/// Asks the other voters for their identities. A voter that does not answer in time has `None`.
pub(crate) async fn ask_other_voters(
    node: &MetaNode,
    leader: &Leader,
) -> Vec<(AccessId, Option<IdentityReply>)> {
    ask_others(node, leader, leader.view().voters).await
}

/// Like [`ask_other_voters`], for any access nodes.
pub(crate) async fn ask_others(
    node: &MetaNode,
    leader: &Leader,
    members: Vec<(AccessId, String)>,
) -> Vec<(AccessId, Option<IdentityReply>)> {
    let others = members.into_iter().filter(|(id, _)| *id != node.id());
    let asked = others.map(|voter| async move {
        let address = leader.address(&voter);
        let answer = ask_identity(&node.config().channels, &address, 0, PROBE_TIMEOUT).await.ok();
        // A voter of a new cluster may not know that cluster yet.
        let is_voter = |answer: &IdentityReply| {
            AccessId(answer.access) == voter.0
                && (answer.cluster.is_empty() || answer.cluster == leader.cluster_bytes())
        };
        (voter.0, answer.filter(is_voter))
    });
    futures::future::join_all(asked).await
}

/// Returns the access nodes of the cluster with their addresses.
pub(crate) fn members_of(image: &Image) -> Vec<Member> {
    let nodes = image.catalog.access_nodes();
    nodes.map(|node| Member { access: node.id.0, rpc: node.rpc.clone() }).collect()
}

async fn remove(
    node: &MetaNode,
    group: &Group,
    id: AccessId,
    deadline: Instant,
) -> Result<(), RpcError> {
    let mut voters = group.voters();
    if voters.remove(&id.0) && voters.is_empty() {
        let message = format_args!("cannot remove access node {id}: it is the last one");
        return Err(RpcError::new(Code::Invalid, message));
    }
    // A leader that removes itself from the voters cannot propose anything afterwards.
    let own = id == node.id();
    if own {
        retire(node, id, deadline).await?;
    }
    if voters != group.voters() {
        group.set_voters(voters).await.map_err(unavailable)?;
    }
    if group.has_learner(id) {
        group.remove_learner(id).await.map_err(unavailable)?;
    }
    if !own {
        retire(node, id, deadline).await?;
    }
    tracing::info!("access node {id} was removed from the cluster");
    Ok(())
}

async fn retire(node: &MetaNode, id: AccessId, deadline: Instant) -> Result<(), RpcError> {
    let (_, answer) = node.propose(Command::RemoveAccess { id }, deadline).await?;
    answer.map(drop).map_err(|reject| RpcError::new(Code::Invalid, reject))
}

fn unavailable(error: String) -> RpcError {
    RpcError::new(Code::Unavailable, error)
}

/// Handles a join request on the node that is added. Returns true if it made the node a member of the cluster.
pub(crate) async fn accept(node: &Arc<MetaNode>, request: JoinRequest) -> Result<bool, RpcError> {
    let cluster = wire::cluster(&request.cluster)?;
    let _forming = node.lock_forming().await;
    if let Some(formed) = node.formed() {
        if formed.cluster != cluster {
            let (own, theirs) = (node.id(), formed.cluster);
            let message = format_args!("access node {own} belongs to cluster {theirs}");
            return Err(RpcError::new(Code::WrongNode, message));
        }
        return Ok(false);
    }
    let members = request.members.into_iter().map(|at| (AccessId(at.access), at.rpc)).collect();
    node.form(Formed { cluster, members, joins: true }).await?;
    Ok(true)
}

/// Background task: completes interrupted changes of voters, reports this node's clock if log time is far behind it,
/// and stops the node if it was removed from the cluster.
pub(crate) async fn keep(node: Weak<MetaNode>) {
    let (mut joint, mut round): (Option<Instant>, u32) = (None, 0);
    let mut applied = 0;
    loop {
        tokio::time::sleep(KEEP_PAUSE).await;
        let Some(node) = node.upgrade() else { return };
        let Ok(member) = node.member() else { continue };
        round = round.wrapping_add(1);
        let group = member.leader.group();
        let target = group.joint().filter(|_| member.leader.here());
        joint = target.as_ref().and(joint.or_else(|| Some(Instant::now())));
        if let Some(voters) = target
            && joint.is_some_and(|since| since.elapsed() >= JOINT_MAX)
        {
            finish_change(group, voters).await;
            joint = None;
        }
        if member.leader.here() {
            record_learners(&node, group).await;
        }
        if round.is_multiple_of(ROUNDS_PER_CLOCK) {
            tell_clock(&node).await;
        }
        if round.is_multiple_of(ROUNDS_PER_DOUBT)
            && let Some(reason) = reason_to_stop(&node, group, &mut applied).await
        {
            node.fail_as_refused(reason);
            return;
        }
    }
}

/// Returns a reason if another access node says that this node was removed, or if most of them refuse its certificate,
/// which they do after a removal, too. A single one that refuses it may have a wrong clock.
///
/// A removed node no longer receives the log, so it cannot learn this from its own catalog. It asks only while it is no
/// member or has no leader, or if its log still ends at `applied`, as at the last call: it may believe in its last leader.
async fn reason_to_stop(node: &MetaNode, group: &Group, applied: &mut u64) -> Option<String> {
    let own = node.id();
    let before = std::mem::replace(applied, node.image().applied);
    let doubts = (before == *applied && !group.leads())
        || !(group.voters().contains(&own.0) || group.has_learner(own))
        || node.member().is_ok_and(|member| member.leader.view().leader.is_none());
    if !doubts {
        return None;
    }
    let image = node.image();
    let others = image.catalog.access_nodes().filter(|other| other.id != own);
    let asked = others.map(async |other| {
        ask_identity(&node.config().channels, &other.rpc, own.0, ASK_TIMEOUT).await
    });
    let cluster = group.cluster();
    let answers = futures::future::join_all(asked).await;
    let removes = |answer: &IdentityReply| answer.asker_removed && answer.cluster[..] == cluster.0;
    if answers.iter().flatten().any(removes) {
        return Some(format!("access node {own} was removed from the cluster"));
    }
    let errors = answers.iter().filter_map(|answer| answer.as_ref().err());
    let denials: Vec<&RpcError> = errors.filter(|error| error.code == Code::Denied).collect();
    let denial = denials.first().filter(|_| denials.len() * 2 > answers.len())?;
    Some(format!("the other access nodes refuse access node {own}: {denial}"))
}

async fn finish_change(group: &Group, voters: BTreeSet<u64>) {
    tracing::info!("completing an interrupted change of the voters to {voters:?}");
    if let Err(error) = group.set_voters(voters).await {
        tracing::info!("could not complete the change of the voters: {error}");
    }
}

/// Lets the catalog follow the votes of Raft.
async fn record_learners(node: &MetaNode, group: &Group) {
    let image = node.image();
    let outdated =
        image.catalog.access_nodes().find(|own| own.learner != group.has_learner(own.id));
    if let Some(own) =
        outdated.filter(|_| image.catalog.cluster_version() >= ClusterVersion::MANY_NODES)
    {
        // Repeated in a later round if still needed.
        drop(
            node.propose(
                Command::SetLearner { id: own.id, learner: !own.learner },
                Instant::now() + KEEP_PAUSE,
            )
            .await,
        );
    }
}

async fn tell_clock(node: &MetaNode) {
    let (access, at_ms) = (node.id(), now_ms());
    let image = node.image();
    let known = image.catalog.access_node(access).is_some_and(|known| !known.retired);
    if known && at_ms.saturating_sub(image.catalog.time_ms()) > JUMP_MAX_MS {
        let command = Command::AdvanceTime { access, at_ms };
        // Repeated in a later round if still needed.
        drop(node.propose(command, Instant::now() + KEEP_PAUSE).await);
    }
}
