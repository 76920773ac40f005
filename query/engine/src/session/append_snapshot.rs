//! Snapshots for statements that only append rows.
//!
//! Such a statement must obey all definitions and rights that were acknowledged before its client sent it. A read barrier
//! proves that for every statement that had arrived when the barrier began, so the statements of a pipeline share barriers.
//! Executions of one statement with no other message between them count as one INSERT with many rows, and share the first.
//! Concurrent statements outside a block share the barrier of their group commit, and run again if it finds other definitions.

use hypertide_distributed::Snapshot;
use hypertide_meta::Image;
use hypertide_runtime::{Error, TransactionStatus};

use super::compiled::CompiledInsert;
use crate::Session;

/// Positions in the stream of bytes from a client.
#[derive(Clone, Copy, Debug)]
pub struct InputPosition {
    /// End of the message that runs.
    pub consumed: u64,
    /// End of the bytes that have arrived.
    pub received: u64,
    /// Number that consecutive executions of one prepared statement share.
    pub batch: u64,
}

/// The input that the read barriers of a session cover.
#[derive(Debug, Default)]
pub struct BarrierCoverage {
    /// `None` for a session whose statements do not arrive in one stream.
    pub input: Option<InputPosition>,
    /// End of the bytes that had arrived before a successful barrier began.
    covered: u64,
    /// The batch whose first statement such a barrier covers.
    batch: Option<u64>,
}

impl Session {
    /// Like [`Session::fresh_snapshot`], but leaves the buffered rows of the transaction unsent. The statement must read no
    /// table at this snapshot.
    pub(crate) async fn snapshot_for_append(&mut self) -> Result<Snapshot, Error> {
        let deadline = self.commit_deadline();
        let BarrierCoverage { input, covered, batch } = self.barriers;
        let image =
            if input.is_some_and(|input| input.consumed <= covered || Some(input.batch) == batch) {
                self.engine.catalog.applied(self.last_index, deadline).await?
            } else {
                let image = self.newest_image().await?;
                self.barriers.covered = input.map_or(covered, |input| input.received);
                image
            };
        self.barriers.batch = input.map(|input| input.batch);
        Ok(self.snapshot_of(image))
    }

    /// Returns true if an append may build its rows with the local catalog, and take its barrier beside its prepare. A lone writer
    /// may only during a run of commits, and not with a sequence, in which a second run would leave a gap.
    pub(crate) fn may_leave_barrier_to_group(&self, insert: &CompiledInsert) -> bool {
        let tables = [(insert.table.id, insert.table.version)].into();
        self.block.status() == TransactionStatus::Idle
            && (self.engine.append_queues.waiting(&tables).is_some()
                || (!insert.has_sequence() && self.engine.outbox.is_in_run()))
    }

    /// Returns the error of an append that ran with the catalog `local`, unless it had no effect and that catalog may be the cause.
    pub(crate) async fn confirm_error(&mut self, error: Error, local: &Image) -> Result<(), Error> {
        let is_final = match error.state.0 {
            "40001" => false,
            state if ["08", "57", "XX"].iter().any(|class| state.starts_with(class)) => true,
            _ => self.fresh_snapshot().await?.image.catalog.has_definitions_of(&local.catalog),
        };
        if is_final { Err(error) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster::Cluster;

    #[test]
    fn a_barrier_covers_only_the_batches_that_began_before_it() {
        let cluster = Cluster::start(0);
        let mut session = cluster.session();
        // Only a barrier moves the covered end.
        for (consumed, received, batch, covered) in [
            (10, 25, 1, 25),
            (20, 40, 2, 25),
            (30, 40, 3, 40),
            (40, 50, 4, 40),
            (50, 60, 4, 40),
            (60, 70, 5, 70),
        ] {
            session.barriers.input = Some(InputPosition { consumed, received, batch });
            cluster.block_on(session.snapshot_for_append()).unwrap();
            assert_eq!(session.barriers.covered, covered);
        }
    }
}
