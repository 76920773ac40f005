//! C32: a large transaction is whole or absent. One that failed is absent. One that was acknowledged or read stays until a later
//! one has committed; only then may the client drop it.

use std::collections::BTreeMap;

use crate::{
    checker::{Verdict, evidence::Evidence, violation},
    history::{Action, Answer, LockAction, Op, Outcome},
};

pub(crate) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C32", "large transactions are whole or absent");
    let mut sums = BTreeMap::new();
    for op in evidence.ops.iter().filter(|op| op.outcome != Outcome::Fail) {
        if let Action::Locking(LockAction::Load(load)) = op.action {
            sums.insert(load.wid, (load.rows * (load.rows + 1) / 2).cast_signed());
        }
    }
    // The first operation that proved each load.
    let mut certain: BTreeMap<u64, &Op> = BTreeMap::new();
    for op in evidence.ops.iter().filter(|op| op.outcome == Outcome::Ok) {
        if let Action::Locking(LockAction::Load(load)) = op.action {
            certain.entry(load.wid).or_insert(op);
        } else if let (Action::Locking(LockAction::Loads), Answer::Pairs { pairs, .. }) =
            (&op.action, &op.answer)
        {
            if let Some((wid, proof)) =
                certain.iter().rfind(|(_, proof)| proof.end_us < op.start_us)
            {
                verdict.fact(pairs.iter().any(|(seen, _)| seen >= wid), || {
                    violation(format_args!("committed load {wid} is missing"), &[proof.id, op.id])
                });
            }
            for (wid, sum) in pairs {
                let due = sums.get(wid);
                verdict.fact(due == Some(sum), || {
                    violation(
                        format_args!("load {wid} has the sum {sum}, expected {due:?}"),
                        &[op.id],
                    )
                });
                certain.entry(*wid).or_insert(op);
            }
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checker::plant::Plant, history::BulkLoad};

    /// Returns the violations in reads after load 1, which has committed, and load 2 with this outcome.
    fn count_violations(outcome: Outcome, reads: &[&[(u64, i64)]]) -> u64 {
        let mut plant = Plant::default();
        for (wid, outcome) in [(1, Outcome::Ok), (2, outcome)] {
            let load = BulkLoad {
                wid,
                rows: 4,
                is_random: false,
                updates: false,
                commits: true,
                held_ms: 0,
            };
            plant.op((0, wid), Action::Locking(LockAction::Load(load)), outcome, Answer::Nothing);
        }
        for read in reads {
            plant.append(Action::Locking(LockAction::Loads), Ok(read));
        }
        plant.verdict("C32").found
    }

    #[test]
    fn a_partial_a_lost_and_an_aborted_load_are_found() {
        assert_eq!(
            count_violations(Outcome::Info, &[&[(1, 10)], &[(1, 10), (2, 10)], &[(2, 10)]]),
            0
        );
        assert_eq!(count_violations(Outcome::Info, &[&[(1, 10), (2, 6)]]), 1);
        assert_eq!(count_violations(Outcome::Info, &[&[(1, 10), (2, 10)], &[(1, 10)]]), 1);
        assert_eq!(count_violations(Outcome::Ok, &[&[(1, 10)]]), 1);
        assert_eq!(count_violations(Outcome::Fail, &[&[(1, 10), (2, 10)]]), 1);
    }
}
