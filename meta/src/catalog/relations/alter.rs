//! ALTER TABLE: changes of a table's columns, constraints and name.
//!
//! Chunk stores know a column by a name that never changes, whatever the column is called later, and no other column of
//! the table ever gets that name. Rows of any age are therefore read correctly, and values of a dropped column never
//! reappear. So rows that were built for older columns may still be committed after a change, unless the change forbids
//! what was allowed before.

mod column_type;

use std::fmt;

use hypertide_proto::{
    ids::{TableId, TxnId},
    schema::{CheckConstraint, Column, ColumnDomain, ColumnType, Generated, Key},
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, CheckTiming, ConstraintTrial, Dimension, ForeignKey, Outcome, Reject, Rule,
    SecurityChange, Table, TriggerChange,
    apply::Step,
    relations::table::{check_name, invalid_schema},
};

/// A change of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TableChange {
    /// Adds a column at the end. Existing rows have the value [`Column::older`] in it.
    AddColumn {
        /// The column.
        column: Column,
        /// True to accept an existing column of that name instead of refusing the change.
        if_not_exists: bool,
    },
    /// Drops a column.
    DropColumn {
        /// Its name.
        column: String,
        /// True to accept that the column does not exist instead of refusing the change.
        if_exists: bool,
    },
    /// Renames a column.
    RenameColumn {
        /// Its name.
        column: String,
        /// Its new name.
        to: String,
    },
    /// Renames the table.
    Rename {
        /// Its new name.
        to: String,
    },
    /// Sets the default value for new rows.
    SetDefault {
        /// The column.
        column: String,
        /// SQL text of the expression; `None` for NULL.
        default: Option<String>,
    },
    /// Adds a key. The caller must have checked that existing rows satisfy it.
    AddKey {
        /// The key, with its columns by their current names.
        key: Key,
    },
    /// Adds a check. Unless it is unvalidated, the caller must have checked that existing rows satisfy it.
    AddCheck {
        /// The check. Its columns are found by their current names.
        check: CheckConstraint,
    },
    /// Drops a constraint.
    #[serde(rename = "DropKey")]
    DropConstraint {
        /// Its name.
        name: String,
        /// True to accept that the constraint does not exist instead of refusing the change.
        if_exists: bool,
    },
    /// Renames a constraint.
    RenameConstraint {
        /// Its name.
        name: String,
        /// Its new name.
        to: String,
    },
    /// Allows or forbids NULL. Before forbidding it, the caller must have checked the existing rows.
    SetNullable {
        /// The column.
        column: String,
        /// True to allow NULL.
        nullable: bool,
    },
    /// Puts constraints on trial until the next change of the table.
    BeginTrial(Box<ConstraintTrial>),
    /// Refuses the changes unless the trial of this owner has lasted until now.
    EndTrial(TxnId),
    /// Announces a foreign key of another table, or of the same one, that references this table.
    AddReferrer(TableId),
    /// Adds a foreign key that was announced to its parent; at most one in a command.
    AddForeignKey(Box<ForeignKey>),
    /// Records that all rows satisfy the foreign key which this version of the table added.
    ValidateForeignKey(u32),
    /// Records that all rows satisfy this check.
    ValidateCheck(CheckConstraint),
    /// Changes the type of a column. Unless that only widens, the table must have no chunks.
    SetType {
        /// The column.
        column: String,
        /// Its new type.
        column_type: ColumnType,
        /// The views that mention the name of the column. The caller has found that none reads it.
        views: Vec<TableId>,
    },
    /// Gives the column of this name a domain over its type, or none. The caller checks the existing rows.
    SetDomain(String, Option<Box<ColumnDomain>>),
    /// Changes the source of a column's values in new rows.
    SetGeneration {
        /// The column.
        column: String,
        /// Its identity or expression.
        generated: Option<Generated>,
        /// The call of an identity's sequence.
        default: Option<String>,
    },
    /// Changes the time at which a foreign key is checked.
    SetTiming {
        /// See [`ForeignKey::added_in`].
        added_in: u32,
        /// The new time.
        timing: CheckTiming,
    },
    /// Creates, alters or drops the trigger with this name.
    Trigger(String, TriggerChange),
    /// Turns the foreign keys from and to the table on or off, for changes of its own rows.
    EnableForeignKeys(bool),
    /// Changes its row security.
    Security(SecurityChange),
}

