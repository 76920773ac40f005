//! BEGIN, COMMIT, ROLLBACK and savepoints, and the end of the implicit block that statements of one message share.

use hypertide_runtime::{Error, TransactionStatus, settings::no_serializable};
use hypertide_sql::parser::{fold, set::SettingScope};
use hypertide_write::writer::Writer;
use sqlparser::ast::Ident;

use crate::{
    Session,
    admin::compression,
    ddl::materialized::create_cagg,
    dml::update_delete::chunk_rewrite::bound_block_lists,
    session::transaction_block::{Back, Ended, Rewritten},
};

/// Number of times that an [`AtomicStatement`] runs while it conflicts with other transactions.
const ATTEMPTS_MAX: u32 = 3;

/// Runs BEGIN or START TRANSACTION.
pub(crate) fn begin(session: &mut Session, modes: &[(&str, String)]) -> Result<(), Error> {
    if session.block.is_explicit() {
        session.notice("WARNING", "25001", "there is already a transaction in progress");
        return Ok(());
    }
    if modes.iter().any(|(_, value)| value == "serializable") {
        return Err(no_serializable());
    }
    if session.block.status() == TransactionStatus::Idle {
        session.settings.begin();
    }
    session.block.begin();
    let is_deferrable = session.settings.on("default_transaction_deferrable");
    let read_only =
        session.settings.get("default_transaction_read_only").unwrap_or("off").to_owned();
    session.settings.set("transaction_read_only", &read_only, SettingScope::Local)?;
    let isolation =
        session.settings.get("default_transaction_isolation").unwrap_or_default().to_owned();
    session.settings.set("transaction_isolation", &isolation, SettingScope::Local)?;
    if is_deferrable {
        session.settings.set("transaction_deferrable", "on", SettingScope::Local)?;
    }
    for (name, value) in modes {
        session.settings.set(name, value, SettingScope::Local)?;
    }
    Ok(())
}

/// Runs COMMIT: one commit record for all writes and table changes of the block. Returns false after rolling back a
/// failed block instead.
pub(crate) async fn commit(session: &mut Session) -> Result<bool, Error> {
    if !session.block.is_explicit() {
        session.notice("WARNING", "25P01", "there is no transaction in progress");
    }
    end(session).await
}

/// Ends the block. Returns true after committing its writes, and false after rolling back a failed block.
pub(crate) async fn end(session: &mut Session) -> Result<bool, Error> {
    if session.block.status() == TransactionStatus::Idle {
        return Ok(true);
    }
    let new_caggs = std::mem::take(&mut session.block.new_caggs);
    let mut signals = std::mem::take(&mut session.block.signals);
    let Ended { writer, identified, failed, ddl, rewritten } = session.block.end();
    if failed {
        Box::pin(rolled_back(session, writer, ddl, rewritten)).await;
        return Ok(false);
    }
    let notifications = signals.take_notifications(session);
    let mut writer = match writer {
        None if session.engine.has_staged_ddl()
            || notifications.is_some()
            || identified.as_ref().is_some_and(|writes| !writes.is_repetition()) =>
        {
            Some(Writer::new(&session.engine.write_context()))
        }
        writer => writer,
    };
    if let Some(writer) = &mut writer {
        writer.notifications = notifications;
    }
    // The writer has the table changes. If this future is dropped while it waits, the session must not keep them.
    session.end_staging();
    let mut ending = EndingSettings { session, is_committed: false };
    let result = match ending.session.cursors.prepare_commit().await {
        Ok(()) => ending.session.commit_writes(writer, identified).await,
        Err(error) => {
            drop(writer);
            Err(error)
        }
    };
    ending.is_committed = result.is_ok();
    drop(ending);
    session.count_block(result.is_ok());
    if let Err(error) = result {
        bring_back(session, rewritten).await;
        return Err(error);
    }
    session.listener.apply(signals);
    if let Err(error) = compression::finish_block(session, &rewritten).await {
        let message = format!("COMMIT succeeded, but chunks were not rewritten: {}", error.message);
        session.notice("WARNING", "55000", message);
    }
    if !new_caggs.is_empty() {
        Box::pin(create_cagg::finish_block(session, new_caggs)).await;
    }
    Ok(true)
}

/// Ends the settings and cursors of a block, also if its COMMIT is cancelled.
struct EndingSettings<'a> {
    session: &'a mut Session,
    is_committed: bool,
}

impl Drop for EndingSettings<'_> {
    fn drop(&mut self) {
        self.session.settings.end(self.is_committed);
        self.session.cursors.end_transaction(self.is_committed);
    }
}

/// Commits the writes of an implicit block under their write id once the client has set the next one, and opens another block
/// with the same settings. Clients can thus send several transactions together, each after its own id.
pub(crate) async fn split_at_write_id(session: &mut Session) -> Result<(), Error> {
    let has_writes = session.block.is_implicit() && session.block.identified.is_some();
    if has_writes && !session.copying && session.pending_write_id().is_some() {
        let settings = session.settings.clone();
        Box::pin(end(session)).await?;
        session.settings = settings;
        session.block.begin_implicit();
    }
    Ok(())
}

/// The transaction of a statement that consists of several commands, which must take effect together or not at all.
#[must_use = "a block that it has opened stays open until it ends"]
pub(crate) struct AtomicStatement {
    /// True if the session had no block before.
    has_own_block: bool,
}

