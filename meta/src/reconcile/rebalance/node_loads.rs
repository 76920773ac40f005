//! Loads of the data nodes, and the thresholds from which their differences are worth a move.

use std::collections::BTreeMap;

use hypertide_proto::ids::{NodeId, Rid};

use crate::reconcile::plan::Scene;

/// The difference in bytes above which rebalancing begins.
pub(super) const TOLERATED_BYTES: LoadTolerance =
    LoadTolerance { percent: 15, gap_min: 64 << 10, total_min: 1 << 20 };
/// The difference in bytes at which moves of buckets end and pins are released. It is lower, so that rebalancing does not
/// begin again at once.
pub(super) const BALANCED_BYTES: LoadTolerance =
    LoadTolerance { percent: 10, gap_min: 32 << 10, total_min: 512 << 10 };
/// The tolerated difference in write rates, which fluctuate more: at least 1,000 rows per second.
pub(super) const TOLERATED_RATES: LoadTolerance =
    LoadTolerance { percent: 25, gap_min: 1_000_000, total_min: 0 };
/// Least gain of moves, in percent of the mean load.
const GAIN_PERCENT_MIN: u64 = 5;

/// A tolerated difference between the heaviest and the lightest node.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadTolerance {
    /// The difference in percent of the mean.
    percent: u64,
    /// A difference that is tolerated whatever the mean is.
    gap_min: u64,
    /// Load of all nodes together below which any difference is tolerated.
    total_min: u64,
}

/// Load of each data node. No entry is zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeLoads(BTreeMap<NodeId, u64>);

impl NodeLoads {
    pub(super) fn of(&self, node: NodeId) -> u64 {
        self.0.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn total(&self) -> u64 {
        self.0.values().sum()
    }

    pub(super) fn add(&mut self, weight: u64, node: NodeId) {
        if weight > 0 {
            *self.0.entry(node).or_default() += weight;
        }
    }

    /// Subtracts a weight that the node's load includes.
    pub(super) fn subtract(&mut self, weight: u64, node: NodeId) {
        let rest = self.of(node).checked_sub(weight).expect("the weight was added");
        self.0.remove(&node);
        self.add(rest, node);
    }

    pub(super) fn shift(&mut self, weight: u64, from: NodeId, to: NodeId) {
        self.subtract(weight, from);
        self.add(weight, to);
    }
}

/// The nodes between which chunks may move with their loads, the lightest first.
pub(super) struct NodeBalance(Vec<(u64, Rid)>);

impl NodeBalance {
    pub(super) fn of(scene: &Scene<'_>, loads: &NodeLoads) -> Self {
        let nodes = scene.catalog.data_nodes().filter(|node| node.takes_new_chunks());
        let mut nodes: Vec<_> = nodes.map(|node| (loads.of(node.id()), node.rid)).collect();
        nodes.sort_unstable();
        Self(nodes)
    }

    /// Returns this balance, and then that of each zone.
    pub(super) fn with_zones(self, scene: &Scene<'_>) -> Vec<Self> {
        let mut zones = BTreeMap::<_, Vec<_>>::new();
        for entry in &self.0 {
            if let Some(zone) =
                scene.catalog.data_node(entry.1.node).and_then(|node| node.zone.as_ref())
            {
                zones.entry(zone).or_default().push(*entry);
            }
        }
        std::iter::once(self).chain(zones.into_values().map(Self)).collect()
    }

    /// Returns the nodes, the lightest first.
    pub(super) fn nodes(&self) -> impl DoubleEndedIterator<Item = NodeId> {
        self.0.iter().map(|(_, rid)| rid.node)
    }

    /// Returns the heaviest node, the lightest node and their difference, if it exceeds the tolerance.
    pub(super) fn find_gap(&self, tolerance: LoadTolerance) -> Option<(Rid, Rid, u64)> {
        let (heavy, light) = self.0.last().zip(self.0.first())?;
        let gap = heavy.0 - light.0;
        let tolerated = self.percent_of_mean(tolerance.percent).max(tolerance.gap_min);
        (gap > tolerated && self.total() >= tolerance.total_min).then_some((heavy.1, light.1, gap))
    }

    pub(super) fn exceeds(&self, tolerance: LoadTolerance) -> bool {
        self.find_gap(tolerance).is_some()
    }

    /// Returns the least amount by which moves must be able to narrow a difference.
    pub(super) fn gain_min(&self, tolerance: LoadTolerance) -> u64 {
        self.percent_of_mean(GAIN_PERCENT_MIN).max(tolerance.gap_min)
    }

    fn total(&self) -> u64 {
        self.0.iter().map(|(load, _)| load).sum()
    }

    fn percent_of_mean(&self, percent: u64) -> u64 {
        self.total().saturating_mul(percent) / (100 * self.0.len().max(1) as u64)
    }
}
