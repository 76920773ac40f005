//! A session as the subject of waits: its number, its transactions, and the limits of its running statement.

use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures::FutureExt as _;
use hypertide_meta::{OpenTxn, WatchedTxn};
use hypertide_runtime::{Error, backends::Backend};
use tokio::{sync::Notify, task::unconstrained};

use super::{LockTarget, LockWait, WaitRegistry, survey::SessionReport};

/// Limit for a wait of work that is no statement.
const WAIT_WITHOUT_STATEMENT: Duration = Duration::from_secs(30);
/// Greatest number of warnings that wait for the client.
const WARNINGS_MAX: usize = 1000;

/// Handle through which a session waits for locks. The default one belongs to no session: nobody sees its waits.
#[derive(Clone, Debug, Default)]
pub struct LockWaiter(pub(super) Arc<WaitingSession>);

#[derive(Debug, Default)]
pub(super) struct WaitingSession {
    pub(super) registry: Option<Arc<WaitRegistry>>,
    number: u64,
    state: Mutex<WaiterState>,
    statement_ended: Notify,
}

#[derive(Debug, Default)]
struct WaiterState {
    pid: i32,
    backend: Option<Arc<Backend>>,
    limits: Option<WaitLimits>,
    transactions: Vec<WatchedTxn>,
    awaited_by: Option<u64>,
    /// Number of statements that have ended.
    statements: u64,
    warnings: Vec<String>,
}

/// The limits for the waits of one statement.
#[derive(Clone, Copy, Debug)]
pub struct WaitLimits {
    pub deadline: Instant,
    /// Limit for each lock; zero means none.
    pub lock_timeout: Duration,
    /// Age of a wait at which the search for a deadlock begins.
    pub deadlock_timeout: Duration,
}

impl LockWaiter {
    /// Adds a session to those of an access node, until the last clone is dropped.
    pub fn new(registry: &Arc<WaitRegistry>) -> Self {
        Self(Arc::new_cyclic(|session| WaitingSession {
            registry: Some(Arc::clone(registry)),
            number: registry.add_session(session),
            state: Mutex::new(WaiterState {
                pid: registry.backends.draw_pid(),
                ..WaiterState::default()
            }),
            statement_ended: Notify::new(),
        }))
    }

    /// Begins the wait for one lock.
    pub(crate) fn begin(&self, target: LockTarget) -> LockWait {
        LockWait::new(self.clone(), target)
    }

    /// Waits for a turn whose holder is unknown. A free turn is no wait, so no limit applies to it.
    pub async fn wait_for<T>(
        &self,
        target: LockTarget,
        turn: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let mut turn = pin!(turn);
        // A task that has used up its budget would find even a free turn pending.
        match unconstrained(&mut turn).now_or_never() {
            Some(free) => Ok(free),
            None => self.begin(target).blocked_by(Vec::new(), turn).await,
        }
    }

    /// Notes that a transaction works for this session, so that those who wait for it wait for the session.
    pub(crate) fn adopt(&self, txn: &OpenTxn) {
        let new = txn.watch();
        let mut state = self.lock();
        state.transactions.retain(|known| known.is_open_beside(&new));
        state.transactions.push(new);
    }

    /// Notes that the client of another session of this node cannot continue there until this session ends.
    pub fn set_awaited_by(&self, session: u64) {
        self.lock().awaited_by = Some(session);
    }

    /// Returns the number that no other session of this node has had since its start.
    pub fn session_number(&self) -> u64 {
        self.0.number
    }

    /// Returns the value of `pg_backend_pid()`. That of a Flight session changes with each call.
    pub fn pid(&self) -> i32 {
        self.lock().pid
    }

    /// Returns the deadline of the running statement.
    pub fn deadline(&self) -> Instant {
        self.limits().deadline
    }

    /// Lets the cancel requests of a backend end the waits.
    pub fn set_backend(&self, backend: &Arc<Backend>) {
        let mut state = self.lock();
        state.pid = backend.pid;
        state.backend = Some(Arc::clone(backend));
    }

    /// Sets the limits of a statement that begins.
    pub fn set_limits(&self, limits: WaitLimits) {
        self.lock().limits = Some(limits);
    }

    /// Returns a guard whose drop ends the running statement, also if it is cancelled.
    pub fn guard_statement(&self) -> StatementEnd {
        StatementEnd(self.clone())
    }

    /// Returns the number of the running statement.
    pub fn statement(&self) -> u64 {
        self.lock().statements
    }

    /// Waits until the statement with this number has ended. A function that blocks a thread learns so that nobody needs it.
    pub async fn statement_ended(&self, statement: u64) {
        let ended = self.0.statement_ended.notified();
        if self.statement() == statement {
            ended.await;
        }
    }

    /// Adds a warning for the client from within a plan.
    pub fn warn(&self, message: String) {
        let mut state = self.lock();
        if state.warnings.len() < WARNINGS_MAX {
            state.warnings.push(message);
        }
    }

    /// Adds a warning unless it is there already: a query may be bound more than once.
    pub fn warn_once(&self, message: String) {
        if !self.lock().warnings.contains(&message) {
            self.warn(message);
        }
    }

    /// Returns the warnings since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().warnings)
    }

    pub(super) fn limits(&self) -> WaitLimits {
        self.lock().limits.unwrap_or_else(|| WaitLimits {
            deadline: Instant::now() + WAIT_WITHOUT_STATEMENT,
            lock_timeout: Duration::ZERO,
            deadlock_timeout: Duration::from_secs(1),
        })
    }

    /// Waits until someone cancels the running statement, or its client has gone.
    pub async fn interrupted(&self) {
        let backend = self.lock().backend.clone();
        match backend {
            Some(backend) => backend.interrupted().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn report(&self) -> SessionReport {
        let state = self.lock();
        let transactions = state.transactions.iter().filter_map(WatchedTxn::id).collect();
        SessionReport {
            number: self.0.number,
            pid: state.pid,
            transactions,
            awaited_by: state.awaited_by,
        }
    }

    fn lock(&self) -> MutexGuard<'_, WaiterState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WaitingSession {
    fn drop(&mut self) {
        if let Some(registry) = &self.registry {
            registry.remove_session(self.number);
        }
    }
}

/// Ends a statement when it is dropped.
#[derive(Debug)]
pub struct StatementEnd(LockWaiter);

impl Drop for StatementEnd {
    fn drop(&mut self) {
        let Self(waiter) = self;
        waiter.lock().statements += 1;
        waiter.0.statement_ended.notify_waiters();
    }
}
