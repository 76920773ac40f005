//! Assignment of data nodes to hypertables: attach, detach and delete. Continuous aggregates follow their source.
//!
//! The buckets of the placing dimension keep their nodes when other nodes are added or removed, except for the fewest
//! changes that balance the nodes ([`crate::placement::BucketHosts::rebucket`]). Only new chunks follow the new assignment; the leader
//! moves existing replicas.

use std::fmt;

use hypertide_proto::{
    ids::{ChunkId, NodeId, Rid, TableId},
    partition::PARTITIONS_MAX,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, Chunk, ChunkState, Hypertable, Outcome, Reject, RowKey, Rule, Table, apply::Step,
    relations::compression::hypertable_of,
};

/// A notice for the operator about a command that succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notice {
    /// True for a warning: something is worse than before.
    pub warning: bool,
    /// The text.
    pub text: String,
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", if self.warning { "WARNING" } else { "NOTICE" }, self.text)
    }
}

/// Options for detaching or deleting a data node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Detach {
    /// True to accept a node that is not attached instead of refusing the command.
    pub if_attached: bool,
    /// True to allow that chunks are left with too few replicas.
    pub force: bool,
    /// True to adapt the number of partitions to the number of nodes.
    pub repartition: bool,
}

/// Notices of a command, in the order they arose.
#[derive(Debug, Default)]
struct Notices(Vec<Notice>);

impl Notices {
    fn notice(&mut self, text: String) {
        self.0.push(Notice { warning: false, text });
    }

    fn warning(&mut self, text: String) {
        self.0.push(Notice { warning: true, text });
    }
}

/// A new assignment of data nodes to a hypertable.
struct Spread<'a> {
    table: &'a Table,
    made: &'a Hypertable,
    nodes: Vec<NodeId>,
    repartition: bool,
}

impl Catalog {
    /// Attaches a data node to a hypertable.
    pub(crate) fn attach_data_node(
        &mut self,
        (name, table): (&str, TableId),
        if_not_attached: bool,
        repartition: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let node = self.named_node(name)?.id();
        let table = self.existing(table)?;
        let made = hypertable_of(table)?;
        let (mut notices, mut next) = (Notices::default(), table.clone());
        if made.data_nodes.contains(&node) {
            if !made.attached_unasked.contains(&node) {
                let text = attached_already(name, &table.name);
                if !if_not_attached {
                    return Err(Reject::AlreadyAttached(text));
                }
                notices.notice(format!("{text}, skipping"));
                return Ok(Outcome::Nodes { changed: 0, notices: notices.0 });
            }
            let made = hypertable_mut(&mut next);
            made.attached_unasked.retain(|other| *other != node);
        } else {
            let nodes = made.data_nodes.iter().copied().chain([node]).collect();
            let spread = Spread { table, made, nodes, repartition };
            next = self.spread(&spread, &mut notices);
        }
        let id = next.id;
        self.put_table(next, step);
        for store in self.following_stores(id) {
            self.attach_unasked(store, &[node], repartition, step);
        }
        self.align_factors(id, step);
        Ok(Outcome::Nodes { changed: 1, notices: notices.0 })
    }

    /// Attaches a new node to every hypertable that is attached to all other nodes.
    pub(crate) fn attach_everywhere(&mut self, node: NodeId, others: &[NodeId], step: &mut Step) {
        let everywhere = |table: &&Table| {
            let made = table.hypertable();
            made.is_some_and(|made| others.iter().all(|other| made.data_nodes.contains(other)))
        };
        let tables: Vec<Table> = self.tables.values().filter(everywhere).cloned().collect();
        for table in tables {
            self.attach_unasked(table, &[node], true, step);
        }
        self.align_all_factors(step);
    }

    /// Writes a hypertable with the nodes that it lacks. No statement names the table, so nobody would read notices.
    pub(super) fn attach_unasked(
        &mut self,
        mut table: Table,
        nodes: &[NodeId],
        repartition: bool,
        step: &mut Step,
    ) {
        for &node in nodes {
            let made = table.hypertable().expect("the table was seen to be a hypertable");
            if !made.data_nodes.contains(&node) {
                let nodes = made.data_nodes.iter().copied().chain([node]).collect();
                let spread = Spread { table: &table, made, nodes, repartition };
                table = self.spread(&spread, &mut Notices::default());
                hypertable_mut(&mut table).attached_unasked.push(node);
            }
        }
        self.put_table(table, step);
    }

