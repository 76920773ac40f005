//! `hypertide load`: loads a CSV file into a table with COPY, over one or more connections.
//!
//! One thread reads records and packs them into batches. Each connection takes the next batch and sends it as a COPY of
//! its own, which is atomic. Without `--batch` the whole file is one COPY.

mod csv_records;

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use bytes::Bytes;
use csv::{ByteRecord, ReaderBuilder};
use futures::SinkExt;
use hypertide_proto::tls::{PostgresTls, attend};
use indicatif::{HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::{
    sync::{Mutex, mpsc},
    task::JoinSet,
};
use tokio_postgres::{NoTls, config::SslMode};

use self::csv_records::CsvRecords;
use crate::{config::usage, locate::Target, login::SqlAddress};

/// Bytes sent as one message of a COPY.
const PIECE_BYTES: usize = 64 << 10;
/// Batches read ahead per connection.
const BATCHES_AHEAD: usize = 2;

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Table to load into.
    #[arg(long)]
    pub(crate) table: String,
    /// Take the column names from the first record.
    #[arg(long)]
    pub(crate) header: bool,
    /// Columns of the file, comma-separated [default: the header's, or all columns of the table].
    #[arg(long, value_delimiter = ',')]
    pub(crate) columns: Vec<String>,
    #[command(flatten)]
    pub(crate) sending: Sending,
    /// CSV file; standard input if omitted or `-`.
    pub(crate) file: Option<PathBuf>,
}

/// Options for the connections.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Sending {
    /// PostgreSQL address of an access node [default: that of the cluster that --dir or --access selects, or
    /// 127.0.0.1:5440].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pub(crate) pg: Option<String>,
    #[command(flatten)]
    pub(crate) target: Target,
    /// Number of connections.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) clients: u16,
    /// Rows per COPY; required for more than one connection, because without it all rows are one COPY.
    #[arg(long, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) batch: Option<u32>,
}

impl Sending {
    /// Returns the PostgreSQL address to connect to.
    pub(crate) async fn address(&self) -> anyhow::Result<SqlAddress> {
        self.target.pg(self.pg.clone()).await
    }
}

/// Loads the file and prints the number of rows and the time.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let file = args.file.as_deref().filter(|path| *path != Path::new("-"));
    let (input, bytes): (Box<dyn Read + Send>, Option<u64>) = match file {
        None => (Box::new(io::stdin()), None),
        Some(path) => {
            let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
            let bytes = file.metadata().ok().map(|metadata| metadata.len());
            (Box::new(file), bytes)
        }
    };
    let source = Source { input, header: args.header, columns: args.columns, bytes };
    let loaded = load(source, &args.table, &args.sending).await?;
    say!("{loaded}");
    Ok(())
}

/// CSV to load.
pub(crate) struct Source {
    /// CSV text.
    pub(crate) input: Box<dyn Read + Send>,
    /// True if the first record holds the column names.
    pub(crate) header: bool,
    /// Column names; if empty, those of the header or of the table.
    pub(crate) columns: Vec<String>,
    /// Size in bytes, if known.
    pub(crate) bytes: Option<u64>,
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

impl std::fmt::Display for Loaded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (seconds, rate) = (self.elapsed.as_secs_f64(), self.rows_per_second());
        write!(f, "{} rows in {seconds:.3} s, {rate:.0} rows/s", HumanCount(self.rows))
    }
}

/// Loads all rows of `source`. After the first error no further batch is sent; those that were committed stay in the
/// table, and the error says how many rows they have.
pub(crate) async fn load(
    mut source: Source,
    table: &str,
    sending: &Sending,
) -> anyhow::Result<Loaded> {
    check_clients(sending)?;
    let start = Instant::now();
    let bar = progress(source.bytes);
    source.input = Box::new(bar.wrap_read(source.input));
    let table = table.to_owned();
    let taken = sending.clone();
    let reading = tokio::task::spawn_blocking(move || read_batches(source, &table, &taken));
    let (batches, statement) = reading.await.context("the reader ended unexpectedly")??;
    let rows = send_all(batches, &statement, sending).await?;
    bar.finish_and_clear();
    Ok(Loaded { rows, elapsed: start.elapsed() })
}

