//! Drops old chunks while other rows are written and read.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "retire",
    about: "drop_chunks of old days, during inserts and reads",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Insert, 50), (Kind::Read, 46), (Kind::Retire, 4)],
};
