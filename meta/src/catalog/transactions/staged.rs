//! DDL in transaction blocks: table changes that take effect with the commit record of their transaction.
//!
//! ```text
//! DDL statement --stage--> copy of the catalog that only its transaction reads
//! COMMIT -----> CommitStaged: the catalog repeats all changes and commits the rows, or refuses both
//! ROLLBACK ---> nothing to undo
//! ```
//!
//! - The changes of an open block exist only at its access node. A lost connection or a crash therefore undoes them.
//! - Ids of new objects are reserved in the replicated counters first, so that both runs of a change assign the same.
//! - Data nodes delete chunks that the catalog lacks. The chunk ids that a block reserves stay recorded until it ends,
//!   so that data nodes keep the rows that it writes to its new chunks.
//! - A change names what it relies on ([`Expected`]). If a concurrent transaction has changed that, the commit is
//!   refused.

mod restage;

use hypertide_proto::{
    ids::{AccessId, Boot, ChunkId, Csn, DimensionId, JobId, Rid, TableId, TxnId},
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, Changes, Chunk, Command, CommitRecord, Counters, Health, Outcome, Reject,
    RelationChange, RowKey, SequenceMove, SequencePosition, ValueEffect, apply::Step,
    command::TableEffect,
};

/// Maximum number of ids of one kind that one command reserves.
const RESERVED_MAX: u64 = 1_000_000;

/// The ids assigned last, one of each kind that DDL assigns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastIds {
    table: TableId,
    dimension: DimensionId,
    chunk: ChunkId,
    job: JobId,
}

/// Numbers of ids to reserve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IdCounts {
    /// Ids of tables.
    pub tables: u64,
    /// Ids of dimensions.
    pub dimensions: u64,
    /// Ids of chunks.
    pub chunks: u64,
    /// Ids of jobs.
    pub jobs: u64,
}

/// A change of an open transaction block, as the commit repeats it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StagedChange {
    /// The ids assigned last before the change; its objects get the following, reserved ones.
    ids: LastIds,
    /// The tables that the change relies on.
    expected: Vec<Expected>,
    action: StagedAction,
}

/// The kinds of staged changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
enum StagedAction {
    /// Runs a DDL command.
    Run(Box<Command>),
    /// Creates a chunk for the rows of the transaction. The command that created it first is not repeated, since it
    /// could choose other replicas than those that hold the rows.
    AddChunk {
        /// The point for which the chunk was created.
        point: Vec<i64>,
        /// The chunk; its name, time of creation and failed replicas are replaced.
        chunk: Box<Chunk>,
    },
    /// Moves a sequence that the transaction has created or altered. Others must not have moved it meanwhile, or both could
    /// have got the same values.
    MoveSequence { sequence: TableId, from: Option<SequencePosition>, to: SequencePosition },
}

/// The state of a table that a staged change relies on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    table: TableId,
    /// Name of the table, for the refusal.
    name: String,
    /// Version of the columns; `None` if any will do.
    version: Option<u32>,
    /// Snapshot since which the table must not have received rows, because they were checked against a new constraint, or
    /// because the block may have copied them.
    unwritten_since: Option<Csn>,
}

/// A commit record with the table changes of its transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StagedCommit {
    /// The transaction that reserved the ids.
    pub owner: TxnId,
    /// The changes, in order.
    pub changes: Vec<StagedChange>,
    /// The record. It may have no parts.
    pub record: CommitRecord,
}

impl LastIds {
    /// Returns the numbers of ids that were assigned since `before`.
    fn since(self, before: Self) -> IdCounts {
        IdCounts {
            tables: self.table.0 - before.table.0,
            dimensions: self.dimension.0 - before.dimension.0,
            chunks: self.chunk.0 - before.chunk.0,
            jobs: self.job.0 - before.job.0,
        }
    }
}

impl IdCounts {
    fn within(self, most: Self) -> bool {
        self.tables <= most.tables
            && self.dimensions <= most.dimensions
            && self.chunks <= most.chunks
            && self.jobs <= most.jobs
    }

