//! `timescaledb_information.jobs`, `job_stats`, `job_history` and `job_errors`.

use arrow::datatypes::IntervalMonthDayNano;
use hypertide_meta::{
    Image,
    catalog::{Catalog, Job, JobAction, Relation, Span},
};
use hypertide_runtime::access::{Object, Right};

use super::to_micros;
use crate::{
    job_config::{
        PROCEDURE_SCHEMA, ShownAction, application_name, config_text, procedure_name,
        schedule_interval,
    },
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `timescaledb_information.jobs`.
    pub(crate) struct JobRow {
        job_id: Int4,
        application_name: Text,
        schedule_interval: CalendarInterval,
        max_runtime: Interval,
        max_retries: Int4,
        retry_period: Interval,
        proc_schema: Text,
        proc_name: Text,
        owner: Text,
        scheduled: Bool,
        fixed_schedule: Bool,
        config: Option<Jsonb>,
        next_start: Option<TimestampTz>,
        initial_start: Option<TimestampTz>,
        hypertable_schema: Option<Text>,
        hypertable_name: Option<Text>,
        check_schema: Option<Text>,
        check_name: Option<Text>,
    }
}

pub(crate) fn jobs(image: &Image) -> Vec<JobRow> {
    image
        .catalog
        .jobs()
        .map(|job| {
            let relation = relation_of(&image.catalog, job);
            let options = &job.schedule.options;
            let action = show_action(&image.catalog, job.action());
            let (check_schema, check_name) = action.check.unzip();
            JobRow {
                job_id: signed(job.id.0),
                application_name: application_name(job),
                schedule_interval: interval_cell(job),
                max_runtime: to_micros(options.max_runtime_ms),
                max_retries: options.max_retries.map_or(-1, i64::from),
                retry_period: to_micros(job.retry_ms()),
                proc_schema: action.routine.0,
                proc_name: action.routine.1,
                owner: job.owner.clone(),
                scheduled: !options.is_paused,
                fixed_schedule: !options.is_drifting,
                config: action.config,
                next_start: next_start(job),
                initial_start: job.schedule.from_ms.map(to_micros),
                hypertable_schema: relation.map(|relation| relation.schema().into()),
                hypertable_name: relation.map(|relation| relation.name().into()),
                check_schema,
                check_name,
            }
        })
        .collect()
}

/// Returns the hypertable of a job, or the continuous aggregate that it stores.
fn relation_of<'a>(catalog: &'a Catalog, job: &Job) -> Option<Relation<'a>> {
    let table = job.table?;
    catalog.relation(catalog.cagg_stored_in(table).map_or(table, |cagg| cagg.view.id))
}

fn show_action(catalog: &Catalog, action: JobAction<'_>) -> ShownAction {
    ShownAction::of(catalog, action).expect("a job ends with its table or routine")
}

/// Returns the `schedule_interval` of a job.
pub fn interval_cell(job: &Job) -> IntervalMonthDayNano {
    let Span { months, days, micros } = schedule_interval(&job.schedule);
    IntervalMonthDayNano::new(months, days, micros * 1000)
}

fn next_start(job: &Job) -> Option<i64> {
    (!job.schedule.options.is_paused).then(|| to_micros(job.next_ms))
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
        job_status: Text,
        last_run_duration: Option<Interval>,
        next_start: Option<TimestampTz>,
        total_runs: Int8,
        total_successes: Int8,
        total_failures: Int8,
    }
}

pub(crate) fn job_stats(image: &Image) -> Vec<JobStatisticsRow> {
    let mut rows = Vec::new();
    for job in image.catalog.jobs() {
        let table = job.table.and_then(|id| image.catalog.table(id));
        let took_ms = job.history.runs.last().map_or(0, |run| run.finished_ms - run.started_ms);
        let (runs, failures) = job.runs;
        let status = if job.error.is_some() { "Failed" } else { "Success" };
        rows.push(JobStatisticsRow {
            hypertable_schema: table.map(|table| table.schema.clone()),
            hypertable_name: table.map(|table| table.name.clone()),
            job_id: signed(job.id.0),
            last_run_started_at: job
                .claim
                .map(|claim| claim.started_ms)
                .or(job.last_ms)
                .map(to_micros),
            last_successful_finish: job.last_success_ms.map(to_micros),
            last_run_status: job.last_ms.map(|_| status.into()),
            job_status: match job.claim {
                Some(_) => "Running",
                None if job.schedule.options.is_paused => "Paused",
                None => "Scheduled",
            }
            .into(),
            last_run_duration: job.last_ms.map(|_| to_micros(took_ms)),
            next_start: next_start(job),
            total_runs: signed(runs),
            total_successes: signed(runs - failures),
            total_failures: signed(failures),
        });
    }
    rows
}

