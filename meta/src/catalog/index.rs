//! Lookup tables that are derived from the catalog's rows. They are not stored, but rebuilt at start.

use hypertide_proto::{
    decision::Fate,
    ids::{ChunkId, Csn, NodeId, TableId, TxnId, WriteId},
};
use imbl::{OrdMap, OrdSet, ordset::DiffItem};

use super::{
    AclObject, Catalog, CatalogScope, Chunk, Decided, KeyClasses, Relation, Role, RoleId, RowKey,
    Sequence, Table, View, apply::Step,
};

/// Lower corner of a chunk's box: table, start of the time slice, start of the first hash slice, and chunk id.
pub(crate) type Corner = (TableId, i64, i64, ChunkId);

/// Scope, schema and name of a relation.
pub(crate) type RelationName = (CatalogScope, String, String);

/// Sums over the chunks of a table. They differ after each change of its rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WrittenState {
    /// Number of rows that were ever written to the chunks.
    pub rows: u64,
    last_commits: u64,
}

impl WrittenState {
    pub(crate) fn add(&mut self, chunk: &Chunk) {
        self.rows = self.rows.wrapping_add(chunk.rows);
        self.last_commits = self.last_commits.wrapping_add(chunk.last_csn.0);
    }

    pub(crate) fn subtract(&mut self, chunk: &Chunk) {
        self.rows = self.rows.wrapping_sub(chunk.rows);
        self.last_commits = self.last_commits.wrapping_sub(chunk.last_csn.0);
    }
}

/// The chunks that a table had in some catalog. It shares its memory with later catalogs.
#[derive(Clone, Debug, Default)]
pub struct ChunkIdSet(pub(super) OrdSet<ChunkId>);

impl ChunkIdSet {
    /// Returns the chunks that only one of two sets has. Skips the parts that they share.
    pub fn differences<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = ChunkId> + 'a {
        self.0.diff(&other.0).map(|(DiffItem::Add(id) | DiffItem::Remove(id))| *id)
    }
}

/// The derived lookup tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Index {
    /// Relations by name.
    pub(crate) names: OrdMap<RelationName, TableId>,
    /// Views of continuous aggregates, once after their source and once after their store.
    pub(crate) caggs: OrdSet<(TableId, TableId)>,
    /// Chunks by table.
    pub(crate) table_chunks: OrdMap<TableId, OrdSet<ChunkId>>,
    /// Has the keys of `table_chunks`.
    pub(crate) written: OrdMap<TableId, WrittenState>,
    /// Chunks by the lower corner of their boxes.
    pub(crate) corners: OrdSet<Corner>,
    /// Number of replicas of a table's chunks on each node.
    pub(crate) replicas: OrdMap<(TableId, NodeId), u64>,
    /// Commits that a replica of the chunk may still have to learn.
    pub(crate) retained: OrdMap<(ChunkId, Csn), TxnId>,
    /// Number of chunks that still retain a committed transaction.
    pub(crate) waiting: OrdMap<TxnId, u64>,
    /// Decided transactions that no chunk retains, ordered by the time of the decision.
    pub(crate) settled: OrdSet<(u64, TxnId)>,
    /// Write ids, ordered by time.
    pub(crate) writes: OrdSet<(u64, WriteId)>,
    /// Roles by name.
    pub(crate) role_names: OrdMap<String, RoleId>,
    /// Routines of all scopes and schemas by name.
    pub(crate) routine_names: OrdMap<String, OrdSet<TableId>>,
}

impl Index {
    /// Builds the index from the catalog's rows.
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let mut index = Self::default();
        for relation in catalog.all_relations() {
            index.names.insert(catalog.name_of(relation), relation.id());
        }
        catalog.views.values().for_each(|view| index.add_cagg(view));
        catalog.chunks.values().for_each(|chunk| index.add_chunk(chunk));
        for (txn, decided) in &catalog.decided {
            // A chunk that was dropped, or whose replicas all have the commit, retains nothing.
            let retains = |chunk: ChunkId, csn: Csn| {
                let floor = catalog.tails.get(&chunk).map_or(Csn(0), |tail| tail.floor);
                catalog.chunks.contains_key(&chunk) && csn > floor
            };
            index.add_decided(*txn, decided, retains);
        }
        for (id, write) in &catalog.writes {
            index.writes.insert((write.at_ms, *id));
        }
        for routine in catalog.all_routines() {
            index.routine_names.entry(routine.header.name.clone()).or_default().insert(routine.id);
        }
        for role in catalog.roles.values() {
            index.role_names.insert(role.name.clone(), role.id);
        }
        index
    }

    fn add_cagg(&mut self, view: &View) {
        if let Some(cagg) = &view.cagg {
            self.caggs.extend([(cagg.source, view.id), (cagg.store, view.id)]);
        }
    }

    fn add_chunk(&mut self, chunk: &Chunk) {
        self.table_chunks.entry(chunk.table).or_default().insert(chunk.id);
        self.written.entry(chunk.table).or_default().add(chunk);
        self.corners.insert(chunk.corner());
        for node in chunk.nodes() {
            *self.replicas.entry((chunk.table, node)).or_insert(0) += 1;
        }
    }

    fn remove_chunk(&mut self, chunk: &Chunk) {
        if let Some(ids) = self.table_chunks.get_mut(&chunk.table) {
            ids.remove(&chunk.id);
            self.written.entry(chunk.table).or_default().subtract(chunk);
            if ids.is_empty() {
                self.table_chunks.remove(&chunk.table);
                self.written.remove(&chunk.table);
            }
        }
        self.corners.remove(&chunk.corner());
        for node in chunk.nodes() {
            let key = (chunk.table, node);
            match self.replicas.get_mut(&key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.replicas.remove(&key)),
            }
        }
    }

    /// Adds a decided transaction. `retains` returns true if a chunk still retains the commit.
    pub(crate) fn add_decided(
        &mut self,
        txn: TxnId,
        decided: &Decided,
        retains: impl Fn(ChunkId, Csn) -> bool,
    ) {
        let mut chunks = 0;
        if let Fate::Committed { csn, links } = &decided.fate {
            for link in links.iter().filter(|link| retains(link.chunk, *csn)) {
                self.retained.insert((link.chunk, *csn), txn);
                chunks += 1;
            }
        }
        if chunks > 0 {
            self.waiting.insert(txn, chunks);
        } else {
            self.settled.insert((decided.at_ms, txn));
        }
    }
}

