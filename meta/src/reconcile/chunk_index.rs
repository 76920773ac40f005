//! The planner's index of the chunks, which spares it from visiting those that need nothing.
//!
//! The catalog and the reports are persistent maps, so comparing them with their last versions skips what has not
//! changed. An update visits each data node once, and these chunks:
//!
//! | Change | Chunks visited |
//! |---|---|
//! | row of a chunk, or a node's report about it | that chunk |
//! | number of replicas that a table wants, its nodes, those of its buckets | the chunks of that table |
//! | row of a data node, set of reporting disks, number of replicas that reference tables want, cluster version | all |
//!
//! The index depends on no clock and on no copy in progress. A chunk that waits for either stays unsettled, and every
//! plan visits it.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use hypertide_proto::ids::{ChunkId, Csn, NodeId, Rid, TableId};
use imbl::{OrdMap, ordmap::DiffItem};

use super::{
    compression,
    plan::{Scene, SeenNode, is_damaged},
    rebalance::ChunkSizes,
};
use crate::catalog::{Catalog, Chunk, ChunkState, DataNode, Table, TableKind};

/// Facts about all chunks that the planner derives from the catalog and the reports, and keeps between two plans.
///
/// - After an update, the index equals one that was built from the same scene alone.
/// - The planner has no action for a chunk that is not unsettled, except for orders and rebalancing.
#[derive(Debug, Default)]
pub struct ChunkIndex {
    /// The catalog of the last update.
    catalog: Catalog,
    /// The reports of the last update.
    seen: BTreeMap<NodeId, SeenNode>,
    /// Number of replicas that each reference table should have.
    reference_replicas: usize,
    /// Chunks that are not at rest, or whose compression is unfinished.
    pub(super) unsettled: BTreeSet<ChunkId>,
    /// In-sync replicas that hold a commit, but that the report of their disk does not list.
    pub(super) unlisted: BTreeSet<(ChunkId, Rid)>,
    pub(super) sizes: ChunkSizes,
    /// Number of visits to chunks since the start of the last update.
    visits: Cell<usize>,
}

impl ChunkIndex {
    /// Brings the index up to date with the catalog and the reports of the scene.
    pub(super) fn update(&mut self, scene: &Scene<'_>) {
        let changed_reports = self.changed_reports(scene);
        let mut changed: BTreeSet<ChunkId> = changed_reports.iter().map(|(id, _)| *id).collect();
        changed.extend(changed_keys(&self.catalog.chunks, &scene.catalog.chunks));
        changed.extend(self.chunks_with_changed_placement(scene.catalog));
        let reference_replicas = self.count_reference_replicas(scene.catalog);
        if reference_replicas != self.reference_replicas
            || !self.has_nodes_of(scene)
            || self.catalog.cluster_version() != scene.catalog.cluster_version()
        {
            changed.extend(scene.catalog.chunks.keys());
        }
        self.reference_replicas = reference_replicas;
        self.visits.set(changed.len());
        self.sizes.update(scene, &self.catalog, &changed, &changed_reports);
        for id in changed {
            self.classify_chunk(scene, id);
        }
        self.catalog = scene.catalog.clone();
        self.seen = scene.seen.clone();
    }

    /// Returns a chunk that the index lists, and counts the visit.
    pub(super) fn visit(&self, id: ChunkId) -> &Chunk {
        self.count_visit();
        self.catalog.chunk(id).expect("an update removes dropped chunks from the index")
    }

    /// Counts a visit to a chunk, or to a group of chunks as a whole.
    pub(super) fn count_visit(&self) {
        self.visits.set(self.visits.get() + 1);
    }

    /// Returns the cost of the last plan, in visits to chunks.
    pub(super) fn visits(&self) -> usize {
        self.visits.get()
    }

