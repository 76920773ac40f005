//! Backends: connections of the PostgreSQL protocol and running calls of Flight SQL on this access node.
//!
//! In PostgreSQL each of them is a process with a process id. Here the number only names the backend in
//! `pg_stat_activity`, `pg_cancel_backend`, `pg_terminate_backend` and cancel requests.
//!
//! - The millions of its number are the id of the access node, so that the number means the same on all nodes.
//! - A backend is listed until its [`Seat`] is dropped.
//! - The number of backends is limited, in all and for each role. Some places are kept for superusers, so that they can
//!   always log in and end the sessions of others.
//! - The text of a statement is kept without passwords.

pub mod slow_statements;
pub mod statement_log;
mod statement_text;
pub mod statement_totals;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use chrono::{DateTime, Utc};
use hypertide_meta::catalog::{DatabaseId, Role, RoleId};
use hypertide_proto::{
    ids::{AccessId, Csn},
    tls::{Caller, CertificateNames, random_bytes},
};
use hypertide_sql::parser::role::without_password;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use self::{
    slow_statements::{SlowStatement, SlowStatementLog},
    statement_totals::StatementTotals,
};
use crate::{
    Error, SqlState,
    statistics::node_load::{LatencyCounts, LatencyHistogram},
};

/// Maximum number of connections of the PostgreSQL protocol that have logged in: `max_connections`.
const CONNECTIONS_MAX: usize = 500;
/// Number of them that only superusers get: `superuser_reserved_connections`.
const RESERVED_CONNECTIONS: usize = 3;
/// Size of the range of pids of one access node.
const PIDS_OF_NODE: i32 = 1_000_000;
/// Length of a cancellation key in protocol 3.2; protocol 3.0 has 4 bytes.
const KEY_BYTES: usize = 32;
const SHORT_KEY_BYTES: usize = 4;
/// Maximum length of a statement in `pg_stat_activity`.
const TEXT_BYTES_MAX: usize = 1024;
/// SQLSTATE for too many connections.
const TOO_MANY_CONNECTIONS: SqlState = SqlState("53300");

/// State of the transaction block, as reported in ReadyForQuery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionStatus {
    /// Not in a transaction block.
    Idle,
    /// In a transaction block.
    Open,
    /// In a failed transaction block: only its end is accepted.
    Failed,
}

/// Protocol of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// PostgreSQL, with a cancellation key of 4 bytes if `short_key`.
    Postgres { short_key: bool },
    /// Arrow Flight SQL, where each running call is a backend.
    Flight,
}

/// The backends of an access node.
#[derive(Debug, Default)]
pub struct Backends(Mutex<Running>);

#[derive(Debug, Default)]
struct Running {
    /// Start of the range of pids.
    base: i32,
    last: i32,
    by_pid: BTreeMap<i32, Arc<Backend>>,
    latencies: Arc<LatencyHistogram>,
    slow: Arc<SlowStatementLog>,
    totals: Arc<StatementTotals>,
}

/// A backend.
#[derive(Debug)]
pub struct Backend {
    /// Number of the backend.
    pub pid: i32,
    /// Role of the login.
    pub role: String,
    pub role_id: RoleId,
    pub(crate) protocol: Protocol,
    pub(crate) client: Option<SocketAddr>,
    pub(crate) began: DateTime<Utc>,
    key: [u8; KEY_BYTES],
    ended: CancellationToken,
    activity: Mutex<Activity>,
    latencies: Arc<LatencyHistogram>,
    slow: Arc<SlowStatementLog>,
    totals: Arc<StatementTotals>,
}

/// A backend as `pg_stat_activity` shows it on any access node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackendReport {
    pub pid: i32,
    pub role: String,
    pub role_id: RoleId,
    pub protocol: Protocol,
    pub client: Option<SocketAddr>,
    pub began: DateTime<Utc>,
    pub activity: Activity,
}

/// Effect on another backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackendSignal {
    /// Cancels its running statement.
    Cancel,
    /// Closes its connection, or aborts its call.
    Terminate,
}

