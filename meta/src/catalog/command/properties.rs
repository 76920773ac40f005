//! Properties of commands. The matches have no default, so a new command does not compile before it states them.

use std::slice;

use hypertide_proto::{ids::TableId, schema::Column, version::ClusterVersion};

use super::{Command, HypertableSpec};
use crate::catalog::{
    CaggChange, CommitRecord, DatabaseChange, DimensionChange, IndexChange, LockMode, ObjectChange,
    RelationChange, RoutineChange, SequenceMove, StagedChange, TableChange, TypeAlteration,
    TypeChange, TypeKind, row::encode,
};

const UNVERSIONED: ClusterVersion = ClusterVersion::UNVERSIONED;
/// Estimated size in the log of a command without lists, and of a column or a part of a commit, in bytes.
const ITEM_BYTES: usize = 256;
/// Maximum size of a number in the log, in bytes.
const NUMBER_BYTES: usize = 9;

/// The properties of a command that the log and transaction blocks need to know.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandProperties<'a> {
    /// The first cluster version that has the command with all the fields and types that it uses.
    pub(crate) since: ClusterVersion,
    /// True if a transaction block stages it until COMMIT; false if it takes effect at once, whatever follows.
    pub(crate) is_staged: bool,
    /// The tables on which it relies in a transaction block.
    pub(crate) tables: &'a [TableId],
    /// Its effect on these tables.
    pub(crate) effect: TableEffect,
    /// Its effect on the values that others write to these tables meanwhile.
    pub(crate) values: ValueEffect,
    /// True if applying it twice has the same effect as applying it once.
    pub(crate) is_repeatable: bool,
    /// Estimated size in the log.
    pub(crate) bytes: usize,
}

/// The effect of a command on its tables, as far as concurrent transactions matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableEffect {
    /// It needs only that they exist.
    Uses,
    /// It relies on their columns.
    UsesColumns,
    /// It changes their columns.
    Alters,
    /// It also adds a constraint against which the caller has checked the existing rows.
    Constrains,
    /// It replaces all their chunks.
    Empties,
    /// It changes their kind or their columns, and replaces all their chunks.
    Converts,
}

/// The effect of a command on the values of its tables, from the mildest to the gravest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValueEffect {
    /// They stay under their names.
    Keeps,
    /// Their table or column gets another name, so that a copy can take its place.
    Renames,
    /// Those in the chunks that the command names are lost.
    DiscardsChunks,
    /// They are lost.
    Discards,
}

