//! The server side of the web console: answers its requests in JSON, with the rights of the role that has logged in.
//!
//! Reports about the cluster use the local catalog, so they also work without a majority of the access nodes.

mod browser_logins;
mod chunk_map;
mod cluster_report;
mod database_report;
mod editor_session;
mod load_history;
mod script;

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::{Instant, SystemTime},
};

use chrono::Utc;
use futures::future::BoxFuture;
use hypertide_engine::Engine;
use hypertide_meta::MetaNode;
use hypertide_promql::StepRange;
use hypertide_proto::tls::{Caller, Identity};
use hypertide_runtime::{Error, access::Rights};
use hypertide_write::writer::blocking;
use serde::Deserialize;
use serde_json::json;
use tokio_util::sync::CancellationToken;

pub(super) use self::script::ScriptSession;
use self::{
    browser_logins::{BrowserLogin, BrowserLogins, lock},
    chunk_map::MapWindow,
    editor_session::EditorSession,
    load_history::{ClusterLoad, HistorySpan, LoadHistory},
    script::Script,
};
use super::promql::{LOOKBACK_MS, PromqlRequest, QUERY_TIMEOUT, promql_error};

/// Steps and series of a PromQL query in the editor.
const PROMQL_STEPS: i64 = 240;
const PROMQL_SERIES_MAX: usize = 400;

/// The console of an access node.
#[derive(Debug)]
pub struct Console {
    engine: Arc<Engine>,
    identity: Option<Arc<Identity>>,
    logins: BrowserLogins,
    node: Arc<MetaNode>,
    history: Mutex<LoadHistory>,
}

/// The body of a request. It has no `Debug`, because it may hold a password.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ConsoleRequest {
    /// Asks whether a login needs a password.
    Hello {},
    LogIn {
        role: String,
        password: String,
        database: String,
    },
    LogOut {},
    Overview {},
    SwitchDatabase {
        database: String,
    },
    Sizes {},
    History {
        span: HistorySpan,
    },
    ChunkMap(MapWindow),
    SlowStatements {},
    /// Runs statements in a session that ends with the request.
    Query {
        sql: String,
    },
    /// Runs statements in the session of the editor, which lasts.
    Run {
        sql: String,
    },
    /// Runs PromQL over so many seconds before now.
    Promql {
        query: String,
        seconds: u32,
    },
    /// Cancels the statement of the editor.
    Cancel {},
    /// Plans a statement that some role ran in some database.
    Plan {
        sql: String,
        role: String,
        database: String,
    },
}

impl Console {
    /// Creates the console. Without an identity the cluster is open.
    #[must_use]
    pub fn new(
        engine: &Arc<Engine>,
        node: &Arc<MetaNode>,
        identity: Option<Arc<Identity>>,
    ) -> Self {
        let logins = BrowserLogins::new(Arc::clone(engine), identity.as_ref());
        Self {
            engine: Arc::clone(engine),
            identity,
            logins,
            node: Arc::clone(node),
            history: Mutex::default(),
        }
    }

    /// Records the load of the cluster until the future is dropped.
    pub async fn record_history(&self) -> Infallible {
        let began = Instant::now();
        loop {
            let next_round = tokio::time::sleep(load_history::ROUND);
            let uptime = began.elapsed();
            let access = self.engine.waits.survey_load().await;
            let data_memory = self
                .engine
                .catalog
                .image()
                .catalog
                .data_nodes()
                .filter_map(|data| Some((data.id(), self.node.reported_memory_bytes(data.rid)?)))
                .collect();
            let at_ms = Utc::now().timestamp_millis();
            lock(&self.history).add(ClusterLoad { at_ms, uptime, access, data_memory });
            next_round.await;
        }
    }

