//! Tombstones of a transaction: they delete rows and reserve them against concurrent changes.
//!
//! All replicas must acknowledge a tombstone within one epoch of its chunk. Then at least one replica sees both of
//! any two transactions that reserve the same rows. If the epoch changes, the writer sends its tombstones again, and
//! each replica compares them with what has been committed since their snapshots.

use std::{sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::version::ClusterVersion;
use hypertide_storage::Tombstone;
use tokio::task::JoinSet;

use super::{BTreeMap, Members, Share, Writer, closed_concurrently, contended};
use crate::Error;

impl Writer {
    /// Adds tombstones and the rows that follow them, and waits until the tombstones are durable on every replica. A few rows
    /// travel with the tombstones, which saves a round of fsyncs.
    pub(crate) async fn replace(
        &mut self,
        table: &Arc<Table>,
        tombstones: Vec<(Chunk, Tombstone)>,
        rows: &[RecordBatch],
        deadline: Instant,
    ) -> Result<(), Error> {
        let reserves = !tombstones.is_empty();
        if reserves {
            // A tombstone may delete rows of its own transaction, but only those in parts with smaller numbers.
            self.flush(deadline.min(Instant::now() + self.context.commit_deadline)).await?;
            self.keep_tombstones(table, tombstones)?;
        }
        for rows in rows.iter().filter(|rows| rows.num_rows() > 0) {
            self.write(table, rows.clone(), deadline).await?;
        }
        if !reserves {
            return Ok(());
        }
        self.encode_gathered();
        self.keep_encoded(0).await?;
        while !self.under_way.is_empty() {
            self.join_one().await;
        }
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        for members in [Members::First, Members::All] {
            let covered = self.cover(members, deadline).await;
            covered.map_err(|error| self.closed.take().map_or(error, closed_concurrently))?;
        }
        Ok(())
    }

    pub(super) fn keep_tombstones(
        &mut self,
        table: &Arc<Table>,
        tombstones: Vec<(Chunk, Tombstone)>,
    ) -> Result<(), Error> {
        for (chunk, tombstone) in tombstones {
            let part = tombstone.encode()?;
            self.keep_bytes(&part)?;
            let id = chunk.id;
            let share = self.shares.entry(id).or_insert_with(|| Share {
                chunk,
                table: Arc::clone(table),
                parts: Vec::new(),
                rows: 0,
                keyed: None,
                erased: None,
                acks: BTreeMap::new(),
            });
            share.parts.push(Arc::new(part));
            share.note_erased(&tombstone);
            if share.keyed.is_none() {
                let image = self.context.catalog.image();
                let newer = image.catalog.chunk(id).filter(|at| at.epoch >= share.chunk.epoch);
                share.chunk = newer.unwrap_or(&share.chunk).clone();
                share.keyed = Some(share.chunk.epoch);
            }
        }
        Ok(())
    }

    /// Finds or creates the chunks for these rows, and returns each with the positions of its rows.
    pub(crate) async fn chunks_for(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        deadline: Instant,
    ) -> Result<Vec<(Chunk, Vec<u32>)>, Error> {
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        let groups = self.group_rows(table, rows, deadline).await?;
        let found = groups.into_iter().filter_map(|group| {
            let chunk = self.found.get(&(table.id, group.key))?;
            Some((self.shares.get(chunk)?.chunk.clone(), group.rows))
        });
        Ok(found.collect())
    }

    /// Returns the size of the encoded parts.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    /// Returns true if the transaction has tombstones.
    pub(super) fn reserves(&self) -> bool {
        self.shares.values().any(|share| share.keyed.is_some())
    }

    /// Forgets the acknowledgements of tombstones whose chunk has a new epoch, so that they are sent again.
    pub(super) fn follow_epochs(&mut self) -> Result<(), Error> {
        #[cfg(feature = "bug_epoch_rule_off")]
        if hypertide_proto::planted::shown("bug_epoch_rule_off") {
            return Ok(());
        }
        let has_changed =
            |share: &&mut Share| share.keyed.is_some_and(|epoch| epoch != share.chunk.epoch);
        for share in self.shares.values_mut().filter(has_changed) {
            // Older data nodes acknowledge a tombstone that they hold without comparing it again.
            if self.context.catalog.image().catalog.cluster_version()
                < ClusterVersion::CONCURRENT_CLIENTS
            {
                let chunk = share.chunk.id;
                return Err(contended(format_args!(
                    "The replicas of chunk {chunk} changed concurrently."
                )));
            }
            // Deliveries in flight would bring acknowledgements of the old epoch.
            self.under_way = JoinSet::new();
            share.keyed = Some(share.chunk.epoch);
            for acked in share.acks.values_mut() {
                acked.retain(|number| {
                    share.parts.get(number as usize).is_some_and(|part| part.rows > 0)
                });
            }
        }
        Ok(())
    }

    /// Adopts the current epochs for tombstones that were kept from another transaction.
    pub(super) fn renew_epochs(&mut self) {
        self.refresh();
        for share in self.shares.values_mut().filter(|share| share.keyed.is_some()) {
            share.keyed = Some(share.chunk.epoch);
        }
    }
}
