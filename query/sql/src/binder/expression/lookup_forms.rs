//! Gives the conditions of WHERE and ON forms that an index can serve. Each form passes the same rows.
//!
//! | Condition | Form |
//! |---|---|
//! | `x = ANY (ARRAY(SELECT …))` | `x IN (SELECT …)` |
//! | `ctid = (SELECT …)` | `ctid IN (SELECT (SELECT …))`, which still fails for several rows |
//! | `ctid = a`, also within IN | the same, and `id = ` the [key that `a` holds](super::row_address) |

use super::row_address::{address_keys, is_cheap_key, key_comparisons};
use crate::{
    binder::{
        Binder, Origin, is_volatile,
        operand::{NOWHERE, Operand},
        tree::{
            Cast, ColumnId, Comparison, Relation, Scalar, ScalarKind, Subquery, SubqueryKind,
            comparison_of,
        },
    },
    pg_types::{catalog::catalog, pg_type::PgType},
};

impl Binder<'_> {
    /// Returns the form of the condition of WHERE.
    pub(in crate::binder) fn for_lookups(&mut self, mut condition: Scalar) -> Scalar {
        each_conjunct(&mut condition, &mut |part| {
            if let Some(membership) = self.as_membership(part) {
                *part = membership;
            }
        });
        with_address_keys(condition)
    }

    fn as_membership(&mut self, condition: &Scalar) -> Option<Scalar> {
        let (value, relation, (column, pg_type)) = match &condition.kind {
            ScalarKind::AnyElement { value, array, operator, all: false }
                if comparison_of(operator) == Some(Comparison::Equal) =>
            {
                let (relation, column) = rows_of_array(array)?;
                (value, relation.clone(), column)
            }
            ScalarKind::Compare(Comparison::Equal, left, right) => {
                let (address, other) =
                    [(left, right), (right, left)].into_iter().find(|(one, other)| {
                        address_keys(one).is_some() && matches!(other.kind, ScalarKind::Subquery(_))
                    })?;
                other.outer_columns().is_empty().then_some(())?;
                let id = self.add_column(Origin::Input, None);
                let add = vec![(id, Scalar::clone(other))];
                (
                    address,
                    Relation::Map { input: Box::new(Relation::OneRow), add },
                    (id, other.pg_type),
                )
            }
            _ => return None,
        };
        // A join would call volatile functions for other rows.
        (!is_volatile(condition)).then_some(())?;
        let value = Operand::new(value.kind.clone(), value.pg_type, NOWHERE);
        let equal = self.operate("=", value, Operand::column(column, pg_type, NOWHERE)).ok()?;
        let kind = SubqueryKind::Quantified { condition: Box::new(equal.scalar), all: false };
        let kind = ScalarKind::Subquery(Box::new(Subquery { relation, kind }));
        Some(Scalar { kind, pg_type: PgType::BOOL })
    }
}

/// Returns the form of a join's condition.
pub(in crate::binder) fn with_address_keys(mut condition: Scalar) -> Scalar {
    each_conjunct(&mut condition, &mut add_address_keys);
    condition
}

fn add_address_keys(condition: &mut Scalar) {
    match &mut condition.kind {
        ScalarKind::Subquery(subquery) => {
            if let SubqueryKind::Quantified { condition, all: false } = &mut subquery.kind {
                each_conjunct(condition, &mut add_address_keys);
            }
        }
        ScalarKind::Compare(Comparison::Equal, left, right) => {
            let sides = [(&*left, &*right), (&*right, &*left)];
            let Some(keys) = sides.into_iter().find_map(|(one, other)| key_comparisons(one, other))
            else {
                return;
            };
            condition.kind = ScalarKind::And([vec![condition.clone()], keys].concat());
        }
        _ => {}
    }
}

/// Returns the query of `ARRAY(SELECT …)` and its column, if that has a type of keys.
fn rows_of_array(array: &Scalar) -> Option<(&Relation, (ColumnId, PgType))> {
    match &array.kind {
        ScalarKind::Cast(inner, Cast::Relabel | Cast::Elements(None)) => rows_of_array(inner),
        ScalarKind::Subquery(subquery) => {
            let SubqueryKind::Array(column) = subquery.kind else { return None };
            let element = catalog().element_of(array.pg_type).filter(|own| is_cheap_key(*own))?;
            Some((&subquery.relation, (column, element)))
        }
        _ => None,
    }
}

/// Lets `change` replace each operand of AND, also by several.
fn each_conjunct(condition: &mut Scalar, change: &mut dyn FnMut(&mut Scalar)) {
    let ScalarKind::And(parts) = &mut condition.kind else { return change(condition) };
    for mut part in std::mem::take(parts) {
        let was_nested = matches!(part.kind, ScalarKind::And(_));
        each_conjunct(&mut part, change);
        match part.kind {
            ScalarKind::And(added) if !was_nested => parts.extend(added),
            _ => parts.push(part),
        }
    }
}
