//! Answers to applied commands.

use hypertide_proto::{
    decision::Decision,
    ids::{Boot, ChunkId, Csn},
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Chunk, DataNode, Job, LastIds, Loss, Notice, Table};

/// The catalog's answer to a command that it applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Outcome {
    /// The command was applied, or there was nothing to do.
    Done,
    /// The boot number of an access node.
    Boot(Boot),
    /// The data node after the command.
    Data(DataNode),
    /// The table after the command; `false` if it existed or was the same before.
    Table(Box<Table>, bool),
    /// The requested chunks, in the order of the points.
    Chunks(Vec<Chunk>),
    /// Ids of the dropped chunks.
    Dropped(Vec<ChunkId>),
    /// The transaction has committed, with this command or before.
    Committed {
        /// CSN of the commit.
        csn: Csn,
        /// The decision to send to the data nodes.
        decision: Decision,
    },
    /// The write id was already used: the first commit stands, and this transaction is aborted.
    Duplicate {
        /// CSN of the first commit.
        csn: Csn,
        /// Row count of the first commit, if that had a single statement.
        rows: u64,
    },
    /// The transaction is aborted, by this command or before.
    Aborted,
    /// The chunks whose replicas or state changed.
    Changed(Vec<ChunkId>),
    /// An operator's decision about a damaged chunk took effect.
    LossAccepted {
        /// The chunk.
        chunk: ChunkId,
        /// The lost commits.
        loss: Loss,
    },
    /// The job after the command; `true` if it was created or ran.
    Job(Box<Job>, bool),
    /// Data nodes were attached, detached or deleted.
    Nodes {
        /// Number of hypertables, or nodes, that changed.
        changed: u64,
        /// Notices for the operator.
        notices: Vec<Notice>,
    },
    /// Values that were taken from a sequence.
    Values {
        /// The first one.
        first: i64,
        /// Difference between a value and the one before it.
        increment: i64,
        /// Their number; at least 1.
        count: u64,
    },
    /// Ids were reserved: those after these.
    Reserved(LastIds),
    /// Roles were dropped, or their privileges changed.
    Roles {
        /// Number of roles that changed.
        changed: u64,
        /// Notices for the operator.
        notices: Vec<Notice>,
    },
}
