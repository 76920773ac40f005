//! C29: a lock has one holder at a time. Each holder counts the turns of its lock and appends that number, so the committed
//! numbers are 0, 1, 2 and so on. A holder may lose its lock in a fault, but then it must not commit.

use std::collections::BTreeMap;

use super::answered_pairs;
use crate::{
    checker::{Verdict, evidence::Evidence, violation},
    history::{LockAction, Op},
};

pub(crate) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C29", "no lock has two holders");
    let mut holders: BTreeMap<(u64, i64), &Op> = BTreeMap::new();
    for (op, action, pairs) in answered_pairs(evidence) {
        if let (LockAction::TakeTurn { lock, .. }, [turn]) = (action, pairs) {
            let first = *holders.entry(*turn).or_insert(op);
            verdict.fact(first.id == op.id, || {
                violation(
                    format_args!("two holders of the lock {lock:?} took turn {}", turn.1),
                    &[first.id, op.id],
                )
            });
        } else if *action == LockAction::Turns {
            for turns in pairs.chunk_by(|one, next| one.0 == next.0) {
                verdict.checked += 1;
                if let Some((due, (lock, turn))) =
                    (0_i64..).zip(turns).find(|(due, (_, turn))| due != turn)
                {
                    verdict.violate(violation(
                        format_args!("lock {lock} has turn {turn} in place of {due}"),
                        &[op.id],
                    ));
                }
            }
            for (turn, holder) in holders.iter().filter(|(_, holder)| holder.end_us < op.start_us) {
                verdict.fact(pairs.binary_search(turn).is_ok(), || {
                    violation(
                        format_args!("committed turn {turn:?} is missing"),
                        &[holder.id, op.id],
                    )
                });
            }
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        checker::plant::Plant,
        history::{Action, TurnLock},
    };

    fn count_violations(acknowledged: &[i64], read: &[(u64, i64)]) -> u64 {
        let mut plant = Plant::default();
        for turn in acknowledged {
            let action = LockAction::TakeTurn { lock: TurnLock::Advisory, held_ms: 0 };
            plant.append(Action::Locking(action), Ok(&[(0, *turn)]));
        }
        plant.append(Action::Locking(LockAction::Turns), Ok(read));
        plant.verdict("C29").found
    }

    #[test]
    fn a_turn_that_is_taken_twice_or_lost_is_found() {
        assert_eq!(count_violations(&[0, 2], &[(0, 0), (0, 1), (0, 2), (1, 0)]), 0);
        assert_eq!(count_violations(&[0, 0], &[(0, 0)]), 1);
        assert_eq!(count_violations(&[0], &[(0, 0), (0, 0)]), 1, "one holder got no answer");
        assert_eq!(count_violations(&[0, 1], &[(0, 0)]), 1);
    }
}
