//! Metrics of statements, sessions and fragments.

use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

use crate::Error;

const STATEMENTS: &str = "hypertide_statements_total";
const STATEMENT_SECONDS: &str = "hypertide_statement_seconds";
const PLAN_CACHE_LOOKUPS: &str = "hypertide_plan_cache_lookups_total";
const COMPILE_STEPS: &str = "hypertide_compile_steps_total";
const SESSIONS: &str = "hypertide_sessions";
const ROWS_WRITTEN: &str = "hypertide_rows_written_total";
const COMMIT_GROUPS: &str = "hypertide_commit_groups_total";
const GROUPED_STATEMENTS: &str = "hypertide_grouped_statements_total";
const APPEND_GROUPS: &str = "hypertide_append_groups_total";
const GROUPED_APPENDS: &str = "hypertide_grouped_appends_total";
const KEY_CHECKS: &str = "hypertide_key_checks_total";
const LOCK_WAITERS: &str = "hypertide_lock_waiters";
const LOCK_WAITS: &str = "hypertide_lock_waits_total";
const LOCK_WAIT_SECONDS: &str = "hypertide_lock_wait_seconds";
const DEADLOCKS: &str = "hypertide_deadlocks_total";
const JOB_FAILURES: &str = "hypertide_job_failures_total";
const EXCHANGES: &str = "hypertide_exchanges_total";
const QUEUED_QUERIES: &str = "hypertide_queued_queries_total";
const INGEST_REQUESTS: &str = "hypertide_ingest_requests_total";
const INGEST_COMMITS: &str = "hypertide_ingest_commits_total";
const INGEST_POINTS: &str = "hypertide_ingest_points_total";
const FRAGMENTS: &str = "hypertide_fragments_total";
const FRAGMENT_SECONDS: &str = "hypertide_fragment_seconds";
const FRAGMENT_ROWS: &str = "hypertide_fragment_rows_total";
const FRAGMENT_BYTES: &str = "hypertide_fragment_read_bytes_total";
/// SQLSTATE of success.
const SUCCESS: &str = "00000";
/// SQLSTATEs whose series exist before the first statement.
const WATCHED_STATES: [&str; 9] =
    [SUCCESS, "08007", "53000", "53100", "53200", "53300", "57P03", "XX000", "XX001"];

/// Registers the help texts of the metrics.
pub fn describe_metrics() {
    describe_counter!(STATEMENTS, "Completed statements, by SQLSTATE");
    describe_histogram!(
        STATEMENT_SECONDS,
        "Time until a statement completed or began to return rows"
    );
    describe_counter!(PLAN_CACHE_LOOKUPS, "Lookups in the plan cache, by outcome");
    describe_counter!(
        COMPILE_STEPS,
        "Texts that were bound and queries that were planned, by step"
    );
    describe_gauge!(SESSIONS, "Open sessions over PostgreSQL and Flight SQL");
    describe_counter!(ROWS_WRITTEN, "Rows committed by statements");
    describe_counter!(COMMIT_GROUPS, "Groups in which single-row changes were committed");
    describe_counter!(GROUPED_STATEMENTS, "Single-row changes that were committed in groups");
    describe_counter!(APPEND_GROUPS, "Groups in which small appends were committed, also of one");
    describe_counter!(GROUPED_APPENDS, "Small appends that were committed in groups");
    describe_counter!(KEY_CHECKS, "Batches of rows whose unique keys were checked, by method");
    describe_gauge!(LOCK_WAITERS, "Statements that wait for a lock");
    describe_counter!(LOCK_WAITS, "Waits for locks that have ended, by type of lock");
    describe_histogram!(LOCK_WAIT_SECONDS, "Duration of the waits for locks");
    describe_counter!(DEADLOCKS, "Deadlocks whose victim was a session of this access node");
    describe_counter!(JOB_FAILURES, "Runs of jobs that failed on this access node");
    describe_counter!(EXCHANGES, "Exchanges of rows between data nodes, by outcome");
    describe_counter!(QUEUED_QUERIES, "Large queries that had to wait for memory");
    describe_counter!(INGEST_REQUESTS, "Write requests of collectors, by HTTP status");
    describe_counter!(INGEST_COMMITS, "Groups in which the requests of collectors were committed");
    describe_counter!(INGEST_POINTS, "Points from collectors, by outcome");
    describe_counter!(FRAGMENTS, "Fragments completed on this data node, by outcome");
    describe_histogram!(FRAGMENT_SECONDS, "Run time of fragments");
    describe_counter!(FRAGMENT_ROWS, "Rows returned by fragments");
    describe_counter!(FRAGMENT_BYTES, "Encoded bytes read by fragments");
}

