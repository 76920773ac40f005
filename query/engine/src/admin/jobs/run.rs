//! One run of a job: the work at this access node, then the command that completes and records it.

use std::time::{Duration, Instant};

use hypertide_meta::catalog::{
    Command, Job, JobAction, Outcome, Policy, PolicyKind, Reject, RunError, RunReport,
};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::{Error, metrics};
use hypertide_system_catalog::job_config::config_literal;

use super::{
    integer_time::read_clock,
    owner_session::run_as_owner,
    schedule::{clock_ms, next_regular_start},
    user_job::call_statement,
};
use crate::{
    Session,
    admin::{caggs, caggs::retention},
};

const QUERY_CANCELED: &str = "57014";

/// Runs a job that is due. The job in the outcome tells if the run failed.
///
/// The caller leads and does not run the job yet, so a claim is that of a lost run.
pub(super) async fn run_due(session: &mut Session, job: &Job) -> Result<Outcome, Error> {
    if job.call.is_none() {
        return Ok(run_once(session, job, Some(job.next_ms)).await?.0);
    }
    if job.claim.is_some() {
        let lost =
            Error::of(RunError::LOST, "the access node of the run stopped, or ceased to lead");
        return finish_run(session, job, RunReport::default(), Some(&lost)).await;
    }
    match session.propose(Command::ClaimJob { job: job.id }).await? {
        Outcome::Job(job, true) => Ok(run_once(session, &job, Some(job.next_ms)).await?.0),
        unclaimed => Ok(unclaimed),
    }
}

/// Runs a job for its scheduled start `due_ms`, or on request. Also returns the error of the work at this node.
pub(super) async fn run_once(
    session: &mut Session,
    job: &Job,
    due_ms: Option<u64>,
) -> Result<(Outcome, Option<Error>), Error> {
    if session.engine.catalog.image().catalog.cluster_version() < ClusterVersion::TIMESCALE_API {
        let command = Command::RunJob { job: job.id, at_once: due_ms.is_none() };
        return Ok((session.propose(command).await.inspect(count_failure)?, None));
    }
    let began = Instant::now();
    let limit_ms = job.schedule.options.max_runtime_ms;
    let mut report = RunReport { due_ms, ..RunReport::default() };
    let work = Box::pin(do_work(session, job, &mut report));
    let done = match due_ms.is_some() && limit_ms > 0 {
        true => {
            tokio::time::timeout(Duration::from_millis(limit_ms), work).await.unwrap_or_else(|_| {
                Err(Error::of(
                    QUERY_CANCELED,
                    format_args!("canceling job after its max_runtime of {limit_ms} ms"),
                ))
            })
        }
        false => work.await,
    };
    report.took_ms = began.elapsed().as_millis() as u64;
    Ok((finish_run(session, job, report, done.as_ref().err()).await?, done.err()))
}

async fn finish_run(
    session: &mut Session,
    job: &Job,
    report: RunReport,
    error: Option<&Error>,
) -> Result<Outcome, Error> {
    let image = session.engine.catalog.image();
    let present = image.catalog.job(job.id);
    // A routine may delete its own job.
    if job.call.is_some() && present.is_none() {
        return Ok(Outcome::Done);
    }
    // Log time, because a clock that is ahead for a moment would postpone the job by as much.
    let now_ms = image.catalog.time_ms().max(job.next_ms);
    let next = job.schedule.follows_calendar().then(|| next_regular_start(job, now_ms)).transpose();
    let report = RunReport {
        replaced_call: present
            .filter(|present| present.call != job.call)
            .and_then(|_| job.call.clone()),
        ticket: job.claim.map(|claim| claim.ticket),
        calendar_next_ms: next.as_ref().ok().copied().flatten(),
        error: error
            .or(next.as_ref().err())
            .map(|error| RunError::new(error.state.0, &error.message)),
        ..report
    };
    session.propose(Command::FinishJob { job: job.id, report }).await.inspect(count_failure)
}

fn count_failure(outcome: &Outcome) {
    if matches!(outcome, Outcome::Job(job, true) if job.error.is_some()) {
        metrics::job_failed();
    }
}

/// Does the work of a run, and notes in the report what the catalog needs for its part.
async fn do_work(session: &mut Session, job: &Job, report: &mut RunReport) -> Result<(), Error> {
    match job.action() {
        JobAction::Call(call) => {
            let arguments = format!("{}, {}", job.id.0, config_literal(call));
            let sql = session
                .engine
                .catalog
                .image()
                .catalog
                .routine(call.routine)
                .map(|routine| call_statement(routine, &arguments));
            run_as_owner(session, job, sql.ok_or(Reject::UnknownJob(job.id))?).await.map(drop)
        }
        JobAction::Policy(table, policy) => {
            report.integer_now = read_clock(session, job).await?;
            // The catalog drops chunks and requests their compression itself.
            match policy.kind() {
                PolicyKind::Refresh => {
                    caggs::run_refresh_policy(session, table, policy, report.integer_now).await?
                }
                PolicyKind::Retention => prepare_retention(session, table, policy, report).await?,
                PolicyKind::Compression | PolicyKind::Tiering => {}
            }
            let warning =
                retention::warn_of_ignored(&session.engine.catalog.image().catalog, table, policy);
            report.warning = warning.map(|message| Box::new(RunError::new("01000", &message)));
            Ok(())
        }
    }
}

/// Chooses the chunks that a retention policy drops, waits for their writers, and folds them.
async fn prepare_retention(
    session: &mut Session,
    table: TableId,
    policy: Policy,
    report: &mut RunReport,
) -> Result<(), Error> {
    session.locks.lock_for_write(table).await?;
    let image = session.engine.catalog.image();
    let can_choose = image.catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS;
    let has_caggs = image.catalog.caggs_of(table).next().is_some();
    let mut expired = image.catalog.expired_chunks(table, policy, clock_ms(), report.integer_now);
    if has_caggs && can_choose {
        expired =
            retention::without_running_buckets(session, table, policy, report.integer_now, expired)
                .await?;
    }
    Box::pin(session.lock_chunks(table, &expired)).await?;
    if !has_caggs {
        return Ok(());
    }
    let (folded, error) = retention::fold_expired(session, table, expired).await?;
    report.droppable = can_choose.then(|| folded.into_iter().collect());
    error.map_or(Ok(()), Err)
}
