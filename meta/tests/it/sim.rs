//! Deterministic simulation of a whole cluster in one thread: three access nodes, four data nodes, writing clients, and
//! faults.
//!
//! The log is a single atomic list, as Raft guarantees. The catalog, the failure detector and the planner are the real
//! ones. Data nodes and coordinators are small state machines whose messages are delayed, lost or late. Time is
//! simulated: a minute of faults takes milliseconds, and a seed always gives the same run.
//!
//! A run has a phase of faults (crashes, wiped disks, lost journals, pauses, slow disks, cuts between any two nodes,
//! lost leaders, lost answers) and a phase of healing. With some seeds, a chunk also loses all its in-sync disks at
//! once, and an operator accepts the loss. Afterwards:
//!
//! - Every acknowledged write is on every in-sync replica exactly once, or on none if it was part of an accepted loss.
//! - Replicas have the catalog's chain, and every chunk has all its replicas.
//! - Nothing is left waiting.
//!
//! `HYPERTIDE_SIM_SEED` runs one seed and prints its steps. `HYPERTIDE_SIM_SEEDS` sets the number of seeds.

#![allow(clippy::indexing_slicing, reason = "a wrong index must end the test")]

mod checks;
mod cluster;
mod data;
mod groups;
mod leader;
mod loss;
mod ordered;
mod writes;

use cluster::{Bug, Cluster, FIRST_DEFAULT_SEED, RUINED_EVERY};

/// Number of seeds in each of the tests, which run in parallel.
const SEEDS: u64 = 50;
/// The same with `HYPERTIDE_LONG_TESTS`, which `scripts/check.sh --long` sets.
const SEEDS_LONG: u64 = 250;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn run_seeds(first: u64) {
    if let Some(seed) = number("HYPERTIDE_SIM_SEED") {
        let mut cluster = Cluster::new(seed, true);
        return cluster.run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }
    let usual = if number("HYPERTIDE_LONG_TESTS").is_some() { SEEDS_LONG } else { SEEDS };
    let least = number("HYPERTIDE_SIM_SEEDS").map_or(usual, |seeds| seeds.div_ceil(4));
    let mut totals = cluster::Totals::default();
    let mut seeds = 0;
    // A repeated write id is the rarest event, so a short sweep goes on until it has met one.
    while seeds < least || (totals.duplicates == 0 && seeds < SEEDS_LONG) {
        let seed = first + seeds;
        seeds += 1;
        let mut cluster = Cluster::new(seed, false);
        cluster.run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        totals.add(&cluster.totals);
    }
    // Runs without events prove nothing.
    assert!(totals.acknowledged > 20 * seeds, "{totals:?}");
    assert!(
        totals.faults > 3 * seeds && totals.joins > seeds && totals.shrinks > seeds / 2,
        "{totals:?}"
    );
    assert!(totals.retried > 0 && totals.duplicates > 0, "{totals:?}");
    assert!(totals.resets > 0 && totals.kept > 0, "{totals:?}");
    // In a ring, a node has two partners. With the default placement, any two of the four nodes share a chunk.
    let resets_per_loss = if first < FIRST_DEFAULT_SEED { 20 } else { 20 * 2 / 3 };
    assert!(
        totals.damaged * resets_per_loss < totals.resets,
        "losing a disk rarely loses a chunk: {totals:?}"
    );
    assert!(totals.accepted > 0 && totals.lost > 0, "{totals:?}");
    assert!(totals.forgotten > 0 || first == FIRST_DEFAULT_SEED, "{totals:?}");
    eprintln!("{seeds} seeds from {first}: {totals:?}");
}

#[test]
fn seeds_of_the_first_part() {
    run_seeds(0);
}

#[test]
fn seeds_of_the_second_part() {
    run_seeds(1_000_000);
}

#[test]
fn seeds_of_the_third_part() {
    run_seeds(2_000_000);
}

#[test]
fn seeds_of_the_fourth_part() {
    run_seeds(3_000_000);
}

#[test]
fn seeds_with_the_default_placement() {
    run_seeds(FIRST_DEFAULT_SEED);
}

#[test]
fn a_seed_gives_one_run() {
    let trace = |seed| {
        let mut cluster = Cluster::new(seed, false);
        cluster.run().unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        (cluster.digest(), format!("{:?}", cluster.totals))
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7).0, trace(8).0);
}

/// Disables a rule and returns the first violation that the seeds find.
fn broken_by(bug: Bug) -> String {
    let seeds = (0..4 * SEEDS_LONG).map(|number| number * RUINED_EVERY);
    let mut broken = seeds.filter_map(|seed| {
        let mut cluster = Cluster::new(seed, false);
        cluster.bug = Some(bug);
        cluster.run().err()
    });
    broken.next().unwrap_or_else(|| panic!("{bug:?} breaks nothing"))
}

#[test]
fn what_waits_for_lost_commits_has_to_be_forgotten() {
    let broken = broken_by(Bug::KeepsWaiting);
    // A later copy may bring what a batch waits for. Then the replica applies a lost commit.
    assert!(broken.contains("waiting") || broken.contains("is at"), "{broken}");
}

#[test]
fn a_replica_that_holds_a_lost_commit_has_to_be_made_anew() {
    let broken = broken_by(Bug::KeepsLost);
    assert!(broken.contains("is at"), "{broken}");
}

#[test]
fn a_removal_has_to_spare_chunks_that_were_copied_back() {
    let broken = broken_by(Bug::DropsUnchecked);
    assert!(broken.contains("lacks a commit"), "{broken}");
}

/// Runs a seed whose clients compete for unique keys.
fn run_ordered(seed: u64, bug: Option<Bug>) -> Result<Cluster, String> {
    let mut cluster = Cluster::new(seed, false);
    cluster.ordered.is_enabled = true;
    cluster.bug = bug;
    cluster.run().map(|()| cluster)
}

#[test]
fn ordered_appends_keep_keys_unique() {
    let seeds = number("HYPERTIDE_SIM_SEEDS").unwrap_or(SEEDS);
    let mut acknowledged = 0;
    let mut found = 0;
    for seed in 0..seeds {
        let cluster =
            run_ordered(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
        acknowledged += cluster.totals.acknowledged;
        found += cluster.ordered.found_keys;
    }
    assert!(
        acknowledged > 20 * seeds && found > 10 * seeds,
        "{acknowledged} written, {found} found"
    );
}

#[test]
fn each_rule_of_ordered_appends_is_needed() {
    for bug in
        [Bug::LookupIncomplete, Bug::FilterNotLoaded, Bug::SealedNotSearched, Bug::NoReservation]
    {
        let broken = (0..SEEDS).find_map(|seed| run_ordered(seed, Some(bug)).err());
        assert!(
            broken.as_ref().is_some_and(|what| what.contains("two rows")),
            "{bug:?}: {broken:?}"
        );
    }
}
