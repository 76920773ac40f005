//! Blocking of new chunks on data nodes, for one hypertable or for all.
//!
//! Hash buckets keep their nodes while a node is blocked; placement skips it. When it is allowed again, the earlier
//! placement resumes.

use std::{fmt, slice};

use hypertide_proto::ids::{NodeId, TableId};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, DataNode, Hypertable, Notice, Outcome, Reject, Table, apply::Step,
    relations::compression::hypertable_of,
};

/// A request to block or allow new chunks on a data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Block {
    /// The node.
    pub node: NodeId,
    /// The hypertable concerned; `None` for all of them.
    pub table: Option<TableId>,
    /// True to block new chunks, false to allow them again.
    pub block: bool,
    /// True to permit that fewer nodes than replicas remain.
    pub force: bool,
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, table, block, force } = self;
        write!(f, "{} {node}", if *block { "block" } else { "allow" })?;
        table.iter().try_for_each(|table| write!(f, " {table}"))?;
        f.write_str(if *force { " force" } else { "" })
    }
}

/// Returns true if new chunks of the hypertable may be placed on the node as far as its disk allows.
pub(in crate::catalog) fn is_open_to(made: &Hypertable, node: &DataNode) -> bool {
    let id = node.id();
    node.is_open() && made.data_nodes.contains(&id) && !made.blocked.contains(&id)
}

impl Catalog {
    /// Returns true if new chunks of the hypertable may be placed on the node.
    #[must_use]
    pub fn takes_chunks_of(&self, made: &Hypertable, node: &DataNode) -> bool {
        node.takes_rows() && is_open_to(made, node)
    }

    /// Blocks or allows new chunks on a node. The outcome counts the hypertables for which this changes anything.
    pub(crate) fn block_new_chunks(
        &mut self,
        wish: Block,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let unknown = || Reject::UnknownNode(wish.node.to_string());
        let node = self.data_nodes.get(&wish.node).ok_or_else(unknown)?.clone();
        let tables = self.meant(&node, wish.table)?;
        let mut notices = Vec::new();
        let blocked =
            |made: &Hypertable| node.block_new_chunks || made.blocked.contains(&wish.node);
        let changed = tables
            .iter()
            .filter_map(Table::hypertable)
            .filter(|made| blocked(made) != wish.block)
            .count() as u64;
        if wish.block {
            self.check_block(&tables, wish, &mut notices)?;
        }
        let whole = wish.table.is_none();
        // If a node is blocked for all tables and now allowed for one, it stays blocked for each of the others.
        let spread = node.block_new_chunks && !whole && !wish.block;
        if whole || spread {
            let block_new_chunks = whole && wish.block;
            self.put_data(DataNode { block_new_chunks, ..node }, step);
        }
        let all: Vec<Table> = self.attached_to(wish.node).cloned().collect();
        let stores = wish.table.map_or_else(Vec::new, |id| self.following_stores(id));
        for mut table in all {
            // A store with fewer nodes than its source must keep enough of them.
            let follows = stores.iter().any(|store| store.id == table.id)
                && (!wish.block
                    || self.check_block(slice::from_ref(&table), wish, &mut Vec::new()).is_ok());
            let meant = whole || follows || wish.table == Some(table.id);
            let Some(made) = table.hypertable_mut() else { continue };
            let before = made.blocked.clone();
            made.blocked.retain(|other| *other != wish.node || !meant);
            if (meant && wish.block && !whole) || (!meant && spread) {
                made.blocked.push(wish.node);
                made.blocked.sort_unstable();
                made.blocked.dedup();
            }
            if made.blocked != before {
                self.put_table(table, step);
            }
        }
        Ok(Outcome::Nodes { changed, notices })
    }

    fn attached_to(&self, node: NodeId) -> impl Iterator<Item = &Table> {
        let attached = move |made: &Hypertable| made.data_nodes.contains(&node);
        self.tables.values().filter(move |table| table.hypertable().is_some_and(attached))
    }

    /// Returns the hypertables concerned: the named one, which the node must be attached to, or all that it is attached
    /// to.
    fn meant(&self, node: &DataNode, table: Option<TableId>) -> Result<Vec<Table>, Reject> {
        let Some(id) = table else { return Ok(self.attached_to(node.id()).cloned().collect()) };
        let table = self.existing(id)?;
        if !hypertable_of(table)?.data_nodes.contains(&node.id()) {
            return Err(Reject::NotAttached(format!(
                "data node \"{}\" is not attached to hypertable \"{}\"",
                node.name, table.name
            )));
        }
        Ok(vec![table.clone()])
    }

    /// Refuses to leave a hypertable with fewer available nodes than replicas, unless the request is forced or the
    /// factor is the default one.
    fn check_block(
        &self,
        tables: &[Table],
        wish: Block,
        notices: &mut Vec<Notice>,
    ) -> Result<(), Reject> {
        for table in tables {
            let made = hypertable_of(table)?;
            let free = |id: &&NodeId| {
                let node = self.data_nodes.get(*id);
                let whole = node.is_some_and(|node| node.block_new_chunks);
                **id != wish.node && !whole && !made.blocked.contains(id)
            };
            let left = made.data_nodes.iter().filter(free).count();
            if left >= usize::from(made.replication_factor) {
                continue;
            }
            let text = format!(
                "insufficient number of data nodes for distributed hypertable \"{}\"",
                table.name
            );
            let yields = self.has_default_factor(table) && left >= usize::from(made.min_in_sync);
            if !wish.force && !yields {
                return Err(Reject::InsufficientNodes(text));
            }
            notices.push(Notice { warning: true, text });
        }
        Ok(())
    }
}
