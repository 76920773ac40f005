//! The indexes and storage hints of a relation. They are a row of their own, so that they change no table version and conflict with no writer.
//!
//! Their names have no lookup table: only DDL asks for them, and visits the relations of one schema.

use std::{collections::BTreeMap, fmt};

use hypertide_proto::{ids::TableId, schema::Key, version::ClusterVersion};
use serde::{Deserialize, Serialize};

use super::{IndexDefinition, IndexElement, StorageHints, choose_name, storage_hints::NO_HINTS};
use crate::catalog::{
    Catalog, Reject, Relation, RowKey, TableChange, apply::Step, relations::table::check_name,
};

/// Maximum number of index definitions of one relation.
pub const INDEXES_MAX: usize = u8::MAX as usize + 1;

/// The indexes of one relation.
///
/// - Definitions name only existing columns.
/// - A unique definition has the name and the columns of a key; no other has the name of one.
/// - Each comment belongs to a definition or to a key.
/// - The hints name only existing columns and indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RelationIndexes {
    /// Definitions by numbers that they keep.
    pub(super) definitions: BTreeMap<u8, IndexDefinition>,
    /// Comments by the names of indexes.
    comments: BTreeMap<String, String>,
    /// Comments by the names of constraints. A key has one as a constraint, and another as an index.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) constraint_comments: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "StorageHints::is_empty")]
    hints: StorageHints,
}

/// A change of a relation's indexes. A unique index is renamed and dropped with its key, by a [`TableChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum IndexChange {
    /// Adds a definition, unless the relation has one of that name.
    Create(Box<IndexDefinition>),
    /// Drops the definition with this name, if it exists.
    Drop(String),
    /// Replaces the storage hints of the relation.
    SetHints(Box<StorageHints>),
    /// Renames an index.
    Rename {
        /// Its name.
        name: String,
        /// Its new name.
        to: String,
    },
    /// Sets or removes the comment on an index.
    SetComment {
        /// Its name.
        name: String,
        /// The comment; `None` to remove it.
        text: Option<String>,
    },
    /// Sets or removes the comment on a constraint.
    SetConstraintComment {
        /// Its name.
        name: String,
        /// The comment; `None` to remove it.
        text: Option<String>,
    },
}

impl fmt::Display for IndexChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(index) => write!(f, "create index {}", index.name),
            Self::SetHints(_) => f.write_str("set hints"),
            Self::Drop(name) => write!(f, "drop index {name}"),
            Self::Rename { name, to } => write!(f, "rename index {name} to {to}"),
            Self::SetConstraintComment { name, .. } => write!(f, "comment on constraint {name}"),
            Self::SetComment { name, .. } => write!(f, "comment on index {name}"),
        }
    }
}

impl RelationIndexes {
    fn find(&self, name: &str) -> Option<&IndexDefinition> {
        self.definitions.values().find(|index| index.name == name)
    }

    fn free_number(&self) -> Option<u8> {
        (0..=u8::MAX).find(|number| !self.definitions.contains_key(number))
    }

    fn remove(&mut self, name: &str) {
        self.definitions.retain(|_, index| index.name != name);
        self.comments.remove(name);
        self.hints.retain_indexes(|other| other != name);
    }

    fn rename(&mut self, name: &str, to: &str) {
        for index in self.definitions.values_mut().filter(|index| index.name == name) {
            to.clone_into(&mut index.name);
        }
        self.hints.rename_index(name, to);
        if let Some(text) = self.comments.remove(name) {
            self.comments.insert(to.to_owned(), text);
        }
    }

    /// Returns the row without the definitions and comments that violate its invariants.
    fn fitted_to(&self, relation: Relation<'_>) -> Self {
        let columns = relation.columns();
        let key_named = |name: &str| keys_of(relation).iter().find(|key| key.name == name);
        let mut fitted = self.clone();
        fitted.definitions.retain(|_, index| {
            index.columns_read().all(|stored| columns.iter().any(|column| column.stored == *stored))
                && key_named(&index.name).map_or(!index.unique, |key| {
                    index.unique && (!key.is_total() || index.is_on(&key.columns) || matches!(relation, Relation::Table(table) if index.is_on(table.without_derived_time(&key.columns))))
                })
        });
        let Self { definitions, comments, hints, .. } = &mut fitted;
        let exists = |name: &str| {
            key_named(name).is_some() || definitions.values().any(|index| index.name == name)
        };
        comments.retain(|name, _| exists(name));
        hints.retain_indexes(exists);
        hints.columns.retain(|stored, _| columns.iter().any(|column| column.stored == *stored));
        fitted
    }
}

impl Catalog {
    /// Returns the index definitions of a relation with their numbers. Keys that are constraints have none.
    pub fn index_definitions(
        &self,
        relation: TableId,
    ) -> impl Iterator<Item = (u8, &IndexDefinition)> {
        let definitions = self.indexes.get(&relation).into_iter().flat_map(|row| &row.definitions);
        definitions.map(|(number, index)| (*number, index))
    }

    /// Returns the storage hints of a relation.
    #[must_use]
    pub fn storage_hints(&self, relation: TableId) -> &StorageHints {
        self.indexes.get(&relation).map_or(&NO_HINTS, |row| &row.hints)
    }

    /// Returns the comment on an index of a relation.
    #[must_use]
    pub fn index_comment(&self, relation: TableId, name: &str) -> Option<&str> {
        self.indexes.get(&relation)?.comments.get(name).map(String::as_str)
    }

