//! `pg_stat_activity`: the backends of all access nodes.

pub(crate) mod encryption;
pub mod prepared;

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use hypertide_meta::catalog::Database;
use hypertide_runtime::{
    TransactionStatus,
    access::{Object, Right},
    backends::{Activity, BackendReport, Protocol},
};
use hypertide_write::waits::{LockTarget, survey::SessionSurvey};

use crate::{
    row_source::SystemTableContext, typed_row::typed_row, views::locks::transaction_number,
};

/// Text in place of a statement of another role.
const HIDDEN: &str = "<insufficient privilege>";

typed_row! {
    /// Row of `pg_stat_activity`. It hides the work of another role, unless the current one may monitor the cluster.
    pub(crate) struct ActivityRow {
        datid: Option<Int8>,
        datname: Option<Text>,
        pid: Int4,
        leader_pid: Option<Int4> = None,
        usesysid: Int8,
        usename: Text,
        application_name: Option<Text>,
        client_addr: Option<Text>,
        client_hostname: Option<Text> = None,
        client_port: Option<Int4>,
        backend_start: Option<TimestampTz>,
        xact_start: Option<TimestampTz>,
        query_start: Option<TimestampTz>,
        state_change: Option<TimestampTz>,
        wait_event_type: Option<Text>,
        wait_event: Option<Text>,
        state: Option<Text>,
        backend_xid: Option<Xid>,
        backend_xmin: Option<Xid>,
        query_id: Option<Int8> = None,
        query: Text,
        backend_type: Text,
    }
}

pub(crate) fn activity(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<ActivityRow> {
    let rights = context.rights;
    let sees_all = rights.allows(Right::Monitor, Object::View("pg_stat_activity"));
    let awaited: BTreeMap<i32, LockTarget> = survey
        .waits()
        .filter_map(|(session, wait)| Some((survey.pid(session)?, wait.target)))
        .collect();
    let sessions = survey.reports.values().flat_map(|report| &report.sessions);
    let writers: BTreeMap<i32, i64> = sessions
        .filter_map(|own| Some((own.pid, as_xid(transaction_number(*own.transactions.first()?)))))
        .collect();
    let mut rows = Vec::new();
    for backend in survey.reports.values().flat_map(|report| &report.backends) {
        let visible = sees_all || backend.role == rights.name();
        // Older programs report no database.
        let database =
            context.snapshot.image.catalog.database(backend.activity.database.unwrap_or_default());
        rows.push(ActivityRow {
            backend_xid: writers.get(&backend.pid).copied(),
            ..row(backend, database, awaited.get(&backend.pid), visible)
        });
    }
    rows
}

fn row(
    backend: &BackendReport,
    database: Option<&Database>,
    awaited: Option<&LockTarget>,
    visible: bool,
) -> ActivityRow {
    let activity = &backend.activity;
    let shown = |time: DateTime<Utc>| visible.then(|| time.timestamp_micros());
    let client = backend.client.filter(|_| visible);
    let wait = match awaited {
        _ if !visible => None,
        Some(lock) => Some(("Lock", lock.lock_type())),
        None if activity.is_queued && activity.active => Some(("IPC", "AdmissionQueue")),
        None => (!activity.active).then_some(("Client", "ClientRead")),
    };
    ActivityRow {
        datid: database.map(|database| database.id.oid().into()),
        datname: database.map(|database| database.name.clone()),
        pid: backend.pid.into(),
        usesysid: backend.role_id.0.into(),
        usename: backend.role.clone(),
        application_name: visible.then(|| activity.application.clone()),
        client_addr: client.map(|client| client.ip().to_string()),
        client_port: client.map(|client| client.port().into()),
        backend_start: shown(backend.began),
        xact_start: activity.transaction_began.and_then(shown),
        query_start: activity.statement_began.and_then(shown),
        state_change: shown(activity.changed),
        wait_event_type: wait.map(|(kind, _)| kind.into()),
        wait_event: wait.map(|(_, event)| event.into()),
        backend_xid: None,
        backend_xmin: activity.snapshot.map(|csn| as_xid(csn.index())),
        state: visible.then(|| state(activity).into()),
        query: if visible { activity.statement.as_str() } else { HIDDEN }.into(),
        backend_type: match backend.protocol {
            Protocol::Postgres { .. } => "client backend".into(),
            Protocol::Flight => "flight call".into(),
        },
    }
}

fn state(activity: &Activity) -> &'static str {
    match activity.status {
        _ if activity.active => "active",
        TransactionStatus::Idle => "idle",
        TransactionStatus::Open => "idle in transaction",
        TransactionStatus::Failed => "idle in transaction (aborted)",
    }
}

/// Returns the 32 bits of a number that an `xid` can hold.
fn as_xid(number: u64) -> i64 {
    (number as u32).into()
}
