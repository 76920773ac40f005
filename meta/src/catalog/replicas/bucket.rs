//! Buckets as units of placement.
//!
//! Hypertables with the same number of partitions cut the hashes alike. Their equal buckets move together, so that a join
//! on the hash column finds both sides on one node. A move changes only the tables; the leader lets the chunks follow.

use std::fmt;

use hypertide_proto::{ids::NodeId, partition, version::ClusterVersion};
use serde::{Deserialize, Serialize};

use crate::{
    catalog::{Catalog, Chunk, Hypertable, Outcome, Rule, Table, apply::Step},
    placement,
};

/// Number of data nodes up to which a new hypertable has one bucket for each, and neighbours by name share them.
const FEW_NODES: usize = 3;
/// Buckets for each node of a larger cluster, and the number of all at which that falls: a batch has a part for each bucket.
const BUCKETS_PER_NODE: usize = 4;
const CHEAP_BUCKETS: usize = 64;

/// A bucket of all hypertables with this number of partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketId {
    /// Number of partitions of the placing dimension.
    pub partitions: u16,
    /// Position among them, from 0.
    pub number: u16,
}

/// The replacement of one node of a bucket by another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketMove {
    /// The bucket.
    pub bucket: BucketId,
    /// The node that loses it.
    pub from: NodeId,
    /// The node that receives it.
    pub to: NodeId,
}

impl BucketMove {
    /// Returns true if the move applies to a table whose bucket has these nodes.
    pub(crate) fn fits(&self, catalog: &Catalog, table: &Hypertable, nodes: &[NodeId]) -> bool {
        nodes.contains(&self.from)
            && !nodes.contains(&self.to)
            && catalog.keeps_zones(nodes, self.from, self.to)
            && catalog.data_node(self.to).is_some_and(|to| catalog.takes_chunks_of(table, to))
    }

    /// Replaces the node among the nodes of a bucket.
    pub(crate) fn replace_node(&self, nodes: &mut [NodeId]) {
        nodes.iter_mut().filter(|node| **node == self.from).for_each(|node| *node = self.to);
    }
}

impl fmt::Display for BucketMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bucket: BucketId { partitions, number }, from, to } = self;
        write!(f, "{number}/{partitions}:{from}->{to}")
    }
}

impl Hypertable {
    /// Returns the nodes of each bucket of the placing dimension; none if there is no hash dimension.
    pub(crate) fn buckets(&self) -> &[Vec<NodeId>] {
        match self.dimensions.get(1).map(|placing| &placing.rule) {
            Some(Rule::Hash { buckets }) => buckets,
            Some(Rule::Time { .. }) | None => &[],
        }
    }

    /// Returns the nodes of a bucket; `None` if the table is cut differently.
    pub(crate) fn nodes_of(&self, bucket: BucketId) -> Option<&[NodeId]> {
        let nodes = self.buckets().get(usize::from(bucket.number))?;
        (self.buckets().len() == usize::from(bucket.partitions)).then_some(nodes)
    }

    fn nodes_mut(&mut self, bucket: BucketId) -> Option<&mut Vec<NodeId>> {
        let Rule::Hash { buckets } = &mut self.dimensions.get_mut(1)?.rule else { return None };
        buckets.get_mut(usize::from(bucket.number))
    }
}

impl Catalog {
    /// Returns the bucket of a chunk with its nodes. A chunk has none if its table has no hash dimension, if it was cut
    /// for another number of partitions, or if the cluster cannot move buckets yet.
    pub(crate) fn bucket_of(&self, chunk: &Chunk) -> Option<(BucketId, &[NodeId])> {
        let slice = chunk.slices.get(1).filter(|_| self.moves_buckets())?;
        let table = self.table(chunk.table)?.hypertable()?;
        let partitions = u16::try_from(table.buckets().len()).expect("partitions are limited");
        let number = partition::bucket(slice.start().max(0), partitions);
        let bucket = BucketId { partitions, number };
        let is_whole = partition::bucket_range(number, partitions) == *slice;
        is_whole.then_some(bucket).zip(table.nodes_of(bucket))
    }

