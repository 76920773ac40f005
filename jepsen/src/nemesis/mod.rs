//! Fault injection, with a proof that each fault had an effect.
//!
//! [`plan`] creates the schedule. Each fault runs as a task: it waits for its nodes, injects the fault, proves its
//! effect, ends it after a while, and waits until its nodes are running again. Disk faults run alone, and only while
//! every chunk has all its replicas and all their bytes were read without an error: a cluster without any correct
//! replica could not keep its promises. Faults under which the cluster must go on serving also run alone.

mod clock;
mod crowd;
mod depose;
mod disk;
mod files;
mod freeze;
mod membership;
mod network;
pub(crate) mod plan;
mod power;
mod process;
mod resources;
mod store;
mod swing;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use tokio::sync::{Mutex, MutexGuard, RwLock};

use crate::cluster::{Cluster, Node, command, net::Rules};
pub(crate) use crowd::HEAVY_ROWS;
use plan::{Class, Event, Kind, Record, Status, Target, Trial};

/// Time limit for a restarted node to answer.
const REVIVE_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for waiting for a node that is affected by another fault.
const BUSY_LIMIT: Duration = Duration::from_secs(20);
/// Time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit for disk faults and other faults to wait for each other.
const GATE_LIMIT: Duration = Duration::from_secs(60);

/// Result of a fault.
#[derive(Debug)]
enum Effect {
    /// The fault was injected.
    Done {
        /// True if it had an effect.
        effective: bool,
        /// Proof of the effect.
        proof: String,
        /// Time in which the cluster had to serve nevertheless.
        trial: Option<Trial>,
    },
    /// The fault was skipped, for this reason.
    Skipped(String),
}

impl Effect {
    fn seen(proof: impl ToString) -> Self {
        Self::Done { effective: true, proof: proof.to_string(), trial: None }
    }

    fn unseen(proof: impl ToString) -> Self {
        Self::Done { effective: false, proof: proof.to_string(), trial: None }
    }

    /// Creates the result of a fault under which the cluster had to serve. A fault without an effect was no trial.
    fn of_trial(effective: bool, proof: impl ToString, trial: Trial) -> Self {
        let trial = effective.then_some(trial);
        Self::Done { effective, proof: proof.to_string(), trial }
    }
}

/// Injects faults into a cluster.
#[derive(Debug)]
pub(crate) struct Nemesis {
    cluster: Arc<Cluster>,
    /// Start of the run.
    clock: Instant,
    /// Replication factor of all chunks.
    replication: usize,
    /// Held for writing by faults that must be the only one, and for reading by all others.
    gate: RwLock<()>,
    /// Held by the fault that currently affects the store of the archive.
    store_busy: Mutex<()>,
}

