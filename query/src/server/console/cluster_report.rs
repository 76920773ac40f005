//! Reports for the pages of the console. They show a role what the system views would show it.

use std::sync::Arc;

use hypertide_engine::Engine;
use hypertide_meta::{
    Image,
    catalog::{Archive, Catalog, Relation, Table},
};
use hypertide_proto::{
    ids::Rid,
    version::ClusterVersion,
    wire::meta::{NodeStatus, StatusReply, Transfer},
};
use hypertide_runtime::{
    Error,
    access::{Object, Right, Rights},
    statistics::DatabaseCounters,
};
use hypertide_write::{
    waits::{LockWaiter, survey::SessionQuestion},
    writer::blocking,
};
use serde_json::{Value, json};

use super::database_report::{describe_databases, describe_lock_waits};

/// Returns true if the role may see the state of the nodes and the work of others.
pub(super) fn may_monitor(rights: &Rights) -> bool {
    rights.allows(Right::Monitor, Object::View("nodes"))
}

/// Returns the nodes, archive, counters, databases and waits of the cluster, and the tables of the image's database.
pub(super) async fn overview(
    engine: &Engine,
    image: Arc<Image>,
    rights: Rights,
    certificate_days: Option<u64>,
) -> Result<Value, Error> {
    let status = async {
        may_monitor(&rights).then_some(())?;
        Some(engine.catalog.status().await)
    };
    let waiter = LockWaiter::new(&engine.waits);
    let activity = engine.waits.survey_for(&waiter, SessionQuestion::Activity);
    let (status, activity, survey) =
        tokio::join!(status, activity, engine.waits.survey_statistics(&waiter));
    blocking(move || {
        let catalog = &image.catalog;
        let mut sum = DatabaseCounters::default();
        survey.statistics.databases.values().for_each(|counters| sum += *counters);
        let tables = catalog.tables().filter_map(|table| describe_table(catalog, &rights, table));
        Ok(json!({
            "cluster": status.as_ref().map(|status| describe_cluster(&image, status)),
            "certificate_days": certificate_days,
            "counters": {
                "nodes": survey.reports.keys().map(ToString::to_string).collect::<Value>(),
                "statements": sum.statements,
                "rows": sum.tables.inserted + sum.tables.updated + sum.tables.deleted,
            },
            "tables": tables.collect::<Value>(),
            "databases": describe_databases(&image, &rights, status.as_ref()),
            "lock_waits": describe_lock_waits(catalog, &rights, &activity),
        }))
    })
    .await
}

fn describe_cluster(image: &Image, status: &StatusReply) -> Value {
    let catalog = &image.catalog;
    let chunks = status.chunks.unwrap_or_default();
    let name_of = |rid: Rid| catalog.data_node(rid.node).map(|node| &node.name);
    let copy = |transfer: &Transfer| {
        json!({
            "chunk": status.chunk_names.get(&transfer.chunk),
            "source": transfer.source.map(Rid::from).and_then(name_of),
            "target": transfer.target.map(Rid::from).and_then(name_of),
            "reason": transfer.reason,
            "phase": transfer.phase,
            "bytes": transfer.bytes,
            "error": transfer.error,
        })
    };
    json!({
        "leader": status.leader,
        "version": status.cluster_version,
        "nodes": status.nodes.iter().map(describe_node).collect::<Value>(),
        "chunks": {
            "total": chunks.total,
            "under_replicated": chunks.under_replicated,
            "joining": chunks.joining,
            "damaged": chunks.damaged,
            "unavailable": chunks.unavailable,
        },
        "unreplicated": { "count": status.unreplicated_table_count, "names": status.unreplicated_tables },
        "copies": status.transfers.iter().map(copy).collect::<Value>(),
        "last_backup": catalog.last_backup_ms(),
        "archive": catalog.archive().map(|archive| describe_archive(image, archive)),
    })
}

fn describe_archive(image: &Image, archive: &Archive) -> Value {
    json!({
        "location": archive.settings.location,
        "state": archive.state(),
        "range": archive.timeline.ranges.last().map(|ends| ends.map(|end| end.time_ms)),
        "gaps": archive.timeline.ranges.len().saturating_sub(1),
        "lag_ms": image.archive_lag().map(|lag| lag.as_secs_f64() * 1000.0),
        "every_ms": archive.settings.every_ms,
        "cold_chunks": image.catalog.cold_chunk_count(),
        "error": archive.last_error(),
    })
}

fn describe_node(node: &NodeStatus) -> Value {
    let failures =
        node.failed_tasks.iter().map(|failed| format!("{}: {}", failed.task, failed.error));
    json!({
        "name": node.name,
        "role": node.role,
        "state": node.state,
        "membership": node.membership,
        "address": if node.pg.is_empty() { &node.rpc } else { &node.pg },
        "chunks": node.chunks,
        "rows": node.rows,
        "bytes": node.bytes,
        "free_bytes": node.free_bytes,
        "version": node.program_version,
        "failures": failures.collect::<Value>(),
    })
}

/// Returns the relation as which users know a table.
pub(super) fn shown_relation<'a>(catalog: &'a Catalog, table: &'a Table) -> Relation<'a> {
    catalog
        .cagg_stored_in(table.id)
        .map_or(Relation::Table(table), |cagg| Relation::View(cagg.view))
}

/// Describes a table; `None` if the role may not measure it.
fn describe_table(catalog: &Catalog, rights: &Rights, table: &Table) -> Option<Value> {
    let relation = shown_relation(catalog, table);
    let kind = match table.hypertable() {
        _ if relation.id() != table.id => "continuous aggregate",
        Some(_) => "hypertable",
        None => relation.kind(),
    };
    rights.allows(Right::Measure, relation.into()).then(|| {
        let copies = table.copies.filter(|own| usize::from(*own) < catalog.data_nodes().count());
        json!({
            "id": table.id.0,
            "schema": relation.schema(),
            "name": relation.name(),
            "kind": kind,
            "chunks": catalog.chunk_count(table.id),
            "replicas": table.hypertable().map(|made| made.replication_factor).or(copies),
        })
    })
}

/// Returns the latest slow statements of all access nodes.
pub(super) async fn slow_statements(engine: &Engine, image: &Image, rights: &Rights) -> Value {
    let all_know = image.catalog.cluster_version() >= ClusterVersion::ROUTINES;
    let survey = engine.waits.survey_slow_statements(all_know).await;
    let own = image.catalog.role_id(rights.name());
    let all = survey
        .reports
        .iter()
        .flat_map(|(node, report)| report.slow.iter().map(move |slow| (node, slow)));
    let shown = all.filter(|(_, slow)| may_monitor(rights) || Some(slow.role_id) == own);
    let described = shown.map(|(node, slow)| {
        json!({
            "node": node.to_string(),
            "role": slow.role,
            "database": image.catalog.database(slow.database).map(|database| &database.name),
            "sql": slow.statement,
            "began": slow.began.timestamp_millis(),
            "ms": slow.took_ms,
        })
    });
    described.collect()
}
