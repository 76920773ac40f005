//! The two ways in which a statement changes something: a command for the catalog, and rows for a writer.

use std::time::Instant;

use hypertide_meta::catalog::{Command, Outcome};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_system_catalog::view_query::warnings::find_outdated_literals;
use hypertide_write::{
    commit_guard::CommitGuard, sequence_reserves::outlast_leases, writer::Committed,
};

use super::{Session, transaction_block::LentWriter, write_id::IdentifiedWrites};

impl Session {
    /// Records that the log entry at `index` holds a change of this session.
    pub(crate) fn changed_at(&mut self, index: u64) {
        self.last_index = self.last_index.max(index);
    }

    /// Proposes a command to the Raft log, waits until this node has applied it, and returns the outcome. In a
    /// transaction block, changes of tables take effect for this session only until COMMIT.
    pub(crate) async fn propose(&mut self, command: Command) -> Result<Outcome, Error> {
        self.rights(&self.engine.catalog.image())?.check_command(&command)?;
        let warnings = find_outdated_literals(&self.engine.catalog.image().catalog, &command);
        let outcome = self.propose_implied(command).await?;
        warnings.into_iter().for_each(|message| self.waiter.warn_once(message));
        Ok(outcome)
    }

    /// Like [`Self::propose`], for a command that needs no right because another change implies it, as CASCADE does.
    pub(crate) async fn propose_implied(&mut self, command: Command) -> Result<Outcome, Error> {
        self.temp_schema.iter().try_for_each(|schema| schema.check_command(&command))?;
        self.cursors.check_command(&command)?;
        Box::pin(self.lock_for_command(&command)).await?;
        let mut deadline = self.commit_deadline();
        let sequence = command.altered_sequence();
        if let Some(sequence) = sequence {
            Box::pin(self.engine.sequences.recall(sequence, deadline)).await?;
        }
        let staged = self.stages(&command).then(|| command.clone());
        match &staged {
            Some(command) => self.begin_staging(command).await?,
            // If the block rolls back, it reverts the compression itself.
            None if matches!(command, Command::AskCompression { .. }) => {}
            None => self.block.note_ddl(),
        }
        // These only order background work, for which the statement then waits as long as its client likes.
        let orders_work = matches!(
            command,
            Command::AskCompression { .. } | Command::OrderCopy(_) | Command::ChangeArchive(_)
        );
        if staged.is_none() && !orders_work {
            CommitGuard::current().begin_commit()?;
            deadline = Instant::now() + self.engine.config.commit_deadline;
        }
        let (index, answer) = self.engine.catalog.propose(command, deadline).await?;
        let outcome = answer?;
        if let Some(schema) = &mut self.temp_schema {
            schema.note_outcome(&outcome);
        }
        let image = self.engine.catalog.applied(index, deadline).await?;
        self.changed_at(index);
        match staged {
            Some(command) => self.follow_ddl(&command, &image, deadline).await?,
            None => outlast_leases(&image.catalog, sequence.as_slice()).await,
        }
        Ok(outcome)
    }

    /// Refuses a statement or function that changes something in a read-only transaction.
    pub(crate) fn check_writable(&self, what: impl std::fmt::Display) -> Result<(), Error> {
        if self.is_read_only() { Err(Error::read_only(what)) } else { self.check_attached(what) }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.settings.on("transaction_read_only")
            || (!self.block.is_explicit() && self.settings.on("default_transaction_read_only"))
    }

    /// Returns the writer for a statement that begins now: the block's writer, or a new one.
    pub(crate) fn take_writer(&mut self) -> Result<LentWriter, Error> {
        self.check_writable("a write")?;
        let mut writer = self.block.lend_writer(&self.engine);
        writer.set_waiter(&self.waiter);
        writer.session_locks = Some(self.locks.clone());
        writer.begin_statement();
        writer.watch_rows(&self.cursors.updatable_tables());
        writer.repeats_reads = self.repeats_reads();
        writer.set_in_block(self.block.status() == TransactionStatus::Open);
        Ok(writer)
    }

    /// Ends the writes of a statement: commits them, or returns the writer to the block. Returns the row count to
    /// report.
    pub(crate) async fn end_write(
        &mut self,
        mut writer: LentWriter,
        rows: u64,
        mut identified: Option<IdentifiedWrites>,
    ) -> Result<u64, Error> {
        let rows = identified.as_mut().map_or(rows, |own| own.report(rows));
        if writer.statement.keys.awaits_check()
            && !identified.as_ref().is_some_and(IdentifiedWrites::is_repetition)
        {
            Box::pin(self.check_statement_keys(&mut writer)).await?;
        }
        let changes = std::mem::take(&mut writer.statement.changes);
        if self.routines.scope.is_some() {
            self.routines.written.extend(changes.iter().map(|(table, _)| *table));
        }
        if self.block.status() != TransactionStatus::Open {
            return Ok(
                match Box::pin(self.commit_writes(Some(writer.into_inner()), identified)).await? {
                    Committed::Now(_) | Committed::Empty => {
                        self.count_changes(&changes);
                        rows
                    }
                    Committed::Before(rows) => rows,
                },
            );
        }
        match identified.as_ref().filter(|writes| writes.is_repetition()) {
            // Dropping the writer discards the rows of earlier statements.
            Some(writes) => writes.check_repeatable()?,
            None => {
                if writer.needs_flush() {
                    let deadline = Instant::now() + self.engine.config.commit_deadline;
                    Box::pin(writer.flush_statement(deadline)).await?;
                }
                writer.end_statement().await;
                self.count_changes(&changes);
                self.block.keep_writer(writer.into_inner());
            }
        }
        if let Some(writes) = identified {
            self.block.keep_identified(writes, rows);
        }
        Ok(rows)
    }
}
