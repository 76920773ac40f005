//! Schedules of jobs, and the changes of `alter_job`.

use hypertide_proto::{ids::TableId, version::ClusterVersion};
use serde::{Deserialize, Serialize};

use super::Policy;

/// The schedule of a job. Times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// Time from one start to the next, in milliseconds. Each of [`JobOptions::months`] counts as 30 days.
    pub every_ms: u64,
    /// Time of the first run, from which later starts count. Without it, they count from the one before.
    pub from_ms: Option<u64>,
    /// Further settings.
    #[serde(default, skip_serializing_if = "JobOptions::is_default")]
    pub options: Box<JobOptions>,
}

/// The settings of a job that most jobs leave at their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobOptions {
    /// Calendar months in the time from one start to the next.
    pub months: i32,
    /// Zone whose calendar gives the length of months and days; `None` for UTC.
    pub timezone: Option<String>,
    /// True if the next start counts from the end of a run.
    pub is_drifting: bool,
    /// True if the job runs only on request.
    pub is_paused: bool,
    /// The next start, while it is one that a user chose.
    pub next_start_ms: Option<u64>,
    /// Time after which a scheduled run is cancelled; 0 for no limit.
    pub max_runtime_ms: u64,
    /// Number of failed retries in a row that pause the job; `None` for no limit.
    pub max_retries: Option<u32>,
    /// Time from a failure to the retry; `None` for the default of the policy.
    pub retry_ms: Option<u64>,
    /// Name that a user gave to the job.
    pub name: Option<String>,
}

/// A change of one setting of a job, so that concurrent changes of different settings all take effect. Most variants set
/// the field of [`JobOptions`] with their name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum JobChange {
    /// Replaces the policy.
    Policy(Policy),
    /// Sets the time from one start to the next.
    Interval {
        /// See [`Schedule::every_ms`].
        every_ms: u64,
        /// See [`JobOptions::months`].
        months: i32,
    },
    /// Sets the time from which starts count.
    InitialStart(Option<u64>),
    /// Sets the time zone.
    Timezone(String),
    /// Switches between a drifting and a fixed schedule.
    Drifting(bool),
    /// Pauses or resumes the job.
    Paused(bool),
    /// Sets the next start to a time that a user chose.
    NextStart(u64),
    /// Sets the next start to the one that a changed schedule gives.
    Rescheduled(u64),
    /// Limits the time of a run.
    MaxRuntime(u64),
    /// Limits the number of retries.
    MaxRetries(Option<u32>),
    /// Sets the time from a failure to the retry.
    RetryPeriod(u64),
    /// Names the job.
    Name(String),
    /// Replaces the configuration of a user's job.
    Config(String),
    /// Sets or removes the routine that checks it.
    Check(Option<TableId>),
}

impl Schedule {
    /// Creates a schedule with default options.
    #[must_use]
    pub fn new(every_ms: u64, from_ms: Option<u64>) -> Self {
        Self { every_ms, from_ms, options: Box::default() }
    }

    /// Returns true if the time between two starts depends on the calendar.
    #[must_use]
    pub fn follows_calendar(&self) -> bool {
        self.options.months != 0 || self.options.timezone.is_some()
    }

    /// Returns the first cluster version that has all its settings.
    pub(crate) fn since(&self) -> ClusterVersion {
        if self.options.is_default() {
            ClusterVersion::UNVERSIONED
        } else {
            ClusterVersion::TIMESCALE_API
        }
    }

    /// Returns the first time after `now_ms` that is a whole number of intervals after `origin_ms`.
    pub(super) fn step_past(&self, origin_ms: u64, now_ms: u64) -> u64 {
        let every = self.every_ms.max(1);
        now_ms
            .checked_sub(origin_ms)
            .map_or(origin_ms, |passed| origin_ms + (passed / every + 1) * every)
    }
}

impl JobOptions {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
