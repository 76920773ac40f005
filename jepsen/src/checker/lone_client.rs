//! C25: without a fault and without a competing client, no statement fails. Rebalancing, compression, moves, and adding
//! or draining a node are no faults. Unlike C16, this allows neither a conflict nor one failure in a thousand.

use super::{
    Verdict,
    clean::{GRACE_SECONDS, expected},
    evidence::Evidence,
    violation,
};
use crate::{
    history::{Op, Outcome},
    nemesis::plan::{Class, Record, Status},
};

/// Class of the SQLSTATEs that report a conflict with another transaction.
const CONFLICT_CLASS: &str = "40";

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C25", "background work fails no statement of a lone client");
    if evidence.config.clients != 1 {
        return verdict;
    }
    let grace_us = evidence.config.limit_us(GRACE_SECONDS);
    let excuses = |fault: &Record, op: &Op| {
        fault.event.kind.class() != Class::Membership
            && fault.status != Status::Skipped
            && op.end_us >= fault.start_us
            && op.start_us <= fault.end_us + grace_us
    };
    for op in &evidence.ops {
        if op.closing || evidence.faults.iter().any(|fault| excuses(fault, op)) {
            continue;
        }
        // For example, the client itself has inserted the key before.
        let provoked = expected(op) && !op.state.starts_with(CONFLICT_CLASS) && op.state != "55P03";
        verdict.fact(op.outcome == Outcome::Ok || provoked, || {
            let Op { id, action, state, message, .. } = op;
            violation(format_args!("{} {id} failed with {state}: {message}", action.name()), &[*id])
        });
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::{
        history::{Action, Answer, Rule},
        nemesis::plan::{Event, Kind, Target},
    };

    /// Returns the number of violations if a statement fails at `start_us`, and a fault lasts for the first 100 µs.
    fn found(clients: u64, kind: Kind, state: &str, start_us: u64) -> u64 {
        let mut plant = Plant::default();
        plant.evidence.config.clients = clients;
        let put = Action::Put { wid: 1, rule: Rule::Strict };
        plant.op((start_us, start_us + 10), put, Outcome::Fail, Answer::Nothing);
        plant.evidence.ops[0].state = state.into();
        let target = Target::Leader;
        plant.evidence.faults.push(Record {
            event: Event { id: 0, at_ms: 0, for_ms: 0, kind, target, salt: 0, after_acks: None },
            nodes: Vec::new(),
            status: Status::Installed,
            effective: true,
            start_us: 0,
            end_us: 100,
            acks: 0,
            proof: String::new(),
            trouble: String::new(),
            trial: None,
        });
        plant.verdict("C25").found
    }

    #[test]
    fn a_failure_during_background_work_is_found() {
        for kind in [Kind::Move, Kind::Bounce, Kind::Add, Kind::Drain] {
            assert_eq!(found(1, kind, "40001", 0), 1);
            assert_eq!(found(1, kind, "57P03", 0), 1);
        }
        assert_eq!(found(1, Kind::Kill, "40001", 60_000_000), 1, "long after the fault");
    }

    #[test]
    fn a_fault_a_rival_and_an_own_duplicate_excuse_a_failure() {
        assert_eq!(found(1, Kind::Kill, "40001", 0), 0);
        assert_eq!(found(2, Kind::Move, "40001", 0), 0);
        assert_eq!(found(1, Kind::Move, "23505", 0), 0);
    }
}
