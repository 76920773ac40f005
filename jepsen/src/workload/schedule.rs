//! A user's job that logs the interval of each run. It pauses before and after its commit, so that faults meet both phases.

use super::{ClientConduct, Kind, Workload, locking::LockKind, rows::Times};

/// Time from one start of the job to the next.
pub(crate) const INTERVAL_SECONDS: u64 = 2;
/// The kind of the reads of the log.
pub(crate) const READ_TICKS: Kind = Kind::Locking(LockKind::Ticks);
/// Ends the runs, so that replicas can be compared.
pub(crate) const PAUSE_JOB: &str =
    "SELECT alter_job(job_id, scheduled => false) FROM timescaledb_information.jobs";

pub(super) const WORKLOAD: Workload = Workload {
    name: "schedule",
    about: "a job of add_job logs its runs, beside small writes",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(READ_TICKS, 30), (Kind::Insert, 40), (Kind::Read, 30)],
};

/// Returns the statements that create the job. Its log has no key, so that only the claims keep runs apart.
pub(super) fn define_job() -> [String; 3] {
    let interval = interval_of("next_start");
    [
        "CREATE TABLE ticks (key bigint)".to_owned(),
        format!(
            "CREATE PROCEDURE tick(id integer, settings jsonb) LANGUAGE plpgsql AS $$ BEGIN \
             INSERT INTO ticks SELECT {interval} FROM timescaledb_information.jobs WHERE job_id = id AND scheduled; \
             PERFORM pg_sleep(0.6); COMMIT; PERFORM pg_sleep(0.6); END $$"
        ),
        format!(
            "SELECT add_job('tick', '{INTERVAL_SECONDS} seconds', initial_start => to_timestamp({INTERVAL_SECONDS} * {}))",
            interval_of("now()")
        ),
    ]
}

/// Returns the query for the interval of each run with the value 0, and the present interval with the value 1.
pub(crate) fn ticks_query() -> String {
    format!("SELECT key, 0 AS value FROM ticks UNION ALL SELECT {}, 1", interval_of("now()"))
}

fn interval_of(time: &str) -> String {
    format!("floor(extract(epoch FROM {time}) / {INTERVAL_SECONDS})::bigint")
}
