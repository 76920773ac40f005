//! The wait of a session for one lock. Every such wait passes [`LockWait::blocked_by`].

use std::time::{Duration, Instant};

use hypertide_meta::catalog::{LockKey, LockMode, LockOwner};
use hypertide_proto::ids::{TableId, TxnId};
use hypertide_runtime::{Error, metrics};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::{LockWaiter, WaitLimits};

/// Time within which a waiter looks at its lock again. The search for deadlocks believes only fresh looks.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(250);

const LOCK_NOT_AVAILABLE: &str = "55P03";
const QUERY_CANCELED: &str = "57014";

/// The lock that a session waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockTarget {
    /// Rows of a table.
    Row(TableId),
    /// A table or an advisory lock.
    Key(LockKey, LockMode),
}

impl LockTarget {
    /// Returns the target for a lock of the catalog's lock table.
    pub fn of(key: LockKey, mode: LockMode) -> Self {
        Self::Key(key, mode)
    }

    /// Returns the value of `pg_locks.locktype` and `pg_stat_activity.wait_event`.
    pub fn lock_type(self) -> &'static str {
        match self {
            Self::Row(_) => "transactionid",
            Self::Key(LockKey::Table(_) | LockKey::Chunks(..), _) => "relation",
            Self::Key(LockKey::ParentKey(..), _) => "tuple",
            Self::Key(LockKey::Advisory { .. }, _) => "advisory",
        }
    }
}

/// A holder of the wanted lock, or a waiter that is ahead in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blocker {
    Transaction(TxnId),
    Session(LockOwner),
}

/// A wait for one lock. Other sessions see it from the first [`Self::blocked_by`] until it is dropped.
#[derive(Debug)]
pub(crate) struct LockWait {
    waiter: LockWaiter,
    target: LockTarget,
    limits: WaitLimits,
    began: Instant,
    listed: Option<ListedWait>,
}

/// The place of a wait in the registry.
#[derive(Debug)]
pub(super) struct ListedWait {
    pub(super) id: u64,
    /// Receives the error if the wait is the victim of a deadlock.
    pub(super) verdict: mpsc::Receiver<Error>,
}

impl LockWait {
    pub(super) fn new(waiter: LockWaiter, target: LockTarget) -> Self {
        Self { limits: waiter.limits(), waiter, target, began: Instant::now(), listed: None }
    }

    /// Notes whom the newest look at the lock has found in the way, and waits for the next look, which must end within about
    /// [`LOOK_INTERVAL`].
    ///
    /// Fails with 55P03 after `lock_timeout`, with 40P01 in a deadlock, and with 57014 after `statement_timeout`, a cancel
    /// request or the loss of the client, even if the statement has begun to commit.
    pub(crate) async fn blocked_by<T>(
        &mut self,
        blockers: Vec<Blocker>,
        next_look: impl Future<Output = T>,
    ) -> Result<T, Error> {
        self.note_look(blockers);
        tokio::select! {
            // Otherwise looks that end at once could outlast every limit.
            biased;
            error = self.failure() => Err(error),
            found = next_look => Ok(found),
        }
    }

    fn note_look(&mut self, blockers: Vec<Blocker>) {
        let Some(registry) = &self.waiter.0.registry else { return };
        match &self.listed {
            Some(listed) => registry.note_look(listed.id, blockers),
            None => {
                let session = self.waiter.session_number();
                let patience = self.limits.deadlock_timeout;
                self.listed = Some(registry.add_wait(session, self.target, blockers, patience));
                metrics::lock_wait_began();
            }
        }
    }

    /// Waits until the wait must end without its lock.
    async fn failure(&mut self) -> Error {
        let WaitLimits { deadline, lock_timeout, .. } = self.limits;
        let (until, state, reason) = match self.began + lock_timeout {
            until if !lock_timeout.is_zero() && until < deadline => {
                (until, LOCK_NOT_AVAILABLE, "lock timeout")
            }
            _ => (deadline, QUERY_CANCELED, "statement timeout"),
        };
        let cancelled =
            |state, reason| Error::of(state, format_args!("canceling statement due to {reason}"));
        let verdict = async { self.listed.as_mut()?.verdict.recv().await };
        tokio::select! {
            biased;
            Some(error) = verdict => {
                metrics::deadlock_ended();
                error
            }
            () = self.waiter.interrupted() => cancelled(QUERY_CANCELED, "user request"),
            () = tokio::time::sleep_until(until.into()) => cancelled(state, reason),
        }
    }
}

impl Drop for LockWait {
    fn drop(&mut self) {
        if let (Some(registry), Some(listed)) = (&self.waiter.0.registry, &self.listed) {
            registry.remove_wait(listed.id);
            metrics::lock_wait_ended(self.target.lock_type(), self.began.elapsed());
        }
    }
}

#[cfg(test)]
mod tests;