/// Work of a backend.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Activity {
    /// True while a statement runs.
    pub active: bool,
    /// State of the transaction block after the last statement.
    pub status: TransactionStatus,
    /// Text of the running or the last statement.
    pub statement: String,
    pub statement_began: Option<DateTime<Utc>>,
    /// Start of the transaction.
    pub transaction_began: Option<DateTime<Utc>>,
    pub changed: DateTime<Utc>,
    pub application: String,
    /// The database; `None` until the backend has a session.
    #[serde(default)]
    pub database: Option<DatabaseId>,
    /// `None` for a connection without TLS.
    #[serde(default)]
    pub cipher_suite: Option<String>,
    /// The client's certificate.
    #[serde(default)]
    pub certificate: Option<CertificateNames>,
    /// The oldest snapshot that its statement or transaction reads.
    #[serde(default)]
    pub snapshot: Option<Csn>,
    /// True while its query waits for memory.
    #[serde(default)]
    pub is_queued: bool,
    #[serde(skip)]
    cancel: CancellationToken,
    #[serde(skip)]
    database_name: String,
    #[serde(skip)]
    has_logged_error: bool,
}

/// Place of a backend among the others, until it is dropped.
#[derive(Debug)]
pub struct Seat {
    backends: Arc<Backends>,
    pub backend: Arc<Backend>,
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.backend.record_if_slow(&self.backend.lock(), Utc::now());
        self.backends.lock().by_pid.remove(&self.backend.pid);
    }
}

impl Backends {
    /// Creates the empty list of an access node.
    pub fn of_node(node: AccessId) -> Self {
        Self(Mutex::new(Running { base: first_pid(node), ..Running::default() }))
    }

    /// Returns true if a pid is in the range of an access node.
    pub fn has_pid(node: AccessId, pid: i32) -> bool {
        (first_pid(node)..first_pid(node) + PIDS_OF_NODE).contains(&pid)
    }

    /// Returns a pid for a session without a backend, such as that of a job.
    pub fn draw_pid(&self) -> i32 {
        self.lock().next_pid()
    }

    fn lock(&self) -> MutexGuard<'_, Running> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the backend of a client that has logged in, unless there are too many.
    pub fn enter(
        self: &Arc<Self>,
        role: &Role,
        protocol: Protocol,
        client: Option<SocketAddr>,
    ) -> Result<Seat, Error> {
        let key = random_bytes();
        let mut running = self.lock();
        running.check_room(role, protocol)?;
        let pid = running.next_pid();
        let now = Utc::now();
        let activity = Activity {
            active: false,
            status: TransactionStatus::Idle,
            statement: String::new(),
            statement_began: None,
            transaction_began: None,
            changed: now,
            application: String::new(),
            cipher_suite: None,
            certificate: None,
            snapshot: None,
            is_queued: false,
            database_name: String::new(),
            has_logged_error: false,
            database: None,
            cancel: CancellationToken::new(),
        };
        let backend = Arc::new(Backend {
            pid,
            role: role.name.clone(),
            role_id: role.id,
            protocol,
            client,
            began: now,
            key,
            ended: CancellationToken::new(),
            activity: Mutex::new(activity),
            slow: Arc::clone(&running.slow),
            totals: Arc::clone(&running.totals),
            latencies: Arc::clone(&running.latencies),
        });
        running.by_pid.insert(pid, Arc::clone(&backend));
        drop(running);
        Ok(Seat { backends: Arc::clone(self), backend })
    }

    /// Returns all backends, ordered by number.
    pub fn all(&self) -> Vec<Arc<Backend>> {
        self.lock().by_pid.values().cloned().collect()
    }

    /// Returns the durations of all statements so far.
    pub fn latencies(&self) -> LatencyCounts {
        self.lock().latencies.counts()
    }

    /// Returns the latest slow statements.
    pub fn slow_statements(&self) -> Vec<SlowStatement> {
        self.lock().slow.list()
    }

    pub fn statement_totals(&self) -> Arc<StatementTotals> {
        Arc::clone(&self.lock().totals)
    }

    /// Returns the number of backends in a database.
    pub fn count_in(&self, database: DatabaseId) -> usize {
        self.all().iter().filter(|backend| backend.lock().database == Some(database)).count()
    }

    /// Returns the backend with this number.
    pub fn get(&self, pid: i32) -> Option<Arc<Backend>> {
        self.lock().by_pid.get(&pid).cloned()
    }

    /// Cancels the running statement of a backend for a cancel request. A wrong key is ignored, as in PostgreSQL.
    pub fn cancel_by_key(&self, pid: i32, key: &[u8]) {
        if let Some(backend) = self.get(pid)
            && are_equal(backend.key(), key)
        {
            backend.cancel();
        }
    }
}

