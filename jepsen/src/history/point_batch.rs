//! Requests of collectors.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::workload::rows::ROWS_MAX;

/// The points of one request. A retry has the same `wid`, and the same points or more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PointBatch {
    pub(crate) protocol: CollectorProtocol,
    /// Number of the statement, from which the points are derived. It is not sent as a write id.
    pub(crate) wid: u64,
    /// Number of points, at most [`ROWS_MAX`].
    pub(crate) points: u64,
}

impl PointBatch {
    /// Returns the uids of the points.
    pub(crate) const fn uids(self) -> Range<u64> {
        self.wid * ROWS_MAX..self.wid * ROWS_MAX + self.points
    }
}

/// Protocol of a collector. Each has its own tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CollectorProtocol {
    /// InfluxDB's line protocol.
    Lines,
    /// Prometheus' remote write 1.0.
    RemoteWrite,
}

impl CollectorProtocol {
    /// All protocols.
    pub(crate) const ALL: [Self; 2] = [Self::Lines, Self::RemoteWrite];
}
