//! Functions about the session: `version()`, `current_user`, `current_setting(…)` and similar ones.

pub(super) mod advisory_locks;
mod blocking_pids;
mod monitoring;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use datafusion::common::ScalarValue;
use hypertide_meta::Image;
use hypertide_planner::catalog_function::entry::{
    FunctionEntry, FunctionInContext,
    ScalarBody::{Bigint, CheckedText, Flag, Integer, Text, Texts, VolatileBigint},
    find_entry, function,
};
use hypertide_runtime::{Error, Settings, settings::SERVER_VERSION};
use hypertide_sql::binder::schema::LISTENING_CHANNELS;
use hypertide_system_catalog::views::{
    activity::prepared::StatementList, cursors::CursorDeclaration,
};
use hypertide_write::waits::{LockWaiter, survey::SessionSurvey};
use tokio::sync::OnceCell;

use self::advisory_locks::AdvisoryCalls;
use super::{
    Frame, exported_snapshots,
    routines::lock,
    sequences::{self, SequenceCalls, TakenValues},
    sizes,
};
use crate::Session;

/// Functions by name.
const FUNCTIONS: &[FunctionEntry<Frame>] = &[
    function("version", Text(version)),
    function("current_database", Text(current_database)),
    function("current_catalog", Text(current_database)),
    function("current_user", Text(current_user)),
    function("current_role", Text(current_user)),
    function("user", Text(current_user)),
    function("session_user", Text(|frame, _| Some(frame.facts.session_user.clone()))),
    function("current_schema", Text(current_schema)),
    function("current_schemas", Texts(current_schemas)),
    function(
        LISTENING_CHANNELS,
        Texts(|frame, _| Some(frame.facts.channels.iter().cloned().collect())),
    ),
    function("current_setting", CheckedText(current_setting)),
    function("pg_backend_pid", Integer(|frame, _| Some(frame.facts.waiter.pid()))),
    function(
        "pg_client_encoding",
        Text(|frame, _| frame.facts.settings.get("client_encoding").map(str::to_owned)),
    ),
    function("pg_is_in_recovery", Flag(|_, _| Some(false))),
    function("pg_is_wal_replay_paused", Flag(|_, _| Some(false))),
    // Nodes log to their standard error.
    function("pg_current_logfile", Text(|_, _| None)),
    function("current_query", Text(current_query)),
    function("pg_trigger_depth", Integer(trigger_depth)),
    function("inet_server_port", Integer(|_, _| None)),
    function("inet_server_addr", Text(|_, _| None)),
    function(
        exported_snapshots::EXPORT_FUNCTION,
        CheckedText(|frame, _| exported_snapshots::export(frame).map(Some)),
    ),
    function("hypertide_cluster", Text(cluster_id)),
    // Positions in the Raft log: the snapshot of the statement, and the last commit of the session.
    function("hypertide_snapshot", Bigint(|frame, _| frame.snapshot.index().try_into().ok())),
    function("hypertide_last_commit", Bigint(|frame, _| frame.facts.last_index.try_into().ok())),
    function("pg_relation_size", VolatileBigint(sizes::relation_size)),
    function("pg_table_size", VolatileBigint(sizes::relation_size)),
    function("pg_total_relation_size", VolatileBigint(sizes::total_size)),
    function("pg_indexes_size", VolatileBigint(sizes::indexes_size)),
    function("pg_database_size", VolatileBigint(sizes::database_size)),
    function("pg_tablespace_size", VolatileBigint(sizes::tablespace_size)),
    function("nextval", VolatileBigint(sequences::nextval)),
    function("setval", VolatileBigint(sequences::setval)),
    function("currval", VolatileBigint(sequences::currval)),
    function("lastval", VolatileBigint(sequences::lastval)),
];

/// State of a session at the start of a statement, as far as functions return it.
#[derive(Debug)]
pub(super) struct SessionFacts {
    pub(super) settings: Settings,
    /// The settings and the current user after a function of the statement has changed them.
    changed: Mutex<Option<(Settings, String)>>,
    /// Snapshot of a REPEATABLE READ transaction.
    pub(super) fixed_view: Option<Arc<Image>>,
    pub(super) cursors: Vec<Arc<CursorDeclaration>>,
    pub(super) is_read_only: bool,
    pub(super) taken_values: Arc<TakenValues>,
    pub(super) sequence_calls: SequenceCalls,
    pub(super) current_user: String,
    pub(super) client_role: String,
    session_user: String,
    pub(super) waiter: LockWaiter,
    pub(super) advisory: AdvisoryCalls,
    /// The sessions of all access nodes, once the statement has needed them.
    pub(super) survey: OnceCell<SessionSurvey>,
    /// Their counters, likewise.
    pub(super) statistics: OnceCell<SessionSurvey>,
    pub(super) prepared: Arc<StatementList>,
    last_index: u64,
    channels: Arc<BTreeSet<String>>,
}

