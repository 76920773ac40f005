//! Relations: tables, views and sequences. They share their ids and one namespace in each schema, as in PostgreSQL.
//!
//! This module has the commands for views, sequences and comments ([`RelationChange`]), and the dependencies among relations:
//!
//! - A relation or column that a view reads cannot be dropped without the view.
//! - A sequence that the default of a column calls cannot be dropped without that default.
//! - A sequence that a column owns is dropped with the column.

pub(super) mod alter;
pub(super) mod compression;
pub(super) mod constraint_trial;
mod dependency;
mod derived_time;
pub(super) mod dimension;
pub(super) mod foreign_key;
pub(super) mod hypertable;
pub(super) mod job;
mod materialized_view;
mod sequence;
mod series_columns;
mod set_schema;
pub(super) mod table;
pub(super) mod trigger;
mod view;

use std::fmt;

use hypertide_proto::{ids::TableId, schema::ColumnReference};
use serde::{Deserialize, Serialize};

use self::table::check_name;
pub use self::{
    materialized_view::{MaterializedChange, MaterializedQuery},
    sequence::{OwningColumn, Sequence, SequenceMove, SequenceOptions, SequencePosition},
    view::{AnyView, View, ViewColumn, ViewQuery, ViewSource},
};
use super::{CaggChange, Catalog, Outcome, Reject, RowKey, Table, apply::Step, display::list};

/// Key of the comment on a relation itself, among those on its columns. No column has an empty name.
const WHOLE_RELATION: &str = "";

/// A relation of any kind.
#[derive(Clone, Copy, Debug)]
pub enum Relation<'a> {
    /// A hypertable, a reference table or a plain materialized view.
    Table(&'a Table),
    /// A view.
    View(&'a View),
    /// A sequence.
    Sequence(&'a Sequence),
}

/// Name and owner of a view or a sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RelationHeader {
    /// Schema of the name.
    pub schema: String,
    /// Name, unique among the relations of the schema.
    pub name: String,
    /// User who created the relation.
    pub owner: String,
}

/// A change of views, sequences or comments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RelationChange {
    /// Creates a view.
    CreateView {
        /// Its name and owner.
        header: RelationHeader,
        /// Its query.
        query: ViewQuery,
        /// True to replace the query of an existing view of that name.
        or_replace: bool,
    },
    /// Renames a view.
    RenameView {
        /// The view.
        view: TableId,
        /// Its new name.
        to: String,
    },
    /// Drops views, also materialized ones. If another view reads one of them, none is dropped.
    DropViews(Vec<TableId>),
    /// Creates or alters a continuous aggregate.
    Cagg(CaggChange),
    /// Changes a materialized view.
    Materialized(TableId, MaterializedChange),
    /// Creates a sequence.
    CreateSequence {
        /// Its name and owner.
        header: RelationHeader,
        /// Its options.
        options: SequenceOptions,
        /// The column with which it is dropped.
        owned_by: Option<OwningColumn>,
    },
    /// Replaces the options of a sequence.
    AlterSequence {
        /// The sequence.
        sequence: TableId,
        /// Its new options.
        options: SequenceOptions,
        /// The column with which it is dropped.
        owned_by: Option<OwningColumn>,
        /// The next value to return; `None` to go on after the last one.
        restart: Option<i64>,
    },
    /// Renames a sequence, also in the defaults that call it.
    RenameSequence {
        /// The sequence.
        sequence: TableId,
        /// Its new name.
        to: String,
    },
    /// Drops sequences. If a default calls one of them, none is dropped.
    DropSequences(Vec<TableId>),
    /// Sets or removes a comment.
    SetComment {
        /// The relation.
        relation: TableId,
        /// Name of its column; `None` for the relation itself.
        column: Option<String>,
        /// The comment; `None` to remove it.
        text: Option<String>,
    },
}

impl<'a> Relation<'a> {
    /// Returns the id, which is never reused.
    #[must_use]
    pub const fn id(self) -> TableId {
        match self {
            Self::Table(Table { id, .. })
            | Self::View(View { id, .. })
            | Self::Sequence(Sequence { id, .. }) => *id,
        }
    }

