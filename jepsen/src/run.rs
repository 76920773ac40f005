//! One run: starts a cluster, clients and faults, reads everything at the end, and checks the results.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    archive::ArchiveLoad,
    backup::Saving,
    checker::evidence::{Closing, Evidence},
    closing,
    cluster::{Cluster, Role, Wish, leftover},
    config::Config,
    history::Op,
    load::Load,
    metrics,
    nemesis::{
        self, Nemesis,
        plan::{Event, Frame, Kind, Record, plan, plan_repetition},
    },
    results::Results,
    summary, timeline,
    workload::{self, Workload, tables::define_tables},
};

/// Time limit in seconds for a statement that creates or fills a table, before the slack factor.
const SETUP_SECONDS: u64 = 30;
/// Seconds of load after the last fault, to measure how fast writes and reads recover.
const RECOVERY_SECONDS: u64 = 12;
/// Idle time after the final reads, in which the nodes close what clients had open.
const IDLE_TIME: Duration = Duration::from_secs(6);
/// Time limit for the last faults to end, after the end of the load.
const FAULTS_LIMIT: Duration = Duration::from_secs(300);
/// Maximum number of further attempts for a kind of fault that had no effect.
const REPETITIONS_MAX: usize = 5;
/// Time without a fault before each of these attempts.
const REPETITION_PAUSE: Duration = Duration::from_secs(2);
/// Interval for checking the number of acknowledgements that a fault waits for.
const ACKS_INTERVAL: Duration = Duration::from_millis(10);
/// Time limit for the clients to end.
const CLIENTS_LIMIT: Duration = Duration::from_secs(120);

/// Environment variable that activates a planted bug.
const PLANTED_VARIABLE: &str = "HYPERTIDE_PLANTED_BUG";
/// Size of the file system of each data node in runs that fill a disk. A node whose disk was full takes rows again when
/// 1 GiB is free. Only what a file system holds takes memory.
const DISK_MIB: u32 = 2048;

/// A run to perform.
#[derive(Debug)]
pub(crate) struct Run {
    /// Configuration of the run.
    pub(crate) config: Config,
    /// Directory of the run.
    pub(crate) dir: PathBuf,
    /// Schedule of faults; if `None`, it is derived from the seed.
    pub(crate) schedule: Option<Vec<Event>>,
}

impl Run {
    /// Performs the run. Returns the results, which are also written to the directory.
    pub(crate) async fn execute(self) -> anyhow::Result<Results> {
        let workload = workload::named(&self.config.workload);
        let workload = workload.with_context(|| format!("no workload {}", self.config.workload))?;
        let dir = fresh(&self.dir)?;
        leftover::sweep().await.context("remove what killed runs left")?;
        let note = leftover::Note::write(&dir)?;
        write_json(&dir.join("config.json"), &self.config)?;
        let cluster = Arc::new(Cluster::start(&self.wish(&workload), &dir).await?);
        let worked = tokio::select! {
            worked = self.work(&cluster, workload, &dir) => worked,
            () = interrupted() => Err(anyhow::anyhow!("interrupted")),
        };
        cluster.remove().await.context("remove the cluster")?;
        drop(note);
        worked?;
        judge(&dir)
    }

    fn wish(&self, workload: &Workload) -> Wish {
        let planted = self.config.planted.iter();
        let planted = planted.map(|bug| (PLANTED_VARIABLE.to_owned(), bug.clone()));
        let zoned =
            if self.config.faults.contains(&Kind::Zone) { self.config.data.into() } else { 0 };
        Wish {
            zones: (0..zoned)
                .map(|at| (format!("d{}", at + 1), nemesis::plan::zone_of(at, zoned)))
                .collect(),
            binary: PathBuf::from(&self.config.binary),
            access: self.config.access,
            data: self.config.data,
            spare: u8::from(self.config.faults.contains(&Kind::Add)),
            disk_mib: nemesis::needs_own_disks(&self.config.faults).then_some(DISK_MIB),
            memory_mib: workload.memory_mib(),
            environment: planted.collect(),
            loopback: self.config.loopback,
            links: nemesis::needs_links(&self.config.faults),
            filters: nemesis::needs_filters(&self.config.faults),
            shim: nemesis::needs_shim(&self.config.faults),
            snapshot_entries: nemesis::needs_snapshots(&self.config.faults),
            secure: self.config.secure,
        }
    }

