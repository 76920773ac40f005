//! Foreign keys: their definitions, and the dependencies that they put on the referenced table, the *parent*.
//!
//! Adding one takes two changes in one transaction: `AddReferrer` for the parent, then `AddForeignKey` for the *child*. Each
//! refuses the open writes to its table, since those did not obey the key.

use std::{collections::BTreeSet, fmt};

use hypertide_proto::{
    ids::TableId,
    schema::{Column, Key},
};
use serde::{Deserialize, Serialize};

use super::{dependency::refuse_dependents, table::check_name};
use crate::catalog::{Broken, Catalog, Reject, Table, apply::Step};

/// Maximum number of foreign keys of one table.
pub const FOREIGN_KEYS_MAX: usize = 256;

/// A foreign key of a table.
///
/// - The parent is an ordinary table, and has a unique key of exactly the referenced columns.
/// - [`Table::referenced_by`] of the parent lists the child once for each such key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForeignKey {
    /// Name, unique among the constraints of the child.
    pub name: String,
    /// Version of the child that added the key. The catalog sets it.
    pub added_in: u32,
    /// The referenced table.
    pub parent: TableId,
    /// Pairs of columns, in the order of the definition.
    pub columns: Vec<ColumnPair>,
    /// True for MATCH FULL: either all columns are NULL or none.
    pub matches_full: bool,
    /// Action when a referenced row is deleted.
    pub on_delete: ReferentialAction,
    /// Columns of the child that `on_delete` sets, by their names in chunk stores; empty for all.
    pub set_on_delete: Vec<String>,
    /// Action when a referenced key changes.
    pub on_update: ReferentialAction,
    /// Time of the check.
    pub timing: CheckTiming,
    /// False while rows from before the key may violate it.
    pub is_validated: bool,
}

/// A column of a foreign key and the one that it references, by their names in chunk stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnPair {
    /// Column of the child.
    pub child: String,
    /// Column of the parent.
    pub parent: String,
    /// OID of the type in which their values are compared.
    pub common_type: u32,
}

/// The effect of a removed key on the rows that reference it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ReferentialAction {
    /// An error, unless the key exists again at the time of the check.
    NoAction,
    /// An error at the end of the statement.
    Restrict,
    /// The rows are deleted, or get the new key.
    Cascade,
    /// Their columns become NULL.
    SetNull,
    /// Their columns get the defaults.
    SetDefault,
}

/// The time at which a foreign key is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum CheckTiming {
    /// At the end of each statement.
    NotDeferrable,
    /// The same, unless SET CONSTRAINTS defers it.
    InitiallyImmediate,
    /// At the commit, unless SET CONSTRAINTS says otherwise.
    InitiallyDeferred,
}

/// Identity of a foreign key, which renaming keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForeignKeyId {
    /// The referencing table.
    pub child: TableId,
    /// See [`ForeignKey::added_in`].
    pub added_in: u32,
}

/// A foreign key with both of its tables.
#[derive(Clone, Copy, Debug)]
pub struct TableLink<'a> {
    /// The referencing table.
    pub child: &'a Table,
    /// Its key.
    pub key: &'a ForeignKey,
    /// The referenced table.
    pub parent: &'a Table,
}

impl<'a> TableLink<'a> {
    /// Returns the identity of the key.
    #[must_use]
    pub const fn id(self) -> ForeignKeyId {
        ForeignKeyId { child: self.child.id, added_in: self.key.added_in }
    }

    /// Returns the referencing columns.
    #[must_use]
    pub fn child_columns(self) -> Vec<&'a Column> {
        self.key.columns.iter().map(|pair| stored_column(self.child, &pair.child)).collect()
    }

    /// Returns the referenced columns.
    #[must_use]
    pub fn parent_columns(self) -> Vec<&'a Column> {
        self.key.columns.iter().map(|pair| stored_column(self.parent, &pair.parent)).collect()
    }

    /// Returns the columns that the ON DELETE action names.
    #[must_use]
    pub fn set_on_delete(self) -> Vec<&'a Column> {
        self.key.set_on_delete.iter().map(|name| stored_column(self.child, name)).collect()
    }

    /// Returns the referenced unique key.
    #[must_use]
    pub fn unique_key(self) -> &'a Key {
        self.key.find_unique_key(self.parent).expect("a referenced key cannot be dropped")
    }
}

impl fmt::Display for TableLink<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "constraint {} on table {}", self.key.name, self.child.name)
    }
}

