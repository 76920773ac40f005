//! Transfers between accounts in several chunks, whose sum must not change.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "bank",
    about: "UPDATE transfers money between accounts, whose sum must not change",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Transfer, 45), (Kind::Balances, 55)],
};
