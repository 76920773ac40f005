//! Formation of a cluster from empty access nodes.
//!
//! Every member receives the same message, stores the cluster id in its directory, and starts Raft with the same
//! initial membership. So any majority can proceed while the others are slow. Repeating the message changes nothing.
//!
//! An empty node that a member's catalog already knows has lost its disk. It must not return as a voter, because it has
//! forgotten votes and entries that it had acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    client::Channels,
    error::{Code, Retry, RpcError},
    ids::{AccessId, ClusterId},
    version::ClusterVersion,
    wire::{
        self,
        meta::{IdentityReply, IdentityRequest, InitReply, InitRequest, Member},
    },
};
use tonic::Request;

use crate::{Error, node::MetaNode, raft::Formed};

/// Time limit for one answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Maximum difference between the clocks of the members. Log time follows the latest of them, and stands still until the
/// others have caught up.
const CLOCK_GAP_MAX_MS: u64 = 60_000;

/// Forms a cluster from the access nodes at these addresses, or completes an interrupted formation. Returns the cluster
/// id.
///
/// Nodes that already belong to this cluster stay unchanged.
pub async fn init_cluster(
    channels: &Channels,
    addresses: &[String],
    deadline: Instant,
) -> Result<ClusterId, Error> {
    let mut members = BTreeMap::new();
    let mut clusters = BTreeSet::new();
    let mut order = Vec::new();
    let mut clocks = BTreeMap::new();
    let started = Instant::now();
    for address in addresses {
        let identity = identity_of(channels, address, deadline).await?;
        let id = AccessId(identity.access);
        let program = ClusterVersion(identity.program_version);
        ClusterVersion::UNVERSIONED.admit_node(format_args!("access node {id}"), program)?;
        let elapsed = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        clocks.insert(id, identity.clock_ms.saturating_sub(elapsed));
        if members.insert(id, identity.rpc).is_some() {
            return Err(Error::Identity(format!(
                "two of the addresses belong to access node {id}"
            )));
        }
        if !identity.cluster.is_empty() {
            clusters.insert(wire::cluster(&identity.cluster)?);
        }
        order.push((identity.cluster.is_empty(), address));
    }
    if members.is_empty() {
        return Err(Error::Identity("no address of an access node was given".to_owned()));
    }
    let cluster = match clusters.len() {
        0 => {
            check_clocks(&clocks)?;
            ClusterId(rand::random())
        }
        1 => clusters.into_iter().next().unwrap_or(ClusterId([0; 16])),
        _ => {
            return Err(Error::Identity(format!(
                "the access nodes belong to different clusters: {}",
                list(&clusters)
            )));
        }
    };
    // Ask existing members first: they check the list of members.
    order.sort();
    let mut formed = false;
    for (_, address) in order {
        formed |= send_init(channels, address, &init_request(cluster, &members), deadline).await?;
    }
    tracing::info!(%cluster, formed, "all access nodes belong to the cluster");
    Ok(cluster)
}

/// Refuses members whose clocks differ too much. `clocks` are their readings at one moment.
pub(crate) fn check_clocks(clocks: &BTreeMap<AccessId, u64>) -> Result<(), Error> {
    let earliest = clocks.iter().min_by_key(|(_, at_ms)| **at_ms);
    let latest = clocks.iter().max_by_key(|(_, at_ms)| **at_ms);
    if let (Some((behind, first)), Some((ahead, last))) = (earliest, latest)
        && last - first > CLOCK_GAP_MAX_MS
    {
        let seconds = (last - first) / 1000;
        return Err(Error::Identity(format!(
            "the clock of access node {ahead} is {seconds} s ahead of that of {behind}; set the clocks first"
        )));
    }
    Ok(())
}

/// Returns the cluster to which all of these access nodes belong; `None` if one belongs to no cluster, or to another
/// one.
pub async fn cluster_of(
    channels: &Channels,
    addresses: &[String],
    deadline: Instant,
) -> Result<Option<ClusterId>, Error> {
    let mut found = BTreeSet::new();
    for address in addresses {
        let identity = identity_of(channels, address, deadline).await?;
        if identity.cluster.is_empty() {
            return Ok(None);
        }
        found.insert(wire::cluster(&identity.cluster)?);
    }
    Ok(if found.len() == 1 { found.pop_first() } else { None })
}

fn list<T: std::fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(", ")
}

fn init_request(cluster: ClusterId, members: &BTreeMap<AccessId, String>) -> InitRequest {
    let member = |(id, rpc): (&AccessId, &String)| Member { access: id.0, rpc: rpc.clone() };
    InitRequest {
        cluster: Bytes::copy_from_slice(&cluster.0),
        members: members.iter().map(member).collect(),
    }
}

