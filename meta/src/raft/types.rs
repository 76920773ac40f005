//! Type parameters for openraft.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use hypertide_proto::version::ClusterVersion;
use openraft::{BasicNode, EntryPayload, declare_raft_types};
use serde::{Deserialize, Serialize};

use super::snapshot::SnapshotFile;
use crate::{
    catalog::{Command, LeaderTime},
    node::Answer,
};

declare_raft_types!(
    /// The type configuration of the Raft group.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Vec<Answer>,
        NodeId = u64,
        Node = BasicNode,
        SnapshotData = SnapshotFile,
);

pub(super) type Entry = openraft::Entry<TypeConfig>;
pub(super) type LogId = openraft::LogId<u64>;
pub(super) type Vote = openraft::Vote<u64>;
pub(super) type Membership = openraft::StoredMembership<u64, BasicNode>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<u64, BasicNode>;
pub(super) type StorageError = openraft::StorageError<u64>;

/// The commands in one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Proposal {
    /// The leader's clock: milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
    /// Log time by the leader, if that is ahead of its clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log_ms: Option<u64>,
    /// The commands in the order of application. The n-th command has the n-th CSN of the entry.
    pub(crate) commands: Vec<Command>,
    /// Set when this process appends the proposal to its log. Not part of the log.
    #[serde(skip)]
    pub(crate) appended: Appended,
}

impl Proposal {
    pub(crate) const fn time(&self) -> LeaderTime {
        LeaderTime { clock_ms: self.time_ms, log_ms: self.log_ms }
    }

    /// Returns the newest cluster version to which one of its commands raises the cluster.
    pub(super) fn raised_version(&self) -> Option<ClusterVersion> {
        let raised = self.commands.iter().filter_map(|command| match command {
            Command::RaiseVersion { to } => Some(*to),
            _ => None,
        });
        raised.max()
    }
}

/// Returns the number of parts that the entries commit; `None` if they hold anything but commit records.
pub(super) fn committed_parts(entries: &[Entry]) -> Option<usize> {
    let of_command = |command: &Command| match command {
        Command::Commit(record) if record.fold.is_none() => Some(record.parts.len().max(1)),
        _ => None,
    };
    let of_entry = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(proposal) => {
            proposal.commands.iter().map(of_command).sum::<Option<usize>>()
        }
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    };
    entries.iter().map(of_entry).sum()
}

/// Flag that the log sets for the proposer, who holds another clone. All flags are equal, so that equal proposals are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Appended(Arc<AtomicBool>);

impl Appended {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Release);
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl PartialEq for Appended {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Appended {}
