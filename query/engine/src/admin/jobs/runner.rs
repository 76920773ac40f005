//! The scheduler: starts the jobs that are due while its access node leads. A round visits only changed and due jobs.
//!
//! A run that is not reported leaves its job due, so the next leader takes it over.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use hypertide_meta::{
    MetaNode,
    catalog::{Job, Outcome},
    reconcile::JobQueue,
};
use hypertide_proto::ids::JobId;
use hypertide_runtime::access::SUPERUSER;
use tokio::{
    sync::Semaphore,
    task::{AbortHandle, JoinSet},
};

use super::{background_workers::is_stopped, run::run_due};
use crate::{Engine, Session};

/// Time between two looks for due jobs.
const ROUND: Duration = Duration::from_millis(250);
/// Pause before a job whose run could not be recorded is tried again.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of policies that run at once, and also of users' jobs, which so cannot keep policies waiting.
const RUNNING_MAX: usize = 8;

/// Runs jobs on their schedules. Dropping the future cancels the runs.
pub async fn schedule_jobs(engine: &Arc<Engine>, node: &MetaNode) -> Infallible {
    let mut queue = JobQueue::default();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<JobId, AbortHandle> = BTreeMap::new();
    let for_policies = Arc::new(Semaphore::new(RUNNING_MAX));
    let for_calls = Arc::new(Semaphore::new(RUNNING_MAX));
    loop {
        tokio::time::sleep(ROUND).await;
        // A run logs its own error or panic.
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        let Some(due) = queue.find_due_at(node) else {
            tasks.abort_all();
            continue;
        };
        let is_deleted = |id: &JobId| engine.catalog.image().catalog.job(*id).is_none();
        running.iter().filter(|(id, _)| is_deleted(id)).for_each(|(_, task)| task.abort());
        for job in due {
            running.entry(job.id).or_insert_with(|| {
                let permits = if job.call.is_some() { &for_calls } else { &for_policies };
                let run = run_scheduled(Arc::clone(engine), job, Arc::clone(permits));
                tasks.spawn_on(run, engine.sessions.handle())
            });
        }
    }
}

async fn run_scheduled(engine: Arc<Engine>, job: Job, permits: Arc<Semaphore>) {
    let _permit = permits.acquire().await.expect("nothing closes the semaphore");
    let image = engine.catalog.image();
    if image.catalog.job(job.id) != Some(&job) || is_stopped(&image.catalog, &job) {
        return;
    }
    let engine = engine.in_database(image.catalog.scope_of_job(&job).database);
    let id = job.id.0;
    let work = image.catalog.describe_job(&job);
    drop(image);
    // A policy belongs to its table, and goes on when the owner expires. A refresh reads with the rights of the owner.
    let mut session = Session::new(engine, SUPERUSER);
    let outcome = run_due(&mut session, &job).await;
    for notice in session.take_notices() {
        tracing::info!(work, text = ?notice.message, "job {id}: {}", notice.severity);
    }
    match outcome {
        Ok(Outcome::Job(job, true)) => match &job.error {
            Some(error) => tracing::warn!(work, error, "job {id} failed"),
            None => tracing::info!(work, "job {id} succeeded"),
        },
        Ok(_) => tracing::debug!(work, "job {id} was changed during its run"),
        Err(error) => {
            tracing::warn!(work, "could not record the run of job {id}: {error}");
            tokio::time::sleep(FAILURE_PAUSE).await;
        }
    }
}