impl Command {
    /// Returns the properties of the command.
    #[expect(clippy::too_many_lines, reason = "a line or two for each command")]
    pub(crate) fn properties(&self) -> CommandProperties<'_> {
        use TableEffect::{Alters, Constrains, Converts, Empties, Uses, UsesColumns};
        use ValueEffect::{Discards, Keeps};
        match self {
            Self::CreateTable { columns, .. } => {
                let versions = columns.keys.iter().map(|key| key.since());
                staged(versions.fold(UNVERSIONED, Ord::max)).add_columns(&columns.columns)
            }
            Self::CreateHypertable { table, spec, .. }
                if spec.replication_factor == HypertableSpec::DEFAULT_FACTOR =>
            {
                staged(ClusterVersion::SAFE_DEFAULTS).on_table(table, Converts)
            }
            Self::CreateHypertable { table, spec, .. } if spec.skips_default_indexes => {
                staged(ClusterVersion::TIMESCALE_API).on_table(table, Converts)
            }
            Self::CreateHypertable { table, .. } => staged(UNVERSIONED).on_table(table, Converts),
            Self::AlterTable { table, changes } => {
                let changes = changes.iter().map(TableChange::properties);
                let since = changes.clone().map(|change| change.since).fold(UNVERSIONED, Ord::max);
                let values = changes.clone().map(|change| change.values).fold(Keeps, Ord::max);
                let bytes: usize = changes.clone().map(|change| change.bytes).sum();
                let constrains = changes.into_iter().any(|change| change.effect == Constrains);
                CommandProperties { values, bytes, ..staged(since) }
                    .on_table(table, if constrains { Constrains } else { Alters })
            }
            Self::DropTables { tables } => {
                CommandProperties { tables, effect: Uses, values: Discards, ..staged(UNVERSIONED) }
            }
            Self::TruncateTables { tables } => CommandProperties {
                tables,
                effect: Empties,
                values: Discards,
                ..staged(UNVERSIONED)
            },
            Self::ChangeObject(change) => change.properties(),
            Self::ChangeRelation(change) => change.properties(),
            Self::DropChunks { table, chunks, force } => {
                let since = if *force { ClusterVersion::TIMESCALE_API } else { UNVERSIONED };
                CommandProperties { values: ValueEffect::DiscardsChunks, ..staged(since) }
                    .on_table(table, Uses)
                    .add_bytes(NUMBER_BYTES * chunks.len())
            }
            Self::ChangeDimension { table, change } => {
                let effect = match change {
                    DimensionChange::AddHash { .. } => Alters,
                    DimensionChange::SetPartitions { .. } => UsesColumns,
                    DimensionChange::SetInterval(_) => Uses,
                    DimensionChange::SetNowFunction(_) => {
                        return staged(ClusterVersion::ROUTINES).on_table(table, UsesColumns);
                    }
                };
                staged(ClusterVersion::TIMESCALE_API).on_table(table, effect)
            }
            Self::ReplaceChunks { table, .. } => {
                staged(ClusterVersion::DATABASES).on_table(table, Converts)
            }
            Self::RequireChunks { table, chunks } => staged(ClusterVersion::TIMESCALE_API)
                .on_table(table, UsesColumns)
                .add_bytes(NUMBER_BYTES * chunks.len()),
            Self::SetCompression { table, .. } => staged(UNVERSIONED).on_table(table, UsesColumns),
            Self::AttachDataNode { table, .. }
            | Self::DetachDataNode { table: Some(table), .. }
            | Self::SetReplicationFactor { table, .. }
            | Self::SetMinInSync { table, .. } => staged(UNVERSIONED).on_table(table, Uses),
            Self::AddJob { table, policy, schedule, .. } => {
                staged(policy.since().max(schedule.since())).on_table(table, Uses)
            }
            Self::AddRoutineJob { call, .. } => {
                staged(ClusterVersion::ROUTINES).add_bytes(encode(call).len())
            }
            Self::ClaimJob { .. } => immediate(ClusterVersion::ROUTINES),
            // Their newer changes and fields concern routines, which no earlier version has.
            Self::AlterJob { changes, .. } => {
                staged(ClusterVersion::TIMESCALE_API).add_bytes(encode(changes).len())
            }
            Self::FinishJob { report, .. }
                if report.droppable.is_some() || report.warning.is_some() =>
            {
                immediate(ClusterVersion::SAFE_DEFAULTS).add_bytes(encode(report).len())
            }
            Self::FinishJob { .. } => immediate(ClusterVersion::TIMESCALE_API),
            Self::ChangeAccess(change) => staged(change.since()).add_bytes(encode(change).len()),
            Self::CreateRole { changes, .. } | Self::AlterRole { changes, .. } => {
                staged(changes.iter().map(|change| change.since()).fold(UNVERSIONED, Ord::max))
            }
            Self::RemoveJob { .. }
            | Self::DropRole { .. }
            | Self::ReassignOwned { .. }
            | Self::GrantPrivileges { .. } => staged(UNVERSIONED),
            Self::EnsureChunks { table, points } => {
                let bytes = points.iter().map(|point| 8 + NUMBER_BYTES * point.len()).sum();
                repeatable(UNVERSIONED).on_table(table, Uses).add_bytes(bytes)
            }
            Self::Commit(record) => {
                let items = record.parts.len() + record.member_writes.len();
                repeatable(record.since()).add_bytes(ITEM_BYTES * items + record.extra_bytes())
            }
            // The version of each change was checked when it was staged.
            Self::CommitStaged(commit) => {
                let changes: usize = commit.changes.iter().map(StagedChange::bytes).sum();
                repeatable(commit.record.since())
                    .add_bytes(ITEM_BYTES * commit.record.parts.len() + changes)
                    .add_bytes(commit.record.extra_bytes())
            }
            Self::Progress { applied, .. } => {
                repeatable(UNVERSIONED).add_bytes(2 * NUMBER_BYTES * applied.len())
            }
            Self::RemoveReplicas { chunks, .. } | Self::PinChunks { chunks, .. } => {
                immediate(ClusterVersion::CONCURRENT_CLIENTS).add_bytes(NUMBER_BYTES * chunks.len())
            }
            Self::MoveBuckets(moves) => {
                immediate(ClusterVersion::CONCURRENT_CLIENTS).add_bytes(ITEM_BYTES * moves.len())
            }
            Self::ChangeDatabase(change) => change.properties(),
            Self::InScope { command, .. } => {
                let inner = command.properties();
                CommandProperties {
                    since: inner.since.max(ClusterVersion::DATABASES),
                    is_staged: false,
                    ..inner
                }
            }
            Self::ChangeArchive(change) => {
                immediate(ClusterVersion::ARCHIVE).add_bytes(encode(change).len())
            }
            Self::ChangeLocks(change) => repeatable(change.since()).add_bytes(encode(change).len()),
            Self::RecordBackup => immediate(ClusterVersion::APPLICATIONS),
            Self::SetDefaultReplicationFactor(_) => immediate(ClusterVersion::SAFE_DEFAULTS),
            Self::SetRebalancing(wanted) if wanted.repair_bytes_per_second.is_some() => {
                immediate(ClusterVersion::ARCHIVE)
            }
            Self::SetLearner { .. }
            | Self::SetZone { .. }
            | Self::RegisterData { zone: Some(_), .. } => immediate(ClusterVersion::MANY_NODES),
            Self::RevokeCertificates(_) => immediate(ClusterVersion::CONCURRENT_CLIENTS),
            // Versions rise one at a time, so that every conversion runs.
            Self::RaiseVersion { to } => repeatable(ClusterVersion(to.0.saturating_sub(1))),
            // A repetition only leaves a gap in the ids or values.
            Self::ReserveIds { .. } | Self::MoveSequence { how: SequenceMove::Take(_), .. } => {
                repeatable(UNVERSIONED)
            }
            Self::MoveSequence { how: SequenceMove::Reserve(_) | SequenceMove::Recall, .. } => {
                repeatable(ClusterVersion::SMALL_WRITES)
            }
            Self::MoveSequence { how: SequenceMove::GiveBack { .. }, .. } => {
                immediate(ClusterVersion::SMALL_WRITES)
            }
            Self::BeginSeal { .. } => immediate(ClusterVersion::DATABASES),
            Self::Abort { .. }
            | Self::BlockNewChunks(_)
            | Self::SetFirstPassword { .. }
            | Self::AddToken { .. }
            | Self::UseToken { .. } => repeatable(UNVERSIONED),
            Self::MoveSequence { how: SequenceMove::Set(_), .. }
            | Self::DetachDataNode { table: None, .. }
            | Self::RegisterAccess { .. }
            | Self::RemoveAccess { .. }
            | Self::AdvanceTime { .. }
            | Self::RegisterData { .. }
            | Self::SetHealth { .. }
            | Self::SetDiskState { .. }
            | Self::NodeReset { .. }
            | Self::SetDraining { .. }
            | Self::AlterDataNode { .. }
            | Self::DeleteDataNode { .. }
            | Self::Shrink { .. }
            | Self::Return { .. }
            | Self::StartJoin { .. }
            | Self::DropJoin { .. }
            | Self::FinishJoin { .. }
            | Self::RemoveReplica { .. }
            | Self::AcceptLoss { .. }
            | Self::Seal { .. }
            | Self::AskCompression { .. }
            | Self::SetChunkCompressed { .. }
            | Self::RunJob { .. }
            | Self::CancelOrder { .. }
            | Self::OrderCopy(_)
            | Self::SetRebalancing(_) => immediate(UNVERSIONED),
        }
    }

    /// Returns true if the command changes only relations and roles, so that a transaction block can stage it.
    #[must_use]
    pub fn can_be_staged(&self) -> bool {
        self.properties().is_staged
    }

    /// Returns the tables on which the command relies in a transaction block.
    #[must_use]
    pub fn used_tables(&self) -> &[TableId] {
        self.properties().tables
    }

    /// Returns the mode in which a session locks the [used tables](Self::used_tables); `None` if it needs no lock.
    #[must_use]
    pub fn lock_mode(&self) -> Option<LockMode> {
        if matches!(self, Self::AlterTable { changes, .. } if matches!(changes[..], [TableChange::ValidateCheck(_) | TableChange::ValidateForeignKey(_)]))
        {
            return Some(LockMode::ShareUpdateExclusive);
        }
        let CommandProperties { effect, values, is_staged, .. } = self.properties();
        match values {
            ValueEffect::Keeps if effect.changes_version() => Some(LockMode::AccessExclusive),
            // A setting disturbs no writer, but would make the commit of a migration fail.
            ValueEffect::Keeps => is_staged.then_some(LockMode::AccessShare),
            ValueEffect::DiscardsChunks => Some(LockMode::RowExclusive),
            ValueEffect::Renames | ValueEffect::Discards => Some(LockMode::AccessExclusive),
        }
    }

    /// Returns the tables that lose all rows or a column.
    #[must_use]
    pub fn discarding_tables(&self) -> &[TableId] {
        let CommandProperties { tables, values, .. } = self.properties();
        if values == ValueEffect::Discards { tables } else { &[] }
    }

    /// Returns the tables whose columns or kind the command changes, which gives them a new version.
    #[must_use]
    pub fn altered_tables(&self) -> &[TableId] {
        let CommandProperties { tables, effect, .. } = self.properties();
        if effect.changes_version() { tables } else { &[] }
    }
}