impl SessionFacts {
    pub(super) fn of(session: &Session) -> Self {
        Self {
            settings: session.settings.clone(),
            changed: Mutex::default(),
            fixed_view: session.block.settled_view().filter(|_| session.repeats_reads()).cloned(),
            cursors: session.cursors.declarations(),
            is_read_only: session.is_read_only(),
            taken_values: Arc::clone(&session.login.taken_values),
            sequence_calls: SequenceCalls::default(),
            current_user: session.current_user().to_owned(),
            client_role: session.client_role().to_owned(),
            session_user: session.session_user().to_owned(),
            waiter: session.waiter.clone(),
            advisory: AdvisoryCalls::of(session),
            survey: OnceCell::new(),
            statistics: OnceCell::new(),
            prepared: session.named.listed(),
            last_index: session.last_index,
            channels: Arc::clone(&session.listener.channels),
        }
    }

    /// Reads the settings as the calls of the statement have left them.
    pub(super) fn read_settings<T>(&self, read: impl FnOnce(&Settings) -> T) -> T {
        read(lock(&self.changed).as_ref().map_or(&self.settings, |(settings, _)| settings))
    }

    fn latest_user(&self) -> String {
        lock(&self.changed).as_ref().map_or(&self.current_user, |(_, user)| user).clone()
    }
}

impl Frame {
    /// Lets the rest of the statement see the settings that its calls have changed.
    pub(crate) fn follow_settings(&self, session: &Session) {
        if self.facts.read_settings(Settings::revision) != session.settings.revision() {
            *lock(&self.facts.changed) =
                Some((session.settings.clone(), session.current_user().to_owned()));
        }
    }

    /// Returns the role with whose rights the next call runs.
    pub(crate) fn calling_role(&self) -> String {
        match self.rights.name() {
            name if name == self.facts.current_user => self.facts.latest_user(),
            owner => owner.to_owned(),
        }
    }

    /// Makes `current_user` the role whose rights the frame has.
    pub(crate) fn with_user_of_rights(mut self, session: &Session) -> Self {
        let current_user = self.rights.name().to_owned();
        self.facts = Arc::new(SessionFacts { current_user, ..SessionFacts::of(session) });
        self
    }
}

/// Finds a function about the session.
pub(super) fn find(name: &str, frame: &Frame) -> Option<FunctionInContext> {
    find_entry(FUNCTIONS, name, || frame.clone()).or_else(|| {
        let udf = advisory_locks::find(name, frame)
            .or_else(|| {
                matches!(name, "set_config" | "pg_notify").then(|| frame.session_changing_udf(name))
            })
            .or_else(|| blocking_pids::find(name, frame))
            .or_else(|| monitoring::find(name, frame))?;
        Some(FunctionInContext { udf, conversion: None })
    })
}

fn version(_: &Frame, _: &[ScalarValue]) -> Option<String> {
    Some(format!("PostgreSQL {SERVER_VERSION} on {}", std::env::consts::ARCH))
}

fn current_database(frame: &Frame, _: &[ScalarValue]) -> Option<String> {
    Some(frame.snapshot.image.catalog.database_name().to_owned())
}

fn current_user(frame: &Frame, _: &[ScalarValue]) -> Option<String> {
    Some(frame.facts.latest_user())
}

fn current_query(frame: &Frame, _: &[ScalarValue]) -> Option<String> {
    Some(
        frame
            .link
            .routines
            .scope
            .as_ref()
            .map_or(&frame.statement.text, |scope| &scope.client_text)
            .to_string(),
    )
}

fn trigger_depth(frame: &Frame, _: &[ScalarValue]) -> Option<i32> {
    frame.link.routines.scope.as_ref().map_or(0, |scope| scope.trigger_depth()).try_into().ok()
}

fn cluster_id(frame: &Frame, _: &[ScalarValue]) -> Option<String> {
    Some(frame.engine.catalog.cluster().map_or(String::new(), |id| id.to_string()))
}

/// `current_setting(name [, missing_ok])`.
fn current_setting(frame: &Frame, values: &[ScalarValue]) -> Result<Option<String>, Error> {
    let name = values.first().and_then(|name| name.try_as_str().flatten());
    let missing_ok = values.get(1) == Some(&true.into());
    frame.facts.read_settings(|settings| match name.map(|name| settings.show(name)).transpose() {
        Err(_) if missing_ok => Ok(None),
        value => Ok(value?.map(str::to_owned)),
    })
}

fn current_schema(frame: &Frame, _: &[ScalarValue]) -> Option<String> {
    frame.path.creation_schema(&frame.snapshot.image).map(str::to_owned)
}

/// `current_schemas(include_implicit)`.
fn current_schemas(frame: &Frame, values: &[ScalarValue]) -> Option<Vec<String>> {
    let [ScalarValue::Boolean(Some(with_implied))] = values else { return None };
    let schemas = frame.path.existing(&frame.snapshot.image, *with_implied);
    Some(schemas.into_iter().map(str::to_owned).collect())
}
