//! One SQL session: its settings, its transaction block and its statements.
//!
//! The statements themselves are in `statements`. This folder has what they share: the snapshot that a statement reads,
//! the writer that takes its rows, the enclosing transaction block, and the state of the access node ([`Engine`]).
//!
//! - Outside a transaction block, each statement is a transaction of its own.
//! - Statements that a client sends together also form one transaction, an implicit block ([`transaction_block`]).
//! - In a block, all writes go to one writer, and one record commits them. Until then the transaction reads its own
//!   pending rows through [`Snapshot::own`]. Each statement reads a new snapshot.
//! - If a statement fails or its future is dropped, the block has failed and its rows since the last savepoint are undone.

pub mod append_snapshot;
pub(crate) mod bound_caggs;
pub mod change_setting;
mod changes;
pub(crate) mod compiled;
mod current_statement;
pub mod cursors;
pub mod database;
mod definition_versions;
mod emptied_tables;
mod engine;
pub(crate) mod exported_snapshots;
pub(crate) mod foreign_keys;
pub(crate) mod frame;
mod notice;
pub(crate) mod notifications;
pub(crate) mod plan_query;
pub(crate) mod point_changes;
mod prepared;
mod refresh_queue;
pub(crate) mod resolve_table;
pub(crate) mod roles;
mod routine_bodies;
pub(crate) mod routine_code;
pub mod routines;
mod row_security;
pub(crate) mod sequences;
mod server_access;
mod session_functions;
mod session_schema;
mod shared_barrier;
pub(crate) mod sizes;
mod staging;
pub(crate) mod statement_cache;
mod statistics;
pub(crate) mod table_locks;
pub mod transaction_block;
pub mod write_id;
pub(crate) mod write_needs;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use append_snapshot::BarrierCoverage;
use current_statement::CurrentStatement;
use cursors::SessionCursors;
pub use engine::{Engine, EngineConfig};
pub(crate) use frame::Frame;
use hypertide_distributed::{OwnRows, Snapshot};
use hypertide_meta::catalog::RoleId;
use hypertide_proto::tls::ClientCertificate;
use hypertide_runtime::{
    Error, SqlState, TransactionStatus, backends::Backend, backends::statement_log::StatementRun,
    metrics, settings::Settings,
};
use hypertide_system_catalog::search_path::SearchPath;
use hypertide_write::{
    locks::SessionLocks,
    waits::{LockWaiter, WaitLimits},
};
pub use notice::Notice;
pub use prepared::Prepared;
use sequences::TakenValues;
use shared_barrier::SharedBarrier;
use statement_cache::named::NamedStatements;
use table_locks::DdlFences;
use transaction_block::TransactionBlock;

/// Limit for a statement when `statement_timeout` is off.
const STATEMENT_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// One SQL session.
#[derive(Debug)]
pub struct Session {
    pub(crate) engine: Arc<Engine>,
    pub(crate) login: SessionLogin,
    pub(crate) settings: Settings,
    pub(crate) named: NamedStatements,
    pub(crate) cursors: SessionCursors,
    pub(crate) temp_schema: Option<database::TempSchema>,
    pub(crate) routines: routines::SessionRoutines,
    notices: Vec<Notice>,
    pub(crate) listener: notifications::ChannelListener,
    /// Hash of the TRUNCATE and DROP statements since the write id was set.
    removals_hash: u128,
    /// Log index of the session's last change, for `hypertide.read_consistency = session`.
    pub(crate) last_index: u64,
    barriers: BarrierCoverage,
    shared_barrier: Option<SharedBarrier>,
    /// Place of the session in `pg_stat_activity`; `None` for a session without a client.
    backend: Option<Arc<Backend>>,
    tally: statistics::SessionTally,
    _counted: metrics::CountedSession,

    pub(crate) block: TransactionBlock,
    pub(crate) locks: SessionLocks,
    /// Handle through which the session waits for locks.
    pub(crate) waiter: LockWaiter,
    pub(crate) ddl_fences: DdlFences,

    /// The statement that is prepared or runs. A call of a routine saves and restores it whole.
    pub(crate) current: CurrentStatement,
    /// True while a statement runs. If it is still set between statements, the statement's future was dropped.
    running: bool,
    /// True while a COPY holds the block's writer; the block cannot continue without it.
    pub(crate) copying: bool,
    /// The time of a COPY that waits for its rows.
    pub(crate) copy_run: Option<StatementRun>,
}

/// The facts of a login. The copies of a session take them whole.
#[derive(Clone, Debug)]
pub(crate) struct SessionLogin {
    /// Role that logged in.
    pub(crate) user: String,
    /// Id of that role, by which a later role of the same name is told from it; `None` if there was no such role.
    user_id: Option<RoleId>,
    /// Certificate of the connection. Its revocation ends the rights of the session.
    certificate: Option<ClientCertificate>,
    /// True if the session ends with its call of Flight SQL.
    ends_with_call: bool,
    pub(crate) taken_values: Arc<TakenValues>,
}

