//! Waits for rows that other transactions hold.
//!
//! After a refusal, a statement *claims* its places at the first replica of each chunk. A claim queues behind the holder, and
//! once granted keeps others out until the statement ends. Claims only order the writers; reservations alone decide who commits.
//!
//! Two statements must not deadlock merely because each has won some of the rows that both want. So:
//! - chunks are claimed in the order of their ids;
//! - before it waits, a statement releases the reservations of the refused write;
//! - after one look, it also releases the claims of its earlier attempts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use futures::future::join_all;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{
    ids::{ChunkId, Rid, TableId, TxnId},
    row_lock::LockStrength,
};
use hypertide_runtime::Error;
use hypertide_storage::{ClaimAnswer, Tombstone, WantedPlaces};

use super::lost_attempts::{LostAttempts, MatchedRows};
use crate::{
    place_claims::{PlaceClaims, probe_places},
    waits::{Blocker, LOOK_INTERVAL, LockTarget, LockWait},
    writer::{RETRY_DELAY, Writer},
};

/// Maximum number of places of a claim; beyond it their range of time is claimed.
const CLAIMED_PLACES_MAX: usize = 65_536;
/// Number of waits for rows without a key after which a statement claims their range of time.
const KEYLESS_WAITS_MAX: u32 = 3;
/// Pause between two attempts to reserve rows at a replica where the statement has no claim.
const RESERVED_DELAY: Duration = Duration::from_millis(4);

/// Places in each chunk, not yet sorted.
pub(super) type ChunkPlaces = BTreeMap<ChunkId, WantedPlaces>;

/// The places that the running statement has won or waits for.
#[derive(Debug, Default)]
pub(crate) struct StatementPlaces {
    claims: Option<PlaceClaims>,
    /// Replicas that have granted a claim.
    granted: BTreeSet<(ChunkId, Rid)>,
    /// The replica that has refused to reserve the rows of the last lookup.
    pub(super) refusal: Option<(ChunkId, Rid)>,
    /// Places that the current attempt has reserved.
    pub(super) won: ChunkPlaces,
    /// True if the current attempt has read rows that have changed since.
    pub(super) has_lost_rows: bool,
    keyless_waits: u32,
    /// Places whose change has ended the current attempt.
    pub(super) lost: ChunkPlaces,
    /// For each table, the rows of the first attempt that lost one of them.
    pub(super) first_matches: BTreeMap<TableId, MatchedRows>,
    /// True if the commit that ended an attempt may have deleted one of its rows, or changed a key.
    pub(super) has_lost_keys: bool,
    pub(super) lost_attempts: Option<LostAttempts>,
    /// The wait of [`Writer::pause_for_holder`], which lasts through several attempts.
    pub(crate) polling: Option<LockWait>,
}

/// A replica's refusal of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowConflict {
    /// A pending transaction holds the places at this disk.
    Held(Rid),
    /// A commit after the snapshot has changed them.
    Changed,
}

impl Writer {
    /// Returns the transaction and the claims of its running statement.
    pub fn claims(&mut self) -> (TxnId, &mut PlaceClaims) {
        self.is_known_elsewhere = true;
        (
            self.txn.id(),
            self.statement.places.claims.get_or_insert_with(|| PlaceClaims::new(&self.context)),
        )
    }

    /// Releases the places that a statement has claimed, but not reserved.
    pub async fn end_statement(&mut self) {
        if let Some(mut claims) = std::mem::take(&mut self.statement.places).claims {
            Box::pin(claims.release()).await;
            self.await_releases().await;
        }
    }

    /// Like [`Writer::end_statement`], in the background.
    pub fn abandon_statement(&mut self) {
        self.statement.places = StatementPlaces::default();
    }

    /// Returns true once after SKIP LOCKED has skipped rows that may be free.
    pub fn take_skipped_range(&mut self) -> bool {
        self.statement
            .places
            .claims
            .as_mut()
            .is_some_and(|claims| std::mem::take(&mut claims.has_skipped_range))
    }