typed_row! {
    /// Row of `timescaledb_information.job_history`.
    pub(crate) struct JobHistoryRow {
        id: Int8,
        job_id: Int4,
        succeeded: Bool,
        proc_schema: Text,
        proc_name: Text,
        pid: Option<Int4> = None,
        start_time: TimestampTz,
        finish_time: TimestampTz,
        config: Option<Jsonb>,
        sqlerrcode: Option<Text>,
        err_message: Option<Text>,
    }
}

pub(crate) fn job_history(context: &SystemTableContext<'_>) -> Vec<JobHistoryRow> {
    let catalog = &context.snapshot.image.catalog;
    // An error may show values of the table.
    let rights = context.rights;
    let is_shown = |job: &&Job| match job.table.and_then(|id| catalog.relation(id)) {
        Some(table) => rights.allows(Right::Measure, table.into()),
        None => {
            rights.inherits_from(&job.owner)
                || rights.allows(Right::Monitor, Object::View("job_history"))
        }
    };
    let mut rows = Vec::new();
    for job in catalog.jobs().filter(is_shown) {
        rows.extend(job.history.runs.iter().map(|run| {
            let policy =
                job.table.zip(run.policy).map(|(table, policy)| JobAction::Policy(table, policy));
            let action = show_action(catalog, policy.unwrap_or(job.action()));
            let remark = run.error.as_ref().or(run.warning.as_deref());
            JobHistoryRow {
                id: signed(run.csn.0),
                job_id: signed(job.id.0),
                succeeded: run.error.is_none(),
                proc_schema: action.routine.0,
                proc_name: action.routine.1,
                start_time: to_micros(run.started_ms),
                finish_time: to_micros(run.finished_ms),
                config: if policy.is_some() {
                    action.config
                } else {
                    job.config_of(run).map(str::to_owned)
                },
                sqlerrcode: remark.map(|error| error.state.clone()),
                err_message: remark.map(|error| error.message.clone()),
            }
        }));
    }
    rows
}

typed_row! {
    /// Row of `timescaledb_information.job_errors`.
    pub(crate) struct JobErrorRow {
        job_id: Int4,
        proc_schema: Text,
        proc_name: Text,
        pid: Option<Int4> = None,
        start_time: TimestampTz,
        finish_time: TimestampTz,
        sqlerrcode: Text,
        err_message: Text,
    }
}

pub(crate) fn job_errors(context: &SystemTableContext<'_>) -> Vec<JobErrorRow> {
    let failed = job_history(context).into_iter().filter(|run| !run.succeeded).filter_map(|run| {
        Some(JobErrorRow {
            job_id: run.job_id,
            proc_schema: run.proc_schema,
            proc_name: run.proc_name,
            start_time: run.start_time,
            finish_time: run.finish_time,
            sqlerrcode: run.sqlerrcode?,
            err_message: run.err_message?,
        })
    });
    failed.collect()
}

typed_row! {
    /// Row of `timescaledb_experimental.policies`, which lists the jobs of continuous aggregates.
    pub(crate) struct CaggPolicyRow {
        relation_name: Name,
        relation_schema: Name,
        schedule_interval: CalendarInterval,
        proc_schema: Name = PROCEDURE_SCHEMA.into(),
        proc_name: Name,
        config: Jsonb,
        hypertable_schema: Name,
        hypertable_name: Name,
    }
}

pub(crate) fn cagg_policies(image: &Image) -> Vec<CaggPolicyRow> {
    let rows = image.catalog.jobs().filter_map(|job| {
        let view = &image.catalog.cagg_stored_in(job.table?)?.view.header;
        let store = image.catalog.table(job.table?).expect("a job belongs to an existing table");
        Some(CaggPolicyRow {
            relation_name: view.name.clone(),
            relation_schema: view.schema.clone(),
            schedule_interval: interval_cell(job),
            proc_name: procedure_name(job.policy?).into(),
            config: config_text(store, job.policy?),
            hypertable_schema: store.schema.clone(),
            hypertable_name: store.name.clone(),
        })
    });
    rows.collect()
}
