//! Inserts with a write id. They are sent through other access nodes until one acknowledges them, and sometimes once
//! more.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "retry",
    about: "inserts with a write id, sent again through other access nodes",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Named, 60), (Kind::Read, 40)],
};
