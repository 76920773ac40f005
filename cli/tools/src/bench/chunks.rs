//! `bench chunks`: measures whether statements on one chunk, and idle nodes, are affected by the number of other chunks.

use std::time::{Duration, Instant};

use anyhow::Context;
use hypertide_client::locate::Target;
use rand::RngExt as _;
use tokio_postgres::Client;

use super::{
    query::{millis, percentile},
    usage::Watch,
};

/// Number of chunks that one INSERT creates.
const CHUNKS_AT_ONCE: i64 = 500;
/// Number of runs of each statement for one median.
const RUNS: usize = 200;
/// Time over which the processor time of idle nodes is averaged.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Hypertable to create. It must not exist.
    #[arg(long, default_value = "many_chunks")]
    table: String,
    /// Number of chunks at the end, each with one row.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(i64).range(10..))]
    chunks: i64,
    /// Time in seconds for which the measurements are repeated at the end. Data nodes write the file of a chunk a minute
    /// after its first row, and are idle only after that.
    #[arg(long, default_value_t = 300)]
    idle_seconds: u64,
    #[command(flatten)]
    target: Target,
    /// PostgreSQL address of an access node [default: that of the cluster that --dir or --access selects].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pg: Option<String>,
}

/// Lets a table grow tenfold again and again, and prints the times of statements at each size.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let Args { table, chunks: wanted, .. } = &args;
    let client = args.target.pg(args.pg.clone()).await?.connect("hypertide bench").await?;
    let create = format!(
        "CREATE TABLE {table} (time bigint NOT NULL, value int); \
         SELECT create_distributed_hypertable('{table}', 'time', chunk_time_interval => 1, replication_factor => 1)"
    );
    client.batch_execute(&create).await.context("create the table")?;
    let (start, mut chunks) = (Instant::now(), 0);
    let elapsed = || start.elapsed().as_secs();
    while chunks < *wanted {
        let next = (chunks * 10).clamp(10, *wanted);
        while chunks < next {
            let last = next.min(chunks + CHUNKS_AT_ONCE) - 1;
            let fill = format!("INSERT INTO {table} SELECT generate_series({chunks}, {last}), 0");
            client.batch_execute(&fill).await.context("create chunks")?;
            chunks = last + 1;
        }
        say!("{:4} s: {}", elapsed(), statement_times(&client, table, chunks).await?);
    }
    let end = Instant::now() + Duration::from_secs(args.idle_seconds);
    while Instant::now() < end {
        let watch = Watch::start(args.target.dir.as_deref())?;
        tokio::time::sleep(IDLE_INTERVAL).await;
        let busy = 100.0 * watch.finish(0).seconds() / IDLE_INTERVAL.as_secs_f64();
        let times = statement_times(&client, table, chunks).await?;
        match args.target.dir {
            Some(_) => {
                say!("{:4} s: {times}; idle, all nodes use {busy:.0} % of a core", elapsed())
            }
            None => say!("{:4} s: {times}", elapsed()),
        }
    }
    Ok(())
}

/// Returns the median times of a query on a random chunk and of an INSERT into the last one, as text.
async fn statement_times(client: &Client, table: &str, chunks: i64) -> anyhow::Result<String> {
    let query = format!("SELECT max(value) FROM {table} WHERE time = $1");
    let query = median_time(client, &query, || rand::rng().random_range(0..chunks - 1)).await?;
    let insert = format!("INSERT INTO {table} VALUES ($1, 1)");
    let insert = median_time(client, &insert, || chunks - 1).await?;
    Ok(format!("{chunks} chunks, query {query} ms, INSERT {insert} ms"))
}

/// Returns the median time of a prepared statement with one parameter, in milliseconds.
async fn median_time(client: &Client, sql: &str, time: impl Fn() -> i64) -> anyhow::Result<f64> {
    let statement = client.prepare(sql).await.with_context(|| format!("prepare {sql}"))?;
    let mut times = Vec::with_capacity(RUNS);
    for _ in 0..RUNS {
        let (time, start) = (time(), Instant::now());
        client.execute(&statement, &[&time]).await.with_context(|| format!("run {sql}"))?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Ok(millis(percentile(&times, 0.5)))
}
