//! Small appends of many clients at one access node, which buffers them and commits them in groups.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "small",
    about: "many small appends at one access node; blocks with savepoints that read their rows",
    times: Times::Recent,
    conduct: ClientConduct::Crowding,
    mix: &[
        (Kind::Insert, 48),
        (Kind::Named, 6),
        (Kind::Batch, 4),
        (Kind::Prepared, 5),
        (Kind::Savepoints, 8),
        (Kind::Flight, 4),
        (Kind::Append, 6),
        (Kind::Lists, 4),
        (Kind::Read, 15),
    ],
};
