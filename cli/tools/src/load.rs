//! `hypertide load`: loads CSV, JSON and Parquet files into a table with COPY, over one or more connections.
//!
//! ```text
//! input ─ records ─ row_encoder ─ rows of COPY ─ batches ─ sender ─ server
//!   └ file, csv_layout  └ values                              └ journal, error_place
//! ```
//!
//! All tolerance is here: the server gets strict CSV. Each batch is a COPY of its own, which is atomic. Without `--batch`,
//! each file is one batch.

mod batches;
mod clean_line;
mod column_profile;
mod csv_layout;
mod error_place;
mod file;
mod input;
mod journal;
mod new_table;
mod options;
mod plan;
mod row_encoder;
mod sender;
mod table;
#[cfg(test)]
mod tests;
mod time_fields;
mod values;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, bail};
use hypertide_client::{
    config::usage, locate::Target, locate::spread_connections, login::SqlAddress,
};
use hypertide_sql::{functions::quote_literal, pg_types::time_zone::Zone};
use indicatif::{HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio_postgres::Client;

use self::{
    batches::{BatchCutter, Batches},
    journal::{BatchEntry, BatchOutcome, ClusterMoment, Journal, RowPlace},
    options::ReadOptions,
    plan::LoadPlan,
    sender::CopySender,
    values::time::DayOrder,
};
pub(crate) use self::{
    error_place::server_message, input::source::Source, sender::in_words, table::LoadTable,
};

/// Time for which a load with `--batch` waits for the start of a slow stream, before it decides by what it has.
const STREAM_PATIENCE: Duration = Duration::from_secs(2);

/// Options of the verb.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Args {
    /// Table to load into, as NAME or SCHEMA.NAME; put a part with a dot in double quotes.
    #[arg(long)]
    table: String,
    /// Create the table from the files unless it exists, as a hypertable if it has a time column.
    #[arg(long)]
    create: bool,
    /// Time column of the new hypertable, or for any table the columns to join to its time, as in date,time [default: the
    /// first one without gaps].
    #[arg(long, value_name = "COLUMN")]
    time_column: Option<String>,
    /// Print what is detected and would be created, and load nothing.
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    #[command(flatten)]
    reading: ReadOptions,
    /// Continue an interrupted load of the same files, without the rows that it has committed.
    #[arg(long)]
    resume: bool,
    /// File that records the committed rows until the load is complete [default: in ~/.local/state/hypertide].
    #[arg(long, value_name = "FILE")]
    journal: Option<PathBuf>,
    /// Numbers of the listed ranges that are in the table, or 0 for none; --resume asks for this if the cluster no longer knows.
    #[arg(long, requires = "resume", value_delimiter = ',', value_name = "NUMBERS")]
    committed: Vec<usize>,
    #[command(flatten)]
    sending: Sending,
    /// CSV, JSON Lines or Parquet files, also compressed; standard input if omitted or `-`.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// Options for the connections.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Sending {
    #[command(flatten)]
    pub(crate) target: Target,
    /// PostgreSQL address of an access node [default: that of the cluster that --dir or --access selects, or
    /// 127.0.0.1:5440].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pub(crate) pg: Option<String>,
    /// Number of connections, which are spread over the access nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) clients: u16,
    /// Keep all connections at one access node, such as behind a proxy.
    #[arg(long)]
    pub(crate) one_node: bool,
    /// Rows per COPY; required for more than one connection, because without it each file is one COPY.
    #[arg(long, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) batch: Option<u32>,
}

impl Sending {
    /// Returns the PostgreSQL address to connect to.
    pub(crate) async fn address(&self) -> anyhow::Result<SqlAddress> {
        self.target.pg(self.pg.clone()).await
    }

    fn check(&self) -> anyhow::Result<()> {
        if self.batch.is_none() && self.clients > 1 {
            return Err(usage(
                "more than one client requires --batch: a single COPY uses one connection",
            ));
        }
        Ok(())
    }
}

