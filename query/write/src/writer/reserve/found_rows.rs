//! An UPDATE, DELETE or lock of a few rows of an ordinary table, within a block and with one message.
//!
//! ```text
//! coordinator     sets a part number aside ── asks ──────────────────── makes the part of its rows ── compares
//! first replica                               finds the rows ── stores their part ── answers with its hash
//! ```
//!
//! Unless that replica has stored the coordinator's part, it undoes the number. So no number that counts has two contents.
//! The part then [trails](Writer::let_trail) to the other replicas.
//!
//! A replica that refuses its part has stored nothing. The statement then queues for the rows at once, and its next attempt asks again.

use std::{future::ready, slice, sync::Arc, time::Instant};

use hypertide_distributed::lookup::{
    keyed_rows::RowSelection,
    reservation::{CarriedReply, CarriedReservation, WaitingReservation},
};
use hypertide_meta::catalog::{Chunk, ChunkState, Table};
use hypertide_proto::{
    deferred_sync::SyncRequest,
    ids::{ChunkId, Csn, Rid},
    wire::query::RowCondition,
};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;
use tokio::sync::oneshot;

use crate::{
    deliver::{Shipment, request},
    refusal_backoff::WriteAssumption,
    writer::{
        Share, Writer,
        replicate::{TRAILING_PARTS_MAX, wire_part},
        undo::BufferedMark,
    },
};

/// The rows that the next lookup of a statement is to reserve.
#[derive(Debug)]
pub struct RowQuery<'a> {
    /// `None` if the lookup tests the whole condition.
    pub condition: Option<RowCondition>,
    pub selection: &'a RowSelection,
    /// The assumption with which the statement was [admitted](Writer::may_take_rows).
    pub assumption: WriteAssumption,
    /// The place from which the lookup takes the reservation along.
    pub carrier: &'a WaitingReservation,
}

/// The replica that may have made a part. Until [`Writer::keep_found_rows`], the writer must do nothing but undo the statement.
#[derive(Debug)]
pub struct FindingReplica {
    start: BufferedMark,
    chunk: Chunk,
    rid: Rid,
    assumption: WriteAssumption,
    answer: oneshot::Receiver<CarriedReply>,
    reply: Option<CarriedReply>,
}

impl FindingReplica {
    /// Returns the places that it has chosen. The lookup must have ended.
    pub fn chosen_places(&mut self) -> Option<&[u64]> {
        Some(&self.reply()?.found.as_ref()?.places)
    }

    fn reply(&mut self) -> Option<&CarriedReply> {
        self.reply = self.reply.take().or_else(|| self.answer.try_recv().ok());
        self.reply.as_ref()
    }
}

impl Writer {
    /// Returns true if the first replica of a chunk has all that a lookup needs, and the others have it or are about to get it.
    pub fn can_ask_for_rows(&self, chunk: &Chunk) -> bool {
        let Some(first) = chunk.in_sync.first().copied() else { return false };
        let is_current = |share: &Share| {
            share.chunk.epoch == chunk.epoch
                && share.keyed.is_none_or(|epoch| epoch == chunk.epoch)
                && share.is_readable_at(first)
                && share.lacking(first).nth(TRAILING_PARTS_MAX).is_none()
                && share.needed().all(|rid| self.trailing.completes(share, rid))
        };
        let parked = || Some(&self.parked.get(&chunk.id)?.share);
        chunk.state == ChunkState::Open
            && self.shares.get(&chunk.id).or_else(parked).is_none_or(is_current)
    }

