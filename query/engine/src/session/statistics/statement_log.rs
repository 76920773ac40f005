//! Decides which statements of a session the [log](hypertide_runtime::backends::statement_log) gets.

use std::{sync::Arc, time::Duration};

use hypertide_runtime::{
    Error,
    backends::statement_log::StatementRun,
    settings::{LOG_DURATION, LOG_STATEMENT},
};
use hypertide_sql::parser::{CheckedAt, StatementEffect};

use crate::session::{Prepared, Session};

impl Session {
    /// Begins to time a statement; `None` unless a client has sent it.
    pub(crate) fn begin_run(&self, sql: &Arc<str>) -> Option<StatementRun> {
        let backend = self.backend.clone().filter(|_| self.routines.scope.is_none())?;
        let slow_after = (self.settings.get(LOG_DURATION) != Some("-1"))
            .then(|| Duration::from_millis(self.settings.millis(LOG_DURATION)));
        Some(StatementRun::begin(
            backend,
            self.engine.scope().database,
            Arc::clone(sql),
            slow_after,
        ))
    }

    /// Logs a statement if `log_statement` asks for its kind. Of those in routines, it logs only definitions.
    pub(crate) fn log_statement(&self, prepared: &Prepared) {
        let properties = prepared.statement.properties();
        let is_logged = match self.settings.get(LOG_STATEMENT) {
            Some("none") => false,
            _ if properties.rights == CheckedAt::Command => true,
            _ if self.routines.scope.is_some() => false,
            // EXPLAIN ANALYZE has been logged with the same text.
            _ if self.current.explained.is_some() => false,
            Some("mod") => matches!(properties.effect, StatementEffect::Writes(_)),
            level => level == Some("all"),
        };
        self.backend.iter().filter(|_| is_logged).for_each(|own| own.log_statement(&prepared.sql));
    }

    /// Logs the running statement as a definition, because it calls an administrative function with effects.
    pub(crate) fn log_administration(&self) {
        if matches!(self.settings.get(LOG_STATEMENT), Some("ddl" | "mod")) {
            self.backend.iter().for_each(|own| own.log_statement(&self.current.text));
        }
    }

    /// Logs an error that the client gets.
    pub fn log_error(&self, error: &Error) {
        self.backend.iter().for_each(|own| own.log_error(error));
    }
}
