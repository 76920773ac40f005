//! The rights that the commands of a session need. The matches have no default, so a new command does not compile without a rule.

#![deny(clippy::wildcard_enum_match_arm)]

use hypertide_meta::catalog::{
    AclObject, ArchiveChange, CaggChange, Command, DEFAULT_CHUNK_SCHEMA, DatabaseChange,
    DatabaseId, DatabaseOption, IndexChange, Job, MaterializedChange, ObjectChange, Reject,
    Relation, RelationChange, RelationHeader, RoleChange, RoutineAlteration, RoutineChange,
    TableChange, TriggerChange, TypeAlteration, TypeChange,
};
use hypertide_proto::ids::TableId;

use super::{Object, Right, Rights, require};
use crate::Error;

impl Rights {
    /// Refuses to change or run the job of another role.
    pub fn check_job_owner(&self, job: &Job) -> Result<(), Error> {
        match job.table {
            Some(table) => self.check_owner(table),
            None => super::require(
                self.is_superuser() || self.inherits_from(&job.owner),
                format_args!("must be owner of job {}", job.id.0),
            ),
        }
    }

    /// Refuses a command that the role may not propose.
    #[expect(clippy::too_many_lines, reason = "a line or two for each command")]
    pub fn check_command(&self, command: &Command) -> Result<(), Error> {
        if self.is_superuser() {
            return Ok(());
        }
        let catalog = self.catalog();
        let check_chunk =
            |id: &_| self.check_owner(catalog.chunk(*id).ok_or(Reject::UnknownChunk(*id))?.table);
        match command {
            Command::CreateTable { schema, owner, .. } => self.check_creation(schema, owner),
            Command::AlterTable { table, changes } => self.check_table_changes(*table, changes),
            Command::CreateHypertable { table, spec, .. } => {
                self.check_owner(*table).and(self.check_chunk_schema(spec.chunk_schema.as_deref()))
            }
            Command::ChangeDimension { table, .. }
            | Command::RequireChunks { table, .. }
            | Command::ReplaceChunks { table, .. }
            | Command::DropChunks { table, .. }
            | Command::SetCompression { table, .. }
            | Command::SetReplicationFactor { table, .. }
            | Command::SetMinInSync { table, .. }
            | Command::AddJob { table, .. } => self.check_owner(*table),
            Command::RecordBackup => self.check(Right::Read, Object::Catalog),
            Command::AddRoutineJob { owner, .. } => self.check_member(owner),
            Command::AlterJob { job, .. }
            | Command::ClaimJob { job }
            | Command::FinishJob { job, .. }
            | Command::RemoveJob { job }
            | Command::RunJob { job, .. } => {
                self.check_job_owner(catalog.job(*job).ok_or(Reject::UnknownJob(*job))?)
            }
            Command::AskCompression { chunks, .. } => chunks.iter().try_for_each(check_chunk),
            Command::ChangeArchive(change) => match change.as_ref() {
                ArchiveChange::Tier(chunks, _) => chunks.iter().try_for_each(check_chunk),
                ArchiveChange::Start(_)
                | ArchiveChange::Stop
                | ArchiveChange::Hurry
                | ArchiveChange::Report(..) => self.check(Right::Define, Object::Catalog),
            },
            Command::DropTables { tables } => self.check_drops(tables),
            Command::TruncateTables { tables } => tables
                .iter()
                .try_for_each(|id| self.check(Right::Truncate, self.relation(*id)?.into())),
            Command::ChangeRelation(change) => self.check_relation_change(change),
            Command::ChangeObject(change) => self.check_object_change(change),
            Command::ChangeDatabase(change) => self.check_database_change(change),
            Command::ChangeAccess(change) => self.check_access_change(change),
            Command::CreateRole { name, changes } => {
                self.check_role_changes("create", name, changes)
            }
            Command::AlterRole { name, changes }
                if name == self.name()
                    && changes.iter().all(|change| matches!(change, RoleChange::Password(_))) =>
            {
                Ok(())
            }
            Command::AlterRole { name, changes } => self.check_role_changes("alter", name, changes),
            Command::DropRole { names, .. } => {
                names.iter().try_for_each(|name| self.check_role_changes("drop", name, &[]))
            }
            Command::GrantPrivileges { privileges, .. } => {
                privileges.iter().try_for_each(|privilege| self.check_admin(privilege.name()))
            }
            Command::ReassignOwned { from, to } => self.check_reassignment(from, to),
            Command::InScope { .. }
            | Command::RegisterAccess { .. }
            | Command::RegisterData { .. }
            | Command::MoveSequence { .. }
            | Command::EnsureChunks { .. }
            | Command::Commit(_)
            | Command::Abort { .. }
            | Command::Progress { .. }
            | Command::BlockNewChunks(_)
            | Command::SetHealth { .. }
            | Command::SetDiskState { .. }
            | Command::SetLearner { .. }
            | Command::SetZone { .. }
            | Command::NodeReset { .. }
            | Command::Shrink { .. }
            | Command::Return { .. }
            | Command::StartJoin { .. }
            | Command::DropJoin { .. }
            | Command::FinishJoin { .. }
            | Command::RemoveReplica { .. }
            | Command::AcceptLoss { .. }
            | Command::Seal { .. }
            | Command::BeginSeal { .. }
            | Command::SetDraining { .. }
            | Command::AlterDataNode { .. }
            | Command::AttachDataNode { .. }
            | Command::DetachDataNode { .. }
            | Command::DeleteDataNode { .. }
            | Command::SetChunkCompressed { .. }
            | Command::OrderCopy(_)
            | Command::CancelOrder { .. }
            | Command::SetRebalancing(_)
            | Command::SetDefaultReplicationFactor(_)
            | Command::AdvanceTime { .. }
            | Command::RemoveAccess { .. }
            | Command::ReserveIds { .. }
            | Command::CommitStaged(_)
            | Command::SetFirstPassword { .. }
            | Command::AddToken { .. }
            | Command::UseToken { .. }
            | Command::RevokeCertificates(_)
            | Command::RaiseVersion { .. }
            | Command::RemoveReplicas { .. }
            | Command::MoveBuckets(_)
            | Command::PinChunks { .. }
            | Command::ChangeLocks(_) => self.check(Right::Define, Object::Catalog),
        }
    }

