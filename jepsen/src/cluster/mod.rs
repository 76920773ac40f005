//! The tested cluster. Each node is a process of the binary in its own network namespace if possible, otherwise on its
//! own loopback address.

pub(crate) mod admin;
pub(crate) mod certificates;
pub(crate) mod command;
pub(crate) mod group;
pub(crate) mod leftover;
pub(crate) mod links;
pub(crate) mod net;
mod node;
pub(crate) mod shim;

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use hypertide_proto::client::Channels;

use certificates::Certificates;
use links::{End, Links};
use net::{Net, Rules};
pub(crate) use node::{Node, Role};
use shim::Board;

/// PostgreSQL port; all ports are the same on every node.
pub(crate) const PG: u16 = 5440;
/// Flight SQL port.
pub(crate) const FLIGHT: u16 = 5450;
/// Internal gRPC port.
pub(crate) const RPC: u16 = 5460;
/// HTTP port for health and metrics.
pub(crate) const HTTP: u16 = 5480;

/// Time limit for the start of the cluster.
const START_LIMIT: Duration = Duration::from_secs(90);
/// Time limit for a node to stop after SIGTERM.
pub(crate) const STOP_LIMIT: Duration = Duration::from_secs(20);
/// Time between two checks.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Options for starting a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Wish {
    /// Path of the tested binary.
    pub(crate) binary: PathBuf,
    /// Number of access nodes.
    pub(crate) access: u8,
    /// Number of data nodes.
    pub(crate) data: u8,
    /// Number of additional data nodes that are prepared but not started.
    pub(crate) spare: u8,
    /// Size of a separate file system for each data node in MiB; `None` for no separate file system.
    pub(crate) disk_mib: Option<u32>,
    /// Additional environment variables of all nodes.
    pub(crate) environment: Vec<(String, String)>,
    /// True to use loopback addresses even if network namespaces are available.
    pub(crate) loopback: bool,
    /// True to use the link proxy between nodes. With loopback addresses it is always used.
    pub(crate) links: bool,
    /// True if network namespaces are of use only with packet filters.
    pub(crate) filters: bool,
    /// `Some` to load the shim for faults of files and clocks into the nodes; true if it must support power cuts.
    pub(crate) shim: Option<bool>,
    /// Number of log entries between two raft snapshots; `None` for the default.
    pub(crate) snapshot_entries: Option<u64>,
    /// The zone of each data node that has one, by name.
    pub(crate) zones: std::collections::BTreeMap<String, usize>,
    /// True for a secured cluster.
    pub(crate) secure: bool,
    /// Memory limit of each node.
    pub(crate) memory_mib: u64,
}

/// A running cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// Nodes of the cluster, access nodes first.
    pub(crate) nodes: Vec<Node>,
    /// gRPC channels to the nodes.
    pub(crate) channels: Channels,
    /// Active packet filters.
    pub(crate) rules: tokio::sync::Mutex<Rules>,
    /// Reason for using loopback addresses; `None` with network namespaces.
    pub(crate) loopback: Option<String>,
    /// The link proxy, if it is used.
    pub(crate) links: Option<Links>,
    /// Certificates of a secured cluster.
    pub(crate) certificates: Option<Certificates>,
    net: Option<Net>,
    dir: PathBuf,
}

impl Cluster {
    /// Starts the cluster in `dir/nodes` and waits until it serves.
    pub(crate) async fn start(wish: &Wish, dir: &Path) -> anyhow::Result<Self> {
        let mut cluster = Self::lay_out(wish, dir).await?;
        let started = cluster.bring_up(wish).await;
        if let Err(error) = started {
            cluster.remove().await.context("remove the cluster that did not start")?;
            return Err(error);
        }
        Ok(cluster)
    }

