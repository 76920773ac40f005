//! `hypertide dev`: a whole cluster in one process, each node with its own ports and directory.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    pin::pin,
    time::{Duration, Instant},
};

use anyhow::Context;
use hypertide_client::{
    config::usage,
    endpoints::{Endpoints, make_dir},
    ports::Ports,
    process::on_stop_signal,
    psql_command::{psql_command, shell_word},
};
use hypertide_proto::client::Channels;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

use crate::{
    access::MEMORY_MIB_DEFAULT,
    credentials::is_secured,
    http::console::console_url,
    serve::{AccessSettings, BoundAccess, BoundData, DataSettings, SharedSettings, stopping},
};

/// Time limit for forming the Raft group of the access nodes.
const FORM_LIMIT: Duration = Duration::from_secs(60);

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of access nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    access: u16,
    /// Number of data nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    data: u16,
    /// Directory of the cluster; an existing cluster in it is started again [default: a temporary directory].
    #[arg(long, env = "HYPERTIDE_DIR")]
    dir: Option<PathBuf>,
    /// PostgreSQL port of the first access node; all other ports are derived from it. 0 picks free ports.
    #[arg(long, env = "HYPERTIDE_BASE_PORT", default_value_t = Ports::BASE_DEFAULT)]
    base_port: u16,
    /// Memory for queries in MiB. The access nodes share this much, and so do the data nodes.
    #[arg(long, env = "HYPERTIDE_MEMORY_MIB", value_name = "MIB", default_value_t = MEMORY_MIB_DEFAULT)]
    memory_mib: usize,
}

/// Runs the cluster until SIGTERM, SIGINT or the failure of a node.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let temporary = match &args.dir {
        Some(_) => None,
        None => Some(tempfile::tempdir().context("create a temporary directory")?),
    };
    let given = args.dir.as_deref().or(temporary.as_ref().map(|dir| dir.path()));
    let dir = make_dir(given.context("there is no directory to run in")?)?;
    if is_secured(&dir) {
        return Err(usage(format_args!(
            "the cluster in {place} is a secured one: start it with `hypertide cluster start --dir {place}`",
            place = shell_word(&dir)
        )));
    }
    let (stop, shutdown) = watch::channel(false);
    on_stop_signal(stop.clone())?;
    let cluster = Cluster::bind(&args, &dir).await?;
    cluster.run(&dir, stop, shutdown).await
}

/// The nodes of the cluster: their ports are bound, but they are not started yet.
#[derive(Debug)]
struct Cluster {
    access: Vec<BoundAccess>,
    data: Vec<BoundData>,
    endpoints: Endpoints,
}

impl Cluster {
    async fn bind(args: &Args, dir: &std::path::Path) -> anyhow::Result<Self> {
        let ports = Ports { base: args.base_port };
        // All nodes run in this process, so they share its memory limit.
        let memory_bytes = (args.memory_mib << 20) / usize::from(args.access.max(args.data));
        let shared = |rpc: String, http: String| SharedSettings {
            rpc,
            http,
            advertise: None,
            memory_bytes,
            identity: None,
            insecure: false,
        };
        let (mut access, mut data, mut nodes) = (Vec::new(), Vec::new(), Vec::new());
        for at in 0..args.access {
            let settings = AccessSettings {
                id: u64::from(at) + 1,
                dir: dir.join(format!("a{}", at + 1)),
                pg: ports.pg(at)?,
                flight: ports.flight(at)?,
                console_hosts: Vec::new(),
                peers: BTreeMap::new(),
                snapshot_entries: None,
                shared: shared(ports.rpc(at)?, ports.http(at)?),
            };
            let node = BoundAccess::bind(settings).await?;
            nodes.push(node.endpoint.clone());
            access.push(node);
        }
        let addresses: Vec<String> = nodes.iter().map(|node| node.rpc.clone()).collect();
        for node in &mut access {
            node.set_peers((1..).zip(addresses.iter().cloned()).collect());
        }
        for at in 0..args.data {
            let name = format!("d{}", at + 1);
            let offset = args.access + at;
            let settings = DataSettings {
                dir: dir.join(&name),
                name,
                access: addresses.clone(),
                shared: shared(ports.rpc(offset)?, ports.http(offset)?),
                zone: None,
            };
            let node = BoundData::bind(settings).await?;
            nodes.push(node.endpoint.clone());
            data.push(node);
        }
        Ok(Self { access, data, endpoints: Endpoints { nodes } })
    }

    /// Runs every node until shutdown. A node that fails stops all others.
    async fn run(
        self,
        dir: &std::path::Path,
        stop: watch::Sender<bool>,
        shutdown: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let Self { access, data, endpoints } = self;
        let addresses: Vec<String> = access.iter().map(|node| node.endpoint.rpc.clone()).collect();
        let mut waiting = access.len() + data.len();
        let (tell, mut served) = mpsc::channel(waiting);
        let mut nodes = JoinSet::new();
        for node in access {
            let tell = tell.clone();
            let shutdown = shutdown.clone();
            nodes.spawn(node.run(shutdown, move |_| tell_served(&tell)));
        }
        for node in data {
            let tell = tell.clone();
            nodes.spawn(node.run(shutdown.clone(), move |_| tell_served(&tell)));
        }
        let mut forming = pin!(form(addresses, shutdown));
        let (mut formed, mut outcome) = (false, Ok(()));
        loop {
            tokio::select! {
                done = &mut forming, if !formed => {
                    formed = true;
                    if let Err(error) = done {
                        outcome = first_error(outcome, error, &stop);
                    }
                }
                Some(()) = served.recv() => {
                    waiting -= 1;
                    if waiting == 0 {
                        endpoints.write(dir)?;
                        announce(&endpoints);
                    }
                }
                ended = nodes.join_next() => match ended {
                    None => return outcome,
                    Some(Ok(Ok(()))) => {}
                    Some(Ok(Err(error))) => outcome = first_error(outcome, error, &stop),
                    Some(Err(error)) => outcome = first_error(outcome, error.into(), &stop),
                }
            }
        }
    }
}

/// Reports that one more node serves. The receiver is gone when the process is about to end.
fn tell_served(tell: &mpsc::Sender<()>) {
    if tell.try_send(()).is_err() {
        tracing::debug!("a node became ready during shutdown");
    }
}

/// Asks all nodes to stop, and keeps the first error.
fn first_error(
    outcome: anyhow::Result<()>,
    error: anyhow::Error,
    stop: &watch::Sender<bool>,
) -> anyhow::Result<()> {
    stop.send_replace(true);
    outcome.and(Err(error))
}

/// Forms the Raft group of the access nodes; does nothing if it exists already.
async fn form(access: Vec<String>, shutdown: watch::Receiver<bool>) -> anyhow::Result<()> {
    let channels = Channels::default();
    let deadline = Instant::now() + FORM_LIMIT;
    tokio::select! {
        formed = hypertide_meta::init_cluster(&channels, &access, deadline) => {
            formed.context("form the cluster").map(drop)
        }
        () = stopping(shutdown) => Ok(()),
    }
}

fn announce(endpoints: &Endpoints) {
    let first = endpoints.nodes.iter().find_map(|node| node.pg.as_deref());
    let command = first.map(|pg| psql_command(pg, None)).unwrap_or_default();
    say!("ready: {command}");
    if let Some(node) = endpoints.nodes.iter().find(|node| node.pg.is_some()) {
        say!("console: {}", console_url(&node.http, false));
    }
}