/// Returns an error if several connections are asked for without a batch size.
pub(crate) fn check_clients(sending: &Sending) -> anyhow::Result<()> {
    if sending.batch.is_none() && sending.clients > 1 {
        return Err(usage(
            "more than one client requires --batch: a single COPY uses one connection",
        ));
    }
    Ok(())
}

/// Sends batches over all connections; returns the number of committed rows.
pub(crate) async fn send_all(
    batches: Batches,
    statement: &str,
    sending: &Sending,
) -> anyhow::Result<u64> {
    let address = sending.address().await?;
    let queue = Queue { batches: Arc::new(Mutex::new(batches)), failed: Arc::default() };
    let mut clients = JoinSet::new();
    for _ in 0..sending.clients {
        let client = connect(&address).await?;
        clients.spawn(send(client, statement.to_owned(), queue.clone()));
    }
    let (mut rows, mut failure) = (0, None);
    while let Some(sent) = clients.join_next().await {
        let (sent, error) = sent.context("a connection's task was aborted")?;
        rows += sent;
        failure = failure.or(error);
    }
    match failure {
        None => Ok(rows),
        Some(error) if rows == 0 => Err(error.context("no row was loaded")),
        Some(error) => {
            Err(error.context(format!("{rows} rows were committed and stay in the table")))
        }
    }
}

/// Batches that no connection has taken yet.
#[derive(Clone, Debug)]
struct Queue {
    batches: Arc<Mutex<Batches>>,
    /// True after an error: the other connections end with their current batch.
    failed: Arc<AtomicBool>,
}

impl Queue {
    async fn next(&self) -> Option<anyhow::Result<Batch>> {
        let next = self.batches.lock().await.recv().await;
        next.filter(|_| !self.failed.load(Ordering::Acquire))
    }
}

