//! Logs the definitions, errors and slow statements of clients, and counts their successful ones.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::catalog::DatabaseId;
use hypertide_sql::parser::role::is_cut_off;

use super::{
    Backend, TEXT_BYTES_MAX,
    statement_text::{ValueMasking, mask_values},
    visible,
};
use crate::Error;

/// One execution of a statement, until its last row is sent. Dropping it ends its time.
#[derive(Debug)]
pub struct StatementRun {
    backend: Arc<Backend>,
    database: DatabaseId,
    sql: Arc<str>,
    began: Instant,
    /// The time from which it is logged.
    slow_after: Option<Duration>,
    /// Rows returned or changed so far; `None` while it does not count as a success.
    pub rows: Option<u64>,
}

/// The reason for a line.
#[derive(Clone, Copy, Debug, Default)]
struct LogEvent<'a> {
    took: Option<Duration>,
    sqlstate: Option<&'a str>,
    error: Option<&'a str>,
}

impl StatementRun {
    pub fn begin(
        backend: Arc<Backend>,
        database: DatabaseId,
        sql: Arc<str>,
        slow_after: Option<Duration>,
    ) -> Self {
        Self { backend, database, sql, began: Instant::now(), slow_after, rows: None }
    }

    /// Notes an error among its rows.
    pub fn fail(&mut self, error: &Error) {
        self.rows = None;
        self.backend.log_error(error);
    }
}

impl Drop for StatementRun {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        if let Some(rows) = self.rows {
            self.backend.totals.add(self.backend.role_id, self.database, &self.sql, took, rows);
        }
        if self.slow_after.is_some_and(|limit| took >= limit) {
            self.backend.log(
                "slow statement",
                &self.sql,
                LogEvent { took: Some(took), ..LogEvent::default() },
            );
        }
    }
}

impl Backend {
    /// Logs a statement that is about to run.
    pub fn log_statement(&self, sql: &str) {
        self.log("statement", sql, LogEvent::default());
    }

    /// Logs the first error of the running statement.
    pub fn log_error(&self, error: &Error) {
        let mut activity = self.lock();
        if std::mem::replace(&mut activity.has_logged_error, true) {
            return;
        }
        let sql = if activity.active { activity.statement.clone() } else { String::new() };
        drop(activity);
        // These messages quote a token or a value.
        let may_quote =
            is_cut_off(&sql) || error.state.0.starts_with("22") || error.state.0 == "42601";
        let message = error
            .message
            .split_once('"')
            .filter(|_| may_quote)
            .map_or(error.message.as_str(), |(start, _)| start.trim_end());
        let message = message.split_at(message.floor_char_boundary(TEXT_BYTES_MAX)).0;
        self.log(
            "failed statement",
            &sql,
            LogEvent { sqlstate: Some(error.state.0), error: Some(message), took: None },
        );
    }

    fn log(&self, title: &str, sql: &str, event: LogEvent<'_>) {
        let activity = self.lock().clone();
        tracing::info!(
            target: "statements",
            role = self.role,
            database = activity.database_name,
            client = self.client.map(tracing::field::display),
            application = activity.application,
            pid = self.pid,
            duration_ms = event.took.map(|took| took.as_micros() as f64 / 1000.0),
            sqlstate = event.sqlstate,
            error = event.error,
            statement = visible(&mask_values(sql, ValueMasking::Quoted)),
            "{title}"
        );
    }
}
