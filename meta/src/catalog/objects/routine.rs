//! Functions and procedures that users define. The catalog keeps their texts; access nodes give them their meaning.

use std::{fmt, sync::Arc};

use hypertide_proto::{
    acl::AclKind,
    ids::TableId,
    routine::{RoutineAttributes, RoutineDefinition, RoutineType},
    schema::EnumOid,
};
use serde::{Deserialize, Serialize};

use super::{CatalogScope, TextReplacement};
use crate::catalog::{
    AclObject, Catalog, Reject, RelationHeader, RowKey, ViewSource, apply::Step,
    relations::table::check_name,
};

/// A function or a procedure.
///
/// - No other routine of its schema has the same name and input types.
/// - The types in its signature exist, and so do its sources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Routine {
    /// Id, from the same counter as those of relations. CREATE OR REPLACE keeps it.
    pub id: TableId,
    /// Its database, and perhaps its temporary schema.
    pub scope: CatalogScope,
    /// Name and owner.
    pub header: RelationHeader,
    /// Text of COMMENT ON.
    pub comment: Option<String>,
    /// Signature, body and attributes.
    pub definition: Arc<RoutineDefinition>,
    /// The relations that a standard body or a default names.
    pub sources: Vec<ViewSource>,
}

/// A change of routines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoutineChange {
    /// Creates a routine.
    Create {
        /// Its name and owner.
        header: RelationHeader,
        /// Its definition.
        definition: Arc<RoutineDefinition>,
        /// The relations that a standard body names.
        sources: Vec<ViewSource>,
    },
    /// Alters a routine.
    Alter(TableId, RoutineAlteration),
    /// Drops routines that no row of the catalog names by their ids.
    Drop(Vec<TableId>),
}

/// A change of one routine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoutineAlteration {
    /// Replaces the definition and the sources. The caller has checked that the types of inputs and results stay.
    Replace(Arc<RoutineDefinition>, Vec<ViewSource>),
    /// Replaces the attributes.
    SetAttributes {
        /// The attributes that the statement has read.
        old: Box<RoutineAttributes>,
        /// The new ones.
        new: Box<RoutineAttributes>,
    },
    /// Gives the routine another schema or name.
    Rename {
        /// Its new schema.
        schema: String,
        /// Its new name.
        name: String,
        /// The stored texts that call it.
        texts: Vec<TextReplacement>,
    },
    /// Gives the routine to a role.
    SetOwner(String),
    /// Sets or removes the comment.
    SetComment(Option<String>),
}

impl Routine {
    /// Returns true if the signature has the row type of a relation, or if a standard body names it.
    #[must_use]
    pub fn uses_relation(&self, id: TableId) -> bool {
        self.definition.used_types().any(|used| used == RoutineType::Row(id))
            || self.sources.iter().any(|source| source.relation == id)
    }

    /// Returns true if a standard body may use the column with this name in chunk stores.
    #[must_use]
    pub fn uses_column(&self, table: TableId, stored: &str) -> bool {
        let sources = self.sources.iter().filter(|source| source.relation == table);
        sources.flat_map(|source| &source.columns).any(|column| column.stored == stored)
    }

    /// Returns the ids of the users' types in the signature.
    pub fn user_types(&self) -> impl Iterator<Item = TableId> {
        self.definition.used_types().filter_map(|used| match used {
            RoutineType::Oid(oid) => EnumOid::of_oid(oid).map(|parts| parts.id),
            RoutineType::Row(_) => None,
        })
    }
}

impl fmt::Display for Routine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.definition.kind.noun(), self.header.name)
    }
}

impl fmt::Display for RoutineChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { header, .. } => {
                write!(f, "create routine {}.{}", header.schema, header.name)
            }
            Self::Alter(id, _) => write!(f, "alter routine {id}"),
            Self::Drop(ids) => write!(f, "drop {} routines", ids.len()),
        }
    }
}

impl Catalog {
    /// Returns the routines of all scopes, ordered by id.
    pub fn all_routines(&self) -> impl Iterator<Item = &Routine> {
        self.routines.values()
    }

    /// Returns the routines of the scope, ordered by id.
    pub fn routines(&self) -> impl Iterator<Item = &Routine> {
        self.all_routines().filter(|routine| self.scope.includes(routine.scope))
    }

    /// Returns the routine with this id, in any scope.
    #[must_use]
    pub fn routine(&self, id: TableId) -> Option<&Routine> {
        self.routines.get(&id)
    }

