//! Delivery of a transaction's parts until every replica has stored them.
//!
//! The replicas change while a statement runs: the leader removes dead ones and seals chunks that cannot be written. So
//! every wait ends as soon as the catalog no longer requires what it waits for.

mod deferred_syncs;
mod part_spool;
mod trailing_parts;
mod witnesses;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::catalog::{Catalog, ChunkState, Reject};
use hypertide_proto::{
    ids::{ChunkId, Epoch, Rid},
    wire::storage::{KeyLookup, Part},
};
use hypertide_runtime::Error;
use hypertide_storage::batch::Encoded;

use self::part_spool::read_payloads;
pub(super) use self::{
    deferred_syncs::DeferredSyncs,
    part_spool::PartSpool,
    trailing_parts::{TRAILING_PARTS_MAX, TrailingParts},
};
use super::{Members, RETRY_DELAY, RowConflict, Share, Writer};
use crate::{
    deliver::{Delivery, Refused, Shipment, contended, prepare},
    spool::DISK_FULL,
    write_context::WriteContext,
};

/// Deliveries of one transaction in flight at a time; of parts that are sent again, this many to each disk. A small batch
/// goes to all its disks at once.
const DELIVERIES_MAX: usize = 8;
/// Greatest size of a delivery of several parts, before and after decoding, in full parts. A gRPC message holds at least eight.
const DELIVERY_PARTS: usize = 2;
/// Pause between two looks at the catalog while a delivery is in flight.
const LOOK_DELAY: Duration = Duration::from_millis(100);
/// Time for the leader to replace a data node without disk space, or to seal the chunk.
const FULL_PATIENCE: Duration = Duration::from_secs(5);

impl Writer {
    /// Sends new parts to every replica, in few requests per disk. Waits while too many requests are in flight.
    pub(super) async fn send_fresh(
        &mut self,
        fresh: BTreeMap<ChunkId, Vec<u32>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let mut by_disk: BTreeMap<Rid, Vec<(ChunkId, u32)>> = BTreeMap::new();
        let mut fresh_bytes = 0;
        for (chunk, numbers) in fresh {
            let Some(share) = self.shares.get(&chunk) else { continue };
            fresh_bytes += numbers
                .iter()
                .filter_map(|number| share.part(*number))
                .map(|part| part.decoded_bytes as usize)
                .sum::<usize>();
            for rid in share.needed() {
                by_disk
                    .entry(rid)
                    .or_default()
                    .extend(numbers.iter().map(|number| (chunk, *number)));
            }
        }
        let in_flight_max =
            DELIVERIES_MAX.max(if fresh_bytes <= self.part_bytes() { by_disk.len() } else { 0 });
        for (rid, parts) in by_disk {
            for parts in self.deliveries(parts) {
                while self.under_way.len() >= in_flight_max {
                    self.join_one().await;
                }
                self.send(rid, parts, deadline);
            }
        }
        // An error that no retry can solve ends the statement at once.
        self.failed.take().map_or_else(|| self.check_space(), Err)
    }

    /// Fails if the commit needs a disk that stays full, so that a load ends before the client has sent all of it.
    fn check_space(&mut self) -> Result<(), Error> {
        let is_needed = |rid: Rid| {
            let mut open = self.shares.values().filter(|share| share.is_open());
            open.any(|share| {
                share.needed().any(|one| one == rid) && share.lacking(rid).next().is_some()
            })
        };
        let full =
            self.refusals.iter().find(|(rid, why)| why.state.0 == DISK_FULL && is_needed(**rid));
        self.full_since = full.map(|_| self.full_since.unwrap_or_else(Instant::now));
        match full.zip(self.full_since.take_if(|since| since.elapsed() > FULL_PATIENCE)) {
            Some(((_, why), _)) => Err(why.clone()),
            None => Ok(()),
        }
    }

    /// Divides parts into deliveries of at most [`DELIVERY_PARTS`] full ones.
    pub(super) fn deliveries(&self, numbers: Vec<(ChunkId, u32)>) -> Vec<Vec<(ChunkId, u32)>> {
        let (mut deliveries, mut total): (Vec<Vec<_>>, _) = (Vec::new(), 0);
        for (chunk, number) in numbers {
            let part = self.shares.get(&chunk).and_then(|share| share.part(number));
            // `send` leaves out the parts that the transaction no longer has.
            let bytes = part.map_or(0, |part| part.payload.len().max(part.decoded_bytes as usize));
            total += bytes;
            match deliveries.last_mut().filter(|_| total <= DELIVERY_PARTS * self.part_bytes()) {
                Some(delivery) => delivery.push((chunk, number)),
                None => {
                    deliveries.push(vec![(chunk, number)]);
                    total = bytes;
                }
            }
        }
        deliveries
    }

    pub(super) fn send(&mut self, rid: Rid, numbers: Vec<(ChunkId, u32)>, deadline: Instant) {
        self.send_unless_found(rid, numbers, Vec::new(), deadline);
    }

