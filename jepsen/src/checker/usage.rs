//! Resource usage, a part of C16: memory stays below a limit and does not keep growing, and files that were opened for
//! the load are closed afterwards.
//!
//! - The resident memory of a process never exceeds the limit for queries plus [`OTHER_MIB`].
//! - Once it is warm, a process that runs long enough does not keep growing by more than [`GROWTH_MIB_MAX`] a minute.
//!   The medians of four quarters of its time are compared. A single step between two quarters, as a Raft snapshot of
//!   the catalog causes, is not steady growth.
//! - When the load is over, a process has at most [`FILES_MORE_MAX`] more file descriptors than at the beginning, apart
//!   from one for the file of each of its chunks, also of those that it keeps for older snapshots.
//!   Processes that are starting do not count.

use std::collections::BTreeMap;

use super::{
    Verdict,
    evidence::{Evidence, Usage},
    violation,
};
use crate::config::MEMORY_MIB;

/// Memory limit in addition to that for queries, in MiB: for the program, caches, and rows that are not flushed yet.
const OTHER_MIB: u64 = 256;
/// Maximum growth of a warm process from each quarter of its time to the next, in MiB per minute.
const GROWTH_MIB_MAX: f64 = 4.0;
/// Seconds after which a process is warm.
const WARM_SECONDS: u64 = 120;
/// Minimum running time of a warm process for which growth is checked, in seconds.
const STEADY_SECONDS_MIN: u64 = 180;
/// Maximum number of additional file descriptors compared with the beginning.
const FILES_MORE_MAX: u64 = 16;
/// Number of first samples; the lowest of them is the value at the beginning.
const FIRST_SAMPLES: usize = 3;

pub(super) fn check(evidence: &Evidence, verdict: &mut Verdict) {
    let mut by_node: BTreeMap<&str, Vec<&Usage>> = BTreeMap::new();
    for usage in &evidence.usage {
        by_node.entry(&usage.node).or_default().push(usage);
    }
    for (node, samples) in by_node {
        resident(node, &samples, verdict);
        let load = samples.iter().filter(|sample| sample.at_us <= evidence.closing.stopped_us);
        let load: Vec<&Usage> = load.copied().collect();
        for process in load.chunk_by(|one, next| one.pid == next.pid) {
            growth(node, process, verdict);
        }
        files(evidence, (node, &samples), verdict);
    }
}

fn resident(node: &str, samples: &[&Usage], verdict: &mut Verdict) {
    let limit = MEMORY_MIB + OTHER_MIB;
    let most = samples.iter().map(|sample| sample.rss_kib).max().unwrap_or_default() / 1024;
    verdict.fact(most <= limit, || {
        violation(format_args!("{node} used {most} MiB of memory, the limit is {limit} MiB"), &[])
    });
}

fn growth(node: &str, process: &[&Usage], verdict: &mut Verdict) {
    let Some(start) = process.first().map(|sample| sample.at_us + WARM_SECONDS * 1_000_000) else {
        return;
    };
    let warm: Vec<&Usage> =
        process.iter().filter(|sample| sample.at_us >= start).copied().collect();
    let (Some(first), Some(last)) = (warm.first(), warm.last()) else { return };
    let seconds = (last.at_us - first.at_us) / 1_000_000;
    if seconds < STEADY_SECONDS_MIN {
        return;
    }
    let quarter = |number: u64| {
        let at = |edge: u64| first.at_us + (last.at_us - first.at_us) * edge / 4;
        let within = |sample: &&&Usage| (at(number)..=at(number + 1)).contains(&sample.at_us);
        median(warm.iter().filter(within).map(|sample| sample.rss_kib).collect())
    };
    let medians = [0, 1, 2, 3].map(quarter);
    let minutes = seconds as f64 / 4.0 / 60.0;
    let grown = medians.array_windows().map(|[before, after]| *after as f64 - *before as f64);
    let least = grown.fold(f64::INFINITY, f64::min) / 1024.0 / minutes;
    verdict.fact(least <= GROWTH_MIB_MAX, || {
        let what = format!(
            "{node} kept growing by at least {least:.1} MiB a minute for {seconds} s, from {} to {} MiB",
            medians[0] / 1024,
            medians[3] / 1024
        );
        violation(what, &[])
    });
}

