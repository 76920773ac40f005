//! An UPDATE, DELETE or lock of a few rows that an index finds, within a block and in one round.
//!
//! ```text
//! coordinator    sets a part number aside ── asks ────────────────────────── makes the part of its rows ── compares
//! each replica                               finds the rows ── makes their part ── answers with its hash
//! ```
//!
//! Unless all replicas have stored the coordinator's part, it undoes that number. So no number that counts has two contents.

use std::{future::ready, slice, sync::Arc, time::Instant};

use hypertide_distributed::lookup::{
    keyed_rows::RowSelection,
    reservation::{CarriedParts, CarriedReply, CarriedReservation, WaitingReservation},
};
use hypertide_meta::catalog::{Chunk, ChunkState, Table};
use hypertide_proto::{
    deferred_sync::SyncRequest,
    ids::{ChunkId, Rid},
    wire::query::RowCondition,
};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;
use tokio::sync::oneshot;

use crate::{
    deliver::{Shipment, request},
    refusal_backoff::WriteAssumption,
    writer::{Share, Writer, replicate::wire_part, undo::BufferedMark},
};

/// The replicas that may have made a part. Until [`Writer::keep_found_rows`], the writer must do nothing but undo the statement.
#[derive(Debug)]
pub struct FindingReplicas {
    start: BufferedMark,
    chunk: Chunk,
    awaited: Vec<(Rid, oneshot::Receiver<CarriedReply>)>,
    /// `None` for a replica that has not answered.
    replies: Vec<(Rid, Option<CarriedReply>)>,
}

impl FindingReplicas {
    /// Collects the replies after the lookup, and returns the places that the first replica has chosen.
    pub fn chosen_places(&mut self) -> Option<&[u64]> {
        self.replies
            .extend(self.awaited.drain(..).map(|(rid, mut own)| (rid, own.try_recv().ok())));
        Some(&self.replies.first()?.1.as_ref()?.found.as_ref()?.places)
    }

    /// Returns the boot of each replica, if all have stored the part with this hash.
    fn boots_with(&self, hash: u128) -> Option<Vec<(Rid, u64)>> {
        let boot = |(rid, reply): &(Rid, Option<CarriedReply>)| {
            let CarriedReply { prepared, found } = reply.as_ref()?;
            (*found.as_ref()?.hash == hash.to_be_bytes()).then_some((*rid, prepared.as_ref()?.boot))
        };
        self.replies.iter().map(boot).collect()
    }

    fn may_hold_rows(&self) -> bool {
        self.replies.iter().any(|(_, reply)| reply.as_ref().is_none_or(|own| own.found.is_some()))
    }
}

impl Writer {
    /// Counts a change or lock, and returns true if it may let the replicas of a chunk find its rows.
    pub fn may_assume_found_rows(&self, table: &Table, chunk: &Chunk) -> bool {
        let is_current = |share: &Share| {
            share.chunk.epoch == chunk.epoch
                && share.keyed.is_none_or(|epoch| epoch == chunk.epoch)
                && share.needed().all(|rid| share.is_readable_at(rid))
        };
        chunk.state == ChunkState::Open
            && self.shares.get(&chunk.id).is_none_or(is_current)
            && self.may_assume_free_row(table)
            && self.context.backoff.admit_write(table.id, WriteAssumption::FoundRows)
    }

    /// Leaves a reservation for the next lookup, by which each replica takes the rows that pass a condition.
    pub async fn ask_for_found_rows(
        &mut self,
        (table, chunk): (&Arc<Table>, Chunk),
        condition: Option<RowCondition>,
        selection: &RowSelection,
        carrier: &WaitingReservation,
        deadline: Instant,
    ) -> Result<FindingReplicas, Error> {
        let start = self.mark_with_buffer().await?;
        // It keeps the number, so that any undo covers the parts of the replicas.
        let empty = Tombstone::reserving(selection.tombstone.snapshot, Some(Vec::new()));
        let empty = Tombstone { scope: selection.tombstone.scope, ..empty };
        self.keep_tombstones(table, &[(chunk.clone(), empty)])?;
        self.asked_share(chunk.id).needs_release = true;
        let share = self.shares.get(&chunk.id).expect("it has a part");
        let image = self.context.catalog.image();
        let (mut replicas, mut awaited) = (Vec::new(), Vec::new());
        for rid in share.needed() {
            let part = |number| Some(wire_part(&image.catalog, share, number, share.part(number)?));
            let shipment = Shipment {
                txn: self.txn.id(),
                rid,
                parts: share.lacking(rid).filter_map(part).collect(),
                absent_keys: Vec::new(),
                sync: SyncRequest::Deferred,
            };
            let (reply, answer) = oneshot::channel();
            replicas.push(CarriedParts {
                node: rid.node,
                prepare: request(&self.context, shipment, deadline),
                reply,
            });
            awaited.push((rid, answer));
        }
        if !replicas.is_empty() {
            carrier.put(CarriedReservation {
                table: table.id,
                condition,
                selection: selection.encode()?,
                replicas,
            });
        }
        Ok(FindingReplicas { start, chunk, awaited, replies: Vec::new() })
    }

    /// Keeps the rows if all replicas have made this tombstone. Otherwise returns false, and has written nothing.
    pub async fn keep_found_rows(
        &mut self,
        table: &Arc<Table>,
        mut replicas: FindingReplicas,
        tombstone: Option<Tombstone>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let id = replicas.chunk.id;
        if replicas.chosen_places().is_some()
            && let Some(tombstone) = tombstone
            && let Some(boots) = replicas.boots_with(tombstone.encode()?.hash)
        {
            let tombstone = (replicas.chunk, tombstone);
            self.kept_bytes -= self.asked_share(id).pop_unsent().part.payload.len();
            self.keep_tombstones(table, slice::from_ref(&tombstone))?;
            self.row_moves.count_write(table);
            for (rid, boot) in boots {
                let sent: Vec<u32> = self.asked_share(id).lacking(rid).collect();
                self.note_sync(rid, SyncRequest::Deferred, boot, true);
                let acked = self.asked_share(id).acks.entry(rid).or_default();
                sent.into_iter().for_each(|number| acked.insert(number));
            }
            // The replicas may have changed or restarted meanwhile.
            if self.reserve_beside_read(&replicas.start, ready(true), deadline).await? {
                self.note_won(slice::from_ref(&tombstone));
                self.rows_taken_by_lookups +=
                    tombstone.1.touched.map_or(0, |places| places.len() as u64);
                return Ok(true);
            }
        } else {
            self.asked_share(id).needs_release = replicas.may_hold_rows();
            self.undo_with_buffer(&replicas.start);
        }
        self.context.backoff.note_refusal(table.id, WriteAssumption::FoundRows);
        Ok(false)
    }

    fn asked_share(&mut self, chunk: ChunkId) -> &mut Share {
        self.shares.get_mut(&chunk).expect("a number is set aside in it")
    }
}