impl fmt::Display for TableChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddColumn { column, .. } => {
                write!(f, "add {} {}", column.name, column.column_type)
            }
            Self::DropColumn { column, .. } => write!(f, "drop {column}"),
            Self::RenameColumn { column, to } => write!(f, "rename {column} to {to}"),
            Self::Rename { to } => write!(f, "rename to {to}"),
            Self::SetDefault { column, default: Some(text) } => {
                write!(f, "default {column} {text}")
            }
            Self::SetDefault { column, .. } => write!(f, "default {column} none"),
            Self::AddKey { key } => write!(f, "add key {}", key.name),
            Self::AddCheck { check } => write!(f, "add check {}", check.name),
            Self::DropConstraint { name, .. } => write!(f, "drop constraint {name}"),
            Self::RenameConstraint { name, to } => write!(f, "rename constraint {name} to {to}"),
            Self::SetNullable { column, nullable } => write!(f, "nullable {column} {nullable}"),
            Self::Trigger(name, change) => write!(f, "trigger {name} {change}"),
            Self::EnableForeignKeys(is_enabled) => write!(f, "enable foreign keys {is_enabled}"),
            Self::Security(_) => write!(f, "row security"),
            Self::BeginTrial(trial) => write!(f, "begin trial {}", trial.owner),
            Self::EndTrial(owner) => write!(f, "end trial {owner}"),
            Self::AddReferrer(child) => write!(f, "add referrer {child}"),
            Self::AddForeignKey(key) => write!(f, "add foreign key {}", key.name),
            Self::ValidateCheck(check) => write!(f, "validate check {}", check.name),
            Self::SetType { column, column_type, .. } => write!(f, "type {column} {column_type}"),
            Self::SetDomain(column, _) => write!(f, "domain {column}"),
            Self::SetGeneration { column, .. } => write!(f, "generation {column}"),
            Self::SetTiming { added_in, .. } => write!(f, "timing of foreign key of v{added_in}"),
            Self::ValidateForeignKey(version) => write!(f, "validate foreign key of v{version}"),
        }
    }
}

impl Catalog {
    /// Alters a table. The changes are applied in order; if one is refused, none is applied.
    pub(crate) fn alter_table(
        &mut self,
        id: TableId,
        changes: &[TableChange],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let before = &self.existing(id)?.clone();
        let mut table = self.altered_table(id, changes)?;
        let sequences = self.check_dropped_columns(before, &table)?;
        table.columns.check().map_err(invalid_schema)?;
        self.check_column_types(&table.columns)?;
        self.check_altered_links(&table)?;
        let same = Table { version: before.version, ..table.clone() } == *before;
        if same {
            return Ok(Outcome::Table(Box::new(before.clone()), false));
        }
        if table.clone().for_writers().is_stricter_than(&before.clone().for_writers()) {
            // Rows that were checked against the earlier rules may violate the new ones.
            table.oldest = table.version;
        }
        self.put_table(table.clone(), step);
        self.unlink_parents(before, step);
        self.adapt_indexes(id, changes, step);
        self.adapt_constraint_comments(id, changes, step);
        sequences.into_iter().for_each(|id| self.remove_relation(id, step));
        Ok(Outcome::Table(Box::new(table), true))
    }

    /// Returns a table as it would be after changes, without a test of the objects that depend on it.
    pub fn altered_table(&self, id: TableId, changes: &[TableChange]) -> Result<Table, Reject> {
        let before = self.existing(id)?;
        let mut table = Table { version: before.version + 1, trial: None, ..before.clone() };
        changes.iter().try_for_each(|change| self.change_table(&mut table, change))?;
        Ok(table)
    }

