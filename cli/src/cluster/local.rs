//! The directory of a local cluster: its nodes and their command lines.

use std::{
    ffi::OsString,
    fs::{self, File, TryLockError},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use hypertide_client::{
    config::usage,
    endpoints::{Endpoints, Node, Role, make_dir},
    ports::Ports,
};

use crate::credentials::provide_certificate;

/// Name of a node's log in its directory.
const LOG_NAME: &str = "log";
/// Name of the file with the zone of a data node.
const ZONE_NAME: &str = "zone";
/// Last lines of a log to show if a node does not start.
const TAIL_LINES: usize = 20;
/// Time limit for the lock of the cluster's `endpoints.json`, and the pause between two attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(5);

/// The directory of a local cluster.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    /// Absolute path. It identifies the processes of the cluster, which have it on their command line.
    pub(crate) dir: PathBuf,
}

impl Local {
    /// Opens the directory of an existing cluster.
    pub(crate) fn open(dir: &Path) -> anyhow::Result<Self> {
        let opened = dir.canonicalize();
        let local = Self { dir: opened.with_context(|| format!("open {}", dir.display()))? };
        if local.nodes()?.is_empty() {
            bail!("{} contains no cluster", dir.display());
        }
        Ok(local)
    }

    /// Opens the directory, and creates it if it does not exist.
    pub(crate) fn open_or_make(dir: &Path) -> anyhow::Result<Self> {
        Ok(Self { dir: make_dir(dir)? })
    }

    /// Returns all nodes that were ever started here, access nodes first, each role in the order of the numbers. A node
    /// whose directory was lost is found in the `endpoints.json` of the cluster.
    pub(crate) fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        let mut found = Vec::new();
        for entry in
            fs::read_dir(&self.dir).with_context(|| format!("read {}", self.dir.display()))?
        {
            let entry = entry?;
            let name = entry.file_name();
            let Some((role, number)) = name.to_str().and_then(parse_name) else { continue };
            let endpoints = Endpoints::read(&entry.path())?;
            if let Some(node) = endpoints.and_then(|mut endpoints| endpoints.nodes.pop()) {
                found.push(((role, number), node));
            }
        }
        let listed = match found.is_empty() {
            // The file was written by `hypertide dev`, which runs all nodes in one process.
            true => Vec::new(),
            false => Endpoints::read(&self.dir)?.unwrap_or_default().nodes,
        };
        for node in listed {
            let Some(key) = parse_name(&node.name) else { continue };
            if found.iter().all(|(other, _)| *other != key) {
                found.push((key, node));
            }
        }
        found.sort_by_key(|(key, _)| *key);
        Ok(found.into_iter().map(|(_, node)| node).collect())
    }

    /// Returns the node with this name.
    pub(crate) fn node(&self, name: &str) -> anyhow::Result<Node> {
        let nodes = self.nodes()?;
        let known: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        let unknown =
            format!("node {name:?} does not exist: this cluster has {}", known.join(", "));
        nodes.iter().find(|node| node.name == name).cloned().context(unknown)
    }

    /// Returns the content of the node's own `endpoints.json`; `None` until its process has bound its ports.
    pub(crate) fn started(&self, name: &str) -> anyhow::Result<Option<Node>> {
        let endpoints = Endpoints::read(&self.dir.join(name))?;
        Ok(endpoints.and_then(|mut endpoints| endpoints.nodes.pop()))
    }

    /// Removes a node from the list of the cluster, and renames its directory. Returns the new path.
    pub(crate) fn retire(&self, name: &str) -> anyhow::Result<PathBuf> {
        let from = self.dir.join(name);
        let numbered = (1u64..).map(|number| self.dir.join(format!("{name}.removed-{number}")));
        let mut free = numbered.filter(|path| !path.exists());
        let to = free.next().context("no free name for the directory")?;
        fs::rename(&from, &to).with_context(|| format!("rename {}", from.display()))?;
        self.publish_where(|node| node.name != name)?;
        Ok(to)
    }

    /// Deletes the directory of a node that never belonged to the cluster.
    pub(crate) fn forget(&self, name: &str) -> anyhow::Result<()> {
        let dir = self.dir.join(name);
        fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))
    }

    /// Returns the first unused name for a node of this role.
    pub(crate) fn free_name(&self, role: Role) -> anyhow::Result<String> {
        let nodes = self.nodes()?;
        let mut names = (1u64..).map(|number| role.node(number));
        let free = names.find(|name| nodes.iter().all(|node| node.name != *name));
        free.context("no free name for a node")
    }

    /// Returns the name for the next access node. The numbers of removed access nodes are never reused.
    pub(crate) fn next_access(&self) -> anyhow::Result<String> {
        let mut last = 0;
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let name = name.to_str().map(|name| name.split('.').next().unwrap_or(name));
            if let Some((Role::Access, number)) = name.and_then(parse_name) {
                last = last.max(number);
            }
        }
        Ok(format!("a{}", last + 1))
    }

    /// Writes the cluster's `endpoints.json`.
    pub(crate) fn publish(&self) -> anyhow::Result<()> {
        self.publish_where(|_| true)
    }

    /// Lists the nodes under a lock. Otherwise a command could replace another's file by a list that it read earlier.
    fn publish_where(&self, is_listed: impl Fn(&Node) -> bool) -> anyhow::Result<()> {
        let _lock = self.lock().with_context(|| format!("lock {}", self.dir.display()))?;
        let mut nodes = self.nodes()?;
        nodes.retain(is_listed);
        Endpoints { nodes }.write(&self.dir)
    }

    fn lock(&self) -> anyhow::Result<File> {
        let dir = File::open(&self.dir)?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match dir.try_lock() {
                Ok(()) => return Ok(dir),
                Err(TryLockError::Error(error)) => return Err(error.into()),
                Err(_) if Instant::now() < deadline => std::thread::sleep(LOCK_PAUSE),
                Err(_) => bail!("another command has held it for {LOCK_TIMEOUT:?}"),
            }
        }
    }

    /// Sets the zone with which a data node starts from now on.
    pub(crate) fn set_zone(&self, name: &str, zone: &str) -> anyhow::Result<()> {
        hypertide_meta::catalog::check_zone(zone).map_err(usage)?;
        fs::write(make_dir(&self.dir.join(name))?.join(ZONE_NAME), zone)
            .with_context(|| format!("save the zone of {name}"))
    }

    /// Starts a node's process, detached from this one; its output goes to the log in its directory.
    pub(crate) fn spawn(&self, launch: &Launch) -> anyhow::Result<Child> {
        let dir = make_dir(&self.dir.join(&launch.name))?;
        provide_certificate(&self.dir, &launch.name)
            .with_context(|| format!("create the certificate of {}", launch.name))?;
        crate::archive::provide_credentials(&self.dir, &launch.name)?;
        let log = File::options().create(true).append(true).open(dir.join(LOG_NAME));
        let log = log.with_context(|| format!("open the log of {}", launch.name))?;
        let binary = std::env::current_exe().context("find this binary")?;
        let zone = Some(dir.join(ZONE_NAME))
            .filter(|path| path.exists())
            .map(fs::read_to_string)
            .transpose()
            .context("read the zone")?;
        Command::new(binary)
            .args(launch.arguments(&dir)?)
            .args(zone.map(|zone| format!("--zone={zone}")))
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("share the log")?)
            .stderr(log)
            // A process group of its own, so that Ctrl-C ends only this process.
            .process_group(0)
            .spawn()
            .with_context(|| format!("start {}", launch.name))
    }

    /// Returns the last lines of a node's log.
    pub(crate) fn log_tail(&self, name: &str) -> String {
        let log = fs::read(self.dir.join(name).join(LOG_NAME)).unwrap_or_default();
        let text = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(TAIL_LINES)..).unwrap_or_default();
        tail.join("\n")
    }
}