impl Session {
    /// Creates a session of `user` with default settings.
    #[must_use]
    pub fn new(engine: Arc<Engine>, user: &str) -> Self {
        let login = SessionLogin {
            user: user.to_owned(),
            user_id: engine.catalog.image().catalog.role(user).map(|role| role.id),
            certificate: None,
            ends_with_call: false,
            taken_values: Arc::default(),
        };
        let waiter = LockWaiter::new(&engine.waits);
        let mut session = Self::of_login(engine, login, Settings::of_login(user), waiter);
        session.note_superuser();
        session
    }

    fn of_login(
        engine: Arc<Engine>,
        login: SessionLogin,
        settings: Settings,
        waiter: LockWaiter,
    ) -> Self {
        Self {
            locks: SessionLocks::new(Arc::clone(&engine.locks), waiter.clone()),
            engine,
            login,
            settings,
            named: NamedStatements::default(),
            cursors: SessionCursors::default(),
            temp_schema: None,
            routines: routines::SessionRoutines::default(),
            notices: Vec::new(),
            listener: Default::default(),
            removals_hash: 0,
            last_index: 0,
            barriers: BarrierCoverage::default(),
            shared_barrier: None,
            backend: None,
            tally: statistics::SessionTally::default(),
            _counted: metrics::CountedSession::open(),
            block: TransactionBlock::default(),
            waiter,
            ddl_fences: DdlFences::default(),
            current: CurrentStatement::default(),
            running: false,
            copying: false,
            copy_run: None,
        }
    }

    /// Notes the text of a statement that is prepared now.
    pub(crate) fn note_text(&mut self, statement: &Prepared) {
        self.current = CurrentStatement {
            text: Arc::clone(&statement.sql),
            is_query: statement.is_query(),
            ..CurrentStatement::default()
        };
    }

    /// Notes which statement runs now. Its queries read their parameters, and errors point to its text.
    pub(crate) fn note_running(&mut self, statement: &Prepared) {
        self.current.text = Arc::clone(&statement.sql);
        self.current.is_query = statement.is_query();
        self.current.parameters = Arc::from(statement.parameters.as_slice());
    }

    /// Notes that a statement begins.
    pub(crate) fn begin_statement(&mut self) -> Instant {
        self.running = true;
        self.end_shared_barrier();
        self.tally.begin_statement(self.block.is_explicit());
        self.ddl_fences.is_in_block = self.block.status() != TransactionStatus::Idle;
        self.limit_waits();
        self.current = CurrentStatement::default();
        Instant::now()
    }

    /// Applies the timeouts of a statement that begins now to its waits for locks.
    fn limit_waits(&self) {
        self.waiter.set_limits(WaitLimits {
            deadline: self.deadline(),
            lock_timeout: Duration::from_millis(self.settings.millis("lock_timeout")),
            deadlock_timeout: Duration::from_millis(self.settings.millis("deadlock_timeout")),
        });
    }

    /// Records the statement's duration. An error fails the transaction block.
    pub(crate) async fn end_statement<T>(
        &mut self,
        began: Instant,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        self.running = false;
        self.current.read_whole();
        let took = began.elapsed();
        metrics::statement_took(took);
        self.count_statement(began, took, result.as_ref().err());
        if let Err(error) = &result {
            self.log_error(error);
            self.fail();
        }
        self.note_superuser();
        self.release_unused_locks().await;
        result.map_err(hypertide_write::writer::name_lost_replicas)
    }

    /// Returns the state of the transaction block.
    #[must_use]
    pub fn status(&self) -> TransactionStatus {
        match self.block.status() {
            // The future of a statement or COPY in this block was dropped before it ended.
            TransactionStatus::Open if self.running || self.copying => TransactionStatus::Failed,
            status => status,
        }
    }

    /// Marks the block as failed after an error outside of a statement, such as one while rows were being sent.
    pub fn fail(&mut self) {
        (self.running, self.copying) = (false, false);
        self.copy_run = None;
        self.block.fail();
        self.end_unused_locks();
    }

    /// Returns the start of the transaction in microseconds since the Unix epoch: the value of `now()`.
    pub fn transaction_start(&self) -> i64 {
        self.block.began().unwrap_or(self.current.began).timestamp_micros()
    }

    /// Returns the notices since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        for message in self.waiter.take_warnings() {
            self.notice("WARNING", "01000", message);
        }
        self.notices.extend(self.routines.shared.notices.take());
        std::mem::take(&mut self.notices)
    }

    /// Ends the session and rolls back an open transaction.
    pub async fn close(&mut self) {
        self.count_close();
        self.routines.shared.closed.cancel();
        self.fail();
        self.cursors.close_all();
        self.block = TransactionBlock::default();
        self.end_staging();
        self.settings.end(false);
        self.temp_schema = None;
        self.locks.close().await;
    }
}

