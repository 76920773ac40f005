//! `archive restore`: writes the directory of a first access node with the catalog of a past moment. The leader then has the data nodes
//! fetch the chunks, also if this command ends.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use chrono::{DateTime, FixedOffset, Utc};
use hypertide_client::{
    config::usage, endpoints::make_dir, flight::Client, format::count, listen, locate::Target,
};
use hypertide_meta::{
    ArchiveReader, Founder, Image,
    catalog::{Catalog, Moment, RestoreTerms, rebuild::Rebuilt},
    found,
};
use hypertide_proto::ids::{AccessId, ClusterId, TableId};
use indicatif::HumanBytes;

use super::{
    ArchiveStatus, absolute, copy_credentials, read_status,
    source::{Source, byte_bar, format_time},
};
use crate::cluster::start;

const LOOK_DELAY: Duration = Duration::from_millis(200);
/// Time after which the command ends if fetching fails and makes no progress.
const FAILING_MAX: Duration = Duration::from_secs(20);

/// Options of `archive restore`.
#[derive(Debug, clap::Args)]
#[group(id = "restore")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Directory of the new cluster, which must be empty or missing.
    #[arg(long)]
    dir: PathBuf,
    /// The moment, with its time zone: 2026-03-01T12:00:00Z or '2026-03-01 13:00:00+01' [default: the newest].
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// The moment before this log entry, as `archive ls` lists it for a drop.
    #[arg(long, value_name = "INDEX", conflicts_with = "at", value_parser = clap::value_parser!(u64).range(1..))]
    before: Option<u64>,
    /// Fetch only the rows of this table, given as [[database.]schema.]name; can be repeated. Reads of other tables fail.
    #[arg(long, value_name = "NAME")]
    table: Vec<String>,
    /// Number of data nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    data: u16,
    /// Number of access nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    access: u16,
    /// PostgreSQL port of the first access node, as in `cluster start`; 0 for free ports [default: 5440].
    #[arg(long, env = "HYPERTIDE_BASE_PORT")]
    base_port: Option<u16>,
    /// Make the new cluster a secured one, as in `cluster start`. Role hypertide gets a new password.
    #[arg(long)]
    secure: bool,
    /// For several machines: start nothing, and make --dir the directory of access node 1, which will have this internal address.
    #[arg(long, value_name = "ADDR", conflicts_with_all = ["access", "secure"])]
    rpc: Option<String>,
}

pub(super) async fn run(args: Args) -> anyhow::Result<()> {
    if args.dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(usage(format_args!(
            "{} is not empty; a restore needs a new directory",
            args.dir.display()
        )));
    }
    if args.rpc.is_none() && args.data > start::DATA_MAX {
        return Err(usage(format_args!(
            "a local cluster has at most {} data nodes",
            start::DATA_MAX
        )));
    }
    args.rpc.as_deref().map(listen::split).transpose()?;
    let restored = read_catalog(&args)?;
    let dir = make_dir(&args.dir)?;
    // A node registers its address when it starts.
    let rpc = args.rpc.clone().unwrap_or_else(|| "127.0.0.1:0".to_owned());
    let founder =
        Founder { id: AccessId(1), rpc, cluster: ClusterId(uuid::Uuid::new_v4().into_bytes()) };
    if args.rpc.is_some() {
        std::fs::remove_dir(&dir).with_context(|| format!("replace {}", dir.display()))?;
        found(&dir, &founder, &restored)?;
        say!(
            "start the access node with --id 1 --dir {} --rpc {}, and empty data nodes with --name d1 to d{}",
            dir.display(),
            founder.rpc,
            args.data
        );
        say!(
            "they fetch the rows once all have joined; `hypertide archive status` shows the progress"
        );
        return Ok(());
    }
    found(&dir.join("a1"), &founder, &restored)?;
    args.source.credentials.iter().try_for_each(|file| copy_credentials(file, &dir))?;
    let wanted = start::Args {
        access: Some(1),
        data: Some(args.data),
        zones: Vec::new(),
        dir: dir.clone(),
        base_port: args.base_port,
        secure: args.secure,
    };
    let local = match start::start_nodes(wanted).await {
        Ok(local) => local,
        Err(error) => {
            return std::fs::remove_dir_all(&dir)
                .context("remove the new directory")
                .and(Err(error));
        }
    };
    for _ in 1..args.access {
        start::add_access(&dir, false).await?;
    }
    wait_for_rows(&dir, restored.catalog.lines().map(|line| line.bytes).sum()).await?;
    start::announce(&local)?;
    say!(
        "the cluster is restored, and has no archive; further replicas are made in the background"
    );
    if restored.catalog.all_jobs().next().is_some() {
        say!("all jobs are paused; resume each with SELECT alter_job(ID, scheduled => true)");
    }
    Ok(())
}

