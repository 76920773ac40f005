//! One run of a job: the work on rows at this access node, then the command that completes and records it.

use std::time::{Duration, Instant};

use hypertide_meta::catalog::{Command, Job, Outcome, PolicyKind, RunError, RunReport};
use hypertide_proto::version::ClusterVersion;

use super::schedule::{clock_ms, next_regular_start};
use crate::{Error, Session, admin::caggs, metrics};

const QUERY_CANCELED: &str = "57014";

/// Runs a job for its scheduled start `due_ms`, or on request. The job in the outcome tells if the run failed.
pub(super) async fn run_once(
    session: &mut Session,
    job: &Job,
    due_ms: Option<u64>,
) -> Result<Outcome, Error> {
    let version = session.engine.catalog.image().catalog.cluster_version();
    let command = match version < ClusterVersion::TIMESCALE_API {
        true => Command::RunJob { job: job.id, at_once: due_ms.is_none() },
        false => Command::FinishJob { job: job.id, report: report_run(session, job, due_ms).await },
    };
    let outcome = session.propose(command).await?;
    if matches!(&outcome, Outcome::Job(job, true) if job.error.is_some()) {
        metrics::job_failed();
    }
    Ok(outcome)
}

async fn report_run(session: &mut Session, job: &Job, due_ms: Option<u64>) -> RunReport {
    let began = Instant::now();
    let limit_ms = job.schedule.options.max_runtime_ms;
    let work = Box::pin(prepare_run(session, job));
    let prepared = match due_ms.is_some() && limit_ms > 0 {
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
    // Log time, because a clock that is ahead for a moment would postpone the job by as much.
    let now_ms = session.engine.catalog.image().catalog.time_ms().max(job.next_ms);
    let next = job.schedule.follows_calendar().then(|| next_regular_start(job, now_ms)).transpose();
    RunReport {
        due_ms,
        took_ms: began.elapsed().as_millis() as u64,
        calendar_next_ms: next.as_ref().ok().copied().flatten(),
        error: prepared.and(next).err().map(|error| RunError::new(error.state.0, &error.message)),
    }
}

/// Does the work that needs rows. The catalog drops chunks and requests their compression itself.
async fn prepare_run(session: &mut Session, job: &Job) -> Result<(), Error> {
    match job.policy.kind() {
        PolicyKind::Refresh => caggs::run_refresh_policy(session, job).await,
        PolicyKind::Retention => {
            session.locks.lock_for_write(job.table).await?;
            let expired = session.engine.catalog.image().catalog.expired_chunks(job, clock_ms());
            caggs::fold_before_drop(session, &expired).await
        }
        PolicyKind::Compression => Ok(()),
    }
}
