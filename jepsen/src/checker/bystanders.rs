//! C36: without a fault, a long transaction and its COMMIT hold up no writer of another table.

use super::{Verdict, clean::is_quiet, evidence::Evidence, violation};
use crate::history::{Action, HousekeepingAction};

/// Time limit in seconds for the INSERT of one row.
const INSERT_SECONDS: u64 = 1;

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C36", "a long transaction holds up no writer of another table");
    for op in &evidence.ops {
        if op.action == Action::Housekeeping(HousekeepingAction::StandBy) && is_quiet(evidence, op)
        {
            let took_us = op.end_us - op.start_us;
            verdict.fact(took_us <= evidence.config.limit_us(INSERT_SECONDS), || {
                violation(format_args!("insert {} took {} ms", op.id, took_us / 1_000), &[op.id])
            });
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};

    #[test]
    fn a_slow_insert_is_found() {
        for (end_us, found) in [(900_000, 0), (1_100_000, 1)] {
            let mut plant = Plant::default();
            plant.append(Action::Housekeeping(HousekeepingAction::StandBy), Ok(&[])).end_us =
                end_us;
            assert_eq!(plant.verdict("C36").found, found, "{end_us}");
        }
    }
}