/// Parses role and number from a name such as `a1` or `d12`.
pub(crate) fn parse_name(name: &str) -> Option<(Role, u64)> {
    let (role, number) = match name.split_at_checked(1)? {
        ("a", number) => (Role::Access, number),
        ("d", number) => (Role::Data, number),
        _ => return None,
    };
    let number = number.parse().ok().filter(|number| *number > 0)?;
    Some((role, number))
}

/// Command line of a node.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    /// Name of the node, such as `a1` or `d1`.
    pub(crate) name: String,
    /// PostgreSQL address; only used for access nodes.
    pub(crate) pg: String,
    /// Flight SQL address; only used for access nodes.
    pub(crate) flight: String,
    /// Internal gRPC address.
    pub(crate) rpc: String,
    /// HTTP address.
    pub(crate) http: String,
    /// The access nodes of the cluster, as far as their addresses are known.
    pub(crate) access: Vec<Node>,
}

impl Launch {
    /// Starts a new node, which has the n-th place among the ports.
    pub(crate) fn new(name: String, offset: u16, ports: Ports) -> anyhow::Result<Self> {
        Ok(Self {
            name,
            pg: ports.pg(offset)?,
            flight: ports.flight(offset)?,
            rpc: ports.rpc(offset)?,
            http: ports.http(offset)?,
            access: Vec::new(),
        })
    }

    /// Starts a known node at its addresses.
    pub(crate) fn again(node: &Node, access: Vec<Node>) -> Self {
        Self {
            name: node.name.clone(),
            pg: node.pg.clone().unwrap_or_default(),
            flight: node.flight.clone().unwrap_or_default(),
            rpc: node.rpc.clone(),
            http: node.http.clone(),
            access,
        }
    }

