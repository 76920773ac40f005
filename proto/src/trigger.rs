//! The clauses of a trigger that the parser reads and the catalog stores.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The clauses of CREATE TRIGGER that name nothing in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TriggerClauses {
    /// True for BEFORE, false for AFTER.
    pub is_before: bool,
    /// True for FOR EACH ROW.
    pub is_for_row: bool,
    /// At least one event.
    pub events: BTreeSet<TriggerEvent>,
    /// Name of the transition table with the old rows.
    pub old_table: Option<String>,
    /// Name of the transition table with the new rows.
    pub new_table: Option<String>,
    /// The values of `TG_ARGV`.
    pub arguments: Vec<String>,
}

/// A kind of change, in the order of the bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TriggerEvent {
    /// New rows.
    Insert,
    /// Removed rows.
    Delete,
    /// New versions of rows.
    Update,
    /// Removal of all rows.
    Truncate,
}

/// The values of `session_replication_role` at which a trigger fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TriggerMode {
    /// `origin` and `local`.
    Origin,
    /// `replica`.
    Replica,
    /// All.
    Always,
    /// None.
    Disabled,
}

impl TriggerClauses {
    /// Returns BEFORE or AFTER.
    #[must_use]
    pub const fn timing(&self) -> &'static str {
        if self.is_before { "BEFORE" } else { "AFTER" }
    }

    /// Returns ROW or STATEMENT.
    #[must_use]
    pub const fn level(&self) -> &'static str {
        if self.is_for_row { "ROW" } else { "STATEMENT" }
    }

    /// Returns true if there is a REFERENCING clause.
    #[must_use]
    pub const fn has_transition_tables(&self) -> bool {
        self.old_table.is_some() || self.new_table.is_some()
    }
}

impl TriggerEvent {
    /// All events, in order.
    pub const ALL: [Self; 4] = [Self::Insert, Self::Delete, Self::Update, Self::Truncate];

    /// Returns the key word.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Truncate => "TRUNCATE",
        }
    }
}

impl TriggerMode {
    /// All modes.
    pub const ALL: [Self; 4] = [Self::Origin, Self::Replica, Self::Always, Self::Disabled];

    /// Returns the action of ALTER TABLE that sets the mode.
    #[must_use]
    pub const fn action(self) -> &'static str {
        match self {
            Self::Origin => "ENABLE TRIGGER",
            Self::Replica => "ENABLE REPLICA TRIGGER",
            Self::Always => "ENABLE ALWAYS TRIGGER",
            Self::Disabled => "DISABLE TRIGGER",
        }
    }

    /// Returns true if the trigger fires in a session.
    #[must_use]
    pub const fn fires(self, is_replica: bool) -> bool {
        match self {
            Self::Origin => !is_replica,
            Self::Replica => is_replica,
            Self::Always => true,
            Self::Disabled => false,
        }
    }
}
