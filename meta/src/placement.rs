//! Selection of data nodes for new chunks and for the buckets of hash dimensions. Pure functions.
//!
//! Callers pass lists of nodes ordered by name, so that equal catalogs make equal choices. These functions do not know
//! whether a node is up: callers leave out nodes that must not be chosen.

mod assignment;
#[cfg(test)]
mod tests;
mod zones;

use hypertide_proto::ids::NodeId;

pub use self::{assignment::BucketHosts, zones::Zones};

/// A node that can take a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// Number of replicas of the same table that it holds.
    pub replicas: u64,
}

/// Assigns nodes to the buckets of a hash dimension. Bucket `i` starts at node `i`, and its other replicas are the
/// following nodes, cyclically, so that neighbouring buckets share few nodes.
///
/// Every bucket has `min(factor, nodes)` distinct nodes. The numbers of buckets in which the nodes are first differ by
/// at most one.
#[must_use]
pub fn buckets(nodes: &[NodeId], partitions: u16, factor: u16) -> Vec<Vec<NodeId>> {
    let replicas = usize::from(factor).min(nodes.len());
    let list = |first: usize| nodes.iter().cycle().skip(first).take(replicas).copied().collect();
    (0..usize::from(partitions)).map(|bucket| list(bucket % nodes.len().max(1))).collect()
}

/// Assigns to each bucket the nodes that it has in `model`. Further replicas go to the following nodes, cyclically.
#[must_use]
pub fn copy_buckets(model: &[Vec<NodeId>], nodes: &[NodeId], factor: u16) -> Vec<Vec<NodeId>> {
    let copy = |bucket: &Vec<NodeId>| {
        let following = nodes.iter().chain(nodes).skip_while(|node| Some(*node) != bucket.last());
        let further = following.take(nodes.len()).filter(|node| !bucket.contains(node));
        bucket.iter().chain(further).take(usize::from(factor)).copied().collect()
    };
    model.iter().map(copy).collect()
}

/// Chooses up to `count` further nodes for a chunk that has replicas on `taken`. Each comes from a zone with the fewest replicas.
/// Among those, the nodes of its bucket come first, in bucket order, and then the candidates with the fewest replicas. Without a
/// hash dimension the bucket is empty, which gives a round robin.
#[must_use]
pub fn choose(
    bucket: &[NodeId],
    candidates: &[Candidate],
    count: usize,
    taken: &[NodeId],
    zones: &Zones<'_>,
) -> Vec<NodeId> {
    let mut all = taken.to_vec();
    for _ in 0..count.min(candidates.len()) {
        let best = candidates.iter().filter(|own| !all.contains(&own.node)).min_by_key(|own| {
            let position = bucket.iter().position(|node| *node == own.node);
            (zones.count_neighbours(own.node, &all), position.is_none(), position, own.replicas)
        });
        all.extend(best.map(|own| own.node));
    }
    all.split_off(taken.len())
}
