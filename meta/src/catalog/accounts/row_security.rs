//! The policies of tables. The catalog keeps their texts and what these read; access nodes enforce them.

use std::collections::BTreeMap;

use hypertide_proto::{
    ids::TableId,
    row_security::{PolicyCommand, SecuritySwitch},
    schema::RowExpression,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Reject, Table, ViewSource};

/// Maximum number of policies of one table.
pub const POLICIES_MAX: u32 = 1024;

/// The row security of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RowSecurity {
    /// True if the policies apply.
    pub is_enabled: bool,
    /// True if they then apply to the owner, too.
    pub is_forced: bool,
    /// The policies by their names.
    pub policies: BTreeMap<String, RowPolicy>,
}

/// A policy. Its roles exist, and so do the relations and columns that it reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RowPolicy {
    /// Number below [`POLICIES_MAX`] that gives its OID.
    pub number: u32,
    /// The statements to which it applies.
    pub command: PolicyCommand,
    /// False if it restricts the rows that the permissive ones allow.
    pub is_permissive: bool,
    /// The roles to which it applies; none for PUBLIC.
    pub roles: Vec<String>,
    /// The condition on existing rows.
    pub using: Option<PolicyCondition>,
    /// The condition on new rows.
    pub check: Option<PolicyCondition>,
    /// Text of COMMENT ON.
    pub comment: Option<String>,
}

/// USING or WITH CHECK, with the names at its definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyCondition {
    /// The text, and the columns of the table that it may read.
    pub expression: RowExpression,
    /// Name of the table.
    pub table: String,
    /// The relations of its subqueries.
    pub sources: Vec<ViewSource>,
}

/// A change of the row security of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum SecurityChange {
    /// Decides who obeys the policies.
    Switch(SecuritySwitch),
    /// Adds a policy, unless its name or number is taken.
    Add(String, Box<RowPolicy>),
    /// Drops a policy, unless it differs from this one.
    Drop(String, Box<RowPolicy>),
}

/// A policy with its place.
#[derive(Clone, Copy, Debug)]
pub struct TablePolicy<'a> {
    /// Its table.
    pub table: &'a Table,
    /// Its name.
    pub name: &'a str,
    /// The policy.
    pub policy: &'a RowPolicy,
}

impl RowSecurity {
    pub(in crate::catalog) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

impl RowPolicy {
    /// Returns USING and WITH CHECK.
    pub fn conditions(&self) -> impl Iterator<Item = &PolicyCondition> {
        self.using.iter().chain(&self.check)
    }

    fn sources(&self) -> impl Iterator<Item = &ViewSource> {
        self.conditions().flat_map(|own| &own.sources)
    }
}

impl TablePolicy<'_> {
    /// Returns the change that drops the policy.
    #[must_use]
    pub fn drop_change(self) -> SecurityChange {
        SecurityChange::Drop(self.name.to_owned(), Box::new(self.policy.clone()))
    }
}

impl std::fmt::Display for TablePolicy<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "policy {} on table {}", self.name, self.table.name)
    }
}

impl Table {
    /// Returns the policies, ordered by name.
    pub fn policies(&self) -> impl Iterator<Item = TablePolicy<'_>> {
        self.security.policies.iter().map(|(name, policy)| TablePolicy {
            table: self,
            name,
            policy,
        })
    }
}

impl Catalog {
    /// Returns the policies of other tables that read one of these relations.
    #[must_use]
    pub fn policies_reading(&self, relations: &[TableId]) -> Vec<TablePolicy<'_>> {
        let others = self.all_tables().filter(|table| !relations.contains(&table.id));
        others
            .flat_map(Table::policies)
            .filter(|own| own.policy.sources().any(|source| relations.contains(&source.relation)))
            .collect()
    }

    /// Returns the policies that may read the column of a table with this name in chunk stores.
    pub fn policies_reading_column(
        &self,
        table: TableId,
        stored: &str,
    ) -> impl Iterator<Item = TablePolicy<'_>> {
        self.all_tables().flat_map(Table::policies).filter(move |own| {
            let sources = own.policy.sources().filter(|source| source.relation == table);
            sources.flat_map(|source| &source.columns).any(|column| column.stored == stored)
                || (own.table.id == table
                    && own.policy.conditions().any(|one| one.expression.reads(stored)))
        })
    }

    /// Returns true if all that a condition of this table reads exists.
    #[must_use]
    pub fn has_inputs_of(&self, table: &Table, condition: &PolicyCondition) -> bool {
        condition.sources.iter().all(|source| self.has_source(source))
            && condition
                .expression
                .columns
                .iter()
                .all(|own| table.columns.column_stored_as(&own.stored).is_some())
    }

    pub(in crate::catalog) fn change_security(
        &self,
        table: &mut Table,
        change: &SecurityChange,
    ) -> Result<(), Reject> {
        let is_current = match change {
            SecurityChange::Switch(SecuritySwitch::Enable(is_on)) => {
                table.security.is_enabled = *is_on;
                true
            }
            SecurityChange::Switch(SecuritySwitch::Force(is_on)) => {
                table.security.is_forced = *is_on;
                true
            }
            SecurityChange::Drop(name, old) => {
                table.security.policies.remove(name).as_ref() == Some(old)
            }
            SecurityChange::Add(name, new) => {
                new.roles.iter().try_for_each(|role| self.check_any_role(role))?;
                if !self.is_temporary(table.id)
                    && new.sources().any(|own| self.is_temporary(own.relation))
                {
                    return Err(Reject::NotSupported(
                        "a policy on a permanent table cannot read a temporary relation".to_owned(),
                    ));
                }
                new.conditions().all(|own| self.has_inputs_of(table, own))
                    && table.policies().all(|other| other.policy.number != new.number)
                    && table.security.policies.insert(name.clone(), RowPolicy::clone(new)).is_none()
            }
        };
        if is_current { Ok(()) } else { Err(Reject::ChangedConcurrently(table.name.clone())) }
    }
}
