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

/// Upserts that commit in groups. A group forms only if several reach one access node, and commits only if nobody holds its rows.
pub(super) const UPSERTS: Workload = Workload {
    name: "upserts",
    about: "upserts of many clients at one access node increment counters",
    times: Times::Spread,
    conduct: ClientConduct::Crowding,
    mix: &[(Kind::Upsert, 80), (Kind::Count, 2), (Kind::Counters, 18)],
};

/// Blocks that seldom compete, so that they reserve their rows beside the read, and leave their syncs to the commit.
pub(super) const BLOCKS: Workload = Workload {
    name: "blocks",
    about: "transaction blocks increment many counters, by key, by an upsert or through an index",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::BlockCount, 75), (Kind::Count, 2), (Kind::Counters, 23)],
};
