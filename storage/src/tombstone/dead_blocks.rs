//! Blocks all of whose rows are deleted, so that scans can skip them until a purge removes the rows.
//!
//! A small table that is updated all the time consists mostly of such blocks. Without this list, each scan would compare all
//! versions of the last minutes with the deletes. A scan examines a block only after finding that all rows which it wanted there
//! are deleted, and again only after many further deletes.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use hypertide_proto::ids::Csn;

use crate::segment::SegmentKey;

/// Unique name of a block: its segment and its number there.
pub(crate) type BlockName = (SegmentKey, usize);

/// Findings about the blocks of one chunk. They are dropped with its log of deletes, at the next purge.
#[derive(Debug, Default)]
pub(crate) struct DeadBlocks(Mutex<HashMap<BlockName, BlockFinding>>);

#[derive(Clone, Copy, Debug)]
pub(super) enum BlockFinding {
    /// No row is visible at this or a later snapshot.
    DeadSince(Csn),
    /// Some rows were visible. Examining the block again is worthwhile once the log has received deletes of this cost.
    AliveUntil(u64),
}

impl DeadBlocks {
    fn lock(&self) -> MutexGuard<'_, HashMap<BlockName, BlockFinding>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true if no row of the block is visible at this snapshot.
    pub(super) fn is_dead(&self, block: BlockName, snapshot: Csn) -> bool {
        matches!(self.lock().get(&block), Some(BlockFinding::DeadSince(since)) if *since <= snapshot)
    }

    /// Returns true if the block should be examined, now that the log has received deletes of this cost.
    pub(super) fn is_due(&self, block: BlockName, added_cost: u64) -> bool {
        match self.lock().get(&block) {
            None => true,
            Some(BlockFinding::DeadSince(_)) => false,
            Some(BlockFinding::AliveUntil(cost)) => added_cost >= *cost,
        }
    }

    pub(super) fn note(&self, block: BlockName, finding: BlockFinding) {
        self.lock().insert(block, finding);
    }
}
