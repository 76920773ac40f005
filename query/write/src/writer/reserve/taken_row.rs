//! An upsert of existing rows by their primary key within a block, in one round.
//!
//! The keys alone give the tombstone, so the first replica reserves the rows while a lookup reads them. The new versions then wait in the
//! [buffer](crate::writer::append_buffer), as the rows of an [INSERT](super::new_keys) do.

use std::{slice, sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::ids::ChunkId;
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;

use crate::{refusal_backoff::WriteAssumption, writer::Writer};

impl Writer {
    /// Counts a change or lock, and returns true if it may take its rows beside their read, with this assumption.
    pub fn may_take_rows(&self, table: &Table, assumption: WriteAssumption) -> bool {
        self.may_reserve_beside_read(table)
            && self.waits
            && !self.row_moves.watches(table)
            && self.context.backoff.admit_write(table.id, assumption)
    }

    /// Counts a change that assigns a unique key, and returns true if it may assume that the key keeps its value.
    pub fn may_assume_same_keys(&self, table: &Table) -> bool {
        self.context.backoff.admit_write(table.id, WriteAssumption::SameKeys)
    }

    /// Notes that a taken row has got another key, for which it is reserved a second time.
    pub fn note_changed_key(&self, table: &Table) {
        self.context.backoff.note_refusal(table.id, WriteAssumption::SameKeys);
    }

    /// Deletes rows that are not in the buffer, if each is free and `exists` at the snapshot of the tombstone. Otherwise returns false,
    /// and has written nothing. The future is always awaited, unless this fails.
    pub async fn try_take_row(
        &mut self,
        table: &Arc<Table>,
        tombstone: &(Chunk, Tombstone),
        exists: impl Future<Output = bool>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let is_current = self.can_ask_for_rows(&tombstone.0);
        let start = self.mark_with_buffer().await?;
        self.row_moves.count_write(table);
        self.keep_tombstones(table, slice::from_ref(tombstone))?;
        let lone = is_current.then(|| self.last_part_of(tombstone.0.id));
        if self.reserve_beside_read(table.id, &start, lone, exists, deadline).await? {
            self.note_won(slice::from_ref(tombstone));
            return Ok(true);
        }
        self.note_missed_row(table, WriteAssumption::FreeRow);
        Ok(false)
    }

    pub(super) fn note_missed_row(&self, table: &Table, assumption: WriteAssumption) {
        self.context.backoff.note_refusal(table.id, assumption);
        if self.conflict.is_some() {
            self.context.backoff.note_refusal(table.id, WriteAssumption::NoCompetitor);
        }
    }

    /// Adds the new version of a row that was taken from a chunk.
    pub async fn put_taken_row(
        &mut self,
        table: &Arc<Table>,
        taken_from: ChunkId,
        row: &RecordBatch,
        deadline: Instant,
    ) -> Result<(), Error> {
        let chunks = self.chunks_for(table, row, deadline).await?;
        let is_reserved = chunks.iter().all(|(chunk, _)| chunk.id == taken_from);
        self.accept_rows(table, row.clone(), is_reserved, deadline).await
    }
}
