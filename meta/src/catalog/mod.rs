//! The replicated catalog: a plain value that only [`Catalog::apply`] changes.
//!
//! Its content is a set of rows ([`RowKey`]): tables, chunks, nodes, decided transactions, write ids and so on.
//! `row_kinds.rs` declares each kind of row, and `command/properties.rs` the properties of each command.
//! `index.rs` holds lookup tables that are derived from the rows and rebuilt from them at start. A command is checked
//! completely before anything is written, so a [`Reject`] leaves the catalog unchanged. [`Catalog::check`] tests every
//! invariant.
//!
//! Names and lists are those of one database; see [`CatalogScope`] and `objects/scope.rs`.
//!
//! The catalog uses no clock, no randomness and no hash order: all access nodes that apply the same log have the same
//! catalog and the same rows, byte for byte.

// A new command or kind of row must not fall into the default of a match.
#![cfg_attr(not(test), deny(clippy::wildcard_enum_match_arm))]

mod accounts;
mod apply;
mod archive;
mod caggs;
mod check;
mod clock;
mod command;
mod display;
mod index;
mod kept;
mod locks;
mod nodes;
mod objects;
pub mod rebuild;
mod reject;
mod relations;
mod replicas;
mod row;
mod row_kinds;
#[cfg(test)]
mod tests;
mod transactions;
mod version;

pub use accounts::{
    access_change::AccessChange,
    access_list::{AccessList, AclChange},
    grants::{AclObject, FutureObjects},
    login_settings::{LoginSettings, SettingsTarget},
    membership::{DATABASE_OWNER, MembershipChange, RoleMembership},
    revocation::RevocationTarget,
    role::{Privilege, Role, RoleChange, RoleFlag, RoleId, SUPERUSER, Verifier},
    row_security::{
        POLICIES_MAX, PolicyCondition, RowPolicy, RowSecurity, SecurityChange, TablePolicy,
    },
    token::{Digest, Token},
};
pub use archive::{
    ARCHIVE_PATIENCE_MS, Archive, ArchiveChange, ArchivePhase, ArchiveReport, ArchiveSettings,
    Checkpoint, Cut, DroppedChunk, DueUpload, Layer, Line, Moment, RestoreTerms, Tiering, Timeline,
};
pub use caggs::{
    BucketRead, Cagg, CaggAmendment, CaggChange, CaggHistory, CaggView, Coverage, DropSurvey, Fold,
    HistoryRevision, NewCagg, OwnChanges, RangeLog, StoreHistory,
};
pub use check::Broken;
pub use clock::JUMP_MAX_MS;
pub(crate) use clock::LeaderTime;
pub use command::{
    Command, CommitPart, CommitRecord, HypertableSpec, MemberWrite, Outcome, ValueEffect,
};
pub use index::{ChunkIdSet, WrittenState};
pub use kept::ChunkOrigin;
pub use locks::{
    LockChange, LockClaim, LockEntry, LockId, LockKey, LockMode, LockOwner, LockQueue, LockReport,
    LockRequest,
};
pub use nodes::zone::check_zone;
pub use nodes::{
    access::AccessNode,
    attach::{Detach, Notice},
    block::Block,
    data::{DataNode, DiskState, Health, NodeState},
};
pub use objects::{
    CatalogScope, ColumnHints, DEFAULT_DATABASE, Database, DatabaseChange, DatabaseId,
    DatabaseOption, Domain, DomainChange, DomainCheck, INDEXES_MAX, IndexChange, IndexDefinition,
    IndexElement, IndexValue, InstalledExtension, ObjectChange, RecordedSchema, ReplicaIdentity,
    Routine, RoutineAlteration, RoutineChange, StorageHints, StorageParameters, StoredText,
    TEMP_SCHEMA, TempSchemaId, TextPlace, TextReplacement, TypeAlteration, TypeAttribute,
    TypeChange, TypeKind, UserType, choose_name,
};
pub use reject::Reject;
pub use relations::{
    AnyView, MaterializedChange, MaterializedQuery, OwningColumn, Relation, RelationChange,
    RelationHeader, Sequence, SequenceMove, SequenceOptions, SequencePosition, View, ViewColumn,
    ViewQuery, ViewSource,
    alter::TableChange,
    compression::{Asked, Compressed, Compression, OrderBy},
    constraint_trial::ConstraintTrial,
    dimension::{Dimension, Rule, change::DimensionChange},
    foreign_key::{
        CheckTiming, ColumnPair, FOREIGN_KEYS_MAX, ForeignKey, ForeignKeyId, ReferentialAction,
        TableLink,
    },
    hypertable::{DEFAULT_CHUNK_SCHEMA, Hypertable, default_min_in_sync},
    job::{
        Job, JobAction, JobCall, JobChange, JobClaim, JobHistory, JobOptions, JobRun, Policy,
        PolicyKind, RunError, RunReport, Schedule, Span,
    },
    table::{DEFAULT_SCHEMA, Table, TableKind},
    trigger::{TRIGGERS_MAX, Trigger, TriggerChange, TriggerRule},
};
pub use replicas::{
    bucket::{BucketId, BucketMove},
    chunk::{Chunk, ChunkState, Held, Joiner},
    chunk_pin::ChunkPin,
    loss::Loss,
    order::{Order, Rebalancing},
    standing::Standings,
};
pub use row::Changes;
pub use row_kinds::{Catalog, RowKey};
pub use transactions::{
    key_removals::{CheckedKeys, KeyClasses, KeyRemovals},
    notifications::{Notification, SentNotifications},
    reported_counts::ReportedCounts,
    staged::{IdCounts, LastIds, StagedChange, StagedCommit},
    txn::{Decided, Tail, Write},
};

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::{
    ids::{AccessId, ChunkId, Csn, DimensionId, JobId, NodeId, Rid, TableId, TxnId, WriteId},
    version::ClusterVersion,
};
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

