//! Commands that the Raft log carries, and their outcomes.

mod commit_record;
mod outcome;
mod properties;

use std::collections::BTreeSet;

use hypertide_proto::{
    ids::{AccessId, CertificateId, ChunkId, Csn, DiskId, Epoch, JobId, Rid, TableId, TxnId},
    schema::TableSchema,
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

pub(super) use self::properties::TableEffect;
pub use self::{
    commit_record::{CommitPart, CommitRecord, MemberWrite},
    outcome::Outcome,
    properties::ValueEffect,
};
use super::{
    AccessChange, ArchiveChange, Block, BucketMove, CatalogScope, Compression, DatabaseChange,
    Detach, Digest, DimensionChange, DiskState, Health, Held, IdCounts, JobCall, JobChange,
    LockChange, ObjectChange, Order, Policy, Privilege, Rebalancing, RelationChange,
    RevocationTarget, RoleChange, RunReport, Schedule, SequenceMove, StagedCommit, TableChange,
    Verifier,
};

/// A change of the catalog. It contains everything that applying it needs, so that applying is deterministic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Command {
    /// Registers a start of an access node: assigns the next boot number and fences the transactions of earlier boots.
    RegisterAccess {
        /// Its Raft id.
        id: AccessId,
        /// Address of its internal gRPC endpoint.
        rpc: String,
        /// Address of its PostgreSQL endpoint.
        pg: String,
        /// Address of its Flight SQL endpoint.
        flight: String,
        /// Address of its HTTP endpoint.
        http: String,
    },
    /// Registers a data node. Without a rid the node is new; with one, its disk and name must match the catalog.
    RegisterData {
        /// The rid assigned earlier; `None` if the node is new or never received an answer.
        rid: Option<Rid>,
        /// Its name. If empty, a known node keeps its name and a new one gets the next free name.
        name: String,
        /// The id of its disk.
        disk: DiskId,
        /// Address of its internal gRPC endpoint.
        rpc: String,
        /// Address of its HTTP endpoint.
        http: String,
        /// The certificate by which other nodes recognise it; `None` in an open cluster.
        #[serde(default)]
        certificate: Option<CertificateId>,
        /// The zone of a new node. Only [`Self::SetZone`] changes that of a known one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone: Option<String>,
    },
    /// Records whether an access node lacks a vote in Raft.
    SetLearner {
        /// The node.
        id: AccessId,
        /// True if it has none.
        learner: bool,
    },
    /// Changes the zone of a data node.
    SetZone {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// The new zone.
        zone: Option<String>,
    },
    /// Creates a reference table.
    CreateTable {
        /// Schema of the name.
        schema: String,
        /// Name, unique within the schema.
        name: String,
        /// User who creates the table.
        owner: String,
        /// Columns.
        columns: TableSchema,
        /// True to return an existing table of that name instead of refusing the command.
        if_not_exists: bool,
    },
    /// Turns an empty reference table into a hypertable.
    CreateHypertable {
        /// The table.
        table: TableId,
        /// Partitioning of the hypertable.
        spec: HypertableSpec,
        /// True to return an existing hypertable instead of refusing the command.
        if_not_exists: bool,
    },
    /// Alters a table. The changes are applied in order; if one is refused, none is applied.
    AlterTable {
        /// The table.
        table: TableId,
        /// The changes.
        changes: Vec<TableChange>,
    },
    /// Drops tables with their chunks. If one table does not exist, none is dropped.
    DropTables {
        /// The tables.
        tables: Vec<TableId>,
    },
    /// Truncates tables by dropping all their chunks.
    TruncateTables {
        /// The tables.
        tables: Vec<TableId>,
    },
    /// Changes a view, a sequence or a comment.
    ChangeRelation(Box<RelationChange>),
    /// Changes an index, a schema, an extension or an owner.
    ChangeObject(Box<ObjectChange>),
    /// Takes values of a sequence, or sets its position.
    MoveSequence {
        /// The sequence.
        sequence: TableId,
        /// The change of its position.
        how: SequenceMove,
    },
    /// Returns the open chunks that contain these points, and creates the missing ones. A point has one coordinate per
    /// dimension: the time value, then the hash values. For a reference table it is the single point without
    /// coordinates.
    EnsureChunks {
        /// The table.
        table: TableId,
        /// The points.
        points: Vec<Vec<i64>>,
    },
    /// Drops chunks of a table.
    DropChunks {
        /// The table.
        table: TableId,
        /// The chunks. Chunks that do not exist or belong to another table are ignored.
        chunks: Vec<ChunkId>,
        /// True to drop rows that a continuous aggregate has not folded instead of refusing the command.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    /// Commits a transaction whose parts are durable on the acknowledging replicas.
    Commit(CommitRecord),
    /// Aborts a transaction, unless it has already committed.
    Abort {
        /// The transaction.
        txn: TxnId,
    },
    /// Records that a data node has made all commits of these chunks, up to the given ones, durable.
    Progress {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// Chunks, each with the last commit up to which the node has everything.
        applied: Vec<(ChunkId, Csn)>,
    },
    /// Stops or resumes the placement of new chunks on a data node.
    BlockNewChunks(Block),
    /// Records the state of a data node as the leader's failure detector sees it.
    SetHealth {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// The new state.
        health: Health,
    },
    /// Records the state of a data node's disk as the leader sees it.
    SetDiskState {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// The new state.
        state: DiskState,
    },
    /// Assigns the next incarnation to a data node whose disk is new, wiped, rolled back or suspect. Only the chunks
    /// that the disk provably still holds remain in sync there.
    NodeReset {
        /// The registered disk.
        rid: Rid,
        /// The disk that the node has now. It is the same one if only its content is suspect.
        disk: DiskId,
        /// The positions that the disk proves to hold, of chunks that the old incarnation was in sync with.
        held: Vec<Held>,
    },
    /// Removes a replica from the write set of chunks, except where it is the last in-sync replica.
    Shrink {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// The chunks.
        chunks: Vec<ChunkId>,
    },
    /// Returns replicas that hold every commit of their chunks to the in-sync set.
    Return {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// The positions that the replicas have reached.
        held: Vec<Held>,
    },
    /// Starts the join of a replica: from here on, every commit of the chunk needs its acknowledgement.
    StartJoin {
        /// The chunk.
        chunk: ChunkId,
        /// The node and the incarnation of its disk.
        rid: Rid,
    },
    /// Cancels the join of a replica.
    DropJoin {
        /// The chunk.
        chunk: ChunkId,
        /// The node and the incarnation of its disk.
        rid: Rid,
    },
    /// Completes a join: the replica is in sync, because it proves that it holds all commits from before the join.
    FinishJoin {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// The position that the replica has reached: where its join started, or the chunk's last commit.
        held: Held,
    },
    /// Removes a replica from a chunk for good, unless it is the last in-sync one.
    RemoveReplica {
        /// The chunk.
        chunk: ChunkId,
        /// The node and the incarnation of its disk.
        rid: Rid,
    },
    /// Repairs a damaged chunk with data loss: one remaining replica becomes the whole chunk, and the commits that it
    /// lacks are lost.
    AcceptLoss {
        /// The disk of that replica, one of those in [`Chunk::left`](super::Chunk::left).
        rid: Rid,
        /// The replica's last commit. The data node has already discarded everything after it.
        held: Held,
        /// Number of rows in the replica.
        rows: u64,
    },
    /// Seals an open chunk. The next row for its box creates a chunk of the next generation.
    Seal {
        /// The chunk.
        chunk: ChunkId,
        /// The epoch that the sender expects.
        epoch: Epoch,
    },
    /// Like [`Command::Seal`], but the transactions with reservations in the chunk can still commit until that follows.
    BeginSeal {
        /// The chunk.
        chunk: ChunkId,
        /// The epoch that the sender expects.
        epoch: Epoch,
    },
    /// Starts or ends draining a data node: while draining, its chunks move to other nodes.
    SetDraining {
        /// Name of the node.
        node: String,
        /// True to start draining, false to end it.
        draining: bool,
    },
    /// Changes the address of a data node, or takes it out of service and back.
    AlterDataNode {
        /// Name of the node.
        node: String,
        /// New address of its internal gRPC endpoint; `None` to keep it.
        rpc: Option<String>,
        /// True to put the node in service, false to take it out of service; `None` to keep it.
        available: Option<bool>,
    },
    /// Attaches a data node to a hypertable, so that it receives new chunks.
    AttachDataNode {
        /// Name of the node.
        node: String,
        /// The hypertable.
        table: TableId,
        /// True to accept a node that is already attached instead of refusing the command.
        if_not_attached: bool,
        /// True to raise the number of partitions to at least the number of nodes.
        repartition: bool,
    },
    /// Detaches a data node from one hypertable or from all.
    DetachDataNode {
        /// Name of the node.
        node: String,
        /// The hypertable; `None` for all hypertables.
        table: Option<TableId>,
        /// Options.
        how: Detach,
    },
    /// Removes a data node from the cluster.
    DeleteDataNode {
        /// Name of the node.
        node: String,
        /// True to accept an unknown node instead of refusing the command.
        if_exists: bool,
        /// Options.
        how: Detach,
    },
    /// Sets the number of replicas of a hypertable's chunks.
    SetReplicationFactor {
        /// The hypertable.
        table: TableId,
        /// Number of replicas of a chunk.
        factor: u16,
    },
    /// Sets the replication factor of the hypertables that name none.
    SetDefaultReplicationFactor(u16),
    /// Notes that a backup of the whole cluster has just been completed.
    RecordBackup,
    /// Sets the number of in-sync replicas that a commit to a hypertable requires.
    SetMinInSync {
        /// The hypertable.
        table: TableId,
        /// Number of in-sync replicas.
        replicas: u16,
    },
    /// Sets or removes the compression settings of a hypertable.
    SetCompression {
        /// The hypertable.
        table: TableId,
        /// The settings; `None` to disable compression.
        compression: Option<Compression>,
    },
    /// Requests that chunks be compressed, up to their current last commit, or decompressed.
    AskCompression {
        /// The chunks.
        chunks: Vec<ChunkId>,
        /// True to compress, false to decompress.
        compress: bool,
    },
    /// Records that a chunk was compressed on its replicas.
    SetChunkCompressed {
        /// The chunk.
        chunk: ChunkId,
        /// Size of one replica in bytes, before and after.
        bytes: (u64, u64),
        /// The last commit that is compressed on all replicas.
        csn: Csn,
    },
    /// Adds a policy to a hypertable.
    AddJob {
        /// The hypertable.
        table: TableId,
        /// User who adds the policy.
        owner: String,
        /// The policy.
        policy: Policy,
        /// Its schedule.
        schedule: Schedule,
        /// True to return an existing policy of the same kind instead of refusing the command.
        if_not_exists: bool,
    },
    /// Adds a job that calls a user's routine.
    AddRoutineJob {
        /// The call.
        call: Box<JobCall>,
        /// Role with whose rights it runs.
        owner: String,
        /// Its schedule.
        schedule: Schedule,
    },
    /// Begins a scheduled run of such a job.
    ClaimJob {
        /// The job.
        job: JobId,
    },
    /// Changes settings of a job.
    AlterJob {
        /// The job.
        job: JobId,
        /// The changes, in order.
        changes: Vec<JobChange>,
    },
    /// Completes a run of a job, and records it.
    FinishJob {
        /// The job.
        job: JobId,
        /// The part that the access node has done.
        report: RunReport,
    },
    /// Removes a job.
    RemoveJob {
        /// The job.
        job: JobId,
    },
    /// Runs a job if it is due.
    RunJob {
        /// The job.
        job: JobId,
        /// True to run it even if it is not due.
        at_once: bool,
    },
    /// Orders a copy or a move of one chunk.
    OrderCopy(Order),
    /// Cancels an order.
    CancelOrder {
        /// Name of the order's operation.
        operation: String,
    },
    /// Sets the options of rebalancing.
    SetRebalancing(Rebalancing),
    /// Reports the clock of an access node that finds log time far behind.
    AdvanceTime {
        /// The access node.
        access: AccessId,
        /// Milliseconds since the Unix epoch.
        at_ms: u64,
    },
    /// Removes an access node for good, and fences its transactions.
    RemoveAccess {
        /// Its Raft id.
        id: AccessId,
    },
    /// Reserves ids for the objects that an open transaction creates.
    ReserveIds {
        /// The transaction. Aborting it, or its [`Command::CommitStaged`], releases the chunk ids.
        owner: TxnId,
        /// Numbers of ids.
        counts: IdCounts,
    },
    /// Commits a transaction together with its table changes.
    CommitStaged(Box<StagedCommit>),
    /// Creates a role, which may do nothing before the changes.
    CreateRole {
        /// Its name.
        name: String,
        /// Its attributes, as changes in order.
        changes: Vec<RoleChange>,
    },
    /// Changes attributes of a role, in order.
    AlterRole {
        /// Its name.
        name: String,
        /// The changes.
        changes: Vec<RoleChange>,
    },
    /// Drops roles. If one cannot be dropped, none is.
    DropRole {
        /// Their names.
        names: Vec<String>,
        /// True to ignore roles that do not exist instead of refusing the command.
        if_exists: bool,
    },
    /// Gives the tables and policies of some roles to another one.
    ReassignOwned {
        /// The present owners.
        from: Vec<String>,
        /// The new owner.
        to: String,
    },
    /// Grants privileges to roles, or revokes them.
    GrantPrivileges {
        /// Names of the roles.
        roles: Vec<String>,
        /// The privileges.
        privileges: BTreeSet<Privilege>,
        /// True to grant, false to revoke.
        grant: bool,
    },
    /// Sets the password of the first superuser, if it never had one.
    SetFirstPassword {
        /// Verifier of the password.
        verifier: Verifier,
    },
    /// Adds a token, by which one new node gets its first certificate.
    AddToken {
        /// Hash of its secret.
        hash: Digest,
        /// End of its validity: milliseconds since the Unix epoch.
        expires_ms: u64,
    },
    /// Uses a token for a signing request. Refused if it is unknown, expired, or was used for another request.
    UseToken {
        /// Hash of its secret.
        hash: Digest,
        /// Hash of the signing request.
        request: Digest,
    },
    /// Revokes certificates of roles or operators.
    RevokeCertificates(RevocationTarget),
    /// Raises the cluster version, after all nodes have reported that they support the new one.
    RaiseVersion {
        /// The version after the present one. An earlier one changes nothing.
        to: ClusterVersion,
    },
    /// Removes the replicas on a disk from chunks for good, wherever another in-sync replica serves.
    RemoveReplicas {
        /// The node and the incarnation of its disk.
        rid: Rid,
        /// The chunks.
        chunks: Vec<ChunkId>,
    },
    /// Assigns buckets to other nodes, in all hypertables that are cut alike.
    MoveBuckets(Vec<BucketMove>),
    /// Keeps chunks from following their buckets, or lets them follow again.
    PinChunks {
        /// The chunks.
        chunks: Vec<ChunkId>,
        /// True to pin them, false to unpin them.
        pinned: bool,
    },
    /// Adds a dimension to a hypertable, or changes how one slices new chunks.
    ChangeDimension {
        /// The hypertable.
        table: TableId,
        /// The change.
        change: DimensionChange,
    },
    /// Changes nothing, but refuses its transaction if one of these chunks was dropped, so that a copy of their rows cannot
    /// undo a concurrent TRUNCATE.
    RequireChunks {
        /// The table.
        table: TableId,
        /// Its chunks.
        chunks: Vec<ChunkId>,
    },
    /// Drops all chunks of a table whose rows the transaction writes again. The transaction also gives the partials of
    /// these chunks to the new ones.
    ReplaceChunks {
        /// The table.
        table: TableId,
        /// The snapshot at which it has read the rows and the partials.
        snapshot: Csn,
    },
    /// Changes the lock table.
    ChangeLocks(LockChange),
    /// Changes the archive.
    ChangeArchive(Box<ArchiveChange>),
    /// Changes a database or a temporary schema.
    ChangeDatabase(Box<DatabaseChange>),
    /// Applies a command in another scope than the default one.
    InScope {
        /// The scope.
        scope: CatalogScope,
        /// The command.
        command: Box<Self>,
    },
    /// Changes privileges, memberships or the settings of roles.
    ChangeAccess(Box<AccessChange>),
}

/// Partitioning options of a new hypertable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HypertableSpec {
    /// True if `create_distributed_hypertable` created it, or if a replication factor was given.
    pub distributed: bool,
    /// Name of the time column.
    pub time_column: String,
    /// Width of a time slice; positive.
    pub interval: i64,
    /// Column and number of partitions of the hash dimension. Without a number, there is one partition per data node.
    pub space: Option<(String, Option<u16>)>,
    /// Number of replicas of a chunk, or [`Self::DEFAULT_FACTOR`].
    pub replication_factor: u16,
    /// Names of the data nodes to attach; `None` for all.
    pub data_nodes: Option<Vec<String>>,
    /// Schema of the chunks; the default is `_timescaledb_internal`.
    pub chunk_schema: Option<String>,
    /// Prefix of the chunk names; the default is `_dist_hyper_<id>` or `_hyper_<id>`.
    pub chunk_prefix: Option<String>,
    /// True to add no indexes on the partitioning columns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_default_indexes: bool,
}

impl HypertableSpec {
    /// The replication factor that stands for the default of the cluster.
    pub const DEFAULT_FACTOR: u16 = 0;
}
