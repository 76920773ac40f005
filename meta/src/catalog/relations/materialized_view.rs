//! Plain materialized views: reference tables that remember the query which fills them.

use std::fmt;

use hypertide_proto::ids::TableId;
use serde::{Deserialize, Serialize};

use super::{Relation, ViewQuery};
use crate::catalog::{Catalog, Reject, Table, TableChange, apply::Step};

/// The part of a table that makes it a materialized view.
///
/// - The table is a reference table, with one column for each column of the query.
/// - The query obeys the rules of a [`View`](super::View).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MaterializedQuery {
    /// The query. Its columns keep their first names when those of the table are renamed.
    pub query: ViewQuery,
    /// False after WITH NO DATA; the view cannot be read then.
    pub is_populated: bool,
}

/// A change of a materialized view. Names and keys change as those of a table, and it is dropped as a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum MaterializedChange {
    /// Turns a table into a materialized view with the same rows.
    Define(MaterializedQuery),
    /// Records a refresh. The table gets a new version, so that a refresh which began earlier cannot commit older rows.
    Refresh {
        /// See [`MaterializedQuery::is_populated`].
        is_populated: bool,
    },
    /// Moves the view to an existing schema. This also applies to continuous aggregates.
    SetSchema(String),
}

impl fmt::Display for MaterializedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Define(_) => f.write_str("define"),
            Self::Refresh { is_populated } => write!(f, "refresh populated={is_populated}"),
            Self::SetSchema(schema) => write!(f, "set schema {schema}"),
        }
    }
}

impl Catalog {
    pub(super) fn change_materialized(
        &mut self,
        id: TableId,
        change: &MaterializedChange,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let materialized = match change {
            MaterializedChange::SetSchema(schema) => return self.set_view_schema(id, schema, step),
            MaterializedChange::Define(materialized) => {
                self.check_definition(self.existing(id)?, &materialized.query)?;
                materialized.clone()
            }
            &MaterializedChange::Refresh { is_populated } => {
                let old =
                    self.existing(id)?.materialized.as_ref().ok_or(Reject::UnknownTable(id))?;
                MaterializedQuery { query: old.query.clone(), is_populated }
            }
        };
        let mut table = self.altered_table(id, &[])?;
        table.materialized = Some(Box::new(materialized));
        table.oldest = table.version;
        self.put_table(table, step);
        Ok(())
    }

    fn check_definition(&self, table: &Table, query: &ViewQuery) -> Result<(), Reject> {
        if let Some(source) = query.sources.iter().find(|source| !self.has_source(source)) {
            return Err(Reject::ChangedConcurrently(source.name.clone()));
        }
        let fits = table.hypertable().is_none()
            && table.materialized.is_none()
            && table.foreign_keys.is_empty()
            && !table.is_referenced()
            && table.columns.columns.len() == query.columns.len()
            && self.owned_sequences(table.id).next().is_none();
        if !fits {
            return Err(Reject::InvalidSchema(format!(
                "table \"{}\" cannot hold the rows of the materialized view",
                table.name
            )));
        }
        self.check_no_cycle(Relation::Table(table), query)
    }

    fn set_view_schema(
        &mut self,
        id: TableId,
        schema: &str,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let relation = self.existing_relation(id)?;
        if relation.schema() == schema {
            return Ok(());
        }
        self.existing_schema(schema)?;
        let keys = self.table(id).into_iter().flat_map(|table| &table.columns.keys);
        let indexes = self.index_definitions(id).map(|(_, index)| index.name.as_str());
        let taken = keys
            .map(|key| key.name.as_str())
            .chain(indexes)
            .chain([relation.name()])
            .find(|name| self.is_name_taken(schema, name));
        if let Some(name) = taken {
            return Err(Reject::TableExists(name.to_owned()));
        }
        match relation {
            Relation::Table(table) if table.materialized.is_some() => {
                let table = Table { schema: schema.to_owned(), ..self.altered_table(id, &[])? };
                self.put_table(table, step);
            }
            Relation::View(view) => {
                let mut view = view.clone();
                schema.clone_into(&mut view.header.schema);
                self.put_view(view, step);
            }
            Relation::Table(_) | Relation::Sequence(_) => return Err(Reject::UnknownTable(id)),
        }
        Ok(())
    }

    /// Replaces the query of a view of any kind.
    pub(crate) fn put_query(&mut self, id: TableId, query: ViewQuery, step: &mut Step) {
        if let Some(mut view) = self.views.get(&id).cloned() {
            view.query = query;
            return self.put_view(view, step);
        }
        let mut table = self.table(id).expect("the caller has found the view").clone();
        table.materialized.as_mut().expect("the caller has found its query").query = query;
        self.put_table(table, step);
    }
}

impl Table {
    /// Returns true for a materialized view that cannot be read before its next refresh.
    #[must_use]
    pub fn is_unpopulated(&self) -> bool {
        self.materialized.as_ref().is_some_and(|materialized| !materialized.is_populated)
    }

    /// Refuses a change after which a materialized view would no longer have the columns of its query.
    pub(super) fn check_materialized(&self, change: &TableChange) -> Result<(), Reject> {
        if self.materialized.is_some()
            && matches!(change, TableChange::AddColumn { .. } | TableChange::DropColumn { .. })
        {
            return Err(Reject::NotSupported(format!(
                "cannot add or drop columns of materialized view \"{}\"",
                self.name
            )));
        }
        Ok(())
    }
}