    async fn lay_out(wish: &Wish, dir: &Path) -> anyhow::Result<Self> {
        let place = dir.join("nodes");
        std::fs::create_dir_all(&place).with_context(|| format!("create {}", place.display()))?;
        let loopback = match wish.loopback {
            true => Some("requested".to_owned()),
            false => Net::possible(wish.filters).await.err(),
        };
        let certificates = match wish.secure {
            true => Some(Certificates::create(dir.join("certificates"))?),
            false => None,
        };
        let net = if loopback.is_none() { Some(Net::make().await?) } else { None };
        let mut cluster = Self {
            nodes: Vec::new(),
            channels: certificates.as_ref().map(|own| own.login.channels()).unwrap_or_default(),
            rules: tokio::sync::Mutex::default(),
            loopback,
            links: None,
            certificates,
            net,
            dir: dir.to_owned(),
        };
        for number in 1..=wish.access {
            cluster.add(format!("a{number}"), Role::Access, number, &place).await?;
        }
        for number in 1..=wish.data + wish.spare {
            cluster.add(format!("d{number}"), Role::Data, 100 + number, &place).await?;
        }
        if wish.links || cluster.loopback.is_some() {
            cluster.links = Some(cluster.link().await?);
        }
        Ok(cluster)
    }

    /// Starts the link proxy for all nodes.
    async fn link(&self) -> anyhow::Result<Links> {
        let mut ends = Vec::new();
        for node in &self.nodes {
            let [a, b, c, last] = node.ip.octets();
            let shadow = Ipv4Addr::new(a, b, c, shadow(last));
            if let Some(net) = &self.net {
                net.alias(shadow).await?;
            }
            ends.push(End { name: node.name.clone(), real: node.ip, shadow });
        }
        Links::start(ends).await
    }

    /// Returns the address that other nodes use for a node.
    pub(crate) fn known_ip(&self, node: &Node) -> Ipv4Addr {
        let links = self.links.as_ref();
        links.and_then(|links| links.shadow(&node.name)).unwrap_or(node.ip)
    }

    /// Updates the process ids in the link proxy. Must be called after every start of a node.
    pub(crate) fn tell_pids(&self) {
        if let Some(links) = &self.links {
            let pids = self.nodes.iter().filter_map(|node| Some((node.name.clone(), node.pid()?)));
            links.tell_pids(pids.collect());
        }
    }

    async fn add(
        &mut self,
        name: String,
        role: Role,
        last: u8,
        place: &Path,
    ) -> anyhow::Result<()> {
        let ip = match &self.net {
            Some(net) => net.ip(last),
            None => loopback_address(last),
        };
        let mut node = Node::new(name, role, ip, place);
        if let Some(net) = &self.net {
            node.namespace = Some(net.attach(&node.name, ip).await?);
        }
        node.login = self.certificates.as_ref().map(|certificates| certificates.login.clone());
        self.nodes.push(node);
        Ok(())
    }

    async fn bring_up(&mut self, wish: &Wish) -> anyhow::Result<()> {
        let binary = wish.binary.to_string_lossy().into_owned();
        let access = self.rpc_of(Role::Access).join(",");
        let library = match wish.shim {
            Some(_) => shim::compile(&self.dir).await,
            None => Err("the run has no such faults".to_owned()),
        };
        let known: Vec<Ipv4Addr> = self.nodes.iter().map(|node| self.known_ip(node)).collect();
        for (node, known) in self.nodes.iter_mut().zip(known) {
            std::fs::create_dir_all(&node.dir).context("create the directory of a node")?;
            node.line = line(&binary, wish.memory_mib, node, (&access, known));
            if let Some(entries) = wish.snapshot_entries
                && node.role == Role::Access
            {
                node.line.extend(["--snapshot-entries".to_owned(), entries.to_string()]);
            }
            node.line.extend(wish.zones.get(&node.name).map(|zone| format!("--zone=z{zone}")));
            node.environment.clone_from(&wish.environment);
            node.board = match &library {
                Err(why) => Err(why.clone()),
                Ok(library) => {
                    let path = node.dir.with_extension("board");
                    let of_node = (node.dir.as_path(), path.as_path());
                    let shim = shim::environment((library, &wish.binary), of_node);
                    node.environment.extend(shim);
                    Ok(Board::make(&path, wish.shim == Some(true))?)
                }
            };
        }
        if let Some(mib) = wish.disk_mib {
            self.mount_disks(mib).await?;
        }
        let mut init = vec![binary.as_str(), "init", "--access", &access];
        let certs = self.certificates.as_ref().map(|own| own.dir.to_string_lossy());
        if let (Some(certificates), Some(certs)) = (&self.certificates, &certs) {
            for node in &self.nodes {
                certificates.provide(node, self.known_ip(node))?;
            }
            init.extend(["--certs", &**certs]);
        }
        let deadline = Instant::now() + START_LIMIT;
        for node in self.of(Role::Access) {
            node.start()?;
        }
        self.tell_pids();
        command::run(&init).await.context("form the group")?;
        for node in self.of(Role::Data).take(wish.data.into()) {
            node.start()?;
        }
        self.tell_pids();
        self.wait_served(wish.data.into(), deadline).await
    }

