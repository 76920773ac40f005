//! Command line of Hypertide's fault-injection harness.
//!
//! The harness runs the binary `hypertide` as real processes, and uses only its public endpoints and process signals.
//!
//! - [`workload`] defines the statements of the clients; [`load`] runs them through [`client`] and [`flight`];
//!   [`history`] defines the records of statements and results.
//! - [`cluster`] starts and stops the processes, each in its own network namespace if possible.
//! - [`nemesis`] injects faults according to a schedule that is derived from the seed, and proves that each had an
//!   effect.
//! - [`backup`] makes backups during the faults, and restores them to other clusters.
//! - [`archive`] does the same with moments of the archive, and tiers chunks.
//! - [`checker`] checks the properties, each with a pure function of the recorded evidence; [`results`] and
//!   [`timeline`] report the results.
//! - [`run`] performs one run, [`suite`] many; [`shrink`] searches for a smaller set of faults that still fails.
//! - [`planted`] runs servers with known bugs, which the checkers must find.

#![expect(clippy::print_stdout, reason = "standard output is what the command line answers on")]

mod archive;
mod backup;
mod checker;
mod client;
mod closing;
mod cluster;
mod config;
mod flight;
mod history;
mod load;
mod metrics;
mod nemesis;
mod planted;
mod results;
mod run;
mod seed;
mod shrink;
mod suite;
mod summary;
mod timeline;
mod workload;

use std::{
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};

use config::Config;
use nemesis::plan::{Event, Record, Target};
use results::Results;
use run::Run;

/// Run workloads and inject faults on real Hypertide processes, and check the results.
#[derive(Debug, Parser)]
#[command(name = "hypertide-jepsen", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run one workload under a set of faults, and check its history.
    Run(RunArgs),
    /// Run many combinations of workloads and faults, one after the other.
    Suite(suite::Args),
    /// Check a recorded run again.
    Check {
        /// Directory of the run.
        run: PathBuf,
    },
    /// Repeat a recorded run with the same statements and faults.
    Replay {
        /// Directory of the run.
        run: PathBuf,
        /// Directory for the new run [default: that of the old run with `-replay` appended].
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Binary to test [default: the one of the recorded run].
        #[arg(long)]
        binary: Option<PathBuf>,
    },
    /// Search for a smaller set of faults with which a run fails in the same way.
    Shrink {
        /// Directory of the run.
        run: PathBuf,
        /// Maximum number of repetitions of the run.
        #[arg(long, default_value_t = 20)]
        attempts: u32,
    },
    /// Run servers with planted bugs, and verify that the right checker finds each of them.
    Planted(planted::Args),
    /// List all workloads and kinds of faults.
    List,
}

#[derive(Debug, clap::Args)]
struct RunArgs {
    /// Workload to run; see `list`.
    #[arg(long, default_value = "mixed")]
    workload: String,
    /// Kinds or groups of faults, comma-separated; with `none` the cluster stays healthy.
    #[arg(long, alias = "faults", value_delimiter = ',', default_value = "none")]
    nemesis: Vec<String>,
    /// Minutes of load.
    #[arg(long)]
    minutes: Option<u64>,
    /// Seconds of load, if --minutes is not given.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Seed for statements and faults [default: a random one, which is printed].
    #[arg(long)]
    seed: Option<u64>,
    /// Directory for the run [default: runs/WORKLOAD-FAULTS-SEED].
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    shared: SharedArgs,
}

/// Options of every new run.
#[derive(Clone, Debug, clap::Args)]
struct SharedArgs {
    /// Binary to test [default: `hypertide` in the directory of this program].
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Number of access nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    access: u8,
    /// Number of data nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=64))]
    data: u8,
    /// Number of concurrent clients; the workload `lone` always has one, and `small` four times as many.
    #[arg(long, default_value_t = 6)]
    clients: u64,
    /// Mean pause of a client between two statements, in milliseconds.
    #[arg(long, default_value_t = 60)]
    pause_ms: u64,
    /// Factor for all time limits, for a slow machine or a debug build; other checks do not change.
    #[arg(long, default_value_t = 1.0)]
    slack: f64,
    /// Planted bug to activate in a binary that contains some; the run must then fail.
    #[arg(long)]
    planted: Option<String>,
    /// Use loopback addresses with a link proxy between the nodes, even if network namespaces are available.
    #[arg(long)]
    loopback: bool,
    /// Make backups continuously, then restore some of them and compare them with the history.
    #[arg(long)]
    backup: bool,
    /// Use a secured cluster: all connections are encrypted, and clients log in with a password. Without the faults
    /// `delay`, `duplicate` and `reorder`, which read the calls between nodes.
    #[arg(long)]
    secure: bool,
    /// Factor for the frequency of faults.
    #[arg(long, default_value_t = 1.0)]
    rate: f64,
    /// Prolong the run to inject each requested kind of fault that has had no effect yet, up to five times.
    #[arg(long)]
    each_fault: bool,
    /// Keep the data of the nodes even if the run has no violation.
    #[arg(long)]
    keep: bool,
}

