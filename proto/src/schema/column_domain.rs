//! The domain of a column. Chunks and plans know only its base type.

use serde::{Deserialize, Serialize};

use super::Column;
use crate::version::ClusterVersion;

/// The facts of a domain that writers need. The catalog keeps them up to date in every column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnDomain {
    /// OID of the domain, or of its arrays.
    pub oid: u32,
    /// SQL text of its default.
    pub default: Option<String>,
    /// Number of times that it and the domains below it have got constraints.
    pub restrictions: u32,
}

impl Column {
    /// Returns the OID of the type that the definition of the column names.
    #[must_use]
    pub fn declared_oid(&self) -> u32 {
        self.domain
            .as_ref()
            .map_or_else(|| self.column_type.oid_and_modifier().0, |domain| domain.oid)
    }

    /// Returns the text of the column's default, or else that of its domain's.
    #[must_use]
    pub fn effective_default(&self) -> Option<&String> {
        let domain = self.domain.as_ref().filter(|_| self.generated.is_none());
        self.default.as_ref().or_else(|| domain?.default.as_ref())
    }

    /// Returns true if the column has a domain that may refuse values.
    #[must_use]
    pub fn has_domain_rules(&self) -> bool {
        self.domain.as_ref().is_some_and(|domain| domain.restrictions > 0)
    }

    /// Returns the first cluster version that has the type of the column.
    #[must_use]
    pub fn since(&self) -> ClusterVersion {
        if self.domain.is_some() {
            self.column_type.since().max(ClusterVersion::ROUTINES)
        } else {
            self.column_type.since()
        }
    }
}
