//! An INSERT of a few rows into an ordinary table within a block, in one round.
//!
//! ```text
//! own rows         none has the keys, since the transaction has not reserved their places
//! committed rows   one replica looks for the keys at the snapshot ─┬─ at the same time
//! other writers    the first replica reserves the places ──────────┘
//! ```
//!
//! The reservation [trails](Writer::cover_or_trail) to the other replicas. The rows wait in the [buffer](crate::writer::append_buffer), so that many statements make one part. They travel with their
//! reservation if the transaction has run a query since its last such INSERT, as it is likely to run another.

use std::{sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use futures::future::join;
use hypertide_distributed::lookup::keyed_rows::OPTIMISTIC_ROWS_MAX;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::ids::{ChunkId, TableId};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;

use crate::{
    refusal_backoff::WriteAssumption,
    writer::{Writer, undo::BufferedMark},
};

impl Writer {
    /// Counts a write of rows, and returns true if it may [assume](Self::try_new_keys) that their keys are new.
    pub fn may_assume_new_keys(&self, table: &Table, rows: &RecordBatch) -> bool {
        self.may_reserve_beside_read(table)
            && (1..=OPTIMISTIC_ROWS_MAX).contains(&rows.num_rows())
            && self.context.backoff.admit_write(table.id, WriteAssumption::NewKeys)
    }

    pub(super) fn may_reserve_beside_read(&self, table: &Table) -> bool {
        self.is_in_block()
            && table.hypertable().is_none()
            && self.context.staged.is_none()
            && self.gathers.is_empty()
            && self.encoding.is_empty()
            && self.has_scopes()
    }

    /// Writes rows with distinct keys, if their `places` are free and the keys `are_absent` from the committed rows at the snapshot
    /// of these places. Otherwise returns false, and has written nothing.
    pub async fn try_new_keys(
        &mut self,
        table: &Arc<Table>,
        places: &[(Chunk, Tombstone)],
        rows: &RecordBatch,
        are_absent: impl Future<Output = bool>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        if !self.lacks_places(table, places) {
            self.park_unwritten(table);
            return Ok(false);
        }
        let current =
            places.first().map(|(chunk, _)| chunk).filter(|own| self.can_ask_for_rows(own));
        let start = self.mark_with_buffer().await?;
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        self.row_moves.count_write(table);
        self.keep_tombstones(table, places)?;
        let lone = current.map(|chunk| self.last_part_of(chunk.id));
        let sends_rows = std::mem::take(&mut self.has_read);
        if sends_rows {
            self.write_unchecked(table, rows.clone(), deadline).await?;
            self.keep_few_gathered()?;
            self.encode_gathered();
            self.keep_encoded(0).await?;
        }
        if !self.reserve_beside_read(table.id, &start, lone, are_absent, deadline).await? {
            self.context.backoff.note_refusal(table.id, WriteAssumption::NewKeys);
            return Ok(false);
        }
        self.note_won(places);
        if !sends_rows {
            self.accept_rows(table, rows.clone(), true, deadline).await?;
        }
        Ok(true)
    }

    /// [Sends](Self::cover_or_trail) the parts since a mark, while a read confirms them. Undoes them and returns false if a replica
    /// refuses, or if the read does.
    pub(super) async fn reserve_beside_read(
        &mut self,
        table: TableId,
        start: &BufferedMark,
        lone: Option<(ChunkId, u32)>,
        is_confirmed: impl Future<Output = bool>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        self.conflict = None;
        match join(self.cover_or_trail(table, lone, deadline), is_confirmed).await {
            (Ok(()), true) => Ok(true),
            (Err(error), _) if self.conflict.is_none() => {
                Err(self.closed.take().map_or(error, |chunk| self.closed_error(chunk)))
            }
            (Ok(()) | Err(_), _) => {
                self.undo_with_buffer(start);
                Ok(false)
            }
        }
    }

    /// Returns true if the transaction has certainly written no row with one of these places, which lie in its only chunk of the table.
    pub fn lacks_places(&self, table: &Table, places: &[(Chunk, Tombstone)]) -> bool {
        let [(chunk, reservation)] = places else { return false };
        let mut shares = self.shares.values().filter(|share| share.table.id == table.id);
        shares.all(|share| {
            share.chunk.id == chunk.id
                && share.table.version == table.version
                && share.places.excludes(reservation)
        })
    }

    /// Leaves out the chunks that were found for rows of a table, but have none.
    fn park_unwritten(&mut self, table: &Table) {
        if !self.buffer.has_rows_of(table.id) {
            self.park_shares(|share| share.table.id == table.id && share.count() == 0);
        }
    }
}
