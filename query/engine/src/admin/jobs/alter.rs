//! `alter_job`.

use hypertide_meta::catalog::{Catalog, Command, Job, JobAction, JobChange, Outcome, Reject};
use hypertide_runtime::{Error, access::Right};
use hypertide_system_catalog::{
    job_config::{ShownAction, application_name},
    typed_row::{signed, typed_row},
    views::{jobs::interval_cell, to_micros},
};

use super::{
    UNDEFINED_OBJECT,
    config::read_policy,
    find_job, invalid_value,
    schedule::{
        clock_ms, length_ms, read_interval, read_span, read_timezone, start_after_change, to_ms,
    },
    user_job::call_changes,
};
use crate::{
    Session,
    admin::{
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{Arguments, ParameterType as Type, flag, optional, required},
            result_shape::RowSet,
            returning,
        },
        policies::check_policy,
    },
    session::Frame,
};

const NAME_BYTES_MAX: usize = 63;
const NAME_TOO_LONG: &str = "42622";

pub(crate) const ALTER_JOB: AdminFunction = AdminFunction {
    name: "alter_job",
    summary: "Changes the schedule or the configuration of a job, or pauses it.",
    parameters: &[
        required("job_id", Type::Integer),
        optional("schedule_interval", Type::Interval),
        optional("max_runtime", Type::Interval),
        optional("max_retries", Type::Integer),
        optional("retry_period", Type::Interval),
        optional("scheduled", Type::Boolean),
        optional("config", Type::Jsonb),
        optional("next_start", Type::Timestamptz),
        flag("if_exists", false),
        optional("check_config", Type::Regproc),
        optional("fixed_schedule", Type::Boolean),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
        optional("job_name", Type::Text),
        optional("config_merge", Type::Jsonb),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(RowSet<AlteredJobRow>, alter_job),
};

typed_row! {
    /// Row of `alter_job`.
    struct AlteredJobRow {
        job_id: Int4,
        schedule_interval: CalendarInterval,
        max_runtime: Interval,
        max_retries: Int4,
        retry_period: Interval,
        scheduled: Bool,
        config: Option<Jsonb>,
        next_start: TimestampTz,
        check_config: Option<Text>,
        fixed_schedule: Bool,
        initial_start: Option<TimestampTz>,
        timezone: Option<Text>,
        application_name: Name,
    }
}

async fn alter_job(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<AlteredJobRow>, Error> {
    let job = match find_job(session, arguments).await {
        Err(error) if error.state.0 == UNDEFINED_OBJECT && arguments.flag("if_exists")? => {
            session.notice("NOTICE", UNDEFINED_OBJECT, format!("{}, skipping", error.message));
            return Ok(Vec::new());
        }
        found => found?,
    };
    let mut changes = schedule_changes(&job, arguments)?;
    changes.extend(option_changes(arguments)?);
    match job.action() {
        JobAction::Call(call) => {
            changes.extend(call_changes(session, frame, call.clone(), &job.owner, arguments).await?)
        }
        JobAction::Policy(..) if arguments.get("check_config").is_some() => {
            return Err(Error::unsupported("check_config for a policy"));
        }
        JobAction::Policy(table, old) => {
            let catalog = &session.engine.catalog.image().catalog;
            let table = catalog.table(table).ok_or(Reject::UnknownJob(job.id))?;
            if let Some(policy) = read_policy(session, job.id, table, old, arguments)? {
                check_policy(catalog, table, policy)?;
                changes.push(JobChange::Policy(policy));
            }
        }
    }
    let Outcome::Job(job, _) = session.propose(Command::AlterJob { job: job.id, changes }).await?
    else {
        return Err(Error::of("XX000", "unexpected reply from the catalog: no job"));
    };
    let row = result_row(&session.engine.catalog.image().catalog, &job);
    Ok(vec![row.ok_or(Reject::UnknownJob(job.id))?])
}

/// Reads the arguments that move the next start.
fn schedule_changes(job: &Job, arguments: &Arguments) -> Result<Vec<JobChange>, Error> {
    let initial_start =
        |micros| JobChange::InitialStart((micros != i64::MIN).then(|| to_ms(micros)));
    let changes = [
        read_interval(arguments)?
            .map(|(every_ms, months)| JobChange::Interval { every_ms, months }),
        arguments.timestamp("initial_start")?.map(initial_start),
        read_timezone(arguments)?.map(JobChange::Timezone),
        arguments.bool("fixed_schedule")?.map(|is_fixed| JobChange::Drifting(!is_fixed)),
    ];
    let mut changes: Vec<JobChange> = changes.into_iter().flatten().collect();
    let mut changed = job.clone();
    changes.iter().for_each(|change| changed.apply_change(change));
    if let Some(micros) = arguments.timestamp("next_start")? {
        changes.push(JobChange::NextStart(to_ms(micros)));
    } else if changed.schedule != job.schedule {
        changes.push(JobChange::Rescheduled(start_after_change(&changed, clock_ms())?));
    }
    Ok(changes)
}

/// Reads the arguments that leave the starts as they are.
fn option_changes(arguments: &Arguments) -> Result<Vec<JobChange>, Error> {
    let duration_ms = |name: &str| -> Result<Option<u64>, Error> {
        let negative = || invalid_value(format_args!("{name} must not be negative"));
        read_span(arguments, name)?.map(|span| length_ms(span).ok_or_else(negative)).transpose()
    };
    let retries = arguments.int("max_retries")?;
    if retries.is_some_and(|limit| limit < -1 || limit > i64::from(i32::MAX)) {
        return Err(invalid_value(format_args!("max_retries must be between -1 and {}", i32::MAX)));
    }

    let changes = [
        arguments.bool("scheduled")?.map(|is_scheduled| JobChange::Paused(!is_scheduled)),
        duration_ms("max_runtime")?.map(JobChange::MaxRuntime),
        duration_ms("retry_period")?.map(JobChange::RetryPeriod),
        retries.map(|limit| JobChange::MaxRetries(limit.try_into().ok())),
        read_job_name(arguments)?.map(JobChange::Name),
    ];
    Ok(changes.into_iter().flatten().collect())
}

pub(super) fn read_job_name(arguments: &Arguments) -> Result<Option<String>, Error> {
    let name = arguments.text("job_name")?;
    if name.as_ref().is_some_and(|name| name.len() > NAME_BYTES_MAX) {
        return Err(Error::of(
            NAME_TOO_LONG,
            format_args!("job_name is longer than {NAME_BYTES_MAX} bytes"),
        ));
    }
    Ok(name)
}

fn result_row(catalog: &Catalog, job: &Job) -> Option<AlteredJobRow> {
    let options = &job.schedule.options;
    let action = ShownAction::of(catalog, job.action())?;
    Some(AlteredJobRow {
        job_id: signed(job.id.0),
        schedule_interval: interval_cell(job),
        max_runtime: to_micros(options.max_runtime_ms),
        max_retries: options.max_retries.map_or(-1, i64::from),
        retry_period: to_micros(job.retry_ms()),
        scheduled: !options.is_paused,
        config: action.config,
        next_start: to_micros(job.next_ms),
        check_config: action.check.map(|(schema, name)| format!("{schema}.{name}")),
        fixed_schedule: !options.is_drifting,
        initial_start: job.schedule.from_ms.map(to_micros),
        timezone: options.timezone.clone(),
        application_name: application_name(job),
    })
}
