//! Times at the boundaries of chunks, of daylight saving, of the epoch and of the calendar, in random order.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "edges",
    about: "timestamps at the boundaries of chunks, of daylight saving and of the calendar",
    times: Times::Edges,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Insert, 45), (Kind::Read, 35), (Kind::Aggregate, 20)],
};
