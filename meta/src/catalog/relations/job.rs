//! Jobs: policies that compress, drop or refresh rows on a schedule.
//!
//! A job is a row of the catalog. The leading access node starts a run when it is due, does the work that needs rows, and
//! reports that by a command. Chunks are dropped or marked for compression when this command is applied, so it happens
//! once even if several leaders propose it.
//!
//! Access nodes may have different time zone data, so `apply` uses none: the command brings the next start of a schedule
//! that follows the calendar.

mod history;
mod policy;
mod schedule;
mod span;
#[cfg(test)]
mod tests;

use std::fmt;

use hypertide_proto::ids::{ChunkId, JobId, TableId};
use serde::{Deserialize, Serialize};

pub use self::{
    history::{JobHistory, JobRun, RunError, RunReport},
    policy::{Policy, PolicyKind},
    schedule::{JobChange, JobOptions, Schedule},
    span::Span,
};
use crate::catalog::{
    Catalog, Chunk, Outcome, Reject, RowKey, apply::Step, relations::compression::hypertable_of,
};

/// The first job id, as in TimescaleDB.
const FIRST: u64 = 1000;
/// Maximum number of chunks that one run marks for compression. The next run continues with the rest.
const COMPRESSED_PER_RUN: usize = 1024;
const MICROS_PER_MS: i64 = 1000;
const MINUTE_MS: u64 = 60_000;
/// SQLSTATE of a run that the state of its table does not allow.
const NOT_IN_PREREQUISITE_STATE: &str = "55000";

/// A policy with its schedule and statistics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    /// Id; never reused.
    pub id: JobId,
    /// The hypertable.
    pub table: TableId,
    /// User who created it.
    pub owner: String,
    /// The action.
    pub policy: Policy,
    /// The schedule.
    pub schedule: Schedule,
    /// Time of the next run: milliseconds since the Unix epoch.
    pub next_ms: u64,
    /// Time of the last run; `None` if there was none.
    pub last_ms: Option<u64>,
    /// Time of the last successful run.
    pub last_success_ms: Option<u64>,
    /// Error of the last run; `None` if it succeeded.
    pub error: Option<String>,
    /// Number of runs, and how many of them failed.
    pub runs: (u64, u64),
    /// The latest runs.
    #[serde(default, skip_serializing_if = "JobHistory::is_empty")]
    pub history: JobHistory,
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, table, policy, schedule, next_ms, runs: (runs, failed), .. } = self;
        write!(f, "{id} {table} {policy}")?;
        write!(f, " every={} next={next_ms} runs={runs} failed={failed}", schedule.every_ms)?;
        if schedule.options.is_paused {
            f.write_str(" paused")?;
        }
        self.error.iter().try_for_each(|error| write!(f, " error={error}"))
    }
}

impl Job {
    /// Returns the time from a failure to the retry. The defaults are those of TimescaleDB.
    #[must_use]
    pub fn retry_ms(&self) -> u64 {
        self.schedule.options.retry_ms.unwrap_or(match self.policy.kind() {
            PolicyKind::Retention => 5 * MINUTE_MS,
            PolicyKind::Compression => 60 * MINUTE_MS,
            PolicyKind::Refresh => self.schedule.every_ms,
        })
    }

    /// Returns true if the schedule asks for a run at this log time.
    #[must_use]
    pub fn is_due(&self, now_ms: u64) -> bool {
        !self.schedule.options.is_paused && self.next_ms <= now_ms
    }

    /// Changes one setting.
    pub fn apply_change(&mut self, change: &JobChange) {
        let options = &mut self.schedule.options;
        match change.clone() {
            JobChange::Policy(policy) => self.policy = policy,
            JobChange::Interval { every_ms, months } => {
                self.schedule.every_ms = every_ms;
                options.months = months;
            }
            JobChange::InitialStart(at_ms) => self.schedule.from_ms = at_ms,
            JobChange::Timezone(name) => options.timezone = Some(name),
            JobChange::Drifting(is_drifting) => options.is_drifting = is_drifting,
            JobChange::Paused(is_paused) => {
                options.is_paused = is_paused;
                self.history.failure_streak = 0;
            }
            JobChange::NextStart(at_ms) => {
                options.next_start_ms = Some(at_ms);
                self.next_ms = at_ms;
            }
            JobChange::Rescheduled(at_ms) => {
                options.next_start_ms = None;
                self.next_ms = at_ms;
            }
            JobChange::MaxRuntime(limit_ms) => options.max_runtime_ms = limit_ms,
            JobChange::MaxRetries(limit) => options.max_retries = limit,
            JobChange::RetryPeriod(pause_ms) => options.retry_ms = Some(pause_ms),
            JobChange::Name(name) => options.name = Some(name),
        }
    }

    /// Returns the job without the messages of its errors, whose wording may differ between programs.
    pub(crate) fn without_messages(&self) -> Self {
        let mut job = self.clone();
        let errors = job.history.runs.iter_mut().filter_map(|run| run.error.as_mut());
        errors.map(|error| &mut error.message).chain(&mut job.error).for_each(String::clear);
        job
    }

