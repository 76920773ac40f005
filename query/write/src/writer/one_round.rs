//! The first keyed write of a transaction in one round: it goes to all replicas at once, and waits for nobody.
//!
//! After a refusal, some replicas may hold the parts, and two competitors may each hold one replica. So the writer aborts and
//! continues as a new transaction. That is possible only because it had written nothing before. A later write also asks all replicas
//! at once, but takes its parts back by an undo part, and then queues for its places.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{ids::Rid, wire::storage::KeyLookup};
use hypertide_runtime::Error;
use hypertide_storage::{
    Tombstone,
    batch::{bytes_of, encode_quickly},
};

use super::{INLINE_BYTES_MAX, Members, WriteMark, Writer, undo::RELEASE_TIMEOUT};
use crate::refusal_backoff::WriteAssumption;

/// Greatest size of the rows. For larger ones, another round costs less than the risk of writing twice.
const ONE_ROUND_BYTES_MAX: usize = 1 << 20;
/// The same for the number of reserved places.
const ONE_ROUND_PLACES_MAX: usize = 8192;

impl Writer {
    /// Returns true if the transaction has neither rows, chunks nor claims.
    pub fn is_unused(&self) -> bool {
        self.shares.is_empty() && self.parked.is_empty() && !self.is_known_elsewhere
    }

    /// Counts a write of these rows, and returns true if it may try one round with this assumption.
    pub fn may_assume(
        &self,
        table: &Table,
        assumption: WriteAssumption,
        rows: &[RecordBatch],
    ) -> bool {
        let has_rows =
            !self.buffer.is_empty() || !self.gathers.is_empty() || !self.encoding.is_empty();
        !has_rows
            && !self.is_known_elsewhere
            && self.all_shares().all(|share| share.count() == 0)
            && self.context.staged.is_none()
            && rows.iter().map(bytes_of).sum::<usize>() <= ONE_ROUND_BYTES_MAX
            && self.context.backoff.admit_write(table.id, assumption)
    }

    /// Appends rows if [`Writer::may_assume`] that their keys are new, and the disks of `absent_keys` find no row with them. Returns
    /// false if any replica refused; the writer is then unused again.
    pub async fn try_ordered_append(
        &mut self,
        table: &Arc<Table>,
        places: &[(Chunk, Tombstone)],
        rows: &RecordBatch,
        absent_keys: BTreeMap<Rid, Vec<KeyLookup>>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let rows = std::slice::from_ref(rows);
        let is_written = self.try_one_round(table, places, rows, absent_keys, deadline).await?;
        if !is_written {
            self.park_shares(|_| true);
            self.edges.clear();
            self.context.backoff.note_refusal(table.id, WriteAssumption::NewKeys);
        }
        Ok(is_written)
    }

    /// Does the work of [`Writer::replace`] if it is the first of its transaction, and nobody competes. Else returns false.
    pub(super) async fn try_uncontended(
        &mut self,
        table: &Arc<Table>,
        tombstones: &[(Chunk, Tombstone)],
        rows: &[RecordBatch],
        deadline: Instant,
    ) -> Result<bool, Error> {
        if !are_few(tombstones) || !self.may_assume(table, WriteAssumption::NoCompetitor, rows) {
            return Ok(false);
        }
        let is_written =
            self.try_one_round(table, tombstones, rows, BTreeMap::new(), deadline).await?;
        if !is_written {
            self.context.backoff.note_refusal(table.id, WriteAssumption::NoCompetitor);
        }
        Ok(is_written)
    }

    /// Counts a later write of the transaction, and returns true if it may go to all replicas at once.
    pub(super) fn may_skip_first_round(
        &self,
        table: &Table,
        tombstones: &[(Chunk, Tombstone)],
    ) -> bool {
        self.waits
            && self.has_undo_parts()
            && are_few(tombstones)
            && self.context.backoff.admit_write(table.id, WriteAssumption::NoCompetitor)
    }

    pub(super) async fn try_one_round(
        &mut self,
        table: &Arc<Table>,
        tombstones: &[(Chunk, Tombstone)],
        rows: &[RecordBatch],
        mut absent_keys: BTreeMap<Rid, Vec<KeyLookup>>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        assert!(
            self.all_shares().all(|share| share.count() == 0),
            "a refusal would discard earlier parts"
        );
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        self.keep_tombstones(table, tombstones)?;
        self.write_batches(table, rows, deadline).await?;
        self.keep_few_gathered()?;
        self.encode_gathered();
        self.keep_encoded(0).await?;
        let deliveries = self.missing(Members::All);
        for (rid, parts) in &deliveries {
            let keys = absent_keys.remove(rid).unwrap_or_default();
            self.send_unless_found(*rid, parts.clone(), keys, deadline);
        }
        while !self.under_way.is_empty() {
            self.join_one().await;
        }
        // A replica that has left meanwhile still counts: no other has looked up its keys.
        let is_stored = deliveries.iter().all(|(rid, parts)| {
            let mut shares = parts.iter().map(|(chunk, _)| self.shares.get(chunk));
            shares.all(|share| share.is_some_and(|share| share.covered().contains(rid)))
        });
        if is_stored && absent_keys.is_empty() {
            self.note_won(tombstones);
            return Ok(true);
        }
        self.start_over().await;
        Ok(false)
    }

    /// Encodes the collected rows at once, if that is quicker than waking a blocking thread for each chunk.
    pub(super) fn keep_few_gathered(&mut self) -> Result<(), Error> {
        let bytes: usize = self.gathers.values().map(|gather| gather.bytes()).sum();
        if bytes > INLINE_BYTES_MAX || !self.encoding.is_empty() || !self.buffer.is_empty() {
            return Ok(());
        }
        for (place, mut gather) in std::mem::take(&mut self.gathers) {
            if let Some(rows) = gather.finish()? {
                self.keep(&place, encode_quickly(&rows)?)?;
            }
        }
        Ok(())
    }

    /// Aborts the transaction and begins an empty one. It keeps the chunks that were found, to which tombstones may belong.
    pub(super) async fn start_over(&mut self) {
        self.void_parts(WriteMark::START);
        self.refusals.clear();
        self.conflict = None;
        if let Some(aborting) = self.restart() {
            // After a timeout the next write waits for the abort as for any reservation.
            tokio::time::timeout(RELEASE_TIMEOUT, aborting).await.ok();
        }
    }
}

/// Returns true if tombstones reserve a few single places. A range of time is likely to meet other writers.
fn are_few(tombstones: &[(Chunk, Tombstone)]) -> bool {
    let places = tombstones.iter().map(|(_, one)| one.touched.as_ref().map(Vec::len));
    places.sum::<Option<usize>>().is_some_and(|count| count <= ONE_ROUND_PLACES_MAX)
}
