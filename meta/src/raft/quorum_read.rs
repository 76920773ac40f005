//! Quorum reads: proves that this node's catalog is current, with one call instead of the leader's round to all voters.
//!
//! Every committed entry is in the logs of a majority, and any two majorities share a node. So if this node has applied entry
//! A, and the logs of a majority end at A or earlier, no later entry was committed before they were asked. The proof needs
//! neither a leader nor a clock. The voters are those as of A: a change of the voters is itself a later entry, which a majority
//! of the old ones must hold.
//!
//! A longer log proves nothing, because its entries may never be committed. The reader then asks the leader.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures::future::join_all;
use openraft::{BasicNode, RaftMetrics, ServerState};

use super::network::Peers;

/// The greatest index that a node's log has had since the node started. It rises before an entry is written.
#[derive(Clone, Debug, Default)]
pub(super) struct LogEnd(Arc<AtomicU64>);

impl LogEnd {
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    pub(super) fn raise_to(&self, index: u64) {
        self.0.fetch_max(index, Ordering::SeqCst);
    }
}

/// An index that this node has applied and that ends its own log, with the voters that must confirm it.
#[derive(Debug)]
pub(super) struct QuorumRead {
    applied: u64,
    /// Other voters with their addresses. They form a majority together with this node.
    witnesses: Vec<(u64, String)>,
}

impl QuorumRead {
    /// Prepares a read; `turn` chooses among the other voters. `None` if this node has entries to apply, is no voter, or if the
    /// voters or the leader are changing.
    pub(super) fn new(
        metrics: &RaftMetrics<u64, BasicNode>,
        own_end: &LogEnd,
        turn: usize,
    ) -> Option<Self> {
        let applied = metrics.last_applied?.index;
        let membership = metrics.membership_config.membership();
        let [voters] = membership.get_joint_config().as_slice() else { return None };
        let is_calm = metrics.running_state.is_ok()
            && matches!(metrics.state, ServerState::Leader | ServerState::Follower)
            && metrics.current_leader.is_some()
            && voters.contains(&metrics.id)
            && metrics.last_log_index == Some(applied)
            && own_end.get() <= applied;
        if !is_calm {
            return None;
        }
        let others = voters.iter().filter(|id| **id != metrics.id).cycle();
        let chosen = others.skip(turn % (voters.len() - 1).max(1)).take(voters.len() / 2);
        let witnesses = chosen.map(|id| Some((*id, membership.get_node(id)?.addr.clone())));
        Some(Self { applied, witnesses: witnesses.collect::<Option<_>>()? })
    }

    /// Asks the witnesses. Returns the applied index if all of them confirm it.
    pub(super) async fn confirm(self, peers: &Peers) -> Option<u64> {
        let ask = async |(id, address)| peers.client(id, address).log_end().await;
        let ends = join_all(self.witnesses.into_iter().map(ask)).await;
        ends.iter().all(|end| end.is_some_and(|end| end <= self.applied)).then_some(self.applied)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::{CommittedLeaderId, LogId, Membership, StoredMembership};

    use super::*;

    /// Returns the metrics of node 1, a follower that has applied its whole log, which ends at 7.
    fn calm(configs: &[&[u64]]) -> RaftMetrics<u64, BasicNode> {
        let configs: Vec<BTreeSet<u64>> =
            configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let nodes: BTreeMap<_, _> = (1..=5).map(|id| (id, BasicNode::new(id))).collect();
        let membership = StoredMembership::new(None, Membership::new(configs, nodes));
        RaftMetrics {
            state: ServerState::Follower,
            current_leader: Some(2),
            last_log_index: Some(7),
            last_applied: Some(LogId::new(CommittedLeaderId::new(1, 2), 7)),
            membership_config: Arc::new(membership),
            ..RaftMetrics::new_initial(1)
        }
    }

    fn witnesses(metrics: &RaftMetrics<u64, BasicNode>, end: u64, turn: usize) -> Option<Vec<u64>> {
        let own_end = LogEnd::default();
        own_end.raise_to(end);
        let read = QuorumRead::new(metrics, &own_end, turn)?;
        Some(read.witnesses.into_iter().map(|(id, _)| id).collect())
    }

    #[test]
    fn this_node_and_its_witnesses_are_a_majority() {
        for count in 1..=5 {
            let voters: Vec<u64> = (1..=count).collect();
            for turn in 0..6 {
                let asked = witnesses(&calm(&[&voters]), 7, turn).unwrap();
                let agreeing: BTreeSet<u64> = asked.into_iter().chain([1]).collect();
                assert_eq!(agreeing.len(), voters.len() / 2 + 1, "{count} voters, turn {turn}");
            }
        }
        assert_eq!(witnesses(&calm(&[&[1, 2, 3]]), 7, 1), Some(vec![3]));
    }

    #[test]
    fn only_a_voter_that_has_applied_its_log_reads_by_quorum() {
        assert_eq!(witnesses(&calm(&[&[1, 2, 3]]), 8, 0), None, "the metrics lag behind the log");
        assert_eq!(witnesses(&calm(&[&[2, 3, 4]]), 7, 0), None, "a learner");
        assert_eq!(witnesses(&calm(&[&[1, 2, 3], &[1, 4, 5]]), 7, 0), None, "joint voters");
    }
}