/// Methods for the statements and functions that run in the session.
impl Session {
    /// Adds a notice to the reply, unless `client_min_messages` filters it out.
    pub fn notice(&mut self, severity: &'static str, code: &'static str, message: impl ToString) {
        self.notice_with(Notice {
            severity,
            state: SqlState(code),
            message: message.to_string(),
            detail: None,
            hint: None,
        });
    }

    /// Adds a notice that may have a detail and a hint.
    pub(crate) fn notice_with(&mut self, notice: Notice) {
        let quiet = match self.settings.get("client_min_messages") {
            _ if notice.severity == "INFO" => false,
            Some("error") => true,
            Some("warning") => notice.severity != "WARNING",
            Some("notice") => ["DEBUG", "LOG"].contains(&notice.severity),
            Some("log") => notice.severity == "DEBUG",
            _ => false,
        };
        match &self.routines.scope {
            _ if quiet => {}
            Some(scope) => self.routines.shared.notices.push(notice, scope.trigger_depth() > 0),
            None => self.notices.push(notice),
        }
    }

    /// Returns the time for which the client may be silent now. A transaction that holds nothing has a limit only if the client
    /// set one: drivers begin a transaction with the first SELECT, and leave it open.
    pub fn idle_limit(&self) -> Option<Duration> {
        const IN_TRANSACTION: &str = "idle_in_transaction_session_timeout";
        let holds_data =
            self.block.holds_data() || self.locks.holds_tables() || self.engine.has_staged_ddl();
        let millis = match self.status() {
            TransactionStatus::Idle => self.settings.millis("idle_session_timeout"),
            _ if holds_data || self.settings.is_set(IN_TRANSACTION) => {
                self.settings.millis(IN_TRANSACTION)
            }
            TransactionStatus::Open | TransactionStatus::Failed => return None,
        };
        (millis > 0).then(|| Duration::from_millis(millis))
    }

    /// Returns the deadline of a statement that begins now.
    pub fn deadline(&self) -> Instant {
        if let Some(scope) = &self.routines.scope {
            return scope.deadline;
        }
        Instant::now() + self.statement_timeout().unwrap_or(STATEMENT_TIMEOUT_MAX)
    }

    /// Returns the time limit of a statement that begins now. The rollback of a failed block has none, since it may have to undo
    /// the very setting that made the block fail.
    pub fn statement_timeout(&self) -> Option<Duration> {
        let millis = self.settings.millis("statement_timeout");
        (millis > 0 && self.block.status() != TransactionStatus::Failed)
            .then(|| Duration::from_millis(millis))
    }

    /// Waits until work that begins now is cancelled or exceeds the statement timeout, and returns the error for that.
    pub fn interruption(&self) -> impl Future<Output = Error> + use<> {
        let backend = self.backend.clone();
        let cancelled = tokio::time::timeout_at(self.deadline().into(), async move {
            match backend {
                Some(backend) => backend.interrupted().await,
                None => std::future::pending().await,
            }
        });
        async move {
            let reason = if cancelled.await.is_ok() { "user request" } else { "statement timeout" };
            Error::of("57014", format_args!("canceling statement due to {reason}"))
        }
    }

    /// Returns the deadline of a catalog command or commit that begins now.
    pub(crate) fn commit_deadline(&self) -> Instant {
        self.deadline().min(Instant::now() + self.engine.config.commit_deadline)
    }

    /// Creates the execution context of a statement that begins now.
    pub(crate) async fn frame(&mut self) -> Result<Frame, Error> {
        let snapshot = self.snapshot().await?;
        self.frame_of(snapshot)
    }

    /// Creates the execution context of a statement over this snapshot.
    pub(crate) fn frame_of(&self, snapshot: Snapshot) -> Result<Frame, Error> {
        let deadline = match self.current.is_fetched_in_parts {
            true => Instant::now() + STATEMENT_TIMEOUT_MAX,
            false => self.deadline(),
        };
        Frame::new(self, snapshot, deadline)
    }

    /// Returns the schemas in which the session looks for names without a schema.
    pub fn search_path(&self) -> SearchPath {
        SearchPath::parse(self.settings.get("search_path").unwrap_or_default(), self.current_user())
    }

    /// Creates a copy of this session, without its transaction, that can read while this session continues.
    pub(crate) fn reader(&self) -> Self {
        let Self { engine, login, settings, waiter, .. } = self;
        Self {
            last_index: self.last_index,
            block: self.block.reader(),
            current: self.current.clone(),
            routines: self.routines.share(),
            locks: self.locks.clone(),
            ..Self::of_login(Arc::clone(engine), login.clone(), settings.clone(), waiter.clone())
        }
    }

    /// Creates the context to repeat a read after its snapshot became too old: a fresh snapshot that still shows the
    /// pending rows of transaction `own`.
    pub(crate) async fn fresh_frame(
        &mut self,
        own: Option<OwnRows>,
        deadline: Instant,
    ) -> Result<Frame, Error> {
        let snapshot = self.snapshot().await?;
        Frame::new(self, Snapshot { own, ..snapshot }, deadline)
    }
}
