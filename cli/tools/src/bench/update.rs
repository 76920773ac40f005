//! `bench update`: measures updates of single rows, each as a statement of its own.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use hypertide_client::locate::Target;
use rand::{RngExt as _, rngs::StdRng};
use tokio::task::JoinSet;
use tokio_postgres::Client;

use super::{
    query::{millis, percentile},
    usage::Watch,
};

/// Time between two lines of output.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Table to update. It is created with the columns id, n and seen if it does not exist.
    #[arg(long, default_value = "counters")]
    table: String,
    /// Number of rows in the table.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    rows: u32,
    /// Number of connections. Concurrent updates commit in groups, so more connections give a higher rate.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=1024))]
    clients: u16,
    /// Duration in seconds.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    #[command(flatten)]
    target: Target,
    /// PostgreSQL address of an access node [default: that of the cluster that --dir or --access selects].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pg: Option<String>,
}

/// Measurements of some updates.
#[derive(Debug, Default)]
struct Updates {
    times: Vec<Duration>,
    /// Number of failed updates by SQLSTATE and message.
    errors: BTreeMap<String, usize>,
}

impl Updates {
    fn add(&mut self, other: Self) {
        self.times.extend(other.times);
        for (error, count) in other.errors {
            *self.errors.entry(error).or_default() += count;
        }
    }
}

/// Updates random rows; prints the rate, the errors, and the processor time and memory of each process.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let address = args.target.pg(args.pg.clone()).await?;
    create(&address.connect("hypertide bench").await?, &args).await?;
    let mut clients = Vec::new();
    for _ in 0..args.clients {
        clients.push(Arc::new(address.connect("hypertide bench").await?));
    }
    let watch = Watch::start(args.target.dir.as_deref())?;
    let (start, mut all) = (Instant::now(), Updates::default());
    let end = start + Duration::from_secs(args.seconds);
    while Instant::now() < end {
        let (from, before) = (Instant::now(), all.times.len());
        all.add(update_until(&clients, &args, end.min(from + PROGRESS_INTERVAL)).await?);
        let errors: usize = all.errors.values().sum();
        let rate = rate(all.times.len() - before, from.elapsed());
        let (_, recent) = all.times.split_at_mut(before);
        recent.sort_unstable();
        let [median, slow] = [0.5, 0.99].map(|share| millis(percentile(recent, share)));
        let seconds = start.elapsed().as_secs();
        say!(
            "{seconds:4} s: {rate:.0} updates/s, median {median} ms, 99 % {slow} ms, {errors} errors"
        );
    }
    all.times.sort_unstable();
    let at = |share| millis(percentile(&all.times, share));
    let (updates, rate) = (all.times.len(), rate(all.times.len(), start.elapsed()));
    say!("{updates} updates, {rate:.0}/s; median {} ms, 99 % {} ms", at(0.5), at(0.99));
    for (error, count) in &all.errors {
        say!("{count} x {error}");
    }
    say!("{}", watch.finish(updates as u64));
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "it is for people to read")]
fn rate(updates: usize, elapsed: Duration) -> f64 {
    updates as f64 / elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
}

async fn create(client: &Client, args: &Args) -> anyhow::Result<()> {
    let Args { table, rows, .. } = args;
    let create = format!(
        "CREATE TABLE IF NOT EXISTS {table} (id int PRIMARY KEY, n bigint NOT NULL, seen timestamptz)"
    );
    client.batch_execute(&create).await.context("create the table")?;
    let fill = format!(
        "INSERT INTO {table} SELECT id::int, 0, now() FROM generate_series(1, {rows}) AS series(id) \
         ON CONFLICT (id) DO NOTHING"
    );
    client.batch_execute(&fill).await.context("fill the table")
}

/// Lets all clients update rows until a point in time.
async fn update_until(
    clients: &[Arc<Client>],
    args: &Args,
    end: Instant,
) -> anyhow::Result<Updates> {
    let mut tasks = JoinSet::new();
    for client in clients {
        let (client, rows) = (Arc::clone(client), args.rows);
        let sql = format!("UPDATE {} SET n = n + 1, seen = now() WHERE id = ", args.table);
        tasks.spawn(async move {
            let (mut updates, mut rng) = (Updates::default(), rand::make_rng::<StdRng>());
            while Instant::now() < end {
                let statement = format!("{sql}{}", rng.random_range(1..=rows));
                let start = Instant::now();
                match client.batch_execute(&statement).await {
                    Ok(()) => updates.times.push(start.elapsed()),
                    Err(error) if client.is_closed() => return Err(error),
                    Err(error) => {
                        let shown = error.as_db_error().map(ToString::to_string);
                        let shown = shown.unwrap_or_else(|| error.to_string());
                        *updates.errors.entry(shown).or_default() += 1;
                    }
                }
            }
            Ok(updates)
        });
    }
    let mut all = Updates::default();
    while let Some(updates) = tasks.join_next().await {
        all.add(updates.context("a client's task was aborted")??);
    }
    Ok(all)
}
