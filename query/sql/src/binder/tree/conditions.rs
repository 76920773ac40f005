//! The parts of conditions.

use std::{collections::HashMap, sync::LazyLock};

use super::{Comparison, Scalar, ScalarKind};
use crate::pg_types::{
    catalog::{Procedure, catalog},
    pg_type::Oid,
};

/// Functions of comparison operators.
static COMPARISONS: LazyLock<HashMap<Oid, Comparison>> = LazyLock::new(|| {
    let operators = [
        ("=", Comparison::Equal),
        ("<>", Comparison::NotEqual),
        ("<", Comparison::Less),
        ("<=", Comparison::LessOrEqual),
        (">", Comparison::Greater),
        (">=", Comparison::GreaterOrEqual),
    ];
    let entries = |(name, comparison)| {
        catalog().operators(name).iter().map(move |entry| (entry.procedure.oid, comparison))
    };
    operators.into_iter().flat_map(entries).collect()
});

/// Returns the comparison that a function computes.
#[must_use]
pub fn comparison_of(procedure: &Procedure) -> Option<Comparison> {
    COMPARISONS.get(&procedure.oid).copied()
}

impl Scalar {
    /// Splits a condition at AND.
    #[must_use]
    pub fn conjuncts(&self) -> Vec<&Self> {
        match &self.kind {
            ScalarKind::And(all) => all.iter().flat_map(Self::conjuncts).collect(),
            _ => vec![self],
        }
    }

    /// Returns a comparison with its operands, whose types may differ.
    #[must_use]
    pub fn as_comparison(&self) -> Option<(Comparison, &Self, &Self)> {
        match &self.kind {
            ScalarKind::Compare(comparison, left, right) => Some((*comparison, left, right)),
            ScalarKind::Call(procedure, sides) => {
                Some((comparison_of(procedure)?, sides.first()?, sides.last()?))
            }
            _ => None,
        }
    }
}
