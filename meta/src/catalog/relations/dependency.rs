//! Dependencies among relations. Only DDL asks for them, so they have no index: each question visits all views or tables.
//! The answers include the temporary relations of other sessions.

use std::collections::BTreeSet;

use hypertide_proto::{ids::TableId, schema::Column};

use super::{AnyView, Relation, Sequence};
use crate::catalog::{Catalog, Reject, Table};

impl Catalog {
    /// Returns the other views that read one of these relations, directly or through views.
    #[must_use]
    pub fn dependent_views(&self, relations: &[TableId]) -> Vec<AnyView<'_>> {
        let mut reached: BTreeSet<TableId> = relations.iter().copied().collect();
        let mut found = Vec::new();
        loop {
            let known = found.len();
            for view in self.all_relations().filter_map(Relation::as_view) {
                let reads =
                    view.query.sources.iter().any(|source| reached.contains(&source.relation));
                if reads && reached.insert(view.id) {
                    found.push(view);
                }
            }
            if found.len() == known {
                return found;
            }
        }
    }

    /// Returns the views that read the column of a table with this name in chunk stores.
    pub fn views_reading_column(
        &self,
        table: TableId,
        stored: &str,
    ) -> impl Iterator<Item = AnyView<'_>> {
        self.all_relations().filter_map(Relation::as_view).filter(move |view| {
            let sources = view.query.sources.iter().filter(|source| source.relation == table);
            sources.flat_map(|source| &source.columns).any(|column| column.stored == stored)
        })
    }

    /// Returns the columns whose defaults call a sequence, with their tables.
    pub fn dependent_defaults(
        &self,
        sequence: &Sequence,
    ) -> impl Iterator<Item = (&Table, &Column)> + use<'_> {
        let call = sequence.next_value_call();
        let scope = self.scope_of(sequence.id);
        let columns = self
            .all_tables()
            .filter(move |table| self.scope_of(table.id).includes(scope))
            .flat_map(|table| table.columns.columns.iter().map(move |column| (table, column)));
        columns.filter(move |(_, column)| {
            column.default.as_ref().is_some_and(|default| default.contains(&call))
        })
    }

    /// Returns these relations and the sequences that they own.
    #[must_use]
    pub fn with_owned_sequences(&self, relations: &[TableId]) -> Vec<TableId> {
        let owned = relations.iter().flat_map(|id| self.owned_sequences(*id));
        relations.iter().copied().chain(owned.map(|(sequence, _)| sequence.id)).collect()
    }

    /// Refuses to drop relations that others depend on.
    pub(crate) fn check_unused(&self, dropped: &[TableId]) -> Result<(), Reject> {
        self.check_stores_unused(dropped)?;
        for relation in dropped.iter().filter_map(|id| self.relation(*id)) {
            let readers = self.dependent_views(&[relation.id()]).into_iter();
            let readers = readers.filter(|view| !dropped.contains(&view.id));
            let mut dependents: Vec<String> =
                readers.map(|view| view.relation.to_string()).collect();
            if let Relation::Sequence(sequence) = relation {
                let defaults = self
                    .dependent_defaults(sequence)
                    .filter(|(table, _)| !dropped.contains(&table.id));
                dependents.extend(defaults.map(default_name));
                dependents
                    .extend(self.domains_calling(sequence).iter().map(|(own, _)| own.to_string()));
            }
            let routines = self.all_routines().filter(|user| user.uses_relation(relation.id()));
            dependents.extend(routines.map(ToString::to_string));
            let policies = self.policies_reading(&[relation.id()]);
            dependents.extend(
                policies
                    .iter()
                    .filter(|own| !dropped.contains(&own.table.id))
                    .map(ToString::to_string),
            );
            let links = self.foreign_keys_to(relation.id());
            let links = links.iter().filter(|link| !dropped.contains(&link.child.id));
            dependents.extend(links.map(ToString::to_string));
            refuse_dependents(relation.to_string(), dependents)?;
        }
        Ok(())
    }

    /// Refuses a change of a table that drops a column which others depend on. Returns the sequences that the dropped
    /// columns own.
    pub(crate) fn check_dropped_columns(
        &self,
        before: &Table,
        after: &Table,
    ) -> Result<Vec<TableId>, Reject> {
        let is_dropped = |stored: &str| after.columns.column_stored_as(stored).is_none();
        let mut sequences = Vec::new();
        for column in
            before.columns.columns.iter().filter(|column| is_dropped(column.stored_name()))
        {
            let stored = column.stored_name();
            let views = self.views_reading_column(before.id, stored);
            let mut dependents: Vec<String> = views.map(|view| view.relation.to_string()).collect();
            let routines = self.all_routines().filter(|user| user.uses_column(before.id, stored));
            dependents.extend(routines.map(ToString::to_string));
            dependents
                .extend(self.policies_reading_column(before.id, stored).map(|own| own.to_string()));
            let generated = after.columns.columns.iter();
            let generated = generated.filter(|other| {
                other.generation_expression().is_some_and(|value| value.reads(stored))
            });
            dependents.extend(generated.map(|other| column_name(after, other)));
            dependents.extend(after.triggers_using(stored).map(|trigger| trigger.title(after)));
            for (sequence, _) in
                self.owned_sequences(before.id).filter(|(_, owner)| owner.stored == stored)
            {
                let defaults = self.dependent_defaults(sequence);
                let kept = defaults.filter(|(table, other)| {
                    table.id != before.id || !is_dropped(other.stored_name())
                });
                dependents.extend(kept.map(default_name));
                dependents
                    .extend(self.domains_calling(sequence).iter().map(|(own, _)| own.to_string()));
                let readers = self.dependent_views(&[sequence.id]).into_iter();
                dependents.extend(readers.map(|view| view.relation.to_string()));
                sequences.push(sequence.id);
            }
            refuse_dependents(column_name(before, column), dependents)?;
        }
        Ok(sequences)
    }
}

pub(super) fn refuse_dependents(object: String, dependents: Vec<String>) -> Result<(), Reject> {
    if dependents.is_empty() { Ok(()) } else { Err(Reject::HasDependents { object, dependents }) }
}

fn column_name(table: &Table, column: &Column) -> String {
    format!("column {} of table {}", column.name, table.name)
}

fn default_name((table, column): (&Table, &Column)) -> String {
    format!("default value for {}", column_name(table, column))
}
