//! ASOF JOIN, which is bound as the lateral join that it means.
//!
//! ```text
//! a ASOF JOIN b ON a.id = b.id AND a.time >= b.time
//! a JOIN LATERAL (SELECT * FROM b WHERE a.id = b.id AND a.time >= b.time ORDER BY b.time DESC LIMIT 1) b ON true
//! ```

use std::collections::BTreeSet;

use sqlparser::ast::{BinaryOperator, Expr, Ident, Join, JoinConstraint, TableFactor};

use super::{filter, join::join_kind};
use crate::{
    Error,
    binder::tree::{Comparison, JoinKind, Limit, Relation, Scalar, ScalarKind, SortKey},
    parser::ASOF_MARK,
    pg_types::pg_type::PgType,
};

pub(super) const ALIAS_WARNING: &str =
    "ASOF is the alias of a table here; for an ASOF JOIN, give that table an alias before the word";

/// Returns true if the word ASOF before a join is an alias that its condition does not use.
pub(super) fn may_mean_asof(table: &TableFactor, join: &Join) -> bool {
    use TableFactor::{Derived, Function, NestedJoin, Table, UNNEST};
    let (Table { alias, .. }
    | Derived { alias, .. }
    | Function { alias, .. }
    | NestedJoin { alias, .. }
    | UNNEST { alias, .. }) = table
    else {
        return false;
    };
    alias.as_ref().is_some_and(|own| {
        !own.explicit
            && own.name.quote_style.is_none()
            && own.name.value.eq_ignore_ascii_case("asof")
    }) && match join_kind(&join.join_operator) {
        Ok((_, JoinConstraint::On(condition))) => {
            !condition.to_string().to_ascii_lowercase().contains("asof.")
        }
        other => matches!(other, Ok((_, JoinConstraint::Using(_)))),
    }
}

/// Returns the condition of an ASOF JOIN without its mark; `None` for another join.
pub(in crate::binder) fn asof_constraint(constraint: &JoinConstraint) -> Option<JoinConstraint> {
    match constraint {
        JoinConstraint::On(condition) => without_mark(condition).map(JoinConstraint::On),
        JoinConstraint::Using(names) => {
            let (first, rest) = names.split_first()?;
            is_mark(first.0.first()?.as_ident()?).then(|| JoinConstraint::Using(rest.to_vec()))
        }
        JoinConstraint::Natural | JoinConstraint::UsingAlias(..) | JoinConstraint::None => None,
    }
}

fn is_mark(name: &Ident) -> bool {
    name.value == ASOF_MARK
}

fn without_mark(condition: &Expr) -> Option<Expr> {
    let Expr::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } =
        condition
    else {
        return None;
    };
    if matches!(&**left, Expr::Identifier(name) if is_mark(name)) {
        return Some(Expr::clone(right));
    }
    Some(Expr::BinaryOp {
        left: Box::new(without_mark(left)?),
        op: op.clone(),
        right: right.clone(),
    })
}

/// Returns the row of the right side that passes the condition and lies nearest by its inequality.
pub(super) fn nearest_row(
    left: &Relation,
    right: Relation,
    kind: JoinKind,
    condition: Option<Scalar>,
) -> Result<Relation, Error> {
    if !matches!(kind, JoinKind::Inner | JoinKind::Left) {
        return Err(Error::unsupported("a right or full ASOF JOIN"));
    }
    let [of_left, of_right] = [left, &right].map(|side| {
        let mut columns = BTreeSet::new();
        side.each_definition(&mut |id| _ = columns.insert(id));
        columns
    });
    let sides_of =
        |value: &Scalar| [&of_left, &of_right].map(|side| !value.outer_columns().is_disjoint(side));
    let order = condition.iter().flat_map(Scalar::conjuncts).filter_map(|part| {
        let (comparison, value) = match part.as_comparison()? {
            (own, a, b) if [a, b].map(sides_of) == [[false, true], [true, false]] => (own, a),
            (own, a, b) if [b, a].map(sides_of) == [[false, true], [true, false]] => {
                (own.swapped(), b)
            }
            _ => return None,
        };
        let descending = match comparison {
            Comparison::Less | Comparison::LessOrEqual => true,
            Comparison::Greater | Comparison::GreaterOrEqual => false,
            _ => return None,
        };
        Some(SortKey { expression: value.clone(), descending, nulls_first: descending })
    });
    let order: Vec<_> = order.collect();
    if order.len() != 1 {
        let message = format_args!(
            "ASOF JOIN needs exactly one inequality between its sides, but has {}",
            order.len()
        );
        return Err(Error::of("42601", message)
            .with_hint("Write a condition such as a.id = b.id AND a.time >= b.time."));
    }
    let one = Scalar { kind: ScalarKind::Constant(1_i64.into()), pg_type: PgType::INT8 };
    let input = filter(right, condition);
    Ok(Relation::Limit(Box::new(Limit {
        input,
        order,
        skip: None,
        fetch: Some(one),
        with_ties: false,
    })))
}
