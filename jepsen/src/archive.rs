//! Runs the archive during the faults: tiers chunks, records digests of all relations, and restores some of those moments.

use std::{
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    backup::{self, LIMIT, run},
    checker::archive::{ArchiveEvidence, MOMENTS, Moment},
    cluster::{Cluster, admin::Sql},
    config::Config,
    seed::Rng,
};

/// Time between two rounds of the archive.
pub(crate) const ROUND_SECONDS: u64 = 2;
/// Pause before each digest, and before each request to tier or untier a chunk.
const PAUSE: Duration = Duration::from_secs(2);
const RELATIONS: &str = "SELECT relname::text AS name FROM pg_class \
                         WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'v', 'm')";
const SYNC: &str = "SELECT hypertide_archive_sync()";

/// The tasks that tier chunks and record moments.
pub(crate) struct ArchiveLoad {
    tasks: JoinSet<()>,
    moments: mpsc::UnboundedReceiver<Moment>,
    recorded: Vec<Moment>,
}

impl ArchiveLoad {
    /// Starts the archive, and the tasks once every later moment must be restorable.
    pub(crate) async fn start(
        cluster: &Arc<Cluster>,
        seed: u64,
        clock: Instant,
    ) -> anyhow::Result<Self> {
        let folder = cluster.archive_dir().to_string_lossy().replace('\'', "''");
        let start = format!(
            "SELECT hypertide_archive_start('{folder}', every => INTERVAL '{ROUND_SECONDS} seconds')"
        );
        let sql = cluster.sql().await?;
        sql.run_within(&start, LIMIT).await?;
        sql.run_within(SYNC, LIMIT).await?;
        let (sender, moments) = mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(tier_chunks(Arc::clone(cluster), seed));
        tasks.spawn(record_moments(Arc::clone(cluster), clock, sender));
        Ok(Self { tasks, moments, recorded: Vec::new() })
    }

    /// Ends the tasks, once they have recorded enough moments. The clients must still write, so that the moments differ.
    pub(crate) async fn stop(&mut self) {
        let deadline = tokio::time::Instant::now() + LIMIT;
        while (self.recorded.len() < MOMENTS || !self.moments.is_empty())
            && let Ok(Some(moment)) = tokio::time::timeout_at(deadline, self.moments.recv()).await
        {
            self.recorded.push(moment);
            self.recorded.dedup_by_key(|moment| moment.content.snapshot);
        }
        self.tasks.abort_all();
    }

    /// Verifies the archive, and restores some of the moments outside its gaps.
    pub(crate) async fn end(self, cluster: &Cluster, config: &Config) -> ArchiveEvidence {
        let mut found = ArchiveEvidence::default();
        let mut moments = self.recorded;
        match verify_archive(cluster, Path::new(&config.binary)).await {
            Ok(gaps) => found.gaps = gaps,
            Err(error) => found.errors.push(format!("{error:#}")),
        }
        for (after, before) in &found.gaps {
            moments.retain(|moment| !(after + 1..*before).contains(&moment.content.snapshot));
        }
        let mut rng = Rng::new(config.seed, 7_000_000_001);
        for _ in 0..MOMENTS.min(moments.len()) {
            let mut moment = moments.remove(rng.range(0, moments.len() as u64) as usize);
            let at = moment.content.snapshot;
            match restore_moment(&cluster.archive_dir(), config, &mut moment).await {
                Ok(()) => found.moments.push(moment),
                Err(error) => found.errors.push(format!("restore index {at}: {error:#}")),
            }
        }
        found
    }
}

async fn tier_chunks(cluster: Arc<Cluster>, seed: u64) {
    let mut rng = Rng::new(seed, 7_000_000_000);
    loop {
        tokio::time::sleep(PAUSE).await;
        // Faults and drops fail requests. The proof of each fault counts the cold chunks.
        tier_or_untier(&cluster, &mut rng).await.ok();
    }
}

async fn tier_or_untier(cluster: &Cluster, rng: &mut Rng) -> anyhow::Result<()> {
    let (call, view) = match rng.chance(70) {
        true => ("SELECT tier_chunk", "timescaledb_information.chunks"),
        false => ("CALL untier_chunk", "timescaledb_osm.tiered_chunks"),
    };
    let sql = cluster.sql().await?;
    let chunks = sql.run(&format!("SELECT chunk_name FROM {view} ORDER BY 1")).await?;
    let name = rng.pick(&chunks).and_then(|row| row.get(0)).context("there is no chunk")?;
    sql.run(&format!("{call}('_timescaledb_internal.{name}')")).await.map(drop)
}

