//! Comparison of the access nodes' catalogs, which finds a rule of `apply` that two programs run differently.
//!
//! The log alone decides which entries are *comparison points*, so all nodes choose the same ones. Each node hashes its
//! catalog at the latest point, and asks the other voters for their hashes. A node that a majority contradicts stops
//! for good. A difference without a majority stops nobody, and is reported.
//!
//! A point costs one pass over all rows, as a raft snapshot does, outside the path of commits.

use std::{
    sync::{Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use hypertide_proto::{ids::AccessId, version::ClusterVersion, wire::meta::CatalogHash};

use crate::{
    catalog::{Catalog, Command},
    leader::Leader,
    members::ask_other_voters,
    node::{Image, MARK_TIMEOUT, MetaNode},
    raft::snapshot_policy::entries_between_passes,
};

/// Least distance between two comparison points in log entries, and their distance in log time.
const POINT_ENTRIES: u64 = 20_000;
const POINT_MS: u64 = 10 * 60 * 1000;
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The latest comparison point of this node, and its result.
#[derive(Debug, Default)]
pub(crate) struct ComparisonPoints(Mutex<ComparisonState>);

#[derive(Debug, Default)]
struct ComparisonState {
    unhashed: Option<Image>,
    hash: Option<CatalogHash>,
    /// True if all voters have confirmed `hash`.
    is_confirmed: bool,
    /// True from a difference until all voters agree.
    differs: bool,
}

/// The result of comparing this node's hash with those of the other voters.
#[derive(Debug, PartialEq, Eq)]
enum HashVerdict {
    AllEqual,
    /// No hash differs, but some voters have none for this point.
    Incomplete,
    /// The hashes of these voters differ, and no majority shares one of them.
    Differs(Vec<AccessId>),
    /// A majority shares another hash.
    Outvoted,
}

impl ComparisonPoints {
    /// Keeps the catalog after a log entry, if the entry is a comparison point.
    pub(crate) fn note_entry(
        &self,
        index: u64,
        commands: &[Command],
        time_before_ms: u64,
        catalog: &Catalog,
    ) {
        // A node that starts may run another program, and has read its catalog from disk.
        let changes_rules = |command| {
            matches!(command, &Command::RegisterAccess { .. } | &Command::RaiseVersion { .. })
        };
        let is_point = index
            .is_multiple_of(entries_between_passes(POINT_ENTRIES, catalog.chunks.len()))
            || time_before_ms / POINT_MS != catalog.time_ms() / POINT_MS
            || commands.iter().any(changes_rules);
        if is_point && catalog.cluster_version() >= ClusterVersion::COMPARED_CATALOGS {
            self.lock().unhashed = Some(Image { applied: index, catalog: catalog.clone() });
        }
    }

    /// Returns the hash that was computed last.
    pub(crate) fn hash(&self) -> Option<CatalogHash> {
        self.lock().hash
    }

    /// Returns true if the catalog of another voter was found to differ from this one.
    pub(crate) fn differs(&self) -> bool {
        self.lock().differs
    }

    /// Returns the hash at the latest point, unless all voters have confirmed it.
    async fn unconfirmed_hash(&self) -> Option<CatalogHash> {
        let unhashed = self.lock().unhashed.take();
        if let Some(Image { applied, catalog }) = unhashed {
            let hashed = tokio::task::spawn_blocking(move || catalog.hash_rows()).await;
            let hash = hashed
                .inspect_err(|error| tracing::warn!("could not hash the catalog: {error}"))
                .ok()?;
            let mut state = self.lock();
            state.hash = Some(CatalogHash { index: applied, hash });
            state.is_confirmed = false;
        }
        let state = self.lock();
        state.hash.filter(|_| !state.is_confirmed)
    }

    fn lock(&self) -> MutexGuard<'_, ComparisonState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Background task: compares the catalogs, and stops this node if a majority contradicts it.
pub(crate) async fn keep_comparing(node: Weak<MetaNode>) {
    loop {
        tokio::time::sleep(ROUND_PAUSE).await;
        let Some(node) = node.upgrade() else { return };
        let Ok(member) = node.member() else { continue };
        let Err(reason) = compare_catalogs(&node, &member.leader).await else { continue };
        let marking = member.leader.group().mark_diverged(reason.clone());
        let marked = tokio::time::timeout(MARK_TIMEOUT, marking).await;
        if let Err(error) = marked.unwrap_or_else(|late| Err(late.into())) {
            tracing::error!("could not mark the directory as diverged: {error}");
        }
        return node.fail(reason);
    }
}

/// Runs one round. The error is the reason for which this node must stop.
async fn compare_catalogs(node: &MetaNode, leader: &Leader) -> Result<(), String> {
    let points = leader.group().comparison_points();
    let Some(own) = points.unconfirmed_hash().await else { return Ok(()) };
    let answers = ask_other_voters(node, leader).await.into_iter();
    let others: Vec<_> =
        answers.map(|(id, answer)| (id, answer.and_then(|answer| answer.catalog_hash))).collect();
    let finding =
        format!("after log entry {}, the catalog of access node {} differs", own.index, node.id());
    let mut state = points.lock();
    match judge_hashes(own, &others, leader.view().voters.len()) {
        HashVerdict::AllEqual => {
            state.is_confirmed = true;
            state.differs = false;
        }
        HashVerdict::Incomplete => {}
        HashVerdict::Differs(voters) => {
            if !std::mem::replace(&mut state.differs, true) {
                let voters: Vec<String> = voters.iter().map(ToString::to_string).collect();
                tracing::error!("{finding} from that of {}", voters.join(", "));
            }
        }
        HashVerdict::Outvoted => {
            return Err(format!(
                "{finding} from that of the majority; add an access node with a new number and an empty directory, \
                 and run \"hypertide node remove {}\"",
                node.id()
            ));
        }
    }
    Ok(())
}

fn judge_hashes(
    own: CatalogHash,
    others: &[(AccessId, Option<CatalogHash>)],
    voters: usize,
) -> HashVerdict {
    let holders = |hash| others.iter().filter(|(_, other)| *other == Some(hash)).count();
    let answered = others.iter().filter_map(|(id, other)| Some((*id, (*other)?)));
    let differing: Vec<_> =
        answered.filter(|(_, other)| other.index == own.index && *other != own).collect();
    if holders(own) == others.len() {
        HashVerdict::AllEqual
    } else if differing.is_empty() {
        HashVerdict::Incomplete
    } else if differing.iter().any(|(_, other)| holders(*other) * 2 > voters) {
        HashVerdict::Outvoted
    } else {
        HashVerdict::Differs(differing.into_iter().map(|(id, _)| id).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges hash 1 at index 7 against the indexes and hashes of `a2`, `a3` and so on.
    fn verdict(others: &[Option<(u64, u64)>]) -> HashVerdict {
        let hashes =
            others.iter().map(|other| other.map(|(index, hash)| CatalogHash { index, hash }));
        let others: Vec<_> = (2..).map(AccessId).zip(hashes).collect();
        judge_hashes(CatalogHash { index: 7, hash: 1 }, &others, others.len() + 1)
    }

    #[test]
    fn only_a_majority_with_one_hash_for_the_same_entry_outvotes_a_node() {
        let differs =
            |ids: &[u64]| HashVerdict::Differs(ids.iter().copied().map(AccessId).collect());
        assert_eq!(verdict(&[]), HashVerdict::AllEqual);
        assert_eq!(verdict(&[Some((7, 1)), Some((7, 1))]), HashVerdict::AllEqual);
        assert_eq!(verdict(&[Some((7, 1)), None]), HashVerdict::Incomplete);
        assert_eq!(verdict(&[Some((8, 2)), Some((8, 2))]), HashVerdict::Incomplete);
        assert_eq!(verdict(&[Some((7, 2))]), differs(&[2]));
        assert_eq!(verdict(&[Some((7, 1)), Some((7, 2))]), differs(&[3]));
        assert_eq!(verdict(&[Some((7, 2)), Some((7, 3))]), differs(&[2, 3]));
        assert_eq!(verdict(&[Some((7, 2)), Some((7, 2)), None, None]), differs(&[2, 3]));
        assert_eq!(verdict(&[Some((7, 2)), Some((7, 2))]), HashVerdict::Outvoted);
    }
}
