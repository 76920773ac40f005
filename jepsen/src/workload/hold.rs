//! Counters, some of them incremented in transaction blocks that stay open while the replicas of their chunks change.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "hold",
    about: "UPDATE increments counters, also in long transaction blocks",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Hold, 15), (Kind::Count, 45), (Kind::Counters, 40)],
};
