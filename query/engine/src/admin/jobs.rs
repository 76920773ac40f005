//! Jobs: the functions that change, remove and run them, and the scheduler of the leading access node.

pub(super) mod alter;
pub(super) mod background_workers;
mod config;
pub(super) mod integer_time;
mod owner_session;
mod run;
pub(crate) mod runner;
pub(super) mod schedule;
pub(super) mod user_job;

use hypertide_meta::catalog::{Command, Job, Outcome};
use hypertide_proto::ids::JobId;
use hypertide_runtime::{Error, access::Right};

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, required},
    result_shape::EmptyText,
    returning,
};
use crate::{Session, session::Frame};

const INVALID_PARAMETER_VALUE: &str = "22023";
const NOT_IN_PREREQUISITE_STATE: &str = "55000";
const UNDEFINED_OBJECT: &str = "42704";

pub(super) const DELETE_JOB: AdminFunction = AdminFunction {
    name: "delete_job",
    summary: "Removes a job.",
    parameters: &[required("job_id", Type::Integer)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, delete_job),
};

pub(super) const RUN_JOB: AdminFunction = AdminFunction {
    name: "run_job",
    summary: "Runs a job now.",
    parameters: &[required("job_id", Type::Integer)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, run_job),
};

async fn delete_job(
    session: &mut Session,
    _frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    let job = find_job(session, arguments).await?.id;
    session.propose(Command::RemoveJob { job }).await.map(drop)
}

async fn run_job(
    session: &mut Session,
    _frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    let job = find_job(session, arguments).await?;
    // A run is no part of a transaction block, so it would drop chunks by the committed policy.
    let committed = session.engine.staged.as_ref().map(|staged| staged.replicated().image());
    if committed.is_some_and(|image| {
        image.catalog.job(job.id).is_none_or(|known| known.action() != job.action())
    }) {
        return Err(Error::unsupported("run_job in the transaction that adds or changes its job")
            .with_hint("Commit first."));
    }
    if session.block.is_explicit() {
        let message = "run_job runs outside the transaction block: it does not see its changes, and ROLLBACK does not undo it";
        session.notice("WARNING", "01000", message);
    }
    // The claim is that of a scheduled run beside this one.
    let job = Job { claim: None, ..job };
    let (outcome, error) = run::run_once(session, &job, None).await?;
    if job.call.is_some() {
        return error.map_or(Ok(()), Err);
    }
    let Outcome::Job(job, _) = outcome else {
        return Err(Error::of("XX000", "unexpected reply from the catalog: no job"));
    };
    match &job.error {
        Some(error) => Err(Error::of(
            NOT_IN_PREREQUISITE_STATE,
            format_args!("job {} failed: {error}", job.id.0),
        )),
        None => Ok(()),
    }
}

/// Finds the job of the argument `job_id` in the newest catalog, which has the changes of the statement's earlier calls.
async fn find_job(session: &mut Session, arguments: &Arguments) -> Result<Job, Error> {
    let id = arguments.int("job_id")?.ok_or_else(|| invalid_value("job ID cannot be NULL"))?;
    let image = session.fresh_snapshot().await?.image;
    let job = u64::try_from(id).ok().and_then(|id| image.catalog.job(JobId(id)));
    let job = job.filter(|job| image.catalog.is_job_visible(job));
    job.cloned().ok_or_else(|| Error::of(UNDEFINED_OBJECT, format_args!("job {id} not found")))
}

fn invalid_value(message: impl std::fmt::Display) -> Error {
    Error::of(INVALID_PARAMETER_VALUE, message)
}
