//! Several clients create, drop and look up tables, besides inserts.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "ddl",
    about: "tables created, dropped and looked up at several access nodes",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[
        (Kind::Create, 25),
        (Kind::Drop, 25),
        (Kind::Probe, 30),
        (Kind::Insert, 10),
        (Kind::Read, 10),
    ],
};