/// Loads the files and prints the number of rows and the time.
pub async fn run(mut args: Args) -> anyhow::Result<()> {
    args.sending.check()?;
    if !args.create && args.time_column.as_ref().is_some_and(|name| !name.contains(',')) {
        return Err(usage("--time-column with one column requires --create"));
    }
    let start = Instant::now();
    if args.files.is_empty() {
        args.files.push("-".into());
    }
    if args.files.iter().filter(|path| path.as_os_str() == "-").count() > 1 {
        return Err(usage("standard input can be read only once"));
    }
    let patience = (args.sending.batch.is_some() && !args.create).then_some(STREAM_PATIENCE);
    let paths = args.files.clone();
    let open = move || paths.iter().map(|path| Source::open(path, patience)).collect();
    let mut load = PreparedLoad::new(args, open).await?;
    load.plan.announce(&load.time_zone);
    match (&load.plan.creation, load.args.dry_run) {
        (Some(statements), true) => say!("{statements}"),
        (None, true) => {}
        (_, false) => {
            let loaded = Loaded { rows: load.run().await?, elapsed: start.elapsed() };
            let rate = HumanCount(loaded.rows_per_second() as u64);
            say!(
                "{} rows in {:.3} s, {rate} rows/s",
                HumanCount(loaded.rows),
                loaded.elapsed.as_secs_f64()
            );
        }
    }
    Ok(())
}

/// Result of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loaded {
    /// Acknowledged rows.
    pub(crate) rows: u64,
    /// Time from the first byte to the last acknowledgement.
    pub(crate) elapsed: Duration,
}

impl Loaded {
    /// Returns the rows per second.
    #[expect(clippy::cast_precision_loss, reason = "it is for people to read")]
    pub(crate) fn rows_per_second(&self) -> f64 {
        self.rows as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }
}

/// The line of `hypertide bench load`, whose rate programs read.
impl std::fmt::Display for Loaded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (seconds, rate) = (self.elapsed.as_secs_f64(), self.rows_per_second());
        write!(f, "{} rows in {seconds:.3} s, {rate:.0} rows/s", HumanCount(self.rows))
    }
}

/// A load whose files were examined, and that has changed nothing yet.
pub(crate) struct PreparedLoad {
    args: Args,
    address: SqlAddress,
    plan: LoadPlan,
    time_zone: String,
    /// Only a load with a journal reads it, so that a benchmark can load other servers than Hypertide.
    started: ClusterMoment,
}

impl PreparedLoad {
    /// Prepares the load of a benchmark: CSV with a header, into an existing table.
    pub(crate) async fn of_csv(
        source: Source,
        table: &str,
        sending: &Sending,
    ) -> anyhow::Result<Self> {
        sending.check()?;
        let reading = ReadOptions { header: true, ..ReadOptions::default() };
        let args =
            Args { table: table.to_owned(), reading, sending: sending.clone(), ..Args::default() };
        Self::new(args, || Ok(vec![source])).await
    }

    async fn new(
        args: Args,
        open: impl FnOnce() -> anyhow::Result<Vec<Source>> + Send + 'static,
    ) -> anyhow::Result<Self> {
        let address = args.sending.address().await?;
        let client = connect(&address, &args.reading).await?;
        let table = LoadTable::find(&client, &args.table).await?;
        if table.is_none() && (!args.create || args.resume) {
            bail!(
                "table {} does not exist; --create makes it from the file",
                table::sql_name(&args.table)
            );
        }
        let query = "SELECT current_setting('TimeZone'), current_setting('DateStyle') LIKE '%DMY'";
        let session = client.query_one(query, &[]).await.map_err(in_words)?;
        drop(client);
        let time_zone = args.reading.time_zone.clone().unwrap_or(session.try_get(0)?);
        let zone = Zone::of_setting(session.try_get(0)?)
            .with_context(|| format!("this machine's time zone data lacks {time_zone}"))?;
        let usual_order = if session.try_get(1)? { DayOrder::Dmy } else { DayOrder::Mdy };
        let planning = tokio::task::spawn_blocking(move || {
            let plan = LoadPlan::new(open()?, table, &args, usual_order, zone);
            let by_whom = if args.resume { " by this run" } else { "" };
            let plan = plan.map_err(|error| anyhow!("{error:#}\nno row was loaded{by_whom}"))?;
            Ok(Self { args, address, plan, time_zone, started: ClusterMoment::default() })
        });
        planning.await.context("the reader ended unexpectedly")?
    }

