//! Bounds the memory of a transaction's lists of deleted rows, which no node can move to a file.
//!
//! Once they exceed their share, the parts of a chunk give way to one delete of all its rows, and to the rows that remain:
//!
//! ```text
//! part   list  rows  list  rows  list  rows  reserve all  undo  delete all  rows
//!        └─ pinned ─┘└──────────────── void ────────────┘
//! ```
//!
//! - Parts stay if they precede a *pinned* mark: a reader sees the transaction as it was there, or an undo may return to it.
//!   Later lists get half of the room that pinned ones leave in two shares, so any number of pins keeps less than that.
//! - The old reservations are valid up to the snapshot of the new one, so no conflict is overlooked. A claim keeps waiters out
//!   between the undo and the delete.
//! - After a failure, the caller must undo to a pinned mark or a savepoint, or abort.

use std::{
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Instant,
};

use hypertide_meta::{
    Image,
    catalog::{Chunk, Table},
};
use hypertide_proto::{
    ids::{ChunkId, Csn},
    predicate::Predicate,
};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;

use super::{Share, WriteMark, Writer};

/// The lists that are not pinned take at most one of this many bytes of the node's memory.
const MEMORY_SHARE: usize = 8;
/// Size of a chunk's lists up to which a rewrite saves nothing.
const SHORT_LISTS_BYTES: usize = 1024;

/// The state by which a writer finds lists to replace.
#[derive(Debug, Default)]
pub(super) struct DeleteLists {
    /// Decoded size of all lists that are not void.
    pub(super) bytes: usize,
    pins: Mutex<Vec<Weak<WriteMark>>>,
}

/// The parts of one chunk that a rewrite replaces.
#[derive(Clone, Copy, Debug)]
pub struct ListedParts {
    pub chunk: ChunkId,
    since: WriteMark,
    bytes: usize,
    /// True if the transaction has added rows to the chunk.
    pub has_rows: bool,
}

impl Writer {
    /// Keeps the parts before a mark as long as the result lives.
    pub(super) fn pin_parts(&self, mark: WriteMark) -> Arc<WriteMark> {
        let pin = Arc::new(mark);
        let mut pins = self.lists.pins.lock().unwrap_or_else(PoisonError::into_inner);
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(&pin));
        pin
    }

    /// Returns the largest lists since the last savepoint and pin, without which the others fit into their share of the memory.
    pub fn excess_lists(
        &self,
        memory_bytes: usize,
        savepoint: Option<WriteMark>,
    ) -> Vec<ListedParts> {
        let most = memory_bytes / MEMORY_SHARE;
        if self.lists.bytes <= most || !self.has_undo_parts() {
            return Vec::new();
        }
        let pins = self.lists.pins.lock().unwrap_or_else(PoisonError::into_inner);
        let pinned = pins.iter().filter_map(Weak::upgrade).map(|pin| *pin);
        let since = pinned.chain(savepoint).max().unwrap_or(WriteMark::START);
        let parts_of = |share: &Share| ListedParts {
            chunk: share.chunk.id,
            since,
            bytes: share.listed_bytes_since(since),
            has_rows: share.rows > 0,
        };
        let mut lists: Vec<_> = self.shares.values().map(parts_of).collect();
        lists.sort_by_key(|parts| parts.bytes);
        let pinned_bytes = self.lists.bytes - lists.iter().map(|parts| parts.bytes).sum::<usize>();
        let room = most.saturating_sub(pinned_bytes / 2);
        let mut total = 0;
        lists.retain(|parts| {
            total += parts.bytes;
            total > room && parts.bytes > SHORT_LISTS_BYTES
        });
        lists
    }

    /// Replaces parts by a delete of all rows of their chunk. The running attempt must have reserved the whole chunk at `snapshot`.
    pub async fn clear_chunk(
        &mut self,
        table: &Arc<Table>,
        chunk: &Chunk,
        parts: ListedParts,
        snapshot: Csn,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.flush_for_reading(deadline).await?;
        self.claim_won_places().await;
        let share = self.shares.get_mut(&chunk.id).expect("the chunk is reserved");
        // The transaction stays a holder, for which a seal waits.
        let keyed = share.keyed;
        share.void_since(parts.since, true);
        share.keyed = keyed;
        self.recount_parts();
        let all = Tombstone::passing(snapshot, Predicate::default());
        self.replace(table, vec![(chunk.clone(), all)], &[], deadline).await
    }

    /// Returns true if the transaction has rows in a chunk that a catalog lacks.
    pub fn has_rows_outside(&self, image: &Image) -> bool {
        self.shares
            .values()
            .any(|share| share.rows > 0 && image.catalog.chunk(share.chunk.id).is_none())
    }
}
