//! Values of `IN`, `ANY` and `ALL` over subqueries, with PostgreSQL's rules for NULL.
//!
//! `x IN (SELECT y ...)` is true if some `y` equals `x`; else NULL if there are rows and `x` or some `y` is NULL; else false.
//! It needs the distinct `y`, which are joined by equality, and the numbers of rows and of NULLs. Any other operator compares
//! each value of `x` with each row.

use datafusion::{
    common::ScalarValue,
    functions_aggregate::expr_fn::count,
    logical_expr::{Case, Expr, ExprFunctionExt as _, JoinType, when},
    prelude::lit,
};

use super::{Lowering, domain::Domain, materialized::Source, rows::Rows, subquery::only_column};
use crate::{
    Error,
    binder::tree::{Comparison, Relation, Scalar, ScalarKind, Subquery},
};

/// `outer value = inner value`.
struct Membership<'s> {
    outer: &'s Scalar,
    inner: &'s Scalar,
    /// True for `<> ALL`, which is the opposite of `= ANY`.
    negated: bool,
}

impl<'s> Membership<'s> {
    /// Recognises the condition of a quantified subquery.
    fn of(condition: &'s Scalar, all: bool, relation: &Relation) -> Option<Self> {
        let (left, right) = match (&condition.kind, all) {
            (ScalarKind::Compare(Comparison::Equal, left, right), false)
            | (ScalarKind::Compare(Comparison::NotEqual, left, right), true) => (left, right),
            _ => return None,
        };
        let mut defined = std::collections::BTreeSet::new();
        relation.each_definition(&mut |id| _ = defined.insert(id));
        let is_outer = |side: &Scalar| side.outer_columns().is_disjoint(&defined);
        let is_inner = |side: &Scalar| side.outer_columns().is_subset(&defined);
        let sides = [(left, right), (right, left)];
        let (outer, inner) =
            sides.into_iter().find(|(outer, inner)| is_outer(outer) && is_inner(inner))?;
        Some(Self { outer, inner, negated: all })
    }
}

impl Lowering<'_> {
    /// Joins the value of a condition that must hold for any row of a subquery, or for all.
    pub(super) fn quantified(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        (condition, all): (&Scalar, bool),
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        if let Some(membership) = Membership::of(condition, all, &subquery.relation) {
            return self.membership(rows, subquery, &membership, domain);
        }
        let (rows, inner, inner_domain) = self.inner_rows(rows, subquery, domain)?;
        let inner = self.settle(inner, &inner_domain)?;
        let (inner, tests) = self.scalars(inner, &[condition], &inner_domain)?;
        let mut counts = Vec::new();
        for test in tests {
            let decisive = if all { test.clone().is_false() } else { test.clone().is_true() };
            counts.push(count(lit(1_i64)).filter(decisive).build()?);
            counts.push(count(lit(1_i64)).filter(test.is_unknown()).build()?);
        }
        let (inner, columns) = self.group_by_domain(inner, Vec::new(), counts)?;
        let rows = self.join_values(rows, inner, &inner_domain)?;
        let some = columns.into_iter().map(|count| Expr::Column(count).gt(lit(0_i64)));
        let [decided, unknown] = <[Expr; 2]>::try_from(some.collect::<Vec<_>>())
            .map_err(|_| Error::of("XX000", "a quantified subquery has two counts"))?;
        let value = when(decided, lit(!all))
            .when(unknown, lit(ScalarValue::Boolean(None)))
            .otherwise(lit(all))?;
        Ok((rows, value))
    }

    fn membership(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        membership: &Membership<'_>,
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        let Membership { outer, inner: inner_value, negated } = membership;
        let (mut rows, wanted) = self.scalars(rows, &[outer], domain)?;
        let wanted = wanted.into_iter().map(|value| self.comparable(value, outer.pg_type));
        let wanted = wanted.collect::<Result<Vec<_>, _>>()?;
        wanted.iter().for_each(|value| rows.keep(value));
        let columns = subquery.relation.outer_columns();
        let (rows, inner_domain) = self.inner_domain(rows, &subquery.relation, columns, domain)?;
        let inner = self.relation(&subquery.relation, &inner_domain)?;
        let inner = self.settle(inner, &inner_domain)?;
        let (inner, values) = self.scalars(inner, &[inner_value], &inner_domain)?;
        let keys = values.into_iter().map(|value| self.comparable(value, inner_value.pg_type));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let (mut inner, keys) = self.group_by_domain(inner, keys, Vec::new())?;
        let (wanted, key) = (wanted.into_iter().next(), only_column(keys)?);
        let wanted = wanted.ok_or_else(|| Error::of("XX000", "a comparison has two sides"))?;

        let known = !rows.nullable(&wanted)? && !inner.nullable(&key)?;
        let flags = if known {
            None
        } else {
            let source = Source::of(&inner, &[], "subquery");
            inner.plan = self.materialized.share(inner.plan, &source);
            let counts = vec![count(lit(1_i64)), count(key.clone())];
            Some(self.group_by_domain(inner.clone(), Vec::new(), counts)?)
        };
        let rows = self.after_subquery(rows, &inner_domain)?;
        let mut conditions = self.outer_conditions(&rows, &inner, &inner_domain)?;
        conditions.push(under_guards(&rows, wanted.clone())?.eq(key.clone()));
        let rows = rows.join(inner, JoinType::Left, conditions)?;
        let found = key.is_not_null();
        let Some((counted, counts)) = flags else {
            return Ok((rows, if *negated { !found } else { found }));
        };
        let rows = self.join_values(rows, counted, &inner_domain)?;
        let [all, not_null] = <[_; 2]>::try_from(counts)
            .map_err(|_| Error::of("XX000", "a membership test has two counts"))?
            .map(Expr::Column);
        let unknown = wanted.is_null().or(not_null.lt(all.clone()));
        let value = when(found, lit(!negated))
            .when(all.gt(lit(0_i64)).is_not_true(), lit(*negated))
            .when(unknown, lit(ScalarValue::Boolean(None)))
            .otherwise(lit(*negated))?;
        Ok((rows, value))
    }
}

/// Returns a value that is NULL, and is not computed, for the rows that a guard excludes.
pub(super) fn under_guards(rows: &Rows, value: Expr) -> Result<Expr, Error> {
    if rows.guards.is_empty() || matches!(value, Expr::Column(_) | Expr::Literal(..)) {
        return Ok(value);
    }
    let null = Box::new(lit(ScalarValue::try_from(&rows.data_type(&value)?)?));
    let excluded = rows.guards.iter().map(|guard| (Box::new(!guard.clone()), null.clone()));
    Ok(Expr::Case(Case::new(None, excluded.collect(), Some(Box::new(value)))))
}