    /// Refuses to drop these relations.
    pub fn check_drops(&self, ids: &[TableId]) -> Result<(), Error> {
        ids.iter().try_for_each(|id| {
            let relation = self.relation(*id)?;
            self.check_drop(relation.into(), relation.schema())
        })
    }

    /// Refuses to give chunks their names in a schema in which the role could create no table.
    fn check_chunk_schema(&self, schema: Option<&str>) -> Result<(), Error> {
        match schema.filter(|name| *name != DEFAULT_CHUNK_SCHEMA).map(Object::Schema) {
            Some(schema) if self.access_list(schema).is_some() => self.check(Right::Create, schema),
            Some(_) => self.check(Right::Create, self.own_database()),
            None => Ok(()),
        }
    }

    fn check_table_changes(&self, table: TableId, changes: &[TableChange]) -> Result<(), Error> {
        if let [TableChange::Trigger(_, TriggerChange::Create { .. })] = changes {
            return self.check(Right::Trigger, self.relation(table)?.into());
        }
        if let [TableChange::AddReferrer(child)] = changes {
            self.check_owner(*child)?;
            return self.check(Right::References, self.relation(table)?.into());
        }
        match changes
            .iter()
            .any(|change| matches!(change, TableChange::Rename { .. } | TableChange::AddKey { .. }))
        {
            true => self.check_new_name(table),
            false => self.check_owner(table),
        }
    }

