//! COPY and Flight ingest; the client aborts some of the streams.

use super::{ClientConduct, Kind, Workload, rows::Times};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "stream",
    about: "COPY and Flight ingest, some of them aborted by the client",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[
        (Kind::Copy, 20),
        (Kind::CopyCut, 10),
        (Kind::Flight, 20),
        (Kind::FlightCut, 10),
        (Kind::Read, 40),
    ],
};
