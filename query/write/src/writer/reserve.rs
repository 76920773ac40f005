//! Tombstones of a transaction: they delete rows and reserve them against concurrent changes.
//!
//! All replicas must acknowledge a tombstone within one epoch of its chunk. Then at least one replica sees both of
//! any two transactions that reserve the same rows. If the epoch changes, the writer sends its tombstones again, and
//! each replica compares them with what has been committed since their snapshots.

mod attempts;
mod found_rows;
mod lost_attempts;
mod new_keys;
mod row_wait;
mod taken_row;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::array::RecordBatch;
pub use attempts::WriteAttempts;
pub use found_rows::{FindingReplica, RowQuery};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{ids::Rid, version::ClusterVersion};
use hypertide_runtime::Error;
use hypertide_storage::{Tombstone, TombstoneRole};
pub use lost_attempts::LostAttempts;
use row_wait::{ChunkPlaces, add_places};
pub(super) use row_wait::{RowConflict, StatementPlaces};
use tokio::task::JoinSet;

use super::{
    LoggedPart, Members, PartKind, Share, WriteMark, Writer, contended, erases::bound_by_predicate,
    share::ReservedPlaces,
};
use crate::{refusal_backoff::WriteAssumption, row_places::has_keyless_rows};

/// Time for the other replicas to release places that the first one has released: decisions do not arrive at once.
const DECISION_PATIENCE: Duration = Duration::from_millis(30);
/// Time for which an attempt waits for a holder if the data nodes know no claims.
const POLLING_PATIENCE: Duration = Duration::from_secs(1);

/// The replicas of each round, with the time for which they may refuse.
type Rounds = &'static [(Members, Duration)];

/// Two competitors may each get one replica. Both then take their parts back, and their claims decide who is first.
const ONE_ROUND: Rounds = &[(Members::All, Duration::ZERO)];
const TWO_ROUNDS: Rounds = &[(Members::First, Duration::ZERO), (Members::All, DECISION_PATIENCE)];

impl Writer {
    /// Adds tombstones and the rows that follow them, and waits until every replica has the tombstones. Waits for
    /// transactions that hold their places, and fails with 40001 if one has changed them since the tombstones' snapshot.
    pub async fn replace(
        &mut self,
        table: &Arc<Table>,
        mut tombstones: Vec<(Chunk, Tombstone)>,
        rows: &[RecordBatch],
        deadline: Instant,
    ) -> Result<(), Error> {
        if tombstones.is_empty() {
            return self.write_batches(table, rows, deadline).await;
        }
        self.hold_changed_chunks(table, &tombstones).await?;
        self.row_moves.count_write(table);
        if self.has_scopes() {
            tombstones.iter_mut().for_each(|(_, one)| bound_by_predicate(table, one));
        }
        let is_wanted = |(id, _): &mut (_, _)| tombstones.iter().any(|(chunk, _)| chunk.id == *id);
        let mut rounds = TWO_ROUNDS;
        if let Some((_, disk)) = self.statement.places.refusal.take_if(is_wanted) {
            if Box::pin(self.await_turn(table, &tombstones, Some(disk))).await? {
                return Err(Box::pin(self.lose_rows(table, &tombstones)).await);
            }
        } else if Box::pin(self.try_uncontended(table, &tombstones, rows, deadline)).await? {
            return Ok(());
        } else if self.may_skip_first_round(table, &tombstones) {
            rounds = ONE_ROUND;
        }
        loop {
            let mark = self.store_earlier_parts(deadline).await?;
            self.conflict = None;
            let Err(error) =
                self.reserve_and_write(table, &tombstones, rows, rounds, deadline).await
            else {
                self.note_won(&tombstones);
                return Ok(());
            };
            if std::mem::replace(&mut rounds, TWO_ROUNDS) == ONE_ROUND && self.conflict.is_some() {
                self.context.backoff.note_refusal(table.id, WriteAssumption::NoCompetitor);
            }
            let may_wait = self.waits && error.state.0 == "40001" && Instant::now() < deadline;
            let holding_disk = match self.conflict.filter(|_| may_wait) {
                Some(RowConflict::Held(rid)) if self.has_undo_parts() => Some(rid),
                Some(RowConflict::Changed) if self.has_undo_parts() && !self.repeats_reads => None,
                Some(RowConflict::Changed) => return Err(self.run_again()),
                Some(RowConflict::Held(_)) | None => return Err(error),
            };
            self.statement.places.polling = None;
            self.void_parts(mark);
            let has_changed = Box::pin(self.await_turn(table, &tombstones, holding_disk)).await?;
            if has_changed || holding_disk.is_none() {
                #[cfg(feature = "bug_wait_skips_rerun")]
                if hypertide_proto::planted::shown("bug_wait_skips_rerun") {
                    let snapshot = self.context.catalog.barrier(deadline).await?.snapshot();
                    tombstones.iter_mut().for_each(|(_, one)| one.snapshot = snapshot);
                    return self
                        .reserve_and_write(table, &tombstones, rows, rounds, deadline)
                        .await;
                }
                return Err(Box::pin(self.lose_rows(table, &tombstones)).await);
            }
        }
    }