    fn check_relation_change(&self, change: &RelationChange) -> Result<(), Error> {
        match change {
            RelationChange::CreateView { header, or_replace: true, .. } => {
                self.check_replacement(header)
            }
            RelationChange::CreateView { header, .. } => {
                self.check_creation(&header.schema, &header.owner)
            }
            // A continuous aggregate holds up the retention of its source.
            RelationChange::Cagg(CaggChange::Create(new)) => {
                self.check_owner(new.source).and(self.check_replacement(&new.header))
            }
            RelationChange::CreateSequence { header, owned_by, .. } => {
                self.check_creation(&header.schema, &header.owner)?;
                owned_by.iter().try_for_each(|column| self.check_owner(column.table))
            }
            RelationChange::AlterSequence { sequence, owned_by, .. } => {
                self.check_owner(*sequence)?;
                owned_by.iter().try_for_each(|column| self.check_owner(column.table))
            }
            RelationChange::RenameView { view: id, .. }
            | RelationChange::RenameSequence { sequence: id, .. } => self.check_new_name(*id),
            RelationChange::DropViews(ids) | RelationChange::DropSequences(ids) => {
                self.check_drops(ids)
            }
            RelationChange::Materialized(view, MaterializedChange::SetSchema(schema)) => {
                self.check_move(*view, schema)
            }
            RelationChange::Materialized(id, _)
            | RelationChange::SetComment { relation: id, .. }
            | RelationChange::Cagg(
                CaggChange::SetMaterializedOnly { view: id, .. }
                | CaggChange::RaiseFloor { view: id, .. }
                | CaggChange::Amend { view: id, .. }
                | CaggChange::AddColumns { view: id, .. }
                | CaggChange::RenameColumn { view: id, .. },
            ) => self.check_owner(*id),
        }
    }

    fn check_object_change(&self, change: &ObjectChange) -> Result<(), Error> {
        let may_create = || self.check(Right::Create, self.own_database());
        match change {
            ObjectChange::Index(relation, IndexChange::Create(_) | IndexChange::Rename { .. }) => {
                self.check_new_name(*relation)
            }
            ObjectChange::Index(relation, _) => self.check_owner(*relation),
            ObjectChange::CreateSchema { owner, .. } => may_create().and(self.check_member(owner)),
            ObjectChange::SetSchemaOwner { name, owner } => self
                .check(Right::Own, Object::Schema(name))
                .and(self.check_member(owner))
                .and(may_create()),
            ObjectChange::SetSchemaComment { name, .. } | ObjectChange::DropSchema(name) => {
                self.check(Right::Own, Object::Schema(name))
            }
            // Extensions have neither objects nor owners.
            ObjectChange::PutExtension(new) => {
                may_create().and(self.check(Right::Usage, Object::Schema(&new.schema)))
            }
            ObjectChange::DropExtension(_) => may_create(),
            ObjectChange::SetOwner { relation, owner } => {
                self.check_owner(*relation)?;
                self.check_new_owner(self.relation(*relation)?.schema(), owner)
            }
            ObjectChange::SetSchema { relation, schema } => self.check_move(*relation, schema),
            ObjectChange::Type(change) => self.check_type_change(change),
            ObjectChange::Routine(change) => self.check_routine_change(change),
        }
    }

    fn check_routine_change(&self, change: &RoutineChange) -> Result<(), Error> {
        let find = |id: &TableId| {
            self.catalog()
                .routine(*id)
                .ok_or_else(|| Reject::DroppedConcurrently("function".to_owned()))
        };
        match change {
            RoutineChange::Create { header, .. } => {
                self.check_creation(&header.schema, &header.owner)
            }
            RoutineChange::Drop(ids) => ids.iter().try_for_each(|id| {
                let routine = find(id)?;
                self.check_drop(Object::Routine(routine), &routine.header.schema)
            }),
            RoutineChange::Alter(id, alteration) => {
                let routine = find(id)?;
                self.check(Right::Own, Object::Routine(routine))?;
                match alteration {
                    RoutineAlteration::SetOwner(new) => {
                        self.check_new_owner(&routine.header.schema, new)
                    }
                    RoutineAlteration::Rename { schema, .. } => {
                        self.check(Right::Create, Object::Schema(schema))
                    }
                    RoutineAlteration::Replace(..)
                    | RoutineAlteration::SetAttributes { .. }
                    | RoutineAlteration::SetComment(_) => Ok(()),
                }
            }
        }
    }

    fn check_type_change(&self, change: &TypeChange) -> Result<(), Error> {
        let (id, alteration) = match change {
            TypeChange::Create { header, .. } => {
                return self.check_creation(&header.schema, &header.owner);
            }
            TypeChange::Alter(id, alteration) => (*id, Some(alteration)),
            TypeChange::Drop(id) => (*id, None),
        };
        let found = self
            .catalog()
            .user_type(id)
            .ok_or_else(|| Reject::DroppedConcurrently("type".to_owned()))?;
        let RelationHeader { schema, name, owner } = &found.header;
        let object = Object::Owned { kind: "type", name, owner };
        self.check(Right::Usage, Object::Schema(schema))?;
        let owned = self.check(Right::Own, object);
        match alteration {
            None => self.check_drop(object, schema),
            Some(TypeAlteration::SetOwner(new)) => owned.and(self.check_new_owner(schema, new)),
            Some(TypeAlteration::Rename { schema: to, .. }) if to != schema => {
                owned.and(self.check(Right::Create, Object::Schema(to)))
            }
            Some(_) => owned,
        }
    }

