//! Sessions of Flight SQL calls.
//!
//! A call has a session of its own, which ends with it. A client that needs settings across calls opens a session with
//! the action `OpenSession` and names it in the header `x-session` of each call. A transaction that Flight SQL's action
//! `BeginTransaction` began is a session as well, whose name is the id of the transaction. Only calls of the role that
//! opened a session can use it.
//!
//! ADBC's driver has one transaction at a time on a connection, but a reused prepared statement names one that has ended. It runs
//! in the transaction of its connection. Other clients may share a connection among independent users, so that this would be
//! wrong for them.

use std::{
    collections::HashMap,
    ops::{Deref, DerefMut},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use hypertide_distributed::TableUses;
use hypertide_engine::{Engine, Session};
use hypertide_meta::catalog::{DEFAULT_DATABASE, DatabaseId, TEMP_SCHEMA};
use hypertide_runtime::{Error, SqlState};
use hypertide_write::{locks::SessionLocks, staged_catalog::StagedCatalog};
use tokio::{
    sync::{Mutex as AsyncMutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tonic::metadata::MetadataMap;
use uuid::Uuid;

use super::{
    login::Login, opaque_arc::OpaqueArc, session_options::SessionOptions, warnings::CallWarnings,
};

/// Header that names an open session.
pub(super) const SESSION_HEADER: &str = "x-session";
/// Headers that proxies add.
const PROXY_HEADERS: [&str; 5] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"];
/// SQLSTATE of a session or transaction that does not exist.
pub(super) const NO_SESSION: SqlState = SqlState("08003");
/// Greatest number of calls that run at a time, and of open sessions.
const SESSIONS_MAX: usize = 500;
/// Time without a call after which a session outside a transaction ends, if its settings set no limit.
const IDLE_MAX: Duration = Duration::from_secs(3600);
/// Longest wait for another call of the same session.
const BUSY_MAX: Duration = Duration::from_secs(30);
/// Time between two looks at an open session: a transaction, which has another limit, may have begun since the last.
const LOOK_DELAY: Duration = Duration::from_secs(5);

/// Sessions of a Flight SQL endpoint.
#[derive(Debug)]
pub(super) struct Sessions {
    engine: Arc<Engine>,
    places: Arc<Semaphore>,
    open: Mutex<HashMap<Uuid, Open>>,
}

/// A session that clients name in their calls.
#[derive(Clone, Debug)]
struct Open {
    session: SharedSession,
    /// Role that opened the session; only its calls find it.
    role: String,
    database: DatabaseId,
    last_call: Instant,
    /// Number of the connection that began the transaction; `None` for other sessions.
    connection: Option<u64>,
    staged: StagedTables,
    /// Tables that the transaction has read; `None` for other sessions.
    reads: Option<Arc<TableUses>>,
    /// Locks of the transaction; `None` for other sessions.
    locks: Option<SessionLocks>,
    /// Options of the last call.
    options: SessionOptions,
}

/// Table changes of a session after its last call. Other calls read them without waiting for the session.
type StagedTables = Arc<Mutex<Weak<StagedCatalog>>>;

/// A session that several calls use in turn.
type SharedSession = OpaqueArc<AsyncMutex<Session>>;

/// Session of a running call.
#[derive(Debug)]
pub(super) struct CallSession {
    session: HeldSession,
    name: Option<Uuid>,
    warnings: CallWarnings,
    _place: OwnedSemaphorePermit,
}

#[derive(Debug)]
enum HeldSession {
    /// Ends with the call.
    Own(Box<Session>),
    /// Stays open; calls of one session run one after the other.
    Named(OwnedMutexGuard<Session>, StagedTables),
}

impl Sessions {
    /// Creates the sessions of an endpoint.
    pub(super) fn new(engine: Arc<Engine>) -> Arc<Self> {
        let places = Arc::new(Semaphore::new(SESSIONS_MAX));
        Arc::new(Self { engine, places, open: Mutex::default() })
    }

    /// Returns the shared state of the access node.
    pub(super) fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Returns the session of this transaction, that which the headers name, or a new one.
    pub(super) async fn of_call(
        &self,
        headers: &MetadataMap,
        transaction: &[u8],
    ) -> Result<CallSession, Error> {
        let login = Login::of_call()?;
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| too_many())?;
        let name = match headers.get(SESSION_HEADER) {
            _ if !transaction.is_empty() => Some(Uuid::from_slice(transaction).ok()),
            Some(name) => Some(name.to_str().ok().and_then(|name| Uuid::try_parse(name).ok())),
            None => None,
        };
        let session = match name {
            Some(name) => {
                let Open { session, staged, .. } =
                    self.named(name, &login.role).ok_or_else(|| no_session(transaction))?;
                let mut session = unused(session.get()).await?;
                // A cancelled call may have left the transaction of its batch open.
                session.abandon_together().await?;
                HeldSession::Named(session, staged)
            }
            None => {
                self.learn_database(headers).await?;
                HeldSession::Own(Box::new(self.fresh(&login.role, headers)?))
            }
        };
        let mut session =
            CallSession { session, name: name.flatten(), warnings: login.warnings, _place: place };
        session.set_backend(login.backend, None);
        if name.is_none() {
            session.end_with_call();
        }
        Ok(session)
    }

    /// Creates a session in the database of a call.
    pub(super) fn fresh(&self, role: &str, headers: &MetadataMap) -> Result<Session, Error> {
        let database = SessionOptions::database_of_call(headers)?;
        Session::connect(&self.engine, role, database.as_deref().unwrap_or(DEFAULT_DATABASE))
    }

    /// Updates the local catalog if it lacks the database of a call.
    pub(super) async fn learn_database(&self, headers: &MetadataMap) -> Result<(), Error> {
        if let Some(name) = SessionOptions::database_of_call(headers)?
            && self.engine.catalog.image().catalog.database_named(&name).is_none()
        {
            self.engine.catch_up().await;
        }
        Ok(())
    }

    fn named(&self, name: Option<Uuid>, role: &str) -> Option<Open> {
        let mut open = self.lock();
        let known = open.get_mut(&name?).filter(|known| known.role == role)?;
        known.last_call = Instant::now();
        Some(known.clone())
    }

    /// Records that a session is a transaction of the caller's connection.
    pub(super) fn mark_transaction(&self, name: Uuid, session: &Session) -> Result<(), Error> {
        let connection = Some(Login::of_call()?.connection);
        let mut open = self.lock();
        let known = open.get_mut(&name).ok_or_else(|| no_session(name.as_bytes()))?;
        known.connection = connection;
        known.reads = session.block_reads();
        known.locks = Some(session.locks().clone());
        Ok(())
    }

    /// Applies the options in the cookie of a call to its session, as far as they differ from those of its last call.
    pub(super) fn apply_options(
        &self,
        session: &mut CallSession,
        headers: &MetadataMap,
    ) -> Result<(), Error> {
        let wanted = SessionOptions::of_call(headers)?;
        let Some(name) = session.name else {
            return wanted.apply(&SessionOptions::default(), session);
        };
        check_same_database(session, headers)?;
        let mut open = self.lock();
        let known = open.get_mut(&name).ok_or_else(|| no_session(&[]))?;
        wanted.apply(&known.options, session)?;
        known.options = wanted;
        Ok(())
    }

    /// Returns the transaction of the caller's connection and role, if it is the only one.
    fn only_transaction(&self) -> Result<Option<(Uuid, Open)>, Error> {
        let Login { role, connection, .. } = Login::of_call()?;
        let open = self.lock();
        let mut own = open
            .iter()
            .filter(|(_, known)| known.connection == Some(connection) && known.role == role);
        let only = own.next().filter(|_| own.next().is_none());
        Ok(only.map(|(name, known)| (*name, known.clone())))
    }

    /// Returns the transaction that takes the place of the one that a call names.
    pub(super) fn succeeding_transaction(
        &self,
        headers: &MetadataMap,
        named: &[u8],
    ) -> Result<Option<Uuid>, Error> {
        let has_ended = Uuid::from_slice(named).is_ok_and(|name| !self.lock().contains_key(&name));
        if !has_ended || !is_direct_adbc(headers) {
            return Ok(None);
        }
        Ok(self.only_transaction()?.map(|(name, _)| name))
    }

    /// Returns the transaction that an ingest into this table joins, although it names none: one that has created, altered,
    /// truncated, dropped or fenced the table, or one of ADBC's driver on whose rows the keys of the ingest may depend. Any other
    /// ingest commits at once, since its client may never commit.
    pub(super) fn transaction_of_ingest(
        &self,
        headers: &MetadataMap,
        schema: &str,
        table: &str,
    ) -> Result<Option<Uuid>, Error> {
        let Some((name, Open { session, staged, locks, database, .. })) =
            self.only_transaction()?
        else {
            return Ok(None);
        };
        let staged = staged.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
        let changes_table = staged.is_some_and(|staged| staged.changes_table(schema, table));
        let image = self.engine.catalog.image().with_scope(database.into());
        let named = SessionOptions::database_of_call(headers)?;
        if named.as_deref().unwrap_or(DEFAULT_DATABASE) != image.catalog.database_name() {
            return Ok(None);
        }
        let table = image.catalog.table_named(schema, table);
        let is_needed = locks.zip(table).is_some_and(|(locks, table)| {
            let has_written_parent = image
                .catalog
                .foreign_keys_of(table)
                .any(|link| locks.holds_for_write(link.parent.id));
            let shared = session.get();
            let may_have_freed_keys = !table.columns.keys.is_empty()
                && shared.try_lock().is_ok_and(|idle| idle.has_deleted_from(table));
            locks.holds_fence(table.id)
                || (is_direct_adbc(headers) && (has_written_parent || may_have_freed_keys))
        });
        Ok((changes_table || is_needed || schema == TEMP_SCHEMA).then_some(name))
    }

    /// Returns the tables that the transaction of the caller's connection has read, if the caller is ADBC's driver.
    pub(super) fn reads_of_driver(
        &self,
        headers: &MetadataMap,
    ) -> Result<Option<Arc<TableUses>>, Error> {
        Ok(self
            .only_transaction()?
            .and_then(|(_, known)| known.reads)
            .filter(|_| is_direct_adbc(headers)))
    }

    /// Notes that the transaction of the caller's connection cannot end before this session has written to a table.
    pub(super) fn suspend_transaction_for(
        &self,
        session: &Session,
        schema: &str,
        table: &str,
    ) -> Result<(), Error> {
        if let Some(locks) = self.only_transaction()?.and_then(|(_, known)| known.locks) {
            session.set_awaited_by(&locks);
            if let Some(table) = session.engine().catalog.image().catalog.table_named(schema, table)
            {
                session.locks().write_beside(&locks, table.id);
            }
        }
        Ok(())
    }

    /// Opens a session and returns its name.
    pub(super) fn open(self: &Arc<Self>, headers: &MetadataMap) -> Result<Uuid, Error> {
        let Login { role, .. } = Login::of_call()?;
        let session = self.fresh(&role, headers)?;
        let database = session.engine().scope().database;
        let session = SharedSession::new(Arc::new(AsyncMutex::new(session)));
        let name = Uuid::new_v4();
        let mut open = self.lock();
        if open.len() >= SESSIONS_MAX {
            return Err(too_many());
        }
        let last_call = Instant::now();
        open.insert(
            name,
            Open {
                session,
                role,
                database,
                last_call,
                connection: None,
                staged: Arc::default(),
                reads: None,
                locks: None,
                options: SessionOptions::default(),
            },
        );
        drop(open);
        tokio::spawn(end_when_idle(Arc::downgrade(self), name));
        Ok(name)
    }

    /// Ends a session of the caller's role after its current call; its open transaction is rolled back.
    pub(super) fn close(&self, name: &[u8]) -> Result<(), Error> {
        let Login { role, .. } = Login::of_call()?;
        if let Ok(name) = Uuid::from_slice(name) {
            let mut open = self.lock();
            if open.get(&name).is_some_and(|known| known.role == role) {
                open.remove(&name);
            }
        }
        Ok(())
    }

    /// Ends a session that was idle for too long; else returns the time until the next look.
    fn check_idle(&self, name: Uuid) -> Option<Duration> {
        let mut open = self.lock();
        let known = open.get_mut(&name)?;
        let shared = known.session.get();
        let Ok(session) = shared.try_lock() else {
            // A call may run for longer than the session may be idle.
            known.last_call = Instant::now();
            return Some(LOOK_DELAY);
        };
        let limit = session.idle_limit().unwrap_or(IDLE_MAX);
        let left = limit.saturating_sub(known.last_call.elapsed());
        drop(session);
        if left.is_zero() {
            open.remove(&name);
            return None;
        }
        Some(left.min(LOOK_DELAY))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, Open>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Refuses a call that names another database than that of its open session.
fn check_same_database(session: &Session, headers: &MetadataMap) -> Result<(), Error> {
    let Some(named) = SessionOptions::database_of_call(headers)? else { return Ok(()) };
    let image = session.engine().catalog.image();
    image.catalog.check_scope()?;
    if named == image.catalog.database_name() {
        return Ok(());
    }
    Err(Error::unsupported(format_args!("changing to database \"{named}\" within a session"))
        .with_hint("End the transaction or the session first."))
}

/// Returns true for a call of ADBC's driver that has passed no proxy, which could merge the connections of several clients.
fn is_direct_adbc(headers: &MetadataMap) -> bool {
    let agent = headers.get("user-agent");
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"ADBC Flight SQL Driver"))
        && !PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

async fn end_when_idle(sessions: Weak<Sessions>, name: Uuid) {
    let mut delay = LOOK_DELAY;
    loop {
        tokio::time::sleep(delay).await;
        let Some(left) = sessions.upgrade().and_then(|all| all.check_idle(name)) else { return };
        delay = left;
    }
}

/// Waits until no other call uses the session.
async fn unused(session: Arc<AsyncMutex<Session>>) -> Result<OwnedMutexGuard<Session>, Error> {
    timeout(BUSY_MAX, session.lock_owned()).await.map_err(|_| {
        let error = Error::new(SqlState("55006"), "the session is used by another call");
        error.with_hint("Read the rows of a statement to their end before the next statement.")
    })
}

/// Returns the error for an unknown transaction, or for an unknown session if the call names no transaction.
fn no_session(transaction: &[u8]) -> Error {
    if transaction.is_empty() {
        return Error::new(NO_SESSION, "the session does not exist or has ended")
            .with_hint("Sessions end when the access node stops or after a time without calls.");
    }
    Error::new(NO_SESSION, "the transaction does not exist or has ended").with_hint(
        "A prepared statement ends with its transaction: prepare it again, in ADBC with a new \
         cursor. Transactions also end when the access node stops or after a time without calls.",
    )
}

fn too_many() -> Error {
    Error::new(SqlState("53300"), "sorry, too many clients already")
}

impl CallSession {
    /// Returns true if transactions and settings last beyond the call.
    pub(super) fn is_named(&self) -> bool {
        matches!(self.session, HeldSession::Named(..))
    }

    /// Passes the warnings so far on to the call.
    pub(super) fn report_warnings(&mut self) {
        self.warnings.clone().take_from(self);
    }

    /// Ends a session that belongs to the call.
    pub(super) async fn end(mut self) {
        if let HeldSession::Own(session) = &mut self.session {
            session.close().await;
        }
    }
}

impl Drop for CallSession {
    fn drop(&mut self) {
        self.report_warnings();
        if let HeldSession::Named(session, staged) = &self.session {
            // A cancelled statement has not ended its locks.
            session.end_unused_locks();
            *staged.lock().unwrap_or_else(PoisonError::into_inner) =
                session.engine().staged.as_ref().map_or_else(Weak::new, Arc::downgrade);
        }
    }
}

impl Deref for CallSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        match &self.session {
            HeldSession::Own(session) => session,
            HeldSession::Named(session, _) => session,
        }
    }
}

impl DerefMut for CallSession {
    fn deref_mut(&mut self) -> &mut Session {
        match &mut self.session {
            HeldSession::Own(session) => session,
            HeldSession::Named(session, _) => session,
        }
    }
}