    fn rename_constraint(&self, table: &mut Table, name: &str, to: &str) -> Result<(), Reject> {
        let key = table.columns.keys.iter_mut().map(|key| &mut key.name).find(|key| *key == name);
        if key.is_some() && self.is_name_taken(&table.schema, to) {
            return Err(Reject::TableExists(to.to_owned()));
        }
        let checks = table.columns.checks.iter_mut().map(|check| &mut check.name);
        let mut others = checks.chain(table.foreign_keys.iter_mut().map(|key| &mut key.name));
        let Some(renamed) = key.or_else(|| others.find(|other| *other == name)) else {
            let what = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
            return Err(Reject::UnknownKey(what));
        };
        to.clone_into(renamed);
        Ok(())
    }

    fn change_table(&self, table: &mut Table, change: &TableChange) -> Result<(), Reject> {
        table.check_materialized(change)?;
        match change {
            TableChange::AddColumn { column, if_not_exists } => {
                if table.columns.column(&column.name).is_some() && *if_not_exists {
                    return Ok(());
                }
                let empty = self.chunks_of(table.id).all(|chunk| chunk.rows == 0);
                table.add_column(column, empty)
            }
            TableChange::DropColumn { column, if_exists } => {
                if table.columns.column(column).is_none() && *if_exists {
                    return Ok(());
                }
                table.drop_column(column)
            }
            TableChange::RenameColumn { column, to } => table.rename_column(column, to),
            TableChange::Rename { to } => {
                self.check_new_name(&table.schema, to)?;
                table.name.clone_from(to);
                Ok(())
            }
            TableChange::SetDefault { column, default } => {
                table.set_default(column, default.clone())
            }
            TableChange::SetType { column, column_type, views } => {
                self.set_type(table, column, *column_type, views)
            }
            TableChange::SetGeneration { column, generated, default } => {
                let changed = table.column_mut(column)?;
                changed.generated.clone_from(generated);
                changed.default.clone_from(default);
                Ok(())
            }
            TableChange::SetDomain(name, new) => {
                table.column_mut(name).map(|own| own.domain.clone_from(new))
            }
            TableChange::SetTiming { added_in, timing } => table.set_timing(*added_in, *timing),
            TableChange::Trigger(name, change) => self.change_trigger(table, name, change),
            TableChange::EnableForeignKeys(is_enabled) => {
                self.enable_foreign_keys(table, *is_enabled);
                Ok(())
            }
            TableChange::Security(change) => self.change_security(table, change),
            TableChange::ValidateCheck(check) => table.validate_check(check),
            TableChange::AddKey { key } => table.add_key(key, self.cluster_version()),
            TableChange::AddCheck { check } => table.add_check(check),
            TableChange::DropConstraint { name, if_exists } => {
                table.drop_constraint(name, *if_exists)
            }
            TableChange::RenameConstraint { name, to } => self.rename_constraint(table, name, to),
            TableChange::SetNullable { column, nullable } => table.set_nullable(column, *nullable),
            TableChange::AddReferrer(child) => {
                table.referenced_by.push(*child);
                Ok(())
            }
            TableChange::AddForeignKey(key) => self.add_foreign_key(table, key),
            TableChange::ValidateForeignKey(version) => table.validate_foreign_key(*version),
            TableChange::BeginTrial(trial) => {
                if trial.version != self.existing(table.id)?.version || !self.live(trial.owner) {
                    return Err(Reject::ChangedConcurrently(table.name.clone()));
                }
                table.trial = Some(trial.clone());
                Ok(())
            }
            TableChange::EndTrial(owner) => match &self.existing(table.id)?.trial {
                Some(trial) if trial.owner == *owner => Ok(()),
                Some(_) | None => Err(Reject::ChangedConcurrently(table.name.clone())),
            },
        }
    }
}

impl Table {
    fn column_mut(&mut self, name: &str) -> Result<&mut Column, Reject> {
        let missing = no_column(name, &self.name);
        let found = self.columns.columns.iter_mut().find(|column| column.name == name);
        found.ok_or(missing)
    }

