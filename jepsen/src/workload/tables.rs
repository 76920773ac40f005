//! Tables of the workloads and faults, with their initial rows.

use super::{
    Kind, Workload,
    housekeeping::HousekeepingKind,
    rows::{ACCOUNTS, BALANCE, COUNTERS, REGISTERS},
};
use crate::{
    client::updates::day,
    config::Config,
    nemesis::{HEAVY_ROWS, plan::Kind as FaultKind},
};

/// Number of rows that a paused reader asks for.
pub(crate) const WIDE_ROWS: u64 = 150_000;
/// Text in each of these rows.
pub(crate) const WIDE_NOTE: &str = "0123456789012345678901234567890123456789";
/// Number of chunks of the skewed table.
pub(crate) const SKEWED_CHUNKS: u64 = 8;
/// Number of rows of the skewed table, enough bytes to start rebalancing.
const SKEWED_ROWS: u64 = 80_000;
/// Number of names of counters, enough for a segment to get an index.
const COUNTER_NAMES: u64 = 30_000;
/// Columns of a table of keys and values, beside the time.
pub(crate) const PAIR_COLUMNS: &str = "key bigint, value bigint";
/// The same with a unique key.
pub(crate) const KEYED_COLUMNS: &str = "key bigint NOT NULL, value bigint, PRIMARY KEY (time, key)";

/// Returns the statements that create a hypertable with chunks of one day. `space` is empty if it is cut only by time.
pub(crate) fn define_hypertable(
    table: &str,
    columns: &str,
    space: &str,
    replication: u8,
) -> [String; 2] {
    let space = if space.is_empty() { String::new() } else { format!("'{space}', ") };
    [
        format!("CREATE TABLE {table} (time timestamptz NOT NULL, {columns})"),
        format!(
            "SELECT create_distributed_hypertable('{table}', 'time', {space}\
             chunk_time_interval => INTERVAL '1 day', replication_factor => {replication})"
        ),
    ]
}

/// Returns the statements that create the tables of a run.
pub(crate) fn define_tables(config: &Config, workload: &Workload) -> Vec<String> {
    let locking = super::locking::define_tables(workload, config.replication());
    let housekeeping = super::housekeeping::define_tables(workload, config.replication());
    [small_tables(config, workload), locking, housekeeping, large_tables(config, workload)].concat()
}

fn small_tables(config: &Config, workload: &Workload) -> Vec<String> {
    let define =
        |table, columns, space| define_hypertable(table, columns, space, config.replication());
    let mut script = Vec::new();
    script.extend(define(
        "m",
        "series text, uid bigint, value double precision, note text",
        "series",
    ));
    if workload.does(Kind::Squeeze) {
        let sorted =
            "timescaledb.compress_segmentby = 'series', timescaledb.compress_orderby = 'time'";
        script.push(format!("ALTER TABLE m SET (timescaledb.compress, {sorted})"));
    }
    if workload.does(Kind::Rollup) {
        script.extend(super::caggs::define_views(config.replication()));
    }
    script.extend(define("lists", PAIR_COLUMNS, "key"));
    let has_devices = workload.does(Kind::Housekeeping(HousekeepingKind::Report));
    for (kind, table, columns, space) in [
        (Kind::Put, "keyed", KEYED_COLUMNS, "key"),
        (Kind::Claim, "claims", KEYED_COLUMNS, if has_devices { "" } else { "key" }),
        (Kind::Enter, "ledger", PAIR_COLUMNS, "key"),
    ] {
        if workload.does(kind) {
            // With an odd seed, the keys are those of an ordinary table.
            let statements = if kind == Kind::Put && config.seed % 2 == 1 { 1 } else { 2 };
            script.extend(define(table, columns, space).into_iter().take(statements));
        }
    }
    for (kind, table, count, value) in [
        (Kind::Transfer, "accounts", ACCOUNTS, BALANCE),
        (Kind::Count, "counters", COUNTERS, 0),
        (Kind::Swap, "registers", REGISTERS, 0),
    ] {
        if !workload.does(kind) {
            continue;
        }
        if kind == Kind::Count {
            // An ordinary table, so that concurrent increments commit in groups.
            let columns = "time timestamptz NOT NULL, key bigint PRIMARY KEY, value bigint";
            script.push(format!("CREATE TABLE {table} ({columns})"));
            script.extend(define_counter_names());
        } else {
            script.extend(define(table, PAIR_COLUMNS, "key"));
        }
        let row = |key| format!("({}, {key}, {value})", day(4, key));
        let rows: Vec<String> = (0..count).map(row).collect();
        script.push(format!("INSERT INTO {table} VALUES {}", rows.join(", ")));
    }
    script
}

/// Returns the statements that give each counter a name, among so many others that only an index finds its row quickly.
fn define_counter_names() -> [String; 2] {
    [
        "CREATE TABLE counter_names (name text PRIMARY KEY, key bigint)".to_owned(),
        format!(
            "INSERT INTO counter_names SELECT md5(n::text), n FROM generate_series(0, {COUNTER_NAMES}) AS s (n)"
        ),
    ]
}

fn large_tables(config: &Config, workload: &Workload) -> Vec<String> {
    let define =
        |table, columns, space| define_hypertable(table, columns, space, config.replication());
    let mut script = Vec::new();
    if config.faults.contains(&FaultKind::Heavy) {
        script.extend(define("ex", "n bigint", "n"));
        script.push(format!(
            "INSERT INTO ex SELECT timestamptz '2026-05-01' + n * INTERVAL '3 seconds', n \
             FROM generate_series(1, {HEAVY_ROWS}) AS s (n)"
        ));
    }
    if workload.does(Kind::Stall) || config.faults.contains(&FaultKind::Unread) {
        // One chunk, so that the readers share the connections to its replicas.
        script.extend(define("wide", "device int, n bigint, note text", "device"));
        script.push(format!(
            "INSERT INTO wide SELECT timestamptz '2026-06-01', 1, n, '{WIDE_NOTE}' \
             FROM generate_series(1, {WIDE_ROWS}) AS s (n)"
        ));
    }
    if workload.does(Kind::Sweep) {
        // The moves must not be over before the client starts.
        script.push("SELECT set_rebalancing(false)".to_owned());
        // One device, so that all chunks begin on the same data nodes.
        script.extend(define(
            "skewed",
            "device int, key bigint, value bigint, note text",
            "device",
        ));
        script.push(format!(
            "INSERT INTO skewed SELECT timestamptz '2020-01-01' + n % {SKEWED_CHUNKS} * INTERVAL '1 day' \
             + n * INTERVAL '1 second', 1, n, 0, md5(n::text) FROM generate_series(0, {SKEWED_ROWS}) AS s (n)"
        ));
        script.extend([
            "ALTER TABLE skewed SET (timescaledb.compress)",
            "SELECT compress_chunk(chunk) FROM show_chunks('skewed') AS chunk",
            "SELECT add_compression_policy('skewed', INTERVAL '1 day', schedule_interval => INTERVAL '5 seconds')",
            "SELECT set_rebalancing(true)",
        ].map(str::to_owned));
    }
    script
}
