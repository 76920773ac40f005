//! `hypertide data`: a data node in this process.

use std::{path::PathBuf, sync::Arc};

use clap::builder::FalseyValueParser;
use hypertide_client::{
    config::{Layer, layered, required, usage},
    endpoints::{Node, make_dir},
    entry::Entry,
    listen::{public_hosts, split},
    process::on_stop_signal,
    systemd,
};
use hypertide_meta::catalog::check_zone;
use hypertide_proto::tls::{Identity, JoinToken};
use serde::Deserialize;
use tokio::sync::watch;

use crate::{
    access::{HOST_DEFAULT, MEMORY_MIB_DEFAULT},
    credentials::{Admission, JoinText},
    serve::{BoundData, DataSettings, SharedSettings},
};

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
        self.options.name.clone().or_else(|| file()?.name).unwrap_or_else(|| "data".to_owned())
    }
}

#[derive(Debug, Default, Deserialize, clap::Args)]
#[serde(default, rename_all = "kebab-case")]
struct Options {
    /// Directory of the node; created if it does not exist.
    #[arg(long, env = "HYPERTIDE_DIR")]
    dir: Option<PathBuf>,
    /// Internal gRPC addresses of access nodes, comma-separated; without them the node waits until
    /// `SELECT add_data_node(...)` adds it to a cluster.
    #[arg(long, env = "HYPERTIDE_ACCESS", value_name = "ADDR,...", value_delimiter = ',')]
    access: Option<Vec<String>>,
    /// Name of the node in the cluster [default: the next free one of d1, d2, ...].
    #[arg(long, env = "HYPERTIDE_NAME")]
    name: Option<String>,
    /// Rack or other group of nodes that may fail together. The replicas of a chunk lie in different zones [default: a zone of
    /// its own].
    #[arg(long, env = "HYPERTIDE_ZONE")]
    zone: Option<String>,
    /// Host or IP address to listen on, for all endpoints without an address of their own [default: 127.0.0.1].
    #[arg(long, env = "HYPERTIDE_HOST")]
    host: Option<String>,
    /// Address of the internal gRPC endpoint [default: port 5461 of the host].
    #[arg(long, env = "HYPERTIDE_RPC", value_name = "ADDR")]
    rpc: Option<String>,
    /// Address of the HTTP endpoint, for health and metrics [default: port 5481 of the host].
    #[arg(long, env = "HYPERTIDE_HTTP", value_name = "ADDR")]
    http: Option<String>,
    /// Host under which other nodes reach this one, if it differs from the one it listens on.
    #[arg(long, env = "HYPERTIDE_ADVERTISE", value_name = "HOST")]
    advertise: Option<String>,
    /// Memory limit for queries in MiB; rows that are not flushed yet may take as much again [default: 1024].
    #[arg(long, env = "HYPERTIDE_MEMORY_MIB", value_name = "MIB")]
    memory_mib: Option<usize>,
    /// Token from `hypertide token create`: the new node gets its certificate, and joins the cluster. Ignored once it has
    /// the certificate.
    #[arg(long, env = "HYPERTIDE_JOIN", value_name = "TOKEN", hide_env_values = true)]
    join: Option<JoinText>,
    /// Let other machines connect without encryption and passwords.
    #[arg(long, env = "HYPERTIDE_INSECURE", value_parser = FalseyValueParser::new())]
    insecure: bool,
}

impl Layer for Options {
    fn or(self, file: Self) -> Self {
        Self {
            dir: self.dir.or(file.dir),
            access: self.access.or(file.access),
            name: self.name.or(file.name),
            zone: self.zone.or(file.zone),
            host: self.host.or(file.host),
            rpc: self.rpc.or(file.rpc),
            http: self.http.or(file.http),
            advertise: self.advertise.or(file.advertise),
            memory_mib: self.memory_mib.or(file.memory_mib),
            join: self.join.or(file.join),
            insecure: self.insecure || file.insecure,
        }
    }
}

impl Options {
    fn settings(self) -> anyhow::Result<DataSettings> {
        let host = self.host.as_deref().unwrap_or(HOST_DEFAULT);
        let or =
            |given: Option<String>, port: u16| given.unwrap_or_else(|| format!("{host}:{port}"));
        self.zone.as_deref().map(check_zone).transpose().map_err(usage)?;
        Ok(DataSettings {
            zone: self.zone,
            dir: required(self.dir, "dir")?,
            name: self.name.unwrap_or_default(),
            access: self.access.unwrap_or_default(),
            shared: SharedSettings {
                rpc: or(self.rpc, 5461),
                http: or(self.http, 5481),
                advertise: self.advertise,
                memory_bytes: self.memory_mib.unwrap_or(MEMORY_MIB_DEFAULT) << 20,
                identity: None,
                insecure: self.insecure,
            },
        })
    }
}

/// Runs the node until it gets SIGTERM or SIGINT, or fails.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let options = layered(args.options, args.config.as_deref())?;
    let token = options.join.as_ref().map(JoinText::token).transpose()?;
    let mut settings = options.settings()?;
    let access = token.iter().flat_map(|token| &token.access).chain(&settings.access);
    let SharedSettings { rpc, advertise, .. } = &settings.shared;
    if let Some(other) = node_out_of_reach(&public_hosts(&[rpc], advertise.as_deref())?, access) {
        tracing::warn!(
            "only this machine can reach this node at {rpc}, but the cluster has an access node at {other}: set `host`"
        );
    }
    systemd::report_starting();
    settings.dir = make_dir(&settings.dir)?;
    settings.shared.identity = identity(&settings, token.as_ref()).await?;
    let entry = Entry::read(&settings.dir)?;
    if let (true, Some(Entry::Join(access))) = (settings.access.is_empty(), &entry) {
        settings.access.clone_from(access);
    }
    let dir = settings.dir.clone();
    let served = move |_: &Node| {
        systemd::report_serving();
        // From now on, the node itself remembers the access nodes.
        if entry.is_some()
            && let Err(error) = Entry::finish(&dir)
        {
            tracing::error!("{error:#}");
        }
    };
    let node = BoundData::bind(settings).await?;
    let (stop, shutdown) = watch::channel(false);
    on_stop_signal(stop)?;
    let outcome = node.run(shutdown, served).await;
    outcome.inspect_err(|error| tracing::error!("data node failed: {error:#}"))
}

async fn identity(
    settings: &DataSettings,
    token: Option<&JoinToken>,
) -> anyhow::Result<Option<Arc<Identity>>> {
    let SharedSettings { rpc, http, advertise, insecure, .. } = &settings.shared;
    let admission = Admission {
        dir: &settings.dir,
        access: None,
        hosts: public_hosts(&[rpc, http], advertise.as_deref())?,
        token,
        insecure: *insecure,
    };
    admission.identity().await
}

/// Returns an access node at another host, if this node has only the default host.
fn node_out_of_reach<'a>(
    own_hosts: &[String],
    mut access: impl Iterator<Item = &'a String>,
) -> Option<&'a String> {
    let is_local = |host: &str| [HOST_DEFAULT, "localhost", "[::1]"].contains(&host);
    let other = access.find(|address| split(address).is_ok_and(|(host, _)| !is_local(host)));
    other.filter(|_| own_hosts.iter().all(|host| is_local(host)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_host_does_not_fit_a_cluster_of_several_machines() {
        let warns = |own: &str, access: &str| {
            node_out_of_reach(&[own.to_owned()], [access.to_owned()].iter()).is_some()
        };
        assert!(warns("127.0.0.1", "db1:5460"));
        assert!(!warns("127.0.0.1", "localhost:5460") && !warns("db2", "db1:5460"));
    }
}