    /// Claims the places of tombstones that a disk has `refused`. Returns true if a commit has changed them.
    async fn await_turn(
        &mut self,
        table: &Table,
        tombstones: &[(Chunk, Tombstone)],
        refused: Option<Rid>,
    ) -> Result<bool, Error> {
        let mut wanted = ChunkPlaces::new();
        add_places(&mut wanted, tombstones);
        if self.has_scopes()
            && has_keyless_rows(table)
            && tombstones.iter().any(|(_, one)| is_of_existing(one))
        {
            self.follow_keyless_rows(&mut wanted).await;
        }
        self.claim_in_order(table.id, wanted, refused).await
    }

    /// Returns true if all data nodes understand the scopes of places, and probes.
    pub(super) fn has_scopes(&self) -> bool {
        self.context.catalog.image().catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
    }

    /// Stores all rows and tombstones so far, so that the next refusal concerns only later ones. Returns a mark behind them.
    async fn store_earlier_parts(&mut self, deadline: Instant) -> Result<WriteMark, Error> {
        // A tombstone may delete rows of its own transaction, but only those in parts with smaller numbers.
        let mark = self.mark().await?;
        self.refresh();
        self.follow_epochs()?;
        let is_stored = |share: &Share| share.needed().all(|rid| share.is_readable_at(rid));
        if !self.shares.values().all(is_stored) {
            self.flush(deadline.min(Instant::now() + self.context.commit_deadline)).await?;
        }
        Ok(mark)
    }

    /// Sends tombstones to the replicas, round by round. A few rows travel with them, which saves a round.
    async fn reserve_and_write(
        &mut self,
        table: &Arc<Table>,
        tombstones: &[(Chunk, Tombstone)],
        rows: &[RecordBatch],
        rounds: Rounds,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.keep_tombstones(table, tombstones)?;
        self.write_batches(table, rows, deadline).await?;
        self.keep_few_gathered()?;
        self.encode_gathered();
        self.keep_encoded(0).await?;
        while !self.under_way.is_empty() {
            self.join_one().await;
        }
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        let polls = self.waits && !self.has_undo_parts();
        for (members, patience) in rounds.iter().copied() {
            let patience = if polls { POLLING_PATIENCE } else { patience };
            let covered = self.cover(members, patience, deadline).await;
            covered.map_err(|error| {
                self.closed.take().map_or(error, |chunk| self.closed_error(chunk))
            })?;
        }
        Ok(())
    }

    pub(super) async fn write_batches(
        &mut self,
        table: &Arc<Table>,
        rows: &[RecordBatch],
        deadline: Instant,
    ) -> Result<(), Error> {
        for rows in rows.iter().filter(|rows| rows.num_rows() > 0) {
            self.write_unchecked(table, rows.clone(), deadline).await?;
        }
        Ok(())
    }

    pub(super) fn keep_tombstones(
        &mut self,
        table: &Arc<Table>,
        tombstones: &[(Chunk, Tombstone)],
    ) -> Result<(), Error> {
        let image = self.context.catalog.image();
        let step = self.step;
        for (chunk, tombstone) in tombstones {
            let part = tombstone.encode()?;
            self.keep_bytes(&part)?;
            if tombstone.takes_rows() && tombstone.role != TombstoneRole::NoKeyChange {
                self.references.known.forget_parent(table.id);
            }
            let lists_places = self.is_in_block() && table.hypertable().is_none();
            let share = self.share_for(table, chunk.clone());
            match lists_places {
                true => share.places.add(tombstone),
                false => share.places = ReservedPlaces::Unknown,
            }
            if share.keyed.is_none() {
                let newer =
                    image.catalog.chunk(chunk.id).filter(|at| at.epoch >= share.chunk.epoch);
                share.chunk = newer.unwrap_or(&share.chunk).clone();
            }
            share.has_deleted |= tombstone.takes_rows();
            let kind = PartKind::Tombstone(share.erased_by(tombstone));
            let listed_bytes = if tombstone.takes_rows() { part.decoded_bytes as usize } else { 0 };
            share.push(LoggedPart { listed_bytes, ..LoggedPart::new(step, kind, part) });
            self.lists.bytes += listed_bytes;
        }
        Ok(())
    }

    /// Records that the current attempt holds the places of these tombstones.
    pub(super) fn note_won(&mut self, tombstones: &[(Chunk, Tombstone)]) {
        self.statement.places.polling = None;
        add_places(&mut self.statement.places.won, tombstones);
    }

    /// Finds or creates the chunks for these rows, and returns each with the positions of its rows.
    pub async fn chunks_for(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        deadline: Instant,
    ) -> Result<Vec<(Chunk, Vec<u32>)>, Error> {
        let groups = self.group_rows(table, rows, deadline).await?;
        let found = groups.into_iter().filter_map(|group| {
            let chunk = self.found.get(&(table.id, group.key))?;
            Some((self.shares.get(chunk)?.chunk.clone(), group.rows))
        });
        Ok(found.collect())
    }

    /// Returns true if the transaction has updated or deleted rows of a table.
    pub fn has_deleted_from(&self, table: &Table) -> bool {
        self.shares.values().any(|share| share.table.id == table.id && share.has_deleted)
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
            share.renew_epoch();
        }
        Ok(())
    }
}

/// Returns true if a tombstone deletes or locks rows, and false if it reserves new keys.
fn is_of_existing(tombstone: &Tombstone) -> bool {
    tombstone.takes_rows() || matches!(tombstone.role, TombstoneRole::Lock(_))
}
