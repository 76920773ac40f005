//! `hypertide archive`: the continuous backup of a running cluster. `source` and `restore` read one without its cluster.

mod restore;
mod source;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::Subcommand;
use hypertide_archive::{CREDENTIALS_FILE, Location};
use hypertide_client::{
    config::usage,
    endpoints::Endpoints,
    flight::Client,
    format::{Format, Listing, count},
    output::{self, escape_to_one_line},
    remote::Remote,
};
use hypertide_proto::ids::ClusterId;
use hypertide_sql::functions::quote_literal;
use indicatif::HumanBytes;
use serde::Deserialize;
use serde_json::Value;

use self::source::Source;

/// Subcommands of `hypertide archive`.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Start to copy all changes to a folder or an S3 bucket, or change the times of the running archive.
    Start(StartArgs),
    /// Show the restorable range, the lag, the cold chunks and the last error.
    Status {
        #[command(flatten)]
        remote: Remote,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Wait until all commits so far can be restored.
    Sync(Remote),
    /// Stop the archive. Its objects stay, and can be restored.
    Stop(Remote),
    /// List the restorable ranges of an archive, its gaps, and the drops of tables and chunks.
    Ls {
        #[command(flatten)]
        source: Source,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Read every object that a restore could need, and check it.
    Verify(Source),
    /// Create a new cluster with the state of any restorable moment.
    Restore(restore::Args),
}

/// Options of `archive start`.
#[derive(Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// An empty folder that all nodes share, or s3://bucket/prefix [default: "archive" in the directory of a local cluster].
    #[arg(long, value_name = "DIR_OR_URL")]
    to: Option<Location>,
    /// Time for which a moment stays restorable, as an SQL interval [default: 7d].
    #[arg(long, value_name = "INTERVAL")]
    keep: Option<String>,
    /// Time between two rounds of copying, from 1s to 1h [default: 60s].
    #[arg(long, value_name = "INTERVAL")]
    every: Option<String>,
    /// File with the endpoint, key and secret of S3, which the nodes of a local cluster get. Other nodes need it as
    /// "archive-credentials" in their directories.
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    remote: Remote,
}

/// The row of `hypertide.archive`.
#[derive(Deserialize)]
struct ArchiveStatus {
    location: String,
    state: String,
    keep_seconds: u64,
    every_seconds: u64,
    restorable_from: Option<String>,
    restorable_to: Option<String>,
    gaps: u64,
    lag_seconds: Option<u64>,
    bytes: u64,
    cold_chunks: u64,
    error: Option<String>,
}

/// Runs the verb.
pub(crate) async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Start(args) => start(args).await,
        Verb::Status { remote, format } => print_status(&mut remote.connect().await?, format).await,
        Verb::Sync(remote) => call(&mut remote.connect().await?, "sync()").await,
        Verb::Stop(remote) => call(&mut remote.connect().await?, "stop()").await,
        Verb::Ls { source, format } => source.list(format),
        Verb::Verify(source) => source.verify(),
        Verb::Restore(args) => restore::run(args).await,
    }
}

async fn start(args: StartArgs) -> anyhow::Result<()> {
    let mut client = args.remote.connect().await?;
    let local_dir = |why| args.remote.target.local_dir().ok_or_else(|| usage(why));
    let running = read_status::<ArchiveStatus>(&mut client)
        .await?
        .map(|own| own.location.parse::<Location>())
        .transpose()?;
    let location = match args.to.as_ref().or(running.as_ref()) {
        Some(location) => location.clone(),
        None => Location::Folder(
            local_dir("name the location with --to, or a local cluster with --dir")?
                .join("archive"),
        ),
    };
    if let Some(file) = &args.credentials {
        let dir = local_dir(
            "--credentials needs a local cluster; copy the file to \"archive-credentials\" in the directory of each node",
        )?;
        if !matches!(location, Location::Bucket(..)) {
            return Err(usage("a folder needs no --credentials"));
        }
        let store = hypertide_archive::Store::open(&location, Some(file))?;
        // Only keys that reach a running archive may replace its own.
        let tried = match &running {
            Some(own) if *own != location => {
                anyhow::bail!("the cluster has an archive at {own}; stop it first")
            }
            Some(_) => store.check_owner(
                ClusterId::from_slice(&args.remote.target.status().await?.cluster)
                    .context("the status names no cluster")?,
            ),
            None => store.list(hypertide_archive::names::CATALOG, None, |_| Ok(())),
        };
        tried.context("try the credentials")?;
        copy_credentials(file, dir)?;
        Endpoints::read(dir)?
            .unwrap_or_default()
            .nodes
            .iter()
            .try_for_each(|node| provide_credentials(dir, &node.name))?;
    }
    let [keep, every] = [args.keep, args.every]
        .map(|own| own.as_deref().map_or_else(|| "NULL".to_owned(), quote_literal));
    call(
        &mut client,
        &format!(
            "start({}, {keep}::interval, {every}::interval)",
            quote_literal(&absolute(&location)?)
        ),
    )
    .await
}

