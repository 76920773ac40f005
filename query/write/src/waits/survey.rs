//! Surveys: one question to each access node about its sessions, and the answers as one picture of the cluster.
//!
//! Questions and answers are MessagePack with named fields. A new field needs a default, and a new variant a cluster version.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use chrono::{DateTime, Utc};
use futures::future::join_all;
use hypertide_meta::catalog::{DatabaseId, LockOwner};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{AccessId, TableId, TxnId},
    version::ClusterVersion,
};
use hypertide_runtime::{
    Error,
    backends::{
        BackendReport, BackendSignal, Backends,
        slow_statements::SlowStatement,
        statement_totals::{ShapeKey, ShapeTotals},
    },
    statistics::{ResetTarget, StatisticsReport, column_samples::TableSample, node_load::NodeLoad},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Blocker, LockTarget, LockWaiter, WaitRegistry};

/// Time limit for an answer that needs no wait.
const ANSWER_TIMEOUT_MS: u64 = 1000;
/// Time limit for a read barrier and two looks at a lock.
const CONFIRM_TIMEOUT_MS: u64 = 3000;

/// A question to an access node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SessionQuestion {
    /// Lists sessions and waits.
    Waits,
    /// Also lists the backends.
    Activity,
    /// Lists only the backends and the counters.
    Statistics,
    ResetStatistics(ResetTarget),
    /// Lists only the results of ANALYZE in a database.
    Samples(DatabaseId),
    /// Lists only the slow statements.
    SlowStatements,
    /// Lists only the totals of statements.
    StatementTotals,
    ResetStatementTotals,
    /// Lists only the load.
    Load,
    /// Lists the sessions, and those of these waits that have looked at their locks again.
    Confirm(Vec<u64>),
    /// Lists only the backend with this pid, and sends it a signal unless it has another role than `only_role`.
    Signal {
        pid: i32,
        signal: BackendSignal,
        only_role: Option<String>,
    },
}

/// The answer of an access node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeReport {
    pub sessions: Vec<SessionReport>,
    /// Tables, sessions and pids of the writers whose locks only this node knows.
    pub writers: Vec<(TableId, LockOwner, i32)>,
    pub(crate) waits: Vec<WaitReport>,
    pub backends: Vec<BackendReport>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow: Vec<SlowStatement>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub totals: Vec<(ShapeKey, ShapeTotals)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) statistics: Option<StatisticsReport>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub samples: BTreeMap<TableId, TableSample>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<NodeLoad>,
}

/// A session with its open transactions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SessionReport {
    pub number: u64,
    pub pid: i32,
    pub transactions: Vec<TxnId>,
    /// A session of the same node whose client waits for the end of this one.
    pub(super) awaited_by: Option<u64>,
}

/// A wait, as of its newest look at the lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WaitReport {
    pub(super) id: u64,
    pub(super) session: u64,
    pub target: LockTarget,
    pub blockers: Vec<Blocker>,
    pub began: DateTime<Utc>,
    /// End of `deadlock_timeout`. The clocks of the nodes only choose the victim, so they need not agree.
    pub(super) expiry: DateTime<Utc>,
}

/// A session of the cluster: its access node and its number there.
pub type SessionKey = (AccessId, u64);

/// The answers of the access nodes.
#[derive(Debug, Default)]
pub struct SessionSurvey {
    pub reports: BTreeMap<AccessId, NodeReport>,
    /// Nodes that did not answer.
    pub silent: BTreeMap<AccessId, RpcError>,
    /// Sums of the counters, if the question asked for them.
    pub statistics: StatisticsReport,
    pids: BTreeMap<SessionKey, i32>,
    coordinators: BTreeMap<TxnId, SessionKey>,
    awaited: BTreeMap<SessionKey, SessionKey>,
}

impl SessionSurvey {
    pub(super) fn add(&mut self, node: AccessId, mut report: NodeReport) {
        if let Some(counters) = report.statistics.take() {
            self.statistics += counters;
        }
        for session in &report.sessions {
            let key = (node, session.number);
            self.pids.insert(key, session.pid);
            self.awaited.extend(session.awaited_by.map(|idle| ((node, idle), key)));
            self.coordinators.extend(session.transactions.iter().map(|txn| (*txn, key)));
        }
        self.reports.insert(node, report);
    }

    /// Returns all waits with their sessions.
    pub fn waits(&self) -> impl Iterator<Item = (SessionKey, &WaitReport)> {
        self.reports.iter().flat_map(|(node, report)| {
            report.waits.iter().map(|wait| ((*node, wait.session), wait))
        })
    }

    /// Returns the pid of a session; `None` if it has ended or its node is silent.
    pub fn pid(&self, session: SessionKey) -> Option<i32> {
        self.pids.get(&session).copied()
    }

