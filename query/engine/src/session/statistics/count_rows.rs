//! Counts the rows of changed tables before a statement reads their [estimates](hypertide_runtime::statistics::row_counts).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::{array::AsArray as _, datatypes::Int64Type};
use futures::future::BoxFuture;
use hypertide_meta::{
    Image,
    catalog::{Reject, Table},
};
use hypertide_planner::query_plan::QueryPlan;
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::parser::one_statement;
use hypertide_system_catalog::view_query::full_name;

use crate::session::{
    Frame, Session, plan_query::plan_query, sizes::replica_reports::ReplicaReports,
};

/// Time after which a statement begins no further count.
const COUNTING_TIME: Duration = Duration::from_secs(1);
/// Time limit of one count.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns true if a statement may read estimates from this system table. Most queries of `pg_class` do not.
pub(in crate::session) fn reads_estimates(frame: &Frame, table: &str) -> bool {
    matches!(table, "pg_stat_all_tables" | "pg_stat_user_tables")
        || table == "pg_class" && frame.statement.text.to_ascii_lowercase().contains("reltuples")
}

/// Counts the tables that are due, as far as the time allows. The others keep their estimates.
///
/// The future is boxed, since the binder calls it and it calls the binder.
pub(in crate::session) fn count_outdated(frame: &Frame) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let catalog = &frame.snapshot.image.catalog;
        let counts = &frame.engine.waits.statistics.row_counts;
        let began = Instant::now();
        // The statement itself needs some of its time.
        let allowed = frame.deadline.saturating_duration_since(began) / 4;
        for table in counts.outdated(catalog) {
            if began.elapsed() >= allowed.min(COUNTING_TIME) {
                break;
            }
            let rows = count_table(frame, table, Instant::now() + allowed.min(COUNT_TIMEOUT)).await;
            let rows = rows.inspect_err(|error| {
                tracing::debug!("table {} keeps its estimate of rows: {error}", table.name)
            });
            counts.record(catalog, table.id, rows.ok());
        }
        if tokio::time::timeout(allowed.min(COUNTING_TIME), count_purged(frame)).await.is_err() {
            tracing::debug!("tables keep their estimates of dead rows: a data node is slow");
        }
    })
}

/// Asks data nodes for the rows that they store of the tables with dead rows.
async fn count_purged(frame: &Frame) {
    let catalog = &frame.snapshot.image.catalog;
    let counts = &frame.engine.waits.statistics.row_counts;
    let tables: Vec<_> =
        catalog.tables().filter(|table| counts.estimate(catalog, table.id).dead_rows > 0).collect();
    let chunks: Vec<_> = tables.iter().flat_map(|table| catalog.chunks_of(table.id)).collect();
    let reports = ReplicaReports::fetch(frame, &chunks).await.reports;
    for table in tables {
        let purged = catalog.chunks_of(table.id).filter_map(|chunk| {
            let stored = chunk.in_sync.iter().filter_map(|rid| reports.get(&(chunk.id, *rid)));
            Some(chunk.rows.saturating_sub(stored.map(|report| report.rows).max()?))
        });
        counts.record_purged(table.id, purged.sum());
    }
}

/// Plans a query of the committed rows that needs no rights and counts in no statistics. Also returns its context.
async fn plan_unseen(
    frame: &Frame,
    sql: &str,
    deadline: Instant,
) -> Result<(Arc<QueryPlan>, Frame), Error> {
    let mut frame = frame
        .for_constraint(sql, &[])
        .with_sort_keys()
        .at(Arc::clone(&frame.snapshot.image), deadline);
    frame.ctx = frame.ctx.without_statistics();
    Ok((plan_query(&frame, &one_statement(sql)?, &[]).await?, frame))
}

pub(super) async fn count_table(
    frame: &Frame,
    table: &Table,
    deadline: Instant,
) -> Result<u64, Error> {
    let sql = format!("SELECT count(*) FROM {}", full_name(&table.schema, &table.name));
    run_count(frame, &sql, deadline).await
}

impl Session {
    /// Counts the committed rows of a table that pass a condition, without regard to rights. Also returns the image of the count.
    pub fn count_unseen<'a>(
        &'a mut self,
        table: TableId,
        condition: &'a str,
    ) -> BoxFuture<'a, Result<(u64, Arc<Image>), Error>> {
        Box::pin(async move {
            let snapshot = self.fresh_snapshot().await?;
            let frame = self.frame_of(snapshot)?;
            let image = Arc::clone(&frame.snapshot.image);
            let table = image.catalog.table(table).ok_or(Reject::UnknownTable(table))?;
            let sql = format!(
                "SELECT count(*) FROM {} WHERE {condition}",
                full_name(&table.schema, &table.name)
            );
            Ok((run_count(&frame, &sql, self.commit_deadline()).await?, image))
        })
    }
}

async fn run_count(frame: &Frame, sql: &str, deadline: Instant) -> Result<u64, Error> {
    let (plan, frame) = plan_unseen(frame, sql, deadline).await?;
    let batches = plan.collect(&frame.ctx).await?;
    let counts =
        batches.iter().flat_map(|batch| batch.column(0).as_primitive::<Int64Type>().values());
    Ok(counts.sum::<i64>().unsigned_abs())
}
