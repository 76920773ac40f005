//! Jobs that call a user's routine, and the claims on their runs.
//!
//! A routine commits by itself, so its run cannot simply be repeated like that of a policy:
//!
//! - A scheduled run begins with a claim in the log. A job has one claim at most.
//! - Each commit of the run names the claim, and is refused once that has ended.
//! - The report of the run ends the claim. The leader reports a run that it does not perform itself as lost.
//! - A lost run is repeated only if it has committed nothing.

use hypertide_proto::ids::{Csn, JobId, TableId};
use serde::{Deserialize, Serialize};

use super::{Job, JobChange, JobRun, RunError, RunReport, Schedule};
use crate::catalog::{Catalog, Command, Outcome, Reject, apply::Step};

/// Number of failures in a row up to which a lost run is repeated at once. The job itself may be what ends its nodes.
const PROMPT_REPEATS_MAX: u32 = 3;

/// The call that a user's job makes. Both routines exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobCall {
    /// The routine, which takes the id of the job and its configuration.
    pub routine: TableId,
    /// The configuration, as the text of a `jsonb`.
    pub config: Option<String>,
    /// The routine that checks a new configuration.
    pub check: Option<TableId>,
}

/// A run that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobClaim {
    /// Position of the claim in the log.
    pub ticket: Csn,
    /// The scheduled start that the run serves.
    pub due_ms: u64,
    /// Log time of the claim.
    pub started_ms: u64,
    /// True once a transaction of the run has committed.
    pub has_committed: bool,
}

impl Job {
    /// Returns the configuration that a run of a user's job had.
    #[must_use]
    pub fn config_of(&self, run: &JobRun) -> Option<&str> {
        let mut later = self.history.runs.iter().filter(|other| other.csn >= run.csn);
        match later.find_map(|other| other.replaced_call.as_ref()) {
            Some(call) => call.config.as_deref(),
            None => self.call.as_ref()?.config.as_deref(),
        }
    }

    pub(super) fn set_config(&mut self, config: String) {
        let Some(call) = &mut self.call else { return };
        if let Some(last) = self.history.runs.last_mut() {
            last.replaced_call.get_or_insert_with(|| call.clone());
        }
        call.config = Some(config);
    }

    /// Sets the next start after a claimed run, unless someone has moved it meanwhile.
    fn schedule_after(&mut self, claim: JobClaim, report: &RunReport, now_ms: u64) {
        if claim.due_ms != self.next_ms {
            return;
        }
        let is_lost = report.error.as_ref().is_some_and(RunError::is_loss);
        self.schedule_regular(now_ms, report.calendar_next_ms);
        if report.error.is_none() || (is_lost && claim.has_committed) {
            return;
        }
        self.schedule_retry(now_ms);
        if is_lost && self.history.failure_streak <= PROMPT_REPEATS_MAX {
            self.next_ms = claim.due_ms;
        }
    }
}

impl Catalog {
    pub(crate) fn add_routine_job(
        &mut self,
        call: &JobCall,
        owner: &str,
        schedule: &Schedule,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.existing_role(owner)?;
        self.check_job_call(call)?;
        let mut job = Job {
            call: Some(Box::new(call.clone())),
            ..self.new_job(owner, schedule.clone(), step)
        };
        // Otherwise a retry would shift all later starts.
        if !schedule.options.is_drifting {
            job.schedule.from_ms = Some(job.next_ms);
        }
        self.put_job(job.clone(), step);
        Ok(Outcome::Job(Box::new(job), true))
    }

    pub(super) fn check_job_call(&self, call: &JobCall) -> Result<(), Reject> {
        call.check
            .into_iter()
            .chain([call.routine])
            .try_for_each(|id| self.check_lasting_routine(id))
    }

    pub(super) fn check_lasting_routine(&self, id: TableId) -> Result<(), Reject> {
        match self.existing_routine(id)?.scope.temporary {
            None => Ok(()),
            Some(_) => {
                Err(Reject::NotSupported("a job cannot call a temporary routine".to_owned()))
            }
        }
    }

    /// Begins a run, if the job is due and no other run has its claim.
    pub(crate) fn claim_job(&mut self, id: JobId, step: &mut Step) -> Result<Outcome, Reject> {
        let mut job = self.job(id).ok_or(Reject::UnknownJob(id))?.clone();
        let is_free = job.call.is_some() && job.claim.is_none() && job.is_due(step.at_ms);
        if is_free {
            job.claim = Some(JobClaim {
                ticket: step.csn,
                due_ms: job.next_ms,
                started_ms: step.at_ms,
                has_committed: false,
            });
            self.put_job(job.clone(), step);
        }
        Ok(Outcome::Job(Box::new(job), is_free))
    }

    /// Records a run. One on request has no claim, and leaves the schedule as it is.
    pub(super) fn finish_routine_job(
        &mut self,
        mut job: Job,
        report: &RunReport,
        step: &mut Step,
    ) -> Outcome {
        let claim = job.claim.take_if(|claim| report.ticket == Some(claim.ticket));
        if report.ticket.is_some() && claim.is_none() {
            return Outcome::Job(Box::new(job), false);
        }
        let started_ms =
            claim.map_or(step.at_ms.saturating_sub(report.took_ms), |claim| claim.started_ms);
        job.record_run(started_ms, report.error.clone(), report, step);
        if let Some(claim) = claim {
            job.schedule_after(claim, report, step.at_ms);
        }
        self.put_job(job.clone(), step);
        Outcome::Job(Box::new(job), true)
    }

    /// Refuses the commit of a run that has lost its claim. A run may delete its own job.
    pub(crate) fn check_job_claim(&self, id: JobId, ticket: Csn) -> Result<(), Reject> {
        match self.job(id) {
            Some(job) if job.claim.is_none_or(|claim| claim.ticket != ticket) => {
                Err(Reject::LockLost)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn note_job_commit(&mut self, id: JobId, step: &mut Step) {
        if let Some(job) = self.job(id)
            && let Some(claim) = job.claim.filter(|claim| !claim.has_committed)
        {
            let job = Job { claim: Some(JobClaim { has_committed: true, ..claim }), ..job.clone() };
            self.put_job(job, step);
        }
    }

    /// Returns the jobs and hypertables that need a routine, each with the command that ends the need.
    #[must_use]
    pub fn job_dependents(&self, routine: TableId) -> Vec<(String, Command)> {
        let of_job = |job: &Job| {
            let call = job.call.as_ref()?;
            if call.routine == routine {
                return Some(job.removal());
            }
            let command = Command::AlterJob { job: job.id, changes: vec![JobChange::Check(None)] };
            (call.check == Some(routine))
                .then(|| (format!("check_config of job {}", job.id.0), command))
        };
        self.all_jobs().filter_map(of_job).chain(self.clock_dependents(routine)).collect()
    }

    /// Removes the jobs that call a routine.
    pub(crate) fn drop_jobs_calling(&mut self, routine: TableId, step: &mut Step) {
        let jobs = self.jobs.clone();
        for job in jobs
            .values()
            .filter(|job| job.call.as_ref().is_some_and(|call| call.routine == routine))
        {
            self.drop_job(job.id, step);
        }
    }
}
