//! `cluster start`, `restart`, `add-data` and `add-access`: subcommands that start processes.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use hypertide_client::{
    config::usage,
    endpoints::{Node, Role},
    listen,
    listen::Wish,
    locate::Target,
    process,
    psql_command::psql_command,
};

use super::{
    local::{Launch, Local},
    plan::{Plan, Wanted, ports_of},
    wait::Starting,
};
use crate::{
    credentials::{create_authority, is_secured},
    http::console::console_url,
    node,
};

/// Greatest number of data nodes that a start launches.
pub(crate) const DATA_MAX: u16 = 64;
/// Time limit for the start of a cluster or a node.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Time that a node has to stop in a restart, before it is killed.
const STOP_LIMIT: Duration = Duration::from_secs(15);
/// Time limit for asking a node whose addition failed whether it belongs to a cluster.
const STRANGER_LIMIT: Duration = Duration::from_secs(2);

/// Options of `cluster start`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of access nodes [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) access: Option<u16>,
    /// Number of data nodes [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(DATA_MAX)))]
    pub(crate) data: Option<u16>,
    /// Zones that the data nodes get in turn, comma-separated. They keep them; a running node changes its zone at its next start.
    #[arg(long, value_name = "ZONE,...", value_delimiter = ',')]
    pub(crate) zones: Vec<String>,
    /// Directory of the cluster; created if it does not exist.
    #[arg(long, env = "HYPERTIDE_DIR")]
    pub(crate) dir: PathBuf,
    /// PostgreSQL port of the first access node. Flight SQL uses this port + 10, internal gRPC + 20 and HTTP + 40; each
    /// further node uses the next port. With 0, a new cluster gets free ports. A stopped cluster keeps its ports, or moves
    /// to the ports given here [default: 5440 for a new cluster].
    #[arg(long, env = "HYPERTIDE_BASE_PORT")]
    pub(crate) base_port: Option<u16>,
    /// Make a new cluster a secured one: connections are encrypted, and clients log in. The directory then has ca.crt and
    /// the password of role hypertide. A secured cluster stays secured, also without this option.
    #[arg(long)]
    pub(crate) secure: bool,
}

/// Starts all nodes of the cluster that are not running.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    announce(&start_nodes(args).await?)
}

pub(crate) async fn start_nodes(args: Args) -> anyhow::Result<Local> {
    let local = Local::open_or_make(&args.dir)?;
    let known = local.nodes()?;
    let wanted = Wanted { access: args.access, data: args.data, base_port: args.base_port };
    let plan = Plan::new(wanted, &known)?;
    check_moves(&args.dir, &known, &plan)?;
    let secures = args.secure && !is_secured(&local.dir);
    if secures && !known.is_empty() {
        return Err(usage(format_args!(
            "the cluster in {} is open and stays so: start a new one with --secure, and move the tables with \
             `hypertide backup`",
            args.dir.display()
        )));
    }
    check_ports(&local, &plan.access).await?;
    check_ports(&local, &plan.data).await?;
    for (launch, zone) in plan.data.iter().zip(args.zones.iter().cycle()) {
        local.set_zone(&launch.name, zone)?;
    }
    if secures {
        create_authority(&local.dir).context("create the certificates of the cluster")?;
    }
    let mut starting = Starting::new(&local, START_LIMIT);
    match bring_up(&local, plan, &mut starting).await {
        Ok(()) => starting.done(),
        Err(error) => {
            starting.give_up().await;
            return Err(error);
        }
    }
    Ok(local)
}

/// Refuses to move nodes that are running.
fn check_moves(dir: &Path, known: &[Node], plan: &Plan) -> anyhow::Result<()> {
    let moves = |node: &&Node| {
        let mut launches = plan.access.iter().chain(&plan.data);
        launches.any(|launch| launch.name == node.name && launch.rpc != node.rpc)
    };
    match known.iter().filter(moves).find(|node| process::alive(node)) {
        None => Ok(()),
        Some(node) => Err(usage(format_args!(
            "{} is running at other ports; to move the cluster, stop it first: hypertide cluster stop --dir {}",
            node.name,
            dir.display()
        ))),
    }
}

/// Checks that the ports of the nodes to be started are free.
async fn check_ports(local: &Local, launches: &[Launch]) -> anyhow::Result<()> {
    for launch in launches {
        if is_running(local, &launch.name)? {
            continue;
        }
        for (what, address) in launch.addresses() {
            let wish = Wish { what, address, earlier: None, advertise: None, exposed: false };
            if let Err(error) = listen::bind(wish).await {
                bail!(
                    "cannot start {}: {error}; stop the program that uses it, or choose other ports with --base-port",
                    launch.name
                );
            }
        }
    }
    Ok(())
}

fn is_running(local: &Local, name: &str) -> anyhow::Result<bool> {
    Ok(local.started(name)?.is_some_and(|node| process::alive(&node)))
}

async fn bring_up(local: &Local, plan: Plan, starting: &mut Starting<'_>) -> anyhow::Result<()> {
    for launch in &plan.access {
        start_unless_alive(local, launch, starting)?;
    }
    starting.bound().await?;
    let access_nodes = access_nodes(local)?;
    let access = rpc_addresses(&access_nodes);
    let deadline = starting.deadline;
    let channels = Target::local(&local.dir, Vec::new()).login()?.channels()?;
    let form = async {
        // Nodes that belong to a cluster are not initialised again: the members may have changed since it was formed.
        let formed = match hypertide_meta::cluster_of(&channels, &access, deadline).await {
            Ok(None) => hypertide_meta::init_cluster(&channels, &access, deadline).await.map(Some),
            formed => formed,
        };
        formed.context("form the cluster")
    };
    starting.meanwhile("the access nodes to form a cluster", form).await?;
    for mut launch in plan.data {
        launch.access.clone_from(&access_nodes);
        start_unless_alive(local, &launch, starting)?;
    }
    starting.bound().await?;
    local.publish()?;
    starting.served(&local.nodes()?).await
}

