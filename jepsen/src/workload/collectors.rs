//! Collectors: line protocol and remote write over HTTP, retried without write ids. The first requests create the tables.

use super::{
    ClientConduct, Kind, Workload,
    rows::{BASE_US, ROWS_MAX, SERIES, Times},
};
use crate::{
    history::{Action, CollectorProtocol, PointBatch},
    seed::{Rng, mix},
};

/// The workload.
pub(crate) const WORKLOAD: Workload = Workload {
    name: "collectors",
    about: "line protocol and remote write over HTTP, sent again without write ids",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Collector, 1)],
};

/// Time between the points of consecutive uids.
const STEP_MS: i64 = 10;
/// Time of the first point. Statement 200 reaches midnight, where new chunks and new rows of all series begin.
const START_MS: i64 = BASE_US / 1000 - 200 * ROWS_MAX.cast_signed() * STEP_MS;
/// Number of statements after which a new host replaces the oldest.
const HOST_AGE: u64 = 20;
/// Number of recent statements whose points a read asks for.
const READ_STATEMENTS: u64 = 100;

/// A line or a sample. Its value is its uid.
#[derive(Clone, Debug)]
pub(crate) struct CollectorPoint {
    pub(crate) time_ms: i64,
    /// Value of the tag or label `host`. All clients write the same hosts.
    pub(crate) host: String,
    /// Name of the metric, or of the line's second field. New ones get rarer, because columns are limited.
    pub(crate) name: String,
}

impl CollectorPoint {
    /// Derives a point from its uid.
    pub(crate) fn new(uid: u64) -> Self {
        let wid = uid / ROWS_MAX;
        Self {
            time_ms: START_MS + uid.cast_signed() * STEP_MS,
            host: format!("h{}", wid / HOST_AGE + mix(uid) % SERIES),
            name: format!("load{}", wid.isqrt() / 4),
        }
    }
}

/// Returns a request with new points, or a read of the recent ones.
pub(super) fn draw_action(wid: u64, rng: &mut Rng) -> Action {
    let protocol = *rng.pick(&CollectorProtocol::ALL).expect("there are protocols");
    if rng.chance(25) {
        return Action::Points {
            protocol,
            from_uid: wid.saturating_sub(READ_STATEMENTS) * ROWS_MAX,
        };
    }
    Action::Post(PointBatch { protocol, wid, points: rng.range(1, ROWS_MAX / 2) })
}

/// Returns the next attempt for a batch. Half of them have newer points appended, as those of Telegraf do.
pub(crate) fn draw_retry(batch: PointBatch, rng: &mut Rng) -> PointBatch {
    let added = if rng.chance(50) { rng.range(1, 8) } else { 0 };
    PointBatch { points: ROWS_MAX.min(batch.points + added), ..batch }
}
