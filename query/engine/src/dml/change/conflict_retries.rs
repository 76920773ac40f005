//! Repetitions of a statement after a conflict with another transaction.

use std::sync::Arc;

use hypertide_runtime::{Error, TransactionStatus};
use hypertide_write::writer::{WriteAttempts, WriteMark};

use crate::{
    Session,
    dml::update_delete::chunk_rewrite::bound_block_lists,
    session::transaction_block::{SavedState, WriterSlot},
    statements::transaction::revert_session,
};

/// The attempts of a statement. All of them use one writer, which keeps the places that they have won.
pub(crate) struct Attempts {
    writes: WriteAttempts,
    slot: Arc<WriterSlot>,
    /// True if the transaction had a writer before the statement.
    has_earlier_writes: bool,
    /// The state before the statement, which its triggers and functions may change.
    earlier: Box<SavedState>,
    earlier_status: TransactionStatus,
    earlier_cursors: u64,
    /// Position of the first notice of its triggers and functions.
    first_notice: usize,
}

impl Attempts {
    /// Prepares the first run.
    pub(crate) async fn begin(session: &mut Session) -> Result<Self, Error> {
        bound_block_lists(session).await?;
        Self::mark(session).await
    }

    /// Notes the state to which a failed attempt returns.
    pub(crate) async fn mark(session: &mut Session) -> Result<Self, Error> {
        let has_earlier_writes = session.block.writer().is_some();
        let writes = match session.block.writer_mut() {
            Some(writer) => writer.begin_attempts().await?,
            None => WriteAttempts::since(WriteMark::START),
        };
        Ok(Self {
            writes,
            slot: session.block.writer_slot(),
            has_earlier_writes,
            earlier: Box::new(session.block.save_state(&session.settings, &session.engine)),
            earlier_status: session.status(),
            earlier_cursors: session.cursors.opened,
            first_notice: session.routines.shared.notices.position(),
        })
    }

    /// Undoes the statement if it should run again after this error; otherwise returns the error.
    pub(crate) async fn retry_after(
        &mut self,
        session: &mut Session,
        error: Error,
    ) -> Result<(), Error> {
        let mut writer = session.block.recover_writer();
        let is_final = session.repeats_reads() || (self.has_earlier_writes && writer.is_none());
        let result = match is_final {
            true => Err(error),
            false => self.writes.retry_after(writer.as_deref_mut(), error).await,
        };
        if let Some(writer) = writer {
            if result.is_ok() {
                session.block.keep_undone_writer(writer.into_inner(), &self.slot);
            } else if session.block.saved_mark().is_none() {
                writer.into_inner().roll_back().await;
            }
        }
        result?;
        // Unlike a rollback to a savepoint, the statement keeps its locks, and so its turn.
        session.routines.shared.notices.withdraw_since(self.first_notice);
        session.cursors.close_since(self.earlier_cursors);
        let mut back = session.block.restore_state(&self.earlier, &session.engine);
        if self.earlier_status == TransactionStatus::Idle && session.block.is_implicit() {
            // The block that the statement has opened for its triggers stays open.
            back.settings.begin();
        }
        Box::pin(revert_session(session, back)).await;
        Ok(())
    }
}