    async fn work(
        &self,
        cluster: &Arc<Cluster>,
        workload: Workload,
        dir: &Path,
    ) -> anyhow::Result<()> {
        self.create_tables(cluster, &workload).await.context("create the tables")?;
        let clock = Instant::now();
        let mut archive = match self.config.faults.contains(&Kind::Store) {
            true => Some(ArchiveLoad::start(cluster, self.config.seed, clock).await?),
            false => None,
        };
        let (sender, receiver) = mpsc::unbounded_channel();
        let writer = tokio::spawn(write_lines(dir.join("history.jsonl"), receiver));
        let (faults, records) = mpsc::unbounded_channel();
        let scheduler = tokio::spawn(write_lines(dir.join("schedule.jsonl"), records));
        let load = Arc::new(Load::new(Arc::clone(cluster), clock, &self.config, sender));
        let sampling =
            tokio::spawn(metrics::sample(Arc::clone(cluster), clock, dir.join("metrics.csv")));
        let mut clients = load.start(&workload, self.config.clients);
        let saving = self.config.backup.then(|| Saving::start(Arc::clone(cluster), dir, clock));
        let started: Vec<String> = cluster
            .nodes
            .iter()
            .filter(|node| node.alive())
            .map(|node| node.name.clone())
            .collect();
        let replication = usize::from(self.config.replication());
        let nemesis = Arc::new(Nemesis::new(Arc::clone(cluster), clock, replication));
        // From here on, errors are recorded as violations and do not end the run.
        let mut missing = Vec::new();
        let over = self.faults((&nemesis, &load), &started, faults).await;
        missing.extend(over.err().map(|error| format!("{error:#}")));
        missing.extend(nemesis.heal(&started).await);
        let micros = || u64::try_from(clock.elapsed().as_micros()).unwrap_or(u64::MAX);
        let healed_us = micros();
        tokio::time::sleep(Duration::from_secs(RECOVERY_SECONDS)).await;
        if let Some(archive) = &mut archive {
            archive.stop().await;
        }
        load.stop();
        saving.iter().for_each(Saving::stop);
        missing.extend(wait_all(&mut clients).await.err().map(|error| format!("{error:#}")));
        let stopped_us = micros();
        let mut closing = Closing { healed_us, stopped_us, missing, ..Closing::default() };
        closing::observe(cluster, &load, (&self.config, &workload), &mut closing, clock).await;
        if let Some(saving) = saving {
            match saving.end(&self.config).await {
                Ok(backups) => closing.backups = backups,
                Err(error) => closing.missing.push(format!("restore the backups: {error:#}")),
            }
        }
        if let Some(archive) = archive {
            closing.archive = archive.end(cluster, &self.config).await;
        }
        closing::count_chunk_files(cluster, &mut closing);
        closing.idle_us = Some(micros());
        tokio::time::sleep(IDLE_TIME).await;
        sampling.abort();
        let ended = closing::end_nodes(cluster, &mut closing).await;
        closing.missing.extend(ended.err().map(|error| format!("{error:#}")));
        closing::read_logs(cluster, &mut closing);
        write_json(&dir.join("closing.json"), &closing)?;
        drop(load);
        writer.await.context("write the history")??;
        drop(nemesis);
        scheduler.await.context("write the schedule")?
    }

    async fn create_tables(&self, cluster: &Cluster, workload: &Workload) -> anyhow::Result<()> {
        let sql = cluster.sql().await?;
        let limit = Duration::from_micros(self.config.limit_us(SETUP_SECONDS));
        for statement in define_tables(&self.config, workload) {
            sql.run_within(&statement, limit).await?;
        }
        Ok(())
    }

    /// Injects every fault at its time. Returns when all have ended, or after [`FAULTS_LIMIT`].
    async fn faults(
        &self,
        (nemesis, load): (&Arc<Nemesis>, &Arc<Load>),
        names: &[String],
        records: mpsc::UnboundedSender<Record>,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        let (access, data): (Vec<String>, Vec<String>) =
            names.iter().cloned().partition(|name| name.starts_with('a'));
        let length = Duration::from_secs(self.config.seconds);
        let length_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
        let frame = Frame {
            seed: self.config.seed,
            length_ms,
            access: &access,
            data: &data,
            rate: self.config.rate,
        };
        let events = self.schedule.clone().unwrap_or_else(|| plan(frame, &self.config.faults));
        let mut next_id = events.len() as u64;
        let mut tasks = JoinSet::new();
        for event in events {
            wait_for(&event, start, load).await;
            tasks.spawn(inject(Arc::clone(nemesis), event, load.acks(), records.clone()));
        }
        tokio::time::sleep_until((start + length).into()).await;
        let mut effective = BTreeSet::new();
        let over = tokio::time::timeout(FAULTS_LIMIT, async {
            while let Some(done) = tasks.join_next().await {
                effective.extend(done.context("a fault's task")?);
            }
            anyhow::Ok(())
        });
        over.await.context("the faults did not end in time")??;
        // A given schedule already contains the repetitions of its run.
        if !self.config.each_fault || self.schedule.is_some() {
            return Ok(());
        }
        for kind in self.config.faults.repeat(REPETITIONS_MAX) {
            if !effective.contains(&kind) {
                tokio::time::sleep(REPETITION_PAUSE).await;
                let event =
                    plan_repetition(frame, kind, next_id, start.elapsed().as_millis().try_into()?);
                next_id += 1;
                let fault = inject(Arc::clone(nemesis), event, load.acks(), records.clone());
                let ended = tokio::time::timeout(FAULTS_LIMIT, fault).await;
                effective.extend(ended.context("a repeated fault did not end in time")?);
            }
        }
        Ok(())
    }
}

