//! C30: each job runs once. In every snapshot a committed job is either in the queue or once in the log of runs, and no two
//! workers commit the same job.

use std::collections::BTreeMap;

use super::{super::entries, answered_pairs};
use crate::{
    checker::{Verdict, evidence::Evidence, violation},
    history::{EntryTable, LockAction},
};

pub(crate) fn check(evidence: &Evidence) -> Verdict {
    let verdict = Verdict::new("C30", "each job of a queue runs once");
    let mut verdict = entries::check(evidence, EntryTable::Jobs, verdict);
    let mut workers = BTreeMap::new();
    for (op, action, pairs) in answered_pairs(evidence) {
        if let (LockAction::RunJob { .. }, [(job, _)]) = (action, pairs) {
            let first = *workers.entry(job).or_insert(op.id);
            verdict.fact(first == op.id, || {
                violation(format_args!("job {job} ran twice"), &[first, op.id])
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
    fn a_job_that_runs_twice_or_vanishes_is_found() {
        for (runs, rows, found) in [(0, 1, 0), (1, 1, 0), (2, 1, 1), (1, 2, 1), (1, 0, 1)] {
            let mut plant = Plant::default();
            plant.append(Action::Locking(LockAction::Enqueue { wid: 4 }), Ok(&[]));
            for _ in 0..runs {
                plant.append(Action::Locking(LockAction::RunJob { held_ms: 0 }), Ok(&[(4, 4)]));
            }
            plant.append(Action::Entries(EntryTable::Jobs), Ok(&[(4, 4)].repeat(rows)));
            assert_eq!(plant.verdict("C30").found, found, "{runs} runs, {rows} rows");
        }
    }
}
