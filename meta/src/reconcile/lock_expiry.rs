//! Ends the locks and temporary schemas of access nodes that have not answered the leader for a while.
//!
//! A round visits all entries of the lock table and all temporary schemas,
//! and calls each other access node that occurs in one. A new leader counts
//! from its election, and the time for which it is frozen does not count.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
    time::{Duration, Instant},
};

use hypertide_proto::{
    ids::{AccessId, Boot},
    running_clock::RunningClock,
};

use super::run::{is_leader, propose};
use crate::{
    catalog::{AccessNode, Command, LockChange},
    init::ask_identity,
    node::{CatalogWriter, MetaNode},
};

/// Time limit for an answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until the node is dropped.
pub(crate) async fn run(node: Weak<MetaNode>) {
    let mut clock = RunningClock::default();
    let mut heard: BTreeMap<(AccessId, Boot), Duration> = BTreeMap::new();
    loop {
        tokio::time::sleep(RunningClock::READ_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let asked_at = clock.read(Instant::now());
        let silent = if is_leader(&node) { find_silent_owners(&node).await } else { Vec::new() };
        let now = clock.read(Instant::now());
        heard.retain(|owner, _| silent.contains(owner));
        for (access, boot) in silent {
            let silence = now - *heard.entry((access, boot)).or_insert(asked_at);
            if silence >= Duration::from_millis(node.tuning().lock_expiry_ms)
                && propose(&node, Command::ChangeLocks(LockChange::Expire(access, boot)))
                    .await
                    .is_some()
            {
                tracing::warn!(
                    "access node {access} has not answered for {} s: its locks have ended",
                    silence.as_secs()
                );
            }
        }
    }
}

/// Returns the access nodes that have locks, temporary schemas or awaited writers, and do not answer.
async fn find_silent_owners(node: &MetaNode) -> Vec<(AccessId, Boot)> {
    let catalog = &node.image().catalog;
    let mut involved: BTreeSet<_> = catalog.temp_schemas().map(|id| id.0.access).collect();
    for (_, entry) in catalog.locks() {
        involved.insert(entry.owner.access);
        involved.extend(entry.writers.keys().copied());
    }
    let mut probes = Vec::new();
    for other in catalog.access_nodes() {
        if other.id != node.id() && involved.contains(&other.id) {
            probes
                .push(async move { (!probe(node, other).await).then_some((other.id, other.boot)) });
        }
    }
    futures::future::join_all(probes).await.into_iter().flatten().collect()
}

/// Returns true if an access node answers as a member of this cluster. One that has lost its directory does not.
async fn probe(node: &MetaNode, other: &AccessNode) -> bool {
    let Ok(member) = node.member() else { return false };
    let answer = ask_identity(&node.config().channels, &other.rpc, 0, PROBE_TIMEOUT).await;
    answer.is_ok_and(|answer| {
        answer.access == other.id.0 && answer.cluster == member.leader.cluster_bytes()
    })
}