/// Injects and records a fault. Returns its kind if it had an effect.
async fn inject(
    nemesis: Arc<Nemesis>,
    event: Event,
    acks: u64,
    records: mpsc::UnboundedSender<Record>,
) -> Option<Kind> {
    let record = nemesis.run(event, acks).await;
    let Record { event, nodes, status, effective, proof, .. } = &record;
    eprintln!(
        "fault {:>3} {:<10} {:<12} {status:?}{}: {proof}",
        event.id,
        event.kind.name(),
        nodes.join(","),
        if *effective { ", effective" } else { "" }
    );
    let kind = effective.then_some(event.kind);
    // The writer lives as long as the run.
    records.send(record).ok();
    kind
}

/// Waits until a fault is due. A fault of a replay is due after the same number of acknowledgements as before, or at
/// the latest after twice the time.
async fn wait_for(event: &Event, start: Instant, load: &Load) {
    let at = Duration::from_millis(event.at_ms);
    let Some(acks) = event.after_acks else {
        return tokio::time::sleep_until((start + at).into()).await;
    };
    while load.acks() < acks && start.elapsed() < at * 2 {
        tokio::time::sleep(ACKS_INTERVAL).await;
    }
}

async fn wait_all(clients: &mut JoinSet<()>) -> anyhow::Result<()> {
    let all = tokio::time::timeout(CLIENTS_LIMIT, async {
        while let Some(done) = clients.join_next().await {
            done.context("a client's task")?;
        }
        anyhow::Ok(())
    });
    all.await.context("a client did not end in time")?
}

async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

/// Creates the directory of a run; fails if it already contains one.
fn fresh(dir: &Path) -> anyhow::Result<PathBuf> {
    if dir.join("config.json").exists() {
        bail!("{} already contains a run", dir.display());
    }
    std::fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
    // By default runs lie in the current folder, which may be a checkout: git is not to list them.
    std::fs::write(dir.join(".gitignore"), "*\n").context("write .gitignore")?;
    dir.canonicalize().with_context(|| format!("resolve {}", dir.display()))
}

/// Checks a finished run, and writes its results, summary and timeline.
pub(crate) fn judge(dir: &Path) -> anyhow::Result<Results> {
    let evidence = read(dir)?;
    let results = Results::of(&evidence);
    write_json(&dir.join("results.json"), &results)?;
    let table = summary::table(&evidence, &results);
    std::fs::write(dir.join("summary.txt"), table).context("write the summary")?;
    let page = timeline::page(&evidence, &results);
    std::fs::write(dir.join("timeline.html"), page).context("write the timeline")?;
    Ok(results)
}

/// Reads the evidence of a finished run.
pub(crate) fn read(dir: &Path) -> anyhow::Result<Evidence> {
    let mut ops: Vec<Op> = read_lines(&dir.join("history.jsonl"))?;
    ops.sort_by_key(|op| (op.end_us, op.id));
    Ok(Evidence {
        config: read_json(&dir.join("config.json"))?,
        ops,
        faults: read_lines(&dir.join("schedule.jsonl"))?,
        closing: read_json(&dir.join("closing.json"))?,
        usage: metrics::read(&dir.join("metrics.csv"))?,
    })
}

/// Reads a JSON file.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
    serde_json::from_slice(&text)
        .with_context(|| format!("{} has an invalid format", path.display()))
}

fn write_json<T: Serialize>(path: &Path, value: &T) -> anyhow::Result<()> {
    let text = serde_json::to_vec_pretty(value).context("serialise")?;
    std::fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

fn read_lines<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Vec<T>> {
    let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
    let mut values = Vec::new();
    for (number, line) in BufReader::new(file).lines().enumerate() {
        let line = line.with_context(|| format!("read {}", path.display()))?;
        let value = serde_json::from_str(&line);
        values.push(value.with_context(|| format!("{} line {}", path.display(), number + 1))?);
    }
    Ok(values)
}

async fn write_lines<T: Serialize + Send + 'static>(
    path: PathBuf,
    mut values: mpsc::UnboundedReceiver<T>,
) -> anyhow::Result<()> {
    let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    let mut file = BufWriter::new(file);
    while let Some(value) = values.recv().await {
        serde_json::to_writer(&mut file, &value).context("serialise")?;
        file.write_all(b"\n").with_context(|| format!("write {}", path.display()))?;
    }
    file.flush().with_context(|| format!("write {}", path.display()))
}

/// Returns the names of the running data nodes.
pub(crate) fn data_names(cluster: &Cluster) -> Vec<String> {
    cluster.of(Role::Data).filter(|node| node.alive()).map(|node| node.name.clone()).collect()
}
