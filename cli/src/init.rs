//! `hypertide init`: creates a cluster of access nodes on several machines.
//!
//! A secured cluster begins with one node, whose certificates and password this command creates; others join it by
//! token. With access nodes that are open, or got their certificates otherwise, the command forms their Raft group.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Context;
use hypertide_client::{
    config::usage,
    format::count,
    login::{Login, LoginArgs},
};
use hypertide_proto::ids::AccessId;

use crate::{access::HOST_DEFAULT, credentials::first_node};

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Directory of the first access node of a new, secured cluster.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Host name or IP address under which others reach the first node; repeat the option for each [default: 127.0.0.1].
    #[arg(long, requires = "dir")]
    host: Vec<String>,
    /// Number of the first node.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// For nodes that are open or already have certificates, instead of --dir: internal gRPC addresses of all access
    /// nodes, comma-separated.
    #[arg(long, env = "HYPERTIDE_ACCESS", value_name = "ADDR,...", value_delimiter = ',')]
    access: Vec<String>,
    /// Directory with ca.crt and the operator's certificate, for nodes that have certificates.
    #[arg(long, env = "HYPERTIDE_CERTS", value_name = "DIR")]
    certs: Option<PathBuf>,
    /// Seconds to wait until all access nodes answer; with --access.
    #[arg(long, default_value_t = 30)]
    timeout: u64,
}

/// Prepares the first node of a secured cluster, or forms the Raft group of running access nodes.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    if let Some(dir) = &args.dir {
        let hosts = match args.host.is_empty() {
            true => vec![HOST_DEFAULT.to_owned()],
            false => args.host,
        };
        return first_node::prepare(dir, AccessId(args.id), &hosts);
    }
    if args.access.is_empty() {
        return Err(usage(
            "give the directory of the first access node with --dir; for an open cluster, the addresses of all access \
             nodes with --access",
        ));
    }
    for address in &args.access {
        hypertide_client::listen::split(address)?;
    }
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    let login = LoginArgs { certs: args.certs, ..LoginArgs::default() };
    let channels = Login::find(&login, None)?.channels()?;
    let formed = hypertide_meta::init_cluster(&channels, &args.access, deadline).await;
    let cluster = formed.context("form the cluster")?;
    say!("cluster {cluster}: {}", count(args.access.len() as u64, "access node"));
    Ok(())
}
