//! Lends the writer of a running statement to the statements of its triggers and functions.

use std::{collections::BTreeSet, mem, sync::Arc};

use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_write::writer::{StatementState, Writer};

use crate::{
    Session,
    session::{transaction_block::WriterSlot, write_id::IdentifiedWrites},
};

/// Puts the writer into the transaction block, where nested statements find it. Returns it also after an error or a
/// cancellation, since a savepoint may keep its earlier rows.
pub(crate) struct WriterLoan<'a> {
    pub(crate) session: &'a mut Session,
    /// Holds an unused writer meanwhile.
    place: &'a mut Writer,
    statement: StatementState,
    /// Nested statements are no part of the hash of a write id.
    identified: Option<IdentifiedWrites>,
    /// Tables that routines had changed before.
    written: BTreeSet<TableId>,
    _slot: Arc<WriterSlot>,
}

impl<'a> WriterLoan<'a> {
    /// Opens a block unless one is open, which the statement must end.
    pub(crate) async fn new(
        session: &'a mut Session,
        place: &'a mut Writer,
    ) -> Result<Self, Error> {
        let _ended_by_statement = session.begin_calling_statement();
        if place.needs_flush() {
            Box::pin(place.flush_statement(session.commit_deadline())).await?;
        }
        let statement = mem::take(&mut place.statement);
        let writer = mem::replace(place, Writer::new(&session.engine.write_context()));
        session.block.keep_writer(writer);
        let identified = session.block.identified.take();
        let written = mem::take(&mut session.routines.written);
        Ok(Self {
            _slot: session.block.writer_slot(),
            session,
            place,
            statement,
            identified,
            written,
        })
    }
}

impl Drop for WriterLoan<'_> {
    fn drop(&mut self) {
        self.session.block.identified = self.identified.take();
        match self.session.block.recover_writer() {
            Some(writer) => *self.place = writer.into_inner(),
            // A nested statement has aborted the transaction, so the outer one must not run again.
            None => self.place.repeats_reads = true,
        }
        mem::swap(&mut self.place.statement, &mut self.statement);
        self.place.statement.keys.has_run_actions |= !self.session.routines.written.is_empty();
        self.place.statement.nested_writes.extend(&self.session.routines.written);
        self.session.routines.written.append(&mut self.written);
    }
}
