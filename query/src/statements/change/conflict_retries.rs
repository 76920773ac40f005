//! Repetitions of a statement after a conflict with another transaction.

use std::sync::Arc;

use crate::{
    Error, Session,
    session::transaction_block::WriterSlot,
    statements::update_delete::chunk_rewrite::bound_block_lists,
    write::{
        staged_catalog::StagedDdl,
        writer::{WriteAttempts, WriteMark},
    },
};

/// The attempts of a statement. All of them use one writer, which keeps the places that they have won.
pub(crate) struct Attempts {
    writes: WriteAttempts,
    slot: Arc<WriterSlot>,
    /// True if the transaction had a writer before the statement.
    has_earlier_writes: bool,
    /// The DDL of the block before the statement, whose triggers and functions may add more.
    earlier_ddl: Option<Box<StagedDdl>>,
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
        let earlier_ddl = session.engine.staged.as_ref().map(|staged| Box::new(staged.ddl()));
        Ok(Self {
            writes,
            slot: session.block.writer_slot(),
            has_earlier_writes,
            earlier_ddl,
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
        if let Some(staged) = session.engine.staged.as_ref().filter(|_| result.is_ok())
            && session.engine.catalog.image().catalog.routines().next().is_some()
        {
            staged.restore(self.earlier_ddl.as_deref().cloned().unwrap_or_default());
        }
        if result.is_ok() {
            session.routines.shared.notices.withdraw_since(self.first_notice);
        }
        let Some(writer) = writer else { return result };
        if result.is_ok() {
            session.block.keep_undone_writer(writer.into_inner(), &self.slot);
        } else if session.block.saved_mark().is_none() {
            writer.into_inner().roll_back().await;
        }
        result
    }
}
