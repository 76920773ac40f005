//! Compresses and decompresses chunks during inserts and reads. Run it with the fault `move` to move chunks meanwhile.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "squeeze",
    about: "compress_chunk and decompress_chunk, during inserts and reads",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Insert, 42), (Kind::Read, 35), (Kind::Aggregate, 10), (Kind::Squeeze, 13)],
};
