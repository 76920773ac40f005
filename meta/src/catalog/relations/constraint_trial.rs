//! Constraints on trial: writers obey them while ALTER TABLE checks the existing rows, and nothing else knows of them.
//!
//! ```text
//! BeginTrial --rows are checked--> EndTrial with the statement's changes     the constraints are real
//!                              \-> EndTrial alone                            a row violates one
//!            --another ALTER TABLE, or a restart or removal of the owner-->  the trial is gone
//! ```
//!
//! So a statement that stops half way leaves no constraint that was never checked, and none of its other changes.

use hypertide_proto::{
    ids::{AccessId, TxnId},
    schema::{CheckConstraint, Key},
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Table, apply::Step};

/// The constraints that a running statement is about to add to a table. Columns have the names of chunk stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConstraintTrial {
    pub(super) owner: TxnId,
    /// Version of the table to which the constraints were fitted.
    pub(super) version: u32,
    /// None is primary, since a primary key identifies rows.
    keys: Vec<Key>,
    checks: Vec<CheckConstraint>,
    not_null: Vec<String>,
}

impl ConstraintTrial {
    /// Returns the trial of the constraints that `after` has beyond `before`; `None` if one names a new column.
    #[must_use]
    pub fn between(owner: TxnId, before: &Table, after: &Table) -> Option<Self> {
        let old = &before.columns;
        let keys = after.columns.keys.iter();
        let keys = keys.filter(|key| old.keys.iter().all(|known| !known.has_rule_of(key)));
        let checks = after.columns.checks.iter().filter(|check| !old.checks.contains(check));
        let not_null = after.columns.columns.iter().filter(|column| !column.nullable);
        let trial = Self {
            owner,
            version: before.version,
            keys: keys.map(|key| Key { primary: false, ..key.clone() }).collect(),
            checks: checks.cloned().collect(),
            not_null: not_null.map(|column| column.stored_name().to_owned()).collect(),
        };
        let exists = |stored: &String| old.column_stored_as(stored).is_some();
        let fits = trial.keys.iter().flat_map(Key::columns_read).all(exists)
            && trial
                .checks
                .iter()
                .flat_map(|check| &check.condition.columns)
                .all(|column| exists(&column.stored));
        fits.then_some(trial)
    }
}

impl Table {
    /// Returns the table as writers see it: with the constraints on trial after its own.
    #[must_use]
    pub fn for_writers(mut self) -> Self {
        if let Some(trial) = &self.trial {
            self.columns.keys.extend_from_slice(&trial.keys);
            self.columns.checks.extend_from_slice(&trial.checks);
            for column in &mut self.columns.columns {
                column.nullable &= trial.not_null.iter().all(|name| name != column.stored_name());
            }
        }
        self
    }

    /// Returns true if existing rows may still violate this key.
    #[must_use]
    pub fn is_on_trial(&self, key: &Key) -> bool {
        self.trial.as_ref().is_some_and(|trial| trial.keys.contains(key))
    }
}

impl Catalog {
    /// Ends the trials of an access node whose statements have all ended. Visits every table.
    pub(crate) fn end_trials_of(&mut self, access: AccessId, step: &mut Step) {
        let tables = self.tables.clone();
        for table in tables.values() {
            if table.trial.as_ref().is_some_and(|trial| trial.owner.access == access) {
                self.put_table(
                    Table { trial: None, version: table.version + 1, ..table.clone() },
                    step,
                );
            }
        }
    }
}