    /// Returns the first start after `now`. Starts stay on the schedule's grid, however late a run is.
    fn start_after(&self, now: u64) -> u64 {
        self.schedule.step_past(self.next_ms, now)
    }

    /// Adds a run to the statistics.
    fn count_run(&mut self, started_ms: u64, finished_ms: u64, error: Option<String>) {
        self.last_ms = Some(started_ms);
        self.runs.0 += 1;
        if error.is_some() {
            self.runs.1 += 1;
        } else {
            self.last_success_ms = Some(finished_ms);
            self.history.failure_streak = 0;
        }
        self.error = error;
    }

    /// Sets the next start after a run that was due. A retry never comes later than the next regular start.
    fn schedule_next(&mut self, now_ms: u64, calendar_next_ms: Option<u64>) {
        let origin_ms = match self.schedule.options.is_drifting {
            true => now_ms,
            false => self.schedule.from_ms.unwrap_or(self.next_ms),
        };
        self.next_ms =
            calendar_next_ms.unwrap_or_else(|| self.schedule.step_past(origin_ms, now_ms));
        self.schedule.options.next_start_ms = None;
        if self.error.is_some() {
            self.next_ms = self.next_ms.min(now_ms.saturating_add(self.retry_ms()));
            let retries = self.history.failure_streak;
            self.history.failure_streak = retries.saturating_add(1);
            self.schedule.options.is_paused =
                self.schedule.options.max_retries.is_some_and(|limit| retries >= limit);
        }
    }
}

