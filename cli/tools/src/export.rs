//! `hypertide export`: writes the rows of a table at one snapshot as Parquet files, one for each of `hypertide.parts`.
//!
//! The access nodes encode the files. The list of files is written last, so an export without it is incomplete.

mod shared_snapshot;

use std::{
    io,
    path::PathBuf,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use futures::{TryStreamExt, future::try_join_all};
use hypertide_archive::Location;
use hypertide_client::{
    flight::may_pass,
    format::count,
    locate::{Target, spread_connections},
    login::SqlAddress,
};
use hypertide_sql::functions::{quote_identifier, quote_literal};
use indicatif::{HumanBytes, ProgressBar};
use object_store::{ObjectStore, ObjectStoreExt, buffered::BufWriter, path::Path as ObjectPath};
use parquet::file::metadata::ParquetMetaDataReader;
use tokio::io::AsyncWriteExt;
use tokio_postgres::{Client, error::SqlState};

use self::shared_snapshot::SharedSnapshot;
use crate::{
    backup::{RETRY_LIMIT, RETRY_PAUSE, bar, in_words},
    load::LoadTable,
};

const APPLICATION: &str = "hypertide export";
/// The underscore hides the file from programs that read a whole folder as one data set.
const MANIFEST_FILE: &str = "_manifest.json";

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Table or view to export, as NAME or SCHEMA.NAME; put a part with a dot in double quotes.
    #[arg(long)]
    table: String,
    /// Directory or s3://BUCKET/PREFIX for the files; it must not exist, or be empty.
    #[arg(long, value_name = "DIR_OR_URL")]
    to: Location,
    /// Export only the rows that satisfy this SQL condition.
    #[arg(long = "where", value_name = "CONDITION", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    filter: Option<String>,
    /// File with the endpoint, region, key and secret for S3.
    #[arg(long, env = "HYPERTIDE_ARCHIVE_CREDENTIALS", value_name = "FILE")]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
    /// PostgreSQL address of an access node [default: that of the cluster that --dir or --access selects].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pg: Option<String>,
    /// Number of connections that read rows, which are spread over the access nodes.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,
    /// Keep all connections at one access node.
    #[arg(long)]
    one_node: bool,
}

/// Exports the table, and prints the numbers of rows and files.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let start = Instant::now();
    let export = TableExport::prepare(&args).await?;
    let written = export.write_all(&args).await;
    export.progress.finish_and_clear();
    let files = written.map_err(|error| {
        anyhow!("{error:#}\nthe export is incomplete; empty {} before you repeat it", args.to)
    })?;
    say!(
        "{}, {}, {} at snapshot {} through {} in {:.1} s: {}",
        count(files.iter().map(|file| file.rows).sum(), "row"),
        count(files.len() as u64, "file"),
        HumanBytes(files.iter().map(|file| file.bytes).sum()),
        export.snapshot.index,
        count(export.snapshot.node_count() as u64, "access node"),
        start.elapsed().as_secs_f64(),
        args.to
    );
    Ok(())
}

/// An export whose table, condition and destination were checked.
struct TableExport {
    snapshot: SharedSnapshot,
    store: Arc<dyn ObjectStore>,
    /// Name of the table as SQL.
    table: String,
    /// The query for all rows, which ends with its WHERE clause.
    query: String,
    /// Conditions of which each row satisfies exactly one.
    parts: Vec<String>,
    next_part: AtomicUsize,
    progress: ProgressBar,
}

/// An entry in the list of files.
#[derive(serde::Serialize)]
struct ExportedFile {
    path: String,
    rows: u64,
    bytes: u64,
}

impl TableExport {
    async fn prepare(args: &Args) -> anyhow::Result<Self> {
        let address = args.target.pg(args.pg.clone()).await?;
        let nodes = spread_connections(&address, args.clients.into(), args.one_node).await;
        let snapshot = SharedSnapshot::open(nodes).await?;
        let client = snapshot.connect().await?;
        let table = LoadTable::find(&client, &args.table).await?;
        let table = table.with_context(|| format!("table \"{}\" does not exist", args.table))?;
        let filter = args.filter.as_deref().unwrap_or("true");
        let columns = table.column_names().map(quote_identifier).collect::<Vec<_>>().join(", ");
        // The line break ends a comment in the condition.
        let query = format!("SELECT {columns} FROM {} WHERE ({filter}\n)", table.name);
        client.execute(&format!("{query} LIMIT 0"), &[]).await.map_err(in_words)?;
        let parts = list_parts(&client, &table.name).await?;
        let store = open_destination(args).await?;
        let progress = bar("exported", 0);
        // A view has no estimate.
        if !progress.is_hidden()
            && let Ok(rows) = estimate_rows(&address, &table.name).await
        {
            progress.set_length(rows);
        }
        let next_part = AtomicUsize::new(0);
        Ok(Self { snapshot, store, table: table.name, query, parts, next_part, progress })
    }

    async fn write_all(&self, args: &Args) -> anyhow::Result<Vec<ExportedFile>> {
        let written = try_join_all((0..args.clients).map(|_| self.write_parts())).await?;
        let mut files: Vec<ExportedFile> = written.into_iter().flatten().collect();
        files.sort_by(|a, b| a.path.cmp(&b.path));
        if files.is_empty() {
            files.extend(self.write_with_retries(&mut None, None).await?);
        }
        let manifest = serde_json::json!({
            "table": self.table, "where": args.filter, "snapshot": self.snapshot.index, "files": files,
        });
        let text = format!("{manifest:#}\n");
        self.store.put(&ObjectPath::from(MANIFEST_FILE), text.into()).await?;
        Ok(files)
    }

