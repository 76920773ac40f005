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

/// The same, with clients that let the data nodes exchange even few rows.
pub(crate) const EXCHANGE: Workload = Workload {
    name: "exchange",
    about: "groups for which the data nodes exchange rows, during inserts",
    mix: &[(Kind::Insert, 40), (Kind::Read, 10), (Kind::Buckets, 50)],
    ..WORKLOAD
};