    /// Prepares a wait for rows without a key. Each update gives such a row another place, so the earlier claims are of no use,
    /// and only that of a range keeps newcomers from overtaking the statement for ever.
    pub(super) async fn follow_keyless_rows(&mut self, wanted: &mut ChunkPlaces) {
        let mut outdated = self.statement.places.granted.clone();
        outdated.retain(|(chunk, _)| wanted.contains_key(chunk));
        self.release_claims(outdated).await;
        self.statement.places.keyless_waits += 1;
        if self.statement.places.keyless_waits > KEYLESS_WAITS_MAX {
            wanted.values_mut().for_each(|one| one.places = None);
        }
    }

    /// Waits for pending changes of the rows of these locks. If one has committed since their snapshot, fails so that the
    /// statement runs again, or returns true in REPEATABLE READ.
    pub async fn await_holders(
        &mut self,
        table: &Table,
        locks: &[(Chunk, Tombstone)],
    ) -> Result<bool, Error> {
        if !self.has_undo_parts() {
            return Ok(false);
        }
        let mut wanted = ChunkPlaces::new();
        add_places(&mut wanted, locks);
        if self.has_scopes() {
            self.drop_undisturbed(&mut wanted).await;
        }
        match self.claim_in_order(table.id, wanted, None).await? {
            true if !self.repeats_reads => Err(self.run_again()),
            has_changed => Ok(has_changed),
        }
    }

    /// Removes the chunks in which nobody changes the rows. A claim would also wait for mere locks, and need a record in the log.
    pub(super) async fn drop_undisturbed(&mut self, wanted: &mut ChunkPlaces) {
        let txn = self.reserves().then(|| self.txn.id());
        // In READ COMMITTED, a committed update that has kept the keys makes no difference.
        let strength =
            if self.repeats_reads { LockStrength::Share } else { LockStrength::KeyShare };
        let mut probes = Vec::with_capacity(wanted.len());
        for places in wanted.values() {
            let Some(rid) = self.replica_of(places.chunk, None) else { continue };
            let places = sorted(WantedPlaces { strength, ..places.clone() });
            let context = &self.context;
            probes.push(
                async move { (places.chunk, probe_places(context, txn, rid, &places).await) },
            );
        }
        for (chunk, answer) in join_all(probes).await {
            // After an error, the claim tries again and reports it.
            if matches!(answer, Ok(ClaimAnswer::Granted { changed: false })) {
                wanted.remove(&chunk);
            }
        }
    }

    /// Waits until the places belong to the statement, and until they are free at the disk that has `refused` them. Returns true
    /// if a commit after their snapshot has changed them.
    pub(super) async fn claim_in_order(
        &mut self,
        table: TableId,
        wanted: ChunkPlaces,
        refused: Option<Rid>,
    ) -> Result<bool, Error> {
        let mut earlier = self.statement.places.granted.clone();
        let mut has_changed = false;
        for places in wanted.into_values().map(sorted) {
            let Some(first) = self.replica_of(places.chunk, None) else { continue };
            has_changed |= self.claim_at(table, &places, first, &mut earlier).await?;
            if let Some(other) = refused.filter(|rid| *rid != first) {
                // The holder is older than the first replica, and needs the places there to commit.
                earlier.insert((places.chunk, first));
                has_changed |= self.claim_at(table, &places, other, &mut earlier).await?;
                self.release_claims([(places.chunk, other)].into()).await;
            }
            earlier.remove(&(places.chunk, first));
        }
        Ok(has_changed)
    }

