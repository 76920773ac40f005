//! Multi-row inserts into many series and chunks, and reads with all kinds of conditions.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "insert",
    about: "multi-row inserts over series and chunks, reads by time, series and statement",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Insert, 50), (Kind::Read, 50)],
};