fn progress(bytes: Option<u64>) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(bytes, ProgressDrawTarget::stderr());
    let template = match bytes {
        Some(_) => "{bar:40} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
        None => "{spinner} {bytes}, {bytes_per_sec}",
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// Connects over the PostgreSQL protocol.
pub(crate) async fn connect(at: &SqlAddress) -> anyhow::Result<tokio_postgres::Client> {
    connect_with(at, tokio_postgres::Config::new()).await
}

/// Like [`connect`], without the timeouts of the database and the role. They could end the session before its first SET.
pub(crate) async fn connect_untimed(at: &SqlAddress) -> anyhow::Result<tokio_postgres::Client> {
    let mut config = tokio_postgres::Config::new();
    config.options(
        "-c statement_timeout=0 -c idle_session_timeout=0 -c idle_in_transaction_session_timeout=0",
    );
    connect_with(at, config).await
}

async fn connect_with(
    at: &SqlAddress,
    mut config: tokio_postgres::Config,
) -> anyhow::Result<tokio_postgres::Client> {
    let (host, port) = crate::listen::split(&at.address)?;
    config.host(host.trim_matches(['[', ']'])).port(port).user(at.login.role());
    config.dbname(at.login.database.as_deref().unwrap_or(hypertide_sql::DATABASE));
    config.application_name("hypertide load").connect_timeout(Duration::from_secs(10));
    if let Some(password) = at.login.password()? {
        config.password(password);
    }
    let connected = match at.login.tls()? {
        None => config.connect(NoTls).await.map(|(client, own)| attend(client, own)),
        Some(tls) => {
            config.ssl_mode(SslMode::Require);
            let connected = config.connect(PostgresTls::new(tls)).await;
            connected.map(|(client, own)| attend(client, own))
        }
    };
    let connected = connected.map_err(|error| at.login.explained(error.into()));
    connected.with_context(|| format!("connect to {at}"))
}

/// Data of one COPY in pieces of CSV text; the channel closes after the last piece, or after an error.
type Batch = mpsc::Receiver<anyhow::Result<Bytes>>;
/// Batches of a load, one per COPY.
pub(crate) type Batches = mpsc::Receiver<anyhow::Result<Batch>>;

/// Reads the header and starts to read the rest; returns the batches and the COPY statement for them.
pub(crate) fn read_batches(
    mut source: Source,
    table: &str,
    sending: &Sending,
) -> anyhow::Result<(Batches, String)> {
    let mut records = CsvRecords::new(source.input);
    let mut columns = std::mem::take(&mut source.columns);
    if source.header {
        let mut header = Vec::new();
        if !records.read(&mut header).context("read the header")? {
            bail!("the input is empty");
        }
        if columns.is_empty() {
            columns = names_of(&header)?;
        }
    }
    let statement = copy_statement(table, &columns);
    let (give, batches) = mpsc::channel(BATCHES_AHEAD * usize::from(sending.clients));
    let rows = sending.batch.map_or(u64::MAX, u64::from);
    tokio::task::spawn_blocking(move || cut(&mut records, rows, &give));
    Ok((batches, statement))
}

/// Returns the column names in a header.
fn names_of(header: &[u8]) -> anyhow::Result<Vec<String>> {
    let mut names = ByteRecord::new();
    let mut reader = ReaderBuilder::new().has_headers(false).from_reader(header);
    reader.read_byte_record(&mut names).context("read the header")?;
    Ok(names.iter().map(|name| String::from_utf8_lossy(name).trim().to_owned()).collect())
}

/// Splits the records into batches of `rows_max`, each a channel of pieces. An error ends the batch that it occurs in.
/// Stops early if the receiver is gone.
fn cut(
    records: &mut CsvRecords<impl Read>,
    rows_max: u64,
    give: &mpsc::Sender<anyhow::Result<Batch>>,
) {
    let mut piece = Vec::with_capacity(PIECE_BYTES * 2);
    let mut next = |piece: &mut Vec<u8>| records.read(piece).context("read the input");
    let mut more = next(&mut piece);
    while !matches!(more, Ok(false)) {
        let (pieces, batch) = mpsc::channel(BATCHES_AHEAD);
        if give.blocking_send(Ok(batch)).is_err() {
            return;
        }
        let mut rows = 1;
        loop {
            if let Err(error) = more {
                // The receiver may be gone after an error of its own.
                drop(pieces.blocking_send(Err(error)));
                return;
            }
            let ended = rows == rows_max;
            if piece.len() >= PIECE_BYTES || ended {
                let full = std::mem::replace(&mut piece, Vec::with_capacity(PIECE_BYTES * 2));
                if pieces.blocking_send(Ok(full.into())).is_err() {
                    return;
                }
            }
            more = next(&mut piece);
            if ended {
                break;
            }
            if matches!(more, Ok(false)) {
                drop(pieces.blocking_send(Ok(piece.into())));
                return;
            }
            rows += 1;
        }
    }
}

fn copy_statement(table: &str, columns: &[String]) -> String {
    let table: Vec<String> = table.split('.').map(quoted).collect();
    let table = table.join(".");
    if columns.is_empty() {
        return format!("COPY {table} FROM STDIN (FORMAT csv)");
    }
    let columns: Vec<String> = columns.iter().map(|name| quoted(name)).collect();
    format!("COPY {table} ({}) FROM STDIN (FORMAT csv)", columns.join(", "))
}

/// Quotes an identifier.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Sends batches until none are left or one fails; returns the number of committed rows and the error.
async fn send(
    client: tokio_postgres::Client,
    statement: String,
    queue: Queue,
) -> (u64, Option<anyhow::Error>) {
    let mut rows = 0;
    while let Some(batch) = queue.next().await {
        let sent = match batch {
            Ok(batch) => copy(&client, &statement, batch).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(sent) => rows += sent,
            Err(error) => {
                queue.failed.store(true, Ordering::Release);
                return (rows, Some(error));
            }
        }
    }
    (rows, None)
}

/// Sends a batch as one COPY; returns the number of rows. After an error none of them is in the table.
async fn copy(
    client: &tokio_postgres::Client,
    statement: &str,
    mut batch: Batch,
) -> anyhow::Result<u64> {
    let sink = client.copy_in(statement).await.map_err(in_words)?;
    let mut sink = std::pin::pin!(sink);
    while let Some(piece) = batch.recv().await {
        // Dropping the sink without `finish` aborts the COPY.
        sink.send(piece?).await.map_err(in_words)?;
    }
    sink.finish().await.map_err(in_words)
}

/// Converts an error to the server's message with its context, if the server sent one.
fn in_words(error: tokio_postgres::Error) -> anyhow::Error {
    match error.as_db_error() {
        Some(said) => match said.where_() {
            Some(place) => anyhow::anyhow!("{} ({place})", said.message()),
            None => anyhow::anyhow!("{}", said.message()),
        },
        None => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted() {
        let columns = ["time".to_owned(), "a\"b".to_owned()];
        assert_eq!(
            copy_statement("public.t", &columns),
            "COPY \"public\".\"t\" (\"time\", \"a\"\"b\") FROM STDIN (FORMAT csv)"
        );
        assert_eq!(copy_statement("t", &[]), "COPY \"t\" FROM STDIN (FORMAT csv)");
    }

    fn batches(text: &'static str, rows: u64) -> Vec<String> {
        let (give, mut batches) = mpsc::channel(16);
        let mut records = CsvRecords::new(text.as_bytes());
        let reading = std::thread::spawn(move || cut(&mut records, rows, &give));
        let mut texts = Vec::new();
        while let Some(batch) = batches.blocking_recv() {
            let mut batch = batch.expect("the input is valid");
            let mut text = Vec::new();
            while let Some(piece) = batch.blocking_recv() {
                text.extend_from_slice(&piece.expect("the input is readable"));
            }
            texts.push(String::from_utf8(text).expect("it is text"));
        }
        reading.join().expect("no panic");
        texts
    }

    /// Text followed by an error.
    struct Broken(&'static [u8]);

    impl Read for Broken {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            match self.0.read(buffer)? {
                0 => Err(io::Error::other("the disk is broken")),
                read => Ok(read),
            }
        }
    }

    #[test]
    fn an_error_reaches_the_copy_that_it_interrupts() {
        let (give, mut batches) = mpsc::channel(16);
        cut(&mut CsvRecords::new(Broken(b"1\n2\n3\n4")), 2, &give);
        drop(give);
        let mut ends = Vec::new();
        while let Some(batch) = batches.blocking_recv() {
            let (mut batch, mut last) = (batch.expect("it has begun"), None);
            while let Some(piece) = batch.blocking_recv() {
                last = Some(piece.is_ok());
            }
            ends.push(last);
        }
        assert_eq!(ends, [Some(true), Some(false)]);
    }

    #[test]
    fn values_stay_as_they_were_written() {
        assert_eq!(batches("1,\"\",\n2,,\"x\"\n", 9), ["1,\"\",\n2,,\"x\"\n"]);
    }

    #[test]
    fn batches_are_cut_between_records() {
        assert_eq!(batches("1,a\n2,\"b\nc\"\n3,d\n", 2), ["1,a\n2,\"b\nc\"\n", "3,d\n"]);
        assert_eq!(batches("1\n2\n", 2), ["1\n2\n"]);
        assert_eq!(batches("1\n2\n", u64::MAX), ["1\n2\n"]);
        assert_eq!(batches("", 2), [""; 0]);
    }
}