    /// Returns true if the chunk belongs on the nodes of a bucket.
    pub(crate) fn follows_bucket(&self, chunk: &Chunk) -> bool {
        chunk.pin.is_none() && self.bucket_of(chunk).is_some()
    }

    /// Returns true if the cluster version has moves of buckets and pins of chunks.
    pub(crate) fn moves_buckets(&self) -> bool {
        self.cluster_version() >= ClusterVersion::CONCURRENT_CLIENTS
    }

    /// Applies each move, in order, to the hypertables that it fits. The outcome counts the changed tables.
    pub(crate) fn move_buckets(&mut self, moves: &[BucketMove], step: &mut Step) -> Outcome {
        let tables = self.tables.values().filter_map(|table| self.table_after(table, moves));
        let tables: Vec<Table> = tables.collect();
        let changed = tables.len() as u64;
        tables.into_iter().for_each(|table| self.put_table(table, step));
        Outcome::Nodes { changed, notices: Vec::new() }
    }

    /// Returns the table after the moves; `None` if none of them fits.
    fn table_after(&self, table: &Table, moves: &[BucketMove]) -> Option<Table> {
        let mut changed: Option<Table> = None;
        for one in moves {
            let made = changed.as_ref().unwrap_or(table).hypertable()?;
            if made.nodes_of(one.bucket).is_some_and(|nodes| one.fits(self, made, nodes)) {
                let made = changed.get_or_insert_with(|| table.clone()).hypertable_mut();
                let nodes = made.and_then(|made| made.nodes_mut(one.bucket));
                one.replace_node(nodes.expect("the table has the bucket"));
            }
        }
        changed
    }

    /// Assigns nodes to the buckets of a new hypertable: as in a table that is cut alike and has the same nodes, if there is
    /// one.
    pub(crate) fn new_buckets(
        &self,
        nodes: &[NodeId],
        partitions: u16,
        factor: u16,
    ) -> Vec<Vec<NodeId>> {
        let alike = self.tables.values().filter_map(Table::hypertable).filter(|other| {
            self.moves_buckets()
                && other.buckets().len() == usize::from(partitions)
                && other.data_nodes.len() == nodes.len()
                && nodes.iter().all(|node| other.data_nodes.contains(node))
        });
        let hosts = self.bucket_hosts(nodes);
        let is_ring = !self.has_zones() || (nodes.len() <= FEW_NODES && hosts.zones.0.is_empty());
        match alike.min_by_key(|other| other.replication_factor.abs_diff(factor)) {
            Some(model) if is_ring || model.replication_factor == factor || factor == 1 => {
                placement::copy_buckets(model.buckets(), nodes, factor)
            }
            Some(model) => hosts.rebucket(model.buckets(), partitions.into(), factor),
            None if is_ring => placement::buckets(nodes, partitions, factor),
            None => {
                hosts.rebucket(&placement::buckets(nodes, partitions, 1), partitions.into(), factor)
            }
        }
    }

    /// Returns the partitions of a hypertable that names none. In a cluster that is large or has grown, it is cut like an
    /// older one.
    pub(crate) fn default_partitions(&self, nodes: &[NodeId]) -> u16 {
        let mut count = nodes.len();
        if self.has_zones() {
            let grown = self.tables.values().filter_map(Table::hypertable).filter(|other| {
                (count > FEW_NODES || !other.attached_unasked.is_empty())
                    && other.data_nodes.len() == count
            });
            let alike = grown
                .map(|other| other.buckets().len())
                .find(|own| (count..=count * BUCKETS_PER_NODE * 2).contains(own));
            let per_node = if count > FEW_NODES {
                (CHEAP_BUCKETS / count).clamp(1, BUCKETS_PER_NODE)
            } else {
                1
            };
            count = alike.unwrap_or(count * per_node);
        }
        count.clamp(1, partition::PARTITIONS_MAX.into()) as u16
    }
}