    /// Detaches a node from one hypertable or from all.
    pub(crate) fn detach_data_node(
        &mut self,
        name: &str,
        table: Option<TableId>,
        how: Detach,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let rid = self.named_node(name)?.rid;
        let mut notices = Notices::default();
        let attached = |table: &&Table| {
            table.hypertable().is_some_and(|made| made.data_nodes.contains(&rid.node))
        };
        let tables: Vec<TableId> = match table {
            None => self.tables.values().filter(attached).map(|table| table.id).collect(),
            Some(id) => {
                let table = self.existing(id)?;
                hypertable_of(table)?;
                if attached(&table) {
                    vec![id]
                } else if how.if_attached {
                    notices.notice(format!("{}, skipping", not_attached(name, &table.name)));
                    Vec::new()
                } else {
                    return Err(Reject::NotAttached(not_attached(name, &table.name)));
                }
            }
        };
        let mut plans = self.plan_detach((name, rid), &tables, how, &mut notices)?;
        let changed = plans.len() as u64;
        let stores = table.map_or_else(Vec::new, |id| self.following_stores(id));
        for store in stores.iter().filter(attached) {
            match self.plan_detach((name, rid), &[store.id], how, &mut notices) {
                Ok(plan) => plans.extend(plan),
                Err(reject) => {
                    let store = self.describe_hypertable(store);
                    notices.warning(format!("{store} keeps data node \"{name}\": {reject}"));
                }
            }
        }
        for next in plans {
            self.take_chunks_off(rid, next.id, step);
            self.put_table(next, step);
        }
        self.align_all_factors(step);
        Ok(Outcome::Nodes { changed, notices: notices.0 })
    }

    /// Removes a node from the cluster, under the same rules as detaching it from every table.
    pub(crate) fn delete_data_node(
        &mut self,
        name: &str,
        if_exists: bool,
        how: Detach,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut notices = Notices::default();
        let Some(node) = self.data_node_named(name) else {
            if !if_exists {
                return Err(Reject::UnknownNode(name.to_owned()));
            }
            notices.notice(format!("data node \"{name}\" does not exist, skipping"));
            return Ok(Outcome::Nodes { changed: 0, notices: notices.0 });
        };
        let (rid, certificate) = (node.rid, node.certificate);
        let last = |chunk: &&Chunk| chunk.in_sync == [rid];
        if let Some(chunk) = self.chunks.values().find(last) {
            return Err(self.insufficient(chunk.table));
        }
        let attached = |table: &&Table| {
            table.hypertable().is_some_and(|made| made.data_nodes.contains(&rid.node))
        };
        let tables: Vec<TableId> =
            self.tables.values().filter(attached).map(|table| table.id).collect();
        let plans = self.plan_detach((name, rid), &tables, how, &mut notices)?;
        plans.into_iter().for_each(|next| self.put_table(next, step));
        // This includes chunks of reference tables, which do not depend on a particular node.
        self.forget_disk(rid, step);
        let orders: Vec<(ChunkId, NodeId)> = self.orders_at(rid.node).collect();
        orders.into_iter().for_each(|key| self.remove_order(key, step));
        self.data_nodes.remove(&rid.node);
        step.changes.touch(RowKey::Data(rid.node));
        self.align_all_factors(step);
        certificate.into_iter().for_each(|certificate| self.revoke(certificate, step));
        Ok(Outcome::Nodes { changed: 1, notices: notices.0 })
    }

    /// Checks the rules of detaching for each table, and returns the changed tables.
    fn plan_detach(
        &self,
        (name, rid): (&str, Rid),
        tables: &[TableId],
        how: Detach,
        notices: &mut Notices,
    ) -> Result<Vec<Table>, Reject> {
        let mut plans = Vec::new();
        for table in tables.iter().filter_map(|id| self.tables.get(id)) {
            let made = hypertable_of(table)?;
            let left: Vec<NodeId> =
                made.data_nodes.iter().copied().filter(|node| *node != rid.node).collect();
            let holds = |chunk: &&Chunk| {
                // The remains of a damaged chunk may be all that exists of it.
                chunk.has_member(rid) || (chunk.state == ChunkState::Damaged && chunk.knows(rid))
            };
            let mut held = self.chunks_of(table.id).filter(holds);
            if self.chunks_of(table.id).any(|chunk| chunk.in_sync == [rid]) || left.is_empty() {
                return Err(self.insufficient(table.id));
            }
            let under_replicated =
                format!("distributed hypertable \"{}\" is under-replicated", table.name);
            if held.next().is_some() {
                if !how.force {
                    return Err(Reject::NodeHoldsData(format!(
                        "data node \"{name}\" still holds data for distributed hypertable \"{}\"",
                        table.name
                    )));
                }
                notices.warning(under_replicated);
            } else if left.len() < self.nodes_required(table) {
                if !how.force {
                    return Err(self.insufficient(table.id));
                }
                notices.warning(under_replicated);
            }
            let spread = Spread { table, made, nodes: left, repartition: how.repartition };
            plans.push(self.spread(&spread, notices));
        }
        Ok(plans)
    }

