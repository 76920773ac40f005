//! C27: a transaction block reads exactly the rows that it has appended and not rolled back. The client compares them, since
//! no other statement may see these rows.

use super::{Verdict, evidence::Evidence, violation};
use crate::{
    client::savepoints::WRONG_OWN_ROWS,
    history::{Action, Path},
};

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C27", "a block reads its own rows");
    for op in &evidence.ops {
        if matches!(op.action, Action::Insert { path: Path::Savepoints, .. }) {
            verdict.fact(op.state != WRONG_OWN_ROWS, || {
                violation(format_args!("block {} {}", op.id, op.message), &[op.id])
            });
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::history::{Answer, Outcome};

    #[test]
    fn a_wrong_read_is_found_and_another_failure_is_not() {
        for (state, found) in [("57014", 0), (WRONG_OWN_ROWS, 1)] {
            let mut plant = Plant::default();
            let action = Action::Insert { wid: 1, path: Path::Savepoints, named: false };
            plant.op((0, 10), action, Outcome::Fail, Answer::Nothing);
            plant.evidence.ops[0].state = state.to_owned();
            assert_eq!(plant.verdict("C27").found, found);
        }
    }
}