fn start_unless_alive(
    local: &Local,
    launch: &Launch,
    starting: &mut Starting<'_>,
) -> anyhow::Result<()> {
    if !is_running(local, &launch.name)? {
        starting.say(&format!("starting {}", launch.name));
        starting.watch(&launch.name, local.spawn(launch)?);
    }
    Ok(())
}

fn access_nodes(local: &Local) -> anyhow::Result<Vec<Node>> {
    Ok(local.nodes()?.into_iter().filter(|node| node.role == Role::Access).collect())
}

fn rpc_addresses(nodes: &[Node]) -> Vec<String> {
    nodes.iter().map(|node| node.rpc.clone()).collect()
}

/// Stops a node's process if it is running, and starts it again with the same ports.
pub(crate) async fn restart(dir: &Path, name: &str) -> anyhow::Result<()> {
    let local = Local::open(dir)?;
    let node = local.node(name)?;
    process::stop(&node, Instant::now() + STOP_LIMIT).await?;
    let launch = Launch::again(&node, access_nodes(&local)?);
    start_one(&local, &launch).await
}

/// Starts one more data node.
pub(crate) async fn add_data(dir: &Path, zone: Option<&str>) -> anyhow::Result<()> {
    let local = Local::open(dir)?;
    let nodes = local.nodes()?;
    let name = local.free_name(Role::Data)?;
    if let Some(zone) = zone {
        local.set_zone(&name, zone)?;
    }
    let offset = u16::try_from(nodes.len()).context("too many nodes")?;
    let mut launch = Launch::new(name, offset, ports_of(&nodes))?;
    launch.access = access_nodes(&local)?;
    start_one(&local, &launch).await
}

/// Starts one more access node and adds it to the cluster.
pub(crate) async fn add_access(dir: &Path, learner: bool) -> anyhow::Result<()> {
    let local = Local::open(dir)?;
    let nodes = local.nodes()?;
    let offset = u16::try_from(nodes.len()).context("too many nodes")?;
    let launch = Launch::new(local.next_access()?, offset, ports_of(&nodes))?;
    let target = Target::local(&local.dir, rpc_addresses(&access_nodes(&local)?));
    let mut starting = Starting::new(&local, START_LIMIT);
    let up = async {
        starting.say(&format!("starting {}", launch.name));
        starting.watch(&launch.name, local.spawn(&launch)?);
        starting.bound().await?;
        let node = local.node(&launch.name)?;
        let add = node::add(&target, &node.rpc, learner);
        starting.meanwhile("the access node to join the cluster", add).await?;
        local.publish()?;
        starting.served(std::slice::from_ref(&node)).await
    };
    match up.await {
        Ok(()) => starting.done(),
        Err(error) => {
            let stranger = is_stranger(&local, &launch.name).await;
            starting.give_up().await;
            if stranger {
                // Without this, the next start would treat the directory as a node of the cluster.
                local.forget(&launch.name)?;
            }
            return Err(error);
        }
    }
    Ok(())
}

/// Returns true if the node answers and belongs to no cluster.
async fn is_stranger(local: &Local, name: &str) -> bool {
    let deadline = Instant::now() + STRANGER_LIMIT;
    let ask = async {
        let channels = Target::local(&local.dir, Vec::new()).login()?.channels()?;
        let address = [local.node(name)?.rpc];
        anyhow::Ok(hypertide_meta::cluster_of(&channels, &address, deadline).await?)
    };
    matches!(ask.await, Ok(None))
}

async fn start_one(local: &Local, launch: &Launch) -> anyhow::Result<()> {
    let mut starting = Starting::new(local, START_LIMIT);
    let up = async {
        starting.say(&format!("starting {}", launch.name));
        starting.watch(&launch.name, local.spawn(launch)?);
        starting.bound().await?;
        local.publish()?;
        let node = local.node(&launch.name)?;
        starting.served(std::slice::from_ref(&node)).await?;
        anyhow::Ok(node)
    };
    match up.await {
        Ok(node) => {
            starting.done();
            say!("{} is up (pid {})", node.name, node.pid);
            Ok(())
        }
        Err(error) => {
            starting.give_up().await;
            Err(error)
        }
    }
}

/// Prints the size of the cluster and how to connect to it.
pub(crate) fn announce(local: &Local) -> anyhow::Result<()> {
    let nodes = local.nodes()?;
    let count = |role| nodes.iter().filter(|node| node.role == role).count();
    let (access, data) = (count(Role::Access), count(Role::Data));
    say!(
        "{} and {} are up in {}",
        hypertide_client::format::count(access as u64, "access node"),
        hypertide_client::format::count(data as u64, "data node"),
        local.dir.display()
    );
    let certs = is_secured(&local.dir).then_some(local.dir.as_path());
    for node in &nodes {
        if let Some(pg) = &node.pg {
            say!("{}: {}", node.name, psql_command(pg, certs));
        }
    }
    if let Some(node) = nodes.iter().find(|node| node.role == Role::Access) {
        say!("console: {}", console_url(&node.http, certs.is_some()));
    }
    Ok(())
}
