//! `timescaledb_information.jobs` and `job_stats`.

use hypertide_meta::{
    Image,
    catalog::{Job, Policy, Span},
};
use hypertide_sql::pg_types::text_output::write_interval;

use super::to_micros;
use crate::system_catalog::typed_row::{signed, typed_row};

/// Schema of TimescaleDB's procedures for jobs.
const PROCEDURE_SCHEMA: &str = "_timescaledb_functions";

typed_row! {
    /// Row of `timescaledb_information.jobs`.
    pub(crate) struct JobRow {
        job_id: Int4,
        application_name: Text,
        schedule_interval: Interval,
        max_runtime: Interval = 0,
        max_retries: Int4 = -1,
        retry_period: Interval,
        proc_schema: Text = PROCEDURE_SCHEMA.into(),
        proc_name: Text,
        owner: Text,
        scheduled: Bool = true,
        fixed_schedule: Bool = true,
        config: Text,
        next_start: TimestampTz,
        initial_start: Option<TimestampTz>,
        hypertable_schema: Option<Text>,
        hypertable_name: Option<Text>,
        check_schema: Text = PROCEDURE_SCHEMA.into(),
        check_name: Text,
    }
}

pub(crate) fn jobs(image: &Image) -> Vec<JobRow> {
    let mut rows = Vec::new();
    for job in image.catalog.jobs() {
        let (function, title) = match job.policy {
            Policy::Retention { .. } => ("policy_retention", "Retention Policy"),
            Policy::Compression { .. } => ("policy_compression", "Compression Policy"),
        };
        let table = image.catalog.table(job.table);
        let every = to_micros(job.schedule.every_ms);
        rows.push(JobRow {
            job_id: signed(job.id.0),
            application_name: format!("{title} [{}]", job.id.0),
            schedule_interval: every,
            retry_period: every,
            proc_name: function.into(),
            owner: job.owner.clone(),
            config: config(job),
            next_start: to_micros(job.next_ms),
            initial_start: job.schedule.from_ms.map(to_micros),
            hypertable_schema: table.map(|table| table.schema.clone()),
            hypertable_name: table.map(|table| table.name.clone()),
            check_name: format!("{function}_check"),
        });
    }
    rows
}

typed_row! {
    /// Row of `timescaledb_information.job_stats`.
    pub(crate) struct JobStatisticsRow {
        hypertable_schema: Option<Text>,
        hypertable_name: Option<Text>,
        job_id: Int4,
        last_run_started_at: Option<TimestampTz>,
        last_successful_finish: Option<TimestampTz>,
        last_run_status: Option<Text>,
        job_status: Text = "Scheduled".into(),
        last_run_duration: Option<Interval>,
        next_start: TimestampTz,
        total_runs: Int8,
        total_successes: Int8,
        total_failures: Int8,
    }
}

pub(crate) fn job_stats(image: &Image) -> Vec<JobStatisticsRow> {
    let mut rows = Vec::new();
    for job in image.catalog.jobs() {
        let table = image.catalog.table(job.table);
        let (runs, failures) = job.runs;
        let status = if job.error.is_some() { "Failed" } else { "Success" };
        rows.push(JobStatisticsRow {
            hypertable_schema: table.map(|table| table.schema.clone()),
            hypertable_name: table.map(|table| table.name.clone()),
            job_id: signed(job.id.0),
            last_run_started_at: job.last_ms.map(to_micros),
            last_successful_finish: job.last_success_ms.map(to_micros),
            last_run_status: job.last_ms.map(|_| status.into()),
            last_run_duration: job.last_ms.map(|_| 0),
            next_start: to_micros(job.next_ms),
            total_runs: signed(runs),
            total_successes: signed(runs - failures),
            total_failures: signed(failures),
        });
    }
    rows
}

/// Formats the settings of a job for column `config` of `jobs`.
fn config(job: &Job) -> String {
    let (name, Span { months, days, micros }) = match job.policy {
        Policy::Retention { drop_after } => ("drop_after", drop_after),
        Policy::Compression { compress_after } => ("compress_after", compress_after),
    };
    let mut shown = Vec::new();
    write_interval(months.into(), days.into(), micros, &mut shown);
    let shown = String::from_utf8_lossy(&shown);
    format!("{{\"{name}\": \"{shown}\", \"hypertable_id\": {}}}", job.table.0)
}