    /// Starts to read all rows.
    pub(crate) fn read_batches(&self) -> Batches {
        self.cut(BTreeMap::new(), ProgressBar::hidden())
    }

    /// Sends batches without a journal; returns the number of rows.
    pub(crate) async fn send(&self, batches: Batches) -> anyhow::Result<u64> {
        let sender = CopySender::new(Arc::clone(&self.plan.encoders), Journal::default());
        sender.send_all(batches, self.connect_all().await?).await
    }

    async fn run(&mut self) -> anyhow::Result<u64> {
        let clients = self.connect_all().await?;
        let client = clients.first().expect("--clients is at least 1");
        let query = "SELECT extract(epoch FROM now())::int8, hypertide_snapshot()::int8";
        let now = client.query_one(query, &[]).await.map_err(in_words)?;
        self.started =
            ClusterMoment { epoch_seconds: now.try_get(0)?, log_position: now.try_get(1)? };
        if let Some(statements) = &self.plan.creation {
            note!("{statements}");
            client.batch_execute(statements).await.map_err(in_words).context("create the table")?;
        }
        let (journal, mut earlier) = self.open_journal(client).await?;
        let sender = CopySender::new(Arc::clone(&self.plan.encoders), journal);
        self.settle_forgotten(&sender, &mut earlier)?;
        hypertide_client::process::on_stop_signal(sender.is_interrupted.clone())?;
        let progress =
            progress_bar(self.plan.encoders.iter().map(|encoder| encoder.file.source.size).sum());
        let sent = sender.send_all(self.cut(earlier, progress.clone()), clients).await;
        progress.finish_and_clear();
        match sent {
            Err(error) if self.plan.creation.is_some() => {
                bail!(
                    "{error:#}\nthe new table {} stays; drop it to have its types detected again",
                    self.plan.table
                )
            }
            sent => sent,
        }
    }

    fn cut(&self, earlier: BTreeMap<RowPlace, BatchEntry>, progress: ProgressBar) -> Batches {
        let encoders = Arc::clone(&self.plan.encoders);
        let rows_max = self.args.sending.batch.map_or(u64::MAX, u64::from);
        let cutter = BatchCutter { encoders, rows_max, earlier, started: self.started, progress };
        cutter.start(self.args.sending.clients.into())
    }

    async fn connect_all(&self) -> anyhow::Result<Vec<Client>> {
        let mut clients = Vec::new();
        for address in spread_connections(
            &self.address,
            self.args.sending.clients.into(),
            self.args.sending.one_node,
        )
        .await
        {
            clients.push(connect(&address, &self.args.reading).await?);
        }
        Ok(clients)
    }

