//! Triggers. They belong to the definition of their table, so the catalog refuses rows that were built without a new one.

use std::fmt;

use hypertide_proto::{
    ids::TableId,
    schema::RowExpression,
    trigger::{TriggerClauses, TriggerMode},
};
use serde::{Deserialize, Serialize};

use super::table::check_name;
use crate::catalog::{Catalog, Reject, Table};

/// Maximum number of triggers of one table.
pub const TRIGGERS_MAX: u32 = 256;

/// A trigger.
///
/// - No other trigger of its table has the same name or number.
/// - Its function and its columns exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trigger {
    /// Name.
    pub name: String,
    /// Number below [`TRIGGERS_MAX`] that gives its OID.
    pub number: u32,
    /// The sessions in which it fires.
    pub mode: TriggerMode,
    /// Text of COMMENT ON.
    pub comment: Option<String>,
    /// The part that CREATE OR REPLACE replaces.
    pub rule: TriggerRule,
}

/// The function of a trigger, and the changes for which it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TriggerRule {
    /// Id of the function.
    pub function: TableId,
    /// Timing, events and arguments.
    pub clauses: TriggerClauses,
    /// The columns of UPDATE OF, by their names in chunk stores.
    pub columns: Vec<String>,
    /// WHEN, over the rows `old` and `new`.
    pub condition: Option<RowExpression>,
}

/// A change of one trigger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TriggerChange {
    /// Creates it.
    Create {
        /// Its definition.
        rule: Box<TriggerRule>,
        /// True to replace an existing trigger.
        or_replace: bool,
    },
    /// Gives it this name.
    Rename(String),
    /// Enables or disables it.
    SetMode(TriggerMode),
    /// Sets or removes its comment.
    SetComment(Option<String>),
    /// Drops it.
    Drop,
}

impl Trigger {
    /// Returns the names in chunk stores of the columns in UPDATE OF and WHEN.
    pub fn used_columns(&self) -> impl Iterator<Item = &str> {
        let read = self.rule.condition.iter().flat_map(|condition| &condition.columns);
        self.rule.columns.iter().chain(read.map(|column| &column.stored)).map(String::as_str)
    }

    /// Returns the words by which messages name the trigger.
    #[must_use]
    pub fn title(&self, table: &Table) -> String {
        format!("trigger {} on table {}", self.name, table.name)
    }
}

impl fmt::Display for TriggerChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { rule, .. } => write!(f, "calls {}", rule.function),
            Self::Rename(to) => write!(f, "rename to {to}"),
            Self::SetMode(mode) => write!(f, "mode {mode:?}"),
            Self::SetComment(_) => write!(f, "comment"),
            Self::Drop => write!(f, "drop"),
        }
    }
}

impl Table {
    /// Returns the trigger with this name.
    #[must_use]
    pub fn trigger(&self, name: &str) -> Option<&Trigger> {
        self.triggers.iter().find(|trigger| trigger.name == name)
    }

    /// Returns the triggers that depend on the column with this name in chunk stores.
    pub fn triggers_using(&self, stored: &str) -> impl Iterator<Item = &Trigger> {
        self.triggers.iter().filter(move |one| one.used_columns().any(|used| used == stored))
    }

    /// Returns true if a trigger may fire that a writer with the definition `before` leaves out.
    pub(super) fn has_new_triggers(&self, before: &Self) -> bool {
        self.triggers.iter().filter(|new| new.mode != TriggerMode::Disabled).any(|new| {
            let mut known = before.triggers.iter();
            !known.any(|old| (old.number, old.mode, &old.rule) == (new.number, new.mode, &new.rule))
        })
    }

    fn trigger_mut(&mut self, name: &str) -> Result<&mut Trigger, Reject> {
        let what = format!("trigger \"{name}\" for table \"{}\" does not exist", self.name);
        self.triggers.iter_mut().find(|one| one.name == name).ok_or(Reject::UnknownKey(what))
    }

    fn check_trigger_name(&self, name: &str) -> Result<(), Reject> {
        check_name(name)?;
        match self.trigger(name) {
            Some(_) => Err(Reject::TriggerExists(name.to_owned(), self.name.clone())),
            None => Ok(()),
        }
    }

    fn add_trigger(&mut self, name: &str, rule: TriggerRule) -> Result<(), Reject> {
        self.check_trigger_name(name)?;
        let is_free = |number: &u32| self.triggers.iter().all(|other| other.number != *number);
        let number = (0..TRIGGERS_MAX).find(is_free).ok_or_else(|| {
            Reject::NotSupported(format!("a table can have at most {TRIGGERS_MAX} triggers"))
        })?;
        let mode = TriggerMode::Origin;
        self.triggers.push(Trigger { name: name.to_owned(), number, mode, comment: None, rule });
        Ok(())
    }
}

impl Catalog {
    /// Returns the triggers of the scope with their tables.
    pub fn triggers(&self) -> impl Iterator<Item = (&Table, &Trigger)> {
        self.tables().flat_map(with_triggers)
    }

    /// Returns the triggers that call a function, also those on the temporary tables of other sessions.
    pub fn triggers_calling(&self, function: TableId) -> impl Iterator<Item = (&Table, &Trigger)> {
        let all = self.all_tables().flat_map(with_triggers);
        all.filter(move |(_, trigger)| trigger.rule.function == function)
    }

    pub(super) fn change_trigger(
        &self,
        table: &mut Table,
        name: &str,
        change: &TriggerChange,
    ) -> Result<(), Reject> {
        match change {
            TriggerChange::Create { rule, or_replace } => {
                match table.trigger_mut(name) {
                    Ok(old) if *or_replace => {
                        old.rule.clone_from(rule);
                        old.mode = TriggerMode::Origin;
                    }
                    Ok(_) | Err(_) => table.add_trigger(name, TriggerRule::clone(rule))?,
                }
                self.check_triggers(table)?;
            }
            TriggerChange::Rename(to) => {
                table.trigger_mut(name)?;
                if to != name {
                    table.check_trigger_name(to)?;
                }
                table.trigger_mut(name)?.name.clone_from(to);
            }
            TriggerChange::SetMode(mode) => table.trigger_mut(name)?.mode = *mode,
            TriggerChange::SetComment(text) => table.trigger_mut(name)?.comment.clone_from(text),
            TriggerChange::Drop => {
                table.trigger_mut(name)?;
                table.triggers.retain(|trigger| trigger.name != name);
            }
        }
        table.triggers.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(())
    }

    /// Refuses triggers whose function or columns are missing, or may vanish with a session.
    fn check_triggers(&self, table: &Table) -> Result<(), Reject> {
        for trigger in &table.triggers {
            let function = self.existing_routine(trigger.rule.function)?;
            if function.header.schema == crate::catalog::TEMP_SCHEMA && !self.is_temporary(table.id)
            {
                let what = "a trigger on a permanent table cannot call a temporary function";
                return Err(Reject::NotSupported(what.to_owned()));
            }
            if trigger.used_columns().any(|used| table.columns.column_stored_as(used).is_none()) {
                return Err(Reject::ChangedConcurrently(table.name.clone()));
            }
        }
        Ok(())
    }
}

fn with_triggers(table: &Table) -> impl Iterator<Item = (&Table, &Trigger)> {
    table.triggers.iter().map(move |trigger| (table, trigger))
}
