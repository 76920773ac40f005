//! Locks the rows that a statement will update or delete, before the functions of its BEFORE ROW triggers run.
//!
//! Otherwise a function could take other rows and then wait for its own, whose holder needs those. One request locks all rows, so
//! that two statements do not deadlock by reading them in different orders.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{ids::ChunkId, row_lock::LockStrength};
use hypertide_storage::Tombstone;

use crate::{
    Error,
    session::Frame,
    statements::update_delete::tombstones::{FEW_PLACES_MAX, has_common_places},
    write::{
        split_by_chunk::{places, split},
        writer::Writer,
    },
};

/// Maximum number of places in all chunks. The chunk that exceeds it is locked whole.
const PLACES_MAX: usize = 65_536;

/// The places of rows that were read at the snapshot of a frame.
pub(crate) struct OldRowLocks<'a> {
    frame: &'a Frame,
    table: &'a Arc<Table>,
    /// `None` stands for the whole chunk.
    chunks: BTreeMap<ChunkId, (Chunk, Option<BTreeSet<u64>>)>,
    /// Number of places that may still be added.
    room: usize,
}

impl<'a> OldRowLocks<'a> {
    pub(crate) fn new(frame: &'a Frame, table: &'a Arc<Table>, writer: &Writer) -> Self {
        let room = if writer.has_many_tombstones() { FEW_PLACES_MAX } else { PLACES_MAX };
        Self { frame, table, chunks: BTreeMap::new(), room }
    }

    /// Adds rows with the columns of the table.
    pub(crate) fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        let Self { frame, table, .. } = *self;
        let catalog = &frame.snapshot.image.catalog;
        let all = places(table, rows)?.filter(|_| has_common_places(frame, table));
        for group in split(table, &frame.engine.edges.get(table, catalog), rows)? {
            for chunk in catalog.chunks_at(table.id, &group.point) {
                let entry = self.chunks.entry(chunk.id);
                let (_, locked) = entry.or_insert_with(|| (chunk.clone(), Some(BTreeSet::new())));
                let Some((mut known, all)) = locked.take().zip(all.as_ref()) else { continue };
                self.room += known.len();
                known.extend(group.rows.iter().flat_map(|row| all.of(*row)));
                if let Some(room) = self.room.checked_sub(known.len()) {
                    self.room = room;
                    *locked = Some(known);
                }
            }
        }
        Ok(())
    }

    /// Waits for the holders of the rows. If one has changed a row, the statement runs again.
    pub(crate) async fn acquire(
        self,
        writer: &mut Writer,
        removes_keys: bool,
    ) -> Result<(), Error> {
        let Self { frame, table, chunks, .. } = self;
        let strength = if removes_keys { LockStrength::Update } else { LockStrength::NoKeyUpdate };
        let mut locks = Vec::with_capacity(chunks.len());
        for (chunk, places) in chunks.into_values() {
            let places = places.map(Vec::from_iter);
            locks.push((chunk, Tombstone::locking(frame.snapshot.csn, places, strength)));
        }
        Box::pin(writer.replace(table, locks, &[], frame.deadline)).await
    }
}
