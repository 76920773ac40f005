//! Tests the checkers with servers that contain planted bugs. Each bug must be found by the right checker, because a
//! checker that never failed proves nothing.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};

use crate::{SharedArgs, cluster::command, results::Results, run::Run, tidy_up};

/// A planted bug, the workload and faults that expose it, and the checkers that must find it.
struct Bug {
    /// Name of its Cargo feature.
    name: &'static str,
    workload: &'static str,
    faults: &'static str,
    /// Checkers of which at least one must find the bug.
    checkers: &'static [&'static str],
    /// Number of data nodes, if it matters.
    data: Option<u8>,
    /// Least length of an attempt.
    seconds_min: u64,
}

const fn bug(
    name: &'static str,
    (workload, faults): (&'static str, &'static str),
    checkers: &'static [&'static str],
) -> Bug {
    Bug { name, workload, faults, checkers, data: None, seconds_min: 0 }
}

const BUGS: [Bug; 19] = [
    bug("bug_no_dedupe", ("retry", "none"), &["C4"]),
    bug("bug_reply_before_apply", ("insert", "none"), &["C1", "C6"]),
    bug("bug_visible_per_chunk", ("insert", "none"), &["C3", "C5"]),
    bug("bug_skip_journal_fsync", ("insert", "power-all,power,kill-all"), &["C1"]),
    bug("bug_ignore_joining", ("insert", "move"), &["C1", "C5"]),
    bug("bug_accept_stale_acks", ("insert", "move"), &["C1", "C5"]),
    bug("bug_truncate_on_checksum_error", ("insert", "flip,zero"), &["C1"]),
    bug("bug_exchange_splits_keys", ("exchange", "none"), &["C9"]),
    bug("bug_forget_erases", ("caggs", "none"), &["C26"]),
    bug("bug_group_ignores_overlap", ("upserts", "none"), &["C12"]),
    // Only segments have indexes, and a data node flushes after a minute.
    Bug { seconds_min: 90, ..bug("bug_index_drops_edge", ("blocks", "none"), &["C12"]) },
    bug("bug_sync_skips_deferred", ("blocks", "power-all,kill-all"), &["C12"]),
    bug("bug_group_keeps_cancelled", ("small", "none"), &["C2"]),
    bug("bug_read_skips_buffer", ("small", "none"), &["C27"]),
    bug("bug_ordered_unchecked", ("keys", "none"), &["C11"]),
    bug("bug_wait_skips_rerun", ("bank", "none"), &["C12"]),
    bug("bug_locks_local", ("locks", "none"), &["C29"]),
    bug("bug_stale_parent_keys", ("family", "none"), &["C31"]),
    // With only two data nodes, no third one can take over the chunks.
    Bug { data: Some(2), ..bug("bug_epoch_rule_off", ("hold", "swing"), &["C12"]) },
];

/// Options of `hypertide-jepsen planted`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Bugs to test, comma-separated [default: all].
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Seconds of load per attempt.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Seconds of load after which the search for a bug fails, summed over its attempts.
    #[arg(long, default_value_t = 600)]
    within: u64,
    /// Seed of the first attempt; it increases by one with each further attempt [default: a random one].
    #[arg(long)]
    seed: Option<u64>,
    /// Directory for the runs.
    #[arg(long, default_value = "runs")]
    dir: PathBuf,
    #[command(flatten)]
    shared: SharedArgs,
}

/// Result of the search for a bug.
struct Found {
    attempts: u64,
    took: Duration,
    /// Results of the last attempt.
    results: Results,
    /// Checkers that found the bug, among those that must.
    by: Vec<String>,
}

/// Searches for every bug; returns true if all were found.
pub(crate) async fn run(args: Args) -> anyhow::Result<bool> {
    if let Some(unknown) = args.only.iter().find(|only| BUGS.iter().all(|bug| bug.name != **only)) {
        bail!("unknown planted bug {unknown:?}");
    }
    let wanted = |bug: &&Bug| args.only.is_empty() || args.only.iter().any(|only| only == bug.name);
    let mut table = String::from(
        "| Bug | Workload | Faults | Found by | Other violations | Seed | Attempts | Total seconds |\n\
         |---|---|---|---|---|---|---|---|\n",
    );
    let mut good = true;
    for bug in BUGS.iter().filter(wanted) {
        let found = look_for(bug, &args).await?;
        good &= !found.by.is_empty();
        table += &line(bug, &found);
        println!("{}", line(bug, &found));
    }
    println!("{table}");
    Ok(good)
}

async fn look_for(bug: &Bug, args: &Args) -> anyhow::Result<Found> {
    let first = args.seed.unwrap_or_else(rand::random);
    let start = Instant::now();
    let mut attempts = 0;
    loop {
        let seed = first.wrapping_add(attempts);
        attempts += 1;
        let results = attempt(bug, args, seed).await?;
        let hurt = |checker: &&&str| results.violation_counts.contains_key(**checker);
        let by: Vec<String> =
            bug.checkers.iter().filter(hurt).map(|name| (*name).to_owned()).collect();
        if !by.is_empty() || (attempts + 1) * args.seconds.max(bug.seconds_min) > args.within {
            return Ok(Found { attempts, took: start.elapsed(), results, by });
        }
    }
}

async fn attempt(bug: &Bug, args: &Args, seed: u64) -> anyhow::Result<Results> {
    let faults: Vec<String> = bug.faults.split(',').map(str::to_owned).collect();
    let shared = SharedArgs {
        planted: Some(bug.name.to_owned()),
        data: bug.data.unwrap_or(args.shared.data),
        ..args.shared.clone()
    };
    let config = shared.config(bug.workload, &faults, (seed, args.seconds.max(bug.seconds_min)))?;
    if !holds(&config.binary, bug.name).await {
        bail!("{} was built without {}", config.binary, bug.name);
    }
    let dir = args.dir.join(format!("{}-{seed}", bug.name));
    eprintln!("{}: {} under {}, seed {seed}", bug.name, bug.workload, bug.faults);
    let results = Run { config, dir: dir.clone(), schedule: None }.execute().await;
    let results = results.with_context(|| format!("{}, seed {seed}", bug.name))?;
    if !args.shared.keep {
        tidy_up(&dir)?;
    }
    Ok(results)
}

/// Returns true if the binary was built with a bug. It then contains the name of the bug, to compare it with the
/// environment variable.
async fn holds(binary: &str, bug: &str) -> bool {
    command::run(&["grep", "-q", "-a", bug, binary]).await.is_ok()
}

fn line(bug: &Bug, found: &Found) -> String {
    let of = |checker: &String| {
        let count = found.results.violation_counts.get(checker).copied().unwrap_or_default();
        format!("{checker}: {count}")
    };
    let by = match found.by.is_empty() {
        true => "**not found**".to_owned(),
        false => found.by.iter().map(of).collect::<Vec<String>>().join(", "),
    };
    let also = found.results.violation_counts.keys().filter(|name| !found.by.contains(name));
    let also: Vec<String> = also.map(of).collect();
    format!(
        "| `{}` | {} | {} | {by} | {} | {} | {} | {} |\n",
        bug.name,
        bug.workload,
        bug.faults,
        if also.is_empty() { "-".to_owned() } else { also.join(", ") },
        found.results.seed,
        found.attempts,
        found.took.as_secs()
    )
}