impl Running {
    fn check_room(&self, role: &Role, protocol: Protocol) -> Result<(), Error> {
        if role.superuser && protocol == Protocol::Flight {
            return Ok(());
        }
        let of_role = self.by_pid.values().filter(|backend| backend.role == role.name).count();
        let limit = role.connection_limit.filter(|_| !role.superuser);
        if limit.is_some_and(|limit| of_role >= limit as usize) {
            let message = format!("too many connections for role \"{}\"", role.name);
            return Err(Error::new(TOO_MANY_CONNECTIONS, message));
        }
        let Protocol::Postgres { .. } = protocol else { return Ok(()) };
        let postgres = |backend: &&Arc<Backend>| backend.protocol != Protocol::Flight;
        let free = CONNECTIONS_MAX.saturating_sub(self.by_pid.values().filter(postgres).count());
        let message = match free {
            0 => "sorry, too many clients already",
            1..=RESERVED_CONNECTIONS if !role.superuser => {
                "remaining connection slots are reserved for superusers"
            }
            _ => return Ok(()),
        };
        Err(Error::new(TOO_MANY_CONNECTIONS, message))
    }

    /// Returns a positive number that no backend has.
    fn next_pid(&mut self) -> i32 {
        loop {
            self.last = self.last % (PIDS_OF_NODE - 1) + 1;
            let pid = self.base + self.last;
            if !self.by_pid.contains_key(&pid) {
                return pid;
            }
        }
    }
}

/// Returns the start of a node's range of pids. There are 2,147 ranges, which repeat for greater ids.
fn first_pid(node: AccessId) -> i32 {
    let ranges = u64::from((i32::MAX / PIDS_OF_NODE).unsigned_abs());
    i32::try_from(node.0 % ranges).expect("the remainder is small") * PIDS_OF_NODE
}

