//! Takes the [profiles](TableProfile) of tables: for ANALYZE, and in the background for the tables of joins.
//!
//! A sample costs the same for any large table: it reads some blocks of some chunks, and keeps some of their rows.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::{
    array::{AsArray as _, RecordBatch, UInt64Array},
    compute::{concat_batches, take_record_batch},
    datatypes::{Int64Type, Schema},
};
use datafusion::{
    catalog::Session as _,
    common::tree_node::{TreeNode as _, TreeNodeRecursion},
    datasource::provider_as_source,
    error::Result,
    functions_aggregate::expr_fn::count,
    logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, lit},
    physical_plan::{collect, execute_stream},
};
use futures::{TryStreamExt as _, future::join_all};
use hypertide_distributed::{ChunkScanExec, ScanRows, ScanSpec, scanned_field};
use hypertide_meta::catalog::Table;
use hypertide_proto::ids::TableId;
use hypertide_runtime::statistics::{
    NodeStatistics,
    column_samples::estimate_distinct,
    table_profiles::{ProfileNeed, TableProfile},
};
use hypertide_storage::{SampleShares, batch::bytes_of};

use crate::{
    context::QueryContext, filtered_scan::FilteredTable, rules::LARGE_QUERY_ROWS,
    stored_table::StoredTable,
};