    /// Returns the addresses that the node listens on, each with the protocol that is served there.
    pub(crate) fn addresses(&self) -> Vec<(&'static str, &str)> {
        let common = [("internal gRPC", self.rpc.as_str()), ("HTTP", self.http.as_str())];
        let sql = [("PostgreSQL", self.pg.as_str()), ("Flight SQL", self.flight.as_str())];
        match parse_name(&self.name) {
            Some((Role::Access, _)) => sql.into_iter().chain(common).collect(),
            _ => common.into(),
        }
    }

    fn arguments(&self, dir: &Path) -> anyhow::Result<Vec<OsString>> {
        let (role, number) = parse_name(&self.name).context("the node's name has no role")?;
        let mut arguments: Vec<OsString> = vec![role.name().into(), "--dir".into(), dir.into()];
        let mut add = |flag: &str, value: &str| arguments.extend([flag.into(), value.into()]);
        add("--rpc", &self.rpc);
        add("--http", &self.http);
        match role {
            Role::Access => {
                add("--id", &number.to_string());
                add("--pg", &self.pg);
                add("--flight", &self.flight);
                let peers = self.access.iter().filter(|node| node.name != self.name);
                let peers = peers.filter_map(|node| Some((parse_name(&node.name)?.1, &node.rpc)));
                let peers: Vec<String> = peers.map(|(id, rpc)| format!("{id}={rpc}")).collect();
                if !peers.is_empty() {
                    add("--peers", &peers.join(","));
                }
            }
            Role::Data => {
                add("--name", &self.name);
                let access: Vec<&str> = self.access.iter().map(|node| node.rpc.as_str()).collect();
                add("--access", &access.join(","));
            }
        }
        Ok(arguments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_node(cluster: &Path, name: &str, pid: u32) {
        let dir = make_dir(&cluster.join(name)).expect("there is room");
        let node = Node {
            name: name.to_owned(),
            role: Role::Data,
            pid,
            pg: None,
            flight: None,
            rpc: format!("{name}:1"),
            http: String::new(),
            dir: dir.clone(),
        };
        Endpoints { nodes: vec![node] }.write(&dir).expect("it is writable");
    }

    #[test]
    fn names_say_role_and_number() {
        assert_eq!(parse_name("a1"), Some((Role::Access, 1)));
        assert_eq!(parse_name("d12"), Some((Role::Data, 12)));
        for wrong in ["", "a", "a0", "x1", "d-1", "data", "äx"] {
            assert_eq!(parse_name(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_node_whose_directory_was_lost_is_known_and_a_removed_one_is_not() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for name in ["d1", "d2", "d3"] {
            write_node(dir.path(), name, 1);
        }
        let local = Local::open(dir.path()).expect("it has nodes");
        local.publish().expect("it is writable");
        fs::remove_dir_all(dir.path().join("d2")).expect("it is there");
        let names = || -> Vec<String> {
            local.nodes().expect("they are valid").into_iter().map(|node| node.name).collect()
        };
        assert_eq!(names(), ["d1", "d2", "d3"]);
        assert_eq!(local.node("d2").expect("it is known").rpc, "d2:1");
        local.retire("d3").expect("it can be renamed");
        local.publish().expect("it is writable");
        assert_eq!(names(), ["d1", "d2"]);
        assert_eq!(local.free_name(Role::Data).expect("there is one"), "d3");
    }

    #[test]
    fn commands_that_publish_at_once_lose_no_process_id() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let local = &Local::open_or_make(dir.path()).expect("it exists");
        for pid in 1..=30 {
            std::thread::scope(|scope| {
                for name in ["d1", "d2", "d3", "d4", "d5", "d6"] {
                    scope.spawn(move || {
                        write_node(&local.dir, name, pid);
                        local.publish().expect("it is writable");
                    });
                }
            });
            let listed = Endpoints::read(&local.dir).expect("it is valid").expect("it exists");
            assert_eq!(listed.nodes.iter().map(|node| node.pid).collect::<Vec<_>>(), [pid; 6]);
        }
    }

    #[test]
    fn a_directory_without_nodes_is_no_cluster() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let error = Local::open(dir.path()).expect_err("it is empty");
        assert!(error.to_string().ends_with("contains no cluster"), "{error}");
    }

    #[test]
    fn nodes_come_in_the_order_of_their_numbers() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for name in ["d10", "d2", "a1", "other"] {
            write_node(dir.path(), name, 1);
        }
        let local = Local::open(dir.path()).expect("it has nodes");
        let names: Vec<String> =
            local.nodes().expect("they are valid").into_iter().map(|node| node.name).collect();
        assert_eq!(names, ["a1", "d2", "d10"]);
        let error = local.node("d3").expect_err("there is none").to_string();
        assert!(error.contains("a1, d2, d10"), "{error}");
    }
}