/// Returns the properties of a command that takes effect at once, and is not sent again after an unknown outcome.
fn immediate(since: ClusterVersion) -> CommandProperties<'static> {
    CommandProperties {
        since,
        is_staged: false,
        tables: &[],
        effect: TableEffect::Uses,
        values: ValueEffect::Keeps,
        is_repeatable: false,
        bytes: ITEM_BYTES,
    }
}

fn repeatable(since: ClusterVersion) -> CommandProperties<'static> {
    CommandProperties { is_repeatable: true, ..immediate(since) }
}

fn staged(since: ClusterVersion) -> CommandProperties<'static> {
    CommandProperties { is_staged: true, ..immediate(since) }
}

impl<'a> CommandProperties<'a> {
    fn on_table(self, table: &'a TableId, effect: TableEffect) -> Self {
        Self { tables: slice::from_ref(table), effect, ..self }
    }

    /// Accounts for the size of new columns, and for the versions that their types need.
    fn add_columns(self, columns: &[Column]) -> Self {
        let since = columns.iter().map(Column::since).fold(self.since, Ord::max);
        Self { since, ..self.add_bytes(ITEM_BYTES * columns.len()) }
    }

    fn add_bytes(self, bytes: usize) -> Self {
        Self { bytes: self.bytes + bytes, ..self }
    }
}