    /// Returns the schema of the name.
    #[must_use]
    pub fn schema(self) -> &'a str {
        match self {
            Self::Table(table) => &table.schema,
            Self::View(View { header, .. }) | Self::Sequence(Sequence { header, .. }) => {
                &header.schema
            }
        }
    }

    /// Returns the name without its schema.
    #[must_use]
    pub fn name(self) -> &'a str {
        match self {
            Self::Table(table) => &table.name,
            Self::View(View { header, .. }) | Self::Sequence(Sequence { header, .. }) => {
                &header.name
            }
        }
    }

    /// Returns the name of the role that owns the relation.
    #[must_use]
    pub fn owner(self) -> &'a str {
        match self {
            Self::Table(table) => &table.owner,
            Self::View(View { header, .. }) | Self::Sequence(Sequence { header, .. }) => {
                &header.owner
            }
        }
    }

    /// Returns `table`, `view`, `materialized view` or `sequence`.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Table(Table { materialized: Some(_), .. })
            | Self::View(View { cagg: Some(_), .. }) => "materialized view",
            Self::Table(_) => "table",
            Self::View(_) => "view",
            Self::Sequence(_) => "sequence",
        }
    }

    /// Returns the relation with its query; `None` unless it is a view of some kind.
    #[must_use]
    pub fn as_view(self) -> Option<AnyView<'a>> {
        let query = match self {
            Self::Table(table) => &table.materialized.as_ref()?.query,
            Self::View(view) => &view.query,
            Self::Sequence(_) => return None,
        };
        Some(AnyView { id: self.id(), relation: self, query })
    }

    /// Returns the columns under their current names. Those of a view cannot be renamed, and those of a sequence are not
    /// part of the catalog.
    #[must_use]
    pub fn columns(self) -> Vec<ColumnReference> {
        let of_view = |column: &ViewColumn| ColumnReference {
            name: column.name.clone(),
            stored: column.name.clone(),
        };
        match self {
            Self::Table(table) => {
                table.columns.columns.iter().map(|column| column.reference()).collect()
            }
            Self::View(view) => view.query.columns.iter().map(of_view).collect(),
            Self::Sequence(_) => Vec::new(),
        }
    }
}

impl fmt::Display for Relation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name())
    }
}

impl fmt::Display for RelationChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateView { header, .. } => {
                write!(f, "create view {}.{}", header.schema, header.name)
            }
            Self::RenameView { view, to } => write!(f, "rename view {view} to {to}"),
            Self::Cagg(change) => change.fmt(f),
            Self::Materialized(view, change) => write!(f, "materialized view {view}: {change}"),
            Self::DropViews(views) => write!(f, "drop views {}", list(views)),
            Self::CreateSequence { header, .. } => {
                write!(f, "create sequence {}.{}", header.schema, header.name)
            }
            Self::AlterSequence { sequence, .. } => write!(f, "alter sequence {sequence}"),
            Self::RenameSequence { sequence, to } => {
                write!(f, "rename sequence {sequence} to {to}")
            }
            Self::DropSequences(sequences) => write!(f, "drop sequences {}", list(sequences)),
            Self::SetComment { relation, .. } => write!(f, "comment on {relation}"),
        }
    }
}

