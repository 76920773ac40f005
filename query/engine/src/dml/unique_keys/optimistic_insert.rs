//! Inserts that assume new keys, and check that in the round of their reservation.
//!
//! - An *ordered append* serves the first rows of a transaction in a hypertable. The request that carries its rows and reservations
//!   also asks one replica of each chunk to refuse them if a key has a row.
//! - In a transaction block, a lookup in an ordinary table runs beside the reservation ([`Writer::try_new_keys`]).
//!
//! A refused write has no effect, and the statement continues with a search for its keys.

use std::time::Instant;

use arrow::array::RecordBatch;
use futures::FutureExt as _;
use hypertide_runtime::{Error, metrics};
use hypertide_write::{refusal_backoff::WriteAssumption, writer::Writer};

use super::{
    Keyed, Policy, free_places,
    key_holders::may_have_new_key,
    key_search,
    replica_lookup::{ReplicaLookups, may_ask_replicas},
    table_keys::{TableKeys, are_distinct},
};

impl Keyed<'_> {
    /// Inserts all rows in one round; returns false if it has written nothing.
    pub(super) async fn try_one_round(
        &mut self,
        keys: &TableKeys<'_>,
        writer: &mut Writer,
        rows: &RecordBatch,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Self { frame, table, .. } = *self;
        let may_try = match table.hypertable() {
            _ if self.bulk.is_some() || rows.num_rows() == 0 => false,
            Some(_) => {
                writer.is_unused()
                    && may_ask_replicas(frame, table)
                    && writer.may_assume(
                        table,
                        WriteAssumption::NewKeys,
                        std::slice::from_ref(rows),
                    )
            }
            None => {
                !may_have_new_key(frame, table)
                    && writer.may_assume_new_keys(table, rows)
                    && keys.lookups().is_some()
            }
        };
        if !may_try {
            return Ok(false);
        }
        let values = table.columns.keys.iter().map(|key| keys.values_of(key, rows));
        let mut values = values.collect::<Result<Vec<_>, _>>()?;
        let is_written = match table.hypertable() {
            _ if !values.iter().all(are_distinct) => false,
            Some(_) => self.try_ordered_append(writer, rows, deadline).await?,
            None => Box::pin(self.try_beside_lookup(keys, writer, rows, deadline)).await?,
        };
        if is_written && let Policy::Update(update) = self.policy {
            values
                .swap_remove(update.key)
                .into_iter()
                .flatten()
                .for_each(|key| self.written.insert(key));
            self.written.charge()?;
        }
        Ok(is_written)
    }

    async fn try_ordered_append(
        &self,
        writer: &mut Writer,
        rows: &RecordBatch,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Self { frame, table, .. } = *self;
        let lookups = ReplicaLookups::plan(frame, table, &frame.snapshot.image, None, rows)?;
        let Some(lookups) = lookups.filter(|lookups| lookups.has_only_open_chunks) else {
            return Ok(false);
        };
        let places = free_places(frame, table, writer, (rows, deadline)).await?;
        let is_written =
            writer.try_ordered_append(table, &places, rows, lookups.by_disk, deadline).await?;
        metrics::keys_checked(if is_written { "ordered" } else { "refused" });
        Ok(is_written)
    }

    async fn try_beside_lookup(
        &self,
        keys: &TableKeys<'_>,
        writer: &mut Writer,
        rows: &RecordBatch,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Self { frame, table, .. } = *self;
        let places = free_places(frame, table, writer, (rows, deadline)).await?;
        let are_absent = key_search::are_absent(frame, keys, rows).boxed();
        let is_written = writer.try_new_keys(table, &places, rows, are_absent, deadline).await?;
        metrics::keys_checked(if is_written { "lookup" } else { "refused" });
        Ok(is_written)
    }
}
