//! The newest parts of a replica, for an index that follows its commits.

use std::sync::Arc;

use hypertide_proto::ids::{ChunkId, Csn};

use super::{Replica, Replicas, Rows};
use crate::{OwnParts, tables::PartKey};

/// The commits of a replica after a given one.
#[derive(Debug)]
pub(crate) struct ReplicaTail {
    /// The parts of these commits; `None` if some of them are only in segments.
    pub(crate) parts: Option<Vec<Arc<Rows>>>,
    /// The last commit up to which none is missing. The tail ends there.
    pub(crate) held: Csn,
    /// No later commit has deleted rows.
    pub(crate) last_delete: Csn,
}

impl Replicas {
    /// Returns the last commit up to which the replica has every commit of the chunk.
    pub(crate) fn held_csn(&self, chunk: ChunkId) -> Csn {
        self.chunks.get(&chunk).map_or(Csn(0), Replica::held)
    }

    /// Returns the commits after `after`; `None` if the replica is absent, removed or corrupt.
    pub(crate) fn tail(&self, chunk: ChunkId, after: Csn) -> Option<ReplicaTail> {
        let replica =
            self.chunks.get(&chunk).filter(|one| !one.wrong() && one.removed.is_none())?;
        let held = replica.held();
        let commits = replica.commits.range(after.next()..).take_while(|(csn, _)| **csn <= held);
        let parts = commits.flat_map(|(_, commit)| &commit.parts).cloned();
        let unpurged = replica.deleted_at.keys().next_back();
        Some(ReplicaTail {
            parts: (replica.stored.flushed.csn <= after).then(|| parts.collect()),
            held,
            last_delete: unpurged.copied().into_iter().fold(replica.stored.horizon, Csn::max),
        })
    }

    /// Returns a reader's own parts from number `first` on; `None` if one of them is missing.
    pub(crate) fn own_tail(
        &self,
        chunk: ChunkId,
        own: OwnParts,
        first: u32,
    ) -> Option<Vec<Arc<Rows>>> {
        let part = |number| self.pending.get(&own.txn)?.parts.get(&(chunk, number)).cloned();
        let is_live =
            |number: &u32| !self.is_void(PartKey { txn: own.txn, chunk, number: *number });
        (first..own.parts).filter(is_live).map(part).collect()
    }
}
