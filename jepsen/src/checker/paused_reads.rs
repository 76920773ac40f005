//! C24: a reader that pauses and then reaches the end of its result has received every row once, also if another replica
//! took over meanwhile.

use super::{Verdict, evidence::Evidence, violation};
use crate::{
    history::{Action, Answer},
    workload::tables::WIDE_ROWS,
};

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C24", "a reader that pauses gets every row once");
    for op in &evidence.ops {
        if let (Action::Stall { .. }, Answer::Rows { uids, twice, odd, .. }) =
            (&op.action, &op.answer)
        {
            verdict.fact(*uids == [(1, WIDE_ROWS)] && twice.is_empty() && odd.is_empty(), || {
                let rows: u64 = uids.iter().map(|(_, count)| count).sum();
                let what = format!(
                    "read {} has {rows} of {WIDE_ROWS} rows, {} repeated and {} wrong ones",
                    op.id,
                    twice.len(),
                    odd.len()
                );
                violation(what, &[op.id])
            });
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::history::Outcome;

    #[test]
    fn missing_repeated_and_wrong_rows_are_found() {
        for (rows, twice, odd, found) in [
            (WIDE_ROWS, vec![], vec![], 0),
            (WIDE_ROWS - 1, vec![], vec![], 1),
            (WIDE_ROWS, vec![7], vec![], 1),
            (WIDE_ROWS, vec![], vec!["x".to_owned()], 1),
        ] {
            let mut plant = Plant::default();
            let answer = Answer::Rows { at: None, uids: vec![(1, rows)], twice, odd };
            plant.op((0, 10), Action::Stall { held_ms: 1, resumes: true }, Outcome::Ok, answer);
            assert_eq!(plant.verdict("C24").found, found);
        }
    }
}
