//! Lists in several chunks: each statement appends to several lists, or reads several.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "append",
    about: "list-append over lists in different chunks, checked for isolation",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Append, 50), (Kind::Lists, 50)],
};