    fn insufficient(&self, table: TableId) -> Reject {
        let name = self.tables.get(&table).map_or("", |table| &table.name);
        Reject::InsufficientNodes(format!(
            "insufficient number of data nodes for distributed hypertable \"{name}\""
        ))
    }

    fn take_chunks_off(&mut self, rid: Rid, table: TableId, step: &mut Step) {
        let held = |chunk: &&Chunk| chunk.knows(rid);
        let ids: Vec<ChunkId> = self.chunks_of(table).filter(held).map(|chunk| chunk.id).collect();
        for id in ids {
            let removed = self.remove_replica(id, rid, step);
            hypertide_proto::self_check!(
                removed.is_ok(),
                "the rules of detaching were checked: {removed:?}"
            );
        }
    }

    /// Returns the hypertable with buckets that fit its replication factor.
    pub(in crate::catalog) fn rebucket(&self, table: &Table) -> Table {
        let made = table.hypertable().expect("the table was seen to be a hypertable");
        let spread = Spread { table, made, nodes: made.data_nodes.clone(), repartition: false };
        self.spread(&spread, &mut Notices::default())
    }

    /// Returns the table with the new assignment of nodes, and adds notices about the number of partitions.
    fn spread(&self, spread: &Spread<'_>, notices: &mut Notices) -> Table {
        let Spread { table, made, nodes, repartition } = spread;
        let mut next = (*table).clone();
        let factor = made.replication_factor;
        let hypertable = hypertable_mut(&mut next);
        hypertable.data_nodes.clone_from(nodes);
        hypertable.data_nodes.sort_unstable();
        hypertable.data_nodes.dedup();
        hypertable.attached_unasked.retain(|node| nodes.contains(node));
        hypertable.blocked.retain(|node| nodes.contains(node));
        let by_name = self.by_name(&hypertable.data_nodes);
        let Some(placing) = hypertable.dimensions.get_mut(1) else { return next };
        let Rule::Hash { buckets } = &mut placing.rule else { return next };
        let (before, wanted) = (buckets.len(), by_name.len().min(usize::from(PARTITIONS_MAX)));
        let grows = by_name.len() > made.data_nodes.len();
        let shrinks = by_name.len() < made.data_nodes.len();
        // Add partitions if a node would otherwise have none; remove some if there are fewer nodes than partitions.
        let follows = *repartition && ((grows && before < wanted) || (shrinks && before > wanted));
        let after = match follows {
            // Chunks of different cuts cannot be joined in place, so growth cuts seldom.
            true if grows && self.has_zones() => {
                (before * wanted.div_ceil(before).next_power_of_two()).min(PARTITIONS_MAX.into())
            }
            true => wanted,
            false => before,
        };
        let (column, name) = (&placing.column, &table.name);
        if after != before {
            let verb = if after > before { "increased" } else { "decreased" };
            notices.notice(format!(
                "the number of partitions in dimension \"{column}\" of hypertable \"{name}\" was {verb} to {after}"
            ));
        } else if grows && before < wanted {
            notices.warning(format!(
                "insufficient number of partitions for dimension \"{column}\" of hypertable \"{name}\""
            ));
        }
        *buckets = self.bucket_hosts(&by_name).rebucket(buckets, after, factor);
        next
    }

    /// Returns the nodes, ordered by name.
    pub(crate) fn by_name(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let mut named: Vec<_> = nodes.iter().filter_map(|id| self.data_nodes.get(id)).collect();
        named.sort_by(|one, other| one.name.cmp(&other.name));
        named.iter().map(|node| node.id()).collect()
    }
}

pub(super) fn hypertable_mut(table: &mut Table) -> &mut Hypertable {
    table.hypertable_mut().expect("the table was seen to be a hypertable")
}

fn attached_already(node: &str, table: &str) -> String {
    format!("data node \"{node}\" is already attached to hypertable \"{table}\"")
}

fn not_attached(node: &str, table: &str) -> String {
    format!("data node \"{node}\" is not attached to hypertable \"{table}\"")
}
