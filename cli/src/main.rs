//! The `hypertide` command line: one module per subcommand, built on the other crates.
//!
//! - Servers: [`access`], [`data`] and [`dev`] run the nodes that [`serve`] sets up; [`mod@relay`] forwards calls to
//!   data nodes for access nodes that cannot reach them.
//! - [`cluster`] runs local clusters with one process per node.
//! - For operators: [`node`], [`chunk`], [`rebalance`], [`archive`] and [`catalog`].
//! - [`credentials`] creates secured clusters, and admits new nodes to them.
//!
//! [`hypertide_shell`] has `sql`, and [`hypertide_tools`] the commands that move data. All connect through [`hypertide_client`].

#[macro_use]
extern crate hypertide_client;

mod access;
mod archive;
mod catalog;
mod certificates;
mod chunk;
mod cluster;
mod credentials;
mod data;
mod dev;
mod gauges;
mod guard;
mod help;
mod http;
mod init;
mod logging;
mod manual;
mod node;
mod rebalance;
mod relay;
mod release;
mod serve;
mod status;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use hypertide_client::{config::UsageError, output::is_broken_pipe};
use hypertide_tools::{backup, bench, export, import, load};

use crate::credentials::{issue, token};

/// Stack of a runtime thread: planning recurses once per level of an expression.
const THREAD_STACK_BYTES: usize = 8 << 20;

/// `EX_CONFIG` of `sysexits.h`, after which the unit does not restart a node.
const REFUSED_FOR_GOOD: u8 = 78;

/// Hypertide: a distributed time-series SQL database.
#[derive(Debug, Parser)]
#[command(name = "hypertide", version = release::RELEASE.as_str(), propagate_version = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a whole cluster in one process, for development.
    Dev(dev::Args),
    /// Run an access node: SQL endpoints and a member of the Raft group that holds the catalog.
    Access(access::Args),
    /// Run a data node: a chunk store that access nodes write to and read from.
    Data(data::Args),
    /// Create a cluster: its certificates and first password, or the Raft group of an open cluster.
    ///
    /// For a secured cluster, run it once for the first access node: `hypertide init --dir DIR --host HOST`. The other
    /// nodes join with `hypertide token create`.
    Init(init::Args),
    /// Let new nodes join a secured cluster.
    #[command(subcommand)]
    Token(token::Verb),
    /// Create certificates for roles, operators and nodes of a secured cluster, and revoke them.
    #[command(subcommand)]
    Cert(issue::Verb),
    /// Start, stop and inspect a local cluster that runs each node as a process.
    #[command(subcommand)]
    Cluster(cluster::Verb),
    /// List, drain and remove nodes of a cluster, and add access nodes.
    #[command(subcommand)]
    Node(node::Verb),
    /// List, move, copy and check the chunks of a cluster.
    #[command(subcommand)]
    Chunk(chunk::Verb),
    /// Turn the rebalancing of chunks between data nodes on or off, and show its progress.
    #[command(subcommand)]
    Rebalance(rebalance::Verb),
    /// Back up continuously to a folder or an S3 bucket, and restore any moment.
    #[command(subcommand)]
    Archive(archive::Verb),
    /// Run SQL: one command, a script, or a shell that answers as psql does.
    Sql(hypertide_shell::Args),
    /// Load CSV, JSON Lines or Parquet files into a table.
    Load(load::Args),
    /// Move a database in from PostgreSQL or TimescaleDB.
    Import(import::Args),
    /// Write the rows of a table at one snapshot as Parquet files, to a directory or to S3.
    ///
    /// Each time slice of a hypertable becomes one file, without the generated columns. The list of files, `_manifest.json`,
    /// is written last: an export without it is incomplete. `hypertide load --table NAME DIR/*.parquet` reads the rows back.
    Export(export::Args),
    /// Back up the tables of a cluster at one snapshot, verify a backup, or restore it.
    #[command(subcommand)]
    Backup(backup::Verb),
    /// Rebuild the catalog from the directories of the data nodes, after the access nodes were lost.
    #[command(subcommand)]
    Catalog(catalog::Verb),
    /// Generate test data and measure ingest and query performance.
    #[command(subcommand)]
    Bench(bench::Verb),
    /// Print the script that completes these commands in a shell.
    Completions {
        /// The shell. For bash, use: source <(hypertide completions bash)
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of these commands.
    Man {
        /// Directory for the pages; created if it does not exist.
        dir: std::path::PathBuf,
    },
}

impl Verb {
    /// Returns the name printed at the start of each log line; `None` for subcommands that log only errors by default.
    fn log_name(&self) -> Option<String> {
        match self {
            Self::Dev(_) => Some("dev".to_owned()),
            Self::Access(args) => Some(args.log_name()),
            Self::Data(args) => Some(args.log_name()),
            _ => None,
        }
    }

    async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Dev(args) => dev::run(args).await,
            Self::Access(args) => access::run(args).await,
            Self::Data(args) => data::run(args).await,
            Self::Init(args) => init::run(args).await,
            Self::Token(verb) => token::run(verb).await,
            Self::Cert(verb) => issue::run(verb).await,
            Self::Cluster(verb) => cluster::run(verb).await,
            Self::Node(verb) => node::run(verb).await,
            Self::Chunk(verb) => chunk::run(verb).await,
            Self::Archive(verb) => archive::run(verb).await,
            Self::Rebalance(verb) => rebalance::run(verb).await,
            Self::Sql(args) => hypertide_shell::run(args).await,
            Self::Load(args) => load::run(args).await,
            Self::Import(args) => import::run(args).await,
            Self::Export(args) => export::run(args).await,
            Self::Backup(verb) => backup::run(verb).await,
            Self::Catalog(verb) => catalog::run(verb).await,
            Self::Bench(verb) => bench::run(verb).await,
            Self::Completions { shell } => manual::print_completions(Cli::command(), shell),
            Self::Man { dir } => manual::write_man_pages(Cli::command(), &dir),
        }
    }
}

/// Plans and messages are many small allocations that one thread makes and another frees, for which the allocator of the C
/// library is slow.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let mut command = help::with_groups(Cli::command());
    let cli = Cli::from_arg_matches(&command.get_matches_mut());
    let cli = cli.unwrap_or_else(|error| error.format(&mut command).exit());
    // Directories hold users' data, so only their owner may read them. Set before any thread starts.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    hypertide_storage::quiet_contained_panics();
    match logging::install(cli.verb.log_name()).and_then(|()| execute(cli.verb)) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader closed the pipe, as in `hypertide sql -c ... | head`.
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            note!("hypertide: {error:#}");
            let usage = error.downcast_ref::<UsageError>().is_some();
            ExitCode::from(if usage { 2 } else { exit_code_of_refusal(&error).unwrap_or(1) })
        }
    }
}

fn execute(verb: Verb) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_stack_size(THREAD_STACK_BYTES)
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(verb.run());
    // A thread that still reads a terminal or a file must not hold up the exit.
    hypertide_query::shut_down_in_background(runtime);
    outcome
}

/// Returns the exit code for an error that each further start of a service would repeat. Outside systemd it stays 1.
fn exit_code_of_refusal(error: &anyhow::Error) -> Option<u8> {
    let is_lasting = error.chain().any(|cause| {
        matches!(cause.downcast_ref(), Some(hypertide_meta::Error::Identity(_)))
            || matches!(cause.downcast_ref(), Some(hypertide_storage::Error::Identity(_)))
    });
    (is_lasting && std::env::var_os("NOTIFY_SOCKET").is_some()).then_some(REFUSED_FOR_GOOD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
