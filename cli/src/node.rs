//! `hypertide node`: lists, drains, adds, removes and replaces the nodes of a cluster.
//!
//! Data nodes join by themselves when they are started with `hypertide data --access ...`. The subcommands here drain
//! and remove them, and add, remove and replace access nodes.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Subcommand;
use hypertide_client::{
    config::usage,
    format::{Format, count},
    locate::Target,
    remote::Remote,
};
use hypertide_proto::wire::meta::{
    ChangeMemberReply, ChangeMemberRequest, IdentityReply, IdentityRequest, Member, NodeStatus,
    StatusReply,
};
use hypertide_proto::{
    error::{Code, RpcError},
    version::ClusterVersion,
};
use hypertide_sql::functions::quote_literal;

use crate::{cluster, status};

/// Time between two checks of a node that is being drained.
const LOOK_DELAY: Duration = Duration::from_millis(250);
/// Time limit for adding or removing an access node.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for an access node to report its identity.
const ASK_LIMIT: Duration = Duration::from_secs(5);

/// Subcommands of `hypertide node`.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the nodes with role, state, process, chunks, bytes and membership.
    Ls {
        #[command(flatten)]
        target: Target,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Move all chunks of a data node to other nodes, and wait until it holds none. The node stays in the cluster, but
    /// gets no new chunks.
    Drain {
        /// Name of the data node.
        #[arg(value_name = "NAME")]
        name: String,
        /// Stop draining the node: it gets new chunks again.
        #[arg(long, conflicts_with = "no_wait")]
        undo: bool,
        /// Return at once; the cluster moves the chunks in the background.
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        wait: Wait,
        #[command(flatten)]
        remote: Remote,
    },
    /// Remove a node permanently. A data node is drained first.
    ///
    /// A dead data node can be removed, too, once its chunks are fully replicated on other nodes. The number of a
    /// removed access node is never reused.
    Remove {
        /// Name of the node.
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        wait: Wait,
        #[command(flatten)]
        remote: Remote,
    },
    /// Add a running access node that belongs to no cluster yet, and wait until it has caught up.
    Add {
        /// Add it without a vote. Such nodes serve clients like the others, and commits never wait for them.
        #[arg(long)]
        learner: bool,
        /// Internal gRPC address of the new access node.
        #[arg(value_name = "ADDR")]
        address: String,
        #[command(flatten)]
        target: Target,
    },
    /// Replace an access node, running or dead, with a running one that belongs to no cluster yet.
    Replace {
        /// Name of the access node to remove.
        #[arg(value_name = "NAME")]
        name: String,
        /// Internal gRPC address of the new access node.
        #[arg(value_name = "ADDR")]
        address: String,
        #[command(flatten)]
        target: Target,
    },
}

/// Time limit for moving chunks.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Wait {
    /// Seconds to wait until all chunks are moved.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    timeout: u64,
}

impl Wait {
    fn deadline(self) -> Instant {
        Instant::now() + Duration::from_secs(self.timeout)
    }
}

/// Runs the verb.
pub(crate) async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Ls { target, format } => status::nodes(&target.status().await?).print(format),
        Verb::Drain { name, undo: true, remote, .. } => {
            data_node(&remote.target.status().await?, &name)?;
            set_draining(&remote, &name, false).await?;
            say!("{name} accepts chunks again");
            Ok(())
        }
        Verb::Drain { name, no_wait, wait, remote, .. } => {
            data_node(&remote.target.status().await?, &name)?;
            set_draining(&remote, &name, true).await?;
            if no_wait {
                say!("{name} is being drained");
                return Ok(());
            }
            drained(&remote.target, &name, wait.deadline()).await?;
            say!("{name} is drained");
            Ok(())
        }
        Verb::Remove { name, wait, remote } => remove(&remote, &name, wait).await,
        Verb::Add { address, learner, target } => add(&target, &address, learner).await,
        Verb::Replace { name, address, target } => {
            let status = target.status().await?;
            let old = access_node(&status, &name)?.id;
            let new = identity_of(&target, &address).await?.access;
            if new == old {
                return Err(usage(format_args!(
                    "the access node at {address} is {name} itself: start the new one with a number that was never used"
                )));
            }
            add(&target, &address, access_node(&status, &name)?.membership == "learner").await?;
            change(&target, &status, Member { access: old, rpc: String::new() }, false).await?;
            say!("{name} was removed");
            retire(&target, &name).await
        }
    }
}

fn find<'a>(status: &'a StatusReply, name: &str) -> anyhow::Result<&'a NodeStatus> {
    let known: Vec<&str> = status.nodes.iter().map(|node| node.name.as_str()).collect();
    let unknown = || {
        usage(format_args!("node {name:?} does not exist: this cluster has {}", known.join(", ")))
    };
    status.nodes.iter().find(|node| node.name == name).ok_or_else(unknown)
}

fn data_node<'a>(status: &'a StatusReply, name: &str) -> anyhow::Result<&'a NodeStatus> {
    let node = find(status, name)?;
    if node.role != "data" {
        return Err(usage(format_args!("{name} is an access node and holds no chunks")));
    }
    Ok(node)
}

fn access_node<'a>(status: &'a StatusReply, name: &str) -> anyhow::Result<&'a NodeStatus> {
    let node = find(status, name)?;
    if node.role != "access" {
        return Err(usage(format_args!("{name} is a data node, not an access node")));
    }
    Ok(node)
}

