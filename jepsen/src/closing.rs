//! Observations after the load and all faults have ended.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::{
    checker::{
        evidence::{Closing, Complaint, Replica},
        locking::LOCK_EXPIRY_SECONDS,
    },
    cluster::{Cluster, Node, Role, STOP_LIMIT},
    config::Config,
    history::{
        Action, CollectorProtocol, EntryTable, Filter, HousekeepingAction, LockAction, RollupView,
    },
    load::Load,
    run::data_names,
    workload::{
        Kind, Workload,
        housekeeping::HousekeepingKind,
        locking::{LockKind, plan_lock_search},
        rows::{BASE_US, CHUNK_US, DAYS, Times},
        schedule::{PAUSE_JOB, READ_TICKS},
    },
};

/// Time limit in seconds for every chunk to have all its replicas, before the slack factor. The checker has the
/// promised limit, which is shorter.
const RESTORE_SECONDS: u64 = 150;
/// Time limit for one read of all rows.
const READ_LIMIT: Duration = Duration::from_secs(90);
/// The same limits for a server with a planted bug, which may have lost data for good.
const PLANTED_RESTORE_LIMIT: Duration = Duration::from_secs(40);
const PLANTED_READ_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for reading one day, if all rows cannot be read at once.
const DAY_LIMIT: Duration = Duration::from_secs(3);
/// Time limit for all replicas to learn of the last commits.
const EVEN_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Maximum number of warnings and errors recorded per node.
const COMPLAINTS_MAX: usize = 40;

/// The cluster to observe, and the time limits.
struct View<'a> {
    cluster: &'a Cluster,
    load: &'a Load,
    config: &'a Config,
    restore_limit: Duration,
    read_limit: Duration,
}

/// Waits until all chunks have all replicas, reads everything at every access node and with each data node paused, and
/// compares the replicas. Errors are recorded, and every wait has a time limit.
pub(crate) async fn observe(
    cluster: &Cluster,
    load: &Load,
    (config, workload): (&Config, &Workload),
    closing: &mut Closing,
    clock: Instant,
) {
    let (restore_limit, read_limit) = match config.planted {
        None => (Duration::from_micros(config.limit_us(RESTORE_SECONDS)), READ_LIMIT),
        Some(_) => (PLANTED_RESTORE_LIMIT, PLANTED_READ_LIMIT),
    };
    let view = View { cluster, load, config, restore_limit, read_limit };
    closing.loopback = cluster.loopback.clone().unwrap_or_default();
    match view.wait_redundant().await {
        Ok(()) => closing.restored_us = u64::try_from(clock.elapsed().as_micros()).ok(),
        Err(why) => closing.not_restored = why,
    }
    if workload.does(READ_TICKS) {
        let paused = async { cluster.sql().await?.run(PAUSE_JOB).await }.await;
        closing.missing.extend(paused.err().map(|error| format!("{error:#}")));
    }
    view.await_unlocked(workload).await;
    view.read_all(workload).await;
    // Replicas can only be compared while they stay in place.
    let stopped = async { cluster.sql().await?.run("SELECT set_rebalancing(false)").await }.await;
    closing.missing.extend(stopped.err().map(|error| format!("{error:#}")));
    compare(cluster, closing).await;
    // A chunk that already lacks a replica could not be read with another one paused.
    if config.replication() > 1 && closing.restored_us.is_some() {
        view.read_without_each(workload, closing).await;
    }
}