    fn set_default(&mut self, name: &str, default: Option<String>) -> Result<(), Reject> {
        let column = self.column_mut(name)?;
        if column.generated.is_some() {
            return Err(invalid(format!(
                "column \"{name}\" is generated and cannot have a default"
            )));
        }
        column.default = default;
        Ok(())
    }

    fn drop_constraint(&mut self, name: &str, if_exists: bool) -> Result<(), Reject> {
        if !if_exists && self.constraint_names().all(|known| known != name) {
            let table = &self.name;
            let what = format!("constraint \"{name}\" of relation \"{table}\" does not exist");
            return Err(Reject::UnknownKey(what));
        }
        self.foreign_keys.retain(|key| key.name != name);
        self.columns.checks.retain(|check| check.name != name);
        self.columns.keys.retain(|key| key.name != name);
        Ok(())
    }

    fn validate_check(&mut self, tested: &CheckConstraint) -> Result<(), Reject> {
        let check = self.columns.checks.iter_mut().find(|check| *check == tested);
        check.ok_or_else(|| Reject::ChangedConcurrently(self.name.clone()))?.is_unvalidated = false;
        Ok(())
    }

    fn add_column(&mut self, column: &Column, empty: bool) -> Result<(), Reject> {
        let name = &column.name;
        self.check_new_column(name)?;
        if !empty && !column.nullable && column.older.is_none() {
            return Err(Reject::NullValues { table: self.name.clone(), column: name.clone() });
        }
        let stored = self.unused_stored_name(name);
        let older = column.older.clone();
        self.columns.columns.push(Column { stored, older, ..column.clone() });
        Ok(())
    }

    /// Returns a name for chunk stores that no column ever had, or `None` if the column's own name is unused.
    fn unused_stored_name(&self, name: &str) -> Option<String> {
        let used = |wanted: &str| {
            let mut live = self.columns.columns.iter();
            live.any(|column| column.stored_name() == wanted)
                || self.dropped.iter().any(|dropped| dropped == wanted)
        };
        if !used(name) {
            return None;
        }
        let mut other = format!("{name}#{}", self.version);
        while used(&other) {
            other.push('#');
        }
        Some(other)
    }

    fn check_new_column(&self, name: &str) -> Result<(), Reject> {
        check_name(name)?;
        if self.columns.column(name).is_none() {
            return Ok(());
        }
        Err(Reject::ColumnExists { table: self.name.clone(), column: name.to_owned() })
    }

    fn drop_column(&mut self, name: &str) -> Result<(), Reject> {
        let stored = self.column_mut(name)?.stored_name().to_owned();
        if let Some(made) = self.hypertable() {
            if made.dimensions.iter().any(|dimension| dimension.column == name) {
                let what = format!("cannot drop column \"{name}\" named in partition key");
                return Err(Reject::NotSupported(what));
            }
            if made.compression.as_ref().is_some_and(|how| how.names(name)) {
                let what = "cannot drop orderby or segmentby column from a hypertable with \
                            compression enabled";
                return Err(Reject::NotSupported(what.to_owned()));
            }
        }
        if self.columns.columns.len() == 1 {
            let what = format!("cannot drop the last column of table \"{}\"", self.name);
            return Err(Reject::NotSupported(what));
        }
        self.columns.columns.retain(|column| column.name != name);
        self.columns.keys.retain(|key| !key.needs_column(&stored));
        self.columns.checks.retain(|check| !check.condition.reads(&stored));
        self.foreign_keys.retain(|key| key.columns.iter().all(|pair| pair.child != stored));
        self.dropped.push(stored);
        Ok(())
    }

    fn add_key(&mut self, key: &Key, version: ClusterVersion) -> Result<(), Reject> {
        let mut stored = Vec::with_capacity(key.columns.len());
        for name in &key.columns {
            let column = self.column_mut(name)?;
            stored.push(column.stored_name().to_owned());
            if key.primary {
                column.nullable = false;
            }
        }
        self.columns.keys.push(Key { columns: stored, ..key.clone() });
        self.add_derived_time_to_keys(version);
        self.check_keys(version)
    }