    /// Returns true if no id is needed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Command {
    /// Returns the sequence of an ALTER SEQUENCE.
    #[must_use]
    pub fn altered_sequence(&self) -> Option<TableId> {
        let Self::ChangeRelation(change) = self else { return None };
        let RelationChange::AlterSequence { sequence, .. } = **change else { return None };
        Some(sequence)
    }

    /// Returns the sequence of an ALTER SEQUENCE … RESTART.
    fn restarted_sequence(&self) -> Option<TableId> {
        let Self::ChangeRelation(change) = self else { return None };
        let RelationChange::AlterSequence { sequence, restart, .. } = **change else { return None };
        restart.map(|_| sequence)
    }
}

impl StagedChange {
    /// If the change has this effect, makes the commit fail after a foreign commit to one of its tables that is newer than
    /// the snapshot which `since` returns for that table.
    pub fn expect_unwritten(
        &mut self,
        effect: ValueEffect,
        since: impl Fn(TableId) -> Option<Csn>,
    ) {
        if matches!(&self.action, StagedAction::Run(command) if command.properties().values == effect)
        {
            for expected in &mut self.expected {
                expected.unwritten_since =
                    expected.unwritten_since.into_iter().chain(since(expected.table)).min();
            }
        }
    }

    /// Returns true if the change replaces all chunks of the table: those that others create meanwhile are dropped by
    /// the commit, so the transaction needs chunks of its own.
    #[must_use]
    pub fn replaces_chunks_of(&self, table: TableId) -> bool {
        let StagedAction::Run(command) = &self.action else { return false };
        let properties = command.properties();
        properties.effect.replaces_chunks() && properties.tables.contains(&table)
    }

    /// Returns the tables that get a new version.
    pub(crate) fn altered_tables(&self) -> &[TableId] {
        let StagedAction::Run(command) = &self.action else { return &[] };
        command.altered_tables()
    }

    /// Returns true if the change gives new chunks of the table other boxes than the replicated catalog would.
    #[must_use]
    pub fn repartitions(&self, id: TableId) -> bool {
        let StagedAction::Run(command) = &self.action else { return false };
        matches!(**command, Command::ChangeDimension { table, .. } if table == id)
    }

    /// Returns true if the change is an ALTER SEQUENCE of this sequence.
    #[must_use]
    pub fn alters_sequence(&self, id: TableId) -> bool {
        self.altered_sequence() == Some(id)
    }

    /// Returns the sequence of an ALTER SEQUENCE.
    #[must_use]
    pub fn altered_sequence(&self) -> Option<TableId> {
        let StagedAction::Run(command) = &self.action else { return None };
        command.altered_sequence()
    }

    /// Appends the change to those of its block. Successive moves of a sequence become one, so that the commit does not
    /// grow with each INSERT.
    pub fn append_to(self, changes: &mut Vec<Self>) {
        if let StagedAction::MoveSequence { sequence: id, to: new, .. } = self.action {
            for earlier in changes.iter_mut().rev().take_while(|change| !change.alters_sequence(id))
            {
                if let StagedAction::MoveSequence { sequence, to, .. } = &mut earlier.action
                    && *sequence == id
                {
                    *to = new;
                    return;
                }
            }
        }
        changes.push(self);
    }

    /// Estimates the size of the change in the log, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        const CHUNK_BYTES: usize = 1024;
        match &self.action {
            StagedAction::Run(command) => command.properties().bytes,
            StagedAction::AddChunk { .. } => CHUNK_BYTES,
            StagedAction::MoveSequence { .. } => size_of::<Self>(),
        }
    }
}

/// The part that runs at the access node of an open block, on its copy of the catalog.
impl Catalog {
    /// Returns the numbers of ids that a command would assign.
    pub fn count_ids(&self, command: &Command) -> Result<IdCounts, Reject> {
        let mut copy = self.clone();
        copy.run(command, &mut self.local_step())?;
        Ok(copy.counters.last_ids().since(self.counters.last_ids()))
    }

