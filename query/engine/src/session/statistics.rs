//! Adds the work of a session to the [counters](hypertide_runtime::statistics) of its access node.

mod analyze;
pub(super) mod count_rows;
mod statement_log;

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use hypertide_proto::ids::TableId;
use hypertide_runtime::{
    Error, TransactionStatus,
    statistics::{DatabaseCounters, TableCounters},
};

use crate::{Prepared, Session};

const DEADLOCK_DETECTED: &str = "40P01";

/// The part of a session's work that is counted already.
#[derive(Debug, Default)]
pub(super) struct SessionTally {
    /// End of the counted time; `None` for a session without a client.
    counted_until: Option<Instant>,
    has_counted_session: bool,
    /// True if the running statement has ended a block, and so is no transaction of its own.
    has_ended_block: bool,
    began_in_block: bool,
}

impl SessionTally {
    pub(super) fn connect(&mut self) {
        self.counted_until.get_or_insert_with(Instant::now);
    }

    pub(super) const fn begin_statement(&mut self, is_in_block: bool) {
        self.began_in_block = is_in_block;
        self.has_ended_block = false;
    }

    /// Returns the uncounted times up to the end of a statement.
    fn take_times(&mut self, began: Instant, took: Duration) -> DatabaseCounters {
        let Some(until) = &mut self.counted_until else { return DatabaseCounters::default() };
        let idle = began.saturating_duration_since(std::mem::replace(until, began + took));
        DatabaseCounters {
            sessions: (!std::mem::replace(&mut self.has_counted_session, true)).into(),
            session_time: idle + took,
            active_time: took,
            idle_in_block_time: if self.began_in_block { idle } else { Duration::ZERO },
            ..DatabaseCounters::default()
        }
    }
}

impl Prepared {
    /// Counts an execution for `pg_prepared_statements`.
    pub(crate) fn count_plan(&self, is_reused: bool) {
        if let Some(plans) = &self.plans {
            let count = if is_reused { &plans.reused } else { &plans.planned };
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Session {
    pub(super) fn count_statement(
        &mut self,
        began: Instant,
        took: Duration,
        error: Option<&Error>,
    ) {
        let is_transaction =
            self.block.status() == TransactionStatus::Idle && !self.tally.has_ended_block;
        let work = DatabaseCounters {
            statements: 1,
            commits: (is_transaction && error.is_none()).into(),
            rollbacks: (is_transaction && error.is_some()).into(),
            deadlocks: error.is_some_and(|error| error.state.0 == DEADLOCK_DETECTED).into(),
            ..self.tally.take_times(began, took)
        };
        self.count_in_database(|database| *database += work);
    }

    /// Counts a statement that failed before it ran.
    pub(crate) fn count_refusal(&self) {
        if self.block.status() == TransactionStatus::Idle {
            self.count_in_database(|database| database.rollbacks += 1);
        }
    }

    /// Counts the end of a transaction block.
    pub(crate) fn count_block(&mut self, is_committed: bool) {
        self.tally.has_ended_block = true;
        self.count_in_database(|database| match is_committed {
            true => database.commits += 1,
            false => database.rollbacks += 1,
        });
    }

    /// Counts the end of the session, which rolls back an open block.
    pub(super) fn count_close(&mut self) {
        let is_in_block = self.block.status() != TransactionStatus::Idle;
        self.tally.begin_statement(is_in_block);
        let work = DatabaseCounters {
            rollbacks: is_in_block.into(),
            ..self.tally.take_times(Instant::now(), Duration::ZERO)
        };
        self.count_in_database(|database| *database += work);
    }

    pub(super) fn count_changes(&self, changes: &[(TableId, TableCounters)]) {
        for (id, rows) in changes {
            self.count_in_table(*id, |table| *table += *rows);
        }
    }

    pub(crate) fn count_in_table(&self, table: TableId, count: impl Fn(&mut TableCounters)) {
        self.engine.waits.statistics.count_in_table(self.engine.scope().database, table, count);
    }

    pub fn count_in_database(&self, count: impl FnOnce(&mut DatabaseCounters)) {
        self.engine.waits.statistics.count_in_database(self.engine.scope().database, count);
    }
}