/// The only functions that write rows which the index depends on.
impl Catalog {
    pub(crate) fn put_table(&mut self, table: Table, step: &mut Step) {
        step.changes.touch(RowKey::Table(table.id));
        self.put_name(Relation::Table(&table), step);
        self.tables.insert(table.id, table);
    }

    pub(crate) fn put_view(&mut self, view: View, step: &mut Step) {
        step.changes.touch(RowKey::View(view.id));
        self.put_name(Relation::View(&view), step);
        self.index.add_cagg(&view);
        self.align_store_owner(&view, step);
        self.views.insert(view.id, view);
    }

    pub(crate) fn put_sequence(&mut self, sequence: Sequence, step: &mut Step) {
        step.changes.touch(RowKey::Sequence(sequence.id));
        self.put_name(Relation::Sequence(&sequence), step);
        self.sequences.insert(sequence.id, sequence);
    }

    /// Enters the name of a relation in place of its old one. A new relation joins the scope.
    fn put_name(&mut self, relation: Relation<'_>, step: &mut Step) {
        self.follow_relation_owner(relation, step);
        let id = relation.id();
        let scope = self.scope.of_schema(relation.schema());
        if let Some(old) = self.relation(id).map(|old| self.name_of(old)) {
            self.index.names.remove(&old);
        } else if !scope.is_default() {
            self.scopes.insert(id, scope);
            step.changes.touch(RowKey::Scope(id));
        }
        self.index.names.insert(self.name_of(relation), id);
    }

    /// Returns the key under which the index has a relation.
    pub(crate) fn name_of(&self, relation: Relation<'_>) -> RelationName {
        (self.scope_of(relation.id()), relation.schema().to_owned(), relation.name().to_owned())
    }

    /// Returns the key that a name stands for in the scope.
    pub(crate) fn name_key(&self, schema: &str, name: &str) -> RelationName {
        (self.scope.of_schema(schema), schema.to_owned(), name.to_owned())
    }

    /// Removes a relation with its indexes and comments.
    pub(crate) fn remove_relation(&mut self, id: TableId, step: &mut Step) {
        let Some(name) = self.relation(id).map(|old| self.name_of(old)) else { return };
        self.index.names.remove(&name);
        self.remove_cagg(id, step);
        self.remove_grants(&AclObject::Relation(id), step);
        if !self.is_temporary(id) {
            self.keep_schema(&name.1, step);
        }
        let table = self.tables.remove(&id);
        table.iter().for_each(|table| self.unlink_parents(table, step));
        let removed = [
            self.scopes.remove(&id).map(|_| RowKey::Scope(id)),
            self.key_removals.remove(&id).map(|_| RowKey::KeyRemovals(id)),
            self.indexes.remove(&id).map(|_| RowKey::Indexes(id)),
            table.map(|_| RowKey::Table(id)),
            self.views.remove(&id).map(|_| RowKey::View(id)),
            self.sequences.remove(&id).map(|_| RowKey::Sequence(id)),
            self.positions.remove(&id).map(|_| RowKey::Position(id)),
            self.comments.remove(&id).map(|_| RowKey::Comments(id)),
        ];
        removed.into_iter().flatten().for_each(|key| step.changes.touch(key));
    }

    /// Adds or replaces a role. Its name never changes.
    pub(crate) fn put_role(&mut self, role: Role, step: &mut Step) {
        step.changes.touch(RowKey::Role(role.id));
        self.index.role_names.insert(role.name.clone(), role.id);
        self.roles.insert(role.id, role);
    }

    pub(crate) fn remove_role(&mut self, id: RoleId, step: &mut Step) {
        if let Some(role) = self.roles.remove(&id) {
            step.changes.touch(RowKey::Role(id));
            self.index.role_names.remove(&role.name);
        }
    }

    /// Adds or replaces a chunk.
    pub(crate) fn put_chunk(&mut self, chunk: Chunk, step: &mut Step) {
        step.changes.touch(RowKey::Chunk(chunk.id));
        if let Some(old) = self.chunks.get(&chunk.id) {
            self.index.remove_chunk(old);
        }
        self.index.add_chunk(&chunk);
        self.chunks.insert(chunk.id, chunk);
    }

    /// Removes a chunk with its tail and its orders, and releases the commits that it retained.
    pub(crate) fn remove_chunk(&mut self, id: ChunkId, step: &mut Step) {
        let Some(chunk) = self.chunks.remove(&id) else { return };
        step.changes.touch(RowKey::Chunk(id));
        self.index.remove_chunk(&chunk);
        self.archive_drop(&chunk, step);
        self.release(id, chunk.last_csn);
        self.mark_key_removal(chunk.table, KeyClasses::ALL, step);
        if self.tails.remove(&id).is_some() {
            step.changes.touch(RowKey::Tail(id));
        }
        let orders = self.orders.range((id, NodeId(0))..=(id, NodeId(u64::MAX)));
        let orders: Vec<(ChunkId, NodeId)> = orders.map(|(key, _)| *key).collect();
        orders.into_iter().for_each(|key| self.remove_order(key, step));
    }
}