    /// Leaves a reservation for the next lookup, if the writer [can](Self::can_ask_for_rows).
    pub async fn ask_for_found_rows(
        &mut self,
        table: &Arc<Table>,
        chunk: Chunk,
        RowQuery { condition, selection, assumption, carrier }: RowQuery<'_>,
        deadline: Instant,
    ) -> Result<FindingReplica, Error> {
        let rid = *chunk.in_sync.first().expect("the writer has checked it");
        let start = self.mark_with_buffer().await?;
        // It keeps the number, so that any undo covers the part of the replica.
        let empty = Tombstone::reserving(selection.tombstone.snapshot, Some(Vec::new()));
        let empty = Tombstone { scope: selection.tombstone.scope, ..empty };
        self.keep_tombstones(table, &[(chunk.clone(), empty)])?;
        self.asked_share(chunk.id).needs_release = true;
        let share = self.shares.get(&chunk.id).expect("it has a part");
        let image = self.context.catalog.image();
        let part = |number| Some(wire_part(&image.catalog, share, number, share.part(number)?));
        let shipment = Shipment {
            txn: self.txn.id(),
            rid,
            parts: share.lacking(rid).filter_map(part).collect(),
            absent_keys: Vec::new(),
            sync: SyncRequest::Deferred,
        };
        let (reply, answer) = oneshot::channel();
        carrier.put(CarriedReservation {
            table: table.id,
            node: rid.node,
            condition,
            selection: selection.encode()?,
            prepare: request(&self.context, shipment, deadline),
            reply,
        });
        Ok(FindingReplica { start, chunk, rid, assumption, answer, reply: None })
    }

    /// Keeps the rows if the replica has stored this tombstone. Otherwise returns false, and has written nothing.
    pub async fn keep_found_rows(
        &mut self,
        table: &Arc<Table>,
        mut replica: FindingReplica,
        tombstone: Option<Tombstone>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        replica.reply();
        let FindingReplica { start, chunk, rid, assumption, reply, answer: _ } = replica;
        self.conflict = None;
        if let Some(CarriedReply { prepared: Some(prepared), found: Some(found) }) = &reply
            && let Some(tombstone) = tombstone
            && *found.hash == tombstone.encode()?.hash.to_be_bytes()
        {
            let id = chunk.id;
            let tombstone = (chunk, tombstone);
            self.kept_bytes -= self.asked_share(id).pop_unsent().part.payload.len();
            self.keep_tombstones(table, slice::from_ref(&tombstone))?;
            self.row_moves.count_write(table);
            self.note_stored(id, rid, prepared.boot);
            if self.let_trail(self.last_part_of(id), rid, Csn(found.compared_csn))
                || self.reserve_beside_read(table.id, &start, None, ready(true), deadline).await?
            {
                self.note_won(slice::from_ref(&tombstone));
                self.rows_taken_by_lookups += found.places.len() as u64;
                return Ok(true);
            }
        } else {
            let is_refused = matches!(reply, Some(CarriedReply { prepared: None, found: Some(_) }));
            self.asked_share(chunk.id).needs_release =
                reply.is_none_or(|own| own.prepared.is_some());
            self.undo_with_buffer(&start);
            if is_refused {
                // REPEATABLE READ must not wait for a holder if an earlier one has changed the row.
                self.statement.places.refusal = (!self.repeats_reads).then_some((chunk.id, rid));
                self.context.backoff.note_refusal(table.id, WriteAssumption::NoCompetitor);
                return Ok(false);
            }
        }
        self.note_missed_row(table, assumption);
        Ok(false)
    }

    /// Notes that a replica has accepted the parts that it lacked.
    fn note_stored(&mut self, chunk: ChunkId, rid: Rid, boot: u64) {
        let sent: Vec<u32> = self.asked_share(chunk).lacking(rid).collect();
        self.note_sync(rid, SyncRequest::Deferred, boot, true);
        let acked = self.asked_share(chunk).acks.entry(rid).or_default();
        sent.into_iter().for_each(|number| acked.insert(number));
    }

    /// Returns the part that a chunk has just got.
    pub(super) fn last_part_of(&self, chunk: ChunkId) -> (ChunkId, u32) {
        (chunk, self.shares.get(&chunk).expect("it has a part").count() - 1)
    }

    fn asked_share(&mut self, chunk: ChunkId) -> &mut Share {
        self.shares.get_mut(&chunk).expect("a number is set aside in it")
    }
}