impl AtomicStatement {
    /// Opens an implicit block if the statement `has_parts` and no block is open. If the statement is cancelled, the server
    /// rolls it back like that of several statements.
    pub(crate) fn begin(session: &mut Session, has_parts: bool) -> Self {
        let has_own_block = has_parts
            && session.block.status() == TransactionStatus::Idle
            && session.routines.scope.is_none();
        if has_own_block {
            session.settings.begin();
            session.block.begin_implicit();
        }
        Self { has_own_block }
    }

    /// Takes over the block that a statement has opened for its triggers or functions, if any. `before` is the status at its start.
    pub(crate) fn opened_since(session: &Session, before: TransactionStatus) -> Option<Self> {
        (before == TransactionStatus::Idle && session.block.is_implicit())
            .then_some(Self { has_own_block: true })
    }

    /// Like [`Self::end`], but returns `None` if the statement has lost a conflict, has left no trace, and should run again.
    pub(crate) async fn end_attempt<T>(
        self,
        session: &mut Session,
        result: Result<T, Error>,
        attempts: &mut u32,
    ) -> Result<Option<T>, Error> {
        *attempts += 1;
        let may_repeat = self.has_own_block && !session.block.has_ddl() && *attempts < ATTEMPTS_MAX;
        match self.end(session, result).await {
            Err(error) if may_repeat && error.state.0 == "40001" => {
                session.take_notices();
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Commits the statement's own block, or rolls it back after an error.
    pub(crate) async fn end<T>(
        self,
        session: &mut Session,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        if self.has_own_block {
            if result.is_err() {
                session.block.fail();
            }
            Box::pin(end(session)).await?;
        }
        result
    }
}

/// Runs ROLLBACK.
pub(crate) async fn rollback(session: &mut Session) {
    if !session.block.is_explicit() {
        session.notice("WARNING", "25P01", "there is no transaction in progress");
    }
    if session.block.status() != TransactionStatus::Idle {
        let Ended { writer, ddl, rewritten, .. } = session.block.end();
        Box::pin(rolled_back(session, writer, ddl, rewritten)).await;
    }
}

/// Runs SAVEPOINT.
pub(crate) async fn savepoint(session: &mut Session, name: &Ident) -> Result<(), Error> {
    in_block(session, "SAVEPOINT")?;
    save(session, fold(name)).await
}

/// Sets a savepoint in any kind of block.
pub(crate) async fn save(session: &mut Session, name: String) -> Result<(), Error> {
    bound_block_lists(session).await?;
    let mark = match session.block.writer_mut() {
        Some(writer) => Some(writer.mark().await?),
        None => None,
    };
    session.block.save(name, mark, &session.settings, &session.engine);
    Ok(())
}

/// Runs RELEASE SAVEPOINT.
pub(crate) fn release(session: &mut Session, name: &Ident) -> Result<(), Error> {
    in_block(session, "RELEASE SAVEPOINT")?;
    session.block.release(&fold(name))?;
    session.cursors.release_to(session.block.savepoint_count());
    Ok(())
}

/// Runs ROLLBACK TO SAVEPOINT.
pub(crate) async fn rollback_to(session: &mut Session, name: &Ident) -> Result<(), Error> {
    in_block(session, "ROLLBACK TO SAVEPOINT")?;
    go_back(session, &fold(name)).await
}

/// Undoes all since a savepoint, in any kind of block.
pub(crate) async fn go_back(session: &mut Session, name: &str) -> Result<(), Error> {
    let back = session.block.go_back(name, &session.engine)?;
    session.cursors.roll_back_to(session.block.savepoint_count());
    session.locks.roll_back_to(session.block.savepoint_count());
    revert_session(session, back).await;
    let deadline = session.commit_deadline();
    if let Some(writer) = session.block.writer_mut() {
        writer.flush_statement(deadline).await?;
        writer.await_releases().await;
    }
    Ok(())
}

/// Reverts the changes outside the block, after that has returned to an earlier state.
pub(crate) async fn revert_session(session: &mut Session, back: Back) {
    let Back { settings, ddl, rewritten, discarded } = back;
    session.settings = settings;
    if ddl {
        warn_of_ddl(session);
    }
    bring_back(session, rewritten).await;
    if let Some(writer) = discarded {
        writer.roll_back().await;
    }
}

fn in_block(session: &Session, what: &str) -> Result<(), Error> {
    if session.block.is_explicit() {
        return Ok(());
    }
    Err(Error::of("25P01", format_args!("{what} can only be used in transaction blocks")))
}

async fn rolled_back(
    session: &mut Session,
    writer: Option<Writer>,
    ddl: bool,
    rewritten: Vec<Rewritten>,
) {
    session.end_staging();
    session.settings.end(false);
    session.count_block(false);
    session.cursors.end_transaction(false);
    if ddl {
        warn_of_ddl(session);
    }
    if let Some(writer) = writer {
        writer.roll_back().await;
    }
    bring_back(session, rewritten).await;
}

/// Compresses or decompresses chunks again, as they were before the block. This does not change any rows: if it fails,
/// it only costs disk space.
async fn bring_back(session: &mut Session, rewritten: Vec<Rewritten>) {
    // Those that waited for COMMIT were not touched.
    for chunk in rewritten.into_iter().filter(|chunk| chunk.after_commit.is_none()) {
        if let Err(error) = compression::bring_back(session, chunk).await {
            let message =
                format!("could not restore the compression state of a chunk: {}", error.message);
            session.notice("WARNING", "55000", message);
        }
    }
}

fn warn_of_ddl(session: &mut Session) {
    let message = "commands on data nodes, jobs and copies of chunks take effect immediately: \
                   those of this transaction were not rolled back";
    session.notice("WARNING", "25001", message);
}

#[cfg(test)]
mod tests;
