//! The setting `lock_timeout`: the limit of a statement's wait for rows that another transaction has reserved.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::Error;

/// The limit of one statement. Clones share the wait, which goes on when the statement runs again with another writer.
#[derive(Clone, Debug, Default)]
pub(crate) struct LockTimeout(Option<Arc<LimitedWait>>);

#[derive(Debug)]
struct LimitedWait {
    limit: Duration,
    began: Mutex<Option<Instant>>,
}

impl LockTimeout {
    /// Creates the limit; 0 means none.
    pub(crate) fn from_millis(millis: u64) -> Self {
        let limit = Duration::from_millis(millis);
        Self((millis > 0).then(|| Arc::new(LimitedWait { limit, began: Mutex::default() })))
    }

    /// Notes that the statement waits, and fails if it has done so for too long.
    pub(super) fn check(&self) -> Result<(), Error> {
        match self.deadline() {
            Some(deadline) if Instant::now() >= deadline => Err(timed_out()),
            Some(_) | None => Ok(()),
        }
    }

    /// Waits for a turn within the limit.
    pub(crate) async fn limit<T>(&self, turn: impl Future<Output = T>) -> Result<T, Error> {
        match self.deadline() {
            Some(deadline) => {
                tokio::time::timeout_at(deadline.into(), turn).await.map_err(|_| timed_out())
            }
            None => Ok(turn.await),
        }
    }

    /// Gives the next wait the whole limit: as in PostgreSQL, it applies to each lock.
    pub(crate) fn end_wait(&self) {
        if let Some(wait) = &self.0 {
            *wait.began() = None;
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.as_ref().map(|wait| *wait.began().get_or_insert_with(Instant::now) + wait.limit)
    }
}

impl LimitedWait {
    fn began(&self) -> MutexGuard<'_, Option<Instant>> {
        self.began.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn timed_out() -> Error {
    Error::of("55P03", "canceling statement due to lock timeout")
}
