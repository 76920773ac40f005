//! Comments on constraints. They are kept in the row of the table's indexes, so that they change no table version.

use hypertide_proto::ids::TableId;

use crate::catalog::{Catalog, Reject, RowKey, Table, TableChange, apply::Step};

impl Catalog {
    /// Returns the comment on a constraint of a table.
    #[must_use]
    pub fn constraint_comment(&self, table: TableId, name: &str) -> Option<&str> {
        self.indexes.get(&table)?.constraint_comments.get(name).map(String::as_str)
    }

    pub(super) fn set_constraint_comment(
        &mut self,
        id: TableId,
        name: &str,
        text: Option<&str>,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let table = self.table(id).ok_or(Reject::UnknownTable(id))?;
        if !has_constraint(table, name) {
            return Err(Reject::ChangedConcurrently(table.name.clone()));
        }
        let comments = &mut self.indexes.entry(id).or_default().constraint_comments;
        match text {
            Some(text) => comments.insert(name.to_owned(), text.to_owned()),
            None => comments.remove(name),
        };
        step.changes.touch(RowKey::Indexes(id));
        Ok(())
    }

    /// Renames and drops comments with their constraints, after these changes were applied to a table.
    pub(crate) fn adapt_constraint_comments(
        &mut self,
        id: TableId,
        changes: &[TableChange],
        step: &mut Step,
    ) {
        let row = self.indexes.get(&id).filter(|row| !row.constraint_comments.is_empty());
        let Some(mut row) = row.cloned() else { return };
        let comments = &mut row.constraint_comments;
        for change in changes {
            if let TableChange::DropConstraint { name, .. } = change {
                comments.remove(name);
            } else if let TableChange::RenameConstraint { name, to } = change
                && let Some(text) = comments.remove(name)
            {
                comments.insert(to.clone(), text);
            }
        }
        let table = self.table(id).expect("the caller has put the table");
        comments.retain(|name, _| has_constraint(table, name));
        self.indexes.insert(id, row);
        step.changes.touch(RowKey::Indexes(id));
    }
}

fn has_constraint(table: &Table, name: &str) -> bool {
    table.columns.keys.iter().any(|key| key.name == name)
        || table.columns.checks.iter().any(|check| check.name == name)
        || table.foreign_keys.iter().any(|key| key.name == name)
}
