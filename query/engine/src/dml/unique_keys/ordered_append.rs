//! Optimistic writes to a hypertable with unique keys, for the first rows of a transaction.
//!
//! An *ordered append* reads nothing: the request that carries its rows and reservations also asks one replica of each chunk
//! to refuse them if a key has a row. A refused write has no effect, and the statement continues with a search for its keys.

use std::{
    collections::{BTreeMap, HashSet},
    time::Instant,
};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::Chunk;
use hypertide_runtime::{Error, metrics};
use hypertide_storage::{Tombstone, batch::bytes_of};
use hypertide_write::{refusal_backoff::WriteAssumption, writer::Writer};

use super::{
    Keyed, Policy, free_places,
    replica_lookup::{ReplicaLookups, may_ask_replicas},
    table_keys::TableKeys,
};

/// Greatest size of an optimistic write. For larger ones, another round trip costs less than the risk of writing twice.
const OPTIMISTIC_BYTES_MAX: usize = 1 << 20;

impl Keyed<'_> {
    /// Inserts all rows as an ordered append; returns false if it has written nothing.
    pub(super) async fn try_ordered_append(
        &mut self,
        keys: &TableKeys<'_>,
        writer: &mut Writer,
        rows: &RecordBatch,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Self { frame, table, .. } = *self;
        if !self.may_assume(WriteAssumption::NewKeys, writer, rows) {
            return Ok(false);
        }
        let keys = table.columns.keys.iter().map(|key| keys.values_of(key, rows));
        let mut keys = keys.collect::<Result<Vec<_>, _>>()?;
        let are_distinct = keys.iter().all(|values| {
            let mut seen = HashSet::with_capacity(values.len());
            values.iter().flatten().all(|value| seen.insert(value))
        });
        if !are_distinct {
            return Ok(false);
        }
        let lookups = ReplicaLookups::plan(frame, table, &frame.snapshot.image, None, rows)?;
        let Some(lookups) = lookups.filter(|lookups| lookups.has_only_open_chunks) else {
            return Ok(false);
        };
        let places = free_places(frame, table, writer, (rows, deadline)).await?;
        if !writer.try_one_round(table, places, rows.clone(), lookups.by_disk, deadline).await? {
            metrics::keys_checked("refused");
            frame.engine.backoff.note_refusal(table.id, WriteAssumption::NewKeys);
            return Ok(false);
        }
        metrics::keys_checked("ordered");
        if let Policy::Update(update) = self.policy {
            keys.swap_remove(update.key)
                .into_iter()
                .flatten()
                .for_each(|key| self.written.insert(key));
            self.written.charge()?;
        }
        Ok(true)
    }

    /// Writes checked rows, and the deletes of those that they replace, to all replicas at once; returns false if it has
    /// written nothing. `new_keys` are the rows whose places the deletes may not reserve.
    pub(super) async fn try_uncontended(
        &self,
        writer: &mut Writer,
        deletes: &[(Chunk, Tombstone)],
        rows: &RecordBatch,
        new_keys: &RecordBatch,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Self { frame, table, .. } = *self;
        if !self.may_assume(WriteAssumption::NoCompetitor, writer, rows) {
            return Ok(false);
        }
        let mut tombstones = deletes.to_vec();
        tombstones.extend(free_places(frame, table, writer, (new_keys, deadline)).await?);
        let is_written = writer
            .try_one_round(table, tombstones, rows.clone(), BTreeMap::new(), deadline)
            .await?;
        if !is_written {
            frame.engine.backoff.note_refusal(table.id, WriteAssumption::NoCompetitor);
        }
        Ok(is_written)
    }

    fn may_assume(&self, assumption: WriteAssumption, writer: &Writer, rows: &RecordBatch) -> bool {
        writer.is_unused()
            && self.bulk.is_none()
            && rows.num_rows() > 0
            && bytes_of(rows) <= OPTIMISTIC_BYTES_MAX
            && may_ask_replicas(self.frame, self.table)
            && self.frame.engine.backoff.admit_write(self.table.id, assumption)
    }
}
