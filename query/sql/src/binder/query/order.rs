//! ORDER BY, LIMIT and OFFSET, and the types that have an order.

use sqlparser::ast::{Expr, OrderByExpr, OrderByOptions, OrderBySort, Spanned as _};

use super::{RowCount, Tail, target::Targets};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        expression::{is_ordered, title},
        names::refuse,
        operand::{Bound, NOWHERE, Operand, PointTo as _},
        query_level::Clause,
        tree::{Relation, Scalar, ScalarKind, SortKey, Subquery, SubqueryKind},
    },
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Key of ORDER BY: the position of a value, and its direction.
#[derive(Clone, Copy, Debug)]
pub(super) struct SortTarget {
    pub(super) target: usize,
    pub(super) descending: bool,
    pub(super) nulls_first: bool,
}

/// Bound LIMIT and OFFSET.
#[derive(Debug, Default)]
pub(super) struct Limits {
    pub(super) skip: Option<Scalar>,
    pub(super) fetch: Option<Scalar>,
    pub(super) with_ties: bool,
}

impl Binder<'_> {
    /// Binds ORDER BY of a query.
    pub(super) fn bind_order(
        &mut self,
        order: &[OrderByExpr],
        targets: &mut Targets,
    ) -> Bound<Vec<SortTarget>> {
        let mut keys: Vec<SortTarget> = Vec::with_capacity(order.len());
        for OrderByExpr { expr, options, with_fill } in order {
            refuse(with_fill.is_some(), "with")?;
            let target = self.find_target(expr, Clause::OrderBy, targets)?;
            self.know_target(targets, target)?;
            if let Some(target) = targets.get(target) {
                check_order(target.value.pg_type()).at(expr.span().start)?;
                self.warn_of_ordered_address(&target.value.scalar);
            }
            let (descending, nulls_first) = direction(options)?;
            // A later key of the same value changes nothing.
            if keys.iter().all(|key| key.target != target) {
                keys.push(SortTarget { target, descending, nulls_first });
            }
        }
        Ok(keys)
    }

    /// Binds ORDER BY of an aggregate function or a window, which knows no output columns.
    pub(in crate::binder) fn bind_sort_keys(
        &mut self,
        order: &[OrderByExpr],
    ) -> Bound<Vec<SortKey>> {
        let mut keys = Vec::with_capacity(order.len());
        for OrderByExpr { expr, options, with_fill } in order {
            refuse(with_fill.is_some(), "with")?;
            let value = self.bind(expr)?;
            let value = self.known(value)?;
            check_order(value.pg_type()).at(value.start)?;
            self.warn_of_ordered_address(&value.scalar);
            let (descending, nulls_first) = direction(options)?;
            keys.push(SortKey { expression: value.scalar, descending, nulls_first });
        }
        Ok(keys)
    }

    /// Binds LIMIT and OFFSET.
    pub(super) fn bind_limits(&mut self, tail: Tail<'_>) -> Bound<Limits> {
        let Tail { order, skip, fetch, with_ties, has_with: _, locks: _ } = tail;
        if with_ties && order.is_empty() {
            let message = "WITH TIES cannot be specified without ORDER BY clause";
            return Err(Error::of("42601", message).into());
        }
        let skip = skip.map(|skip| self.bind_count(skip, Clause::Offset)).transpose()?;
        let fetch = match fetch {
            None => None,
            Some(RowCount::Given(fetch)) => Some(self.bind_count(fetch, Clause::Limit)?),
            Some(RowCount::One) => {
                let one = Operand::integer(1, NOWHERE);
                Some(self.clause_argument(one, PgType::INT8, Clause::Limit.name())?.scalar)
            }
        };
        Ok(Limits { skip, fetch, with_ties })
    }

    fn bind_count(&mut self, expr: &Expr, clause: Clause) -> Bound<Scalar> {
        let count = self.within(clause, |binder| binder.bind(expr))?;
        let start = count.start;
        let count = self.clause_argument(count, PgType::INT8, clause.name())?;
        self.check_constant(&count.scalar, clause.name()).at(start)?;
        let acts = self.has_side_effects(&count.scalar);
        Ok(if acts { self.compute_once(count.scalar) } else { count.scalar })
    }

    /// Makes an expression a subquery, which does not run again for each row.
    pub(super) fn compute_once(&mut self, value: Scalar) -> Scalar {
        let (id, pg_type) = (self.add_column(Origin::Input, None), value.pg_type);
        let relation = Relation::Map { input: Box::new(Relation::OneRow), add: vec![(id, value)] };
        let subquery = Subquery { relation, kind: SubqueryKind::Value(id) };
        Scalar { kind: ScalarKind::Subquery(Box::new(subquery)), pg_type }
    }

    /// Refuses an expression that reads columns of the current query.
    pub(in crate::binder) fn check_constant(
        &self,
        scalar: &Scalar,
        clause: &str,
    ) -> Result<(), Error> {
        let level = self.levels.len() - 1;
        let reads_rows = scalar.outer_columns().iter().any(|id| self.facts(*id).level == level);
        match reads_rows {
            true => {
                let message = format_args!("argument of {clause} must not contain variables");
                Err(Error::of("42P10", message))
            }
            false => Ok(()),
        }
    }

    /// Refuses a type whose values cannot be grouped.
    pub(in crate::binder) fn check_equality(&self, pg_type: PgType) -> Result<(), Error> {
        let element = catalog().element_of(pg_type).unwrap_or(pg_type);
        match is_ordered(pg_type) || has_operator("=", element) {
            true => Ok(()),
            false => {
                let title = title(pg_type);
                let message =
                    format_args!("could not identify an equality operator for type {title}");
                Err(Error::of("42883", message))
            }
        }
    }
}

/// Refuses a type whose values have no order.
fn check_order(pg_type: PgType) -> Result<(), Error> {
    if is_ordered(pg_type) {
        return Ok(());
    }
    let title = title(pg_type);
    if has_operator("<", pg_type) {
        return Err(Error::unsupported(format_args!("ORDER BY for type {title}")));
    }
    let message = format_args!("could not identify an ordering operator for type {title}");
    let hint = "Use an explicit ordering operator or modify the query.";
    Err(Error::of("42883", message).with_hint(hint))
}

/// Returns true if a type has this operator for two of its values.
fn has_operator(name: &str, pg_type: PgType) -> bool {
    let mut operators = catalog().operators(name).iter();
    operators.any(|operator| operator.left == pg_type.oid && operator.right == pg_type.oid)
}

/// Returns true for a descending order, and true if NULLs come first.
fn direction(options: &OrderByOptions) -> Bound<(bool, bool)> {
    let OrderByOptions { sort, nulls_first } = options;
    let descending = match sort {
        None | Some(OrderBySort::Asc) => false,
        Some(OrderBySort::Desc) => true,
        Some(OrderBySort::Using(operator)) => match operator.to_string().as_str() {
            "<" => false,
            ">" => true,
            name => {
                let message = format_args!("operator {name} is not a valid ordering operator");
                let hint =
                    "Ordering operators must be \"<\" or \">\" members of btree operator families.";
                return Err(Error::of("42809", message).with_hint(hint).into());
            }
        },
    };
    Ok((descending, nulls_first.unwrap_or(descending)))
}