impl Catalog {
    /// Returns the jobs of the scope, ordered by id.
    pub fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.all_jobs().filter(|job| self.is_visible(job.table))
    }

    /// Returns the job with this id.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id)
    }

    /// Adds a policy to a hypertable. If it already has one of this kind, the command is refused or returns the
    /// existing job.
    pub(crate) fn add_job(
        &mut self,
        (table, owner): (TableId, &str),
        policy: Policy,
        schedule: Schedule,
        if_not_exists: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let row = self.existing(table)?;
        let made = hypertable_of(row)?;
        if let Some(known) = self.conflicting_jobs(table, policy).next() {
            if if_not_exists {
                return Ok(Outcome::Job(Box::new(known.clone()), false));
            }
            return Err(self.refuse_conflict(known, policy));
        }
        if policy.kind() == PolicyKind::Compression && made.compression.is_none() {
            let message = format!("compression not enabled on {}", self.describe_hypertable(row));
            return Err(Reject::Compression(message));
        }
        self.counters.job = JobId(self.counters.job.0.max(FIRST - 1) + 1);
        let job = Job {
            id: self.counters.job,
            table,
            owner: owner.to_owned(),
            policy,
            next_ms: schedule.from_ms.unwrap_or(step.at_ms),
            schedule,
            last_ms: None,
            last_success_ms: None,
            error: None,
            runs: (0, 0),
            history: JobHistory::default(),
        };
        self.put_job(job.clone(), step);
        Ok(Outcome::Job(Box::new(job), true))
    }

    /// Changes settings of a job.
    pub(crate) fn alter_job(
        &mut self,
        id: JobId,
        changes: &[JobChange],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut job = self.jobs.get(&id).ok_or(Reject::UnknownJob(id))?.clone();
        changes.iter().for_each(|change| job.apply_change(change));
        if let Some(other) =
            self.conflicting_jobs(job.table, job.policy).find(|other| other.id != id)
        {
            return Err(self.refuse_conflict(other, job.policy));
        }
        self.put_job(job.clone(), step);
        Ok(Outcome::Job(Box::new(job), true))
    }

    fn conflicting_jobs(&self, table: TableId, policy: Policy) -> impl Iterator<Item = &Job> {
        self.all_jobs().filter(move |job| job.table == table && job.policy.conflicts_with(policy))
    }

    fn refuse_conflict(&self, known: &Job, policy: Policy) -> Reject {
        let table = self.table(known.table).expect("a job belongs to an existing table");
        let id = known.id.0;
        match policy.kind() {
            kind @ (PolicyKind::Retention | PolicyKind::Compression) => Reject::PolicyExists(
                format!("{kind} policy already exists for {}", self.describe_hypertable(table)),
            ),
            PolicyKind::Refresh if known.policy.is_equivalent(policy) => Reject::PolicyExists(
                format!("continuous aggregate refresh policy already exists as job {id}"),
            ),
            PolicyKind::Refresh => Reject::PoliciesOverlap(known.id),
        }
    }

    /// Removes a job.
    pub(crate) fn remove_job(&mut self, id: JobId, step: &mut Step) -> Result<Outcome, Reject> {
        let job = self.jobs.get(&id).ok_or(Reject::UnknownJob(id))?.clone();
        self.drop_job(id, step);
        Ok(Outcome::Job(Box::new(job), false))
    }

    /// Runs a job if it is due or `at_once` is set, in a cluster whose version lacks [`Self::finish_job`].
    pub(crate) fn run_job(
        &mut self,
        id: JobId,
        at_once: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut job = self.jobs.get(&id).ok_or(Reject::UnknownJob(id))?.clone();
        let now = step.at_ms;
        if !job.is_due(now) && !at_once {
            return Ok(Outcome::Job(Box::new(job), false));
        }
        let failed = self.perform(&job, step).err().map(|reject| reject.to_string());
        job.count_run(now, now, failed);
        job.next_ms = job.start_after(now);
        self.put_job(job.clone(), step);
        Ok(Outcome::Job(Box::new(job), true))
    }

    /// Completes a run. A scheduled one has no effect if its start was served, moved or paused meanwhile.
    pub(crate) fn finish_job(
        &mut self,
        id: JobId,
        report: &RunReport,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut job = self.jobs.get(&id).ok_or(Reject::UnknownJob(id))?.clone();
        let finished_ms = step.at_ms;
        if report.due_ms.is_some_and(|due_ms| due_ms != job.next_ms || !job.is_due(finished_ms)) {
            return Ok(Outcome::Job(Box::new(job), false));
        }
        let error = report.error.clone().or_else(|| {
            let reject = self.perform(&job, step).err()?;
            Some(RunError::new(NOT_IN_PREREQUISITE_STATE, &reject.to_string()))
        });
        let started_ms = finished_ms.saturating_sub(report.took_ms);
        job.count_run(started_ms, finished_ms, error.as_ref().map(|error| error.message.clone()));
        job.history.add_run(JobRun {
            csn: step.csn,
            started_ms,
            finished_ms,
            policy: job.policy,
            error,
        });
        if job.is_due(finished_ms) {
            job.schedule_next(finished_ms, report.calendar_next_ms);
        }
        self.put_job(job.clone(), step);
        Ok(Outcome::Job(Box::new(job), true))
    }

    /// Lets all jobs wait for their next regular start, or for a later one that a user chose.
    pub(in crate::catalog) fn start_jobs_after(&mut self, now: u64) {
        let next = |(id, job): (&JobId, &Job)| {
            let chosen_ms = job.schedule.options.next_start_ms.or(job.schedule.from_ms);
            let next_ms =
                chosen_ms.filter(|at_ms| *at_ms > now).unwrap_or_else(|| job.start_after(now));
            (*id, Job { next_ms, ..job.clone() })
        };
        self.jobs = self.jobs.iter().map(next).collect();
    }

    fn perform(&mut self, job: &Job, step: &mut Step) -> Result<(), Reject> {
        let mut old = self.expired_chunks(job, step.clock_ms);
        match job.policy.kind() {
            PolicyKind::Retention => {
                self.expire_chunks(job.table, &old, step);
            }
            PolicyKind::Compression => {
                let plain = |chunk: &Chunk| {
                    let asked = chunk.asked.and_then(|asked| asked.up_to);
                    asked.is_none_or(|csn| csn < chunk.last_csn)
                };
                old.retain(|id| self.chunk(*id).is_some_and(plain));
                old.truncate(COMPRESSED_PER_RUN);
                self.ask_compression(&old, true, step)?;
            }
            PolicyKind::Refresh => {}
        }
        Ok(())
    }

    /// Returns the chunks that are old enough at this time for a job to drop or compress them.
    #[must_use]
    pub fn expired_chunks(&self, job: &Job, now_ms: u64) -> Vec<ChunkId> {
        let (age, time_of): (Span, fn(&Chunk) -> i64) = match job.policy {
            Policy::Retention { drop_after: age } | Policy::Compression { compress_after: age } => {
                (age, |chunk| chunk.time().end())
            }
            Policy::RetentionByCreation { created_before }
            | Policy::CompressionByCreation { created_before } => {
                (created_before, |chunk| to_micros(chunk.created_ms))
            }
            Policy::Refresh { .. } => return Vec::new(),
        };
        let edge = age.before(to_micros(now_ms));
        self.chunks_of(job.table)
            .filter(|chunk| time_of(chunk) <= edge)
            .map(|chunk| chunk.id)
            .collect()
    }

    /// Removes all jobs of a table.
    pub(crate) fn drop_jobs_of(&mut self, table: TableId, step: &mut Step) {
        let jobs = self.jobs.values().filter(|job| job.table == table).map(|job| job.id);
        let jobs: Vec<JobId> = jobs.collect();
        jobs.into_iter().for_each(|id| self.drop_job(id, step));
    }

    pub(crate) fn put_job(&mut self, job: Job, step: &mut Step) {
        step.changes.touch(RowKey::Job(job.id));
        self.jobs.insert(job.id, job);
    }

    fn drop_job(&mut self, id: JobId, step: &mut Step) {
        if self.jobs.remove(&id).is_some() {
            step.changes.touch(RowKey::Job(id));
        }
    }
}

fn to_micros(ms: u64) -> i64 {
    0_i64.saturating_add_unsigned(ms).saturating_mul(MICROS_PER_MS)
}
