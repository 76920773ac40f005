//! Aggregates and `time_bucket` at one snapshot, during inserts.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "aggregate",
    about: "aggregates and time_bucket at one snapshot, during inserts",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Insert, 45), (Kind::Read, 10), (Kind::Aggregate, 25), (Kind::Buckets, 20)],
};