/// Compares keys in constant time, so that the duration reveals nothing about the key.
fn are_equal(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && left.iter().zip(right).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

impl Backend {
    /// Returns the key that cancels statements of this backend.
    pub fn key(&self) -> &[u8] {
        let short = self.protocol == Protocol::Postgres { short_key: true };
        let (short_key, _) = self.key.split_at(SHORT_KEY_BYTES);
        if short { short_key } else { &self.key }
    }

    fn lock(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true for a connection of the PostgreSQL protocol.
    pub fn speaks_postgres(&self) -> bool {
        self.protocol != Protocol::Flight
    }

    /// Returns the backend with its present activity.
    pub fn report(&self) -> BackendReport {
        let Self { pid, role_id, protocol, client, began, .. } = *self;
        let activity = self.lock().clone();
        BackendReport { pid, role: self.role.clone(), role_id, protocol, client, began, activity }
    }

    /// Notes the database of the backend's session.
    pub fn set_database(&self, database: DatabaseId, name: &str) {
        let mut activity = self.lock();
        activity.database = Some(database);
        name.clone_into(&mut activity.database_name);
    }

    /// Cancels the running statement or ends the backend.
    pub fn signal(&self, signal: BackendSignal) {
        match signal {
            BackendSignal::Cancel => self.cancel(),
            BackendSignal::Terminate => self.terminate(),
        }
    }

    /// Returns the token that cancels the next statement. Earlier requests to cancel no longer apply.
    pub fn arm(&self) -> CancellationToken {
        let token = CancellationToken::new();
        self.lock().cancel = token.clone();
        token
    }

    /// Returns the token that cancels the running statement.
    pub fn cancelled(&self) -> CancellationToken {
        self.lock().cancel.clone()
    }

    /// Notes the start of a statement, in a transaction that began at this time.
    pub fn begin(&self, sql: &str, application: &str, transaction: Option<DateTime<Utc>>) {
        let now = Utc::now();
        let mut activity = self.lock();
        self.record_if_slow(&activity, now);
        activity.active = true;
        activity.has_logged_error = false;
        activity.snapshot = None;
        if activity.statement != sql {
            activity.statement = visible(sql);
        }
        activity.statement_began = Some(now);
        activity.transaction_began = Some(transaction.unwrap_or(now));
        activity.changed = now;
        if activity.application != application {
            application.clone_into(&mut activity.application);
        }
    }

    /// Notes the encryption of the connection, for `pg_stat_ssl`.
    pub fn set_encryption(&self, caller: &Caller) {
        let mut activity = self.lock();
        activity.cipher_suite = caller.cipher_suite().map(str::to_owned);
        activity.certificate = caller.certificate().map(|own| CertificateNames::clone(&own.names));
    }

    /// Notes a snapshot that the running statement reads.
    pub fn note_snapshot(&self, csn: Csn) {
        self.lock().snapshot.get_or_insert(csn);
    }

    pub(crate) fn set_queued(&self, is_queued: bool) {
        self.lock().is_queued = is_queued;
    }

    /// Notes that the backend waits for its client, and the snapshot that its transaction keeps.
    pub fn rest(
        &self,
        status: TransactionStatus,
        transaction: Option<DateTime<Utc>>,
        snapshot: Option<Csn>,
    ) {
        let mut activity = self.lock();
        let now = Utc::now();
        self.record_if_slow(&activity, now);
        activity.active = false;
        activity.has_logged_error = false;
        activity.status = status;
        activity.snapshot = snapshot;
        activity.transaction_began = transaction;
        activity.changed = now;
    }

    /// Cancels the running statement.
    pub fn cancel(&self) {
        self.lock().cancel.cancel();
    }

    /// Waits until someone cancels the running statement or ends the backend.
    pub async fn interrupted(&self) {
        let cancel = self.lock().cancel.clone();
        self.ended.run_until_cancelled(cancel.cancelled()).await;
    }

    /// Ends the backend: closes the connection, or aborts the call.
    pub fn terminate(&self) {
        self.ended.cancel();
    }

    /// Returns the token that ends the backend.
    pub fn ended(&self) -> CancellationToken {
        self.ended.clone()
    }
}

/// Returns the start of a statement without passwords.
fn visible(sql: &str) -> String {
    let mut end = sql.len().min(TEXT_BYTES_MAX);
    while !sql.is_char_boundary(end) {
        end -= 1;
    }
    without_password(sql.split_at(end).0).into_owned()
}

#[cfg(test)]
mod tests {
    use hypertide_meta::catalog::Catalog;

    use super::*;

    const POSTGRES: Protocol = Protocol::Postgres { short_key: true };

    fn superuser() -> Role {
        Catalog::default().role("hypertide").expect("every catalog has it")
    }

    fn ordinary(limit: Option<u32>) -> Role {
        let name = "ann".to_owned();
        Role { name, superuser: false, connection_limit: limit, ..superuser() }
    }

    #[test]
    fn only_the_right_key_cancels_only_the_running_statement() {
        let backends = Arc::new(Backends::default());
        let seat = backends.enter(&superuser(), POSTGRES, None).unwrap();
        let long = Protocol::Postgres { short_key: false };
        let other = backends.enter(&superuser(), long, None).unwrap();
        let (backend, other) = (&seat.backend, &other.backend);
        assert_eq!((backend.key().len(), other.key().len()), (4, 32));
        backends.cancel_by_key(backend.pid, backend.key());
        let statement = backend.arm();
        assert!(!statement.is_cancelled(), "the request came before the statement");
        backends.cancel_by_key(backend.pid, other.key());
        backends.cancel_by_key(other.pid, backend.key());
        assert!(!statement.is_cancelled());
        backends.cancel_by_key(backend.pid, backend.key());
        assert!(statement.is_cancelled());
    }

    #[test]
    fn connections_are_bounded_and_the_last_are_for_superusers() {
        let backends = Arc::new(Backends::default());
        let enter = |role: &Role| backends.enter(role, POSTGRES, None);
        let mut seats: Vec<Seat> = (0..497).map(|_| enter(&ordinary(None)).unwrap()).collect();
        assert_eq!(enter(&ordinary(None)).unwrap_err().state, TOO_MANY_CONNECTIONS);
        seats.extend((0..3).map(|_| enter(&superuser()).unwrap()));
        assert_eq!(enter(&superuser()).unwrap_err().message, "sorry, too many clients already");
        seats.clear();
        assert!(enter(&ordinary(None)).is_ok());
    }

    #[test]
    fn a_role_has_its_own_limit() {
        let backends = Arc::new(Backends::default());
        let limited = ordinary(Some(1));
        let seat = backends.enter(&limited, POSTGRES, None).unwrap();
        for protocol in [POSTGRES, Protocol::Flight] {
            let error = backends.enter(&limited, protocol, None).unwrap_err();
            assert_eq!(error.message, "too many connections for role \"ann\"");
        }
        drop(seat);
        assert!(backends.enter(&limited, Protocol::Flight, None).is_ok());
    }

    #[test]
    fn statements_are_shown_without_passwords() {
        assert_eq!(visible("ALTER ROLE ann PassWord E'x'"), "ALTER ROLE ann PassWord <hidden>");
        assert_eq!(visible("SELECT password FROM t"), "SELECT password FROM t");
        let long = format!("SELECT  '{}'", "é".repeat(1000));
        assert_eq!(visible(&long).len(), 1023);
    }
}
