//! Replication status of chunks: the number of replicas that they have, compared with the number that they should have.

use hypertide_proto::ids::ChunkId;

use crate::catalog::{Catalog, Chunk, ChunkState, DataNode, Relation, Table, TableKind};

/// Maximum number of unreplicated tables that are named.
const NAMED_TABLES_MAX: usize = 100;

/// Number of chunks by replication status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standings {
    /// All chunks.
    pub total: u64,
    /// Chunks that have all their replicas.
    pub in_sync: u64,
    /// Chunks that lack a replica.
    pub under_replicated: u64,
    /// Chunks with a replica that is catching up.
    pub joining: u64,
    /// Chunks without a complete replica, or with a replica that has corrupt data.
    pub damaged: u64,
    /// Chunks without an in-sync replica on a node that serves reads.
    pub unavailable: u64,
    /// Chunks with several replicas in one zone, although another zone could take one.
    pub crowded: u64,
}

impl Table {
    /// Returns the number of replicas of a reference table that could lie on so many nodes.
    pub(crate) fn limit_copies(&self, nodes: usize) -> usize {
        self.copies.map_or(nodes, |copies| nodes.min(copies.into()))
    }
}

impl Catalog {
    /// Returns the number of replicas that each chunk of the table should have.
    #[must_use]
    pub fn replicas_wanted(&self, table: &Table) -> usize {
        match &table.kind {
            TableKind::Reference => table.limit_copies(self.reference_replicas_wanted()),
            TableKind::Hypertable(made) => {
                usize::from(made.replication_factor).min(made.data_nodes.len())
            }
        }
    }

    /// Returns the greatest number of replicas that a reference table should have.
    pub(crate) fn reference_replicas_wanted(&self) -> usize {
        self.data_nodes().filter(|node| self.joins_here(node)).count()
    }

    /// Returns true if reference tables need a replica on the node: it holds hypertable rows to join with, or may
    /// receive some.
    fn joins_here(&self, node: &DataNode) -> bool {
        let of_hypertables =
            |table: &Table| table.hypertable().is_some() && self.replicas(table.id, node.id()) > 0;
        !node.draining || self.all_tables().any(of_hypertables)
    }

    /// Returns the number of tables that the failure of one data node would break, and the first of them as
    /// `database.schema.name`. Temporary tables do not count. Visits all chunks.
    #[must_use]
    pub fn unreplicated_tables(&self) -> (u64, Vec<String>) {
        let is_unreplicated = |table: &&Table| {
            self.scope_of(table.id).temporary.is_none()
                && (self.replicas_wanted(table) < 2
                    || self.chunks_of(table.id).any(|chunk| chunk.in_sync.len() < 2))
        };
        let tables: Vec<&Table> = self.all_tables().filter(is_unreplicated).collect();
        (
            tables.len() as u64,
            tables.iter().take(NAMED_TABLES_MAX).map(|table| self.full_name(table)).collect(),
        )
    }

    /// Returns the name by which users know a table, as `database.schema.name`.
    #[must_use]
    pub fn full_name(&self, table: &Table) -> String {
        let cagg = self.cagg_stored_in(table.id);
        let shown = cagg.map_or(Relation::Table(table), |cagg| Relation::View(cagg.view));
        let scoped = self.with_scope(self.scope_of(table.id));
        format!("{}.{}.{}", scoped.database_name(), shown.schema(), shown.name())
    }

    /// Counts all chunks by status. `wrong` returns true for chunks with a replica that has corrupt data.
    #[must_use]
    pub fn standings(&self, wrong: impl Fn(ChunkId) -> bool) -> Standings {
        self.standings_of(self.all_tables(), wrong)
    }

    /// Like [`Self::standings`], for the chunks of these tables.
    #[must_use]
    pub fn standings_of<'a>(
        &self,
        tables: impl IntoIterator<Item = &'a Table>,
        wrong: impl Fn(ChunkId) -> bool,
    ) -> Standings {
        let mut sum = Standings::default();
        for table in tables {
            let wanted = self.replicas_wanted(table);
            for chunk in self.chunks_of(table.id) {
                sum.add(chunk, wanted, wrong(chunk.id));
                sum.crowded +=
                    u64::from(chunk.in_sync.len() <= wanted && self.is_crowded(chunk, table));
                let serves = |node: &DataNode| node.serves();
                let mut nodes = chunk.in_sync.iter().map(|rid| self.data_node(rid.node));
                sum.unavailable += u64::from(!nodes.any(|node| node.is_some_and(serves)));
            }
        }
        sum
    }
}

impl Standings {
    fn add(&mut self, chunk: &Chunk, wanted: usize, wrong: bool) {
        let whole = chunk.in_sync.len() >= wanted;
        self.total += 1;
        self.in_sync += u64::from(whole);
        self.under_replicated += u64::from(!whole);
        self.joining += u64::from(!chunk.joining.is_empty());
        self.damaged += u64::from(wrong || chunk.state == ChunkState::Damaged);
    }
}