    async fn mount_disks(&self, mib: u32) -> anyhow::Result<()> {
        if !is_root() {
            return Ok(());
        }
        let size = format!("size={mib}m");
        for node in self.of(Role::Data) {
            let dir = node.dir.to_string_lossy();
            command::run(&["mount", "-t", "tmpfs", "-o", &size, "tmpfs", &dir]).await?;
        }
        Ok(())
    }

    async fn wait_served(&self, data: usize, deadline: Instant) -> anyhow::Result<()> {
        for node in self.of(Role::Access) {
            while let Err(error) = self.up_at(node, data).await {
                if Instant::now() > deadline {
                    return Err(error.context("the cluster did not start in time"));
                }
                if let Some(dead) = self.nodes.iter().find(|node| node.died()) {
                    bail!("{} ended; its log is {}", dead.name, dead.log.display());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn up_at(&self, node: &Node, data: usize) -> anyhow::Result<()> {
        let status = self.status_at(node).await?;
        let up = status.nodes.iter().filter(|node| node.role == "data" && node.serves());
        if up.count() < data {
            bail!("some data nodes are not up");
        }
        let client = admin::Sql::connect(node).await?;
        client.run("SELECT 1").await?;
        Ok(())
    }

    /// Returns the nodes with this role.
    pub(crate) fn of(&self, role: Role) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// Returns the node with this name.
    pub(crate) fn node(&self, name: &str) -> anyhow::Result<&Node> {
        let node = self.nodes.iter().find(|node| node.name == name);
        node.with_context(|| format!("there is no node {name}"))
    }

    /// Returns the folder of the archive. It lies outside the directories of the nodes, so their power cuts spare it.
    pub(crate) fn archive_dir(&self) -> PathBuf {
        self.dir.join("archive")
    }

    fn rpc_of(&self, role: Role) -> Vec<String> {
        self.of(role).map(|node| format!("{}:{RPC}", self.known_ip(node))).collect()
    }

    /// Kills every process, and removes namespaces and mounts. Directories and logs are kept.
    pub(crate) async fn remove(&self) -> anyhow::Result<()> {
        for node in &self.nodes {
            node.kill().await?;
        }
        if let Some(net) = &self.net {
            net.remove().await?;
        }
        leftover::clear(&self.dir).await
    }
}

/// Returns true if this process runs as root.
fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|entry| entry.uid() == 0)
}

/// Returns the last part of the shadow address of a node whose address ends with `last`. Access nodes are numbered from
/// 1, data nodes from 101.
const fn shadow(last: u8) -> u8 {
    if last < 100 { last + 20 } else { last + 70 }
}

fn line(
    binary: &str,
    memory_mib: u64,
    node: &Node,
    (access, known): (&str, Ipv4Addr),
) -> Vec<String> {
    let dir = node.dir.to_string_lossy().into_owned();
    let (rpc, http) = (node.address(RPC), node.address(HTTP));
    let mut line: Vec<String> = Vec::new();
    let mut say = |words: &[&str]| line.extend(words.iter().map(|word| (*word).to_owned()));
    match node.role {
        Role::Access => {
            let id = node.name.trim_start_matches('a');
            say(&[binary, "access", "--id", id, "--pg", &node.address(PG)]);
            say(&["--flight", &node.address(FLIGHT)]);
        }
        Role::Data => say(&[binary, "data", "--name", &node.name, "--access", access]),
    }
    say(&["--dir", &dir, "--rpc", &rpc, "--http", &http, "--memory-mib", &memory_mib.to_string()]);
    if known != node.ip {
        say(&["--advertise", &known.to_string()]);
    }
    if node.login.is_none() && !node.ip.is_loopback() {
        say(&["--insecure"]);
    }
    line
}

/// Returns a loopback address that depends on the process id, so that several runs can be active at the same time.
fn loopback_address(last: u8) -> Ipv4Addr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 1 + high % 250, low, last)
}
