//! C16: failures are clean. No node panics; every error has an SQLSTATE that is meant for clients; no statement fails
//! unless a fault is active or has just ended; every node stops on request; no node uses too many resources
//! ([`usage`]).

use super::{Verdict, evidence::Evidence, usage, violation};
use crate::history::{Action, HousekeepingAction, LockAction, Op, Outcome, Path};

/// Seconds after a fault in which statements may still fail.
pub(super) const GRACE_SECONDS: u64 = 10;
/// Without a fault, at most one of this many statements may fail.
const PER_FAILURE: u64 = 1_000;

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C16", "failures are clean");
    for complaint in &evidence.closing.complaints {
        let sound = !complaint.line.contains("panicked")
            && (!evidence.faults.is_empty() || !complaint.line.contains(" ERROR "));
        verdict
            .fact(sound, || violation(format_args!("{}: {}", complaint.node, complaint.line), &[]));
    }
    for node in &evidence.closing.unstoppable {
        verdict.violate(violation(format_args!("{node} did not stop on request"), &[]));
    }
    for op in &evidence.ops {
        verdict.fact(!op.state.starts_with("XX"), || {
            violation(
                format_args!(
                    "{} {} failed with {}: {}",
                    op.action.name(),
                    op.id,
                    op.state,
                    op.message
                ),
                &[op.id],
            )
        });
    }
    quiet_times(evidence, &mut verdict);
    usage::check(evidence, &mut verdict);
    verdict
}

/// Returns true for a statement of the load that ran while no fault was active.
pub(super) fn is_quiet(evidence: &Evidence, op: &Op) -> bool {
    let grace = evidence.config.limit_us(GRACE_SECONDS);
    let mut faults = evidence.faults.iter();
    !op.closing
        && faults.all(|fault| op.end_us < fault.start_us || op.start_us > fault.end_us + grace)
}

/// Checks the statements that ran while no fault was active.
fn quiet_times(evidence: &Evidence, verdict: &mut Verdict) {
    let (mut all, mut failed) = (0, Vec::new());
    for op in evidence.ops.iter().filter(|op| is_quiet(evidence, op)) {
        all += 1;
        if op.outcome != Outcome::Ok && !expected(op) {
            failed.push(op);
        }
    }
    let few = failed.len() as u64 * PER_FAILURE <= all;
    verdict.fact(few, || {
        let ids: Vec<u64> = failed.iter().take(5).map(|op| op.id).collect();
        let first = failed.first().map(|op| format!("{} {}", op.state, op.message));
        let what = format!(
            "{} of {all} statements failed without a fault: {}",
            failed.len(),
            first.unwrap_or_default()
        );
        violation(what, &ids)
    });
}

/// Returns true if the workload expects this failure. C28 judges the errors of conflicts more strictly.
pub(super) fn expected(op: &Op) -> bool {
    let is_conflict = matches!(op.state.as_str(), "40001" | "40P01" | "55P03");
    match op.action {
        _ if op.cancelled && op.state == "57014" => true,
        Action::Migrate { .. }
        | Action::Enter { .. }
        | Action::Locking(
            LockAction::TakeTurn { .. } | LockAction::Enqueue { .. } | LockAction::RunJob { .. },
        ) => is_conflict,
        Action::Locking(LockAction::AddChild { .. } | LockAction::ReplaceParent { .. }) => {
            is_conflict || op.state == "23503"
        }
        // There is no log between its RENAME and the next CREATE.
        Action::Housekeeping(HousekeepingAction::AppendLog { .. }) => {
            is_conflict || op.state == "42P01"
        }
        Action::Housekeeping(
            HousekeepingAction::RotateLog | HousekeepingAction::Advance { .. },
        ) => is_conflict,
        Action::Refresh { .. } => op.state == "55P03",
        Action::Create(_) => op.state == "42P07",
        Action::Drop(_) => op.state == "42P01",
        // Another transaction changed the same rows: the statement can be retried.
        Action::Put { .. }
        | Action::Claim { .. }
        | Action::Revise { .. }
        | Action::Transfer { .. }
        | Action::Count { .. }
        | Action::Swap { .. } => is_conflict || op.state == "23505",
        Action::Insert { path: Path::Cancelled, .. } => op.state == "57014",
        _ => op.state == "cut",
    }
}

#[cfg(test)]
mod tests {
    use super::super::{evidence::Complaint, plant::Plant};

    #[test]
    fn a_cancel_excuses_only_its_own_error_and_no_effect() {
        let mut plant = Plant::default();
        plant.failed_insert(1, 0, 10);
        for (cancelled, state, found) in
            [(false, "57014", 1), (true, "57P03", 1), (true, "57014", 0)]
        {
            plant.evidence.ops[0].cancelled = cancelled;
            plant.evidence.ops[0].state = state.into();
            assert_eq!(plant.verdict("C16").found, found, "{cancelled} {state}");
        }
        plant.read_all(20, 30, &plant.uids(1));
        assert!(plant.verdict("C2").found > 0);
    }

    #[test]
    fn a_panic_is_found() {
        let mut plant = Plant::default();
        let line = "thread 'main' panicked at src/x.rs".to_owned();
        plant.evidence.closing.complaints.push(Complaint { node: "d1".into(), line });
        assert_eq!(plant.verdict("C16").found, 1);
    }

    #[test]
    fn an_internal_error_is_found() {
        let mut plant = Plant::default();
        for wid in 0..2_000 {
            plant.insert(wid, wid, wid + 1);
        }
        let insert = plant.failed_insert(9_999, 0, 10);
        assert_eq!(plant.verdict("C16").found, 0);
        plant.evidence.ops[insert as usize].state = "XX000".into();
        assert_eq!(plant.verdict("C16").found, 1);
    }

    #[test]
    fn failures_without_a_fault_and_nodes_that_do_not_end_are_found() {
        let mut plant = Plant::default();
        for wid in 0..100 {
            plant.insert(wid, wid, wid + 1);
        }
        plant.failed_insert(101, 0, 10);
        assert_eq!(plant.verdict("C16").found, 1);
        plant.evidence.closing.unstoppable.push("d1".into());
        assert_eq!(plant.verdict("C16").found, 2);
    }
}
