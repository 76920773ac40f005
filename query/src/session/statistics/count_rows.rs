//! Counts the rows of changed tables before a statement reads their [estimates](crate::statistics::row_counts).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::{array::AsArray as _, datatypes::Int64Type};
use futures::future::BoxFuture;
use hypertide_meta::catalog::Table;
use hypertide_sql::parser::{Statement, parse};

use crate::{
    Error,
    session::{Frame, plan_query::plan_query},
    system_catalog::view_query::full_name,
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
    })
}

async fn count_table(frame: &Frame, table: &Table, deadline: Instant) -> Result<u64, Error> {
    let sql = format!("SELECT count(*) FROM {}", full_name(&table.schema, &table.name));
    let Statement::Query(query) = parse(&sql, |_| false)? else {
        unreachable!("the text is a query")
    };
    let mut frame = frame.for_constraint(&sql, &[]).at(Arc::clone(&frame.snapshot.image), deadline);
    frame.ctx = frame.ctx.without_statistics();
    let batches = plan_query(&frame, &query, &[]).await?.collect(&frame.ctx).await?;
    let counts =
        batches.iter().flat_map(|batch| batch.column(0).as_primitive::<Int64Type>().values());
    Ok(counts.sum::<i64>().unsigned_abs())
}