fn files(evidence: &Evidence, (node, samples): (&str, &[&Usage]), verdict: &mut Verdict) {
    let Some(idle_us) = evidence.closing.idle_us else { return };
    let first = samples.iter().filter_map(|sample| sample.files).take(FIRST_SAMPLES).min();
    let idle = samples.iter().filter(|sample| sample.at_us >= idle_us);
    let idle: Vec<u64> = idle.filter_map(|sample| sample.files).collect();
    let (Some(first), false) = (first, idle.is_empty()) else { return };
    let end = median(idle);
    let replicas = evidence.closing.replicas.iter();
    let held = replicas.filter(|replica| replica.node == node).count() as u64;
    let held = evidence.closing.chunk_files.get(node).map_or(held, |files| held.max(*files));
    let limit = first + held + FILES_MORE_MAX;
    verdict.fact(end <= limit, || {
        let what = format!(
            "{node} has {end} file descriptors at the end, {first} at the beginning, and {held} chunks"
        );
        violation(what, &[])
    });
}

fn median(mut values: Vec<u64>) -> u64 {
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{
        super::{evidence::Replica, plant::Plant},
        *,
    };

    const MIB: u64 = 1024;

    /// Returns the samples of one node over ten minutes. `of` returns process id, memory in KiB and file descriptors
    /// for a second. The process is starting in the first one.
    fn plant(of: impl Fn(u64) -> (u64, u64, u64)) -> Plant {
        let mut plant = Plant::default();
        plant.evidence.closing.stopped_us = 600_000_000;
        plant.evidence.closing.idle_us = Some(610_000_000);
        plant.evidence.usage = (0..620)
            .map(|second| {
                let (pid, rss_kib, files) = of(second);
                let files = (second > 0).then_some(files);
                Usage { node: "d1".into(), at_us: second * 1_000_000, pid, rss_kib, files }
            })
            .collect();
        plant
    }

    #[test]
    fn a_node_that_uses_little_is_good() {
        // The process gets warm quickly, and has more files open during the load.
        let memory = |second: u64| (100 + second.min(100)) * MIB;
        let plant = plant(|second| (1, memory(second), if second < 605 { 90 } else { 30 }));
        let verdict = plant.verdict("C16");
        assert_eq!((verdict.found, verdict.checked), (0, 3 + 1), "and one of quiet times");
    }

    #[test]
    fn too_much_memory_is_found() {
        let plant = plant(|second| (1, if second == 300 { 513 * MIB } else { 100 * MIB }, 20));
        assert_eq!(plant.verdict("C16").found, 1);
    }

    #[test]
    fn memory_that_grows_is_found_unless_the_process_ends_in_time() {
        let leak = |second: u64| 100 * MIB + second * MIB / 8;
        assert_eq!(plant(|second| (1, leak(second), 20)).verdict("C16").found, 1);
        let slow = |second: u64| 100 * MIB + second * MIB / 20;
        assert_eq!(plant(|second| (1, slow(second), 20)).verdict("C16").found, 0);
        let step = |second: u64| if second < 350 { 100 * MIB } else { 200 * MIB };
        assert_eq!(plant(|second| (1, step(second), 20)).verdict("C16").found, 0);
        // Processes that run for four minutes are too short to check.
        let often = |second: u64| (second / 240, leak(second % 240), 20);
        assert_eq!(plant(often).verdict("C16").found, 0);
    }

    #[test]
    fn descriptors_that_stay_open_are_found_and_chunks_may_have_theirs() {
        let mut plant = plant(|second| (1, 100 * MIB, 20 + second / 10));
        plant.evidence.closing.replicas = (0..46)
            .map(|chunk| Replica { chunk, node: "d1".into(), ..Replica::default() })
            .collect();
        assert_eq!(plant.verdict("C16").found, 0);
        plant.evidence.closing.replicas.truncate(40);
        assert_eq!(plant.verdict("C16").found, 1);
        for (files, found) in [(46, 0), (42, 1)] {
            plant.evidence.closing.chunk_files.insert("d1".into(), files);
            assert_eq!(plant.verdict("C16").found, found, "with the files of dropped chunks");
        }
        plant.evidence.closing.chunk_files.clear();
        // Chunks on other nodes do not count.
        for replica in &mut plant.evidence.closing.replicas {
            replica.node = "d2".into();
        }
        assert_eq!(plant.verdict("C16").found, 1);
        plant.evidence.closing.idle_us = None;
        assert_eq!(plant.verdict("C16").found, 0, "nobody knows");
    }
}
