//! Type parameters for openraft.

use std::fmt;

use hypertide_proto::version::ClusterVersion;
use openraft::{BasicNode, EntryPayload, declare_raft_types, type_config::alias};
use serde::{Deserialize, Serialize};

use super::{snapshot::SnapshotFile, state_machine::StateMachine};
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
);

pub(super) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(super) type Entry = alias::EntryOf<TypeConfig>;
pub(super) type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub(super) type LogId = alias::LogIdOf<TypeConfig>;
pub(super) type Vote = alias::VoteOf<TypeConfig>;
pub(super) type Membership = alias::StoredMembershipOf<TypeConfig>;
pub(super) type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotFile>;
pub(super) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;

/// Returns the id of an entry that node `leader` appended in a term.
pub(super) fn log_id(term: u64, leader: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: leader }, index)
}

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
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands at {} ms", self.commands.len(), self.time_ms)
    }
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