    /// Returns the other session in which the client of this one runs a call.
    pub(super) fn awaited_session(&self, session: SessionKey) -> Option<SessionKey> {
        self.awaited.get(&session).copied()
    }

    /// Returns the sessions other than `waiter` that are behind some blockers. A transaction that has ended has none.
    pub fn blocking_sessions(
        &self,
        waiter: SessionKey,
        blockers: &[Blocker],
    ) -> BTreeSet<SessionKey> {
        let mut sessions = BTreeSet::new();
        for blocker in blockers {
            match blocker {
                Blocker::Transaction(txn) => sessions.extend(self.coordinators.get(txn).copied()),
                Blocker::Session(owner) => _ = sessions.insert((owner.access, owner.session)),
            }
        }
        sessions.remove(&waiter);
        sessions
    }
}

impl WaitRegistry {
    /// Asks all access nodes for a client, and warns it of those that do not answer.
    pub async fn survey_for(
        &self,
        client: &LockWaiter,
        question: SessionQuestion,
    ) -> SessionSurvey {
        let survey = self.survey(|_| Some(question.clone())).await;
        for node in survey.silent.keys() {
            client.warn_once(format!(
                "access node {node} does not respond: its sessions are not shown"
            ));
        }
        survey
    }

    /// Asks all access nodes for their backends and counters.
    pub async fn survey_statistics(&self, client: &LockWaiter) -> SessionSurvey {
        self.ask_about_counters(client, SessionQuestion::Statistics, "shown").await
    }

    /// Asks the access nodes for their slow statements; only this one unless `all_know` the question.
    pub async fn survey_slow_statements(&self, all_know: bool) -> SessionSurvey {
        self.survey(|node| {
            (all_know || node == self.own).then_some(SessionQuestion::SlowStatements)
        })
        .await
    }

    /// Asks the access nodes for their load; only this one while others may not know the question.
    pub async fn survey_load(&self) -> BTreeMap<AccessId, NodeLoad> {
        let all_know =
            self.catalog.image().catalog.cluster_version() >= ClusterVersion::APPLICATIONS;
        let survey = self
            .survey(|node| (all_know || node == self.own).then_some(SessionQuestion::Load))
            .await;
        survey.reports.into_iter().filter_map(|(node, report)| Some((node, report.load?))).collect()
    }

    /// Asks all access nodes for the results of ANALYZE in a database.
    pub async fn survey_samples(&self, client: &LockWaiter, database: DatabaseId) -> SessionSurvey {
        self.ask_about_counters(client, SessionQuestion::Samples(database), "shown").await
    }

    /// Asks all access nodes for the totals of their statements.
    pub async fn survey_statement_totals(&self, client: &LockWaiter) -> SessionSurvey {
        self.ask_about_counters(client, SessionQuestion::StatementTotals, "shown").await
    }

    /// Lets all access nodes forget these totals.
    pub async fn reset_statement_totals(&self, client: &LockWaiter) {
        self.ask_about_counters(client, SessionQuestion::ResetStatementTotals, "reset").await;
    }

    /// Sets counters to 0 on all access nodes.
    pub async fn reset_statistics(&self, client: &LockWaiter, target: ResetTarget) {
        self.ask_about_counters(client, SessionQuestion::ResetStatistics(target), "reset").await;
    }

    async fn ask_about_counters(
        &self,
        client: &LockWaiter,
        question: SessionQuestion,
        effect: &str,
    ) -> SessionSurvey {
        let since = match question {
            SessionQuestion::StatementTotals | SessionQuestion::ResetStatementTotals => {
                ClusterVersion::APPLICATIONS
            }
            SessionQuestion::Samples(_) => ClusterVersion::ROUTINES,
            _ => ClusterVersion::DATABASES,
        };
        let all_count = self.catalog.image().catalog.cluster_version() >= since;
        let survey =
            self.survey(|node| (all_count || node == self.own).then(|| question.clone())).await;
        for node in self.nodes().iter().filter(|node| !survey.reports.contains_key(node)) {
            let reason = if all_count { "does not respond" } else { "may have an older version" };
            client
                .warn_once(format!("access node {node} {reason}: its statistics are not {effect}"));
        }
        survey
    }

    /// Sends a signal to a backend of any access node, unless it has another role than `only_role`. Returns its role; `None` if
    /// there is no such backend.
    pub async fn signal_backend(
        &self,
        pid: i32,
        signal: BackendSignal,
        only_role: Option<String>,
    ) -> Result<Option<String>, Error> {
        let Some(node) = self.nodes().into_iter().find(|node| Backends::has_pid(*node, pid)) else {
            return Ok(None);
        };
        let answer = self.ask(node, SessionQuestion::Signal { pid, signal, only_role }).await;
        let mut report = answer.map_err(|error| {
            Error::of("57P03", format_args!("access node {node} of PID {pid} does not respond"))
                .with_detail(error)
        })?;
        Ok(report.backends.pop().map(|backend| backend.role))
    }