impl TableEffect {
    fn changes_version(self) -> bool {
        match self {
            Self::Alters | Self::Constrains | Self::Converts => true,
            Self::Uses | Self::UsesColumns | Self::Empties => false,
        }
    }

    pub(crate) fn relies_on_columns(self) -> bool {
        self == Self::UsesColumns || self.changes_version()
    }

    pub(crate) fn replaces_chunks(self) -> bool {
        match self {
            Self::Empties | Self::Converts => true,
            Self::Uses | Self::UsesColumns | Self::Alters | Self::Constrains => false,
        }
    }
}

impl CommitRecord {
    fn extra_bytes(&self) -> usize {
        self.locks.as_ref().map_or(0, |claim| encode(claim).len())
            + self.notifications.as_ref().map_or(0, |sent| sent.bytes())
            + self.count_bytes()
    }

    fn count_bytes(&self) -> usize {
        let of_members = self.member_writes.iter().map(|write| write.counts.bytes());
        self.counts.bytes() + of_members.sum::<usize>()
    }

    fn since(&self) -> ClusterVersion {
        if self.count_bytes() > 0 {
            return ClusterVersion::REPORTED_COUNTS;
        }
        if self.notifications.is_some() {
            return ClusterVersion::APPLICATIONS;
        }
        if self.locks.is_some() || !self.checked_keys.is_empty() {
            return ClusterVersion::LOCKS;
        }
        if !self.member_writes.is_empty() {
            return ClusterVersion::SMALL_WRITES;
        }
        let concerns_caggs = self.fold.is_some() || self.erases.is_some();
        if concerns_caggs { ClusterVersion::TIMESCALE_API } else { UNVERSIONED }
    }
}