    /// Runs a command of an open block on this copy of the catalog. Returns its outcome, and the changes that the
    /// commit has to repeat. New objects get the ids after `ids`, of which `reserved` are reserved.
    pub fn stage(
        &mut self,
        command: &Command,
        ids: LastIds,
        reserved: IdCounts,
    ) -> Result<(Outcome, Vec<StagedChange>), Reject> {
        let expected = self.expected(command);
        let positions = self.positions.clone();
        let mut step = self.local_step();
        let (outcome, last) = self.with_ids(ids, |catalog| {
            let outcome = catalog.run(command, &mut step)?;
            Ok((outcome, catalog.counters.last_ids()))
        })?;
        // What existed when the ids were counted may have been dropped since.
        if !last.since(ids).within(reserved) {
            let table = expected.into_iter().next().map_or_else(String::new, |table| table.name);
            return Err(Reject::ChangedConcurrently(table));
        }
        let actions = match (command, &outcome) {
            // The object existed before, or did not change.
            (_, Outcome::Table(_, false)) | (Command::AddJob { .. }, Outcome::Job(_, false)) => {
                Vec::new()
            }
            (Command::EnsureChunks { points, .. }, Outcome::Chunks(chunks)) => {
                let mut made: Vec<StagedAction> = Vec::new();
                let mut newest = ids.chunk;
                for (point, chunk) in points.iter().zip(chunks) {
                    if chunk.id > newest && chunk.id <= last.chunk {
                        newest = chunk.id;
                        let (point, chunk) = (point.clone(), Box::new(chunk.clone()));
                        made.push(StagedAction::AddChunk { point, chunk });
                    }
                }
                made
            }
            (&Command::MoveSequence { sequence, .. }, _) => {
                let to = self.sequence_position(sequence).expect("a moved sequence has a position");
                vec![StagedAction::MoveSequence {
                    sequence,
                    from: positions.get(&sequence).copied(),
                    to,
                }]
            }
            _ => {
                // A restart hides that others have taken values, so a move that changes nothing tests for them first.
                let restarted =
                    command.restarted_sequence().and_then(|id| Some((id, *positions.get(&id)?)));
                let test = restarted.map(|(sequence, to)| StagedAction::MoveSequence {
                    sequence,
                    from: Some(to),
                    to,
                });
                test.into_iter().chain([StagedAction::Run(Box::new(command.clone()))]).collect()
            }
        };
        let change = |action| StagedChange { ids, expected: expected.clone(), action };
        Ok((outcome, actions.into_iter().map(change).collect()))
    }

    /// Removes the chunks that a block has dropped from this older copy of the catalog. `staged` is the catalog of the block.
    pub fn forget_chunks<'a>(
        &mut self,
        chunks: impl IntoIterator<Item = &'a ChunkId>,
        staged: &Self,
    ) {
        let mut step = self.local_step();
        for id in chunks {
            self.follow_staged_drop(*id, staged, &mut step);
            self.remove_chunk(*id, &mut step);
        }
    }

    /// Returns the step of a command that is not in the log.
    pub(in crate::catalog) fn local_step(&self) -> Step {
        let now = self.time_ms();
        Step { csn: Csn(0), at_ms: now, clock_ms: now, wall_ms: now, changes: Changes::default() }
    }

    /// Returns what a command relies on, according to this copy of the catalog.
    fn expected(&self, command: &Command) -> Vec<Expected> {
        let properties = command.properties();
        let known = properties.tables.iter().filter_map(|id| self.table(*id));
        let expected = known.map(|table| Expected {
            table: table.id,
            name: table.name.clone(),
            version: properties.effect.relies_on_columns().then_some(table.version),
            unwritten_since: (properties.effect == TableEffect::Constrains).then(|| {
                let written = self.chunks_of(table.id).map(|chunk| chunk.last_csn);
                written.max().unwrap_or_default()
            }),
        });
        expected.collect()
    }
}