    /// Answers a request that came with this token of a login. Dropping the future cancels its statement.
    pub fn answer<'a>(
        &'a self,
        caller: &'a Caller,
        token: &'a str,
        body: &'a [u8],
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(self.dispatch(caller, token, body))
    }

    /// Returns an error in JSON.
    #[must_use]
    pub fn describe_error(error: &Error) -> String {
        json!({ "error": script::error_object(error) }).to_string()
    }

    async fn dispatch(&self, caller: &Caller, token: &str, body: &[u8]) -> Result<String, Error> {
        let request = serde_json::from_slice(body)
            .map_err(|error| Error::of("08P01", format_args!("invalid request: {error}")))?;
        let login = || self.logins.find(token, caller);
        let answer = match request {
            ConsoleRequest::Hello {} => json!({ "secured": self.identity.is_some() }),
            ConsoleRequest::LogIn { role, password, database } => {
                json!({ "token": self.logins.log_in(&role, password, database, caller).await? })
            }
            ConsoleRequest::LogOut {} => json!({ "ended": self.logins.log_out(token) }),
            ConsoleRequest::Overview {} => {
                let (image, rights) = login()?.view_catalog(&self.engine)?;
                cluster_report::overview(&self.engine, image, rights, self.certificate_days())
                    .await?
            }
            ConsoleRequest::SwitchDatabase { database } => {
                json!({ "token": self.logins.switch_database(token, database, caller).await? })
            }
            ConsoleRequest::Sizes {} => {
                let (image, rights) = login()?.view_catalog(&self.engine)?;
                let node = Arc::clone(&self.node);
                blocking(move || Ok(database_report::measure_tables(&image, &rights, &node)))
                    .await?
            }
            ConsoleRequest::History { span } => {
                let (image, rights) = login()?.view_catalog(&self.engine)?;
                lock(&self.history).describe(
                    span,
                    &image.catalog,
                    cluster_report::may_monitor(&rights),
                )
            }
            ConsoleRequest::ChunkMap(window) => {
                let (image, rights) = login()?.view_catalog(&self.engine)?;
                blocking(move || chunk_map::draw(&image.catalog, &rights, &window)).await?
            }
            ConsoleRequest::SlowStatements {} => {
                let (image, rights) = login()?.view_catalog(&self.engine)?;
                cluster_report::slow_statements(&self.engine, &image, &rights).await
            }
            ConsoleRequest::Query { sql } => {
                let session = login()?.open_session(&self.engine, caller)?;
                return run_and_close(session, Script::Statements(sql)).await;
            }
            ConsoleRequest::Run { sql } => {
                let editor = login()?.open_editor(&self.engine, caller)?;
                return editor.run(Script::Statements(sql)).await;
            }
            ConsoleRequest::Promql { query, seconds } => {
                let session = login()?.open_session(&self.engine, caller)?;
                return run_promql(session, query, i64::from(seconds) * 1000).await;
            }
            ConsoleRequest::Cancel {} => json!({ "cancelled": login()?.cancel_editor() }),
            ConsoleRequest::Plan { sql, role, database } => {
                let login = login()?;
                let session = self.open_for_plan(&login, caller, &role, &database)?;
                return run_and_close(session, Script::Plan(sql)).await;
            }
        };
        Ok(answer.to_string())
    }

    /// Opens a session of a statement's own role. Planning may call that role's functions, which must not get the rights of
    /// the viewer.
    fn open_for_plan(
        &self,
        login: &BrowserLogin,
        caller: &Caller,
        role: &str,
        database: &str,
    ) -> Result<ScriptSession, Error> {
        Rights::of_name(&self.engine.catalog.image(), &login.role.name).check_member(role)?;
        ScriptSession::open(&self.engine, &login.role.name, role, database, caller)
    }

    /// Returns the whole days until the certificate of this node expires.
    fn certificate_days(&self) -> Option<u64> {
        let left = self.identity.as_ref()?.trusted_until().duration_since(SystemTime::now());
        Some(left.map_or(0, |left| left.as_secs() / (24 * 3600)))
    }
}

async fn run_and_close(session: ScriptSession, script: Script) -> Result<String, Error> {
    let editor = EditorSession::start(session, CancellationToken::new());
    let answer = editor.run(script).await;
    editor.close().await;
    answer
}

async fn run_promql(session: ScriptSession, text: String, span_ms: i64) -> Result<String, Error> {
    let now = Utc::now().timestamp_millis();
    let steps = match span_ms {
        0 => StepRange::instant(now),
        _ => StepRange::range(now - span_ms, now, span_ms / PROMQL_STEPS).map_err(promql_error)?,
    };
    let request =
        PromqlRequest { text, steps, lookback_ms: LOOKBACK_MS, limit: Some(PROMQL_SERIES_MAX) };
    let threads = Arc::clone(&session.session.engine().sessions);
    threads
        .run(Box::pin(request.run(session, QUERY_TIMEOUT)))
        .await
        .map_err(|error| Error::of("57P01", error))?
}
