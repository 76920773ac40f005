//! C28: without a fault, writers wait for each other instead of failing. Each error of a conflict needs its reason:
//!
//! | SQLSTATE | Reason |
//! |---|---|
//! | 40001 | REPEATABLE READ, or a migration that reads before it locks |
//! | 40P01 | a transaction that holds one lock while it asks for another |
//! | 55P03 | a wait behind a long block or a deadlock; a refresh that meets another |

use super::{super::clean::GRACE_SECONDS, LOCK_EXPIRY_SECONDS};
use crate::{
    checker::{Verdict, evidence::Evidence, violation},
    history::{Action, LockAction, MigrationForm, Op},
};

pub(crate) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C28", "writers wait for each other");
    let grace_us = evidence.config.limit_us(GRACE_SECONDS).max(LOCK_EXPIRY_SECONDS * 1_000_000);
    for op in evidence.ops.iter().filter(|op| op.action.writes()) {
        let mut faults = evidence.faults.iter();
        if faults.all(|fault| op.end_us < fault.start_us || op.start_us > fault.end_us + grace_us) {
            verdict.fact(has_reason(evidence, op), || {
                let Op { id, action, state, message, .. } = op;
                violation(
                    format_args!("{} {id} failed with {state}: {message}", action.name()),
                    &[*id],
                )
            });
        }
    }
    verdict
}

/// Returns false for an error of a conflict that the operation must not get.
fn has_reason(evidence: &Evidence, op: &Op) -> bool {
    let mut others = evidence.ops.iter().filter(|other| {
        other.id != op.id && other.start_us <= op.end_us && op.start_us <= other.end_us
    });
    match (op.state.as_str(), &op.action) {
        ("40001", Action::Swap { .. } | Action::Claim { held_ms: Some(_), .. })
        | ("40001", Action::Migrate { form: MigrationForm::SwapTable | MigrationForm::Refill, .. })
        | ("40P01", Action::Put { .. } | Action::Revise { .. })
        | ("40P01", Action::Locking(LockAction::AddChild { .. } | LockAction::ReplaceParent { .. }))
        | ("55P03", Action::Refresh { .. }) => true,
        ("40P01", Action::Transfer { block, .. }) => {
            // Single statements take their rows in one order.
            others.any(|other| matches!(other.action, Action::Transfer { block: rival, .. } if *block || rival))
        }
        ("55P03", Action::Transfer { .. }) => others.any(|other| other.state == "40P01"),
        ("55P03", Action::Count { counter, .. }) => {
            others.any(|other| matches!(other.action, Action::Count { counter: held, held_ms: 1.., .. } if held == *counter))
        }
        ("40001" | "40P01" | "55P03", _) => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checker::plant::Plant, history::Outcome};

    #[test]
    fn a_conflict_without_its_reason_is_found() {
        let transfer = |block| Action::Transfer { wid: 1, block };
        let count = |counter, held_ms| Action::Count { counter, block: true, held_ms };
        let migrate = |form| Action::Migrate { wid: 1, form, held_ms: 0 };
        let enter = || Action::Enter { wid: 2 };
        for (action, state, rival, found) in [
            (transfer(true), "40001", transfer(true), 1),
            (transfer(true), "40P01", transfer(false), 0),
            (transfer(false), "40P01", transfer(false), 1),
            (transfer(true), "55P03", transfer(true), 1),
            (count(0, 0), "40P01", count(0, 0), 1),
            (count(0, 0), "55P03", count(0, 12_000), 0),
            (count(0, 0), "55P03", count(1, 12_000), 1),
            (migrate(MigrationForm::Refill), "40001", enter(), 0),
            (migrate(MigrationForm::LockedRefill), "40001", enter(), 1),
            (enter(), "40001", migrate(MigrationForm::CopyTable), 1),
        ] {
            let mut plant = Plant::default();
            plant.append(action.clone(), Err(Outcome::Fail)).state = state.into();
            plant.append(rival, Ok(&[])).start_us = 0;
            assert_eq!(plant.verdict("C28").found, found, "{action:?} {state}");
        }
    }
}
