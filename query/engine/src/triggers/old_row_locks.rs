//! Locks the rows that a statement will update or delete, before the functions of its BEFORE ROW triggers run.
//!
//! Otherwise a function could take other rows and then wait for its own, whose holder needs those. One request locks all rows, so
//! that two statements do not deadlock by reading them in different orders.

use std::{collections::BTreeMap, sync::Arc};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{ids::ChunkId, row_lock::LockStrength};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;
use hypertide_write::{
    row_places::{PlaceSet, Places},
    split_by_chunk::split,
    writer::Writer,
};

use crate::{
    dml::update_delete::tombstones::{FEW_PLACES_MAX, place_rule},
    session::Frame,
};

/// Maximum number of places in all chunks. The chunk that exceeds it locks a range of time.
const PLACES_MAX: usize = 65_536;

/// The places of rows that were read at the snapshot of a frame.
pub(crate) struct OldRowLocks<'a> {
    frame: &'a Frame,
    table: &'a Arc<Table>,
    chunks: BTreeMap<ChunkId, (Chunk, PlaceSet)>,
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
        let all = Places::of_existing(place_rule(frame, table), table, rows)?;
        for group in split(table, &frame.engine.edges.get(table, catalog), rows)? {
            for chunk in catalog.chunks_at(table.id, &group.point) {
                let entry = self.chunks.entry(chunk.id);
                let (_, locked) = entry.or_insert_with(|| (chunk.clone(), PlaceSet::default()));
                self.room += locked.count();
                locked.add(&all, &group.rows, self.room);
                self.room -= locked.count();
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
        let Self { frame, table, .. } = self;
        let strength = if removes_keys { LockStrength::Update } else { LockStrength::NoKeyUpdate };
        Box::pin(writer.replace(table, self.into_locks(strength), &[], frame.deadline)).await
    }

    /// Returns one lock for each chunk.
    pub(crate) fn into_locks(self, strength: LockStrength) -> Vec<(Chunk, Tombstone)> {
        let snapshot = self.frame.snapshot.csn;
        self.chunks
            .into_values()
            .map(|(chunk, places)| (chunk, places.into_lock(snapshot, strength)))
            .collect()
    }
}
