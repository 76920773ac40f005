//! `bench caggs`: measures what continuous aggregates cost writers and refreshes, and what they save queries.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use anyhow::Context;
use bytes::Bytes;
use futures::SinkExt;
use hypertide_client::locate::Target;
use tokio_postgres::Client;

use super::{
    query::{millis, percentile},
    usage::Watch,
};

/// Time of the first row: 2024-01-01, in seconds since the Unix epoch.
const START: u64 = 1_704_067_200;
const HOUR_SECONDS: u64 = 3600;
/// Greatest number of rows in one INSERT or COPY.
const BATCH_ROWS: u64 = 500_000;
/// Size of a message of COPY.
const MESSAGE_BYTES: usize = 1 << 20;
/// Number of COPYs into each table for one run: their times scatter more than the two tables differ.
const COPY_RUNS: u64 = 20;
/// Number of hours that get a late row.
const LATE_ROWS: u64 = 1000;
/// Time between two runs of a policy.
const POLICY_SECONDS: u64 = 60;
/// Bucket widths of the continuous aggregates of the table that COPY loads.
const WIDTHS: [&str; 5] = ["1 minute", "10 minutes", "1 hour", "1 day", "7 days"];

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Hypertable to create. Neither it nor other relations whose names begin with it may exist.
    #[arg(long, default_value = "readings")]
    table: String,
    /// Number of hourly buckets.
    #[arg(long, default_value_t = 8760, value_parser = clap::value_parser!(u64).range(2..=1_000_000))]
    hours: u64,
    /// Number of series.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    series: u64,
    /// Rows of each series in an hour. The defaults give 526 million rows in all.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=HOUR_SECONDS))]
    rows_per_hour: u64,
    /// Rate of the writes of which a refresh folds one minute.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    rows_per_second: u64,
    /// Number of runs for each median.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1000))]
    runs: u64,
    #[command(flatten)]
    target: Target,
    /// PostgreSQL address of an access node [default: that of the cluster that --dir or --access selects].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pg: Option<String>,
}

/// The connection and the options of a running benchmark.
struct CaggBench {
    client: Client,
    args: Args,
}

/// Runs the four measurements, and prints each with the time that it is compared to.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let client = args.target.pg(args.pg.clone()).await?.connect("hypertide bench").await?;
    let bench = CaggBench { client, args };
    bench.measure_copy().await?;
    let build = bench.build_history().await?;
    bench.measure_late_rows(build).await?;
    bench.measure_queries().await?;
    bench.measure_policy().await
}

impl CaggBench {
    /// Loads the same rows alternately into a table with continuous aggregates and into one without.
    async fn measure_copy(&self) -> anyhow::Result<()> {
        let Args { table, series, runs, .. } = &self.args;
        let mut targets = ["with", "without"].map(|end| (format!("{table}_{end}"), Vec::new()));
        for (name, _) in &targets {
            self.create_table(name).await?;
        }
        for (number, width) in WIDTHS.iter().enumerate() {
            self.create_cagg(
                &format!("with_{number}"),
                &definition(&format!("{table}_with"), width),
            )
            .await?;
        }
        let rows = BATCH_ROWS.min(self.rows_of_hours(self.args.hours));
        let line = |row: u64| {
            let time = chrono::DateTime::UNIX_EPOCH + Duration::from_secs(START + row / series);
            format!("{}\t{}\t{}\n", time.to_rfc3339(), row % series, row % 997)
        };
        let text = Bytes::from((0..rows).map(line).collect::<String>());
        // Flushes follow a fixed number of loads, so that a fixed order would put them all on one table.
        for _ in 0..runs * COPY_RUNS {
            let [with, without] = &mut targets;
            for (name, times) in if rand::random() { [with, without] } else { [without, with] } {
                times.push(self.time_copy(name, &text).await.context("COPY")?);
            }
        }
        let [with, without] = targets.map(|(_, times)| median(times));
        say!(
            "COPY of {rows} rows with {} continuous aggregates: {} ms",
            WIDTHS.len(),
            millis(with)
        );
        say_ratio(with, "COPY without them", without);
        Ok(())
    }

