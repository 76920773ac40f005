//! Continuous aggregates that clients refresh and read while others write late rows, update and delete.

use super::{
    ClientConduct, Kind, Workload,
    rows::Times,
    tables::{KEYED_COLUMNS, define_hypertable},
};
use crate::{history::RollupView, seed::Rng};

/// The workload.
pub(super) const WORKLOAD: Workload = Workload {
    name: "caggs",
    about: "continuous aggregates beside refreshes, late rows, updates and deletes",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Revise, 45), (Kind::Refresh, 25), (Kind::Rollup, 30)],
};

/// Number of hours that the rows span.
const HOURS: u64 = 72;
/// Number of series.
const KEYS: u64 = 3;

impl RollupView {
    /// Returns the query over the rows whose result the view must show. Its buckets cross the edges of chunks.
    pub(crate) fn over_rows(self) -> String {
        self.over_table(if Self::RETAINED.contains(&self) { "unexpired" } else { "samples" })
    }

    pub(super) fn create_statement(self) -> String {
        format!(
            "CREATE MATERIALIZED VIEW {} WITH (timescaledb.continuous) AS {} WITH NO DATA",
            self.name(),
            self.definition()
        )
    }

    fn over_table(self, table: &str) -> String {
        let (width, counted) = match self {
            Self::Fine => ("'5 hours'", "*"),
            Self::Stacked => ("'10 hours'", "*"),
            Self::Recomputed => ("'7 hours'", "DISTINCT value % 5"),
            Self::Retained => ("15", "*"),
            Self::Frozen => ("10", "DISTINCT value % 5"),
        };
        format!(
            "SELECT time_bucket({width}, time) AS bucket, key, count({counted}) AS n, \
             sum(value) AS total, max(value) AS peak FROM {table} GROUP BY 1, 2"
        )
    }

    fn definition(self) -> String {
        match self {
            Self::Fine | Self::Recomputed => self.over_rows(),
            Self::Retained | Self::Frozen => self.over_table("expiring"),
            Self::Stacked => "SELECT time_bucket('10 hours', bucket) AS bucket, key, sum(n) AS n, \
                              sum(total) AS total, max(peak) AS peak FROM fine GROUP BY 1, 2"
                .to_owned(),
        }
    }
}

/// Returns the statements that create the table, its views and a policy.
pub(super) fn define_views(replication: u8) -> Vec<String> {
    let mut script = define_hypertable("samples", KEYED_COLUMNS, "key", replication).to_vec();
    script.extend(RollupView::REVISED.map(RollupView::create_statement));
    script.push(
        "SELECT add_continuous_aggregate_policy('fine', NULL, NULL, INTERVAL '5 seconds')"
            .to_owned(),
    );
    script
}

/// Returns a statement that changes rows of any age.
pub(crate) fn revision(salt: u64) -> String {
    let mut rng = Rng::new(salt, 7);
    let first = rng.range(0, HOURS);
    let key = rng.range(0, KEYS);
    let value = rng.range(0, 1000);
    let chosen = format!("key = {key} AND time >= {} AND time < {}", hour(first), hour(first + 3));
    let rows = format!(
        "SELECT {} + n * INTERVAL '100 minutes' AS time, {key} AS key, {value} + n AS value \
         FROM generate_series(0, 4) AS s (n)",
        hour(first)
    );
    match rng.range(0, 8) {
        0 => format!("DELETE FROM samples WHERE {chosen}"),
        1 => format!("UPDATE samples SET value = value - {value} WHERE {chosen}"),
        2 => format!(
            "UPDATE samples SET time = time - INTERVAL '9 hours {value} seconds' WHERE {chosen}"
        ),
        3 => format!(
            "INSERT INTO samples {rows} ON CONFLICT (time, key) DO UPDATE SET value = EXCLUDED.value"
        ),
        4 => format!(
            "MERGE INTO samples s USING ({rows}) r ON s.time = r.time AND s.key = r.key \
             WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (r.time, r.key, r.value)"
        ),
        _ => format!("INSERT INTO samples {rows} ON CONFLICT DO NOTHING"),
    }
}

/// Returns a refresh of a window that has a whole bucket of every view.
pub(crate) fn refresh(view: RollupView, salt: u64) -> String {
    let mut rng = Rng::new(salt, 8);
    let first = rng.range(0, HOURS);
    let start = if rng.chance(20) { "NULL".to_owned() } else { hour(first) };
    let end = if rng.chance(20) { "NULL".to_owned() } else { hour(first + rng.range(20, 40)) };
    let force = rng.chance(10);
    format!("CALL refresh_continuous_aggregate('{}', {start}, {end}, {force})", view.name())
}

fn hour(number: u64) -> String {
    format!("timestamptz '2026-07-{:02} {:02}:00+00'", 1 + number / 24, number % 24)
}
