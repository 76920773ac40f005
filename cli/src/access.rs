//! `hypertide access`: an access node in this process.

use std::{path::PathBuf, sync::Arc};

use anyhow::Context;
use clap::builder::FalseyValueParser;
use hypertide_client::{
    config::{Layer, layered, required, usage},
    endpoints::make_dir,
    entry::Entry,
    listen::{own_address, public_hosts, split},
    process::on_stop_signal,
    systemd,
};
use hypertide_proto::{
    client::Channels,
    ids::AccessId,
    tls::{Identity, JoinToken},
};
use serde::Deserialize;
use tokio::sync::watch;

use crate::{
    credentials::{Admission, JoinText, Newcomer},
    serve::{AccessSettings, BoundAccess, SharedSettings, stopping},
};

/// Host to listen on by default: only this machine can connect.
pub(crate) const HOST_DEFAULT: &str = "127.0.0.1";
/// Default memory limit for queries.
pub(crate) const MEMORY_MIB_DEFAULT: usize = 1024;
/// Minimum number of Raft log entries between two snapshots.
const SNAPSHOT_ENTRIES_MIN: u64 = 10;

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// TOML file with any of the options below; flags and environment variables override it.
    #[arg(long, env = "HYPERTIDE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    options: Options,
}

impl Args {
    /// Returns the name of the node for the log.
    pub(crate) fn log_name(&self) -> String {
        // `run` reports an error in the file.
        let file = || layered(Options::default(), self.config.as_deref()).ok();
        self.options
            .id
            .or_else(|| file()?.id)
            .map_or_else(|| "access".to_owned(), |id| format!("a{id}"))
    }
}

#[derive(Debug, Default, Deserialize, clap::Args)]
#[serde(default, rename_all = "kebab-case")]
struct Options {
    /// Number of the node in its Raft group, 1 or more; it can never change.
    #[arg(long, env = "HYPERTIDE_ID", value_name = "N")]
    id: Option<u64>,
    /// Directory of the node; created if it does not exist.
    #[arg(long, env = "HYPERTIDE_DIR")]
    dir: Option<PathBuf>,
    /// Host or IP address to listen on, for all endpoints without an address of their own [default: 127.0.0.1].
    #[arg(long, env = "HYPERTIDE_HOST")]
    host: Option<String>,
    /// Address of the PostgreSQL endpoint [default: port 5440 of the host].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pg: Option<String>,
    /// Address of the Flight SQL endpoint [default: port 5450 of the host].
    #[arg(long, env = "HYPERTIDE_FLIGHT", value_name = "ADDR")]
    flight: Option<String>,
    /// Address of the internal gRPC endpoint [default: port 5460 of the host].
    #[arg(long, env = "HYPERTIDE_RPC", value_name = "ADDR")]
    rpc: Option<String>,
    /// Address of the HTTP endpoint, for the console, health and metrics [default: port 5480 of the host].
    #[arg(long, env = "HYPERTIDE_HTTP", value_name = "ADDR")]
    http: Option<String>,
    /// Host names under which browsers may open the console, comma-separated. The node's own host, localhost and IP
    /// addresses always work.
    #[arg(long, env = "HYPERTIDE_CONSOLE_HOSTS", value_name = "HOST,...", value_delimiter = ',')]
    console_hosts: Option<Vec<String>>,
    /// Host under which clients and other nodes reach this one, if it differs from the one it listens on.
    #[arg(long, env = "HYPERTIDE_ADVERTISE", value_name = "HOST")]
    advertise: Option<String>,
    /// Internal gRPC addresses of other access nodes, such as 2=10.0.0.12:5460, comma-separated. Only needed if nodes
    /// got new addresses while all access nodes were stopped.
    #[arg(long, env = "HYPERTIDE_PEERS", value_name = "N=ADDR,...", value_delimiter = ',')]
    peers: Option<Vec<String>>,
    /// Memory limit for queries in MiB [default: 1024].
    #[arg(long, env = "HYPERTIDE_MEMORY_MIB", value_name = "MIB")]
    memory_mib: Option<usize>,
    // Hidden, because only fault tests have a reason to change it.
    /// Number of Raft log entries between two raft snapshots of up to 20,000 chunks; a tenth of them stays in the log [default: 20000].
    #[arg(long, value_name = "ENTRIES", hide = true)]
    snapshot_entries: Option<u64>,
    /// Token from `hypertide token create`: the new node gets its certificate, and joins the cluster. Ignored once it has
    /// the certificate.
    #[arg(long, env = "HYPERTIDE_JOIN", value_name = "TOKEN", hide_env_values = true)]
    join: Option<JoinText>,
    /// With `join`: join without a vote. Such nodes serve clients like the others, and commits never wait for them.
    #[arg(long, env = "HYPERTIDE_LEARNER", value_parser = FalseyValueParser::new())]
    learner: bool,
    /// Let other machines connect without encryption and passwords.
    #[arg(long, env = "HYPERTIDE_INSECURE", value_parser = FalseyValueParser::new())]
    insecure: bool,
}