/// Returns the first catalog of the new cluster.
fn read_catalog(args: &Args) -> anyhow::Result<Rebuilt> {
    let reader = args.source.open()?;
    let past = find_moment(&reader, args)?;
    let (moment, newest) = (past.moment(), reader.newest()?);
    let terms = RestoreTerms {
        location: absolute(&args.source.from)?,
        data_nodes: args.data,
        tables: find_tables(&past.catalog, &args.table)?,
        now_ms: Utc::now().timestamp_millis().unsigned_abs(),
    };
    let catalog = past
        .catalog
        .into_restored(moment.index, &newest.catalog, &terms)
        .map_err(anyhow::Error::msg)?;
    let (chunks, bytes) = (
        count(catalog.lines().count() as u64, "chunk"),
        HumanBytes(catalog.lines().map(|line| line.bytes).sum()),
    );
    say!(
        "restoring the state of {} (index {}): {chunks}, {bytes}",
        format_time(moment),
        moment.index
    );
    if let Some(archive) = newest.catalog.archive() {
        let expiry = Moment { time_ms: moment.time_ms + archive.settings.keep_ms, ..moment };
        say!("if the old cluster runs, it keeps this state at least until {}", format_time(expiry));
    }
    Ok(Rebuilt { catalog, index: newest.applied + 1, findings: Vec::new() })
}

fn find_moment(reader: &ArchiveReader, args: &Args) -> anyhow::Result<Image> {
    let timeline = &reader.timeline;
    // Single tables may be complete where the cluster is not.
    let ranges = match timeline.checkpoints.first().filter(|_| !args.table.is_empty()) {
        Some(floor) if args.at.or(args.before).is_some() => vec![[floor.at, timeline.logged]],
        _ => timeline.ranges.clone(),
    };
    ensure!(!ranges.is_empty(), "the archive has no restorable moment yet");
    let limit = ranges.iter().rev().find_map(|&[first, last]| {
        let limit = Moment {
            index: args.before.map_or(last.index, |index| index - 1),
            time_ms: args.at.unwrap_or(last.time_ms),
        };
        ((first.index..=last.index).contains(&limit.index)
            && (first.time_ms..=last.time_ms).contains(&limit.time_ms))
        .then_some(limit)
    });
    let Some(limit) = limit else {
        let shown = ranges.iter().map(|ends| {
            ends.map(|at| format!("{} (index {})", format_time(at), at.index)).join(" to ")
        });
        bail!(
            "this moment cannot be restored; the archive has {}",
            Vec::from_iter(shown).join(", and ")
        );
    };
    Ok(reader.replay(limit)?)
}

/// Returns the tables with these names. A continuous aggregate also needs its sources.
fn find_tables(catalog: &Catalog, names: &[String]) -> anyhow::Result<BTreeSet<TableId>> {
    let mut tables = BTreeSet::new();
    for name in names {
        let all = catalog
            .all_tables()
            .filter(|table| !catalog.is_temporary(table.id))
            .map(|table| (table.id, catalog.full_name(table)));
        let (ids, found): (Vec<_>, Vec<_>) =
            all.filter(|(_, full)| format!(".{full}").ends_with(&format!(".{name}"))).unzip();
        ensure!(
            !ids.is_empty(),
            "table {name:?} does not exist at this moment; `hypertide archive ls` lists the drops"
        );
        ensure!(ids.len() == 1, "table {name:?} is ambiguous: {}", found.join(", "));
        note!("fetching the rows of {}", found.concat().escape_debug());
        tables.extend(std::iter::successors(ids.first().copied(), |id| {
            catalog.cagg_stored_in(*id).map(|own| own.cagg.source)
        }));
    }
    Ok(tables)
}

async fn wait_for_rows(dir: &Path, bytes: u64) -> anyhow::Result<()> {
    let mut client = Client::connect(&Target::local(dir, Vec::new()).flight(None).await?).await?;
    let (bar, mut progressed) = (byte_bar(bytes), Instant::now());
    while let Some(status) = read_status::<ArchiveStatus>(&mut client).await? {
        let done = bytes.saturating_sub(status.bytes);
        match status.error.filter(|_| done == bar.position()) {
            Some(error) if progressed.elapsed() > FAILING_MAX => {
                bail!(
                    "{error}\nthe restore is incomplete; the cluster in {} keeps trying, and refuses to read the missing chunks",
                    dir.display()
                )
            }
            Some(_) => {}
            None => progressed = Instant::now(),
        }
        bar.set_position(done);
        tokio::time::sleep(LOOK_DELAY).await;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Returns the milliseconds since the Unix epoch.
fn parse_time(text: &str) -> Result<u64, &'static str> {
    let time = text
        .parse::<DateTime<FixedOffset>>()
        .or_else(|_| DateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f%#z"));
    time.ok()
        .and_then(|time| time.timestamp_millis().try_into().ok())
        .ok_or("expected a time with its zone, such as 2026-03-01T12:00:00Z")
}
