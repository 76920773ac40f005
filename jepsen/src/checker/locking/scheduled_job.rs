//! C34: a scheduled job commits at most once for each interval, and exactly once for one that no fault is near.
//!
//! A slack factor of `n` lets `n - 1` intervals pass without a run, since a slow run skips the starts that it outlasts.

use std::collections::{BTreeMap, BTreeSet};

use super::answered_pairs;
use crate::{
    checker::{Verdict, evidence::Evidence, violation},
    history::{LockAction, Op},
    workload::schedule::INTERVAL_SECONDS,
};

/// Time after the end of a fault in which runs may be missing.
const RECOVERY_SECONDS: u64 = 5;

pub(crate) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C34", "a scheduled job runs once in each interval");
    let reads = || answered_pairs(evidence).filter(|(_, action, _)| **action == LockAction::Ticks);
    let Some((last, _, log)) = reads().max_by_key(|(op, ..)| op.start_us) else { return verdict };
    let mut runs: BTreeMap<u64, u64> = BTreeMap::new();
    for (interval, _) in log.iter().filter(|(_, value)| *value == 0) {
        *runs.entry(*interval).or_default() += 1;
    }
    for (interval, count) in &runs {
        verdict.fact(*count == 1, || {
            violation(format_args!("the job ran {count} times for interval {interval}"), &[last.id])
        });
    }
    let present = |pairs: &[(u64, i64)]| {
        pairs.iter().find(|(_, value)| *value == 1).map(|(interval, _)| *interval)
    };
    let calm = reads().filter(|(op, ..)| !op.closing && is_calm(evidence, op));
    let mut calm: BTreeSet<u64> = calm.filter_map(|(.., pairs)| present(pairs)).collect();
    // The harness may have paused the job before its run in this one.
    calm.pop_last();
    let skipped_max = evidence.config.limit_us(1).div_ceil(1_000_000).saturating_sub(1);
    // The first run may begin late in its interval, and outlast the next start.
    let first = runs.keys().next().map_or(0, |first| first + 1);
    for interval in calm.into_iter().filter(|interval| *interval != first) {
        let has_run = runs.range(interval.saturating_sub(skipped_max)..=interval).next().is_some();
        verdict.fact(has_run, || {
            violation(format_args!("the job did not run in interval {interval}"), &[last.id])
        });
    }
    verdict
}

fn is_calm(evidence: &Evidence, op: &Op) -> bool {
    let limit_us = |seconds| evidence.config.limit_us(seconds);
    evidence.faults.iter().all(|fault| {
        fault.end_us + limit_us(RECOVERY_SECONDS) < op.start_us
            || op.end_us + limit_us(INTERVAL_SECONDS) < fault.start_us
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checker::plant::Plant, history::Action};

    #[test]
    fn a_double_run_and_a_missing_one_are_found() {
        for (runs, found) in
            [(&[10, 11, 12, 13][..], 0), (&[10, 11, 12, 12, 13], 1), (&[10, 11, 13], 1), (&[], 4)]
        {
            let mut plant = Plant::default();
            for now in 10..15 {
                let log = runs.iter().filter(|run| **run < now).map(|run| (*run, 0));
                plant.append(
                    Action::Locking(LockAction::Ticks),
                    Ok(&log.chain([(now, 1)]).collect::<Vec<_>>()),
                );
            }
            assert_eq!(plant.verdict("C34").found, found, "{runs:?}");
        }
    }
}
