//! Protocol features that span several messages: prepared statements, portals and cancellation.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "session",
    about: "prepared statements, portals read in pages, cancelled statements",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[
        (Kind::Prepared, 30),
        (Kind::Cancelled, 15),
        (Kind::Insert, 5),
        (Kind::Paged, 35),
        (Kind::Read, 15),
    ],
};