    /// Starts a delivery that the data node refuses if one of these keys has a row.
    pub(super) fn send_unless_found(
        &mut self,
        rid: Rid,
        numbers: Vec<(ChunkId, u32)>,
        absent_keys: Vec<KeyLookup>,
        deadline: Instant,
    ) {
        let parts: Vec<_> = numbers
            .iter()
            .filter_map(|(chunk, number)| {
                let share = self.shares.get(chunk)?;
                let part = share.part(*number)?;
                Some((
                    wire_part(&self.context.catalog.image().catalog, share, *number, part),
                    share.spooled(*number),
                ))
            })
            .collect();
        let (context, txn) = (Arc::clone(&self.context), self.txn.id());
        let sync = self.choose_sync(parts.iter().map(|(part, _)| part));
        let state = |share: &Share| (share.chunk.id, (share.chunk.epoch, share.chunk.state));
        let chunks: BTreeMap<ChunkId, (Epoch, ChunkState)> = match numbers.is_empty() {
            true => self.shares.values().map(state).collect(),
            false => {
                numbers.iter().filter_map(|(chunk, _)| self.shares.get(chunk)).map(state).collect()
            }
        };
        let _connections = self.context.append_queues.runtime().enter();
        self.under_way.spawn(async move {
            let parts = match read_payloads(parts).await {
                Ok(parts) => parts,
                Err(error) => {
                    let outcome = Err(Refused { transient: false, reserved: false, error });
                    return Delivery { rid, numbers, sync, outcome };
                }
            };
            let outcome = tokio::select! {
                outcome = prepare(&context, Shipment { txn, rid, parts, absent_keys, sync }, deadline) => outcome,
                chunk = needless(&context, rid, &chunks) => Err(Refused::needless(chunk)),
            };
            Delivery { rid, numbers, sync, outcome }
        });
    }

    /// Waits for one delivery and records its result.
    pub(super) async fn join_one(&mut self) {
        match self.under_way.join_next().await {
            Some(Ok(Delivery { rid, numbers, sync, outcome: Ok(reply) })) => {
                self.note_sync(rid, sync, reply.boot, !numbers.is_empty());
                self.trailing.note_witness(rid, reply.witnessed);
                for (chunk, number) in numbers {
                    if let Some(share) = self.shares.get_mut(&chunk) {
                        share.acks.entry(rid).or_default().insert(number);
                    }
                }
                self.refusals.remove(&rid);
            }
            // Parts refused for a transient reason are sent again by `cover`.
            Some(Ok(Delivery { rid, outcome: Err(error), .. })) if error.transient => {
                self.refusals.insert(rid, error.error);
                // The replicas may have changed. Later parts must not wait for a node that was removed.
                self.refresh();
            }
            Some(Ok(Delivery { rid, outcome: Err(error), .. })) if error.reserved => {
                self.conflict.get_or_insert(RowConflict::Held(rid));
            }
            Some(Ok(Delivery { outcome: Err(error), .. })) => {
                if error.error.state.0 == "40001" {
                    self.conflict = Some(RowConflict::Changed);
                }
                self.failed.get_or_insert(error.error);
            }
            Some(Err(error)) => {
                self.failed.get_or_insert(Error::of("XX000", error));
            }
            None => {}
        }
    }

    /// Waits for deliveries in flight until every replica has all parts.
    pub(super) async fn land(&mut self) {
        while !self.under_way.is_empty() && self.lacks_anything() {
            self.join_one().await;
        }
    }

    /// Returns true if [`Self::missing`] has an entry for any replica. The chunks that were sent last tend to be answered last.
    fn lacks_anything(&self) -> bool {
        self.shares.values().rev().any(|share| {
            let lacks = |rid| share.lacking(rid).next().is_some() || self.is_sync_due(share, rid);
            Members::All.of(share).any(lacks)
        })
    }