impl Nemesis {
    /// Creates a fault injector for this cluster.
    pub(crate) const fn new(cluster: Arc<Cluster>, clock: Instant, replication: usize) -> Self {
        Self {
            cluster,
            clock,
            replication,
            gate: RwLock::const_new(()),
            store_busy: Mutex::const_new(()),
        }
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.clock.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Injects one fault, and returns when it has ended.
    pub(crate) async fn run(&self, event: Event, acks: u64) -> Record {
        let mut record = Record {
            nodes: Vec::new(),
            status: Status::Skipped,
            effective: false,
            start_us: self.now_us(),
            end_us: 0,
            acks,
            proof: String::new(),
            trouble: String::new(),
            trial: None,
            event,
        };
        let alone = record.event.kind.alone();
        let waited = tokio::time::timeout(GATE_LIMIT, async {
            match alone {
                true => (Some(self.gate.write().await), None),
                false => (None, Some(self.gate.read().await)),
            }
        });
        let Ok(_held) = waited.await else {
            record.proof = "other faults did not end in time".into();
            record.end_us = self.now_us();
            return record;
        };
        record.start_us = self.now_us();
        match self.targets(&record.event.target).await {
            Ok(nodes) => {
                record.nodes = nodes.iter().map(|node| node.name.clone()).collect();
                self.apply(&mut record, &nodes).await;
            }
            Err(error) => record.proof = format!("{error:#}"),
        }
        record.end_us = self.now_us();
        record
    }

    async fn targets(&self, target: &Target) -> anyhow::Result<Vec<&Node>> {
        match target {
            Target::Leader => Ok(vec![self.cluster.node(&self.cluster.leader().await?)?]),
            Target::Nodes(names) => names.iter().map(|name| self.cluster.node(name)).collect(),
        }
    }

    async fn apply(&self, record: &mut Record, nodes: &[&Node]) {
        let event = &record.event;
        let Some(first) = nodes.first().copied() else {
            record.proof = "no target node".into();
            return;
        };
        // Faults that affect a process exclude each other.
        let exclusive = !matches!(
            event.kind.class(),
            Class::Network | Class::Membership | Class::Clock | Class::Store
        );
        let mut held: Vec<MutexGuard<'_, ()>> = Vec::new();
        for node in nodes.iter().filter(|_| exclusive) {
            // To avoid deadlocks, faults with several nodes lock them in the same order.
            let Ok(guard) = tokio::time::timeout(BUSY_LIMIT, node.busy.lock()).await else {
                record.proof = format!("{} is affected by another fault", node.name);
                return;
            };
            held.push(guard);
        }
        record.start_us = self.now_us();
        if exclusive && let Some(dead) = nodes.iter().find(|node| !node.alive()) {
            record.proof = format!("{} is not running", dead.name);
            return;
        }
        let effect = match event.kind.class() {
            Class::Process => self.process(event, nodes).await,
            Class::Network => self.network(event, first, nodes).await,
            Class::Clock => self.clock(event, first).await,
            Class::Disk => self.disk(event, first).await,
            Class::Resources => self.resources(event, first, nodes).await,
            Class::Membership => self.membership(event, first).await,
            Class::Store => self.fail_store(event).await,
        };
        match effect {
            Ok(Effect::Done { effective, proof, trial }) => {
                record.status = Status::Installed;
                (record.effective, record.proof, record.trial) = (effective, proof, trial);
            }
            Ok(Effect::Skipped(why)) => record.proof = why,
            Err(error) => {
                record.status = Status::Indeterminate;
                record.proof = format!("{error:#}");
                if error.is::<Down>() {
                    record.trouble = format!("{error:#}");
                }
            }
        }
    }

    /// Starts a node and waits until it answers.
    async fn revive(&self, node: &Node) -> anyhow::Result<()> {
        node.start()?;
        self.cluster.tell_pids();
        let deadline = Instant::now() + REVIVE_LIMIT;
        while !self.cluster.answers(node).await {
            if !node.alive() {
                bail!(Down(format!(
                    "{} stops right after its start: {}",
                    node.name,
                    last_words(node)
                )));
            }
            if Instant::now() > deadline {
                bail!(Down(format!(
                    "{} does not answer within {REVIVE_LIMIT:?} after its start",
                    node.name
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends all faults: resumes paused nodes, restarts those in `names`, and removes all packet filters. Returns the
    /// errors.
    pub(crate) async fn heal(&self, names: &[String]) -> Vec<String> {
        let mut troubles = Vec::new();
        for node in &self.cluster.nodes {
            if let Err(error) = self.heal_node(node, names.contains(&node.name)).await {
                troubles.push(format!("heal {}: {error:#}", node.name));
            }
        }
        *self.cluster.rules.lock().await = Rules::default();
        if let Some(links) = &self.cluster.links {
            links.clear_all();
        }
        troubles
    }

    async fn heal_node(&self, node: &Node, runs: bool) -> anyhow::Result<()> {
        if let Some(namespace) = &node.namespace
            && crate::cluster::net::filter_possible().await.is_ok()
        {
            command::run(&["ip", "netns", "exec", namespace, "nft", "flush", "ruleset"])
                .await
                .context("remove packet filters")?;
        }
        if let Ok(board) = node.board() {
            board.calm().context("end faults of files and clocks")?;
        }
        if node.alive() {
            node.signal(nix::sys::signal::Signal::SIGCONT)
        } else if runs {
            self.revive(node).await
        } else {
            Ok(())
        }
    }
}

/// Error: a node did not recover from a fault, or stopped answering under one that it must bear.
#[derive(Debug)]
struct Down(String);

impl std::fmt::Display for Down {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Down {}

fn last_words(node: &Node) -> String {
    let log = std::fs::read(&node.log).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let mut last: Vec<&str> = log.lines().rev().take(3).collect();
    last.reverse();
    last.join(" / ")
}

async fn rest(event: &Event) {
    tokio::time::sleep(Duration::from_millis(event.for_ms)).await;
}

/// Returns true if one of the faults needs the link proxy.
pub(crate) fn needs_links(kinds: &[Kind]) -> bool {
    kinds.iter().any(|kind| kind.disturbs_calls())
}

/// Returns true if one of the faults needs packet filters between network namespaces.
pub(crate) fn needs_filters(kinds: &[Kind]) -> bool {
    kinds.iter().any(|kind| kind.class() == Class::Network && !kind.disturbs_calls())
}

/// Returns `Some` if one of the faults needs the shim; true if one of them is a power cut.
pub(crate) fn needs_shim(kinds: &[Kind]) -> Option<bool> {
    let cut = kinds.iter().any(|kind| matches!(kind, Kind::Power | Kind::PowerAll));
    kinds.iter().any(|kind| kind.shimmed()).then_some(cut)
}

/// Returns true if one of the faults needs a separate file system for each data node.
pub(crate) fn needs_own_disks(kinds: &[Kind]) -> bool {
    kinds.contains(&Kind::Full)
}

/// Returns the number of log entries between two raft snapshots if one of the faults needs more snapshots than usual.
pub(crate) fn needs_snapshots(kinds: &[Kind]) -> Option<u64> {
    kinds.contains(&Kind::Depose).then_some(depose::SNAPSHOT_ENTRIES)
}