/// The part that the log carries.
impl Catalog {
    /// Reserves ids for an open transaction, and returns the last ones before them.
    pub(crate) fn reserve_ids(
        &mut self,
        owner: TxnId,
        counts: IdCounts,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        if !self.live(owner) || self.fate(owner).is_some() {
            return Err(Reject::Fenced(owner));
        }
        let IdCounts { tables, dimensions, chunks, jobs } = counts;
        if [tables, dimensions, chunks, jobs].iter().any(|count| *count > RESERVED_MAX) {
            let what = format!("a transaction cannot reserve more than {RESERVED_MAX} ids at once");
            return Err(Reject::NotSupported(what));
        }
        let last = self.counters.last_ids();
        self.counters.set_last_ids(LastIds {
            table: TableId(last.table.0 + tables),
            dimension: DimensionId(last.dimension.0 + dimensions),
            chunk: ChunkId(last.chunk.0 + chunks),
            job: JobId(last.job.0 + jobs),
        });
        let reserved = (last.chunk.0 + 1)..=(last.chunk.0 + chunks);
        self.counters.reserved.extend(reserved.map(|id| (ChunkId(id), owner)));
        step.changes.touch(RowKey::Counters);
        Ok(Outcome::Reserved(last))
    }

    /// Returns true if an open transaction may write to a chunk of this id, which the catalog does not have yet.
    #[must_use]
    pub fn is_reserved(&self, chunk: ChunkId) -> bool {
        self.counters.reserved.contains_key(&chunk)
    }

    /// Releases the chunk ids that a transaction reserved.
    pub(crate) fn release_ids(&mut self, owner: TxnId) {
        self.counters.reserved.retain(|_, txn| *txn != owner);
    }

    /// Releases the chunk ids that earlier boots of an access node reserved.
    pub(crate) fn release_ids_before(&mut self, access: AccessId, boot: Boot) {
        self.counters.reserved.retain(|_, txn| txn.access != access || txn.boot >= boot);
    }

    /// Commits a transaction with its table changes, or returns how it was decided before. If one change is refused,
    /// nothing is committed.
    pub(crate) fn commit_staged(
        &mut self,
        commit: &StagedCommit,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let StagedCommit { owner, changes, record } = commit;
        if self.fate(record.txn).is_some() {
            return self.commit(record, step);
        }
        // Data nodes may have deleted the new chunks since their ids were released.
        if self.fate(*owner).is_some() {
            return Err(Reject::Fenced(*owner));
        }
        let mut next = self.clone();
        let Step { csn, at_ms, clock_ms, wall_ms, .. } = *step;
        let mut inner = Step { csn, at_ms, clock_ms, wall_ms, changes: Changes::default() };
        for change in changes {
            next.repeat(change, &mut inner)?;
        }
        let outcome = next.commit(record, &mut inner)?;
        if !matches!(outcome, Outcome::Committed { .. }) {
            return self.commit(record, step);
        }
        if next.cluster_version() >= ClusterVersion::TIMESCALE_API {
            changes.iter().for_each(|change| next.refuse_open_writes(change, &mut inner));
        }
        next.release_ids(*owner);
        *self = next;
        step.changes.merge(inner.changes);
        Ok(outcome)
    }

    /// Refuses the uncommitted rows of others after a change that may have put a copy in the place of their table or column.
    fn refuse_open_writes(&mut self, change: &StagedChange, step: &mut Step) {
        let StagedAction::Run(command) = &change.action else { return };
        if command.altered_tables().is_empty() || command.properties().values == ValueEffect::Keeps
        {
            return;
        }
        for copied in change.expected.iter().filter(|table| table.unwritten_since.is_some()) {
            if let Some(mut table) = self.table(copied.table).cloned() {
                table.oldest = table.version;
                self.put_table(table, step);
            }
        }
    }