impl fmt::Display for ReferentialAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoAction => "NO ACTION",
            Self::Restrict => "RESTRICT",
            Self::Cascade => "CASCADE",
            Self::SetNull => "SET NULL",
            Self::SetDefault => "SET DEFAULT",
        })
    }
}

impl ForeignKey {
    fn find_unique_key<'a>(&self, parent: &'a Table) -> Option<&'a Key> {
        let referenced: BTreeSet<&String> = self.columns.iter().map(|pair| &pair.parent).collect();
        let mut keys = parent.columns.keys.iter().filter(|key| key.is_total());
        keys.find(|key| key.columns.iter().collect::<BTreeSet<_>>() == referenced)
    }

    fn fits(&self, child: &Table, parent: &Table) -> bool {
        let mut own = self.columns.iter().map(|pair| &pair.child).chain(&self.set_on_delete);
        own.all(|name| child.columns.column_stored_as(name).is_some())
            && self.find_unique_key(parent).is_some()
            && parent.hypertable().is_none()
            && parent.referenced_by.contains(&child.id)
    }
}

impl Table {
    /// Returns true if a foreign key references the table.
    #[must_use]
    pub const fn is_referenced(&self) -> bool {
        !self.referenced_by.is_empty()
    }

    /// Returns the names of the keys, checks and foreign keys.
    pub fn constraint_names(&self) -> impl Iterator<Item = &str> {
        let keys = self.columns.keys.iter().map(|key| key.name.as_str());
        keys.chain(self.columns.checks.iter().map(|check| check.name.as_str()))
            .chain(self.foreign_keys.iter().map(|key| key.name.as_str()))
    }

    pub(super) fn foreign_key_added_in(&self, version: u32) -> Option<&ForeignKey> {
        self.foreign_keys.iter().find(|key| key.added_in == version)
    }

    pub(super) fn set_timing(&mut self, added_in: u32, timing: CheckTiming) -> Result<(), Reject> {
        let key = self.foreign_keys.iter_mut().find(|key| key.added_in == added_in);
        key.ok_or_else(|| Reject::ChangedConcurrently(self.name.clone()))?.timing = timing;
        Ok(())
    }

    pub(super) fn validate_foreign_key(&mut self, added_in: u32) -> Result<(), Reject> {
        let key = self.foreign_keys.iter_mut().find(|key| key.added_in == added_in);
        key.ok_or_else(|| Reject::ChangedConcurrently(self.name.clone()))?.is_validated = true;
        Ok(())
    }
}