impl SharedArgs {
    fn config(
        &self,
        workload: &str,
        names: &[String],
        options: (u64, u64),
    ) -> anyhow::Result<Config> {
        let found = workload::named(workload);
        let found = found.with_context(|| format!("unknown workload {workload:?}; see `list`"))?;
        let faults = nemesis::plan::kinds(names);
        let mut faults = faults.map_err(|name| {
            anyhow::anyhow!("unknown kind or group of faults {name:?}; see `list`")
        })?;
        if self.secure && nemesis::needs_links(&faults) {
            faults.retain(|kind| !nemesis::needs_links(&[*kind]));
            if faults.is_empty() {
                bail!("these faults read the calls between nodes, which --secure encrypts");
            }
        }
        if !(self.slack.is_finite() && self.slack >= 1.0) {
            bail!("--slack must be 1 or more");
        }
        if !(self.rate.is_finite() && self.rate > 0.0) {
            bail!("--rate must be greater than 0");
        }
        let binary = binary(self.binary.as_deref())?;
        let (seed, seconds) = options;
        Ok(Config {
            workload: workload.to_owned(),
            faults,
            seed,
            seconds,
            access: self.access,
            data: self.data,
            clients: found.conduct.clients(self.clients),
            pause_ms: self.pause_ms,
            slack: self.slack,
            version: version(&binary)?,
            binary: binary.to_string_lossy().into_owned(),
            times: found.times,
            planted: self.planted.clone(),
            loopback: self.loopback,
            backup: self.backup,
            secure: self.secure,
            rate: self.rate,
            each_fault: self.each_fault,
        })
    }
}

fn binary(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    let beside = || {
        let own = std::env::current_exe().context("find this program")?;
        anyhow::Ok(own.with_file_name("hypertide"))
    };
    let path = given.map_or_else(beside, |path| Ok(path.to_owned()))?;
    path.canonicalize()
        .with_context(|| format!("no binary at {}; set its path with --binary", path.display()))
}

fn version(binary: &Path) -> anyhow::Result<String> {
    let output = Command::new(binary).arg("--version").output();
    let output = output.with_context(|| format!("run {}", binary.display()))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Prints the results of a run; returns true if it is valid.
fn report(dir: &Path, results: &Results) -> bool {
    println!("{}", serde_json::to_string_pretty(results).unwrap_or_default());
    let word = if results.valid { "valid" } else { "NOT VALID" };
    eprintln!("{word}: {} (seed {})", dir.display(), results.seed);
    results.valid
}

/// Deletes the data of the nodes, and keeps their logs.
fn tidy_up(dir: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(dir.join("nodes")).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            std::fs::remove_dir_all(entry.path()).context("remove a node's data")?;
        }
    }
    Ok(())
}

async fn run_one(args: RunArgs) -> anyhow::Result<bool> {
    let seed = args.seed.unwrap_or_else(rand::random);
    let seconds = args.minutes.map_or(args.seconds, |minutes| minutes * 60);
    let config = args.shared.config(&args.workload, &args.nemesis, (seed, seconds))?;
    let name = format!("{}-{}-{seed}", args.workload, args.nemesis.join("+"));
    let dir = args.dir.unwrap_or_else(|| Path::new("runs").join(name));
    eprintln!(
        "seed {seed}: {} under {} in {}",
        args.workload,
        args.nemesis.join(", "),
        dir.display()
    );
    let results = Run { config, dir: dir.clone(), schedule: None }.execute().await?;
    if results.valid && !args.shared.keep {
        tidy_up(&dir)?;
    }
    Ok(report(&dir, &results))
}

/// Converts the recorded faults of a run to a schedule: after the same number of acknowledgements, on the same nodes or
/// on the current leader.
fn done(records: Vec<Record>) -> Vec<Event> {
    let begun = records.into_iter().filter(|record| !record.nodes.is_empty());
    let again = |Record { event, nodes, acks, .. }: Record| {
        let target = match event.target {
            Target::Leader => Target::Leader,
            Target::Nodes(_) => Target::Nodes(nodes),
        };
        Event { target, after_acks: Some(acks), ..event }
    };
    let mut events: Vec<Event> = begun.map(again).collect();
    events.sort_by_key(|event| (event.at_ms, event.id));
    events
}

async fn replay(old: &Path, dir: Option<PathBuf>, with: Option<&Path>) -> anyhow::Result<bool> {
    let evidence = run::read(old)?;
    let mut config = evidence.config;
    if let Some(with) = with {
        let path = binary(Some(with))?;
        config.version = version(&path)?;
        config.binary = path.to_string_lossy().into_owned();
    }
    let name = old.file_name().unwrap_or_default().to_string_lossy();
    let dir = dir.unwrap_or_else(|| old.with_file_name(format!("{name}-replay")));
    let schedule = Some(done(evidence.faults));
    let results = Run { config, dir: dir.clone(), schedule }.execute().await?;
    Ok(report(&dir, &results))
}

fn list() {
    println!("workloads");
    for workload in workload::WORKLOADS {
        println!("  {:<10} {}", workload.name, workload.about);
    }
    println!(
        "\nfaults (groups: process, network, links, disk, corruption, files-io, resources, clocks, membership, everything, none)"
    );
    for kind in nemesis::plan::KINDS {
        println!("  {:<10} {}", kind.name(), kind.about().trim());
    }
}

async fn run_verb(verb: Verb) -> anyhow::Result<bool> {
    match verb {
        Verb::Run(args) => run_one(args).await,
        Verb::Suite(args) => suite::run(args).await,
        Verb::Check { run } => Ok(report(&run, &run::judge(&run)?)),
        Verb::Replay { run, dir, binary } => replay(&run, dir, binary.as_deref()).await,
        Verb::Shrink { run, attempts } => shrink::run(&run, attempts).await,
        Verb::Planted(args) => planted::run(args).await,
        Verb::List => {
            list();
            Ok(true)
        }
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("hypertide-jepsen: start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(run_verb(cli.verb)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("hypertide-jepsen: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn faults_are_a_list() {
        let line = "hypertide-jepsen run --workload append --nemesis kill,pause --minutes 2";
        let cli = Cli::try_parse_from(line.split(' ')).expect("it is valid");
        let Verb::Run(args) = cli.verb else { panic!("it is a run") };
        assert_eq!(args.nemesis, ["kill", "pause"]);
        assert_eq!(args.minutes, Some(2));
    }
}