    /// Repeats one staged change.
    fn repeat(&mut self, change: &StagedChange, step: &mut Step) -> Result<Outcome, Reject> {
        change
            .expected
            .iter()
            .try_for_each(|expected| self.check_expected(expected, &change.action))?;
        self.with_ids(change.ids, |catalog| match &change.action {
            StagedAction::Run(command) if command.can_be_staged() => catalog.run(command, step),
            StagedAction::Run(command) => {
                Err(Reject::NotSupported(format!("a transaction block cannot carry: {command}")))
            }
            StagedAction::AddChunk { point, chunk } => {
                catalog.add_staged_chunk(point, chunk, step).map(|made| Outcome::Chunks(vec![made]))
            }
            &StagedAction::MoveSequence { sequence, from, to } => {
                let name =
                    &catalog.sequence(sequence).ok_or(Reject::UnknownTable(sequence))?.header.name;
                if catalog.sequence_position(sequence) != from {
                    return Err(Reject::ChangedConcurrently(name.clone()));
                }
                catalog.move_sequence(sequence, SequenceMove::Set(to), step)
            }
        })
    }

    /// Refuses a change if a concurrent transaction has changed what it relies on.
    fn check_expected(&self, expected: &Expected, action: &StagedAction) -> Result<(), Reject> {
        let Expected { table, name, version, unwritten_since } = expected;
        let same = self.table(*table).is_some_and(|now| {
            version.is_none_or(|version| version == now.version)
                && unwritten_since.is_none_or(|csn| self.last_commit(*table, action) <= Some(csn))
        });
        if same { Ok(()) } else { Err(Reject::ChangedConcurrently(name.clone())) }
    }

    /// Returns the last commit to the chunks of a table that an action concerns.
    fn last_commit(&self, table: TableId, action: &StagedAction) -> Option<Csn> {
        if let StagedAction::Run(command) = action
            && let Command::DropChunks { chunks, .. } = command.as_ref()
        {
            return chunks
                .iter()
                .filter_map(|id| self.chunk(*id))
                .map(|chunk| chunk.last_csn)
                .max();
        }
        self.chunks_of(table).map(|chunk| chunk.last_csn).max()
    }

    /// Creates a chunk that a transaction has written to, with those of its replicas that have not failed.
    fn add_staged_chunk(
        &mut self,
        point: &[i64],
        chunk: &Chunk,
        step: &mut Step,
    ) -> Result<Chunk, Reject> {
        let table = self.existing(chunk.table)?;
        let fits = table.arity() == point.len()
            && self.chunk_at(chunk.table, point).is_none()
            && self.slices_for(table, point) == (chunk.slices.clone(), chunk.generation);
        if !fits {
            return Err(Reject::ChangedConcurrently(table.name.clone()));
        }
        let serves = |rid: &&Rid| {
            let node = self.data_node(rid.node).filter(|node| node.rid == **rid);
            node.is_some_and(|node| node.health != Health::Down)
        };
        let in_sync: Vec<_> = chunk.in_sync.iter().filter(serves).copied().collect();
        if in_sync.is_empty() {
            let what = "all data nodes that hold new rows of the transaction have failed";
            return Err(Reject::NoDataNodes(what.to_owned()));
        }
        let removed = in_sync.len() < chunk.in_sync.len();
        let epoch = if removed { chunk.epoch.next() } else { chunk.epoch };
        let name = self.next_chunk_name(chunk.table, chunk.id, step);
        let made = Chunk { name, in_sync, epoch, created_ms: step.at_ms, ..chunk.clone() };
        self.put_chunk(made.clone(), step);
        Ok(made)
    }

    /// Runs `work` with the counters at `ids`, and restores them.
    fn with_ids<T>(
        &mut self,
        ids: LastIds,
        work: impl FnOnce(&mut Self) -> Result<T, Reject>,
    ) -> Result<T, Reject> {
        let last = self.counters.last_ids();
        self.counters.set_last_ids(ids);
        let done = work(self);
        self.counters.set_last_ids(last);
        done
    }
}

impl Counters {
    fn last_ids(&self) -> LastIds {
        let Self { table, dimension, chunk, job, .. } = *self;
        LastIds { table, dimension, chunk, job }
    }

    fn set_last_ids(&mut self, ids: LastIds) {
        let LastIds { table, dimension, chunk, job } = ids;
        (self.table, self.dimension, self.chunk, self.job) = (table, dimension, chunk, job);
    }
}