/// Asks a node for its identity until it answers or the deadline passes. The node may still be starting.
async fn identity_of(
    channels: &Channels,
    address: &str,
    deadline: Instant,
) -> Result<IdentityReply, Error> {
    retry(address, deadline, async |within| ask_identity(channels, address, 0, within).await).await
}

/// Asks a node for its identity, once.
pub(crate) async fn ask_identity(
    channels: &Channels,
    address: &str,
    asker: u64,
    within: Duration,
) -> Result<IdentityReply, RpcError> {
    let mut client = channels.meta(address)?;
    let asked = tokio::time::timeout(within, client.identity(IdentityRequest { asker })).await;
    let late = |_| RpcError::new(Code::Unavailable, "no answer within the time limit");
    Ok(asked.map_err(late)??.into_inner())
}

async fn send_init(
    channels: &Channels,
    address: &str,
    request: &InitRequest,
    deadline: Instant,
) -> Result<bool, Error> {
    let reply: InitReply = retry(address, deadline, async |within| {
        let mut client = channels.meta(address)?;
        let mut message = Request::new(request.clone());
        message.set_timeout(within);
        Ok(client.init(message).await?.into_inner())
    })
    .await?;
    Ok(reply.formed)
}

/// Repeats an idempotent call until it succeeds or the deadline passes.
async fn retry<T>(
    address: &str,
    deadline: Instant,
    ask: impl AsyncFn(Duration) -> Result<T, RpcError>,
) -> Result<T, Error> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let error = match ask(left.min(ASK_TIMEOUT)).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let hopeless = error.retry() == Retry::Never && error.code != Code::DeadlineExceeded;
        if hopeless {
            return Err(error.into());
        }
        if Instant::now() + RETRY_PAUSE >= deadline {
            return Err(Error::Unavailable(format!("access node at {address}: {error}")));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Handles an init request. Returns true if it made the node a member of the cluster.
pub(crate) async fn accept(node: &Arc<MetaNode>, request: InitRequest) -> Result<bool, RpcError> {
    let cluster = wire::cluster(&request.cluster)?;
    let members: BTreeMap<AccessId, String> =
        request.members.into_iter().map(|member| (AccessId(member.access), member.rpc)).collect();
    let refuse = |code, message: String| Err(RpcError::new(code, message));
    let own = node.id();
    if !members.contains_key(&own) {
        let message =
            format!("access node {own} is not among the members {}", list(members.keys()));
        return refuse(Code::Invalid, message);
    }
    let _forming = node.lock_forming().await;
    if let Some(formed) = node.formed() {
        if formed.cluster != cluster {
            let message = format!("access node {own} belongs to cluster {}", formed.cluster);
            return refuse(Code::WrongNode, message);
        }
        let known: BTreeSet<AccessId> = formed.members.iter().map(|member| member.0).collect();
        if !known.iter().eq(members.keys()) {
            let message = format!("cluster {cluster} consists of {}", list(known));
            return refuse(Code::Invalid, message);
        }
        if node.member().is_err() {
            // An earlier request stored the cluster, but Raft failed to start.
            node.form(formed).await?;
        }
        return Ok(false);
    }
    if let Some(witness) = remembered_by(node, cluster, &members).await {
        let message = format!(
            "access node {own} was a member of cluster {cluster}, as {witness} remembers, and lost its directory; \
             it must not vote again under the same id"
        );
        return refuse(Code::WrongNode, message);
    }
    let members = members.into_iter().collect();
    let formed = Formed { cluster, members, joins: false };
    match node.form(formed).await {
        Ok(()) => Ok(true),
        Err(error) => refuse(Code::Internal, error.to_string()),
    }
}

/// Returns a member of the cluster whose catalog already knows this node.
async fn remembered_by(
    node: &MetaNode,
    cluster: ClusterId,
    members: &BTreeMap<AccessId, String>,
) -> Option<AccessId> {
    let own = node.id();
    let others = members.iter().filter(|(id, _)| **id != own);
    let asked = others.map(async |(id, rpc)| {
        let answer = ask_identity(&node.config().channels, rpc, own.0, ASK_TIMEOUT).await.ok()?;
        (answer.knows_asker && answer.cluster[..] == cluster.0).then_some(*id)
    });
    futures::future::join_all(asked).await.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_whose_clocks_differ_by_more_than_a_minute_form_no_cluster() {
        let clocks = |third: u64| {
            let ids = (1..).map(AccessId);
            check_clocks(&ids.zip([1_000_000, 1_060_000, third]).collect())
        };
        clocks(1_000_000).expect("a minute is tolerated");
        let eight_hours = clocks(1_000_000 + 8 * 3_600_000).expect_err("refused").to_string();
        assert!(eight_hours.contains("a3 is 28800 s ahead of that of a1"), "{eight_hours}");
        let behind = clocks(999_000).expect_err("refused").to_string();
        assert!(behind.contains("a2 is 61 s ahead of that of a3"), "{behind}");
    }
}
