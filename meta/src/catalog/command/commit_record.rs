//! The commit record of a transaction.

use std::{collections::BTreeMap, sync::Arc};

use hypertide_proto::{
    ids::{ChunkId, Epoch, Rid, TableId, TxnId, WriteId},
    time::TimeRange,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{CheckedKeys, Fold, LockClaim, ReportedCounts, SentNotifications};

/// The record that commits a transaction: the chunks that it changes, and the replicas that acknowledged its batches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommitRecord {
    /// The transaction.
    pub txn: TxnId,
    /// Idempotency key of the write, with a hash of its rows.
    pub write: Option<(WriteId, u128)>,
    /// One part per chunk, ordered by chunk id.
    pub parts: Vec<CommitPart>,
    /// Bounds of the times of the deleted rows, by chunk. `None` if the writer knew of no continuous aggregate: any keyed
    /// part may then have deleted any row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erases: Option<BTreeMap<ChunkId, TimeRange>>,
    /// The buckets of a continuous aggregate that the parts bring up to date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fold: Option<Box<Fold>>,
    /// Write ids of the clients' transactions that this one commits as a group. If one of them is known or occurs twice, the
    /// group is aborted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub member_writes: Vec<MemberWrite>,
    /// The locks on which the transaction relies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locks: Option<Box<LockClaim>>,
    /// The keys that the rows reference, by their tables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checked_keys: BTreeMap<TableId, CheckedKeys>,
    /// The notifications that the commit sends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notifications: Option<Arc<SentNotifications>>,
    /// The row counts that the client received under `write`.
    #[serde(default, skip_serializing_if = "ReportedCounts::is_empty")]
    pub counts: ReportedCounts,
}

impl CommitRecord {
    /// Creates a record that says nothing about continuous aggregates.
    #[must_use]
    pub fn new(txn: TxnId, write: Option<(WriteId, u128)>, parts: Vec<CommitPart>) -> Self {
        Self {
            txn,
            write,
            parts,
            erases: None,
            fold: None,
            member_writes: Vec::new(),
            locks: None,
            checked_keys: BTreeMap::new(),
            notifications: None,
            counts: ReportedCounts::default(),
        }
    }
}

/// The write id of one member of a group commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberWrite {
    /// Idempotency key of the member.
    pub id: WriteId,
    /// Hash of its statements.
    pub hash: u128,
    /// Number of its rows.
    pub rows: u64,
    /// The row counts that its client received.
    #[serde(default, skip_serializing_if = "ReportedCounts::is_empty")]
    pub counts: ReportedCounts,
}

/// The part of a transaction that concerns one chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommitPart {
    /// The chunk.
    pub chunk: ChunkId,
    /// The chunk's epoch when the acknowledgements were collected.
    pub epoch: Epoch,
    /// Replicas on which every batch of the part is durable.
    pub acks: Vec<Rid>,
    /// xxh3-128 over the hashes of the batches, in order.
    pub hash: u128,
    /// Number of rows.
    pub rows: u64,
    /// Version of the table's columns for which the rows were built.
    pub table_version: u32,
    /// True if the part reserved rows or keys (UPDATE, DELETE, and all writes to tables with keys). All
    /// acknowledgements must then be from the chunk's current epoch.
    pub keyed: bool,
}
