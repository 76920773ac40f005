//! The latest slow statements of an access node, for the console. Their time includes the sending of rows.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use chrono::{DateTime, Utc};
use hypertide_meta::catalog::{DatabaseId, RoleId};
use serde::{Deserialize, Serialize};

use super::{Activity, Backend};

const SLOW_MS_MIN: i64 = 1000;
const STATEMENTS_KEPT: usize = 100;

/// A statement that has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowStatement {
    pub role: String,
    pub role_id: RoleId,
    pub database: DatabaseId,
    /// The text as in `pg_stat_activity`.
    pub statement: String,
    pub began: DateTime<Utc>,
    pub took_ms: i64,
}

/// The statements, oldest first.
#[derive(Debug, Default)]
pub(super) struct SlowStatementLog(Mutex<VecDeque<SlowStatement>>);

impl SlowStatementLog {
    pub(super) fn list(&self) -> Vec<SlowStatement> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

impl Backend {
    /// Counts the duration of the running statement, which ends `now`, and records it if it was slow.
    pub(super) fn record_if_slow(&self, activity: &Activity, now: DateTime<Utc>) {
        let Some(began) = activity.statement_began.filter(|_| activity.active) else { return };
        // The clock may have been set back.
        if let Ok(took) = (now - began).to_std() {
            self.latencies.record(took);
        }
        let took_ms = now.timestamp_millis() - began.timestamp_millis();
        if took_ms < SLOW_MS_MIN {
            return;
        }
        let mut log = self.slow.0.lock().unwrap_or_else(PoisonError::into_inner);
        if log.len() == STATEMENTS_KEPT {
            log.pop_front();
        }
        log.push_back(SlowStatement {
            role: self.role.clone(),
            role_id: self.role_id,
            database: activity.database.unwrap_or_default(),
            statement: activity.statement.clone(),
            began,
            took_ms,
        });
    }
}
