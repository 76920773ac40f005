//! Cancellation guard: a statement whose commit has been proposed can no longer be cancelled.
//!
//! A statement is cancelled by dropping its future. After its commit record was sent to the Raft log, the client
//! would then see an error although the rows may be committed. So from that point on the statement runs to its end,
//! which the deadline of the commit bounds. Commit and cancellation may begin on two threads at once; the first wins.

use std::{
    future::Future,
    sync::{Arc, OnceLock},
};

use hypertide_runtime::Error;

tokio::task_local! {
    static GUARD: CommitGuard;
}

/// Decides between the commit and the cancellation of one statement.
#[derive(Clone, Debug, Default)]
pub struct CommitGuard(Arc<OnceLock<StatementFate>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatementFate {
    Commit,
    Cancel,
}

impl CommitGuard {
    /// Returns the guard of the calling task. Work without one gets a guard that nobody cancels.
    pub fn current() -> Self {
        GUARD.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs work under this guard.
    pub fn over<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        GUARD.scope(self.clone(), work)
    }

    /// Runs work under a new guard. Fails with the error of `interruption`, if that comes before the commit.
    pub async fn run_until<T>(
        work: impl Future<Output = Result<T, Error>>,
        interruption: impl Future<Output = Error>,
    ) -> Result<T, Error> {
        let guard = Self::default();
        let mut work = std::pin::pin!(guard.over(work));
        tokio::select! {
            biased;
            error = interruption => if guard.cancel() { Err(error) } else { work.await },
            done = &mut work => done,
        }
    }

    /// Forbids cancellation from now on. Fails if the statement was cancelled before.
    pub fn begin_commit(&self) -> Result<(), Error> {
        match self.0.get_or_init(|| StatementFate::Commit) {
            StatementFate::Commit => Ok(()),
            StatementFate::Cancel => {
                Err(Error::of("57014", "canceling statement due to user request"))
            }
        }
    }

    /// Returns true if the statement has begun to commit.
    pub fn is_committing(&self) -> bool {
        self.0.get() == Some(&StatementFate::Commit)
    }

    /// Returns true if the statement can no longer commit.
    pub fn is_cancelled(&self) -> bool {
        self.0.get() == Some(&StatementFate::Cancel)
    }

    /// Forbids the commit from now on, and returns true. Returns false if it has begun, so that the work must not be dropped.
    pub fn cancel(&self) -> bool {
        *self.0.get_or_init(|| StatementFate::Cancel) == StatementFate::Cancel
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_of_commit_and_cancellation_wins() {
        let commit = || async { CommitGuard::current().begin_commit().is_ok() };
        assert!(commit().await);
        let (committed, cancelled) = (CommitGuard::default(), CommitGuard::default());
        assert!(committed.over(commit()).await);
        assert!(!committed.cancel());
        assert!(cancelled.cancel());
        assert!(!cancelled.over(commit()).await);
    }
}
