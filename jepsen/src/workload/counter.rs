//! Counters that all clients increment.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "counter",
    about: "UPDATE increments counters, checked for lost updates",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Count, 55), (Kind::Counters, 45)],
};