impl View<'_> {
    /// Searches for locks at every access node, until there is none or all should have expired.
    async fn await_unlocked(&self, workload: &Workload) {
        let Some(search) = plan_lock_search(workload) else { return };
        let deadline =
            Instant::now() + Duration::from_micros(self.config.limit_us(LOCK_EXPIRY_SECONDS));
        for node in self.cluster.of(Role::Access) {
            self.load.closing_read(node, search.clone(), deadline).await;
        }
    }

    /// Reads everything at every access node.
    async fn read_all(&self, workload: &Workload) {
        for node in self.cluster.of(Role::Access) {
            let everything = Filter::default();
            if !self.read(node, Action::Read(everything)).await {
                self.read_days(node).await;
            }
            self.read(node, Action::Aggregate(everything)).await;
            self.read_changed(node, workload).await;
            if workload.does(Kind::Housekeeping(HousekeepingKind::RotateLog)) {
                self.read(node, Action::Housekeeping(HousekeepingAction::RotateLog)).await;
            }
        }
    }

    /// Reads the other tables of the workload; returns true if all reads were answered.
    async fn read_changed(&self, node: &Node, workload: &Workload) -> bool {
        let mut answered = true;
        let points = |protocol| Action::Points { protocol, from_uid: 0 };
        for (doing, action) in [
            (Kind::Transfer, Action::Balances),
            (Kind::Count, Action::Counters),
            (Kind::Swap, Action::Registers),
            (Kind::Enter, Action::Entries(EntryTable::Ledger)),
            (Kind::Claim, Action::Entries(EntryTable::Claims)),
            (Kind::Rollup, Action::Rollup(RollupView::Fine)),
            (Kind::Rollup, Action::Rollup(RollupView::Stacked)),
            (Kind::Rollup, Action::Rollup(RollupView::Recomputed)),
            (Kind::Housekeeping(HousekeepingKind::Expire), Action::Rollup(RollupView::Retained)),
            (Kind::Housekeeping(HousekeepingKind::Expire), Action::Rollup(RollupView::Frozen)),
            (Kind::Locking(LockKind::Turns), Action::Locking(LockAction::Turns)),
            (Kind::Locking(LockKind::Family), Action::Locking(LockAction::Family)),
            (Kind::Locking(LockKind::Loads), Action::Locking(LockAction::Loads)),
            (Kind::Locking(LockKind::Jobs), Action::Entries(EntryTable::Jobs)),
            (READ_TICKS, Action::Locking(LockAction::Ticks)),
            (Kind::Collector, points(CollectorProtocol::Lines)),
            (Kind::Collector, points(CollectorProtocol::RemoteWrite)),
            (Kind::Put, Action::Keys(self.load.all_keys())),
        ] {
            if workload.does(doing) {
                answered &= self.read(node, action).await;
            }
        }
        answered
    }

    async fn read(&self, node: &Node, action: Action) -> bool {
        self.load.closing_read(node, action, Instant::now() + self.read_limit).await
    }

    /// Reads each day on its own, so that a lost chunk only affects the rows of its day.
    async fn read_days(&self, node: &Node) {
        for day in days(self.config.times) {
            self.load.closing_read(node, Action::Read(day), Instant::now() + DAY_LIMIT).await;
        }
    }

    /// Reads everything once with each data node paused, so that every replica is read.
    async fn read_without_each(&self, workload: &Workload, closing: &mut Closing) {
        for name in data_names(self.cluster) {
            let silent = self.cluster.node(&name).and_then(|node| node.signal(Signal::SIGSTOP));
            if let Err(error) = silent {
                closing.missing.push(format!("pause {name}: {error:#}"));
                continue;
            }
            if let Some(node) = self.cluster.of(Role::Access).next()
                && !(self.read(node, Action::Read(Filter::default())).await
                    && self.read_changed(node, workload).await)
            {
                closing
                    .missing
                    .push(format!("some rows could not be read while {name} was paused"));
            }
            let woken = self.cluster.node(&name).and_then(|node| node.signal(Signal::SIGCONT));
            if let Err(error) = woken {
                closing.missing.push(format!("resume {name}: {error:#}"));
            }
            // Without this, the next node could have the last replica of a chunk.
            if let Err(why) = self.wait_redundant().await {
                let what =
                    format!("the replicas of {name} did not recover after it was paused: {why}");
                closing.missing.push(what);
                return;
            }
        }
    }

    async fn wait_redundant(&self) -> Result<(), String> {
        let deadline = Instant::now() + self.restore_limit;
        loop {
            let wanted = usize::from(self.config.replication());
            let why = match self.cluster.redundant(wanted).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => why,
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() > deadline {
                return Err(why);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns a filter for each day with rows of the workload, and for the times before and after.
fn days(times: Times) -> Vec<Filter> {
    let count = match times {
        Times::Spread | Times::Recent => DAYS,
        // The rows can have any time.
        Times::Edges => 0,
    };
    let edges = (0..=count).map(|day| BASE_US + i64::try_from(day).unwrap_or(0) * CHUNK_US);
    let edges: Vec<i64> = edges.collect();
    let within = edges.array_windows().map(|[from, to]| (Some(*from), Some(*to)));
    let outside = [(None, edges.first().copied()), (edges.last().copied(), None)];
    within
        .chain(outside)
        .map(|(from_us, to_us)| Filter { from_us, to_us, ..Filter::default() })
        .collect()
}

/// Compares the catalogs and replicas. Repeats this until they are equal, because data nodes learn of the last commits
/// a moment later.
async fn compare(cluster: &Cluster, closing: &mut Closing) {
    let deadline = Instant::now() + EVEN_LIMIT;
    loop {
        let late = Instant::now() > deadline;
        let looked = look(cluster, closing).await;
        let even = looked.is_ok() && {
            let evidence = &*closing;
            let mut chunks = evidence.catalogs.values().flatten();
            chunks.all(|chunk| {
                let held = evidence.replicas.iter().filter(|replica| replica.chunk == chunk.id);
                let mut held = held.filter(|replica| chunk.nodes.contains(&replica.node));
                let first = held.next();
                held.all(|other| {
                    first
                        .is_some_and(|first| (first.csn, &first.chain) == (other.csn, &other.chain))
                })
            })
        };
        match looked {
            _ if even => return,
            Err(error) if late => {
                closing.missing.push(format!("the replicas could not be compared: {error:#}"));
                return;
            }
            _ if late => return,
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn look(cluster: &Cluster, closing: &mut Closing) -> anyhow::Result<()> {
    closing.catalogs = cluster.catalogs().await?;
    closing.replicas = cluster.replicas(true).await?;
    for seen in cluster.check(false).await? {
        let of =
            |replica: &&mut Replica| (replica.chunk, &replica.node) == (seen.chunk, &seen.node);
        if let Some(replica) = closing.replicas.iter_mut().find(of) {
            replica.visible = seen.rows;
            if seen.whole == Some(false) {
                replica.problem.clone_from(&seen.problem);
            }
        }
    }
    anyhow::ensure!(closing.catalogs == cluster.catalogs().await?, "chunks are still moving");
    Ok(())
}

/// Counts the chunk files of each running data node.
pub(crate) fn count_chunk_files(cluster: &Cluster, closing: &mut Closing) {
    for node in cluster.of(Role::Data).filter(|node| node.alive()) {
        match std::fs::read_dir(node.dir.join("chunks")) {
            Ok(files) => {
                closing.chunk_files.insert(node.name.clone(), files.count() as u64);
            }
            Err(error) => {
                closing.missing.push(format!("list the chunks of {}: {error}", node.name))
            }
        }
    }
}

/// Stops every node with SIGTERM, data nodes first, and kills those that do not end.
pub(crate) async fn end_nodes(cluster: &Cluster, closing: &mut Closing) -> anyhow::Result<()> {
    for role in [Role::Data, Role::Access] {
        for node in cluster.of(role).filter(|node| node.alive()) {
            node.signal(Signal::SIGTERM)?;
        }
        for node in cluster.of(role) {
            if node.gone(STOP_LIMIT).await.is_err() {
                closing.unstoppable.push(node.name.clone());
                node.kill().await?;
            }
        }
    }
    Ok(())
}

/// Searches the logs for panics, errors, warnings and detected corruption.
pub(crate) fn read_logs(cluster: &Cluster, closing: &mut Closing) {
    for node in &cluster.nodes {
        let log = std::fs::read(&node.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let mut kept = 0;
        for line in log.lines() {
            let lower = line.to_ascii_lowercase();
            closing.damage_lines += u64::from(
                ["damaged", "checksum", "corrupt"].iter().any(|word| lower.contains(word)),
            );
            let panicked = line.contains("panicked");
            let bad = panicked || line.contains(" ERROR ") || line.contains(" WARN ");
            if bad && (panicked || kept < COMPLAINTS_MAX) {
                kept += 1;
                let line = line.chars().take(400).collect();
                closing.complaints.push(Complaint { node: node.name.clone(), line });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::rows::Source;

    #[test]
    fn every_row_lies_in_one_day() {
        for times in [Times::Spread, Times::Edges] {
            let days = days(times);
            let source = Source { seed: 3, times };
            for row in (0..200).flat_map(|wid| source.rows(wid)) {
                assert_eq!(days.iter().filter(|day| day.matches(&row)).count(), 1, "{row}");
            }
        }
    }
}
