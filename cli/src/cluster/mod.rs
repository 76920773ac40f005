//! `hypertide cluster`: a local cluster that runs each node as a process of this binary.
//!
//! The directory of a cluster has one directory per node: `a1`, `a2`, ... for access nodes and `d1`, `d2`, ... for data
//! nodes. Each node writes its addresses to its own `endpoints.json`, and the cluster's `endpoints.json` combines them.
//! There is no other state, so a cluster that was stopped or killed at any point can be started again from its
//! directory.

mod local;
mod plan;
mod signal;
pub(crate) mod start;
mod wait;

use std::path::PathBuf;

use clap::Subcommand;
use hypertide_client::{format::Format, locate::Target, remote::Remote};

pub(crate) use self::{
    local::{Local, parse_name},
    signal::retire,
};
use crate::status;

/// Option that selects the directory of a cluster.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Dir {
    /// Directory of the cluster.
    #[arg(long, env = "HYPERTIDE_DIR")]
    dir: PathBuf,
}

/// One node of a cluster.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct OneNode {
    /// Name of the node: a1, a2, ..., d1, d2, ...
    #[arg(value_name = "NODE")]
    name: String,
    #[command(flatten)]
    dir: Dir,
}

/// Subcommands of `hypertide cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Start a cluster, and wait until every access node serves SQL. The processes keep running in the background.
    ///
    /// A stopped cluster in the directory is started again. Nodes that are already running are left alone.
    Start(start::Args),
    /// Show the state of the nodes, the leader and its term, chunks and bytes; also of a cluster on other machines.
    Status {
        #[command(flatten)]
        target: Box<Target>,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Set the default replication factor. All hypertables that name no factor follow it, also the existing ones.
    SetReplicationFactor {
        /// Number of replicas of each chunk, as far as there are data nodes.
        #[arg(value_parser = clap::value_parser!(u16).range(1..=32_767))]
        factor: u16,
        #[command(flatten)]
        remote: Box<Remote>,
    },
    /// Stop all nodes with SIGTERM; a node that is still running after 15 seconds is killed.
    Stop(Dir),
    /// Kill a node's process with SIGKILL, as in a crash.
    Kill(OneNode),
    /// Pause a node's process with SIGSTOP.
    Pause(OneNode),
    /// Resume a paused process with SIGCONT.
    Resume(OneNode),
    /// Stop a node's process if it is running, and start it again.
    Restart(OneNode),
    /// Add a data node, and wait until it is up.
    AddData {
        /// Zone of the node [default: a zone of its own].
        #[arg(long)]
        zone: Option<String>,
        #[command(flatten)]
        dir: Dir,
    },
    /// Add an access node, and wait until it has caught up.
    AddAccess {
        /// Add it without a vote. Such nodes serve clients like the others, and commits never wait for them.
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        dir: Dir,
    },
}

/// Runs the verb.
pub(crate) async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Start(args) => start::run(args).await,
        Verb::Status { target, format } => match target.local_dir() {
            Some(dir) => signal::status(dir, format).await,
            None => status::print(&target.status().await?, format),
        },
        Verb::SetReplicationFactor { factor, remote } => {
            let statement = format!("SELECT set_default_replication_factor({factor})");
            remote.connect().await?.run(&statement).await?;
            say!(
                "the default replication factor is {factor}; existing chunks follow in the background"
            );
            Ok(())
        }
        Verb::Stop(dir) => signal::stop(&dir.dir).await,
        Verb::Kill(node) => signal::kill(&node.dir.dir, &node.name).await,
        Verb::Pause(node) => signal::pause(&node.dir.dir, &node.name),
        Verb::Resume(node) => signal::resume(&node.dir.dir, &node.name),
        Verb::Restart(node) => start::restart(&node.dir.dir, &node.name).await,
        Verb::AddData { zone, dir } => start::add_data(&dir.dir, zone.as_deref()).await,
        Verb::AddAccess { learner, dir } => start::add_access(&dir.dir, learner).await,
    }
}