impl TableChange {
    fn properties(&self) -> CommandProperties<'static> {
        use TableEffect::{Alters, Constrains};
        use ValueEffect::{Discards, Keeps, Renames};
        let (since, effect, values) = match self {
            Self::AddCheck { check } if check.is_unvalidated => {
                (ClusterVersion::DATABASES, Constrains, Keeps)
            }
            Self::SetType { column_type, .. } => {
                (column_type.since().max(ClusterVersion::DATABASES), Alters, Keeps)
            }
            Self::SetGeneration { .. } | Self::SetTiming { .. } | Self::ValidateCheck(_) => {
                (ClusterVersion::DATABASES, Alters, Keeps)
            }
            Self::AddKey { key } => (key.since(), Constrains, Keeps),
            Self::AddCheck { .. } | Self::SetNullable { nullable: false, .. } => {
                (UNVERSIONED, Constrains, Keeps)
            }
            Self::DropColumn { .. } => (UNVERSIONED, Alters, Discards),
            Self::RenameColumn { .. } | Self::Rename { .. } => (UNVERSIONED, Alters, Renames),
            Self::SetDomain(..) => (ClusterVersion::ROUTINES, Constrains, Keeps),
            Self::AddColumn { column, .. } if column.has_domain_rules() => {
                (column.since(), Constrains, Keeps)
            }
            Self::AddColumn { column, .. } => (column.since(), Alters, Keeps),
            Self::SetNullable { nullable: true, .. }
            | Self::SetDefault { .. }
            | Self::DropConstraint { .. } => (UNVERSIONED, Alters, Keeps),
            Self::RenameConstraint { .. } => (ClusterVersion::TIMESCALE_API, Alters, Keeps),
            Self::AddReferrer(_) | Self::AddForeignKey(_) => {
                (ClusterVersion::LOCKS, Constrains, Keeps)
            }
            Self::Trigger(_, change) => {
                let staged = staged(ClusterVersion::ROUTINES).add_bytes(encode(change).len());
                return CommandProperties { effect: Alters, ..staged };
            }
            Self::Security(change) => {
                let staged = staged(ClusterVersion::APPLICATIONS).add_bytes(encode(change).len());
                return CommandProperties { effect: Alters, ..staged };
            }
            Self::EnableForeignKeys(_) => (ClusterVersion::ROUTINES, Alters, Keeps),
            Self::ValidateForeignKey(_) => (ClusterVersion::LOCKS, Alters, Keeps),
            Self::BeginTrial(_) | Self::EndTrial(_) => {
                (ClusterVersion::CONCURRENT_CLIENTS, Alters, Keeps)
            }
        };
        CommandProperties { effect, values, ..staged(since) }
    }
}

