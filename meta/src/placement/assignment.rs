//! Assignment of hash buckets to data nodes, with few changes to an earlier one.

use std::collections::BTreeMap;

use hypertide_proto::ids::NodeId;

use super::Zones;

/// The nodes that may hold buckets, and the rules for choosing among them.
#[derive(Clone, Debug, Default)]
pub struct BucketHosts<'a> {
    /// Ordered by name.
    pub nodes: &'a [NodeId],
    /// Their zones.
    pub zones: Zones<'a>,
    /// True to give the buckets of a node different further nodes, so that many take part in its repair.
    pub varies_partners: bool,
}

impl BucketHosts<'_> {
    /// Reassigns the buckets. Each keeps its remaining nodes, except for the replicas that must move to another zone or to
    /// balance the nodes.
    ///
    /// Every bucket has `min(factor, nodes)` distinct nodes, spread over the zones as evenly as possible. Without zones, the
    /// numbers of buckets that the nodes hold differ by at most one.
    #[must_use]
    pub fn rebucket(
        &self,
        old: &[Vec<NodeId>],
        partitions: usize,
        factor: u16,
    ) -> Vec<Vec<NodeId>> {
        let replicas = usize::from(factor).min(self.nodes.len());
        let kept = |bucket: usize| {
            let nodes =
                old.get(bucket).into_iter().flatten().filter(|node| self.nodes.contains(node));
            nodes.take(replicas).copied().collect::<Vec<NodeId>>()
        };
        let mut buckets: Vec<Vec<NodeId>> = (0..partitions).map(kept).collect();
        let mut counts = BucketCounts::default();
        buckets.iter().for_each(|bucket| counts.add(bucket, 1));
        for bucket in &mut buckets {
            self.fill(bucket, replicas, &mut counts);
            while let Some(crowded) = self.zones.find_crowded(bucket, self.nodes) {
                counts.change(bucket, |nodes| nodes.retain(|node| *node != crowded));
                self.fill(bucket, replicas, &mut counts);
            }
        }
        while self.move_replica(&mut buckets, &mut counts) {}
        // The order within a bucket changes nothing on disk, but balances which node is asked first.
        while let Some((from, to)) = self.uneven_pairs(&counts.first).next() {
            let gives =
                |bucket: &&mut Vec<NodeId>| bucket.first() == Some(&from) && bucket.contains(&to);
            let Some(bucket) = buckets.iter_mut().find(gives) else { break };
            counts.change(bucket, |nodes| nodes.sort_by_key(|node| *node != to));
        }
        buckets
    }

    /// Adds the missing nodes to a bucket, starting with those of other zones that hold the fewest buckets.
    fn fill(&self, bucket: &mut Vec<NodeId>, replicas: usize, counts: &mut BucketCounts) {
        while bucket.len() < replicas {
            let missing = self.nodes.iter().copied().filter(|node| !bucket.contains(node));
            let best = missing.min_by_key(|node| {
                let partners = bucket.iter().filter(|_| self.varies_partners);
                let shared: i64 =
                    partners.map(|other| count_of(&counts.shared, (*node, *other))).sum();
                (
                    self.zones.count_neighbours(*node, bucket),
                    count_of(&counts.held, *node),
                    shared,
                    count_of(&counts.first, *node),
                )
            });
            counts.change(bucket, |nodes| nodes.push(best.expect("there are enough nodes")));
        }
    }

    /// Moves one replica to a node with at least two buckets fewer. Returns false if there is no such move.
    fn move_replica(&self, buckets: &mut [Vec<NodeId>], counts: &mut BucketCounts) -> bool {
        for (from, to) in self.uneven_pairs(&counts.held) {
            let gives = |bucket: &&mut Vec<NodeId>| {
                bucket.contains(&from)
                    && !bucket.contains(&to)
                    && self.zones.compare_move(bucket, from, to).is_le()
            };
            if let Some(bucket) = buckets.iter_mut().rfind(gives) {
                counts.change(bucket, |nodes| {
                    nodes.iter_mut().filter(|node| **node == from).for_each(|node| *node = to)
                });
                return true;
            }
        }
        false
    }

    /// Returns the pairs of nodes whose counts differ by more than one, starting with the highest and the lowest.
    fn uneven_pairs(
        &self,
        counts: &BTreeMap<NodeId, i64>,
    ) -> impl Iterator<Item = (NodeId, NodeId)> + use<> {
        let mut sorted: Vec<_> =
            self.nodes.iter().map(|node| (count_of(counts, *node), *node)).collect();
        sorted.sort_by_key(|(count, _)| *count);
        sorted.clone().into_iter().rev().flat_map(move |(most, from)| {
            sorted
                .clone()
                .into_iter()
                .take_while(move |(count, _)| count + 1 < most)
                .map(move |(_, to)| (from, to))
        })
    }
}

/// Numbers of the buckets that each node holds, in which it is the first, and that two nodes share.
#[derive(Default)]
struct BucketCounts {
    held: BTreeMap<NodeId, i64>,
    first: BTreeMap<NodeId, i64>,
    shared: BTreeMap<(NodeId, NodeId), i64>,
}

impl BucketCounts {
    fn add(&mut self, bucket: &[NodeId], times: i64) {
        for (at, node) in bucket.iter().enumerate() {
            *self.held.entry(*node).or_default() += times;
            *self.first.entry(*node).or_default() += if at == 0 { times } else { 0 };
            bucket
                .iter()
                .for_each(|other| *self.shared.entry((*node, *other)).or_default() += times);
        }
    }

    fn change(&mut self, bucket: &mut Vec<NodeId>, change: impl FnOnce(&mut Vec<NodeId>)) {
        self.add(bucket, -1);
        change(bucket);
        self.add(bucket, 1);
    }
}

fn count_of<K: Ord>(counts: &BTreeMap<K, i64>, key: K) -> i64 {
    counts.get(&key).copied().unwrap_or(0)
}