    /// Waits for the places at one replica, or until it has left the chunk. Returns true if they have changed.
    async fn claim_at(
        &mut self,
        table: TableId,
        places: &WantedPlaces,
        rid: Rid,
        earlier: &mut BTreeSet<(ChunkId, Rid)>,
    ) -> Result<bool, Error> {
        let mut wait: Option<LockWait> = None;
        let mut blockers = Vec::new();
        let mut answered = Instant::now();
        while self.replica_of(places.chunk, Some(rid)).is_some() {
            let (txn, claims) = self.claims();
            let answer = match &mut wait {
                None => claims.claim(txn, rid, places, Duration::ZERO).await,
                Some(wait) => {
                    let look = claims.claim(txn, rid, places, LOOK_INTERVAL);
                    wait.blocked_by(std::mem::take(&mut blockers), look).await?
                }
            };
            match answer {
                Ok(ClaimAnswer::Granted { changed }) => {
                    self.statement.places.granted.insert((places.chunk, rid));
                    return Ok(changed);
                }
                Ok(ClaimAnswer::Blocked(holders)) => {
                    answered = Instant::now();
                    blockers = holders.into_iter().map(Blocker::Transaction).collect();
                    self.release_void_parts();
                    match wait {
                        None => wait = Some(self.waiter.begin(LockTarget::Row(table))),
                        Some(_) => self.release_claims(std::mem::take(earlier)).await,
                    }
                }
                Err(error) if answered.elapsed() > self.context.commit_deadline => {
                    return Err(error.into());
                }
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
        Ok(false)
    }

    /// Claims the places that an attempt has reserved, before it is undone.
    pub(in crate::writer) async fn claim_won_places(&mut self) {
        self.statement.places.lost.clear();
        let won = std::mem::take(&mut self.statement.places.won);
        if !self.has_undo_parts() {
            return;
        }
        for places in won.into_values().map(sorted) {
            let Some(first) = self.replica_of(places.chunk, None) else { continue };
            let (txn, claims) = self.claims();
            match claims.claim(txn, first, &places, Duration::ZERO).await {
                Ok(ClaimAnswer::Granted { .. }) => {
                    self.statement.places.granted.insert((places.chunk, first));
                }
                // The next attempt competes for these places again.
                Ok(ClaimAnswer::Blocked(_)) | Err(_) => {}
            }
        }
    }

    async fn release_claims(&mut self, replicas: BTreeSet<(ChunkId, Rid)>) {
        if !replicas.is_empty() {
            self.statement.places.granted.retain(|replica| !replicas.contains(replica));
            self.claims().1.release_where(|chunk, rid| replicas.contains(&(chunk, rid))).await;
        }
    }

    /// Returns the replica of a chunk on a disk, or its first one; `None` if the catalog has no such replica any more.
    fn replica_of(&self, chunk: ChunkId, disk: Option<Rid>) -> Option<Rid> {
        let image = self.context.catalog.image();
        image.catalog.chunk(chunk)?.write_set().find(|rid| disk.is_none_or(|disk| disk == *rid))
    }

    /// Pauses before refused tombstones are sent again.
    pub(crate) async fn pause_for_holder(&mut self, table: TableId) -> Result<(), Error> {
        let begin = || self.waiter.begin(LockTarget::Row(table));
        let wait = self.statement.places.polling.get_or_insert_with(begin);
        wait.blocked_by(Vec::new(), tokio::time::sleep(RESERVED_DELAY)).await
    }
}

/// Adds the places that tombstones reserve.
pub(super) fn add_places(all: &mut ChunkPlaces, tombstones: &[(Chunk, Tombstone)]) {
    for (chunk, tombstone) in tombstones {
        let wanted = all.entry(chunk.id).or_insert_with(|| WantedPlaces {
            chunk: chunk.id,
            epoch: chunk.epoch,
            snapshot: tombstone.snapshot,
            places: Some(Vec::new()),
            scope: tombstone.scope,
            strength: tombstone.strength(),
        });
        wanted.strength = wanted.strength.max(tombstone.strength());
        let is_comparable = wanted.scope.include(tombstone.scope);
        match (&mut wanted.places, &tombstone.touched) {
            (Some(places), Some(more))
                if is_comparable && places.len() + more.len() <= CLAIMED_PLACES_MAX =>
            {
                places.extend(more);
            }
            (places, _) => *places = None,
        }
    }
}

fn sorted(mut wanted: WantedPlaces) -> WantedPlaces {
    if let Some(places) = &mut wanted.places {
        places.sort_unstable();
        places.dedup();
    }
    wanted
}
