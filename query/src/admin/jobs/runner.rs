//! The scheduler: starts the jobs that are due while its access node leads. A round visits only changed and due jobs.
//!
//! A run that is not reported leaves its job due, so the next leader repeats it.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use hypertide_meta::{
    MetaNode,
    catalog::{Job, Outcome},
    reconcile::JobQueue,
};
use hypertide_proto::ids::JobId;
use tokio::{
    sync::Semaphore,
    task::{AbortHandle, JoinSet},
};

use super::run::run_once;
use crate::{Engine, Session, access::SUPERUSER};

/// Time between two looks for due jobs.
const ROUND: Duration = Duration::from_secs(1);
/// Maximum number of jobs that run at once.
const RUNNING_MAX: usize = 8;

/// Runs jobs on their schedules. Dropping the future cancels the runs.
pub async fn schedule_jobs(engine: &Arc<Engine>, node: &MetaNode) -> Infallible {
    let mut queue = JobQueue::default();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<JobId, AbortHandle> = BTreeMap::new();
    let permits = Arc::new(Semaphore::new(RUNNING_MAX));
    loop {
        tokio::time::sleep(ROUND).await;
        // A run logs its own error or panic.
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        let Some(due) = queue.find_due_at(node) else {
            tasks.abort_all();
            continue;
        };
        for job in due {
            running.entry(job.id).or_insert_with(|| {
                let run = run_scheduled(Arc::clone(engine), job, Arc::clone(&permits));
                tasks.spawn_on(run, engine.sessions.handle())
            });
        }
    }
}

async fn run_scheduled(engine: Arc<Engine>, job: Job, permits: Arc<Semaphore>) {
    let _permit = permits.acquire().await.expect("nothing closes the semaphore");
    let image = engine.catalog.image();
    if image.catalog.job(job.id) != Some(&job) {
        return;
    }
    let engine = engine.in_database(image.catalog.scope_of(job.table).database);
    drop(image);
    // A policy belongs to its table, and goes on when the owner expires. A refresh reads with the rights of the owner.
    let mut session = Session::new(engine, SUPERUSER);
    match run_once(&mut session, &job, Some(job.next_ms)).await {
        Ok(Outcome::Job(job, true)) if job.error.is_some() => tracing::warn!("job {job} failed"),
        Ok(Outcome::Job(job, true)) => tracing::info!("job {job} succeeded"),
        Ok(_) => tracing::debug!("job {} was changed during its run", job.id),
        Err(error) => tracing::warn!("could not record the run of job {}: {error}", job.id),
    }
}