    /// Writes parts over one connection until none is left.
    async fn write_parts(&self) -> anyhow::Result<Vec<ExportedFile>> {
        let mut files = Vec::new();
        let mut client = None;
        loop {
            let at = self.next_part.fetch_add(1, Ordering::Relaxed);
            let Some(condition) = self.parts.get(at) else { return Ok(files) };
            let part = Some((at + 1, condition.as_str()));
            files.extend(self.write_with_retries(&mut client, part).await?);
        }
    }

    /// Repeats [`Self::write_file`] after errors of the cluster that may be temporary. The store has its own retries.
    async fn write_with_retries(
        &self,
        client: &mut Option<Client>,
        part: Option<(usize, &str)>,
    ) -> anyhow::Result<Option<ExportedFile>> {
        let mut first_failure = None;
        loop {
            let written = self.write_file(client, part).await;
            let Err(error) = written else { return written };
            let since = first_failure.get_or_insert_with(Instant::now).elapsed();
            let store_failed = error.is::<object_store::Error>() || error.is::<io::Error>();
            if store_failed || !may_pass(&error) || !self.snapshot.is_held() || since > RETRY_LIMIT
            {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Writes the part with this number and condition, unless it has no rows. Without a part, it writes a file that only names
    /// the columns. The connection returns to `idle` after a success.
    async fn write_file(
        &self,
        idle: &mut Option<Client>,
        part: Option<(usize, &str)>,
    ) -> anyhow::Result<Option<ExportedFile>> {
        let client = match idle.take() {
            Some(client) => client,
            None => self.snapshot.connect().await?,
        };
        let (number, condition) = part.unwrap_or((0, "false"));
        let sql = format!("COPY ({} AND ({condition})) TO STDOUT (FORMAT parquet)", self.query);
        let path = format!("part-{number:06}.parquet");
        let mut upload = BufWriter::new(Arc::clone(&self.store), ObjectPath::from(path.as_str()));
        let copied = copy_file(&client, &sql, path, &mut upload).await;
        let kept = copied.map(|file| (file.rows > 0 || part.is_none()).then_some(file));
        if let Ok(Some(file)) = &kept {
            upload.shutdown().await.with_context(|| format!("write {}", file.path))?;
            self.progress.inc(file.rows);
        } else if let Err(error) = upload.abort().await {
            note!("warning: the unfinished upload of part {number} remains: {error}");
        }
        *idle = kept.is_ok().then_some(client);
        kept
    }
}

async fn copy_file(
    client: &Client,
    sql: &str,
    path: String,
    upload: &mut BufWriter,
) -> anyhow::Result<ExportedFile> {
    let pieces = client.copy_out(sql).await.map_err(in_words)?;
    let mut pieces = pin!(pieces);
    let mut last = Bytes::new();
    let mut bytes = 0;
    while let Some(piece) = pieces.try_next().await.map_err(in_words)? {
        bytes += piece.len() as u64;
        upload.put(piece.clone()).await.with_context(|| format!("write {path}"))?;
        last = piece;
    }
    // The driver drops the command tag with the number of rows, but the last message has the whole footer.
    let footer = ParquetMetaDataReader::new().parse_and_finish(&last)?;
    Ok(ExportedFile { path, rows: u64::try_from(footer.file_metadata().num_rows())?, bytes })
}

async fn open_destination(args: &Args) -> anyhow::Result<Arc<dyn ObjectStore>> {
    args.to.create_folder()?;
    let store = args.to.connect(args.credentials.as_deref())?;
    let first = store.list(None).try_next().await;
    if let Some(object) = first.map_err(|error| anyhow!("list {}: {error}", args.to))? {
        bail!("{} is not empty: it has {}", args.to, object.location);
    }
    Ok(store)
}

/// Returns the conditions of a table's parts. A view is one part: the conditions of a materialized one name its stored columns.
async fn list_parts(client: &Client, table: &str) -> anyhow::Result<Vec<String>> {
    let sql = format!(
        "SELECT condition FROM hypertide.parts, pg_catalog.pg_class c, pg_catalog.pg_namespace n \
         WHERE c.oid = to_regclass({}) AND n.oid = relnamespace AND table_schema = nspname AND table_name = relname \
         AND rows_from IS NULL ORDER BY position",
        quote_literal(table)
    );
    let rows = match client.query(&sql, &[]).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            note!("the export is one file: splitting a table needs the role pg_read_all_data");
            Vec::new()
        }
        rows => rows.map_err(in_words).context("list the parts")?,
    };
    let parts = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<String>, _>>()?;
    Ok(if parts.is_empty() { vec!["true".to_owned()] } else { parts })
}

async fn estimate_rows(address: &SqlAddress, table: &str) -> anyhow::Result<u64> {
    let sql = format!("SELECT approximate_row_count({})", quote_literal(table));
    let row = address.connect(APPLICATION).await?.query_one(&sql, &[]).await?;
    Ok(row.try_get::<_, i64>(0)?.unsigned_abs())
}
