//! A [taken row](super::taken_row) that must pass a further condition.
//!
//! ```text
//! first replica    reads the row, and reserves it if it passes ─┬─ at the same time
//! other replicas   reserve it ──────────────────────────────────┘
//! ```
//!
//! NOWAIT and SKIP LOCKED give up only for a holder at the first replica, so they find a row that fails the condition free, as in
//! PostgreSQL. Their own reservation then waits at the others, until the undo arrives.

use std::{future::ready, slice, sync::Arc, time::Instant};

use futures::future::join;
use hypertide_distributed::lookup::reservation::{CarriedReservation, WaitingReservation};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{
    ids::{ChunkId, Rid},
    wire::{query::RowCondition, storage::PrepareReply},
};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;
use tokio::sync::oneshot;

use crate::{
    deliver::{Delivery, Refused, Shipment, request},
    refusal_backoff::WriteAssumption,
    writer::{Members, Writer, replicate::wire_part},
};

/// The read of a row by its key and a further condition.
#[derive(Debug)]
pub struct ConditionalRead<'a, F> {
    /// The whole condition.
    pub condition: RowCondition,
    /// The place from which its lookup takes a reservation along.
    pub carrier: &'a WaitingReservation,
    /// Reads the row, and returns true if it passes.
    pub passes: F,
}

impl Writer {
    /// Counts a change or lock with a further condition, and returns true if it may assume that its row passes.
    pub fn may_assume_passing_row(&self, table: &Table) -> bool {
        self.context.backoff.admit_write(table.id, WriteAssumption::PassingRow)
    }

    /// Like [`Self::try_take_row`], for a row that passes a condition. A second round sends any parts that the first has missed.
    pub async fn try_take_row_if(
        &mut self,
        table: &Arc<Table>,
        tombstone: &(Chunk, Tombstone),
        ConditionalRead { condition, carrier, passes }: ConditionalRead<
            '_,
            impl Future<Output = bool>,
        >,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let start = self.mark_with_buffer().await?;
        self.row_moves.count_write(table);
        self.keep_tombstones(table, slice::from_ref(tombstone))?;
        self.conflict = None;
        self.refresh();
        self.follow_epochs()?;
        let chunk = tombstone.0.id;
        let mut missing = self.missing(Members::All);
        if let Some(first) = self.shares.get(&chunk).and_then(|share| share.needed().next())
            && let Some(numbers) = missing.remove(&first)
        {
            carrier.put(self.send_with_lookup(table, first, numbers, condition, deadline));
        }
        for (rid, numbers) in missing {
            self.send(rid, self.first_delivery(numbers), deadline);
        }
        let reading = async {
            let passes = passes.await;
            // A plan has read the row if the reservation is still there.
            drop(carrier.take_for(table.id));
            passes
        };
        let ((), passes) = join(self.land(), reading).await;
        self.rows_taken_by_lookups += u64::from(self.missing(Members::First).is_empty());
        if !passes || self.conflict.is_some() {
            self.undo_with_buffer(&start);
        } else if self.reserve_beside_read(&start, ready(true), deadline).await? {
            self.note_won(slice::from_ref(tombstone));
            return Ok(true);
        }
        self.note_missed_row(table, WriteAssumption::PassingRow);
        Ok(false)
    }

    /// Starts a delivery that ends when a lookup answers or drops the result.
    fn send_with_lookup(
        &mut self,
        table: &Table,
        rid: Rid,
        numbers: Vec<(ChunkId, u32)>,
        condition: RowCondition,
        deadline: Instant,
    ) -> CarriedReservation {
        let image = self.context.catalog.image();
        let in_memory = self.first_delivery(numbers).into_iter().map_while(|(chunk, number)| {
            let share = self.shares.get(&chunk).filter(|own| own.spooled(number).is_none())?;
            Some(((chunk, number), wire_part(&image.catalog, share, number, share.part(number)?)))
        });
        let (numbers, parts): (Vec<_>, Vec<_>) = in_memory.unzip();
        let sync = self.choose_sync(parts.iter());
        let (reply, answer) = oneshot::channel::<PrepareReply>();
        self.under_way.spawn(async move {
            let outcome = answer.await.map(|reply| reply.boot).map_err(|_| Refused {
                transient: true,
                reserved: false,
                error: Error::of("57P03", "the lookup has not reserved its row"),
            });
            Delivery { rid, numbers, sync, outcome }
        });
        let shipment = Shipment { txn: self.txn.id(), rid, parts, absent_keys: Vec::new(), sync };
        let prepare = request(&self.context, shipment, deadline);
        CarriedReservation { table: table.id, node: rid.node, condition, prepare, reply }
    }

    fn first_delivery(&self, numbers: Vec<(ChunkId, u32)>) -> Vec<(ChunkId, u32)> {
        self.deliveries(numbers).into_iter().next().unwrap_or_default()
    }
}
