//! Decided transactions, write ids, and the progress of replicas.

use std::{collections::BTreeMap, fmt};

use hypertide_proto::{
    decision::{Decision, Fate},
    ids::{Csn, Rid, TxnId},
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, ReportedCounts};

/// The decision about a transaction, kept until every replica has applied it durably.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Decided {
    /// The outcome.
    pub fate: Fate,
    /// Time of the decision: milliseconds of log time.
    pub at_ms: u64,
}

/// A write id that was used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Write {
    /// CSN of the commit.
    pub csn: Csn,
    /// Number of rows written.
    pub rows: u64,
    /// Hash of the rows written.
    pub hash: u128,
    /// Time of the commit: milliseconds of log time.
    pub at_ms: u64,
    /// The row counts that the client received; none below cluster version 14.
    #[serde(default, skip_serializing_if = "ReportedCounts::is_empty")]
    pub counts: ReportedCounts,
}

impl Write {
    /// Returns the row count for the retry of a single statement.
    #[must_use]
    pub fn first_count(&self) -> u64 {
        self.counts.get(0).unwrap_or(self.rows)
    }
}

/// Durable progress of the replicas of a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tail {
    /// The last report of each member and of each replica that left complete. A replica without an entry has reported
    /// nothing.
    pub applied: BTreeMap<Rid, Csn>,
    /// All of them have every commit up to this one. It never decreases, even when a replica joins with less: a joining
    /// replica copies earlier commits from another one, and never asks for their decisions.
    pub floor: Csn,
}

impl fmt::Display for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "tail floor={}", self.floor)?;
        self.applied.iter().try_for_each(|(rid, csn)| write!(f, " {rid}={csn}"))
    }
}

impl Catalog {
    /// Returns the outcome of a transaction; `None` while it can still commit.
    ///
    /// A closed transaction without a recorded decision counts as aborted, because its commit would be refused. This is
    /// also the correct answer for a replica that holds a pending batch of it. If the transaction had committed and
    /// been forgotten, every member of its chunks, and every replica that may become one without a copy, would have
    /// reported the commit as durable before, and would hold the batch as committed.
    ///
    /// A replica that left its chunk and missed commits may hold such a batch as pending and discard it after this
    /// answer. It gets the commit back with all others that it lacks when it joins, because its position in the chunk's
    /// commits is before this one.
    #[must_use]
    pub fn fate(&self, txn: TxnId) -> Option<Decision> {
        if let Some(decided) = self.decided.get(&txn) {
            return Some(Decision { txn, fate: decided.fate.clone() });
        }
        (self.fenced(txn) || self.has_ended(txn)).then_some(Decision { txn, fate: Fate::Aborted })
    }

    /// Returns true if the access node has restarted since the transaction began.
    pub(crate) fn fenced(&self, txn: TxnId) -> bool {
        self.access_nodes.get(&txn.access).is_some_and(|node| txn.boot < node.boot)
    }

    /// Returns true if the transaction belongs to the current boot of its access node.
    pub(crate) fn live(&self, txn: TxnId) -> bool {
        self.access_nodes.get(&txn.access).is_some_and(|node| txn.boot == node.boot)
    }
}