    /// Loads all hours but the last one, and returns the time of the first refresh of the hourly aggregate.
    async fn build_history(&self) -> anyhow::Result<Duration> {
        let Args { table, hours, .. } = &self.args;
        self.create_table(table).await?;
        self.insert_rows(self.rows_of_hours(hours - 1), 0, (hours - 1) * HOUR_SECONDS).await?;
        self.create_cagg("hourly", &definition(table, "1 hour")).await?;
        self.time_refresh("hourly").await
    }

    /// Times a refresh after late rows. Reading a tiny aggregate costs only the scan that finds these rows by their commits.
    async fn measure_late_rows(&self, build: Duration) -> anyhow::Result<()> {
        let Args { table, hours, runs, .. } = &self.args;
        let totals = format!(
            "SELECT time_bucket('365 days', time) AS bucket, sum(value + series) FROM {table} GROUP BY 1"
        );
        self.create_cagg("totals", &totals).await?;
        let rows = LATE_ROWS.min(hours - 1);
        let mut reads = Vec::new();
        let mut refreshes = Vec::new();
        for _ in 0..*runs {
            self.time_refresh("totals").await?;
            self.insert_rows(rows, 0, (hours - 1) * HOUR_SECONDS).await?;
            reads.push(self.time_sql(&format!("SELECT * FROM {table}_totals")).await?);
            refreshes.push(self.time_refresh("hourly").await?);
        }
        let refresh = median(refreshes);
        say!("refresh after late rows in {rows} hours: {} ms", millis(refresh));
        say_ratio(refresh, "reading these rows", median(reads));
        say_ratio(refresh, "the first refresh", build);
        Ok(())
    }

    /// Times queries over all hours, the last of which is not folded. They are summed up, so that sending rows does not count.
    async fn measure_queries(&self) -> anyhow::Result<()> {
        let Args { table, hours, .. } = &self.args;
        self.insert_rows(self.rows_of_hours(1), (hours - 1) * HOUR_SECONDS, HOUR_SECONDS).await?;
        let hourly = format!("SELECT * FROM {table}_hourly");
        let daily = format!(
            "SELECT time_bucket('1 day', bucket), series, sum(n) AS n, sum(mean * n) / sum(n) AS mean, max(peak) AS peak \
             FROM {table}_hourly GROUP BY 1, 2"
        );
        for (width, query) in [("1 hour", hourly), ("1 day", daily)] {
            self.time_sql("SET hypertide.use_caggs = off").await?;
            let raw = self.time_query(&definition(table, width)).await?;
            self.time_sql("RESET hypertide.use_caggs").await?;
            let view = self.time_query(&query).await?;
            say!("all buckets of {width} from the hourly aggregate: {} ms", millis(view));
            say_ratio(view, "the query on raw rows", raw);
            let answered = self.time_query(&definition(table, width)).await?;
            say!("that query, answered from the hourly aggregate: {} ms", millis(answered));
            say_ratio(answered, "its time on raw rows", raw);
        }
        Ok(())
    }

    /// Times the refresh that a policy runs each minute. No rows arrive meanwhile, so that their cost does not count.
    async fn measure_policy(&self) -> anyhow::Result<()> {
        let Args { hours, rows_per_second, runs, target, .. } = &self.args;
        let rows = rows_per_second * POLICY_SECONDS;
        let mut elapsed = Vec::new();
        let mut busy = Vec::new();
        self.time_refresh("hourly").await?;
        for run in 0..*runs {
            self.insert_rows(rows, hours * HOUR_SECONDS + run * POLICY_SECONDS, POLICY_SECONDS)
                .await?;
            let watch = Watch::start(target.dir.as_deref())?;
            elapsed.push(self.time_refresh("hourly").await?);
            busy.push(Duration::try_from_secs_f64(watch.finish(rows).seconds())?);
        }
        say!("refresh of a minute of {rows_per_second} rows/s: {} ms", millis(median(elapsed)));
        let share = median(busy).div_duration_f64(Duration::from_secs(POLICY_SECONDS));
        match target.dir {
            Some(_) => say!("    {:.2} % of one core if it runs every minute", 100.0 * share),
            None => say!("    its processor time is measured only with --dir"),
        }
        Ok(())
    }

