//! Raises the cluster version once every node runs a program that supports a newer one.
//!
//! Data nodes report their programs in heartbeats, and voters when they are asked. A node that is down holds the version
//! back until it returns or is removed. Any access node may propose the step, since a repetition changes nothing. A
//! node that returns to an older program just before the step is refused afterwards, and stops.
//!
//! While the catalog has the version of this program, a round costs one comparison.

use std::{
    collections::BTreeSet,
    sync::Weak,
    time::{Duration, Instant},
};

use hypertide_proto::{ids::AccessId, version::ClusterVersion};

use crate::{
    catalog::Command,
    leader::Leader,
    members::{ask_other_voters, ask_others},
    node::{CatalogWriter, MetaNode},
};

const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Time limit for the log to take one step.
const RAISE_TIMEOUT: Duration = Duration::from_secs(2);

/// Background task: raises the version while this node leads, and explains a missing leader by programs that cannot mix.
pub(crate) async fn keep_raising(node: Weak<MetaNode>) {
    let mut reported = BTreeSet::new();
    loop {
        tokio::time::sleep(ROUND_PAUSE).await;
        let Some(node) = node.upgrade() else { return };
        let Ok(member) = node.member() else { continue };
        if member.leader.here() {
            raise_version(&node).await;
        }
        if node.image().catalog.cluster_version().is_unversioned() {
            report_refused_voters(&node, &member.leader, &mut reported).await;
        }
    }
}

/// Raises the cluster version to the newest one that all nodes support. The leader repeats a failed attempt.
pub(crate) async fn raise_version(node: &MetaNode) {
    let Some(supported) = newer_common_version(node).await else { return };
    loop {
        let to = node.image().catalog.cluster_version().next();
        if to > supported {
            return;
        }
        if let Err(error) = propose_step(node, to).await {
            return tracing::warn!("could not raise the cluster version to {to}: {error}");
        }
        tracing::info!(
            "all nodes support cluster version {to}; older programs are refused from now on"
        );
    }
}

async fn propose_step(
    node: &MetaNode,
    to: ClusterVersion,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let deadline = Instant::now() + RAISE_TIMEOUT;
    let (index, answer) = node.propose(Command::RaiseVersion { to }, deadline).await?;
    answer?;
    node.applied(index, deadline).await?;
    Ok(())
}

/// Returns the newest version that all nodes support, if all of them answer and it is newer than that of the cluster.
async fn newer_common_version(node: &MetaNode) -> Option<ClusterVersion> {
    let current = node.image().catalog.cluster_version();
    let is_newer = |version: &ClusterVersion| *version > current;
    let mut common = Some(node.tuning().program_version).filter(is_newer)?;
    let leader = &node.member().ok()?.leader;
    let mut view = leader.view();
    // A failed addition may have left a learner that never served.
    view.learners
        .retain(|(id, _)| node.image().catalog.access_nodes().any(|known| known.id == *id));
    for (_, answer) in ask_others(node, leader, [view.voters, view.learners].concat()).await {
        common = common.min(ClusterVersion(answer?.program_version));
    }
    // The catalog of a node that has just started may lack data nodes.
    let image = node.barrier(Instant::now() + RAISE_TIMEOUT).await.ok()?;
    for data in image.catalog.data_nodes() {
        common = common.min(node.fleet().program_version(data.rid)?);
    }
    Some(common).filter(is_newer)
}

/// Logs each voter once whose program sends no version. Such a program cannot explain itself why it is cut off.
async fn report_refused_voters(
    node: &MetaNode,
    leader: &Leader,
    reported: &mut BTreeSet<AccessId>,
) {
    for (id, answer) in ask_other_voters(node, leader).await {
        if let Some(answer) = answer
            && let Err(refusal) =
                leader.group().admit_peer(id, ClusterVersion(answer.program_version))
            && reported.insert(id)
        {
            tracing::warn!("{refusal}");
        }
    }
}
