//! Jobs: policies that compress, drop or refresh rows on a schedule, and calls of [users' routines](routine_job).
//!
//! A job is a row of the catalog. The leading access node starts a run when it is due, does the work that needs rows, and
//! reports that by a command. Chunks are dropped or marked for compression when this command is applied, so it happens
//! once even if several leaders propose it.
//!
//! Access nodes may have different time zone data, so `apply` uses none: the command brings the next start of a schedule
//! that follows the calendar.

mod history;
mod integer_time;
mod policy;
mod routine_job;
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
    routine_job::{JobCall, JobClaim},
    schedule::{JobChange, JobOptions, Schedule},
    span::Span,
};
use crate::catalog::{
    Catalog, CatalogScope, Chunk, Command, Outcome, Reject, RowKey, apply::Step,
    relations::compression::hypertable_of,
};

/// The first job id, as in TimescaleDB.
const FIRST: u64 = 1000;
/// Maximum number of chunks that one run marks for compression or tiering. The next run continues with the rest.
const COMPRESSED_PER_RUN: usize = 1024;
const MICROS_PER_MS: i64 = 1000;
const MINUTE_MS: u64 = 60_000;
/// SQLSTATE of a run that the state of its table does not allow.
const NOT_IN_PREREQUISITE_STATE: &str = "55000";

/// An [action](Job::action) with its schedule and statistics. It has either a table and a policy, or a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    /// Id; never reused.
    pub id: JobId,
    /// The hypertable of a policy.
    pub table: Option<TableId>,
    /// User who created it.
    pub owner: String,
    /// The policy.
    pub policy: Option<Policy>,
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
    /// The call of a user's job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<Box<JobCall>>,
    /// Its running scheduled run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<JobClaim>,
}

/// The work of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobAction<'a> {
    /// A policy of a hypertable.
    Policy(TableId, Policy),
    /// A call of a user's routine.
    Call(&'a JobCall),
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, schedule, next_ms, runs: (runs, failed), .. } = self;
        match self.action() {
            JobAction::Policy(table, policy) => write!(f, "{id} {table} {policy}")?,
            JobAction::Call(call) => write!(f, "{id} call {}", call.routine)?,
        }
        write!(f, " every={} next={next_ms} runs={runs} failed={failed}", schedule.every_ms)?;
        if schedule.options.is_paused {
            f.write_str(" paused")?;
        }
        self.error.iter().try_for_each(|error| write!(f, " error={error}"))
    }
}

impl Job {
    /// Creates a job that has no action yet.
    pub(crate) fn new(id: JobId, owner: &str, schedule: Schedule, now_ms: u64) -> Self {
        Self {
            id,
            table: None,
            owner: owner.to_owned(),
            policy: None,
            next_ms: schedule.from_ms.unwrap_or(now_ms),
            schedule,
            last_ms: None,
            last_success_ms: None,
            error: None,
            runs: (0, 0),
            history: JobHistory::default(),
            call: None,
            claim: None,
        }
    }

