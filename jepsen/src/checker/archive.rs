//! C37: the archive is intact, and three restored moments equal the history. Each has the digests that a statement read at its
//! snapshot, and the writes that C19 demands of a backup. A gap needs a fault that can destroy commits or log entries.

use serde::{Deserialize, Serialize};

use super::{
    Verdict,
    facts::Facts,
    restore::{self, Restored},
    violation,
};
use crate::nemesis::plan::{Class, Kind, Status};

/// Number of moments to restore.
pub(crate) const MOMENTS: usize = 3;

/// Observations of the archive after a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveEvidence {
    /// Failures to sync, verify, list or restore.
    pub(crate) errors: Vec<String>,
    /// The restorable log indexes on both sides of each gap.
    pub(crate) gaps: Vec<(u64, u64)>,
    /// The restored moments.
    pub(crate) moments: Vec<Moment>,
}

/// One snapshot of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Moment {
    /// Names of the tables and continuous aggregates.
    pub(crate) relations: Vec<String>,
    /// Name, number of rows and sum of their hashes for each relation, during the run.
    pub(crate) recorded: Vec<String>,
    /// The same in the restored cluster.
    pub(crate) restored: Vec<String>,
    /// The snapshot, the times of its statement, and the restored rows.
    pub(crate) content: Restored,
}

pub(super) fn check(facts: &Facts<'_>) -> Verdict {
    let mut verdict = Verdict::new("C37", "moments restored from the archive equal the history");
    if !facts.evidence.config.faults.contains(&Kind::Store) {
        return verdict;
    }
    let ArchiveEvidence { errors, gaps, moments } = &facts.evidence.closing.archive;
    for error in errors {
        verdict.violate(violation(error, &[]));
    }
    verdict.fact(moments.len() >= MOMENTS, || {
        violation(format!("only {} of {MOMENTS} moments were restored", moments.len()), &[])
    });
    let may_have_gaps = facts.evidence.faults.iter().any(|fault| {
        let kind = fault.event.kind;
        fault.status != Status::Skipped && (kind.class() == Class::Disk || kind == Kind::Depose)
    });
    verdict.fact(gaps.is_empty() || may_have_gaps, || {
        violation(format!("no fault explains the gaps between the indexes {gaps:?}"), &[])
    });
    for Moment { recorded, restored, content, .. } in moments {
        let at = content.snapshot;
        verdict.fact(recorded == restored, || {
            violation(format!("index {at} had {recorded:?}, and is restored as {restored:?}"), &[])
        });
        restore::check_content(facts, content, &mut verdict);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::history::runs;

    fn found_after(change: impl FnOnce(&mut ArchiveEvidence)) -> u64 {
        let mut plant = Plant::default();
        plant.evidence.config.faults.push(Kind::Store);
        plant.insert_at(1, (0, 10), Some(5));
        let content = Restored { snapshot: 5, uids: runs(&plant.uids(1)), ..Restored::default() };
        plant.evidence.closing.archive.moments =
            vec![Moment { content, ..Moment::default() }; MOMENTS];
        change(&mut plant.evidence.closing.archive);
        plant.verdict("C37").found
    }

    #[test]
    fn wrong_and_missing_moments_errors_and_gaps_are_found() {
        assert_eq!(found_after(|_| {}), 0);
        assert_eq!(found_after(|own| own.moments[0].restored.push("m 1 7".into())), 1);
        assert!(found_after(|own| own.moments[1].content.uids.clear()) > 0);
        assert!(found_after(|own| own.moments[2].content.snapshot = 4) > 0);
        assert_eq!(found_after(|own| own.moments.truncate(2)), 1);
        assert_eq!(found_after(|own| own.errors.push("archive verify".into())), 1);
        assert_eq!(found_after(|own| own.gaps.push((7, 9))), 1);
    }
}