impl RelationChange {
    fn properties(&self) -> CommandProperties<'_> {
        match self {
            Self::CreateView { query, .. } => staged(if query.options.is_empty() {
                UNVERSIONED
            } else {
                ClusterVersion::APPLICATIONS
            })
            .add_bytes(query.text.len()),
            Self::Cagg(CaggChange::Create(new)) => match new.partials() {
                Some(id) => staged(new.since()).on_table(id, TableEffect::Alters),
                None => staged(new.since()),
            }
            .add_bytes(new.query.text.len())
            .add_columns(&new.store_columns.columns),
            Self::Cagg(CaggChange::AddColumns { store_columns, .. }) => {
                staged(ClusterVersion::TIMESCALE_API).add_columns(store_columns)
            }
            Self::Cagg(CaggChange::Amend { amendment, .. }) => {
                staged(ClusterVersion::SAFE_DEFAULTS).add_bytes(encode(amendment).len())
            }
            Self::Cagg(_) => staged(ClusterVersion::TIMESCALE_API),
            Self::Materialized(view, change) => staged(ClusterVersion::TIMESCALE_API)
                .on_table(view, TableEffect::Alters)
                .add_bytes(encode(change).len()),
            Self::SetComment { text, .. } => {
                staged(UNVERSIONED).add_bytes(text.as_ref().map_or(0, String::len))
            }
            Self::RenameSequence { .. } => staged(ClusterVersion::DATABASES),
            Self::RenameView { .. }
            | Self::DropViews(_)
            | Self::CreateSequence { .. }
            | Self::AlterSequence { .. }
            | Self::DropSequences(_) => staged(UNVERSIONED),
        }
    }
}

impl ObjectChange {
    fn properties(&self) -> CommandProperties<'_> {
        let properties = staged(ClusterVersion::TIMESCALE_API).add_bytes(encode(self).len());
        match self {
            Self::Index(relation, IndexChange::SetHints(_)) => {
                CommandProperties { since: ClusterVersion::DATABASES, ..properties }
                    .on_table(relation, TableEffect::Uses)
            }
            Self::SetSchema { relation, .. } => CommandProperties {
                values: ValueEffect::Renames,
                ..staged(ClusterVersion::DATABASES).on_table(relation, TableEffect::Alters)
            },
            Self::Index(table, crate::catalog::IndexChange::SetConstraintComment { .. }) => {
                staged(ClusterVersion::DATABASES)
                    .add_bytes(encode(self).len())
                    .on_table(table, TableEffect::Uses)
            }
            Self::Index(relation, _) | Self::SetOwner { relation, .. } => {
                properties.on_table(relation, TableEffect::Uses)
            }
            Self::Type(TypeChange::Create { kind: TypeKind::Domain(_), .. }) => {
                CommandProperties { since: ClusterVersion::ROUTINES, ..properties }
            }
            Self::Type(TypeChange::Alter(_, TypeAlteration::Redefine(change))) => {
                CommandProperties {
                    since: ClusterVersion::ROUTINES,
                    tables: &change.tables,
                    effect: TableEffect::Constrains,
                    ..properties
                }
            }
            Self::Type(TypeChange::Create { kind: TypeKind::Composite(attributes), .. }) => {
                let since = match attributes.iter().any(|own| own.domain.is_some()) {
                    true => ClusterVersion::DOMAIN_ATTRIBUTES,
                    false => ClusterVersion::APPLICATIONS,
                };
                CommandProperties { since, ..properties }
            }
            Self::Routine(RoutineChange::Create { definition, .. })
                if definition.aggregate.is_some() =>
            {
                CommandProperties { since: ClusterVersion::APPLICATIONS, ..properties }
            }
            Self::Type(_) => CommandProperties { since: ClusterVersion::DATABASES, ..properties },
            Self::Routine(_) => CommandProperties { since: ClusterVersion::ROUTINES, ..properties },
            Self::CreateSchema { .. }
            | Self::SetSchemaOwner { .. }
            | Self::SetSchemaComment { .. }
            | Self::DropSchema(_)
            | Self::PutExtension(_)
            | Self::DropExtension(_) => properties,
        }
    }
}

impl DatabaseChange {
    fn properties(&self) -> CommandProperties<'static> {
        let since = ClusterVersion::DATABASES;
        let properties = match self {
            Self::Create { .. } | Self::Drop(_) => immediate(since),
            Self::Alter(..) => staged(since),
            Self::OpenTempSchema(..) | Self::CloseTempSchemas(_) => repeatable(since),
        };
        properties.add_bytes(encode(self).len())
    }
}
