//! The origin of a value, by which the binder warns where PostgreSQL would give other results.
//!
//! UNION, VALUES, variables and functions return the base type of a domain, and the order of `ctid` has no meaning.

use datafusion::common::ScalarValue;

use crate::{
    binder::{
        Binder,
        tree::{Scalar, ScalarKind, SubqueryKind},
    },
    functions::io::row_address::KEYED_ADDRESS,
    pg_types::{
        catalog::{catalog, is_polymorphic},
        pg_type::PgType,
    },
};

/// Greatest length of a `ctid` of PostgreSQL.
const FOREIGN_ADDRESS_BYTES_MAX: usize = "(4294967295,65535)".len();

/// Facts that a column takes over from the values that it holds.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::binder) struct ValueLineage {
    /// True if it has the same domain as in PostgreSQL, or none in both.
    pub(in crate::binder) has_declared_type: bool,
    /// True if it holds a `ctid`.
    pub(in crate::binder) is_address: bool,
}

impl Binder<'_> {
    /// Returns the lineage of a column that holds one value.
    pub(in crate::binder) fn lineage_of(&self, value: &Scalar) -> ValueLineage {
        if self.may_lack_domain(value) {
            self.note_lost_domain(value.pg_type);
        }
        ValueLineage {
            has_declared_type: self.has_declared_type(value),
            is_address: self.is_address(value),
        }
    }

    /// Returns the lineage of a column that gets the base type of these values.
    pub(in crate::binder) fn merged_lineage<'s>(
        &self,
        values: impl IntoIterator<Item = &'s Scalar>,
    ) -> ValueLineage {
        let mut merged = ValueLineage::default();
        let mut domain = None;
        for value in values {
            let (own, lineage) = (self.domain_of(value), self.lineage_of(value));
            merged.has_declared_type |= own.is_none() && lineage.has_declared_type;
            merged.is_address |= lineage.is_address;
            domain = domain.or(own);
        }
        domain
            .filter(|_| !merged.has_declared_type)
            .into_iter()
            .for_each(|own| self.note_lost_domain(own));
        merged
    }

    /// Notes that values of unknown lineage may have this domain, or one over this type, in PostgreSQL.
    pub(in crate::binder) fn note_lost_domain(&self, pg_type: PgType) {
        self.lost_domains.borrow_mut().insert(element_oid(self.base_type(pg_type)));
    }

    /// Returns true if a value has no domain here, but may have one in PostgreSQL.
    pub(in crate::binder) fn may_lack_domain(&self, value: &Scalar) -> bool {
        let base = element_oid(value.pg_type);
        let has_source = |part: &Scalar| match &part.kind {
            ScalarKind::Parameter(_) | ScalarKind::Field(..) => self.schema.has_domain_over(base),
            ScalarKind::Subquery(query) => {
                matches!(query.kind, SubqueryKind::Array(id) if self.facts(id).domain.is_some())
            }
            _ => self.domain_of(part).is_some(),
        };
        !self.has_declared_type(value)
            && (self.lost_domains.borrow().contains(&base)
                || value.any(&mut |part| has_source(part)))
    }

    fn has_declared_type(&self, value: &Scalar) -> bool {
        let is_plain =
            |part: &Scalar| self.domain_of(part).is_none() && self.has_declared_type(part);
        self.domain_of(value).is_some()
            || match &value.kind {
                ScalarKind::Column(id) => self.facts(*id).lineage.has_declared_type,
                ScalarKind::Parameter(_) | ScalarKind::Field(..) => false,
                ScalarKind::External(..) => {
                    !self.lost_domains.borrow().contains(&element_oid(value.pg_type))
                }
                ScalarKind::Element(array, _) | ScalarKind::Slice(array, ..) => is_plain(array),
                ScalarKind::Call(function, arguments) if is_polymorphic(function.result) => {
                    arguments.first().is_none_or(is_plain)
                }
                ScalarKind::Coalesce(values)
                | ScalarKind::Greatest(values)
                | ScalarKind::Least(values)
                | ScalarKind::Array(values) => values.is_empty() || values.iter().any(is_plain),
                ScalarKind::Case(branches, Some(last))
                | ScalarKind::Switch { branches, otherwise: Some(last), .. } => {
                    is_plain(last) || branches.iter().any(|(_, result)| is_plain(result))
                }
                ScalarKind::Subquery(query) => match query.kind {
                    SubqueryKind::Value(id) | SubqueryKind::Array(id) => {
                        self.facts(id).domain.is_none() && self.facts(id).lineage.has_declared_type
                    }
                    SubqueryKind::Exists | SubqueryKind::Quantified { .. } => true,
                },
                _ => true,
            }
    }

    fn is_address(&self, value: &Scalar) -> bool {
        match &value.kind {
            ScalarKind::Column(id) => self.facts(*id).lineage.is_address,
            ScalarKind::Call(function, _) => function.oid == KEYED_ADDRESS.oid,
            ScalarKind::Cast(inner, _) => self.is_address(inner),
            // The value of an outer join.
            ScalarKind::Case(branches, None) => {
                branches.iter().any(|(_, own)| self.is_address(own))
            }
            _ => false,
        }
    }

    /// Warns if a value whose order matters is a `ctid`.
    pub(in crate::binder) fn warn_of_ordered_address(&self, value: &Scalar) {
        if self.is_address(value) {
            let message = "ctid is a hash of its row here, so it tells neither the order nor the place in which rows were written";
            self.schema.warn(message.to_owned());
        }
    }

    /// Warns of an operator that takes a `ctid` for a place.
    pub(in crate::binder) fn warn_of_compared_address(
        &self,
        operator: &str,
        operands: [&Scalar; 2],
    ) {
        let is_place = |value: &Scalar| matches!(&value.kind, ScalarKind::Constant(ScalarValue::Utf8(Some(text))) if text.len() <= FOREIGN_ADDRESS_BYTES_MAX);
        if matches!(operator, "<" | "<=" | ">" | ">=") || operands.into_iter().any(is_place) {
            operands.into_iter().for_each(|own| self.warn_of_ordered_address(own));
        }
    }
}

/// Returns the warning for something that depends on declared types, after a value has lost its domain.
#[must_use]
pub fn lost_domain_warning(reader: &str) -> String {
    format!(
        "{reader} may get the base type in place of a domain, which UNION, VALUES, GROUP BY, variables and functions do not keep; add a cast"
    )
}

fn element_oid(pg_type: PgType) -> u32 {
    catalog().element_of(pg_type).unwrap_or(pg_type).oid
}