    const fn rows_of_hours(&self, hours: u64) -> u64 {
        hours * self.args.series * self.args.rows_per_hour
    }

    async fn create_table(&self, name: &str) -> anyhow::Result<()> {
        let sql = format!(
            "CREATE TABLE {name} (time timestamptz NOT NULL, series int NOT NULL, value float8); \
             SELECT create_distributed_hypertable('{name}', 'time', 'series', replication_factor => 1)"
        );
        self.time_sql(&sql).await.map(drop)
    }

    async fn create_cagg(&self, suffix: &str, query: &str) -> anyhow::Result<()> {
        let name = format!("{}_{suffix}", self.args.table);
        let sql = format!(
            "CREATE MATERIALIZED VIEW {name} WITH (timescaledb.continuous) AS {query} WITH NO DATA"
        );
        self.time_sql(&sql).await.map(drop)
    }

    /// Inserts rows that are spread evenly over the series, and over some seconds from `offset` after [`START`].
    async fn insert_rows(&self, rows: u64, offset: u64, seconds: u64) -> anyhow::Result<()> {
        let Args { table, series, .. } = &self.args;
        for first in (0..rows.div_ceil(BATCH_ROWS)).map(|batch| batch * BATCH_ROWS) {
            let last = rows.min(first + BATCH_ROWS) - 1;
            let sql = format!(
                "INSERT INTO {table} SELECT to_timestamp(floor(n::float8 * {seconds} / {rows}) + {START} + {offset}), \
                 n % {series}, n % 997 FROM generate_series({first}::bigint, {last}) AS n"
            );
            self.time_sql(&sql).await?;
        }
        Ok(())
    }

    async fn time_copy(&self, table: &str, text: &Bytes) -> anyhow::Result<Duration> {
        let start = Instant::now();
        let mut sink = pin!(self.client.copy_in(&format!("COPY {table} FROM STDIN")).await?);
        for message in text.chunks(MESSAGE_BYTES) {
            sink.send(text.slice_ref(message)).await?;
        }
        sink.finish().await?;
        Ok(start.elapsed())
    }

    async fn time_refresh(&self, suffix: &str) -> anyhow::Result<Duration> {
        let name = format!("{}_{suffix}", self.args.table);
        self.time_sql(&format!("CALL refresh_continuous_aggregate('{name}', NULL, NULL)")).await
    }

    async fn time_query(&self, query: &str) -> anyhow::Result<Duration> {
        let sql = format!("SELECT sum(n), avg(mean), avg(peak) FROM ({query}) AS buckets");
        let mut times = Vec::new();
        for _ in 0..self.args.runs {
            times.push(self.time_sql(&sql).await?);
        }
        Ok(median(times))
    }

    async fn time_sql(&self, sql: &str) -> anyhow::Result<Duration> {
        let start = Instant::now();
        self.client.batch_execute(sql).await.with_context(|| sql.to_owned())?;
        Ok(start.elapsed())
    }
}

fn definition(table: &str, width: &str) -> String {
    format!(
        "SELECT time_bucket('{width}', time) AS bucket, series, count(value) AS n, avg(value) AS mean, max(value) AS peak \
         FROM {table} GROUP BY 1, 2"
    )
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    percentile(&times, 0.5)
}

fn say_ratio(time: Duration, other: &str, other_time: Duration) {
    say!("    {:.3} x {other} ({} ms)", time.div_duration_f64(other_time), millis(other_time));
}