    /// Asks the nodes for which there is a question, all at once.
    pub(super) async fn survey(
        &self,
        question_for: impl Fn(AccessId) -> Option<SessionQuestion>,
    ) -> SessionSurvey {
        let mut asked = Vec::new();
        for node in self.nodes() {
            if let Some(question) = question_for(node) {
                asked.push(async move { (node, self.ask(node, question).await) });
            }
        }
        let mut survey = SessionSurvey::default();
        for (node, answer) in join_all(asked).await {
            match answer {
                Ok(report) => survey.add(node, report),
                Err(error) => _ = survey.silent.insert(node, error),
            }
        }
        // A session that has gone on may have committed.
        self.catalog.hints().note_doubt();
        survey
    }

    /// Returns the access nodes, this one first.
    fn nodes(&self) -> Vec<AccessId> {
        std::iter::once(self.own)
            .chain(self.peers.iter().flat_map(|peers| peers.others()))
            .collect()
    }

    async fn ask(&self, node: AccessId, question: SessionQuestion) -> Result<NodeReport, RpcError> {
        let Some(peers) = self.peers.as_ref().filter(|_| node != self.own) else {
            return self.answer(question).await;
        };
        let waits = matches!(question, SessionQuestion::Confirm(_));
        let timeout_ms = ANSWER_TIMEOUT_MS + if waits { CONFIRM_TIMEOUT_MS } else { 0 };
        decode(&peers.ask(node, encode(&question)?, timeout_ms).await?)
    }

    async fn answer(&self, question: SessionQuestion) -> Result<NodeReport, RpcError> {
        Ok(match question {
            SessionQuestion::Waits => self.report(),
            SessionQuestion::StatementTotals => NodeReport {
                totals: self.backends.statement_totals().list(),
                ..NodeReport::default()
            },
            SessionQuestion::ResetStatementTotals => {
                self.backends.statement_totals().reset();
                NodeReport::default()
            }
            SessionQuestion::Load => NodeReport {
                load: Some(self.statistics.read_load(self.backends.latencies())),
                ..NodeReport::default()
            },
            SessionQuestion::SlowStatements => {
                NodeReport { slow: self.backends.slow_statements(), ..NodeReport::default() }
            }
            SessionQuestion::Activity => {
                let backends = self.backends.all().iter().map(|backend| backend.report()).collect();
                NodeReport { backends, ..self.report() }
            }
            SessionQuestion::Statistics => NodeReport {
                backends: self.backends.all().iter().map(|backend| backend.report()).collect(),
                statistics: Some(self.statistics.report()),
                ..NodeReport::default()
            },
            SessionQuestion::Samples(database) => NodeReport {
                samples: self
                    .statistics
                    .samples
                    .of_database(&self.catalog.image().catalog, database),
                ..NodeReport::default()
            },
            SessionQuestion::ResetStatistics(target) => {
                self.statistics.reset(target);
                NodeReport::default()
            }
            SessionQuestion::Confirm(ids) => {
                let deadline = Instant::now() + Duration::from_millis(CONFIRM_TIMEOUT_MS);
                // Waiters for tables and advisory locks look at the local catalog, which may lag.
                self.catalog.barrier(deadline).await?;
                let fresh = self.await_fresh_looks(&ids, deadline).await;
                let mut report = self.report();
                report.waits.retain(|wait| fresh.contains(&wait.id));
                report
            }
            SessionQuestion::Signal { pid, signal, only_role } => {
                let Some(backend) = self.backends.get(pid) else {
                    return Ok(NodeReport::default());
                };
                if only_role.is_none_or(|role| role == backend.role) {
                    backend.signal(signal);
                }
                NodeReport { backends: vec![backend.report()], ..NodeReport::default() }
            }
        })
    }
}

/// Answers the question of another access node.
pub(super) async fn answer_peer(
    registry: Option<Arc<WaitRegistry>>,
    body: Bytes,
) -> Result<Bytes, RpcError> {
    let stopping = || RpcError::new(Code::Unavailable, "this access node is shutting down");
    encode(&registry.ok_or_else(stopping)?.answer(decode(&body)?).await?)
}

fn encode(message: &impl Serialize) -> Result<Bytes, RpcError> {
    rmp_serde::to_vec_named(message)
        .map(Bytes::from)
        .map_err(|error| RpcError::new(Code::Internal, error))
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, RpcError> {
    rmp_serde::from_slice(body).map_err(|error| RpcError::new(Code::Invalid, error))
}
