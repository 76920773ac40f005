//! Evidence for the checkers: the configuration, history and faults of a run, and the observations at its end.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{archive::ArchiveEvidence, restore::Backups};
use crate::{config::Config, history::Op, nemesis::plan::Record};

/// A chunk in the catalog of an access node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CatalogChunk {
    /// Id of the chunk.
    pub(crate) id: u64,
    /// Name of the chunk.
    pub(crate) name: String,
    /// Name of its hypertable.
    pub(crate) table: String,
    /// Data nodes with an in-sync replica.
    pub(crate) nodes: Vec<String>,
}

/// A replica, as reported by its data node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replica {
    /// Id of the chunk.
    pub(crate) chunk: u64,
    /// Name of the data node.
    pub(crate) node: String,
    /// Rows in segments and in memory. Each node purges deleted rows in its own time, so that replicas may differ.
    pub(crate) rows: u64,
    /// Visible rows at one snapshot, as counted by `hypertide_check`.
    #[serde(default)]
    pub(crate) visible: Option<u64>,
    /// Problem that `hypertide_check` reported.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) problem: String,
    /// CSN of its last commit.
    pub(crate) csn: u64,
    /// Hash chain over its commits.
    pub(crate) chain: Vec<u8>,
    /// Errors in its file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) faults: Vec<String>,
}

/// A warning, error or panic in the log of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Complaint {
    /// Name of the node.
    pub(crate) node: String,
    /// Line of the log.
    pub(crate) line: String,
}

/// Observations at the end of a run. Stored as `closing.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Closing {
    /// Time at which all faults had ended; the load continued after it.
    pub(crate) healed_us: u64,
    /// Time at which the clients were stopped.
    pub(crate) stopped_us: u64,
    /// Time at which the last request had ended; the nodes kept running for some seconds.
    #[serde(default)]
    pub(crate) idle_us: Option<u64>,
    /// Time at which every chunk had all its replicas again, if that happened.
    pub(crate) restored_us: Option<u64>,
    /// Reason why that did not happen.
    #[serde(default)]
    pub(crate) not_restored: String,
    /// Chunks in the catalog of each access node.
    pub(crate) catalogs: BTreeMap<String, Vec<CatalogChunk>>,
    /// Replicas on all data nodes.
    pub(crate) replicas: Vec<Replica>,
    /// Number of chunk files of each data node. Those of dropped and moved chunks stay readable for a minute.
    #[serde(default)]
    pub(crate) chunk_files: BTreeMap<String, u64>,
    /// Panics, and the first errors and warnings in the log of each node.
    pub(crate) complaints: Vec<Complaint>,
    /// Number of log lines that report detected corruption.
    pub(crate) damage_lines: u64,
    /// Nodes that did not stop on request.
    pub(crate) unstoppable: Vec<String>,
    /// Observations that failed, with the reason.
    pub(crate) missing: Vec<String>,
    /// Backups of the run, and the results of restoring some of them.
    #[serde(default)]
    pub(crate) backups: Backups,
    /// State of the archive, and the moments restored from it.
    #[serde(default)]
    pub(crate) archive: ArchiveEvidence,
    /// Reason for using loopback addresses instead of network namespaces; empty if there were namespaces.
    #[serde(default)]
    pub(crate) loopback: String,
}

/// Resource usage of a node's process at one time. Stored in `metrics.csv`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Name of the node.
    pub(crate) node: String,
    /// Time of the sample.
    pub(crate) at_us: u64,
    /// Process id, which changes with every start.
    pub(crate) pid: u64,
    /// Resident memory in KiB.
    pub(crate) rss_kib: u64,
    /// Number of open file descriptors; `None` while the process is starting.
    pub(crate) files: Option<u64>,
}

/// All evidence of a run.
#[derive(Clone, Debug)]
pub(crate) struct Evidence {
    /// Configuration of the run.
    pub(crate) config: Config,
    /// Operations, in order of their ends.
    pub(crate) ops: Vec<Op>,
    /// Faults, in order of their ends.
    pub(crate) faults: Vec<Record>,
    /// Observations at the end.
    pub(crate) closing: Closing,
    /// Resource usage of the nodes, in order of time.
    pub(crate) usage: Vec<Usage>,
}