    async fn open_journal(
        &self,
        client: &Client,
    ) -> anyhow::Result<(Journal, BTreeMap<RowPlace, BatchEntry>)> {
        let Args { resume, journal, files, sending, .. } = &self.args;
        let absolute = |path: &PathBuf| match path.canonicalize() {
            Ok(found) if path.as_os_str() != "-" => found.display().to_string(),
            _ => "-".to_owned(),
        };
        let oid =
            table::table_oid(client, &self.plan.table).await?.context("the table was dropped")?;
        let cluster = sending.target.dir.as_ref().filter(|_| sending.pg.is_none());
        let mut identity =
            vec![cluster.map_or_else(|| self.address.to_string(), absolute), oid.to_string()];
        identity.extend(files.iter().map(absolute));
        let path = journal.clone().map_or_else(|| Journal::default_path(&identity), Ok);
        if *resume && path.as_ref().is_ok_and(|path| !path.exists()) {
            bail!(
                "there is nothing to resume: no load of these files into this table was left incomplete; see --journal"
            );
        }
        match path.and_then(|path| Journal::open(&path)) {
            Ok((_, earlier))
                if *resume && earlier.values().any(|entry| entry.file >= files.len()) =>
            {
                bail!("the journal belongs to a load of more files")
            }
            Ok((mut journal, earlier)) if !resume && !earlier.is_empty() => {
                note!(
                    "warning: an earlier load of this input was interrupted; without --resume, its rows are loaded again"
                );
                journal.clear()?;
                Ok((journal, BTreeMap::new()))
            }
            Err(error) if !resume && journal.is_none() => {
                note!("warning: without --journal, this load cannot be resumed: {error:#}");
                Ok(Default::default())
            }
            opened => opened,
        }
    }

    /// Takes the user's word for the batches whose write ids may have expired.
    fn settle_forgotten(
        &self,
        sender: &CopySender,
        earlier: &mut BTreeMap<RowPlace, BatchEntry>,
    ) -> anyhow::Result<()> {
        let forgotten: Vec<_> =
            earlier.values().filter(|entry| entry.is_forgotten(self.started)).copied().collect();
        let named = &self.args.committed;
        if !forgotten.is_empty() && named.is_empty() {
            let ranges = forgotten.iter().zip(1..).map(|(entry, number)| {
                format!("  {number}: {}", sender.describe_ranges(&[*entry]))
            });
            bail!(
                "the cluster may no longer know whether it committed these ranges:\n{}\neach is in the table as a whole or \
                 not at all; pass the numbers of those that are to --committed, or 0 for none",
                ranges.collect::<Vec<_>>().join("\n")
            );
        }
        if let Some(number) = named.iter().find(|number| **number > forgotten.len()) {
            bail!("--committed: there is no range {number}");
        }
        for (mut entry, number) in forgotten.into_iter().zip(1..) {
            entry.outcome = if named.contains(&number) {
                BatchOutcome::Committed
            } else {
                BatchOutcome::Failed
            };
            sender.journal().record(entry)?;
            earlier.insert(entry.place(), entry);
        }
        earlier.retain(|_, entry| entry.outcome != BatchOutcome::Failed);
        let committed = sender.journal().ranges(BatchOutcome::Committed);
        if !committed.is_empty() {
            note!("already loaded: {}", sender.describe_ranges(&committed));
        }
        Ok(())
    }
}

async fn connect(address: &SqlAddress, options: &ReadOptions) -> anyhow::Result<Client> {
    let client = address.connect("hypertide load").await?;
    if let Some(zone) = options.time_zone.as_deref().filter(|zone| !zone.is_empty()) {
        let name = zone.to_uppercase();
        if let Some(offset) = name.strip_prefix("UTC").or(name.strip_prefix("GMT"))
            && offset.bytes().any(|byte| matches!(byte, b'1'..=b'9'))
        {
            return Err(usage(
                "--time-zone: in SQL, a zone such as UTC+2 lies west of Greenwich; write +02:00 for east, or -02:00 for west",
            ));
        }
        // As the name of a zone, `+01:00` would lie west of Greenwich.
        let zone = match zone.starts_with(['+', '-']) && zone.contains(':') {
            true => format!("INTERVAL {} HOUR TO MINUTE", quote_literal(zone)),
            false => quote_literal(zone),
        };
        client
            .batch_execute(&format!("SET TIME ZONE {zone}"))
            .await
            .map_err(in_words)
            .context("--time-zone")?;
    }
    Ok(client)
}

fn progress_bar(bytes: Option<u64>) -> ProgressBar {
    let template = match bytes {
        Some(_) => "{bar:40} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
        None => "{spinner} {bytes}, {bytes_per_sec}",
    };
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    ProgressBar::with_draw_target(bytes, ProgressDrawTarget::stderr()).with_style(style)
}
