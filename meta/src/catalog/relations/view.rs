//! Views. The catalog keeps the text of a query and the columns that it reads; access nodes give it its meaning.

use std::collections::BTreeSet;

use hypertide_proto::{ids::TableId, row_security::ViewOption, schema::ColumnReference};
use serde::{Deserialize, Serialize};

use super::{Relation, RelationHeader};
use crate::catalog::{Cagg, Catalog, Reject, apply::Step};

/// A view.
///
/// - The relations and columns that it reads exist.
/// - It does not read itself, not even through other views.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct View {
    /// Id; never reused.
    pub id: TableId,
    /// Name and owner.
    pub header: RelationHeader,
    /// The query.
    pub query: ViewQuery,
    /// The store and options of a continuous aggregate; `None` for an ordinary view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cagg: Option<Cagg>,
}

/// A relation that a query defines: a view, a continuous aggregate or a plain materialized view.
#[derive(Clone, Copy, Debug)]
pub struct AnyView<'a> {
    /// Id of the relation.
    pub id: TableId,
    /// The relation.
    pub relation: Relation<'a>,
    /// Its query.
    pub query: &'a ViewQuery,
}

impl<'a> From<&'a View> for AnyView<'a> {
    fn from(view: &'a View) -> Self {
        Self { id: view.id, relation: Relation::View(view), query: &view.query }
    }
}

/// The query of a view.
#[derive(Clone, Debug, PartialEq, Default, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewQuery {
    /// SQL text. It names each relation with its schema, as it was called when the view was defined.
    pub text: String,
    /// Columns of the result.
    pub columns: Vec<ViewColumn>,
    /// The relations that the text names, without those of the system.
    pub sources: Vec<ViewSource>,
    /// The options of an ordinary view.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub options: BTreeSet<ViewOption>,
}

/// A column of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewColumn {
    /// Name, unique within the view.
    pub name: String,
    /// OID of the type in `pg_type`.
    pub type_oid: u32,
    /// Type modifier; -1 if there is none.
    pub type_modifier: i32,
    /// OID of the domain over that type, if the column has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain_oid: Option<u32>,
}

/// A relation that a view reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewSource {
    /// The relation.
    pub relation: TableId,
    /// Its schema in the text.
    pub schema: String,
    /// Its name in the text.
    pub name: String,
    /// The columns that the view may read, in their order in the relation.
    pub columns: Vec<ColumnReference>,
}

impl Catalog {
    /// Returns the plain materialized views, followed by [`Catalog::views`].
    pub fn views_of_any_kind(&self) -> impl Iterator<Item = AnyView<'_>> {
        self.relations().filter_map(Relation::as_view)
    }

    /// Returns the views of the scope, ordered by id.
    pub fn views(&self) -> impl Iterator<Item = &View> {
        self.views.values().filter(|view| self.is_visible(view.id))
    }

    pub(in crate::catalog) fn create_view(
        &mut self,
        header: &RelationHeader,
        query: &ViewQuery,
        or_replace: bool,
        step: &mut Step,
    ) -> Result<(), Reject> {
        if let Some(source) = query.sources.iter().find(|source| !self.has_source(source)) {
            return Err(Reject::ChangedConcurrently(source.name.clone()));
        }
        let view = match self.relation_named(&header.schema, &header.name) {
            Some(Relation::View(old)) if or_replace && old.cagg.is_none() => {
                self.check_replacement(old, query)?;
                View { query: query.clone(), ..old.clone() }
            }
            _ => {
                self.check_new_name(&header.schema, &header.name)?;
                let id = self.next_relation_id();
                View { id, header: header.clone(), query: query.clone(), cagg: None }
            }
        };
        self.put_view(view, step);
        Ok(())
    }

    pub(super) fn rename_view(
        &mut self,
        id: TableId,
        to: &str,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let mut view = self.views.get(&id).ok_or(Reject::UnknownTable(id))?.clone();
        self.check_new_name(&view.header.schema, to)?;
        to.clone_into(&mut view.header.name);
        self.put_view(view, step);
        Ok(())
    }

    /// Returns true if a relation exists with the columns that a view reads.
    pub(in crate::catalog) fn has_source(&self, source: &ViewSource) -> bool {
        self.relation(source.relation).map(Relation::columns).is_some_and(|columns| {
            source.columns.iter().all(|read| columns.iter().any(|own| own.stored == read.stored))
        })
    }

    /// Refuses a new query that would break the readers of the view: it may only add columns at the end.
    fn check_replacement(&self, old: &View, new: &ViewQuery) -> Result<(), Reject> {
        let invalid = |what: String| Err(Reject::InvalidSchema(what));
        if new.columns.len() < old.query.columns.len() {
            return invalid("cannot drop columns from view".to_owned());
        }
        for (before, after) in old.query.columns.iter().zip(&new.columns) {
            let (name, to) = (&before.name, &after.name);
            if name != to {
                return invalid(format!(
                    "cannot change name of view column \"{name}\" to \"{to}\""
                ));
            }
            if before != after {
                return invalid(format!("cannot change data type of view column \"{name}\""));
            }
        }
        self.check_no_cycle(Relation::View(old), new)
    }

    /// Refuses a query for an existing relation that reads this relation, directly or through views.
    pub(super) fn check_no_cycle(
        &self,
        view: Relation<'_>,
        query: &ViewQuery,
    ) -> Result<(), Reject> {
        let readers = self.dependent_views(&[view.id()]);
        let reads_view = |id| id == view.id() || readers.iter().any(|reader| reader.id == id);
        match query.sources.iter().any(|source| reads_view(source.relation)) {
            true => {
                Err(Reject::InvalidSchema(format!("view \"{}\" would read itself", view.name())))
            }
            false => Ok(()),
        }
    }
}
