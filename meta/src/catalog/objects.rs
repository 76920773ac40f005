//! Objects beside relations that hold no rows: databases, indexes, schemas and extensions. Also the owners of relations.

mod constraint_comments;
mod database;
mod domain;
mod index_definition;
mod relation_indexes;
mod routine;
mod schema;
mod scope;
mod storage_hints;
mod stored_text;
mod temp_schema;
mod user_type;

use std::fmt;

use hypertide_proto::ids::TableId;
use serde::{Deserialize, Serialize};

pub(crate) use self::relation_indexes::RelationIndexes;
pub use self::{
    database::{DEFAULT_DATABASE, Database, DatabaseChange, DatabaseId, DatabaseOption},
    domain::{Domain, DomainChange, DomainCheck},
    index_definition::{IndexDefinition, IndexElement, IndexValue, choose_name},
    relation_indexes::{INDEXES_MAX, IndexChange},
    routine::{Routine, RoutineAlteration, RoutineChange},
    schema::{InstalledExtension, RecordedSchema},
    scope::CatalogScope,
    storage_hints::{ColumnHints, ReplicaIdentity, StorageHints, StorageParameters},
    stored_text::{StoredText, TextPlace, TextReplacement},
    temp_schema::{TEMP_SCHEMA, TempSchemaId},
    user_type::{TypeAlteration, TypeAttribute, TypeChange, TypeKind, UserType},
};
use super::{AclObject, Catalog, Job, Outcome, Reject, apply::Step};

/// A change of an index, a schema, an extension or an owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ObjectChange {
    /// Changes the indexes of a relation.
    Index(TableId, IndexChange),
    /// Creates a schema.
    CreateSchema {
        /// Its name.
        name: String,
        /// Its owner.
        owner: String,
        /// True to accept an existing schema of that name.
        if_not_exists: bool,
    },
    /// Gives a schema to a role.
    SetSchemaOwner {
        /// The schema.
        name: String,
        /// The role.
        owner: String,
    },
    /// Sets or removes the comment on a schema.
    SetSchemaComment {
        /// The schema.
        name: String,
        /// The comment; `None` to remove it.
        text: Option<String>,
    },
    /// Drops an empty schema, if it exists.
    DropSchema(String),
    /// Adds or replaces an extension.
    PutExtension(InstalledExtension),
    /// Drops an extension, if it exists.
    DropExtension(String),
    /// Moves a relation to an existing schema, with its sequences.
    SetSchema {
        /// The relation.
        relation: TableId,
        /// The schema.
        schema: String,
    },
    /// Gives a relation to a role, with its sequences and jobs.
    SetOwner {
        /// The relation.
        relation: TableId,
        /// The role.
        owner: String,
    },
    /// Creates, alters or drops a type.
    Type(TypeChange),
    /// Creates, alters or drops functions and procedures.
    Routine(RoutineChange),
}

impl fmt::Display for ObjectChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(relation, change) => write!(f, "{change} of {relation}"),
            Self::CreateSchema { name, .. } => write!(f, "create schema {name}"),
            Self::SetSchemaOwner { name, owner } => write!(f, "give schema {name} to {owner}"),
            Self::SetSchemaComment { name, .. } => write!(f, "comment on schema {name}"),
            Self::Type(change) => change.fmt(f),
            Self::Routine(change) => change.fmt(f),
            Self::DropSchema(name) => write!(f, "drop schema {name}"),
            Self::PutExtension(extension) => write!(f, "put extension {}", extension.name),
            Self::DropExtension(name) => write!(f, "drop extension {name}"),
            Self::SetSchema { relation, schema } => write!(f, "move {relation} to {schema}"),
            Self::SetOwner { relation, owner } => write!(f, "give {relation} to {owner}"),
        }
    }
}

impl Catalog {
    pub(crate) fn change_object(
        &mut self,
        change: &ObjectChange,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        match change {
            ObjectChange::Index(relation, change) => self.change_index(*relation, change, step)?,
            ObjectChange::CreateSchema { name, owner, if_not_exists } => {
                self.create_schema(name, owner, *if_not_exists, step)?;
            }
            ObjectChange::SetSchemaOwner { name, owner } => {
                self.set_schema_owner(name, owner, step)?
            }
            ObjectChange::SetSchemaComment { name, text } => {
                self.put_schema(
                    RecordedSchema { comment: text.clone(), ..self.existing_schema(name)? },
                    step,
                );
            }
            ObjectChange::Type(change) => self.change_user_type(change, step)?,
            ObjectChange::Routine(change) => self.change_routine(change, step)?,
            ObjectChange::DropSchema(name) => self.drop_schema(name, step)?,
            ObjectChange::PutExtension(extension) => self.put_extension(extension, step)?,
            ObjectChange::DropExtension(name) => self.drop_extension(name, step),
            ObjectChange::SetSchema { relation, schema } => {
                self.set_schema(*relation, schema, step)?
            }
            ObjectChange::SetOwner { relation, owner } => self.set_owner(*relation, owner, step)?,
        }
        Ok(Outcome::Done)
    }

    fn set_owner(&mut self, relation: TableId, owner: &str, step: &mut Step) -> Result<(), Reject> {
        self.relation(relation).ok_or(Reject::UnknownTable(relation))?;
        self.existing_role(owner)?;
        let mut ids = self.with_owned_sequences(&[relation]);
        ids.extend(self.cagg(relation).map(|found| found.cagg.store));
        for id in &ids {
            self.pass_grants(&AclObject::Relation(*id), owner, step);
            if let Some(mut table) = self.tables.get(id).cloned() {
                owner.clone_into(&mut table.owner);
                self.put_table(table, step);
            }
            if let Some(mut view) = self.views.get(id).cloned() {
                owner.clone_into(&mut view.header.owner);
                self.put_view(view, step);
            }
            if let Some(mut sequence) = self.sequences.get(id).cloned() {
                owner.clone_into(&mut sequence.header.owner);
                self.put_sequence(sequence, step);
            }
        }
        let jobs = self.jobs.clone();
        for job in jobs.values().filter(|job| job.table.is_some_and(|table| ids.contains(&table))) {
            self.put_job(Job { owner: owner.to_owned(), ..job.clone() }, step);
        }
        Ok(())
    }
}