async fn set_draining(remote: &Remote, name: &str, draining: bool) -> anyhow::Result<()> {
    let mut client = remote.connect().await?;
    client.run(&format!("SELECT drain_data_node({}, {draining})", quote_literal(name))).await?;
    Ok(())
}

/// Waits until a data node holds no chunk; prints the number of remaining chunks to standard error.
async fn drained(target: &Target, name: &str, deadline: Instant) -> anyhow::Result<()> {
    let mut left = None;
    loop {
        // Without a leader, the number of chunks is unknown.
        if let Ok(status) = target.status().await
            && !status.leader.is_empty()
        {
            let node = data_node(&status, name)?;
            if node.membership == "drained" {
                return Ok(());
            }
            if left.replace(node.chunks) != Some(node.chunks) {
                note!("{name}: {} left to move", count(node.chunks, "chunk"));
            }
        }
        if Instant::now() + LOOK_DELAY >= deadline {
            let count = count(left.unwrap_or_default(), "chunk");
            bail!(
                "{name} still has {count}: the cluster keeps moving them, see hypertide.joins; \
                 repeat the command to wait longer"
            );
        }
        tokio::time::sleep(LOOK_DELAY).await;
    }
}

async fn remove(remote: &Remote, name: &str, wait: Wait) -> anyhow::Result<()> {
    let status = remote.target.status().await?;
    let node = find(&status, name)?;
    if node.role == "access" {
        let member = Member { access: node.id, rpc: String::new() };
        change(&remote.target, &status, member, false).await?;
    } else {
        set_draining(remote, name, true).await?;
        drained(&remote.target, name, wait.deadline()).await?;
        let mut client = remote.connect().await?;
        let removed =
            client.run(&format!("SELECT delete_data_node({})", quote_literal(name))).await;
        removed.with_context(|| format!("remove data node {name}"))?;
    }
    say!("{name} was removed");
    retire(&remote.target, name).await
}

/// In a local cluster, also stops the node's process.
async fn retire(target: &Target, name: &str) -> anyhow::Result<()> {
    match &target.dir {
        Some(dir) => cluster::retire(dir, name).await,
        None => Ok(()),
    }
}

/// Adds the access node at an address.
pub(crate) async fn add(target: &Target, address: &str, learner: bool) -> anyhow::Result<()> {
    let status = target.status().await?;
    if learner {
        check_learners(&status)?;
    }
    let identity = identity_of(target, address).await?;
    if !identity.cluster.is_empty() && identity.cluster != status.cluster {
        bail!("the access node at {address} belongs to another cluster");
    }
    let member = Member { access: identity.access, rpc: identity.rpc };
    change(target, &status, member, learner).await?;
    say!("a{} was added as an access node", identity.access);
    Ok(())
}

/// Refuses a cluster whose leader may not know learners: it would make the node a voter.
pub(crate) fn check_learners(status: &StatusReply) -> Result<(), RpcError> {
    let (needed, found) = (ClusterVersion::MANY_NODES, ClusterVersion(status.cluster_version));
    (found >= needed).then_some(()).ok_or_else(|| {
        RpcError::new(
            Code::Invalid,
            format_args!(
                "learners need cluster version {needed}, but the cluster has version {found}"
            ),
        )
    })
}

async fn identity_of(target: &Target, address: &str) -> anyhow::Result<IdentityReply> {
    let mut client = target.login()?.channels()?.meta(address)?;
    let asked = tokio::time::timeout(ASK_LIMIT, client.identity(IdentityRequest::default())).await;
    let identity = asked.with_context(|| format!("{address} does not answer"))?;
    let identity = identity.map_err(|error| anyhow::anyhow!("{address}: {}", error.message()))?;
    Ok(identity.into_inner())
}

/// Asks the leader to add or remove an access node; any access node forwards the request.
async fn change(
    target: &Target,
    status: &StatusReply,
    member: Member,
    learner: bool,
) -> anyhow::Result<()> {
    let request = ChangeMemberRequest {
        cluster: status.cluster.clone(),
        member: Some(member),
        deadline_ms: u32::try_from(CHANGE_LIMIT.as_millis()).unwrap_or(u32::MAX),
        forwarded: false,
        learner,
    };
    let ChangeMemberReply { voters, notice } = target.change_member(request, CHANGE_LIMIT).await?;
    let voters: Vec<String> = voters.iter().map(|voter| format!("a{voter}")).collect();
    note!("voters: {}", voters.join(", "));
    if !notice.is_empty() {
        note!("{notice}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hypertide_client::config::UsageError;

    use super::*;

    fn status() -> StatusReply {
        let node = |name: &str, role: &str| NodeStatus {
            name: name.to_owned(),
            role: role.to_owned(),
            ..NodeStatus::default()
        };
        let nodes = vec![node("a1", "access"), node("d1", "data")];
        StatusReply { nodes, ..StatusReply::default() }
    }

    #[test]
    fn a_node_of_the_wrong_kind_is_a_mistake_of_the_caller() {
        let status = status();
        assert!(data_node(&status, "d1").is_ok() && access_node(&status, "a1").is_ok());
        for error in [data_node(&status, "a1"), access_node(&status, "d1"), find(&status, "d9")] {
            let error = error.expect_err("it is of another kind");
            assert!(error.downcast_ref::<UsageError>().is_some(), "{error}");
        }
    }
}
