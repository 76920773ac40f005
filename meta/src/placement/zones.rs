//! Zones: groups of data nodes that may fail together, such as those of one rack.

use std::collections::BTreeMap;

use hypertide_proto::ids::NodeId;

/// The zones of some data nodes. A node without one shares a zone with no other.
#[derive(Clone, Debug, Default)]
pub struct Zones<'a>(pub BTreeMap<NodeId, &'a str>);

impl Zones<'_> {
    /// Counts the other nodes among `nodes` that lie in the zone of `node`.
    #[must_use]
    pub fn count_neighbours(&self, node: NodeId, nodes: &[NodeId]) -> usize {
        let Some(zone) = self.0.get(&node) else { return 0 };
        nodes.iter().filter(|other| **other != node && self.0.get(other) == Some(zone)).count()
    }

    /// Compares the neighbours that a replica would have after a move with those that it has.
    #[must_use]
    pub fn compare_move(&self, nodes: &[NodeId], from: NodeId, to: NodeId) -> std::cmp::Ordering {
        let after = self.count_neighbours(to, nodes) - self.count_neighbours(to, &[from]);
        after.cmp(&self.count_neighbours(from, nodes))
    }

    /// Returns the last of `nodes` whose replica would have fewer neighbours on one of the `targets`. Those without a zone do not
    /// count: while zones are being named, the last of them would attract all chunks.
    #[must_use]
    pub fn find_crowded(&self, nodes: &[NodeId], targets: &[NodeId]) -> Option<NodeId> {
        nodes.iter().copied().rfind(|from| {
            self.count_neighbours(*from, nodes) > 0
                && targets.iter().any(|to| {
                    self.0.contains_key(to)
                        && !nodes.contains(to)
                        && self.compare_move(nodes, *from, *to).is_lt()
                })
        })
    }
}
