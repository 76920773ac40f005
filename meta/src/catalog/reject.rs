//! The catalog's refusals of commands.

use hypertide_proto::{
    ids::{ChunkId, Epoch, JobId, TableId, TxnId, WriteId},
    time::TimeRange,
};
use serde::{Deserialize, Serialize};

use super::Chunk;

/// A refused command. The refusal is deterministic, and the catalog is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(deny_unknown_fields)]
pub enum Reject {
    /// The table does not exist.
    #[error("table {0} does not exist")]
    UnknownTable(TableId),
    /// The column does not exist.
    #[error("column \"{0}\" does not exist")]
    UnknownColumn(String),
    /// The data node does not exist.
    #[error("data node \"{0}\" does not exist")]
    UnknownNode(String),
    /// A relation of that name exists.
    #[error("relation \"{0}\" already exists")]
    TableExists(String),
    /// Other objects depend on the relation or column that is to be dropped.
    #[error("cannot drop {object} because other objects depend on it")]
    HasDependents {
        /// Kind and name of the object.
        object: String,
        /// Kinds and names of the other objects.
        dependents: Vec<String>,
    },
    /// The options or the position of a sequence are invalid.
    #[error("{0}")]
    InvalidSequence(String),
    /// The sequence has returned its last value.
    #[error("nextval: {0}")]
    SequenceEnded(String),
    /// The position of the sequence is unknown.
    #[error("the position of sequence \"{0}\" was lost when the catalog was rebuilt")]
    SequenceLost(String),
    /// The table is already a hypertable.
    #[error("table \"{0}\" is already a hypertable")]
    AlreadyHypertable(String),
    /// The table contains rows.
    #[error("table \"{0}\" is not empty")]
    NotEmpty(String),
    /// A dimension, a point or a commit part is invalid: wrong column type, duplicate column, number out of range,
    /// wrong number of coordinates, or wrong order of parts.
    #[error("{0}")]
    InvalidDimension(String),
    /// A key lacks a partitioning column.
    #[error("cannot create a unique index without the column \"{0}\" (used in partitioning)")]
    KeyWithout(String),
    /// The key does not exist.
    #[error("{0}")]
    UnknownKey(String),
    /// The columns, keys or names of the table are invalid.
    #[error("{0}")]
    InvalidSchema(String),
    /// No data node can hold the hypertable or a new chunk.
    #[error("{0}")]
    NoDataNodes(String),
    /// Every data node that could hold a new chunk lacks disk space.
    #[error("{0}")]
    DisksFull(String),
    /// The replication factor exceeds the number of data nodes.
    #[error("replication factor too large for hypertable \"{table}\"")]
    ReplicationFactor {
        /// Name of the table.
        table: String,
        /// Number of data nodes.
        nodes: u16,
        /// Requested replication factor.
        factor: u16,
    },
    /// The transaction's access node is unknown or has restarted, or the transaction ended so long ago that its outcome
    /// is forgotten.
    #[error("transaction {0} is closed: its access node restarted, or it ended long ago")]
    Fenced(TxnId),
    /// The acknowledgements do not cover the current replicas. The sender prepares on the missing ones and proposes
    /// again.
    #[error("the replicas of chunk {} changed after the transaction was prepared", .0.id)]
    Uncovered(Box<Chunk>),
    /// The chunk is dropped, sealed or damaged.
    #[error("chunk {0} no longer accepts rows")]
    ChunkClosed(ChunkId),
    /// The chunk has fewer in-sync replicas than its table requires.
    #[error("chunk {chunk} has {in_sync} in-sync replicas, but its table requires {wanted}")]
    TooFewInSync {
        /// The chunk.
        chunk: ChunkId,
        /// Number of in-sync replicas.
        in_sync: u16,
        /// Number that the table requires.
        wanted: u16,
    },
    /// The table already has a column of that name.
    #[error("column \"{column}\" of relation \"{table}\" already exists")]
    ColumnExists {
        /// Name of the table.
        table: String,
        /// Name of the column.
        column: String,
    },
    /// The table has no column of that name.
    #[error("column \"{column}\" of relation \"{table}\" does not exist")]
    NoColumn {
        /// Name of the table.
        table: String,
        /// Name of the column.
        column: String,
    },
    /// Existing rows would have NULL in a column that forbids it.
    #[error("column \"{column}\" of relation \"{table}\" contains null values")]
    NullValues {
        /// Name of the table.
        table: String,
        /// Name of the column.
        column: String,
    },
    /// The table does not support the change.
    #[error("{0}")]
    NotSupported(String),
    /// The columns changed after the rows were built.
    #[error("the columns of table {0} changed since the statement began")]
    StaleSchema(TableId),
    /// The write id was already used for different rows.
    #[error("write id {0} was already used for different rows")]
    WriteIdReused(WriteId),
    /// The data node's disk, name or id does not match the registered one.
    #[error("{0}")]
    Identity(String),
    /// The chunk does not exist.
    #[error("chunk {0} does not exist")]
    UnknownChunk(ChunkId),
    /// The chunk's replicas changed since the sender read the epoch.
    #[error("chunk {chunk} is at epoch {current}, the request had {given}")]
    StaleEpoch {
        /// The chunk.
        chunk: ChunkId,
        /// Its current epoch.
        current: Epoch,
        /// The epoch in the request.
        given: Epoch,
    },
    /// The replica is not in the state that the command expects, or does not prove what it must.
    #[error("{0}")]
    Replica(String),
    /// The replica is the only in-sync one of the chunk.
    #[error("chunk {0} has no other in-sync replica")]
    LastReplica(ChunkId),
    /// The table is not a hypertable.
    #[error("table \"{0}\" is not a hypertable")]
    NotHypertable(String),
    /// The data node is already attached to the hypertable.
    #[error("{0}")]
    AlreadyAttached(String),
    /// The data node is not attached to the hypertable.
    #[error("{0}")]
    NotAttached(String),
    /// The data node still holds replicas of the hypertable.
    #[error("{0}")]
    NodeHoldsData(String),
    /// The remaining data nodes would not hold all rows, or not enough replicas.
    #[error("{0}")]
    InsufficientNodes(String),
    /// The chunk cannot be copied or moved as requested, or the operation is unknown.
    #[error("{0}")]
    InvalidMove(String),
    /// The compression settings or the state of the chunks do not allow the command.
    #[error("{0}")]
    Compression(String),
    /// The job does not exist.
    #[error("job {} not found", .0.0)]
    UnknownJob(JobId),
    /// The hypertable already has a policy of that kind.
    #[error("{0}")]
    PolicyExists(String),
    /// The window of a refresh policy overlaps that of this job.
    #[error("refresh interval overlaps with an existing continuous aggregate policy, job {}", .0.0)]
    PoliciesOverlap(JobId),
    /// The slices of a new chunk would overlap those of another.
    #[error("slice {0} overlaps an existing chunk")]
    Overlap(TimeRange),
    /// A transaction changed a table in a way that no longer fits what others have committed since.
    #[error("relation \"{0}\" was changed by a concurrent transaction")]
    ChangedConcurrently(String),
    /// Another session holds a fence of a table that the transaction has written to.
    #[error("relation \"{0}\" was locked by a concurrent transaction")]
    TableLocked(String),
    /// A lock on which the session relies has ended without it.
    #[error("the locks of this session have expired, because its access node did not respond")]
    LockLost,
    /// The partials of the buckets have changed since the snapshot of a fold.
    #[error("could not refresh continuous aggregate \"{0}\" due to a concurrent refresh")]
    StaleFold(String),
    /// A continuous aggregate would lose rows of a chunk that is to be dropped.
    #[error(
        "cannot drop chunk \"{chunk}\": it has changed since continuous aggregate \"{cagg}\" was refreshed"
    )]
    Unfolded {
        /// Name of the continuous aggregate.
        cagg: String,
        /// Name of the chunk.
        chunk: String,
    },
    /// The database does not exist.
    #[error("database \"{0}\" does not exist")]
    UnknownDatabase(String),
    /// A database of that name exists.
    #[error("database \"{0}\" already exists")]
    DatabaseExists(String),
    /// The database of the scope no longer exists.
    #[error("the database of this session was dropped")]
    DatabaseDropped,
    /// The temporary schema of the scope no longer exists.
    #[error(
        "the temporary tables of this session were dropped, because its access node did not respond"
    )]
    TempSchemaLost,
    /// The schema does not exist.
    #[error("schema \"{0}\" does not exist")]
    UnknownSchema(String),
    /// A schema of that name exists.
    #[error("schema \"{0}\" already exists")]
    SchemaExists(String),
    /// A type or a relation of that name exists.
    #[error("type \"{0}\" already exists")]
    TypeExists(String),
    /// Another transaction has altered the type since the statement read it.
    #[error("type \"{0}\" was changed by a concurrent transaction")]
    TypeChanged(String),
    /// A routine of that name with the same input types exists.
    #[error("function \"{0}\" already exists with same argument types")]
    RoutineExists(String),
    /// The name of a trigger is taken on a table.
    #[error("trigger \"{0}\" for relation \"{1}\" already exists")]
    TriggerExists(String, String),
    /// Another transaction has altered the routine since the statement read it.
    #[error("function \"{0}\" was changed by a concurrent transaction")]
    RoutineChanged(String),
    /// The role does not exist.
    #[error("role \"{0}\" does not exist")]
    UnknownRole(String),
    /// A role of that name exists.
    #[error("role \"{0}\" already exists")]
    RoleExists(String),
    /// The name is reserved for predefined roles and keywords.
    #[error("role name \"{0}\" is reserved")]
    ReservedRole(String),
    /// The name of the role is empty or too long.
    #[error("{0}")]
    InvalidRole(String),
    /// The role owns an object.
    #[error("role \"{role}\" cannot be dropped because it owns {what}")]
    RoleInUse {
        /// Name of the role.
        role: String,
        /// One of its objects.
        what: String,
    },
    /// An access control list names the role.
    #[error("role \"{role}\" cannot be dropped because the privileges on {what} name it")]
    RoleInGrants {
        /// Name of the role.
        role: String,
        /// One of the objects.
        what: String,
    },
    /// The role that grants or revokes has no privilege on this object.
    #[error("permission denied for {0}")]
    PermissionDenied(String),
    /// The grantee cannot get the privilege or the membership.
    #[error("{0}")]
    InvalidGrant(String),
    /// A role has passed on a privilege that it is to lose.
    #[error("dependent privileges exist")]
    DependentPrivileges,
    /// This object of a grant or a setting no longer exists.
    #[error("{0} was dropped by a concurrent transaction")]
    DroppedConcurrently(String),
    /// The cluster needs this superuser as it is.
    #[error("role \"{0}\" must remain a superuser that can log in at any time")]
    RequiredRole(String),
    /// The table has another constraint of this name.
    #[error("constraint \"{name}\" for relation \"{table}\" already exists")]
    ConstraintExists {
        /// Name of the table.
        table: String,
        /// Name of the constraint.
        name: String,
    },
    /// TRUNCATE names a table, but not one that references it.
    #[error("cannot truncate a table referenced in a foreign key constraint")]
    TruncatesParent {
        /// Name of the referencing table.
        child: String,
        /// Name of the referenced table.
        parent: String,
    },
    /// This parent may have lost a key since the rows of the commit were checked. The coordinator checks them again.
    #[error("referenced keys of table {0} were changed concurrently")]
    KeysRemoved(TableId),
    /// The token cannot be added, or is not valid.
    #[error("{0}")]
    Token(String),
    /// The state of the archive does not allow the change.
    #[error("{0}")]
    Archive(String),
}
