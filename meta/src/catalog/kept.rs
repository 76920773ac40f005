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

use std::io;

use hypertide_proto::{
    ids::{ChunkId, Generation, TableId},
    time::TimeRange,
};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};

use super::{
    Catalog, Chunk, Counters, DataNode, DiskState, Health, Job, JobHistory, Role, Table, TableKind,
    row::encode,
};
use crate::encoding::decode;

/// The immutable properties of a chunk, stored with its rows on the data nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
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
        encode(&self.copy_for_data_nodes().rows().collect::<Vec<_>>())
    }

    /// Creates a catalog without chunks from serialised definitions.
    pub fn from_definitions(bytes: &[u8]) -> io::Result<Self> {
        Self::from_rows(decode::<Vec<(Vec<u8>, Vec<u8>)>>(bytes)?)
    }
}

/// The share of one kind of rows in the definitions.
pub(super) enum DataNodeCopy<V> {
    /// The rows are not part of the definitions. A rebuild derives them from the chunks, or loses them.
    Omitted,
    /// The rows as they are.
    Whole,
    /// The rows as this function returns them.
    Reduced(fn(&V) -> V),
}

impl<V: Clone + PartialEq> DataNodeCopy<V> {
    /// Returns the rows as data nodes store them.
    pub(super) fn copy_rows<K: Ord + Copy>(self, rows: &OrdMap<K, V>) -> OrdMap<K, V> {
        match self {
            Self::Omitted | Self::Whole => self.share_rows(rows),
            Self::Reduced(reduce) => rows.iter().map(|(key, row)| (*key, reduce(row))).collect(),
        }
    }

    /// Returns the same map if it has a share in the definitions, and else an empty one.
    pub(super) fn share_rows<K>(self, rows: &OrdMap<K, V>) -> OrdMap<K, V> {
        match self {
            Self::Omitted => OrdMap::new(),
            Self::Whole | Self::Reduced(_) => rows.clone(),
        }
    }

    /// Returns true if the copies of two maps are certainly equal. Compares pointers.
    pub(super) fn are_shared<K>(self, one: &OrdMap<K, V>, other: &OrdMap<K, V>) -> bool {
        matches!(self, Self::Omitted) || one.ptr_eq(other)
    }

    /// Returns true if the copies of two maps are equal.
    pub(super) fn are_alike<K: Ord>(self, one: &OrdMap<K, V>, other: &OrdMap<K, V>) -> bool {
        match self {
            Self::Omitted => true,
            Self::Whole | Self::Reduced(_) if one.ptr_eq(other) => true,
            Self::Whole => one == other,
            Self::Reduced(reduce) => one.diff(other).all(|change| match change {
                DiffItem::Update { old: (_, old), new: (_, new) } => reduce(old) == reduce(new),
                DiffItem::Add(..) | DiffItem::Remove(..) => false,
            }),
        }
    }
}

impl Table {
    /// Resets the counter of chunk names, which every new chunk changes. It can be derived from the names of the
    /// chunks.
    pub(super) fn of_definitions(&self) -> Self {
        let mut table = self.clone();
        if let TableKind::Hypertable(made) = &mut table.kind {
            made.next_chunk = 1;
        }
        table
    }

    /// Returns true if two rows differ at most in the counter of chunk names.
    #[must_use]
    pub fn has_definition_of(&self, other: &Self) -> bool {
        self == other || self.of_definitions() == other.of_definitions()
    }
}

impl DataNode {
    /// Resets the state that the failure detector determines.
    pub(super) fn of_definitions(&self) -> Self {
        let (health, disk_state) = (Health::Up, DiskState::Ready);
        Self { health, health_since_ms: 0, disk_state, ..self.clone() }
    }
}

impl Job {
    /// Removes the statistics. Of the next start of a job that has run, only the place in the schedule's grid is left.
    pub(super) fn of_definitions(&self) -> Self {
        let period = if self.last_ms.is_some() { self.schedule.every_ms.max(1) } else { u64::MAX };
        let has_grid = !self.schedule.options.is_drifting;
        Self {
            next_ms: if has_grid { self.next_ms % period } else { 0 },
            history: JobHistory::default(),
            claim: None,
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
    pub(super) fn of_definitions(&self) -> Self {
        Self { password: None, ..self.clone() }
    }
}

impl Counters {
    /// Resets the fields that change constantly or concern passwords.
    pub(super) fn of_definitions(&self) -> Self {
        Self {
            time_ms: 0,
            chunk: ChunkId(0),
            clocks: Default::default(),
            reserved: Default::default(),
            silent: Default::default(),
            silence_ends: Default::default(),
            first_password: false,
            last_backup_ms: None,
            ..self.clone()
        }
    }
}
