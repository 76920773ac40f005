//! Rules for the values of each row: identity columns, generated columns and CHECK constraints. Access nodes enforce them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Column, Key, NAME_BYTES_MAX, SchemaError, TableSchema};

/// Source of the values of a column that clients do not set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Generated {
    /// `GENERATED … AS IDENTITY`. The default of the column calls the sequence that the column owns.
    Identity {
        /// True for ALWAYS: INSERT and UPDATE refuse other values.
        always: bool,
    },
    /// `GENERATED ALWAYS AS (…) STORED`.
    Stored(RowExpression),
}

/// A CHECK constraint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckConstraint {
    /// Name of the constraint.
    pub name: String,
    /// Condition that must not be false for any row.
    pub condition: RowExpression,
    /// True while rows from before the check may violate it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unvalidated: bool,
}

/// An expression over the columns of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RowExpression {
    /// SQL text, with the names that the columns had when it was written.
    pub text: String,
    /// The columns that it reads.
    pub columns: Vec<ColumnReference>,
}

/// A column that a stored SQL text reads. The reference stays valid when the column is renamed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnReference {
    /// Name in the text.
    pub name: String,
    /// Name in chunk stores, which never changes.
    pub stored: String,
}

impl RowExpression {
    /// Returns true if the expression reads the column with this name in chunk stores.
    #[must_use]
    pub fn reads(&self, stored: &str) -> bool {
        self.columns.iter().any(|column| column.stored == stored)
    }
}

impl Column {
    /// Returns the expression of a generated column.
    #[must_use]
    pub const fn generation_expression(&self) -> Option<&RowExpression> {
        match &self.generated {
            Some(Generated::Stored(expression)) => Some(expression),
            Some(Generated::Identity { .. }) | None => None,
        }
    }

    /// Returns true for an identity column.
    #[must_use]
    pub const fn is_identity(&self) -> bool {
        matches!(self.generated, Some(Generated::Identity { .. }))
    }

    /// Returns a reference to the column under its current name.
    #[must_use]
    pub fn reference(&self) -> ColumnReference {
        ColumnReference { name: self.name.clone(), stored: self.stored_name().to_owned() }
    }
}

impl TableSchema {
    /// Returns true if writing a row requires the evaluation of a check, a domain or a generated column.
    #[must_use]
    pub fn has_row_expressions(&self) -> bool {
        self.row_expressions().next().is_some() || self.columns.iter().any(Column::has_domain_rules)
    }

    /// Returns the column with this name in chunk stores.
    #[must_use]
    pub fn column_stored_as(&self, stored: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.stored_name() == stored)
    }

    /// Returns the names that users see for existing columns with these names in chunk stores.
    #[must_use]
    pub fn current_names(&self, stored: &[String]) -> Vec<String> {
        let columns = stored.iter().map(|name| self.column_stored_as(name));
        columns.map(|column| column.expect("the table has the column").name.clone()).collect()
    }

    /// Returns the names of all keys and checks.
    pub fn constraint_names(&self) -> impl Iterator<Item = &str> + Clone {
        let keys = self.keys.iter().map(|key| key.name.as_str());
        keys.chain(self.checks.iter().map(|check| check.name.as_str()))
    }

    /// Returns the expressions of the generated columns, then those of the checks and of the keys.
    pub fn row_expressions_mut(&mut self) -> impl Iterator<Item = &mut RowExpression> {
        let generated = self.columns.iter_mut().filter_map(|column| match &mut column.generated {
            Some(Generated::Stored(expression)) => Some(expression),
            Some(Generated::Identity { .. }) | None => None,
        });
        let keys = self.keys.iter_mut().flat_map(Key::expressions_mut);
        generated.chain(self.checks.iter_mut().map(|check| &mut check.condition)).chain(keys)
    }

    fn row_expressions(&self) -> impl Iterator<Item = &RowExpression> {
        let generated = self.columns.iter().filter_map(Column::generation_expression);
        generated.chain(self.checks.iter().map(|check| &check.condition))
    }

    pub(super) fn check_row_rules(&self) -> Result<(), SchemaError> {
        let mut names = BTreeSet::new();
        for name in self.constraint_names() {
            if name.is_empty() || name.len() > NAME_BYTES_MAX {
                return Err(SchemaError::BadName(name.to_owned()));
            }
            if !names.insert(name) {
                return Err(SchemaError::DuplicateKey(name.to_owned()));
            }
        }
        let mut read = self.row_expressions().flat_map(|expression| &expression.columns);
        match read.find(|column| self.column_stored_as(&column.stored).is_none()) {
            Some(column) => Err(SchemaError::UnknownColumn(column.name.clone())),
            None => Ok(()),
        }
    }
}