    fn check_database_change(&self, change: &DatabaseChange) -> Result<(), Error> {
        let may_create = |verb| {
            require(self.creates_databases(), format_args!("permission denied to {verb} database"))
        };
        let check_owned = |id: &DatabaseId| {
            let found = self
                .catalog()
                .database(*id)
                .ok_or_else(|| Reject::DroppedConcurrently("database".to_owned()))?;
            self.check(Right::Own, Object::Database(&found.name))
        };
        let check_options = |options: &[DatabaseOption]| {
            options.iter().try_for_each(|option| {
                if let DatabaseOption::Owner(owner) = option {
                    return self.check_member(owner).and(may_create("change owner of"));
                }
                if matches!(option, DatabaseOption::Name(_)) {
                    may_create("rename")
                } else {
                    Ok(())
                }
            })
        };
        match change {
            DatabaseChange::Create { owner, options, .. } => {
                may_create("create").and(self.check_member(owner)).and(check_options(options))
            }
            DatabaseChange::Alter(id, options) => check_owned(id).and(check_options(options)),
            DatabaseChange::Drop(id) => check_owned(id),
            DatabaseChange::OpenTempSchema(..) => self.check(Right::Temporary, self.own_database()),
            DatabaseChange::CloseTempSchemas(..) => self.check(Right::Define, Object::Catalog),
        }
    }

    fn check_reassignment(&self, from: &[String], to: &str) -> Result<(), Error> {
        self.check_all_owned("reassign", from)?;
        self.check_member(to)?;
        from.iter().flat_map(|role| self.catalog().owned_objects(role)).try_for_each(|object| {
            match object {
                AclObject::Database(id) => self.check_database_change(&DatabaseChange::Alter(
                    id,
                    vec![DatabaseOption::Owner(to.to_owned())],
                )),
                AclObject::Schema(..) => self.check(Right::Create, self.own_database()),
                AclObject::Relation(_) | AclObject::Routine(_) | AclObject::Future(_) => Ok(()),
            }
        })
    }

    fn check_creation(&self, schema: &str, owner: &str) -> Result<(), Error> {
        self.check(Right::Create, Object::Schema(schema)).and(self.check_member(owner))
    }

    /// Refuses a new relation that may take the place of an old one.
    fn check_replacement(&self, header: &RelationHeader) -> Result<(), Error> {
        self.check_creation(&header.schema, &header.owner)?;
        self.catalog()
            .relation_named(&header.schema, &header.name)
            .map_or(Ok(()), |old| self.check_owner(old.id()))
    }

    /// Refuses an owner that could not have created the object itself.
    fn check_new_owner(&self, schema: &str, owner: &str) -> Result<(), Error> {
        self.check_member(owner)?;
        Self::of_name(&self.image, owner).check(Right::Create, Object::Schema(schema))
    }

    /// Refuses a change of a relation that takes a name in its schema.
    fn check_new_name(&self, id: TableId) -> Result<(), Error> {
        self.check_move(id, self.relation(id)?.schema())
    }

    fn check_move(&self, id: TableId, schema: &str) -> Result<(), Error> {
        self.check_owner(id).and(self.check(Right::Create, Object::Schema(schema)))
    }

    /// Refuses a change that is left to the owner of a relation.
    pub(crate) fn check_owner(&self, id: TableId) -> Result<(), Error> {
        self.check(Right::Own, self.relation(id)?.into())
    }

    /// Finds a relation. A continuous aggregate stands for its store.
    fn relation(&self, id: TableId) -> Result<Relation<'_>, Reject> {
        let view = self.catalog().cagg_stored_in(id).map(|cagg| Relation::View(cagg.view));
        view.or_else(|| self.catalog().relation(id)).ok_or(Reject::UnknownTable(id))
    }
}