    /// Sends missing parts until no replica lacks any. Fails if a chunk was closed meanwhile, and notes it.
    /// Fails with 40001 if another transaction holds their places for longer than `patience`.
    pub(super) async fn cover(
        &mut self,
        members: Members,
        patience: Duration,
        deadline: Instant,
    ) -> Result<(), Error> {
        let mut held_up: Option<Instant> = None;
        let mut full: Option<Instant> = None;
        let deadline = self.allow_resending(deadline);
        let mut progressed = Instant::now();
        let mut appeals = 0;
        loop {
            if let Some(error) = self.failed.take() {
                Box::pin(self.appeal_to_witnesses(error, &mut appeals, deadline)).await?;
            }
            self.conflict = None;
            self.refresh();
            self.follow_epochs()?;
            if let Some(share) = self.shares.values().find(|share| !share.is_open()) {
                let chunk = share.chunk.id;
                self.closed = Some(chunk);
                return Err(Reject::ChunkClosed(chunk).into());
            }
            let missing = self.missing(members);
            if missing.is_empty() {
                if held_up.is_some() {
                    self.statement.places.polling = None;
                }
                if members == Members::All {
                    self.trailing.clear();
                }
                return Ok(());
            }
            let before = missing.clone();
            for (rid, parts) in missing {
                if parts.is_empty() {
                    self.send(rid, Vec::new(), deadline);
                }
                // The rest follows in the next round.
                for parts in self.deliveries(parts).into_iter().take(DELIVERIES_MAX) {
                    self.send(rid, parts, deadline);
                }
            }
            self.land().await;
            if let Some(RowConflict::Held(rid)) = self.conflict
                && self.failed.is_none()
            {
                if held_up.get_or_insert_with(Instant::now).elapsed() >= patience {
                    return Err(contended("Another transaction is about to change the same rows."));
                }
                let held = self.shares.values().find(|share| share.lacking(rid).next().is_some());
                if let Some(table) = held.map(|share| share.table.id) {
                    Box::pin(self.pause_for_holder(table)).await?;
                }
                continue;
            }
            if self.failed.is_some()
                || self.has_acked_any(&before)
                || self.missing(members) != before
            {
                progressed = Instant::now();
                continue;
            }
            let refused =
                |rid: &Rid| self.refusals.get(rid).is_some_and(|why| why.state.0 == DISK_FULL);
            full = full.or_else(|| Some(Instant::now())).filter(|_| before.keys().any(refused));
            let out_of_space = full.is_some_and(|since| since.elapsed() > FULL_PATIENCE);
            let is_stalled = progressed.elapsed() > self.context.commit_deadline;
            if out_of_space || is_stalled || Instant::now() + RETRY_DELAY >= deadline {
                return Err(self.not_stored(before.keys().copied().collect()));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns true if a disk has acknowledged the first part that it lacked. Unlike [`Self::missing`], it skips all other chunks.
    fn has_acked_any(&self, lacked: &BTreeMap<Rid, Vec<(ChunkId, u32)>>) -> bool {
        lacked.iter().any(|(rid, parts)| {
            parts.first().is_some_and(|(chunk, number)| {
                let acked = self.shares.get(chunk).and_then(|share| share.acks.get(rid));
                acked.is_some_and(|acked| acked.contains(*number))
            })
        })
    }

    /// Returns the error for parts that some disks did not store in time: their last reason, if it is one that the user
    /// can change.
    fn not_stored(&self, disks: Vec<Rid>) -> Error {
        let reasons = || disks.iter().filter_map(|rid| self.refusals.get(rid));
        let lasting = |error: &&Error| error.state.0.starts_with("53") || error.state.0 == "XX001";
        if let Some(error) = reasons().find(lasting) {
            return error.clone();
        }
        let names: Vec<String> = disks.iter().map(|rid| self.node_name(*rid)).collect();
        let names = names.join(", ");
        let message = format_args!("data node {names} did not store the rows before the deadline");
        let error = Error::of("57P03", message);
        match reasons().next() {
            Some(reason) => error.with_detail(&reason.message),
            None => error,
        }
    }

    fn node_name(&self, rid: Rid) -> String {
        let image = self.context.catalog.image();
        image.catalog.data_node(rid.node).map_or_else(|| rid.to_string(), |node| node.name.clone())
    }

    /// Returns the parts that the current replicas lack. A replica that only has to sync has an empty list.
    pub(super) fn missing(&self, members: Members) -> BTreeMap<Rid, Vec<(ChunkId, u32)>> {
        let mut missing: BTreeMap<Rid, Vec<(ChunkId, u32)>> = BTreeMap::new();
        for (id, share) in &self.shares {
            for rid in members.of(share) {
                let mut lacks = share.lacking(rid).map(|number| (*id, number)).peekable();
                if lacks.peek().is_some() || self.is_sync_due(share, rid) {
                    missing.entry(rid).or_default().extend(lacks);
                }
            }
        }
        missing
    }
}

/// Waits until a commit of one of these chunks no longer needs the disk, because the leader has removed the replica or
/// closed the chunk. That happens long before the connection to a node that hangs breaks.
async fn needless(
    context: &WriteContext,
    rid: Rid,
    chunks: &BTreeMap<ChunkId, (Epoch, ChunkState)>,
) -> ChunkId {
    loop {
        tokio::time::sleep(LOOK_DELAY).await;
        let image = context.catalog.image();
        let changed = chunks.iter().find(|(id, (epoch, state))| {
            // The local catalog may be older than the state that the parts were sent for.
            let chunk = image.catalog.chunk(**id).filter(|chunk| chunk.epoch > *epoch);
            chunk.is_some_and(|now| now.state != *state || !now.write_set().any(|one| one == rid))
        });
        if let Some((chunk, _)) = changed {
            return *chunk;
        }
    }
}

/// Converts a part to its wire format.
pub(super) fn wire_part(catalog: &Catalog, share: &Share, number: u32, part: &Encoded) -> Part {
    Part {
        spec: Some(catalog.chunk_spec(Some(&share.table), &share.chunk)),
        epoch: share.chunk.epoch.0,
        part: number,
        rows: part.rows,
        hash: part.hash.to_be_bytes().to_vec().into(),
        payload: part.payload.clone(),
        decoded_bytes: part.decoded_bytes,
        compared_csn: share.witnessed.get(&number).map_or(0, |csn| csn.0),
    }
}
