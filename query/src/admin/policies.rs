//! Retention and compression policies, and their jobs.
//!
//! The jobs are stored in the catalog, and the Raft leader runs them. This module converts arguments to commands.

use std::sync::Arc;

use arrow::datatypes::IntervalMonthDayNano;
use hypertide_meta::catalog::{Command, Outcome, Policy, Rule, Schedule, Span, Table};
use hypertide_proto::{ids::JobId, time::DAY_MICROS};
use hypertide_sql::parser::regclass;

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, flag, optional, required},
    result_shape::{EmptyText, OneValue},
    returning,
};
use crate::{
    Error, Session,
    access::Right,
    session::{Frame, resolve_table::find_named},
    system_catalog::typed_row::{
        cell_types::{Bool, Int4},
        signed,
    },
};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// Default interval of compression jobs; half a time slice if that is shorter.
const COMPRESSION_EVERY_MS: u64 = DAY_MS / 2;
/// Days in a month, to convert an interval to a fixed length.
const MONTH_DAYS: i64 = 30;
const MICROS_PER_MS: i64 = 1000;

pub(super) const ADD_RETENTION_POLICY: AdminFunction = AdminFunction {
    name: "add_retention_policy",
    summary: "Adds a job that drops old chunks, and returns its id.",
    parameters: &[
        required("relation", Type::Regclass),
        required("drop_after", Type::Interval),
        flag("if_not_exists", false),
        optional("schedule_interval", Type::Interval),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
        optional("drop_created_before", Type::Interval),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, add, Kind::Retention),
};

pub(super) const REMOVE_RETENTION_POLICY: AdminFunction = AdminFunction {
    name: "remove_retention_policy",
    summary: "Removes the job that drops old chunks of a hypertable.",
    parameters: &[required("relation", Type::Regclass), flag("if_exists", false)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, remove_retention),
};

pub(super) const ADD_COMPRESSION_POLICY: AdminFunction = AdminFunction {
    name: "add_compression_policy",
    summary: "Adds a job that compresses old chunks, and returns its id.",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("compress_after", Type::Interval),
        flag("if_not_exists", false),
        optional("schedule_interval", Type::Interval),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
        optional("compress_created_before", Type::Interval),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, add, Kind::Compression),
};

pub(super) const REMOVE_COMPRESSION_POLICY: AdminFunction = AdminFunction {
    name: "remove_compression_policy",
    summary: "Removes the job that compresses old chunks of a hypertable.",
    parameters: &[required("hypertable", Type::Regclass), flag("if_exists", false)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, remove, Kind::Compression),
};

pub(super) const DELETE_JOB: AdminFunction = AdminFunction {
    name: "delete_job",
    summary: "Removes a job.",
    parameters: &[required("job_id", Type::Integer)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, delete),
};

pub(super) const RUN_JOB: AdminFunction = AdminFunction {
    name: "run_job",
    summary: "Runs a job now.",
    parameters: &[required("job_id", Type::Integer)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, run),
};

/// Kind of policy. Its functions have their own names for the same parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Drops old chunks.
    Retention,
    /// Compresses old chunks.
    Compression,
}

impl Kind {
    const fn table(self) -> &'static str {
        match self {
            Self::Retention => "relation",
            Self::Compression => "hypertable",
        }
    }

    const fn after(self) -> &'static str {
        match self {
            Self::Retention => "drop_after",
            Self::Compression => "compress_after",
        }
    }

    const fn created(self) -> &'static str {
        match self {
            Self::Retention => "drop_created_before",
            Self::Compression => "compress_created_before",
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Compression => "compression",
        }
    }

    const fn of(policy: Policy) -> Self {
        match policy {
            Policy::Retention { .. } => Self::Retention,
            Policy::Compression { .. } => Self::Compression,
        }
    }
}

/// `add_retention_policy` and `add_compression_policy`.
async fn add(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    kind: Kind,
) -> Result<i64, Error> {
    let table = hypertable(session, frame, arguments, kind)?;
    if arguments.get(kind.created()).is_some() {
        return Err(Error::unsupported(format_args!("the argument {}", kind.created())));
    }
    if time_is_integer(&table) {
        let message = format_args!("integer_now function not set on hypertable \"{}\"", table.name);
        return Err(Error::of("42P17", message)
            .with_hint("Use drop_chunks and compress_chunk instead of policies."));
    }
    let after = kind.after();
    let after = arguments.interval(after)?.map(span).ok_or_else(|| {
        Error::of(
            "22023",
            format_args!("need to specify one of \"{after}\" or \"{}\"", kind.created()),
        )
    })?;
    let policy = match kind {
        Kind::Retention => Policy::Retention { drop_after: after },
        Kind::Compression => Policy::Compression { compress_after: after },
    };
    let schedule = schedule(arguments, &table, kind)?;
    let command = Command::AddJob {
        table: table.id,
        owner: session.current_user().to_owned(),
        policy,
        schedule,
        if_not_exists: arguments.flag("if_not_exists")?,
    };
    let Outcome::Job(job, made) = session.propose(command).await? else {
        return Err(Error::of("XX000", "unexpected reply from the catalog: no job"));
    };
    if !made {
        let (kind, name) = (kind.name(), &table.name);
        let message = format!("{kind} policy already exists for hypertable \"{name}\", skipping");
        let same = job.policy == policy;
        session.notice(if same { "NOTICE" } else { "WARNING" }, "42710", message);
        // As in TimescaleDB, the result is -1 if the existing policy has other settings.
        return Ok(if same { signed(job.id.0) } else { -1 });
    }
    Ok(signed(job.id.0))
}

