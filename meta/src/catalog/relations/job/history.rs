//! Reports of the runs of a job, and its bounded history.

use std::collections::BTreeSet;

use hypertide_proto::ids::{ChunkId, Csn};
use serde::{Deserialize, Serialize};

use super::{JobCall, Policy};

/// Number of successful runs that a job remembers, and also of failed ones. Every run rewrites the job's row.
const RUNS_KEPT: usize = 16;
/// Maximum length of the message of an error, in characters.
const MESSAGE_CHARS_MAX: usize = 500;

/// The report of an access node that has done its part of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunReport {
    /// The scheduled start that the run serves; `None` for a run on request.
    pub due_ms: Option<u64>,
    /// Duration of that part.
    pub took_ms: u64,
    /// Its error.
    pub error: Option<RunError>,
    /// The next regular start of a schedule that follows the calendar.
    pub calendar_next_ms: Option<u64>,
    /// Ticket of the claim of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Csn>,
    /// The present time of a table with integer time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub integer_now: Option<i64>,
    /// The only chunks that a retention policy may drop. It drops them even if others have caused an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub droppable: Option<BTreeSet<ChunkId>>,
    /// The call that the run made, if the job was changed meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_call: Option<Box<JobCall>>,
    /// A warning for the history of the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<Box<RunError>>,
}

/// The error of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunError {
    /// SQLSTATE.
    pub state: String,
    /// Message.
    pub message: String,
}

/// A finished run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobRun {
    /// Position of its report in the log.
    pub csn: Csn,
    /// Log time of its start.
    pub started_ms: u64,
    /// Log time of its end.
    pub finished_ms: u64,
    /// The job's policy at that time.
    pub policy: Option<Policy>,
    /// Its error; `None` if it succeeded.
    pub error: Option<RunError>,
    /// The call of this run and earlier ones, if its configuration was changed before the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_call: Option<Box<JobCall>>,
    /// A warning for the history of the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<Box<RunError>>,
}

/// The latest runs of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobHistory {
    /// The runs, oldest first. Successes never displace failures.
    pub runs: Vec<JobRun>,
    /// Failures of scheduled runs since the job last succeeded or was resumed.
    pub failure_streak: u32,
}

impl RunError {
    /// SQLSTATE of a run whose access node did not report its end.
    pub const LOST: &str = "57P02";

    /// Returns true if the cluster failed and not the job, whose last commit may have taken effect.
    pub(super) fn is_loss(&self) -> bool {
        [Self::LOST, "57P03", "08007"].contains(&self.state.as_str())
    }

    /// Creates an error, and shortens a long message.
    #[must_use]
    pub fn new(state: &str, message: &str) -> Self {
        Self { state: state.to_owned(), message: message.chars().take(MESSAGE_CHARS_MAX).collect() }
    }
}

impl JobHistory {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Appends a run, and forgets the oldest with the same outcome if there are too many.
    pub(super) fn add_run(&mut self, run: JobRun) {
        let alike = self
            .runs
            .iter()
            .enumerate()
            .filter(|(_, known)| known.error.is_some() == run.error.is_some());
        if let Some((oldest, _)) = alike.rev().nth(RUNS_KEPT - 1) {
            let forgotten = self.runs.remove(oldest);
            if let Some(before) = oldest.checked_sub(1).and_then(|at| self.runs.get_mut(at)) {
                before.replaced_call = before.replaced_call.take().or(forgotten.replaced_call);
            }
        }
        self.runs.push(run);
    }
}
