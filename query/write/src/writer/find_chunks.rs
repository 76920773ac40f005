//! Finds or creates the chunks for new rows, also while the partitioning of their table changes.

use std::{sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;
use hypertide_storage::batch::bytes_of;

use super::{INLINE_BYTES_MAX, Writer, compute, repartitioned};
use crate::{
    row_checks::check_rows,
    split_by_chunk::{Edges, Group, split},
};

impl Writer {
    /// Checks rows and divides them into groups, each of which lies within the chunk that `found` has for it.
    ///
    /// After a change of the partitions, as for a new data node, a group may exceed its chunk; reads that exclude chunks
    /// would miss such rows. They are then divided again, along the edges of the chunks that exist by now.
    pub(super) async fn group_rows(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        statement_deadline: Instant,
    ) -> Result<Vec<Group>, Error> {
        let step_limit = self.context.commit_deadline;
        let mut deadline = statement_deadline.min(Instant::now() + step_limit);
        loop {
            let edges = self.edges(table);
            let definition = Arc::clone(table);
            let batch = rows.clone();
            // The allocated size is much quicker to find, but too great for a slice.
            let allocated = rows.get_array_memory_size();
            let bytes = if allocated <= INLINE_BYTES_MAX { allocated } else { bytes_of(rows) };
            let groups = compute(bytes, move || {
                check_rows(&definition, &batch)?;
                split(&definition, &edges, &batch)
            })
            .await?;
            if self.hold_new_chunks(table, &groups).await? {
                deadline = statement_deadline.min(Instant::now() + step_limit);
            }
            self.find_chunks(table, &groups, deadline).await?;
            if table.hypertable().is_none()
                || groups.iter().all(|group| self.fits_chunk(table, group))
            {
                self.warn_of_dropped_keys(table, &groups);
                return Ok(groups);
            }
            if Instant::now() >= deadline {
                return Err(repartitioned(table));
            }
            // The collected rows name their chunks by the keys of the earlier groups.
            self.encode_gathered();
            Box::pin(self.send_encoded(0, deadline)).await?;
            self.found.retain(|(id, _), _| *id != table.id);
            self.edges.remove(&table.id);
            // Chunks that already have rows of the transaction may have got another dimension.
            self.refresh();
            let image = self.context.catalog.image();
            if image.catalog.table(table.id).is_some_and(|now| now.arity() != table.arity()) {
                return Err(repartitioned(table));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Warns of rows whose keys may be those of dropped rows that a continuous aggregate still counts.
    fn warn_of_dropped_keys(&self, table: &Table, groups: &[Group]) {
        if table.columns.keys.is_empty() || table.hypertable().is_none() {
            return;
        }
        let image = self.context.catalog.image();
        for found in image.catalog.caggs_of(table.id) {
            let mut lost =
                found.cagg.lost().iter().filter(|times| Some(times.end()) > found.cagg.floor);
            if lost.any(|times| groups.iter().any(|group| group.overlaps(times))) {
                self.waiter.warn_once(format!("the keys of \"{}\" are not checked against its dropped rows, which continuous aggregate \"{}\" still counts", table.name, found.view.header.name));
            }
        }
    }

    /// Returns the irregular edges of the table's chunks.
    fn edges(&mut self, table: &Table) -> Arc<Edges> {
        let edges = self.edges.entry(table.id).or_insert_with(|| {
            let image = self.context.catalog.image();
            self.context.edges.get(table, &image.catalog)
        });
        Arc::clone(edges)
    }

    /// Finds the chunk of every group, and creates the missing ones.
    async fn find_chunks(
        &mut self,
        table: &Arc<Table>,
        groups: &[Group],
        deadline: Instant,
    ) -> Result<(), Error> {
        let mut missing = Vec::new();
        let image = self.context.catalog.image();
        for group in groups {
            let key = (table.id, group.key.clone());
            if self.found.contains_key(&key) {
                continue;
            }
            match image.catalog.chunk_at(table.id, &group.point) {
                Some(chunk) => self.take(table, key, chunk.clone()),
                None => missing.push(group),
            }
        }
        if !missing.is_empty() {
            Box::pin(self.make_chunks(table, &missing, deadline)).await?;
        }
        Ok(())
    }

    /// Creates the missing chunks of these groups.
    async fn make_chunks(
        &mut self,
        table: &Arc<Table>,
        missing: &[&Group],
        deadline: Instant,
    ) -> Result<(), Error> {
        let points = missing.iter().map(|group| group.point.clone()).collect();
        let chunks = self.context.ensure_chunks(table.id, points, deadline).await?;
        for (group, chunk) in missing.iter().zip(chunks) {
            self.take(table, (table.id, group.key.clone()), chunk);
        }
        Ok(())
    }

    fn fits_chunk(&self, table: &Table, group: &Group) -> bool {
        let chunk = self.found.get(&(table.id, group.key.clone()));
        chunk
            .and_then(|chunk| self.shares.get(chunk))
            .is_some_and(|share| group.lies_in(&share.chunk))
    }
}
