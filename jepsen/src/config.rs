//! Configuration of a run, from which its statements, faults and limits are derived. Stored as `config.json`.

use serde::{Deserialize, Serialize};

use crate::{
    nemesis::plan::Kind,
    workload::rows::{Source, Times},
};

/// Memory limit for queries of each node, in MiB.
pub(crate) const MEMORY_MIB: u64 = 256;

/// Configuration of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Config {
    /// Name of the workload.
    pub(crate) workload: String,
    /// Kinds of faults.
    pub(crate) faults: Vec<Kind>,
    /// Seed for statements and faults.
    pub(crate) seed: u64,
    /// Seconds of load under faults.
    pub(crate) seconds: u64,
    /// Number of access nodes.
    pub(crate) access: u8,
    /// Number of data nodes.
    pub(crate) data: u8,
    /// Number of concurrent clients.
    pub(crate) clients: u64,
    /// Mean pause of a client between two statements, in milliseconds.
    pub(crate) pause_ms: u64,
    /// Factor for all time limits, for a slow machine or a debug build. Other checks do not depend on it.
    pub(crate) slack: f64,
    /// Path of the tested binary.
    pub(crate) binary: String,
    /// Version of the tested binary.
    pub(crate) version: String,
    /// Distribution of the times of rows.
    pub(crate) times: Times,
    /// Planted bug to activate in the binary, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) planted: Option<String>,
    /// True if nodes use loopback addresses even if network namespaces are available.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) loopback: bool,
    /// True if backups are made continuously and restored at the end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) backup: bool,
    /// True if the cluster is a secured one, with TLS and passwords.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) secure: bool,
    /// Factor for the frequency of faults.
    #[serde(default = "one")]
    pub(crate) rate: f64,
    /// True if the kinds of faults without an effect are injected again after the schedule.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) each_fault: bool,
}

const fn one() -> f64 {
    1.0
}

impl Config {
    /// Returns the generator of the rows.
    pub(crate) const fn source(&self) -> Source {
        Source { seed: self.seed, times: self.times }
    }

    /// Returns the replication factor of all tables.
    pub(crate) fn replication(&self) -> u8 {
        self.data.min(2)
    }

    /// Returns a time limit in microseconds, multiplied by `slack`.
    pub(crate) fn limit_us(&self, seconds: u64) -> u64 {
        (std::time::Duration::from_secs(seconds).mul_f64(self.slack))
            .as_micros()
            .try_into()
            .unwrap_or(u64::MAX)
    }
}