/// `remove_retention_policy` and `remove_compression_policy`; returns true if there was a policy.
async fn remove(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    kind: Kind,
) -> Result<bool, Error> {
    let table = hypertable(session, frame, arguments, kind)?;
    let mut jobs = frame.snapshot.image.catalog.jobs();
    let found = jobs.find(|job| job.table == table.id && Kind::of(job.policy) == kind);
    let Some(job) = found.map(|job| job.id) else {
        let (kind, name) = (kind.name(), &table.name);
        let message = format!("{kind} policy not found for hypertable \"{name}\"");
        if arguments.flag("if_exists")? {
            session.notice("NOTICE", "42704", format!("{message}, skipping"));
            return Ok(false);
        }
        return Err(Error::of("42704", message));
    };
    session.propose(Command::RemoveJob { job }).await?;
    Ok(true)
}

/// `remove_retention_policy`, which has no result, as in TimescaleDB.
async fn remove_retention(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    remove(session, frame, arguments, Kind::Retention).await.map(drop)
}

/// `delete_job`.
async fn delete(session: &mut Session, _frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    let job = job_id(arguments)?;
    session.propose(Command::RemoveJob { job }).await?;
    Ok(())
}

/// `run_job`.
async fn run(session: &mut Session, _frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    let job = job_id(arguments)?;
    let ran = session.propose(Command::RunJob { job, at_once: true }).await?;
    if let Outcome::Job(job, _) = ran
        && let Some(error) = &job.error
    {
        return Err(Error::of("55000", format_args!("job {} failed: {error}", job.id.0)));
    }
    Ok(())
}

fn job_id(arguments: &Arguments) -> Result<JobId, Error> {
    let id = arguments.int("job_id")?.and_then(|id| u64::try_from(id).ok());
    id.map(JobId).ok_or_else(|| Error::of("22023", "job ID cannot be NULL"))
}

fn hypertable(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
    kind: Kind,
) -> Result<Arc<Table>, Error> {
    let relation = arguments.text(kind.table())?;
    let relation = relation.ok_or_else(|| Error::of("22023", "relation cannot be NULL"))?;
    let (schema, name) = regclass(&relation)?;
    let path = &session.search_path();
    let table = find_named(&frame.snapshot.image, schema.as_deref(), &name, path)?;
    if table.hypertable().is_some() {
        return Ok(table);
    }
    Err(Error::of("TS001", format_args!("table \"{}\" is not a hypertable", table.name)))
}

fn time_is_integer(table: &Table) -> bool {
    let time = table.hypertable().and_then(|made| made.dimensions.first());
    let column = time.and_then(|dimension| table.columns.column(&dimension.column));
    column.is_some_and(|column| column.column_type.integer())
}

fn span(interval: IntervalMonthDayNano) -> Span {
    Span { months: interval.months, days: interval.days, micros: interval.nanoseconds / 1000 }
}

fn schedule(arguments: &Arguments, table: &Table, kind: Kind) -> Result<Schedule, Error> {
    let every_ms = match arguments.interval("schedule_interval")?.map(span) {
        Some(Span { months, days, micros }) => {
            let days = i64::from(months) * MONTH_DAYS + i64::from(days);
            let micros = days.saturating_mul(DAY_MICROS).saturating_add(micros);
            let every = u64::try_from(micros / MICROS_PER_MS).ok().filter(|every| *every > 0);
            every.ok_or_else(|| Error::of("22023", "schedule interval must be positive"))?
        }
        None if kind == Kind::Retention => DAY_MS,
        None => COMPRESSION_EVERY_MS.min(slice_ms(table) / 2).max(1),
    };
    let start = arguments.timestamp("initial_start")?;
    // A start before 1970 has passed like any other.
    let from_ms = start.map(|micros| (micros / MICROS_PER_MS).max(0).unsigned_abs());
    Ok(Schedule { every_ms, from_ms })
}

fn slice_ms(table: &Table) -> u64 {
    let time = table.hypertable().and_then(|made| made.dimensions.first());
    match time.map(|dimension| &dimension.rule) {
        Some(Rule::Time { interval, .. }) => u64::try_from(interval / MICROS_PER_MS).unwrap_or(0),
        _ => 0,
    }
}