async fn record_moments(
    cluster: Arc<Cluster>,
    clock: Instant,
    moments: mpsc::UnboundedSender<Moment>,
) {
    let mut pause = PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        match read_moment(&cluster, clock).await {
            Ok(moment) => {
                // Digests of large tables must leave time for the clients.
                pause = PAUSE.max(began.elapsed());
                moments.send(moment).ok();
            }
            Err(error) => eprintln!("no digest: {}", error.root_cause()),
        }
    }
}

async fn read_moment(cluster: &Cluster, clock: Instant) -> anyhow::Result<Moment> {
    let sql = cluster.sql().await?;
    let rows = sql.run(RELATIONS).await?;
    let relations = rows.iter().filter_map(|row| row.get(0)).map(str::to_owned).collect();
    let mut moment = Moment { relations, ..Moment::default() };
    moment.content.start_us = clock.elapsed().as_micros().try_into()?;
    (moment.content.snapshot, moment.recorded) = read_digests(&sql, &moment.relations).await?;
    moment.content.end_us = clock.elapsed().as_micros().try_into()?;
    Ok(moment)
}

/// Returns the snapshot of one statement, and its digests of these relations and of the list of all relations.
async fn read_digests(sql: &Sql, relations: &[String]) -> anyhow::Result<(u64, Vec<String>)> {
    let digest = |name: &str, source: &str| {
        format!(
            "SELECT hypertide_snapshot(), \
             concat_ws(' ', '{name}', count(*), sum(hashtext(row_to_json(r)::text))) FROM {source} r"
        )
    };
    let mut parts = vec![digest("pg_class", &format!("({RELATIONS})"))];
    parts.extend(relations.iter().map(|name| digest(name, name)));
    let rows = sql.run_within(&format!("{} ORDER BY 2", parts.join(" UNION ALL ")), LIMIT).await?;
    let snapshot = rows.first().and_then(|row| row.get(0)).context("there is no snapshot")?;
    Ok((snapshot.parse()?, rows.iter().filter_map(|row| row.get(1)).map(str::to_owned).collect()))
}

/// Waits for the last commits, verifies all objects, and returns the gaps.
async fn verify_archive(cluster: &Cluster, binary: &Path) -> anyhow::Result<Vec<(u64, u64)>> {
    cluster.sql().await?.run_within(SYNC, LIMIT).await?;
    let from = format!("--from={}", cluster.archive_dir().display());
    run(binary, &["archive", "verify", &from]).await.context("archive verify")?;
    let listing = run(binary, &["archive", "ls", &from, "--format=csv"]).await?;
    let mut gaps = Vec::new();
    let mut after: Option<u64> = None;
    for line in listing.lines() {
        match line.split(',').collect::<Vec<_>>().as_slice() {
            [_, index, "gap after", ..] => after = Some(index.parse()?),
            [_, index, "restorable from", ..] => {
                gaps.extend(after.zip(Some(index.parse::<u64>()?)))
            }
            [_, _, "restorable to", ..] => return Ok(gaps),
            _ => {}
        }
    }
    anyhow::bail!("archive ls shows no restorable range: {listing}")
}

/// Restores a moment to a new cluster and reads it. The directory stays if that fails or the digests differ.
async fn restore_moment(folder: &Path, config: &Config, moment: &mut Moment) -> anyhow::Result<()> {
    let binary = Path::new(&config.binary);
    let dir = folder.with_file_name(format!("restored-{}", moment.content.snapshot));
    let guard = RestoredCluster { binary, dir: &dir };
    let from = format!("--from={}", folder.display());
    let to = format!("--dir={}", dir.display());
    let before = format!("--before={}", moment.content.snapshot + 1);
    let line =
        ["archive", "restore", &from, &to, &before, "--access=1", "--data=2", "--base-port=0"];
    run(binary, &line).await?;
    let (pg, _) = backup::addresses(&dir).context("the new cluster has no endpoints")?;
    let sql = Sql::at(&pg).await?;
    moment.restored = read_digests(&sql, &moment.relations).await?.1;
    let exists = |name: &str| moment.relations.iter().any(|own| own == name);
    backup::read(&sql, exists, config.source(), &mut moment.content).await?;
    drop(guard);
    if moment.restored == moment.recorded {
        std::fs::remove_dir_all(&dir).context("remove the new cluster")?;
    }
    Ok(())
}

/// A local cluster, which stops when this value is dropped.
struct RestoredCluster<'a> {
    binary: &'a Path,
    dir: &'a Path,
}

impl Drop for RestoredCluster<'_> {
    fn drop(&mut self) {
        // A failed restore may have started nothing.
        Command::new(self.binary).args(["cluster", "stop", "--dir"]).arg(self.dir).output().ok();
    }
}
