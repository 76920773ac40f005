//! Entry of a new access node into its cluster.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context;
use hypertide_client::entry::Entry;
use hypertide_proto::{
    client::{AccessNodes, Channels},
    error::{Code, RpcError},
    ids::AccessId,
    wire::meta::{
        ChangeMemberRequest, IdentityRequest, Member, StatusRequest, meta_client::MetaClient,
    },
};
use tonic::{Request, transport::Channel};

/// Time limit for the first node to answer itself.
const FORM_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for one attempt to join, and for all of them.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(60);
const JOIN_LIMIT: Duration = Duration::from_secs(600);
/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A running access node that enters a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Newcomer {
    /// Its id.
    pub(crate) id: AccessId,
    /// Address of its internal port, as other nodes reach it.
    pub(crate) rpc: String,
    /// The same port, as the node reaches itself.
    pub(crate) own_rpc: String,
    /// Its channels to other nodes.
    pub(crate) channels: Channels,
    /// True to join without a vote.
    pub(crate) learner: bool,
}

impl Newcomer {
    /// Enters the cluster.
    pub(crate) async fn enter(&self, dir: &Path, entry: &Entry) -> anyhow::Result<()> {
        match entry {
            Entry::Form => {
                let (own, deadline) = ([self.own_rpc.clone()], Instant::now() + FORM_LIMIT);
                let formed = hypertide_meta::init_cluster(&self.channels, &own, deadline).await;
                let cluster = formed.context("form the cluster")?;
                tracing::info!(%cluster, "formed a new cluster");
            }
            Entry::Join(access) => {
                join(access, self).await.context("join the cluster")?;
                tracing::info!("joined the cluster as an access node");
            }
        }
        Entry::finish(dir)
    }
}

/// Asks the cluster to add this node, until it has done so.
async fn join(access: &[String], node: &Newcomer) -> anyhow::Result<()> {
    let cluster = AccessNodes::new(node.channels.clone(), access.to_vec());
    let member = Member { access: node.id.0, rpc: node.rpc.clone() };
    let deadline = Instant::now() + JOIN_LIMIT;
    loop {
        let attempt = deadline.min(Instant::now() + ATTEMPT_LIMIT);
        let member = member.clone();
        let learner = node.learner;
        let asked =
            cluster.ask(attempt, async move |client| add(client, member.clone(), learner).await);
        let error = match asked.await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        // The change may still be in progress; asking again changes nothing then.
        if error.code != Code::DeadlineExceeded || Instant::now() + RETRY_PAUSE >= deadline {
            return Err(error.into());
        }
        tracing::info!("the cluster has not added this node yet: {error}");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn add(
    mut client: MetaClient<Channel>,
    member: Member,
    learner: bool,
) -> Result<(), tonic::Status> {
    let cluster = client.identity(IdentityRequest::default()).await?.into_inner().cluster;
    if cluster.is_empty() {
        let message = "this access node belongs to no cluster yet";
        return Err(RpcError::new(Code::Unavailable, message).into());
    }
    if learner {
        crate::node::check_learners(client.status(StatusRequest::default()).await?.get_ref())?;
    }
    let deadline_ms = u32::try_from(ATTEMPT_LIMIT.as_millis()).unwrap_or(u32::MAX);
    let member = Some(member);
    let request = ChangeMemberRequest { cluster, member, deadline_ms, forwarded: false, learner };
    let mut request = Request::new(request);
    request.set_timeout(ATTEMPT_LIMIT);
    client.change_member(request).await.map(drop)
}
