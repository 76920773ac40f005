//! The parts of the catalog that data nodes store, so that it can be rebuilt from their directories if no access node
//! is left.
//!
//! - *Definitions*: the tables, nodes, jobs, revoked certificates, and roles without their passwords. Every data node has
//!   a copy, which is replaced as a whole when one of them changes. So it leaves out what changes without an operator: the
//!   health of nodes, and the runs of jobs.
//! - [`ChunkOrigin`]: the table and box of a chunk, which never change. It is stored with the chunk's rows.
//!
//! The rest of the catalog is derived from the chunks (`rebuild.rs`), or belongs to transactions that end with the
//! access nodes.

use hypertide_proto::{
    ids::{ChunkId, Generation, TableId},
    time::TimeRange,
};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};

use super::{
    Catalog, Chunk, Counters, DataNode, DiskState, Health, Job, Role, Table, TableKind,
    row::{RowError, decode, encode},
};

/// The immutable properties of a chunk, stored with its rows on the data nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkOrigin {
    /// The table.
    pub table: TableId,
    /// Name.
    pub name: String,
    /// One slice per dimension.
    pub slices: Vec<TimeRange>,
    /// Number of the chunk among those with the same box.
    pub generation: Generation,
    /// Time of creation: milliseconds since the Unix epoch, by the leader's clock.
    pub created_ms: u64,
}

impl ChunkOrigin {
    /// Returns the origin of a chunk.
    #[must_use]
    pub fn of(chunk: &Chunk) -> Self {
        let Chunk { table, name, slices, generation, created_ms, .. } = chunk;
        let (name, slices) = (name.clone(), slices.clone());
        Self { table: *table, name, slices, generation: *generation, created_ms: *created_ms }
    }

    /// Serialises the origin for the data nodes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// Deserialises an origin; returns `None` if the bytes are not valid.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode(bytes).ok()
    }
}

impl Catalog {
    /// Serialises the definitions: their rows, ordered by key.
    #[must_use]
    pub fn definitions(&self) -> Vec<u8> {
        let tables = self.tables.iter().map(|(id, table)| (*id, table.of_definitions()));
        let nodes = self.data_nodes.iter().map(|(id, node)| (*id, node.of_definitions()));
        let jobs = self.jobs.iter().map(|(id, job)| (*id, job.of_definitions()));
        let roles = self.roles.iter().map(|(id, role)| (*id, role.of_definitions()));
        let kept = Self {
            counters: self.counters.of_definitions(),
            tables: tables.collect(),
            others: self.others.clone(),
            data_nodes: nodes.collect(),
            access_nodes: self.access_nodes.clone(),
            jobs: jobs.collect(),
            roles: roles.collect(),
            revoked: self.revoked.clone(),
            ..Self::default()
        };
        let rows = kept.rows();
        encode(&rows.collect::<Vec<_>>())
    }

    /// Creates a catalog without chunks from serialised definitions.
    pub fn from_definitions(bytes: &[u8]) -> Result<Self, RowError> {
        let rows = decode::<Vec<(Vec<u8>, Vec<u8>)>>(bytes)
            .map_err(|error| RowError { key: String::new(), reason: error.to_string() })?;
        Self::from_rows(rows)
    }

    /// Returns a catalog without chunks and transactions that [shares the definitions](Self::shares_definitions) of this one.
    #[must_use]
    pub fn only_definitions(&self) -> Self {
        Self {
            counters: self.counters.of_definitions(),
            tables: self.tables.clone(),
            others: self.others.clone(),
            jobs: self.jobs.clone(),
            data_nodes: self.data_nodes.clone(),
            access_nodes: self.access_nodes.clone(),
            roles: self.roles.clone(),
            revoked: self.revoked.clone(),
            ..Self::default()
        }
    }

    /// Returns true if the definitions of two catalogs are certainly equal. Compares pointers, in constant time.
    #[must_use]
    pub fn shares_definitions(&self, other: &Self) -> bool {
        self.tables.ptr_eq(&other.tables)
            && self.others.ptr_eq(&other.others)
            && self.jobs.ptr_eq(&other.jobs)
            && self.data_nodes.ptr_eq(&other.data_nodes)
            && self.access_nodes.ptr_eq(&other.access_nodes)
            && self.roles.ptr_eq(&other.roles)
            && self.revoked.ptr_eq(&other.revoked)
            && self.counters.of_definitions() == other.counters.of_definitions()
    }

    /// Returns true if the definitions of two catalogs are equal. Visits only the rows that they do not share.
    #[must_use]
    pub fn has_definitions_of(&self, other: &Self) -> bool {
        self.shares_definitions(other)
            || are_alike(&self.tables, &other.tables, Table::of_definitions)
                && are_alike(&self.jobs, &other.jobs, Job::of_definitions)
                && are_alike(&self.data_nodes, &other.data_nodes, DataNode::of_definitions)
                && are_alike(&self.roles, &other.roles, Role::of_definitions)
                && (self.others.ptr_eq(&other.others) || self.others == other.others)
                && self.access_nodes == other.access_nodes
                && self.revoked == other.revoked
                && self.counters.of_definitions() == other.counters.of_definitions()
    }
}

impl Table {
    /// Resets the counter of chunk names, which every new chunk changes. It can be derived from the names of the
    /// chunks.
    fn of_definitions(&self) -> Self {
        let mut table = self.clone();
        if let TableKind::Hypertable(made) = &mut table.kind {
            made.next_chunk = 1;
        }
        table
    }
}

impl DataNode {
    /// Resets the state that the failure detector determines.
    fn of_definitions(&self) -> Self {
        let (health, disk_state) = (Health::Up, DiskState::Ready);
        Self { health, health_since_ms: 0, disk_state, ..self.clone() }
    }
}

impl Job {
    /// Removes the statistics. Of the next start of a job that has run, only the place in the schedule's grid is left.
    fn of_definitions(&self) -> Self {
        let period = if self.last_ms.is_some() { self.schedule.every_ms.max(1) } else { u64::MAX };
        Self {
            next_ms: self.next_ms % period,
            last_ms: None,
            last_success_ms: None,
            error: None,
            runs: (0, 0),
            ..self.clone()
        }
    }
}

impl Role {
    /// Removes the password, which is none of the data nodes' business.
    fn of_definitions(&self) -> Self {
        Self { password: None, ..self.clone() }
    }
}

impl Counters {
    /// Resets the fields that change constantly or concern passwords.
    fn of_definitions(&self) -> Self {
        Self {
            time_ms: 0,
            chunk: ChunkId(0),
            clocks: Default::default(),
            reserved: Default::default(),
            first_password: false,
            ..self.clone()
        }
    }
}

/// Returns true if two maps have the same keys, and the same values as far as `kept` keeps them.
fn are_alike<K: Ord, V: PartialEq>(
    one: &OrdMap<K, V>,
    other: &OrdMap<K, V>,
    kept: fn(&V) -> V,
) -> bool {
    one.diff(other).all(|change| match change {
        DiffItem::Update { old: (_, old), new: (_, new) } => kept(old) == kept(new),
        DiffItem::Add(..) | DiffItem::Remove(..) => false,
    })
}