    fn add_check(&mut self, check: &CheckConstraint) -> Result<(), Reject> {
        let mut check = check.clone();
        for column in &mut check.condition.columns {
            *column = self.column_mut(&column.name)?.reference();
        }
        self.columns.checks.push(check);
        Ok(())
    }

    /// Returns true if rows that satisfied the rules of `before` may violate those of this table: a column forbids NULL
    /// that allowed it or did not exist, or a new constraint concerns the table.
    fn is_stricter_than(&self, before: &Self) -> bool {
        let had_nulls = |column: &Column| {
            let mut columns = before.columns.columns.iter();
            match columns.find(|old| old.stored_name() == column.stored_name()) {
                Some(old) => old.nullable,
                None => column.older.is_none(),
            }
        };
        let is_new = |key: &Key| before.columns.keys.iter().all(|old| !old.has_rule_of(key));
        self.columns.columns.iter().any(|column| !column.nullable && had_nulls(column))
            || self.columns.keys.iter().any(is_new)
            || self.has_stricter_domains(before)
            || self.has_new_triggers(before)
            || (self.security.is_enabled && self.security != before.security)
            || (self.disabled_keys.is_empty() && !before.disabled_keys.is_empty())
            || self.foreign_key_added_in(self.version).is_some()
            || self.referenced_by.len() > before.referenced_by.len()
            || self.columns.checks.iter().any(|check| {
                let mut known = before.columns.checks.iter();
                !known.any(|old| old.name == check.name && old.condition == check.condition)
            })
    }

    /// Refuses a key that lacks a partitioning column: rows with equal keys could lie in different chunks.
    pub(crate) fn check_keys(&self, version: ClusterVersion) -> Result<(), Reject> {
        let Some(made) = self.hypertable() else { return Ok(()) };
        for Dimension { column, .. } in &made.dimensions {
            if !self.columns.keys.iter().all(|key| self.columns.in_key(key, column)) {
                return Err(Reject::KeyWithout(column.clone()));
            }
        }
        match &made.compression {
            Some(compression) => compression.check_keys(self, version),
            None => Ok(()),
        }
    }

    fn rename_column(&mut self, name: &str, to: &str) -> Result<(), Reject> {
        self.column_mut(name)?;
        self.check_new_column(to)?;
        let column = self.column_mut(name)?;
        let stored = column.stored_name().to_owned();
        to.clone_into(&mut column.name);
        column.stored = (stored != to).then_some(stored);
        if let Some(made) = self.hypertable_mut() {
            for dimension in made.dimensions.iter_mut().filter(|dim| dim.column == name) {
                to.clone_into(&mut dimension.column);
            }
            if let Some(how) = &mut made.compression {
                how.rename(name, to);
            }
        }
        Ok(())
    }

    fn set_nullable(&mut self, name: &str, nullable: bool) -> Result<(), Reject> {
        let of_time = self.hypertable().is_some_and(|made| {
            let mut dimensions = made.dimensions.iter();
            dimensions.any(|dim| dim.column == name && matches!(dim.rule, Rule::Time { .. }))
        });
        if of_time && nullable {
            let what = "cannot drop not-null constraint from a time-partitioned column";
            return Err(Reject::NotSupported(what.to_owned()));
        }
        let mut keys = self.columns.keys.iter().filter(|key| key.primary);
        if nullable && keys.any(|key| self.columns.in_key(key, name)) {
            return Err(invalid(format!("column \"{name}\" is in a primary key")));
        }
        self.column_mut(name)?.nullable = nullable;
        Ok(())
    }
}

fn invalid(what: String) -> Reject {
    Reject::InvalidSchema(what)
}

fn no_column(column: &str, table: &str) -> Reject {
    Reject::NoColumn { table: table.to_owned(), column: column.to_owned() }
}
