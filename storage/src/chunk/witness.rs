//! The knowledge of a replica that no commit conflicts with a pending reservation.
//!
//! A replica compares a new reservation with the commits so far, and refuses all conflicting parts from then on. So it needs no
//! places of later commits to know that the reservation still holds, and can be its *witness* for other replicas.
//!
//! A copy brings commits that were never compared with the pending parts, and after a restart it is unknown whether there was
//! one. These parts are *doubtful* until the replica has compared them again.

use std::{sync::Arc, time::Instant};

use hypertide_proto::ids::{ChunkId, Csn};

use super::{Replicas, Rows, of_chunk};
use crate::{Error, tables::PartKey};

impl Replicas {
    /// Notes that all parts and commits so far come from the journal, which may lack reservations with a deferred sync. These
    /// return with their old snapshots, so committed locks count against them as in a new epoch.
    pub(crate) fn note_restart(&mut self) {
        self.has_restarted = !self.chunks().is_empty();
        self.doubt_reservations(None);
        self.pending.values_mut().for_each(|pending| pending.is_recovered = true);
        for chunk in self.chunks() {
            self.chunks.get_or_create(chunk).epoch_start = None;
        }
    }

    /// Makes the pending reservations of a chunk doubtful, or those of all chunks.
    pub(crate) fn doubt_reservations(&mut self, chunk: Option<ChunkId>) {
        let keys = chunk.map_or((ChunkId(0), 0)..=(ChunkId(u64::MAX), u32::MAX), of_chunk);
        for pending in self.pending.values_mut() {
            let parts = pending.parts.range(keys.clone());
            let reserving = parts.filter(|(_, rows)| rows.reservation().is_some());
            pending.doubtful.extend(reserving.map(|(key, _)| *key));
        }
    }

    /// Compares a doubtful part again, if it arrives in a later epoch or a witness has `compared` it.
    pub(crate) fn renew_reservation(
        &mut self,
        rows: &Rows,
        compared: Csn,
        now: Instant,
    ) -> Result<(), Error> {
        let PartKey { txn, chunk, number } = rows.key;
        let key = (chunk, number);
        let pending = self.pending.get(&txn).filter(|pending| pending.doubtful.contains(&key));
        let first = pending.and_then(|pending| pending.parts.get(&key));
        if first.is_some_and(|first| first.epoch < rows.epoch || compared > Csn(0)) {
            self.check_reservation(rows, compared, now)?;
            self.pending.get_mut(&txn).expect("it was found above").doubtful.remove(&key);
        }
        Ok(())
    }

    /// Returns the reservations of a transaction in a chunk from part `first` on, each with a commit up to which none conflicts
    /// with it.
    pub(crate) fn witness_reservations(&self, first: PartKey) -> Vec<(Arc<Rows>, Csn)> {
        let PartKey { txn, chunk, number } = first;
        let Some((pending, replica)) = self.pending.get(&txn).zip(self.chunks.get(&chunk)) else {
            return Vec::new();
        };
        let held = replica.held();
        let parts = pending.parts.range((chunk, number)..=(chunk, u32::MAX));
        let witnessed = parts.filter_map(|(key, rows)| {
            let request = rows.place_request()?;
            let holds = !pending.doubtful.contains(key) || self.possible_change(request).is_none();
            Some((Arc::clone(rows), if holds { held } else { Csn(0) }))
        });
        witnessed.collect()
    }
}
