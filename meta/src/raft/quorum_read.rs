//! Quorum reads: proves that this node's catalog is current, with one call instead of the leader's round to all voters.
//!
//! Every committed entry is in the logs of a majority, and any two majorities share a node. So if this node has applied entry
//! A, and the logs of a majority end at A or earlier, no later entry was committed before they were asked. The proof needs
//! neither a leader nor a clock. The voters are those as of A: a change of the voters is itself a later entry, and every
//! majority of the old ones includes a node that holds it once it is committed.
//!
//! A longer log proves nothing, because its entries may never be committed. The reader then asks the leader, which needs
//! no round either if the two are a majority ([`PairRead`]).

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::future::join_all;
use hypertide_proto::wire::meta::RaftVote;
use openraft::{RaftMetrics, ServerState};

use super::{
    network::Peers,
    types::{LogId, TypeConfig, Vote},
};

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
        metrics: &RaftMetrics<TypeConfig>,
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

    /// Returns the applied index if this node is the only voter, and so needs no witness.
    pub(super) fn confirm_alone(
        metrics: &RaftMetrics<TypeConfig>,
        own_end: &LogEnd,
    ) -> Option<u64> {
        let is_alone = metrics.membership_config.membership().voter_ids().eq([metrics.id]);
        Some(is_alone.then(|| Self::new(metrics, own_end, 0))??.applied)
    }

    /// Asks the witnesses. Returns the applied index if all of them confirm it.
    pub(super) async fn confirm(self, peers: &Peers) -> Option<u64> {
        let ask = async |(id, address)| peers.client(id, address).log_end().await;
        let ends = join_all(self.witnesses.into_iter().map(ask)).await;
        ends.iter().all(|end| end.is_some_and(|end| end <= self.applied)).then_some(self.applied)
    }
}

/// A follower's request for a read barrier, with the vote that it had after its reads began.
///
/// Votes only rise. If a majority still has the leader's vote after a read began, no later leader was elected before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct PairRead {
    pub(super) leader: u64,
    pub(super) follower: u64,
    pub(super) vote: RaftVote,
}

impl PairRead {
    /// Returns true if `committed` is a read barrier, given the leader's own vote and its committed sets of voters.
    pub(super) fn confirms(self, own: &Vote, committed: LogId, configs: &[BTreeSet<u64>]) -> bool {
        let Self { leader, follower, vote } = self;
        let [voters] = configs else { return false };
        let agreeing = voters.iter().filter(|id| [leader, follower].contains(id)).count();
        agreeing > voters.len() / 2
            && vote.node == leader
            && *own == Vote::new_committed(vote.term, leader)
            // Only with a commit of its own does a leader know all commits of its predecessors.
            && committed.leader_id == *own.leader_id()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::{BasicNode, Membership, StoredMembership};

    use super::*;
    use crate::raft::types::log_id;

    /// Returns the metrics of node 1, a follower that has applied its whole log, which ends at 7.
    fn calm(configs: &[&[u64]]) -> RaftMetrics<TypeConfig> {
        let configs: Vec<BTreeSet<u64>> =
            configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let nodes: BTreeMap<_, _> = (1..=5).map(|id| (id, BasicNode::new(id))).collect();
        let membership = StoredMembership::new(None, Membership::new(configs, nodes).unwrap());
        RaftMetrics {
            state: ServerState::Follower,
            current_leader: Some(2),
            last_log_index: Some(7),
            last_applied: Some(log_id(1, 2, 7)),
            membership_config: Arc::new(membership),
            ..RaftMetrics::new_initial(1)
        }
    }

    fn witnesses(metrics: &RaftMetrics<TypeConfig>, end: u64, turn: usize) -> Option<Vec<u64>> {
        let own_end = LogEnd::default();
        own_end.raise_to(end);
        let read = QuorumRead::new(metrics, &own_end, turn)?;
        Some(read.witnesses.into_iter().map(|(id, _)| id).collect())
    }

    #[test]
    fn only_a_single_voter_that_has_applied_its_log_reads_alone() {
        let read = |configs: &[&[u64]], end| {
            let own_end = LogEnd::default();
            own_end.raise_to(end);
            QuorumRead::confirm_alone(&calm(configs), &own_end)
        };
        assert_eq!(read(&[&[1]], 7), Some(7));
        assert_eq!(read(&[&[1]], 8), None);
        for others in [&[&[2][..]][..], &[&[1, 2]], &[&[1, 2, 3]], &[&[1], &[1, 2]]] {
            assert_eq!(read(others, 7), None, "{others:?}");
        }
    }

    #[test]
    fn a_pair_reads_only_as_a_majority_with_the_vote_of_the_leader() {
        let read = PairRead { leader: 1, follower: 2, vote: RaftVote { term: 4, node: 1 } };
        let own = Vote::new_committed(4, 1);
        let entry = |term| log_id(term, 1, 7);
        let three = [BTreeSet::from([1, 2, 3])];
        assert!(read.confirms(&own, entry(4), &three));
        assert!(!read.confirms(&own, entry(3), &three), "no commit in this term");
        assert!(!read.confirms(&Vote::new(5, 3), entry(4), &three), "deposed");
        assert!(!read.confirms(&own, entry(4), &[BTreeSet::from([1, 2, 3, 4])]));
        assert!(!read.confirms(&own, entry(4), &[three[0].clone(), BTreeSet::from([3, 4, 5])]));
        for other in [
            PairRead { follower: 1, ..read },
            PairRead { follower: 9, ..read },
            PairRead { vote: RaftVote { term: 5, node: 1 }, ..read },
            PairRead { vote: RaftVote { term: 4, node: 3 }, ..read },
        ] {
            assert!(!other.confirms(&own, entry(4), &three), "{other:?}");
        }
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
