//! Repetitions of a statement after a conflict with another transaction.

use std::time::Duration;

use hypertide_proto::ids::TableId;

use crate::{Error, Session, session::write_queue::Turn};

/// Maximum number of retries after a conflict with another transaction.
const RETRIES: u32 = 7;
/// Retries that do not take a turn, since most conflicts are chance and a turn holds up all writers of the table.
const FREE_RETRIES: u32 = 2;
/// Base of the random pause before a retry, in milliseconds. The longest possible pause doubles with every retry.
const RETRY_PAUSE_MS: u64 = 10;

/// Retries of a statement that may conflict with other transactions.
pub(crate) struct Attempts {
    table: TableId,
    /// True if the transaction has neither written rows nor fixed its snapshot. Only then may the statement run again.
    first: bool,
    retries: u32,
    turn: Option<Turn>,
}

impl Attempts {
    /// Prepares the first run. Queues up if other statements already wait for their turn to change the table.
    pub(crate) async fn begin(session: &Session, table: TableId) -> Result<Self, Error> {
        let first = session.block.writer().is_none() && !session.repeats_reads();
        if first {
            session.lock_timeout.limit(session.engine.write_queues.yield_to_retries(table)).await?;
            session.lock_timeout.end_wait();
        }
        Ok(Self { table, first, retries: 0, turn: None })
    }

    /// Returns true if the statement should run again after this error, and waits for its turn before that.
    pub(crate) async fn again(
        &mut self,
        session: &mut Session,
        error: &Error,
    ) -> Result<bool, Error> {
        let lost = matches!(error.state.0, "40001" | "72000");
        if !lost || !self.first || self.retries == RETRIES {
            return Ok(false);
        }
        // The next run must not see what the failed run wrote.
        drop(session.block.take_writer());
        self.retries += 1;
        if self.retries <= FREE_RETRIES {
            return Ok(true);
        }
        if self.turn.is_none() {
            let turn = session.engine.write_queues.wait(self.table);
            self.turn = Some(session.lock_timeout.limit(turn).await?);
        }
        let random = uuid::Uuid::new_v4().as_u64_pair().0;
        let pause = random % (RETRY_PAUSE_MS << (self.retries - FREE_RETRIES));
        tokio::time::sleep(Duration::from_millis(pause)).await;
        Ok(true)
    }
}