    /// Returns the unsettled chunks, ordered by id.
    pub(super) fn unsettled_chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.unsettled.iter().map(|id| self.visit(*id))
    }

    /// Returns the number of replicas that each chunk of the table should have.
    pub(super) fn replicas_wanted(&self, catalog: &Catalog, table: &Table) -> usize {
        match &table.kind {
            TableKind::Reference => table.limit_copies(self.reference_replicas),
            TableKind::Hypertable(_) => catalog.replicas_wanted(table),
        }
    }

    /// Returns true if the chunk has exactly the replicas that it should have, all of them intact, on healthy nodes, and spread over the zones.
    pub(super) fn is_at_rest(&self, scene: &Scene<'_>, chunk: &Chunk) -> bool {
        let table = scene.catalog.table(chunk.table).expect("every chunk has a table");
        let is_healthy = |node: &DataNode| node.takes_rows() && !node.draining;
        let is_sound = |rid: &Rid| {
            scene.catalog.data_node(rid.node).is_some_and(is_healthy)
                && !is_damaged(scene, chunk, *rid)
        };
        chunk.state != ChunkState::Sealing
            && chunk.joining.is_empty()
            && chunk.left.is_empty()
            && chunk.in_sync.iter().all(is_sound)
            && chunk.in_sync.len() == self.replicas_wanted(scene.catalog, table)
            && !scene.catalog.is_crowded(chunk, table)
    }

    /// Enters a chunk in the sets that it belongs to now, and removes it from the others.
    fn classify_chunk(&mut self, scene: &Scene<'_>, id: ChunkId) {
        self.unsettled.remove(&id);
        for rid in self.catalog.chunk(id).into_iter().flat_map(|before| &before.in_sync) {
            self.unlisted.remove(&(id, *rid));
        }
        let Some(chunk) = scene.catalog.chunk(id) else { return };
        if !self.is_at_rest(scene, chunk) || compression::is_unfinished(scene, chunk) {
            self.unsettled.insert(id);
        }
        let is_unlisted = |rid: &&Rid| {
            let seen = scene.seen.get(&rid.node).filter(|seen| seen.rid == **rid);
            chunk.last_csn > Csn(0) && seen.is_some_and(|seen| !seen.chunks.contains_key(&id))
        };
        self.unlisted.extend(chunk.in_sync.iter().filter(is_unlisted).map(|rid| (id, *rid)));
    }

    /// Returns the replicas about which their nodes report something else than at the last update.
    fn changed_reports(&self, scene: &Scene<'_>) -> BTreeSet<(ChunkId, NodeId)> {
        let nodes: BTreeSet<&NodeId> = self.seen.keys().chain(scene.seen.keys()).collect();
        let no_report = SeenNode::default();
        let mut changed = BTreeSet::new();
        for node in nodes {
            let before = self.seen.get(node).unwrap_or(&no_report);
            let after = scene.seen.get(node).unwrap_or(&no_report);
            let damaged = before.damaged.symmetric_difference(&after.damaged).copied();
            let chunks = changed_keys(&before.chunks, &after.chunks).chain(damaged);
            changed.extend(chunks.map(|chunk| (chunk, *node)));
        }
        changed
    }

    /// Returns the chunks of the tables that want another number of replicas, or other nodes, than at the last update.
    fn chunks_with_changed_placement(&self, catalog: &Catalog) -> Vec<ChunkId> {
        fn placement(catalog: &Catalog, id: TableId) -> Option<impl PartialEq> {
            let table = catalog.table(id)?;
            Some((
                table.copies,
                table.hypertable().map(|made| {
                    (
                        catalog.replicas_wanted(table),
                        made.buckets(),
                        &made.data_nodes,
                        &made.blocked,
                    )
                }),
            ))
        }
        changed_keys(&self.catalog.tables, &catalog.tables)
            .filter(|id| placement(&self.catalog, *id) != placement(catalog, *id))
            .flat_map(|id| catalog.chunks_of(id).map(|chunk| chunk.id))
            .collect()
    }

    /// Returns the number of replicas that each reference table should have. Counting visits all tables while a node is
    /// drained, so commits do not cause it.
    fn count_reference_replicas(&self, catalog: &Catalog) -> usize {
        let is_unchanged = self.catalog.data_nodes == catalog.data_nodes
            && self.catalog.tables == catalog.tables
            && self.catalog.index.replicas == catalog.index.replicas;
        if is_unchanged { self.reference_replicas } else { catalog.reference_replicas_wanted() }
    }

    /// Returns true if the data nodes are in the same state as at the last update, and the same disks report.
    fn has_nodes_of(&self, scene: &Scene<'_>) -> bool {
        let disk = |seen: &SeenNode| seen.rid;
        self.catalog.data_nodes == scene.catalog.data_nodes
            && self.seen.values().map(disk).eq(scene.seen.values().map(disk))
    }
}

/// Returns the keys in which two maps differ. Skips the parts that they share.
pub(crate) fn changed_keys<'a, K: Ord + Copy, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = K> + 'a {
    before.diff(after).map(|item| match item {
        DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => {
            *id
        }
    })
}
