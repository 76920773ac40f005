//! Unique keys: some are written with DO UPDATE, some with DO NOTHING, and some with a plain INSERT, which fails for an
//! existing key.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "keys",
    about: "a table with a unique key: DO UPDATE, DO NOTHING, duplicate key errors",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Put, 55), (Kind::Keys, 45)],
};
