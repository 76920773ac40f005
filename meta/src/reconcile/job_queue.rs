//! The scheduled jobs in the order of their next runs. A call visits only the jobs that changed or are due.

use std::collections::BTreeSet;

use hypertide_proto::ids::JobId;
use imbl::OrdMap;

use super::{
    chunk_index::changed_keys,
    run::{is_leader, log_time_ms},
};
use crate::{
    CatalogWriter, MetaNode,
    catalog::{Catalog, Job},
};

/// The queue.
#[derive(Debug, Default)]
pub struct JobQueue {
    /// The jobs at the last call.
    jobs: OrdMap<JobId, Job>,
    /// Those that are not paused, each with the log time of its next run in milliseconds.
    next_runs: BTreeSet<(u64, JobId)>,
}

impl JobQueue {
    /// Returns the jobs that this access node has to run now; `None` if it is not the leader.
    pub fn find_due_at(&mut self, node: &MetaNode) -> Option<Vec<Job>> {
        let catalog = &node.image().catalog;
        let due = is_leader(node).then(|| self.find_due(catalog, log_time_ms(node)))?;
        Some(due.into_iter().filter_map(|id| catalog.job(id).cloned()).collect())
    }

    /// Returns the jobs of the catalog that are due at this log time, the most overdue first.
    pub(super) fn find_due(&mut self, catalog: &Catalog, now_ms: u64) -> Vec<JobId> {
        for id in changed_keys(&self.jobs, &catalog.jobs) {
            if let Some(before) = self.jobs.get(&id).and_then(queue_entry) {
                self.next_runs.remove(&before);
            }
            self.next_runs.extend(catalog.job(id).and_then(queue_entry));
        }
        self.jobs = catalog.jobs.clone();
        let due = self.next_runs.iter().take_while(|(next_ms, _)| *next_ms <= now_ms);
        due.map(|(_, id)| *id).collect()
    }
}

/// Returns the place of a job in the queue. One with a claim is always due, because its run may be lost.
fn queue_entry(job: &Job) -> Option<(u64, JobId)> {
    match job.claim {
        Some(_) => Some((0, job.id)),
        None => (!job.schedule.options.is_paused).then_some((job.next_ms, job.id)),
    }
}