impl Catalog {
    /// Returns the foreign key with this identity.
    #[must_use]
    pub fn foreign_key(&self, id: ForeignKeyId) -> Option<TableLink<'_>> {
        let child = self.table(id.child)?;
        Some(self.link(child, child.foreign_key_added_in(id.added_in)?))
    }

    /// Returns all foreign keys. Visits every table.
    pub fn foreign_keys(&self) -> impl Iterator<Item = TableLink<'_>> {
        self.tables().flat_map(|child| self.foreign_keys_of(child))
    }

    /// Returns the foreign keys of a table of this catalog.
    pub fn foreign_keys_of<'a>(&'a self, child: &'a Table) -> impl Iterator<Item = TableLink<'a>> {
        child.foreign_keys.iter().map(move |key| self.link(child, key))
    }

    /// Returns the foreign keys that reference a table.
    #[must_use]
    pub fn foreign_keys_to(&self, parent: TableId) -> Vec<TableLink<'_>> {
        let children: BTreeSet<_> =
            self.table(parent).into_iter().flat_map(|table| &table.referenced_by).collect();
        let children = children.into_iter().filter_map(|id| self.table(*id));
        children
            .flat_map(|child| self.foreign_keys_of(child))
            .filter(|link| link.key.parent == parent)
            .collect()
    }

    /// Returns the foreign keys by which other tables reference one of these.
    #[must_use]
    pub fn foreign_keys_into(&self, tables: &[TableId]) -> Vec<TableLink<'_>> {
        let links = tables.iter().flat_map(|id| self.foreign_keys_to(*id));
        links.filter(|link| !tables.contains(&link.child.id)).collect()
    }

    /// Returns the foreign keys that lose their unique key if a table becomes `after`.
    #[must_use]
    pub fn foreign_keys_broken_by(&self, after: &Table) -> Vec<TableLink<'_>> {
        let mut links = self.foreign_keys_to(after.id);
        links.retain(|link| {
            let stays = link.child.id != after.id
                || after.foreign_key_added_in(link.key.added_in).is_some();
            stays && link.key.find_unique_key(after).is_none()
        });
        links
    }

    fn link<'a>(&'a self, child: &'a Table, key: &'a ForeignKey) -> TableLink<'a> {
        TableLink {
            child,
            key,
            parent: self.table(key.parent).expect("a referenced table cannot be dropped"),
        }
    }

    pub(super) fn add_foreign_key(
        &self,
        child: &mut Table,
        key: &ForeignKey,
    ) -> Result<(), Reject> {
        let parent = self.existing(key.parent)?;
        if !key.fits(child, parent) || child.foreign_key_added_in(child.version).is_some() {
            return Err(Reject::ChangedConcurrently(parent.name.clone()));
        }
        if child.foreign_keys.len() >= FOREIGN_KEYS_MAX {
            return Err(Reject::NotSupported(format!(
                "a table can have at most {FOREIGN_KEYS_MAX} foreign keys"
            )));
        }
        child.foreign_keys.push(ForeignKey { added_in: child.version, ..key.clone() });
        Ok(())
    }

    pub(super) fn enable_foreign_keys(&self, table: &mut Table, is_enabled: bool) {
        let links = self.foreign_keys_of(table).chain(self.foreign_keys_into(&[table.id]));
        table.disabled_keys = links.filter(|_| !is_enabled).map(TableLink::id).collect();
    }

    /// Refuses a changed table whose foreign keys have bad names, or which lacks a unique key that is referenced.
    pub(super) fn check_altered_links(&self, after: &Table) -> Result<(), Reject> {
        for ForeignKey { name, .. } in &after.foreign_keys {
            check_name(name)?;
            if after.constraint_names().filter(|other| other == name).count() > 1 {
                return Err(Reject::ConstraintExists {
                    table: after.name.clone(),
                    name: name.clone(),
                });
            }
        }
        let broken = self.foreign_keys_broken_by(after);
        let Some(first) = broken.first() else { return Ok(()) };
        let mut columns = first.parent_columns().into_iter();
        let object = match columns
            .find(|column| after.columns.column_stored_as(column.stored_name()).is_none())
        {
            Some(column) => format!("column {} of table {}", column.name, after.name),
            None => format!("constraint {} on table {}", first.unique_key().name, after.name),
        };
        refuse_dependents(object, broken.iter().map(TableLink::to_string).collect())
    }

    /// Updates the parents of the foreign keys that a table had `before` it was altered or dropped, and now lacks.
    pub(crate) fn unlink_parents(&mut self, before: &Table, step: &mut Step) {
        for key in &before.foreign_keys {
            let stays = self
                .table(before.id)
                .is_some_and(|now| now.foreign_key_added_in(key.added_in).is_some());
            // The same command may have dropped the parent.
            if let Some(mut parent) = self.table(key.parent).filter(|_| !stays).cloned()
                && let Some(at) = parent.referenced_by.iter().position(|id| *id == before.id)
            {
                parent.referenced_by.remove(at);
                self.put_table(parent, step);
            }
        }
    }

    /// Refuses to truncate a parent without its children.
    pub(super) fn check_truncated_links(&self, tables: &[TableId]) -> Result<(), Reject> {
        self.foreign_keys_into(tables).first().map_or(Ok(()), |link| {
            Err(Reject::TruncatesParent {
                child: link.child.name.clone(),
                parent: link.parent.name.clone(),
            })
        })
    }

    /// Refuses to make a parent a hypertable.
    pub(super) fn check_unreferenced(&self, table: &Table) -> Result<(), Reject> {
        self.foreign_keys_to(table.id).first().map_or(Ok(()), |link| {
            Err(Reject::NotSupported(format!(
                "table \"{}\" cannot become a hypertable, because {link} references it",
                table.name
            )))
        })
    }

    /// Checks the invariants of [`ForeignKey`].
    pub(crate) fn check_foreign_keys(&self) -> Result<(), Broken> {
        for child in self.all_tables() {
            let fits = |key: &ForeignKey| {
                self.table(key.parent).is_some_and(|parent| key.fits(child, parent))
            };
            if !child.foreign_keys.iter().all(fits) {
                return Err(Broken {
                    rule: "a foreign key references a unique key",
                    what: child.to_string(),
                });
            }
        }
        Ok(())
    }
}

fn stored_column<'a>(table: &'a Table, stored: &str) -> &'a Column {
    table.columns.column_stored_as(stored).expect("a foreign key ends with its columns")
}
