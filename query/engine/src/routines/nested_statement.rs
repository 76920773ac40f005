//! The statements, subtransactions and commits of a routine in its caller's session.

use std::sync::{Arc, atomic::Ordering};

use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::StatementVariables,
    parser::{Statement, StatementEffect, plpgsql::check_nested, set::SettingScope},
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::user_types::UserTypes;
use hypertide_write::commit_guard::CommitGuard;

use crate::{
    Prepared, Reply, Session,
    ddl::objects::temporary::finish_last_commit,
    session::{routine_code::RoutineCode, routines::routine_scope::RoutineScope},
    statements::{run, transaction},
};

/// Name of the savepoints of blocks with EXCEPTION. No client can write it.
const SUBTRANSACTION: &str = "";
const INVALID_TRANSACTION_TERMINATION: &str = "2D000";

impl Session {
    /// Runs a statement of a routine. An error leaves the transaction block open, for a handler or the client's statement to undo.
    pub(super) async fn run_nested(
        &mut self,
        code: &RoutineCode,
        prepared: &Prepared,
        values: Vec<ScalarValue>,
        variables: Option<Arc<StatementVariables>>,
    ) -> Result<Reply, Error> {
        check_nested(&prepared.statement)?;
        let statement = self.executed_statement(prepared);
        let properties = statement.properties();
        let name = properties.tag.trim_end_matches(" 0");
        let only_reads = properties.effect == StatementEffect::Reads
            || matches!(statement, Statement::Cursor(_));
        if !code.is_volatile && (!only_reads || ["CALL", "DO"].contains(&properties.tag)) {
            return Err(Error::of(
                "0A000",
                format_args!("{name} is not allowed in a non-volatile function"),
            ));
        }
        if !only_reads {
            self.check_attached(name)?;
        }
        if matches!(properties.effect, StatementEffect::Writes(_)) {
            self.routines.shared.writes.fetch_add(1, Ordering::Relaxed);
        }
        self.begin_nested(variables);
        // A command that takes effect at once must not make the rest of the routine immune to cancellation.
        let reply = CommitGuard::default().over(Box::pin(run::run(self, prepared, values))).await;
        reply.map_err(|error| self.name_types_in(error))
    }

    /// Sets a savepoint, and returns the number of those before it.
    pub(super) async fn begin_subtransaction(&mut self) -> Result<usize, Error> {
        let before = self.block.savepoint_count();
        if !self.routines.is_detached {
            transaction::save(self, SUBTRANSACTION.to_owned()).await?;
            self.locks.follow_savepoints(before + 1);
        }
        Ok(before)
    }

    /// Undoes all since the [`Self::begin_subtransaction`] that returned `before`.
    pub(super) async fn roll_back_subtransaction(&mut self, before: usize) -> Result<(), Error> {
        if !self.routines.is_detached {
            self.release_savepoints(before + 1);
            Box::pin(transaction::go_back(self, SUBTRANSACTION)).await?;
            self.release_savepoints(before);
        }
        Ok(())
    }

    /// Runs the COMMIT or ROLLBACK of a procedure, and begins the next transaction.
    pub(super) async fn end_nested_transaction(
        &mut self,
        scope: &RoutineScope,
        commits: bool,
        chains: bool,
    ) -> Result<(), Error> {
        if !scope.may_end_transaction {
            return Err(Error::of(
                INVALID_TRANSACTION_TERMINATION,
                "invalid transaction termination",
            ));
        }
        if self.block.savepoint_count() > 0 {
            let verb = if commits { "commit" } else { "roll back" };
            return Err(Error::of(
                INVALID_TRANSACTION_TERMINATION,
                format_args!("cannot {verb} while a subtransaction is active"),
            ));
        }
        if self.block.identified.is_some() {
            return Err(Error::unsupported("COMMIT or ROLLBACK in a call with hypertide.write_id"));
        }
        let modes = ["transaction_isolation", "transaction_read_only", "transaction_deferrable"]
            .map(|name| (name, self.settings.local_value(name).filter(|_| chains)));
        self.routines.has_ended_transaction = true;
        if !commits {
            self.block.fail();
        }
        CommitGuard::default().over(Box::pin(transaction::end(self))).await?;
        self.release_unused_locks().await;
        finish_last_commit(self).await?;
        self.begin_together();
        for (name, value) in modes {
            value
                .iter()
                .try_for_each(|value| self.settings.set(name, value, SettingScope::Local))?;
        }
        Ok(())
    }

    /// Returns the type of the values of a domain, or else the type itself.
    pub(super) fn base_type(&self, declared: PgType) -> PgType {
        match declared.enum_id() {
            Some(_) => UserTypes { image: &self.engine.catalog.image(), path: &self.search_path() }
                .base_type(declared),
            None => declared,
        }
    }
}