/// Creates the series of statements and jobs that alerts watch. Prometheus sees no increase in the first value of a series.
pub fn register_statement_outcomes() {
    counter!(JOB_FAILURES).increment(0);
    counter!(DEADLOCKS).increment(0);
    counter!(INGEST_REQUESTS, "status" => "503").increment(0);
    counter!(INGEST_COMMITS).increment(0);
    points_ingested("refused", 0);
    counter!(QUEUED_QUERIES).increment(0);
    counter!(EXCHANGES, "outcome" => "failed").increment(0);
    gauge!(LOCK_WAITERS).increment(0);
    drop(histogram!(LOCK_WAIT_SECONDS));
    for lock_type in ["advisory", "relation", "transactionid", "tuple"] {
        counter!(LOCK_WAITS, "locktype" => lock_type).increment(0);
    }
    for state in WATCHED_STATES {
        counter!(STATEMENTS, "sqlstate" => state).increment(0);
    }
}

/// Records the time until a statement completed or began to return rows.
pub fn statement_took(took: Duration) {
    histogram!(STATEMENT_SECONDS).record(took);
}

/// Records a success. Servers count an outcome when they send it, since a query can fail until its last row.
pub fn statement_succeeded() {
    counter!(STATEMENTS, "sqlstate" => SUCCESS).increment(1);
}

/// Records an error that a client receives.
pub fn statement_failed(error: &Error) {
    counter!(STATEMENTS, "sqlstate" => error.state.0).increment(1);
}

/// Records a lookup in the plan cache.
pub fn plan_cache_lookup(found: bool) {
    counter!(PLAN_CACHE_LOOKUPS, "outcome" => if found { "hit" } else { "miss" }).increment(1);
}

/// Records that a text was bound, or that a query was planned.
pub fn compile_step(step: &'static str) {
    counter!(COMPILE_STEPS, "step" => step).increment(1);
}

/// Records committed rows.
pub fn rows_written(rows: u64) {
    counter!(ROWS_WRITTEN).increment(rows);
}

/// Records a committed group of single-row changes.
pub fn group_committed(statements: usize) {
    counter!(COMMIT_GROUPS).increment(1);
    counter!(GROUPED_STATEMENTS).increment(statements as u64);
}

/// Records a committed group of small appends.
pub fn appends_committed(transactions: usize) {
    counter!(APPEND_GROUPS).increment(1);
    counter!(GROUPED_APPENDS).increment(transactions as u64);
}

/// Records a check of unique keys: an `ordered` append, a `refused` one, a `lookup` at the replicas, or a `query`.
pub fn keys_checked(method: &'static str) {
    counter!(KEY_CHECKS, "method" => method).increment(1);
}

/// Records the start of a wait for a lock.
pub fn lock_wait_began() {
    gauge!(LOCK_WAITERS).increment(1);
}

/// Records the end of a wait, with or without its lock.
pub fn lock_wait_ended(lock_type: &'static str, took: Duration) {
    gauge!(LOCK_WAITERS).decrement(1);
    counter!(LOCK_WAITS, "locktype" => lock_type).increment(1);
    histogram!(LOCK_WAIT_SECONDS).record(took);
}

/// Records the victim of a deadlock.
pub fn deadlock_ended() {
    counter!(DEADLOCKS).increment(1);
}

/// Records a failed run of a job.
pub fn job_failed() {
    counter!(JOB_FAILURES).increment(1);
}

/// Records the answer to a write request of a collector.
pub fn ingest_answered(status: u16) {
    counter!(INGEST_REQUESTS, "status" => status.to_string()).increment(1);
}

/// Records the commit of a group of such requests.
pub fn ingest_committed() {
    counter!(INGEST_COMMITS).increment(1);
}

/// Records points that are `written`, `repeated`, `refused`, or `doubtful` after a temporary failure.
pub fn points_ingested(outcome: &'static str, points: u64) {
    counter!(INGEST_POINTS, "outcome" => outcome).increment(points);
}

/// Records an exchange that succeeded.
pub fn exchange_done() {
    counter!(EXCHANGES, "outcome" => "done").increment(1);
}

/// Records an exchange that is repeated, or left to the access node.
pub fn exchange_failed() {
    counter!(EXCHANGES, "outcome" => "failed").increment(1);
}

/// Records the start of a wait in the admission queue.
pub(crate) fn query_queued() {
    counter!(QUEUED_QUERIES).increment(1);
}

/// Records a fragment that succeeded.
pub fn fragment_done(took: Duration, rows: u64, bytes: u64) {
    counter!(FRAGMENTS, "outcome" => "done").increment(1);
    histogram!(FRAGMENT_SECONDS).record(took);
    counter!(FRAGMENT_ROWS).increment(rows);
    counter!(FRAGMENT_BYTES).increment(bytes);
}

/// Records a fragment that failed.
pub fn fragment_failed() {
    counter!(FRAGMENTS, "outcome" => "failed").increment(1);
}

/// Counts one open session until it is dropped.
#[derive(Debug)]
pub struct CountedSession;

impl CountedSession {
    pub fn open() -> Self {
        gauge!(SESSIONS).increment(1);
        Self
    }
}

impl Drop for CountedSession {
    fn drop(&mut self) {
        gauge!(SESSIONS).decrement(1);
    }
}
