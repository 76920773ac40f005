//! C31: no snapshot has a row whose foreign key has no parent. Each has exactly one parent, since only the transaction that
//! deletes it inserts the next.

use super::answered_pairs;
use crate::{
    checker::{Verdict, evidence::Evidence, violation},
    history::LockAction,
};

/// Value with which a read marks the key of a parent.
const PARENT: i64 = 0;

pub(crate) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C31", "no row outlives its parent");
    for (read, _, rows) in
        answered_pairs(evidence).filter(|(_, action, _)| **action == LockAction::Family)
    {
        let parents = rows.iter().filter(|(_, table)| *table == PARENT).count();
        verdict.fact(parents == 1, || {
            violation(format_args!("read {} has {parents} parents", read.id), &[read.id])
        });
        for (key, _) in rows.iter().filter(|(_, table)| *table != PARENT) {
            verdict.fact(rows.binary_search(&(*key, PARENT)).is_ok(), || {
                violation(format_args!("read {} has an orphan of key {key}", read.id), &[read.id])
            });
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checker::plant::Plant, history::Action};

    #[test]
    fn an_orphan_and_a_parent_that_was_replaced_twice_are_found() {
        for (rows, found) in [([(5, 0), (5, 1)], 0), ([(4, 2), (5, 0)], 1), ([(4, 0), (5, 0)], 1)] {
            let mut plant = Plant::default();
            plant.append(Action::Locking(LockAction::Family), Ok(&rows));
            assert_eq!(plant.verdict("C31").found, found, "{rows:?}");
        }
    }
}