/// Number of rows in a table from which the order of its joins matters.
pub(crate) const LARGE_TABLE_ROWS: u64 = 10_000;
/// Greatest number of chunks that a sample reads, and the same for rows.
const READ_CHUNKS_MAX: usize = 64;
const READ_ROWS_MAX: f64 = 500_000.0;
/// Rows of a sample, as in PostgreSQL, and the size at which it ends earlier.
const SAMPLE_ROWS: f64 = 30_000.0;
const SAMPLE_BYTES_MAX: usize = 32 << 20;
/// The same for the part of it that a profile keeps.
const KEPT_ROWS: usize = 1024;
const KEPT_BYTES_MAX: usize = 256 << 10;
/// Share of distinct values among the rows that were read, from which the other blocks are taken to have other values.
const GROWING_SHARE: f64 = 0.02;
/// Time limit for a sample in the background, which is also the pause after a failure.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a statement waits for profiles that are missing.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// Starts the samples that are due for the tables of a plan, if it has so many scans and one of a large table. With fewer scans,
/// only the number of groups in a very large table matters.
pub(crate) async fn refresh_profiles(
    plan: &LogicalPlan,
    scans_min: usize,
    ctx: &QueryContext,
) -> Result<()> {
    let statement = ctx.statement();
    let (mut scans, mut has_groups) = (Vec::new(), false);
    plan.apply(|node| {
        has_groups |= match node {
            LogicalPlan::Aggregate(own) => {
                !own.group_expr.is_empty() || own.aggr_expr.iter().any(is_distinct_call)
            }
            other => matches!(other, LogicalPlan::Distinct(_)),
        };
        if let LogicalPlan::TableScan(scan) = node {
            scans.extend(StoredTable::of_scan(scan).map(|own| own.table().id));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    let rows_min = if scans.len() < scans_min { LARGE_QUERY_ROWS } else { LARGE_TABLE_ROWS };
    if (scans.len() < scans_min && !has_groups) || !statement.uses_statistics {
        return Ok(());
    }
    let catalog = &statement.catalog.image().catalog;
    let profiles = &statement.statistics.profiles;
    let sizes: BTreeMap<_, _> =
        scans.into_iter().map(|id| (id, catalog.written(id).rows)).collect();
    if sizes.values().all(|rows| *rows < rows_min) {
        return Ok(());
    }
    let deadline = Instant::now() + SAMPLE_TIMEOUT;
    let mut urgent = Vec::new();
    for id in sizes.into_keys().filter(|id| catalog.table(*id).is_some()) {
        let Some(need) = profiles.claim(catalog, id, deadline) else { continue };
        let sampling = sample_in_background(
            id,
            Arc::clone(&statement.statistics),
            ctx.for_background(deadline),
        );
        let task =
            statement.queries.handle().spawn(tokio::time::timeout_at(deadline.into(), sampling));
        urgent.extend((need == ProfileNeed::Urgent).then_some(task));
    }
    let wait = WAIT_MAX.min(statement.deadline.saturating_duration_since(Instant::now()) / 4);
    if tokio::time::timeout(wait, join_all(urgent)).await.is_err() {
        tracing::debug!("planning a statement before its tables are sampled");
    }
    Ok(())
}

fn is_distinct_call(expr: &Expr) -> bool {
    matches!(expr.clone().unalias(), Expr::AggregateFunction(call) if call.params.distinct)
}

async fn sample_in_background(id: TableId, statistics: Arc<NodeStatistics>, ctx: QueryContext) {
    let _turn = statistics.profiles.sampling.lock().await;
    if let Some(table) = ctx.statement().snapshot.image.catalog.table(id)
        && let Err(error) = sample_table(table, &statistics, &ctx).await
    {
        tracing::debug!("table {} keeps its profile: {error}", table.name);
    }
}

/// Records the profile of a table, and returns the whole sample.
pub async fn sample_table(
    table: &Table,
    statistics: &NodeStatistics,
    ctx: &QueryContext,
) -> Result<RecordBatch> {
    let began = Instant::now();
    let catalog = &ctx.statement().snapshot.image.catalog;
    let chunks =
        catalog.chunks_of(table.id).filter(|own| own.rows > 0).map(|own| (own.id, own.rows));
    let chunks = BTreeMap::from_iter(choose_scattered(chunks, |(id, _)| id.0, READ_CHUNKS_MAX));
    let stored = StoredTable::new(table);
    let rows = stored.rows_among(&[], ctx.statement(), &|id| chunks.contains_key(&id))?;
    let live = count_rows(stored, rows.clone(), ctx).await? as f64;
    let written = catalog.written(table.id);
    let live_rows = live * written.rows as f64 / chunks.values().sum::<u64>().max(1) as f64;
    let read = live.clamp(1.0, READ_ROWS_MAX);
    let shares = SampleShares { blocks: read / live.max(1.0), rows: (SAMPLE_ROWS / read).min(1.0) };
    let all = read_sample(table, &rows, shares, ctx).await?;
    let mut distinct = Vec::new();
    for (column, values) in table.columns.columns.iter().zip(all.columns()) {
        let found = estimate_distinct(column, values, read)?;
        distinct.push(if found > GROWING_SHARE * read { found * live_rows / read } else { found });
        tokio::task::yield_now().await;
    }
    let kept = KEPT_ROWS.min(all.num_rows() * KEPT_BYTES_MAX / bytes_of(&all).max(KEPT_BYTES_MAX));
    let kept = choose_scattered(0..all.num_rows() as u64, |row| *row, kept);
    let sample = take_record_batch(&all, &UInt64Array::from_iter_values(kept))?;
    let profile = TableProfile { sample, distinct, live_rows: live_rows.round() as u64, written };
    statistics.profiles.record(catalog, table.id, profile, began.elapsed());
    Ok(all)
}

/// Chooses items by the hashes of their numbers. Equal steps might always meet the same series.
fn choose_scattered<T>(
    items: impl Iterator<Item = T>,
    number: impl Fn(&T) -> u64,
    count: usize,
) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_by_cached_key(|item| xxhash_rust::xxh3::xxh3_64(&number(item).to_le_bytes()));
    items.truncate(count);
    items
}

async fn count_rows(table: StoredTable, rows: ScanRows, ctx: &QueryContext) -> Result<i64> {
    let table = FilteredTable { table, rows, tested_terms: 0, has_single_groups: false };
    let source = provider_as_source(Arc::new(table));
    let plan = LogicalPlanBuilder::scan("sampled", source, Some(Vec::new()))?
        .aggregate(Vec::<Expr>::new(), [count(lit(1_i64))])?
        .build()?;
    let counts = collect(ctx.create_physical_plan(&plan).await?, Arc::clone(ctx.task())).await?;
    Ok(counts.iter().flat_map(|batch| batch.column(0).as_primitive::<Int64Type>().values()).sum())
}

async fn read_sample(
    table: &Table,
    rows: &ScanRows,
    shares: SampleShares,
    ctx: &QueryContext,
) -> Result<RecordBatch> {
    let scan = ChunkScanExec::planned(
        ScanSpec { sample: Some(shares), ..ScanSpec::of(table, None) },
        rows,
    );
    let mut stream = execute_stream(ctx.distribute_plan(Arc::new(scan))?, Arc::clone(ctx.task()))?;
    let (mut batches, mut bytes) = (Vec::new(), 0);
    while bytes < SAMPLE_BYTES_MAX
        && let Some(batch) = stream.try_next().await?
    {
        bytes += bytes_of(&batch);
        batches.push(batch);
    }
    let fields =
        table.columns.columns.iter().map(|own| scanned_field(own).with_name(own.stored_name()));
    Ok(concat_batches(&Arc::new(Schema::new(fields.collect::<Vec<_>>())), &batches)?)
}
