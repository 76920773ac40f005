//! The databases with their failing jobs, broken tables and long waits for locks.
//!
//! A role sees the databases to which it may connect, and a member of `pg_monitor` sees all.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use chrono::Utc;
use hypertide_meta::{
    Image, MetaNode,
    catalog::{Catalog, Database, DatabaseId, Job, LockKey, Table},
};
use hypertide_proto::wire::meta::StatusReply;
use hypertide_runtime::access::{Object, Right, Rights};
use hypertide_write::waits::{
    LockTarget,
    survey::{SessionKey, SessionSurvey, WaitReport},
};
use serde_json::{Value, json};

use super::cluster_report::{may_monitor, shown_relation};

/// Duration from which a wait for a lock is a problem.
const LONG_WAIT_MS: i64 = 5000;

/// The catalog of one database, and the rights of the viewer in it.
struct ViewedDatabase {
    image: Arc<Image>,
    rights: Rights,
    may_connect: bool,
}

/// Lists the databases. With a status that reports broken chunks, it visits all chunks.
pub(super) fn describe_databases(
    image: &Image,
    rights: &Rights,
    status: Option<&StatusReply>,
) -> Value {
    let describe = |database: &Database| {
        let viewed = ViewedDatabase::open(image, rights, database)?;
        let catalog = &viewed.image.catalog;
        let failing = catalog.jobs().filter_map(|job| viewed.describe_failure(job));
        Some(json!({
            "name": database.name,
            "owner": database.owner,
            "is_template": database.is_template,
            "may_connect": viewed.may_connect,
            "tables": viewed.tables().count(),
            "failing_jobs": failing.collect::<Value>(),
            "broken_tables": status.map_or_else(Vec::new, |status| viewed.find_broken_tables(status)),
        }))
    };
    image.catalog.databases().filter_map(describe).collect()
}

/// Returns the sizes of tables by their ids, for each database by its name. It visits all chunks, and asks no node.
pub(super) fn measure_tables(image: &Image, rights: &Rights, node: &MetaNode) -> Value {
    let measure = |table: &Table| {
        let sizes = image.catalog.chunks_of(table.id).map(|chunk| node.reported_chunk_bytes(chunk));
        (table.id.0.to_string(), sizes.sum::<u64>())
    };
    let describe = |database: &Database| {
        let viewed = ViewedDatabase::open(image, rights, database)?;
        Some((database.name.clone(), viewed.tables().map(measure).collect::<Value>()))
    };
    image.catalog.databases().filter_map(describe).collect()
}

/// Lists the long waits that `pg_stat_activity` would show the role, with the sessions in their way.
pub(super) fn describe_lock_waits(
    catalog: &Catalog,
    rights: &Rights,
    survey: &SessionSurvey,
) -> Value {
    let backends = survey.reports.values().flat_map(|report| &report.backends);
    let backends: BTreeMap<_, _> = backends.map(|backend| (backend.pid, backend)).collect();
    let waiting: BTreeSet<_> = survey.waits().map(|(session, _)| session).collect();
    let describe_blocker = |session| {
        let pid = survey.pid(session)?;
        let backend = backends.get(&pid);
        Some(json!({
            "pid": pid,
            "role": backend.map(|backend| &backend.role),
            "application": backend.map(|backend| &backend.activity.application),
        }))
    };
    let describe = |(session, wait): (SessionKey, &WaitReport)| {
        let ms = (Utc::now() - wait.began).num_milliseconds();
        let waiter = backends.get(&survey.pid(session)?);
        let is_shown =
            may_monitor(rights) || waiter.is_some_and(|own| rights.inherits_from(&own.role));
        (is_shown && ms >= LONG_WAIT_MS).then_some(())?;
        let (database, table) = locate_lock(catalog, wait.target);
        let mut blockers = survey.blocking_sessions(session, &wait.blockers);
        // Those ahead in the queue are not the cause.
        if !blockers.is_subset(&waiting) {
            blockers.retain(|blocker| !waiting.contains(blocker));
        }
        Some(json!({
            "ms": ms,
            "database": catalog.database(database)?.name,
            "table": table.map(|table| catalog.full_name(table)),
            "blockers": blockers.into_iter().filter_map(describe_blocker).collect::<Value>(),
        }))
    };
    survey.waits().filter_map(describe).collect()
}

fn locate_lock(catalog: &Catalog, target: LockTarget) -> (DatabaseId, Option<&Table>) {
    match target {
        LockTarget::Key(LockKey::Advisory { database, .. }, _) => (database, None),
        LockTarget::Row(id)
        | LockTarget::Key(
            LockKey::Table(id) | LockKey::ParentKey(id, _) | LockKey::Chunks(id, _),
            _,
        ) => (catalog.scope_of(id).database, catalog.table(id)),
    }
}

impl ViewedDatabase {
    /// Returns `None` if the database is hidden from the viewer.
    fn open(image: &Image, viewer: &Rights, database: &Database) -> Option<Self> {
        let image = image.with_scope(database.id.into());
        let rights = Rights::of_name(&image, viewer.name());
        let may_connect = (database.allows_connections || rights.is_superuser())
            && rights.allows(Right::Connect, Object::Database(&database.name));
        (may_connect || may_monitor(&rights)).then_some(Self { image, rights, may_connect })
    }

    fn tables(&self) -> impl Iterator<Item = &Table> {
        self.image.catalog.tables().filter(|table| self.may_measure(table))
    }

    fn may_measure(&self, table: &Table) -> bool {
        self.rights.allows(Right::Measure, shown_relation(&self.image.catalog, table).into())
    }

    /// Describes a job whose last run failed, if `job_errors` would show that.
    fn describe_failure(&self, job: &Job) -> Option<Value> {
        let error = job.error.as_ref()?;
        let catalog = &self.image.catalog;
        let is_shown = match job.table.and_then(|id| catalog.table(id)) {
            Some(table) => self.may_measure(table),
            None => self.rights.inherits_from(&job.owner) || may_monitor(&self.rights),
        };
        // An error may show values of the table.
        let error = self.may_connect.then_some(error);
        is_shown
            .then(|| json!({ "id": job.id.0, "work": catalog.describe_job(job), "error": error }))
    }

    fn find_broken_tables(&self, status: &StatusReply) -> Vec<Value> {
        if status.chunks.is_none_or(|all| all.unavailable + all.damaged + all.under_replicated == 0)
        {
            return Vec::new();
        }
        let catalog = &self.image.catalog;
        let damaged: BTreeSet<u64> = status.damaged.iter().map(|replica| replica.chunk).collect();
        let describe = |table: &Table| {
            let chunks = catalog.standings_of([table], |chunk| damaged.contains(&chunk.0));
            (chunks.unavailable + chunks.damaged + chunks.under_replicated > 0).then(|| {
                json!({
                    "id": table.id.0,
                    "name": catalog.full_name(table),
                    "unavailable": chunks.unavailable,
                    "damaged": chunks.damaged,
                    "under_replicated": chunks.under_replicated,
                })
            })
        };
        self.tables().filter_map(describe).collect()
    }
}
