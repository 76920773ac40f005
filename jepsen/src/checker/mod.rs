//! Properties that the history of a run must have. Each is a pure function of the evidence, in a file of its own.
//!
//! The names C1 to C40 are explained in `docs/internals/fault-testing.md`.

mod acked;
pub(crate) mod archive;
mod atomic;
mod availability;
mod bystanders;
mod catalog;
mod clean;
mod collectors;
mod conservation;
mod corruption;
mod coverage;
mod ddl;
mod derived;
mod entries;
pub(crate) mod evidence;
mod facts;
mod isolation;
mod keys;
mod liveness;
pub(crate) mod locking;
mod lone_client;
mod once;
mod own_rows;
mod paused_reads;
mod phantom;
#[cfg(test)]
mod plant;
mod realtime;
mod registers;
mod replicas;
pub(crate) mod restore;
mod retention;
mod rollups;
mod snapshot;
mod structure;
mod usage;

use serde::{Deserialize, Serialize};

use evidence::Evidence;
use facts::Facts;

/// Maximum number of violations of a property that are reported in full; the others are only counted.
const TOLD_MAX: usize = 20;

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Violation {
    /// Description with the ids of the affected objects.
    pub(crate) what: String,
    /// Ids of the operations that prove it.
    pub(crate) ops: Vec<u64>,
}

/// Result of a checker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verdict {
    /// Name of the property, such as `C1`.
    pub(crate) name: String,
    /// Short description of the property.
    pub(crate) about: String,
    /// Number of checked facts; if it is 0, the checker has shown nothing.
    pub(crate) checked: u64,
    /// Number of violations.
    pub(crate) found: u64,
    /// The first violations.
    pub(crate) violations: Vec<Violation>,
}

impl Verdict {
    fn new(name: &str, about: &str) -> Self {
        Self { name: name.to_owned(), about: about.to_owned(), ..Self::default() }
    }

    /// Counts a checked fact, and records a violation if it does not hold.
    fn fact(&mut self, holds: bool, violation: impl FnOnce() -> Violation) {
        self.checked += 1;
        if !holds {
            self.violate(violation());
        }
    }

    fn violate(&mut self, violation: Violation) {
        self.found += 1;
        if self.violations.len() < TOLD_MAX {
            self.violations.push(violation);
        }
    }
}

/// Creates a violation that these operations prove.
fn violation(what: impl ToString, ops: &[u64]) -> Violation {
    Violation { what: what.to_string(), ops: ops.to_vec() }
}

/// Runs all checkers.
pub(crate) fn check(evidence: &Evidence) -> Vec<Verdict> {
    let facts = Facts::of(evidence);
    vec![
        acked::check(&facts),
        phantom::check(&facts),
        atomic::check(&facts),
        once::check(&facts),
        snapshot::check(&facts),
        realtime::check(evidence),
        catalog::check(evidence),
        replicas::check(evidence),
        derived::check(&facts),
        isolation::check(evidence),
        registers::check(evidence),
        keys::check(evidence),
        conservation::check(evidence),
        ddl::check(evidence),
        structure::check(evidence),
        liveness::check(evidence),
        clean::check(evidence),
        retention::check(&facts),
        corruption::check(evidence),
        restore::check(&facts),
        coverage::check(evidence),
        availability::check(evidence),
        entries::check_ledger(evidence),
        entries::check_claims(evidence),
        paused_reads::check(evidence),
        lone_client::check(evidence),
        rollups::check(evidence),
        own_rows::check(evidence),
        locking::conflicts::check(evidence),
        locking::turns::check(evidence),
        locking::job_queue::check(evidence),
        locking::orphans::check(evidence),
        locking::bulk_loads::check(evidence),
        locking::leftover_locks::check(evidence),
        locking::scheduled_job::check(evidence),
        entries::check_archive(evidence),
        bystanders::check(evidence),
        archive::check(&facts),
        collectors::check_points(evidence),
        collectors::check_statuses(evidence),
        collectors::check_coverage(evidence),
    ]
}
