//! The zones of data nodes, and the chunks whose replicas are not spread over them.

use hypertide_proto::{
    ids::{NodeId, Rid},
    schema::NAME_BYTES_MAX,
    version::ClusterVersion,
};

use crate::{
    catalog::{Catalog, Chunk, DataNode, Outcome, Reject, Table, apply::Step},
    placement::{BucketHosts, Zones},
};

/// Refuses the name of a zone that would break lines of logs and listings.
pub fn check_zone(zone: &str) -> Result<(), Reject> {
    if (1..=NAME_BYTES_MAX).contains(&zone.len()) && !zone.contains(char::is_control) {
        return Ok(());
    }
    Err(Reject::Identity(format!(
        "zone {zone:?} must have 1 to {NAME_BYTES_MAX} bytes and no control character"
    )))
}

impl Catalog {
    /// Changes the zone of a data node, and the buckets that no longer fit the zones. The leader moves the chunks.
    pub(crate) fn set_zone(
        &mut self,
        rid: Rid,
        zone: Option<&str>,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        zone.map(check_zone).transpose()?;
        let node = DataNode { zone: zone.map(str::to_owned), ..self.current_node(rid)?.clone() };
        self.put_data(node.clone(), step);
        let zones = self.all_zones();
        let crowded = self.all_tables().filter(|table| {
            table.hypertable().is_some_and(|made| {
                made.buckets()
                    .iter()
                    .any(|nodes| zones.find_crowded(nodes, &made.data_nodes).is_some())
            })
        });
        let changed: Vec<Table> = crowded.map(|table| self.rebucket(table)).collect();
        changed.into_iter().for_each(|table| self.put_table(table, step));
        Ok(Outcome::Data(node))
    }

    pub(crate) fn zones_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> Zones<'_> {
        Zones(
            nodes
                .into_iter()
                .filter_map(|id| Some((id, self.data_node(id)?.zone.as_deref()?)))
                .collect(),
        )
    }

    pub(crate) fn all_zones(&self) -> Zones<'_> {
        self.zones_of(self.data_nodes.keys().copied())
    }

    pub(crate) fn bucket_hosts<'a>(&'a self, nodes: &'a [NodeId]) -> BucketHosts<'a> {
        BucketHosts {
            nodes,
            zones: self.zones_of(nodes.iter().copied()),
            varies_partners: self.has_zones(),
        }
    }

    /// Returns true if the cluster version has zones, and the rules of placement that came with them.
    pub(crate) fn has_zones(&self) -> bool {
        self.cluster_version() >= ClusterVersion::MANY_NODES
    }

    /// Returns true if the replicas on `nodes` are spread over the zones no worse after the one on `from` has moved.
    pub(crate) fn keeps_zones(&self, nodes: &[NodeId], from: NodeId, to: NodeId) -> bool {
        self.zones_of(nodes.iter().copied().chain([to])).compare_move(nodes, from, to).is_le()
    }

    /// Returns true if a node of a zone with fewer replicas of the chunk could take one of them now.
    pub(crate) fn is_crowded(&self, chunk: &Chunk, table: &Table) -> bool {
        let nodes: Vec<NodeId> = chunk.nodes().collect();
        let zones = self.zones_of(chunk.nodes());
        if nodes.iter().all(|node| zones.count_neighbours(*node, &nodes) == 0) {
            return false;
        }
        let targets: Vec<NodeId> = self
            .data_nodes()
            .filter(|node| self.takes_replicas_of(table, node))
            .map(DataNode::id)
            .collect();
        self.all_zones().find_crowded(&nodes, &targets).is_some()
    }

    /// Returns true if replicas of the table may be copied to the node.
    pub(crate) fn takes_replicas_of(&self, table: &Table, node: &DataNode) -> bool {
        table
            .hypertable()
            .map_or(node.takes_rows() && !node.draining, |made| self.takes_chunks_of(made, node))
    }
}
