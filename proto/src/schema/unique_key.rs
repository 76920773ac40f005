//! Unique keys: constraints, primary keys and unique indexes. Access nodes enforce them.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::RowExpression;
use crate::version::ClusterVersion;

/// A unique constraint, a primary key, or the rule of a unique index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Key {
    /// Name of the constraint.
    pub name: String,
    /// The names of its columns in chunk stores. Of a computed key, only the elements that are plain columns.
    pub columns: Vec<String>,
    /// True for the primary key, whose columns do not allow NULL.
    pub primary: bool,
    /// True if NULL equals NULL.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub nulls_not_distinct: bool,
    /// The expressions of an index that is partial, or has other elements than columns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub computed: Option<Box<ComputedKey>>,
}

/// The expressions of a unique index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ComputedKey {
    /// All elements, also those that are plain columns.
    pub elements: Vec<RowExpression>,
    /// Condition of the rows that the key concerns.
    pub predicate: Option<RowExpression>,
    /// Names in chunk stores of the columns of INCLUDE, with which the key is dropped.
    pub included: Vec<String>,
}

impl Key {
    /// Returns true if the key's columns are unique among all rows: it has no predicate and no expression.
    #[must_use]
    pub const fn is_total(&self) -> bool {
        self.computed.is_none()
    }

    /// Returns the first cluster version that has such keys.
    #[must_use]
    pub const fn since(&self) -> ClusterVersion {
        match self.is_total() && !self.nulls_not_distinct {
            true => ClusterVersion::UNVERSIONED,
            false => ClusterVersion::DATABASES,
        }
    }

    /// Returns true if two keys allow the same rows.
    #[must_use]
    pub fn has_rule_of(&self, other: &Self) -> bool {
        self.columns == other.columns
            && self.nulls_not_distinct == other.nulls_not_distinct
            && self.computed == other.computed
    }

    /// Returns the names in chunk stores of the columns on which the key of a row depends. A name may repeat.
    pub fn columns_read(&self) -> impl Iterator<Item = &String> {
        let computed = self.computed.iter();
        let expressions = computed.flat_map(|key| key.elements.iter().chain(&key.predicate));
        let read = expressions.flat_map(|expression| &expression.columns);
        self.columns.iter().chain(read.map(|column| &column.stored))
    }

    /// Returns true if the key of a row depends on the column with this name in chunk stores.
    #[must_use]
    pub fn reads(&self, stored: &str) -> bool {
        self.columns_read().any(|name| name == stored)
    }

    /// Returns true if the key is dropped with the column of this name in chunk stores.
    #[must_use]
    pub fn needs_column(&self, stored: &str) -> bool {
        let mut included = self.computed.iter().flat_map(|key| &key.included);
        self.reads(stored) || included.any(|name| name == stored)
    }

    /// Returns the elements and the predicate of a computed key.
    pub fn expressions_mut(&mut self) -> impl Iterator<Item = &mut RowExpression> {
        self.computed.iter_mut().flat_map(|key| key.elements.iter_mut().chain(&mut key.predicate))
    }

    /// Returns the clause about NULL in SQL syntax, with a blank before it; nothing for the default.
    #[must_use]
    pub const fn nulls_clause(&self) -> &'static str {
        if self.nulls_not_distinct { " NULLS NOT DISTINCT" } else { "" }
    }
}