async fn call(client: &mut Client, function: &str) -> anyhow::Result<()> {
    client.run(&format!("SELECT hypertide_archive_{function}")).await?;
    print_status(client, Format::Table).await
}

async fn read_status<T: serde::de::DeserializeOwned>(
    client: &mut Client,
) -> anyhow::Result<Option<T>> {
    let cells =
        client.run("SELECT row_to_json(a)::text FROM hypertide.archive a").await?.cells()?;
    Ok(cells.concat().first().map(|row| serde_json::from_str(row)).transpose()?)
}

async fn print_status(client: &mut Client, format: Format) -> anyhow::Result<()> {
    let row: Option<serde_json::Map<String, Value>> = read_status(client).await?;
    match (format, row) {
        (Format::Json, row) => output::line(&serde_json::to_string(&row)?),
        (Format::Csv, row) => {
            let mut listing = Listing::new(&["name", "value"]);
            row.into_iter()
                .flatten()
                .for_each(|(name, value)| listing.push(vec![name.into(), value]));
            listing.print(format)?;
        }
        (Format::Table, None) => say!("the cluster has no archive"),
        (Format::Table, Some(row)) => serde_json::from_value::<ArchiveStatus>(row.into())?.print(),
    }
    Ok(())
}

impl ArchiveStatus {
    fn print(&self) {
        let Self { location, state, lag_seconds, .. } = self;
        let [keep, every] = [self.keep_seconds, self.every_seconds].map(format_seconds);
        let bytes = HumanBytes(self.bytes);
        if let Some(lag) = lag_seconds {
            say!("the archive at {location} is {state}: a round every {every}, kept for {keep}");
            match self.restorable_from.as_ref().zip(self.restorable_to.as_ref()) {
                Some((from, to)) => say!("restorable from {from} to {to}, which is {lag} s ago"),
                None => say!("nothing is restorable until the first round has ended"),
            }
            say!(
                "{bytes} of rows, {}, {}",
                count(self.cold_chunks, "cold chunk"),
                count(self.gaps, "earlier gap")
            );
        } else {
            say!("restoring from {location}: {bytes} are left");
        }
        self.error.iter().for_each(|error| say!("last error: {}", escape_to_one_line(error)));
    }
}

fn format_seconds(seconds: u64) -> String {
    let (size, unit) = [(86_400, "day"), (3600, "hour"), (60, "minute")]
        .into_iter()
        .find(|(size, _)| seconds.is_multiple_of(*size))
        .unwrap_or((1, "second"));
    count(seconds / size, unit)
}

/// Returns a location as nodes with another working directory need it.
fn absolute(location: &Location) -> anyhow::Result<String> {
    let Location::Folder(path) = location else { return Ok(location.to_string()) };
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    Ok(path.to_str().context("the path of the archive is not UTF-8")?.to_owned())
}

/// Gives a node of a local cluster the credentials of that cluster, if there are any.
pub(crate) fn provide_credentials(cluster: &Path, node: &str) -> anyhow::Result<()> {
    let file = cluster.join(CREDENTIALS_FILE);
    if file.exists() { copy_credentials(&file, &cluster.join(node)) } else { Ok(()) }
}

/// Replaces the credentials in a directory by a file that only its owner can read.
fn copy_credentials(file: &Path, dir: &Path) -> anyhow::Result<()> {
    let copy = || {
        let mut draft = tempfile::NamedTempFile::new_in(dir)?;
        draft.write_all(&fs::read(file)?)?;
        draft.as_file().sync_all()?;
        draft.persist(dir.join(CREDENTIALS_FILE))?;
        fs::File::open(dir)?.sync_all()
    };
    copy().with_context(|| format!("copy {} to {}", file.display(), dir.display()))
}