impl Layer for Options {
    fn or(self, file: Self) -> Self {
        Self {
            id: self.id.or(file.id),
            dir: self.dir.or(file.dir),
            host: self.host.or(file.host),
            pg: self.pg.or(file.pg),
            flight: self.flight.or(file.flight),
            rpc: self.rpc.or(file.rpc),
            http: self.http.or(file.http),
            console_hosts: self.console_hosts.or(file.console_hosts),
            advertise: self.advertise.or(file.advertise),
            peers: self.peers.or(file.peers),
            memory_mib: self.memory_mib.or(file.memory_mib),
            snapshot_entries: self.snapshot_entries.or(file.snapshot_entries),
            join: self.join.or(file.join),
            learner: self.learner || file.learner,
            insecure: self.insecure || file.insecure,
        }
    }
}

impl Options {
    fn settings(self) -> anyhow::Result<AccessSettings> {
        let host = self.host.as_deref().unwrap_or(HOST_DEFAULT);
        let or =
            |given: Option<String>, port: u16| given.unwrap_or_else(|| format!("{host}:{port}"));
        let id = required(self.id, "id")?;
        if id == 0 {
            return Err(usage("id must be 1 or more"));
        }
        if self.snapshot_entries.is_some_and(|entries| entries < SNAPSHOT_ENTRIES_MIN) {
            let least = SNAPSHOT_ENTRIES_MIN;
            return Err(usage(format_args!("snapshot-entries must be {least} or more")));
        }
        let console_hosts = self.console_hosts.unwrap_or_default();
        if let Some(name) = console_hosts.iter().find(|name| name.contains([':', '/', '*'])) {
            return Err(usage(format_args!(
                "console-hosts takes names such as db.example.org, not {name:?}"
            )));
        }
        Ok(AccessSettings {
            id,
            dir: required(self.dir, "dir")?,
            pg: or(self.pg, 5440),
            flight: or(self.flight, 5450),
            console_hosts,
            peers: self
                .peers
                .iter()
                .flatten()
                .map(|peer| parse_peer(peer))
                .collect::<Result<_, _>>()?,
            snapshot_entries: self.snapshot_entries,
            shared: SharedSettings {
                rpc: or(self.rpc, 5460),
                http: or(self.http, 5480),
                advertise: self.advertise,
                memory_bytes: self.memory_mib.unwrap_or(MEMORY_MIB_DEFAULT) << 20,
                identity: None,
                insecure: self.insecure,
            },
        })
    }
}

/// Parses the number and the address of an access node, such as `2=10.0.0.12:5460`.
fn parse_peer(text: &str) -> anyhow::Result<(u64, String)> {
    let parts = text.split_once('=').and_then(|(id, rpc)| Some((id.trim().parse().ok()?, rpc)));
    let (id, rpc) = parts.ok_or_else(|| {
        usage(format_args!("{text:?} does not name an access node: expected N=HOST:PORT"))
    })?;
    split(rpc)?;
    Ok((id, rpc.to_owned()))
}

/// Runs the node until it gets SIGTERM or SIGINT, or fails.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let options = layered(args.options, args.config.as_deref())?;
    let token = options.join.as_ref().map(JoinText::token).transpose()?;
    let learner = options.learner;
    if learner && token.is_none() {
        return Err(usage(
            "learner needs join; in an open cluster, use `hypertide node add --learner`",
        ));
    }
    let mut settings = options.settings()?;
    systemd::report_starting();
    settings.dir = make_dir(&settings.dir)?;
    settings.shared.identity = identity(&settings, token.as_ref()).await?;
    let node = BoundAccess::bind(settings.clone()).await?;
    let (stop, shutdown) = watch::channel(false);
    on_stop_signal(stop.clone())?;
    let outcome = match Entry::read(&settings.dir)? {
        None => node.run(shutdown, |_| systemd::report_serving()).await,
        Some(entry) => enter(&entry, &settings, node, learner, stop).await,
    };
    outcome.inspect_err(|error| tracing::error!("access node failed: {error:#}"))
}

async fn identity(
    settings: &AccessSettings,
    token: Option<&JoinToken>,
) -> anyhow::Result<Option<Arc<Identity>>> {
    let AccessSettings { id, dir, pg, flight, shared, .. } = settings;
    let addresses = [pg.as_str(), flight, &shared.rpc, &shared.http];
    let admission = Admission {
        dir,
        access: Some(AccessId(*id)),
        hosts: public_hosts(&addresses, shared.advertise.as_deref())?,
        token,
        insecure: shared.insecure,
    };
    admission.identity().await
}

/// Runs a new node of a secured cluster, which enters the cluster meanwhile.
async fn enter(
    entry: &Entry,
    settings: &AccessSettings,
    node: BoundAccess,
    learner: bool,
    stop: watch::Sender<bool>,
) -> anyhow::Result<()> {
    let identity = settings.shared.identity.clone().context("the node has no certificate")?;
    let newcomer = Newcomer {
        id: AccessId(settings.id),
        rpc: node.endpoint.rpc.clone(),
        own_rpc: own_address(&settings.shared.rpc, &node.endpoint.rpc)?,
        channels: Channels::secured(identity),
        learner,
    };
    let entering = async {
        tokio::select! {
            entered = newcomer.enter(&settings.dir, entry) => {
                if entered.is_err() {
                    stop.send_replace(true);
                }
                entered
            }
            () = stopping(stop.subscribe()) => Ok(()),
        }
    };
    let serving = async {
        let served = node.run(stop.subscribe(), |_| systemd::report_serving()).await;
        stop.send_replace(true);
        served
    };
    let (served, entered) = tokio::join!(serving, entering);
    entered.and(served)
}