impl Catalog {
    /// Returns the relation with this id.
    #[must_use]
    pub fn relation(&self, id: TableId) -> Option<Relation<'_>> {
        let table = self.tables.get(&id).map(Relation::Table);
        let view = || self.views.get(&id).map(Relation::View);
        table.or_else(view).or_else(|| self.sequence(id).map(Relation::Sequence))
    }

    /// Returns the relation with this schema and name.
    #[must_use]
    pub fn relation_named(&self, schema: &str, name: &str) -> Option<Relation<'_>> {
        self.relation(*self.index.names.get(&self.name_key(schema, name))?)
    }

    /// Returns the tables, then the views, then the sequences of the scope.
    pub fn relations(&self) -> impl Iterator<Item = Relation<'_>> {
        let tables = self.tables().map(Relation::Table);
        tables
            .chain(self.views().map(Relation::View))
            .chain(self.sequences().map(Relation::Sequence))
    }

    /// Returns the comment on a relation.
    #[must_use]
    pub fn comment(&self, relation: TableId) -> Option<&str> {
        self.column_comment(relation, WHOLE_RELATION)
    }

    /// Returns the comment on the column with this name in chunk stores.
    #[must_use]
    pub fn column_comment(&self, relation: TableId, stored: &str) -> Option<&str> {
        self.comments.get(&relation)?.get(stored).map(String::as_str)
    }

    /// Applies a change of views, sequences or comments.
    pub(crate) fn change_relation(
        &mut self,
        change: &RelationChange,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        match change {
            RelationChange::CreateView { header, query, or_replace } => {
                self.create_view(header, query, *or_replace, step)
            }
            RelationChange::Cagg(change) => self.change_cagg(change, step),
            RelationChange::Materialized(view, change) => {
                self.change_materialized(*view, change, step)
            }
            RelationChange::RenameView { view, to } => self.rename_view(*view, to, step),
            RelationChange::DropViews(ids) | RelationChange::DropSequences(ids) => {
                self.drop_others(ids, step)
            }
            RelationChange::CreateSequence { header, options, owned_by } => {
                self.create_sequence(header, *options, owned_by.as_ref(), step)
            }
            RelationChange::AlterSequence { sequence, options, owned_by, restart } => {
                self.alter_sequence(*sequence, *options, owned_by.as_ref(), *restart, step)
            }
            RelationChange::RenameSequence { sequence, to } => {
                let schema = self.existing_relation(*sequence)?.schema().to_owned();
                if self.is_name_taken(&schema, to) {
                    return Err(Reject::TableExists(to.clone()));
                }
                self.move_sequence_name(*sequence, &schema, to, step)
            }
            RelationChange::SetComment { relation, column, text } => {
                self.set_comment(*relation, column.as_deref(), text.as_deref(), step)
            }
        }?;
        Ok(Outcome::Done)
    }

    /// Refuses a name that is invalid, or that a relation has.
    pub(crate) fn check_new_name(&self, schema: &str, name: &str) -> Result<(), Reject> {
        check_name(schema)?;
        check_name(name)?;
        self.check_temp_name(schema)?;
        match self.relation_named(schema, name) {
            Some(_) => Err(Reject::TableExists(name.to_owned())),
            None if self.user_type_named(schema, name).is_some() => {
                Err(Reject::TypeExists(name.to_owned()))
            }
            None => Ok(()),
        }
    }

    /// Gives the views and sequences of some roles to another one.
    pub(crate) fn reassign_others(&mut self, from: &[String], to: &str, step: &mut Step) {
        let before = self.clone();
        let given = |header: &RelationHeader| {
            from.contains(&header.owner)
                .then(|| RelationHeader { owner: to.to_owned(), ..header.clone() })
        };
        for view in before.views() {
            if let Some(header) = given(&view.header) {
                self.put_view(View { header, ..view.clone() }, step);
            }
        }
        for sequence in before.sequences() {
            if let Some(header) = given(&sequence.header) {
                self.put_sequence(Sequence { header, ..sequence.clone() }, step);
            }
        }
    }

    /// Assigns the id of a new relation.
    pub(crate) fn next_relation_id(&mut self) -> TableId {
        self.counters.table = self.counters.table.next();
        self.counters.table
    }

    /// Returns the relation with this id, or a refusal.
    fn existing_relation(&self, id: TableId) -> Result<Relation<'_>, Reject> {
        self.relation(id).ok_or(Reject::UnknownTable(id))
    }

    /// Returns the name in chunk stores of a relation's column, or a refusal.
    fn stored_name(&self, relation: TableId, column: &str) -> Result<String, Reject> {
        let relation = self.existing_relation(relation)?;
        let found = relation.columns().into_iter().find(|known| known.name == column);
        let missing =
            || Reject::NoColumn { table: relation.name().to_owned(), column: column.to_owned() };
        found.map(|column| column.stored).ok_or_else(missing)
    }

    /// Drops views or sequences.
    fn drop_others(&mut self, ids: &[TableId], step: &mut Step) -> Result<(), Reject> {
        for id in ids {
            if let Relation::Table(Table { materialized: None, .. }) =
                self.existing_relation(*id)?
            {
                return Err(Reject::UnknownTable(*id));
            }
        }
        self.check_unused(ids)?;
        let chunks: Vec<_> =
            ids.iter().flat_map(|id| self.chunks_of(*id)).map(|chunk| chunk.id).collect();
        self.remove_chunks(&chunks, step);
        ids.iter().for_each(|id| self.remove_relation(*id, step));
        Ok(())
    }

    fn set_comment(
        &mut self,
        relation: TableId,
        column: Option<&str>,
        text: Option<&str>,
        step: &mut Step,
    ) -> Result<(), Reject> {
        self.existing_relation(relation)?;
        let key = match column {
            Some(column) => self.stored_name(relation, column)?,
            None => WHOLE_RELATION.to_owned(),
        };
        let comments = self.comments.entry(relation).or_default();
        match text {
            Some(text) => comments.insert(key, text.to_owned()),
            None => comments.remove(&key),
        };
        step.changes.touch(RowKey::Comments(relation));
        Ok(())
    }
}