/// The parts of the catalog that exist once: log time, the ids assigned last (ids are never reused), and settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Counters {
    /// Log time in milliseconds since the Unix epoch: the latest time that a leader wrote to the log.
    pub(crate) time_ms: u64,
    pub(crate) table: TableId,
    pub(crate) dimension: DimensionId,
    pub(crate) chunk: ChunkId,
    pub(crate) node: NodeId,
    pub(crate) job: JobId,
    /// Clock readings of access nodes that found log time too far behind.
    pub(crate) clocks: BTreeMap<AccessId, u64>,
    pub(crate) rebalancing: Rebalancing,
    /// See [`Catalog::default_replication_factor`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) default_replication_factor: Option<u16>,
    /// See [`Catalog::last_backup_ms`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_backup_ms: Option<u64>,
    /// Chunk ids that open transactions reserved, each with its transaction.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) reserved: BTreeMap<ChunkId, TxnId>,
    #[serde(default)]
    pub(crate) role: RoleId,
    #[serde(default, skip_serializing_if = "DatabaseId::is_default")]
    pub(crate) database: DatabaseId,
    /// True once the first superuser had a password.
    #[serde(default)]
    pub(crate) first_password: bool,
    #[serde(default, skip_serializing_if = "ClusterVersion::is_unversioned")]
    pub(crate) cluster_version: ClusterVersion,
    /// Access nodes for whose reports fences do not wait, because they have missed one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) silent: BTreeSet<AccessId>,
    /// The command that ended the last silence of each access node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) silence_ends: BTreeMap<AccessId, Csn>,
}

impl Catalog {
    /// Returns log time: milliseconds since the Unix epoch by the leaders' clocks. It never decreases.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.counters.time_ms
    }

    /// Returns the table with this schema and name.
    #[must_use]
    pub fn table_named(&self, schema: &str, name: &str) -> Option<&Table> {
        let id = self.index.names.get(&self.name_key(schema, name))?;
        self.tables.get(id)
    }

    /// Returns the table with this id.
    #[must_use]
    pub fn table(&self, id: TableId) -> Option<&Table> {
        self.tables.get(&id)
    }

    /// Returns the tables of the scope, ordered by id.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.all_tables().filter(|table| self.is_visible(table.id))
    }

    /// Returns the chunk with this id.
    #[must_use]
    pub fn chunk(&self, id: ChunkId) -> Option<&Chunk> {
        self.chunks.get(&id)
    }

    /// Returns all chunks, ordered by id.
    pub fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.chunks.values()
    }

    /// Returns the number of replicas of a table's chunks on a node.
    #[must_use]
    pub fn replicas(&self, table: TableId, node: NodeId) -> u64 {
        self.index.replicas.get(&(table, node)).copied().unwrap_or(0)
    }

    /// Returns the last commit of a chunk that a replica has reported as durable, as recorded in the log.
    #[must_use]
    pub fn applied(&self, chunk: ChunkId, rid: Rid) -> Option<Csn> {
        self.tails.get(&chunk)?.applied.get(&rid).copied()
    }

    /// Returns the chunks of a table, ordered by id.
    pub fn chunks_of(&self, table: TableId) -> impl Iterator<Item = &Chunk> {
        let ids = self.index.table_chunks.get(&table).into_iter().flat_map(OrdSet::iter);
        ids.filter_map(|id| self.chunks.get(id))
    }

    /// Returns the number of a table's chunks.
    #[must_use]
    pub fn chunk_count(&self, table: TableId) -> usize {
        self.index.table_chunks.get(&table).map_or(0, OrdSet::len)
    }

    /// Returns the ids of a table's chunks.
    #[must_use]
    pub fn chunk_ids(&self, table: TableId) -> ChunkIdSet {
        ChunkIdSet(self.index.table_chunks.get(&table).cloned().unwrap_or_default())
    }

    /// Returns the sums over a table's chunks, without a visit to them.
    #[must_use]
    pub fn written(&self, table: TableId) -> WrittenState {
        self.index.written.get(&table).copied().unwrap_or_default()
    }

    /// Returns the data node with this id.
    #[must_use]
    pub fn data_node(&self, id: NodeId) -> Option<&DataNode> {
        self.data_nodes.get(&id)
    }

    /// Returns the data node with this name.
    #[must_use]
    pub fn data_node_named(&self, name: &str) -> Option<&DataNode> {
        self.data_nodes.values().find(|node| node.name == name)
    }

    /// Returns all data nodes, ordered by id.
    pub fn data_nodes(&self) -> impl Iterator<Item = &DataNode> {
        self.data_nodes.values()
    }

    /// Returns the access node with this id, even if it was removed from the cluster.
    #[must_use]
    pub fn access_node(&self, id: AccessId) -> Option<&AccessNode> {
        self.access_nodes.get(&id)
    }

    /// Returns the write that used this id.
    #[must_use]
    pub fn write(&self, id: WriteId) -> Option<&Write> {
        self.writes.get(&id)
    }

    /// Returns the access nodes of the cluster, ordered by id, without removed ones.
    pub fn access_nodes(&self) -> impl Iterator<Item = &AccessNode> {
        self.access_nodes.values().filter(|node| !node.retired)
    }
}
