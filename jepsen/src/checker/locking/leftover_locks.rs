//! C33: no lock outlives the faults and the clients. The harness repeats its search at each access node for
//! [`super::LOCK_EXPIRY_SECONDS`], and the last one must find nothing.

use std::collections::BTreeMap;

use crate::{
    checker::{Verdict, evidence::Evidence, violation},
    history::{Action, LockAction, Outcome},
};

pub(crate) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C33", "no lock is left in the end");
    let mut last_searches = BTreeMap::new();
    for op in &evidence.ops {
        if matches!(op.action, Action::Locking(LockAction::ExpectUnlocked { .. })) {
            last_searches.insert(&op.node, op);
        }
    }
    for (node, search) in last_searches {
        verdict.fact(search.outcome == Outcome::Ok, || {
            violation(format_args!("at {node}: {}", search.message), &[search.id])
        });
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::plant::Plant;

    #[test]
    fn a_lock_that_stays_at_one_node_is_found() {
        let search = || Action::Locking(LockAction::ExpectUnlocked { tables: Vec::new() });
        let mut plant = Plant::default();
        plant.append(search(), Err(Outcome::Fail));
        plant.append(search(), Ok(&[])).node = "a2".into();
        assert_eq!(plant.verdict("C33").found, 1);
        plant.append(search(), Ok(&[]));
        assert_eq!(plant.verdict("C33").found, 0);
    }
}
