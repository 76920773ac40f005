//! Optimistic inserts into a hypertable with unique keys, for the first rows of a transaction.
//!
//! An *ordered append* reads nothing: the request that carries its rows and reservations also asks one replica of each chunk
//! to refuse them if a key has a row. A refused write has no effect, and the statement continues with a search for its keys.

use std::{collections::HashSet, time::Instant};

use arrow::array::RecordBatch;
use hypertide_runtime::{Error, metrics};
use hypertide_write::{refusal_backoff::WriteAssumption, writer::Writer};

use super::{
    Keyed, Policy, free_places,
    replica_lookup::{ReplicaLookups, may_ask_replicas},
    table_keys::TableKeys,
};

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
        let is_first = writer.is_unused() && self.bulk.is_none() && rows.num_rows() > 0;
        if !is_first
            || !may_ask_replicas(frame, table)
            || !writer.may_assume(table, WriteAssumption::NewKeys, std::slice::from_ref(rows))
        {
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
        if !writer.try_ordered_append(table, &places, rows, lookups.by_disk, deadline).await? {
            metrics::keys_checked("refused");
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
}