    /// Returns the relation that has an index or a key of this name. If the keys of several tables share it, the oldest
    /// counts: PostgreSQL would have given other names to the others.
    #[must_use]
    pub fn relation_with_index(&self, schema: &str, name: &str) -> Option<Relation<'_>> {
        self.relations().filter(|relation| relation.schema() == schema).find(|relation| {
            keys_of(*relation).iter().any(|key| key.name == name)
                || self.index_definitions(relation.id()).any(|(_, index)| index.name == name)
        })
    }

    /// Returns true if a relation, an index or a key has this name.
    #[must_use]
    pub fn is_name_taken(&self, schema: &str, name: &str) -> bool {
        self.relation_named(schema, name).is_some()
            || self.relation_with_index(schema, name).is_some()
    }

    /// Gives a hypertable the indexes that TimescaleDB does: on its time, and on its first hash column and its time. An
    /// index or a key on the same columns takes the place of each.
    pub(crate) fn add_default_indexes(&mut self, id: TableId, step: &mut Step) {
        if self.cluster_version() < ClusterVersion::TIMESCALE_API {
            return;
        }
        let table = self.table(id).expect("the caller has put the table").clone();
        let dimensions = &table.hypertable().expect("the table is a hypertable").dimensions;
        let mut names = Vec::new();
        let mut elements = Vec::new();
        for dimension in dimensions.iter().take(2) {
            let is_time = names.is_empty();
            names.insert(0, dimension.column.as_str());
            elements.insert(
                0,
                IndexElement::of_column(table.columns.stored_name(&dimension.column), is_time),
            );
            let columns: Vec<String> =
                elements.iter().filter_map(IndexElement::column).cloned().collect();
            let mut row = self.indexes.get(&id).cloned().unwrap_or_default();
            let exists = table.columns.keys.iter().any(|key| key.columns == columns)
                || row.definitions.values().any(|index| index.is_on(&columns));
            if let Some(number) = row.free_number().filter(|_| !exists) {
                let name = choose_name(&table.name, &names.join("_"), "idx", |name| {
                    self.is_name_taken(&table.schema, name)
                });
                row.definitions.insert(number, IndexDefinition::btree(name, elements.clone()));
                self.put_indexes(id, row, step);
            }
        }
    }

    /// Adapts the indexes of a table to changes that were applied to it. As in PostgreSQL, an index is dropped with any of
    /// its columns.
    pub(crate) fn adapt_indexes(&mut self, id: TableId, changes: &[TableChange], step: &mut Step) {
        let Some(mut row) = self.indexes.get(&id).cloned() else { return };
        for change in changes {
            // A check may have the name of an index that is no key.
            if let TableChange::RenameConstraint { name, to } = change
                && row.find(name).is_none_or(|index| index.unique)
            {
                row.rename(name, to);
            }
        }
        let row = row.fitted_to(self.relation(id).expect("the caller has put the table"));
        self.put_indexes(id, row, step);
    }

    /// Follows a renamed column of a view, which has no other name than its own.
    pub(crate) fn rename_indexed_column(
        &mut self,
        id: TableId,
        from: &str,
        to: &str,
        step: &mut Step,
    ) {
        if let Some(mut row) = self.indexes.get(&id).cloned() {
            row.definitions.values_mut().for_each(|index| index.rename_column(from, to));
            self.put_indexes(id, row, step);
        }
    }

    /// Returns the first relation whose indexes violate their invariants.
    pub(crate) fn find_broken_indexes(&self) -> Option<TableId> {
        let mut rows = self.indexes.iter();
        let broken = rows.find(|(id, row)| {
            self.relation(**id).is_none_or(|relation| row.fitted_to(relation) != **row)
        });
        broken.map(|(id, _)| *id)
    }

    pub(super) fn change_index(
        &mut self,
        id: TableId,
        change: &IndexChange,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let relation = self.relation(id).ok_or(Reject::UnknownTable(id))?;
        let changed = || Reject::ChangedConcurrently(relation.name().to_owned());
        let mut row = self.indexes.get(&id).cloned().unwrap_or_default();
        match change {
            IndexChange::Create(index) if row.find(&index.name).is_some() => {}
            IndexChange::Create(index) => {
                check_name(&index.name)?;
                let number = row.free_number().ok_or_else(changed)?;
                row.definitions.insert(number, IndexDefinition::clone(index));
            }
            IndexChange::SetHints(hints) => row.hints.clone_from(hints),
            IndexChange::SetConstraintComment { name, text } => {
                return self.set_constraint_comment(id, name, text.as_deref(), step);
            }
            IndexChange::Drop(name) => row.remove(name),
            IndexChange::Rename { name, to } => {
                check_name(to)?;
                row.find(name).ok_or_else(changed)?;
                if self.is_name_taken(relation.schema(), to) {
                    return Err(Reject::TableExists(to.clone()));
                }
                row.rename(name, to);
            }
            IndexChange::SetComment { name, text: Some(text) } => {
                drop(row.comments.insert(name.clone(), text.clone()))
            }
            IndexChange::SetComment { name, text: None } => drop(row.comments.remove(name)),
        }
        if row.fitted_to(relation) != row {
            return Err(changed());
        }
        self.put_indexes(id, row, step);
        Ok(())
    }

    pub(super) fn put_indexes(&mut self, id: TableId, row: RelationIndexes, step: &mut Step) {
        step.changes.touch(RowKey::Indexes(id));
        self.indexes.insert(id, row);
    }
}

fn keys_of(relation: Relation<'_>) -> &[Key] {
    if let Relation::Table(table) = relation { &table.columns.keys } else { &[] }
}