    /// Returns the routines of the scope with this name, in all schemas.
    pub fn routines_named(&self, name: &str) -> impl Iterator<Item = &Routine> + use<'_> {
        let ids = self.index.routine_names.get(name).into_iter().flatten();
        ids.filter_map(|id| self.routine(*id)).filter(|routine| self.scope.includes(routine.scope))
    }

    /// Returns the aggregates that consist of a function.
    pub fn aggregates_calling(&self, id: TableId) -> impl Iterator<Item = &Routine> {
        self.all_routines()
            .filter(move |own| own.definition.support_routines().any(|used| used == id))
    }

    pub(crate) fn existing_routine(&self, id: TableId) -> Result<&Routine, Reject> {
        self.routine(id).ok_or_else(|| Reject::DroppedConcurrently("function".to_owned()))
    }

    pub(crate) fn put_routine(&mut self, row: Routine, step: &mut Step) {
        self.take_routine(row.id, step);
        self.index.routine_names.entry(row.header.name.clone()).or_default().insert(row.id);
        self.routines.insert(row.id, row);
    }

    /// Removes the chosen routines of all scopes, whatever depends on them.
    pub(crate) fn remove_routines(
        &mut self,
        is_chosen: impl Fn(&Routine) -> bool,
        step: &mut Step,
    ) {
        let chosen = self.all_routines().filter(|routine| is_chosen(routine));
        for id in chosen.map(|routine| routine.id).collect::<Vec<_>>() {
            self.remove_grants(&AclObject::Routine(id), step);
            self.drop_jobs_calling(id, step);
            self.take_routine(id, step);
        }
    }

    pub(super) fn change_routine(
        &mut self,
        change: &RoutineChange,
        step: &mut Step,
    ) -> Result<(), Reject> {
        match change {
            RoutineChange::Create { header, definition, sources } => {
                let row = Routine {
                    id: self.counters.table.next(),
                    scope: self.scope.of_schema(&header.schema),
                    header: header.clone(),
                    comment: None,
                    definition: Arc::clone(definition),
                    sources: sources.clone(),
                };
                self.check_routine(&row)?;
                let object = AclObject::Routine(self.next_relation_id());
                let schema = Some(header.schema.as_str());
                self.grant_defaults(&object, AclKind::Routine, &header.owner, schema, step);
                self.put_routine(row, step);
            }
            RoutineChange::Alter(id, alteration) => self.alter_routine(*id, alteration, step)?,
            RoutineChange::Drop(ids) => {
                for id in ids {
                    let object = self.existing_routine(*id)?.to_string();
                    let mut dependents = self.routine_dependents(*id);
                    let aggregates =
                        self.aggregates_calling(*id).filter(|own| !ids.contains(&own.id));
                    dependents.extend(aggregates.map(ToString::to_string));
                    if !dependents.is_empty() {
                        return Err(Reject::HasDependents { object, dependents });
                    }
                }
                self.remove_routines(|routine| ids.contains(&routine.id), step);
            }
        }
        Ok(())
    }

    /// Returns the kinds and names of the objects whose rows name a routine by its id.
    fn routine_dependents(&self, id: TableId) -> Vec<String> {
        let mut dependents: Vec<_> =
            self.job_dependents(id).into_iter().map(|(name, _)| name).collect();
        dependents.extend(self.triggers_calling(id).map(|(table, trigger)| trigger.title(table)));
        dependents
    }

    fn alter_routine(
        &mut self,
        id: TableId,
        alteration: &RoutineAlteration,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let mut row = self.existing_routine(id)?.clone();
        match alteration {
            RoutineAlteration::Replace(definition, sources) => {
                row.definition = Arc::clone(definition);
                row.sources.clone_from(sources);
                self.check_routine(&row)?;
            }
            RoutineAlteration::SetAttributes { old, new } => {
                if row.definition.attributes != **old {
                    return Err(Reject::RoutineChanged(row.header.name));
                }
                Arc::make_mut(&mut row.definition).attributes.clone_from(new);
            }
            RoutineAlteration::Rename { schema, name, texts } => {
                row.header.schema.clone_from(schema);
                row.header.name.clone_from(name);
                if self.scope.of_schema(schema) != row.scope {
                    let what = "cannot move objects into or out of temporary schemas";
                    return Err(Reject::NotSupported(what.to_owned()));
                }
                self.check_routine(&row)?;
                self.replace_texts(texts, step)?;
                // The routine may call itself.
                row.definition = Arc::clone(&self.existing_routine(id)?.definition);
            }
            RoutineAlteration::SetOwner(owner) => {
                row.header.owner = self.existing_role(owner)?.name;
                self.pass_grants(&AclObject::Routine(id), owner, step);
            }
            RoutineAlteration::SetComment(text) => row.comment.clone_from(text),
        }
        self.put_routine(row, step);
        Ok(())
    }

    /// Refuses a row that would violate the invariants of [`Routine`].
    fn check_routine(&self, row: &Routine) -> Result<(), Reject> {
        let RelationHeader { schema, name, .. } = &row.header;
        check_name(name)?;
        self.check_temp_name(schema)?;
        self.existing_schema(schema)?;
        row.definition.support_routines().try_for_each(|id| self.existing_routine(id).map(drop))?;
        let is_twin = |other: &Routine| {
            other.id != row.id
                && other.header.schema == *schema
                && other.definition.input_types().eq(row.definition.input_types())
        };
        if self.routines_named(name).any(is_twin) {
            return Err(Reject::RoutineExists(name.clone()));
        }
        if let Some(source) = row.sources.iter().find(|source| !self.has_source(source)) {
            return Err(Reject::ChangedConcurrently(source.name.clone()));
        }
        let is_temporary = |(id, scope): (&TableId, &CatalogScope)| {
            scope.temporary.is_some() && row.uses_relation(*id)
        };
        if row.scope.temporary.is_none() && self.scopes.iter().any(is_temporary) {
            let what =
                "a temporary relation in the definition of a permanent routine is not supported";
            return Err(Reject::NotSupported(what.to_owned()));
        }
        let lacks_row = |used| matches!(used, RoutineType::Row(id) if self.relation(id).is_none());
        match row.definition.used_types().any(lacks_row)
            || row.user_types().any(|id| self.user_type(id).is_none())
        {
            true => Err(Reject::DroppedConcurrently("type".to_owned())),
            false => Ok(()),
        }
    }

    fn take_routine(&mut self, id: TableId, step: &mut Step) {
        step.changes.touch(RowKey::Routine(id));
        if let Some(Routine { header, .. }) = self.routines.remove(&id)
            && let Some(ids) = self.index.routine_names.get_mut(&header.name)
        {
            ids.remove(&id);
            if ids.is_empty() {
                self.index.routine_names.remove(&header.name);
            }
        }
    }
}