    /// Returns the work of the job.
    #[must_use]
    pub fn action(&self) -> JobAction<'_> {
        match (self.table.zip(self.policy), &self.call) {
            (Some((table, policy)), _) => JobAction::Policy(table, policy),
            (None, call) => {
                JobAction::Call(call.as_ref().expect("a job without a policy has a call"))
            }
        }
    }

    /// Returns the name of the job in messages, and the command that removes it.
    fn removal(&self) -> (String, Command) {
        (format!("job {}", self.id.0), Command::RemoveJob { job: self.id })
    }

    /// Returns the time from a failure to the retry. The defaults are those of TimescaleDB.
    #[must_use]
    pub fn retry_ms(&self) -> u64 {
        self.schedule.options.retry_ms.unwrap_or(match self.policy.map(Policy::kind) {
            None | Some(PolicyKind::Retention) => 5 * MINUTE_MS,
            Some(PolicyKind::Compression | PolicyKind::Tiering) => 60 * MINUTE_MS,
            Some(PolicyKind::Refresh) => self.schedule.every_ms,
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
            JobChange::Policy(policy) => self.policy = self.policy.and(Some(policy)),
            JobChange::Config(config) => self.set_config(config),
            JobChange::Check(check) => self.call.iter_mut().for_each(|call| call.check = check),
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

    /// Adds a run that ends now to the statistics and the history.
    fn record_run(
        &mut self,
        started_ms: u64,
        error: Option<RunError>,
        report: &RunReport,
        step: &Step,
    ) {
        self.count_run(started_ms, step.at_ms, error.as_ref().map(|error| error.message.clone()));
        self.history.add_run(JobRun {
            csn: step.csn,
            started_ms,
            finished_ms: step.at_ms,
            policy: self.policy,
            error,
            replaced_call: report.replaced_call.clone(),
            warning: report.warning.clone(),
        });
    }

    /// Sets the next regular start after a run that was due.
    fn schedule_regular(&mut self, now_ms: u64, calendar_next_ms: Option<u64>) {
        let origin_ms = match self.schedule.options.is_drifting {
            true => now_ms,
            false => self.schedule.from_ms.unwrap_or(self.next_ms),
        };
        self.next_ms =
            calendar_next_ms.unwrap_or_else(|| self.schedule.step_past(origin_ms, now_ms));
        self.schedule.options.next_start_ms = None;
    }

    /// Moves that start forward after a failure, or pauses a job that has no retries left.
    fn schedule_retry(&mut self, now_ms: u64) {
        self.next_ms = self.next_ms.min(now_ms.saturating_add(self.retry_ms()));
        let retries = self.history.failure_streak;
        self.history.failure_streak = retries.saturating_add(1);
        self.schedule.options.is_paused |=
            self.schedule.options.max_retries.is_some_and(|limit| retries >= limit);
    }
}

impl Catalog {
    /// Returns the jobs of the scope, ordered by id.
    pub fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.all_jobs().filter(|job| self.is_job_visible(job))
    }

    /// Returns true if the scope shows a job of this catalog.
    #[must_use]
    pub fn is_job_visible(&self, job: &Job) -> bool {
        self.scope.includes(self.scope_of_job(job))
    }

    /// Returns the scope of the table or routine of a job of this catalog.
    #[must_use]
    pub fn scope_of_job(&self, job: &Job) -> CatalogScope {
        match job.action() {
            JobAction::Policy(table, _) => self.scope_of(table),
            JobAction::Call(call) => {
                self.routine(call.routine).expect("a job ends with its routine").scope
            }
        }
    }

    /// Names the work of a job of this catalog, such as `retention policy of shop.public.orders`.
    #[must_use]
    pub fn describe_job(&self, job: &Job) -> String {
        match job.action() {
            JobAction::Policy(table, policy) => {
                let table = self.table(table).expect("a policy belongs to an existing table");
                format!("{} policy of {}", policy.kind(), self.full_name(table))
            }
            JobAction::Call(call) => {
                let routine = self.routine(call.routine).expect("a job ends with its routine");
                let scoped = self.with_scope(routine.scope);
                let header = &routine.header;
                format!("call of {}.{}.{}", scoped.database_name(), header.schema, header.name)
            }
        }
    }

    /// Returns the policies of a table with their jobs, ordered by id.
    pub fn policies_of(&self, table: TableId) -> impl Iterator<Item = (&Job, Policy)> {
        self.all_jobs()
            .filter(move |job| job.table == Some(table))
            .filter_map(|job| Some((job, job.policy?)))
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
        let job =
            Job { table: Some(table), policy: Some(policy), ..self.new_job(owner, schedule, step) };
        self.put_job(job.clone(), step);
        Ok(Outcome::Job(Box::new(job), true))
    }

    fn new_job(&mut self, owner: &str, schedule: Schedule, step: &Step) -> Job {
        self.counters.job = JobId(self.counters.job.0.max(FIRST - 1) + 1);
        Job::new(self.counters.job, owner, schedule, step.at_ms)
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
        match job.action() {
            JobAction::Call(call) => self.check_job_call(call)?,
            JobAction::Policy(table, policy) => {
                if let Some(other) =
                    self.conflicting_jobs(table, policy).find(|other| other.id != id)
                {
                    return Err(self.refuse_conflict(other, policy));
                }
            }
        }
        self.put_job(job.clone(), step);
        Ok(Outcome::Job(Box::new(job), true))
    }

    fn conflicting_jobs(&self, table: TableId, policy: Policy) -> impl Iterator<Item = &Job> {
        self.policies_of(table)
            .filter(move |(_, known)| known.conflicts_with(policy))
            .map(|(job, _)| job)
    }

    fn refuse_conflict(&self, known: &Job, policy: Policy) -> Reject {
        let table = known
            .table
            .and_then(|id| self.table(id))
            .expect("a policy belongs to an existing table");
        let id = known.id.0;
        match policy.kind() {
            kind @ (PolicyKind::Retention | PolicyKind::Compression | PolicyKind::Tiering) => {
                Reject::PolicyExists(format!(
                    "{kind} policy already exists for {}",
                    self.describe_hypertable(table)
                ))
            }
            PolicyKind::Refresh
                if known.policy.is_some_and(|known| known.is_equivalent(policy)) =>
            {
                Reject::PolicyExists(format!(
                    "continuous aggregate refresh policy already exists as job {id}"
                ))
            }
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
        let failed =
            self.perform(&job, &RunReport::default(), step).err().map(|reject| reject.to_string());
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
        if job.call.is_some() {
            return Ok(self.finish_routine_job(job, report, step));
        }
        let finished_ms = step.at_ms;
        if report.due_ms.is_some_and(|due_ms| due_ms != job.next_ms || !job.is_due(finished_ms)) {
            return Ok(Outcome::Job(Box::new(job), false));
        }
        let performs = report.error.is_none() || report.droppable.is_some();
        let reject = performs.then(|| self.perform(&job, report, step).err()).flatten();
        let refusal =
            reject.map(|reject| RunError::new(NOT_IN_PREREQUISITE_STATE, &reject.to_string()));
        let error = report.error.clone().or(refusal);
        job.record_run(finished_ms.saturating_sub(report.took_ms), error, report, step);
        if job.is_due(finished_ms) {
            job.schedule_regular(finished_ms, report.calendar_next_ms);
            if job.error.is_some() {
                job.schedule_retry(finished_ms);
            }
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
            (*id, Job { next_ms, claim: None, ..job.clone() })
        };
        self.jobs = self.jobs.iter().map(next).collect();
    }

    fn perform(&mut self, job: &Job, report: &RunReport, step: &mut Step) -> Result<(), Reject> {
        let JobAction::Policy(table, policy) = job.action() else { return Ok(()) };
        let mut old = self.expired_chunks(table, policy, step.clock_ms, report.integer_now);
        match policy.kind() {
            PolicyKind::Retention => {
                old.retain(|id| report.droppable.as_ref().is_none_or(|ids| ids.contains(id)));
                self.expire_chunks(table, &old, step);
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
            PolicyKind::Tiering => {
                old.retain(|id| {
                    self.chunk(*id).is_some_and(|chunk| self.is_due_for_tiering(chunk))
                });
                old.truncate(COMPRESSED_PER_RUN);
                self.ask_tiering(&old, true, step)?;
            }
            PolicyKind::Refresh => {}
        }
        Ok(())
    }

    /// Returns the chunks that are old enough at this time for a policy to drop or compress them. Rows with integer time
    /// age by `integer_now`.
    #[must_use]
    pub fn expired_chunks(
        &self,
        table: TableId,
        policy: Policy,
        now_ms: u64,
        integer_now: Option<i64>,
    ) -> Vec<ChunkId> {
        let (age, time_of): (Span, fn(&Chunk) -> i64) = match policy {
            Policy::Retention { drop_after: age }
            | Policy::Compression { compress_after: age }
            | Policy::Tiering { move_after: age } => (age, |chunk| chunk.time().end()),
            Policy::RetentionByCreation { created_before }
            | Policy::CompressionByCreation { created_before } => {
                (created_before, |chunk| to_micros(chunk.created_ms))
            }
            Policy::Refresh { .. } => return Vec::new(),
        };
        let edge = match integer_now {
            _ if !policy.reads_time() => age.before(to_micros(now_ms)),
            Some(now) => now.saturating_sub(age.micros),
            // The policy was changed during the run.
            None if self.integer_clock(table).is_some() => return Vec::new(),
            None => age.before(to_micros(now_ms)),
        };
        self.chunks_of(table).filter(|chunk| time_of(chunk) <= edge).map(|chunk| chunk.id).collect()
    }

    /// Removes all jobs of a table.
    pub(crate) fn drop_jobs_of(&mut self, table: TableId, step: &mut Step) {
        let jobs = self.policies_of(table).map(|(job, _)| job.id);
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
