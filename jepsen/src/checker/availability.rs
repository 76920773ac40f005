//! C21: writes and reads go on under faults that the cluster must survive: the disk of a data node is full or hangs, a
//! data node stops while the leader's clock is behind, or two access nodes run heavy statements.
//!
//! - From the start of such a fault to its end, acknowledgements are never more than [`PAUSE_SECONDS`] apart.
//! - Of the statements sent later than [`PAUSE_SECONDS`] after the start and ended during the fault, at least
//!   [`OK_PERCENT`] succeed. A few could succeed even without a failover, because they need no chunk of the affected node.

use super::{Verdict, clean::expected, evidence::Evidence, violation};
use crate::{
    history::{Op, Outcome},
    nemesis::plan::{Record, Trial},
};

/// Longest pause that a failover may cause, in seconds.
const PAUSE_SECONDS: u64 = 5;
/// Minimum percentage of successful statements after that time.
const OK_PERCENT: usize = 90;

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C21", "writes and reads go on under faults of single nodes");
    for fault in &evidence.faults {
        let Some(trial) = fault.trial else { continue };
        for (writes, word) in [(true, "write"), (false, "read")] {
            let wanted = |op: &&Op| op.action.writes() == writes && !op.closing;
            let ops: Vec<&Op> = evidence.ops.iter().filter(wanted).collect();
            if !ops.is_empty() {
                let limit_us = evidence.config.limit_us(PAUSE_SECONDS);
                judge((fault, trial), (&ops, word), limit_us, &mut verdict);
            }
        }
    }
    verdict
}

/// Checks the statements of one kind under one fault. They are in order of their ends.
fn judge(
    (fault, trial): (&Record, Trial),
    (ops, word): (&[&Op], &str),
    limit_us: u64,
    verdict: &mut Verdict,
) {
    let Trial { start_us, end_us } = trial;
    // A fault shorter than the limit shows nothing.
    if end_us - start_us <= limit_us {
        return;
    }
    let during = format!("during {} of {}", fault.event.kind.name(), fault.nodes.join(", "));
    let acks = ops.iter().filter(|op| op.outcome == Outcome::Ok).map(|op| op.end_us);
    let within = acks.filter(|at| (start_us..end_us).contains(at));
    let times: Vec<u64> = std::iter::once(start_us).chain(within).chain([end_us]).collect();
    let pause = times.array_windows().map(|[one, next]| next - one).max().unwrap_or_default();
    verdict.fact(pause <= limit_us, || {
        violation(format_args!("no {word} succeeded for {} ms {during}", pause / 1000), &[])
    });
    // A statement that outlasts this fault may fail because of the next one.
    let later = ops.iter().filter(|op| op.start_us >= start_us + limit_us && op.end_us <= end_us);
    let later: Vec<&&Op> = later.filter(|op| !expected(op)).collect();
    let failed: Vec<u64> =
        later.iter().filter(|op| op.outcome != Outcome::Ok).map(|op| op.id).collect();
    let few = failed.len() * 100 <= later.len() * (100 - OK_PERCENT);
    verdict.fact(few, || {
        let (failures, all) = (failed.len(), later.len());
        let first = failed.get(..5).unwrap_or(&failed);
        violation(format_args!("{failures} of {all} later {word}s failed {during}"), first)
    });
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::nemesis::plan::{Event, Kind, Status, Target};

    const SECOND: u64 = 1_000_000;

    /// Returns a history with a hanging disk from second 10 to 30.
    fn plant() -> Plant {
        let mut plant = Plant::default();
        let nodes = vec!["d1".to_owned()];
        let target = Target::Nodes(nodes.clone());
        let (id, at_ms, for_ms, salt) = (0, 0, 0, 0);
        plant.evidence.faults.push(Record {
            event: Event { id, at_ms, for_ms, kind: Kind::Hang, target, salt, after_acks: None },
            nodes,
            status: Status::Installed,
            effective: true,
            start_us: 0,
            end_us: 40 * SECOND,
            acks: 0,
            proof: String::new(),
            trouble: String::new(),
            trial: Some(Trial { start_us: 10 * SECOND, end_us: 30 * SECOND }),
        });
        plant
    }

    #[test]
    fn a_failover_in_time_is_good() {
        let mut plant = plant();
        for second in (0..12).chain(15..40) {
            plant.insert(second, second * SECOND, second * SECOND + 10);
        }
        let verdict = plant.verdict("C21");
        assert_eq!((verdict.checked, verdict.found), (2, 0), "there are no reads");
    }

    #[test]
    fn writes_that_stop_are_found() {
        let mut plant = plant();
        for second in (0..11).chain(30..40) {
            plant.insert(second, second * SECOND, second * SECOND + 10);
        }
        assert_eq!(plant.verdict("C21").found, 1);
        plant.evidence.config.slack = 4.0;
        assert_eq!(plant.verdict("C21").checked, 0, "the fault was too short for such a machine");
    }

    #[test]
    fn writes_that_fail_after_the_fault_are_not_blamed_on_it() {
        let mut plant = plant();
        for second in 0..40 {
            plant.insert(second, second * SECOND, second * SECOND + 10);
        }
        for id in 100..105 {
            plant.failed_insert(id, 29 * SECOND, 41 * SECOND);
        }
        assert_eq!(plant.verdict("C21").found, 0);
    }

    #[test]
    fn single_writes_that_get_through_do_not_hide_that_most_fail() {
        let mut plant = plant();
        for second in 0..40 {
            plant.insert(second, second * SECOND, second * SECOND + 10);
            if (16..30).contains(&second) {
                plant.failed_insert(100 + second, second * SECOND, second * SECOND + 20);
            }
        }
        assert_eq!(plant.verdict("C21").found, 1);
    }
}
