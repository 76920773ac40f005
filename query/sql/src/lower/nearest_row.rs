//! Subqueries for the nearest row in time, as ASOF joins. The general plan would pair each outer row with all earlier rows.
//!
//! ```text
//! (SELECT v * 2 FROM m WHERE dev = a.dev AND time <= a.time AND v > 0 ORDER BY time DESC LIMIT 1)
//!
//! Projection  CASE WHEN m.time IS NOT NULL THEN v * 2 END
//!   AsOfJoin  a.dev = m.dev, a.time >= m.time
//!     outer rows
//!     Filter  v > 0
//! ```

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::logical_expr::{
    AsOfJoin, AsOfMatch, Expr, JoinConstraint, LogicalPlan, cast, when,
};

use super::{
    Lowering,
    comparison::{operator, time_conversion},
    domain::Domain,
    rows::Rows,
    scalar::{has_subquery, is_volatile},
};
use crate::{
    Error,
    binder::tree::{ColumnId, Comparison, Relation, Scalar, ScalarKind, SortKey},
    functions::call::TypedExpr,
    pg_types::{catalog::catalog, pg_type::PgType},
};

type ComputedColumns<'r> = Vec<&'r [(ColumnId, Scalar)]>;

/// The parts of such a subquery.
pub(super) struct NearestRow<'r> {
    /// Reads no outer column, nor do `conditions`.
    input: &'r Relation,
    conditions: Vec<&'r Scalar>,
    /// The outer and the inner operand of each equation, and last those of the inequality.
    operands: Vec<[&'r Scalar; 2]>,
    inequality: Comparison,
    /// From the top down.
    computed: ComputedColumns<'r>,
}

impl Lowering<'_> {
    /// Recognizes a subquery whose outer columns the rows hold.
    pub(super) fn nearest_row<'r>(
        &self,
        rows: &Rows,
        relation: &'r Relation,
    ) -> Option<NearestRow<'r>> {
        let mut computed = Vec::new();
        let Relation::Limit(limit) = below_maps(relation, &mut computed) else { return None };
        let Relation::Filter { input, conditions } = below_maps(&limit.input, &mut computed) else {
            return None;
        };
        let outer = relation.outer_columns();
        let fits = limit.skip.is_none()
            && !limit.with_ties
            && self.constant_integer(limit.fetch.as_ref()?) == Some(1)
            && rows.guards.is_empty()
            && outer
                .iter()
                .all(|id| rows.columns.contains_key(id) && !rows.inline.contains_key(id))
            && input.outer_columns().is_empty()
            && !relation.any(&mut is_volatile)
            && !computed.iter().copied().flatten().any(|(_, value)| has_subquery(value));
        fits.then_some(())?;
        let is_inner = |value: &Scalar| value.outer_columns().is_disjoint(&outer);
        let (conditions, links): (Vec<_>, Vec<_>) =
            conditions.iter().flat_map(Scalar::conjuncts).partition(|own| is_inner(own));
        let links = links.into_iter().map(|link| {
            let (comparison, a, b) = link.as_comparison().filter(|_| !has_subquery(link))?;
            [(comparison, [a, b]), (comparison.swapped(), [b, a])].into_iter().find(
                |(_, [a, b])| {
                    a.outer_columns().is_subset(&outer)
                        && is_inner(b)
                        && sort_alike(a.pg_type, b.pg_type)
                },
            )
        });
        let (equations, others): (Vec<_>, Vec<_>) = links
            .collect::<Option<Vec<_>>>()?
            .into_iter()
            .partition(|(own, _)| *own == Comparison::Equal);
        let [(inequality, times)] = others[..] else { return None };
        let operands = equations.into_iter().map(|(_, own)| own).chain([times]).collect();
        Some(NearestRow { input, conditions, operands, inequality, computed })
            .filter(|own| own.is_first_in(&limit.order))
    }

    /// Extends each row by the nearest one, or by NULLs. Also returns the condition that there is one.
    pub(super) fn join_nearest(
        &mut self,
        rows: Rows,
        nearest: NearestRow<'_>,
    ) -> Result<(Rows, Expr), Error> {
        let none = &Domain::none();
        let inner = self.relation(nearest.input, none)?;
        let inner = self.filter(inner, nearest.conditions, none)?;
        let (mut of_outer, mut of_inner) = (Vec::new(), Vec::new());
        for [a, b] in nearest.operands {
            of_outer.push(self.sorted_operand(&rows, a, b.pg_type)?);
            of_inner.push(self.sorted_operand(&inner, b, a.pg_type)?);
        }
        let (mut rows, of_outer) = self.as_columns(rows, of_outer)?;
        let (inner, of_inner) = self.as_columns(inner, of_inner)?;
        let mut keys: Vec<_> = of_outer
            .into_iter()
            .map(Expr::Column)
            .zip(of_inner.into_iter().map(Expr::Column))
            .collect();
        let (moment, time) = keys.pop().expect("there is an inequality");
        let is_found = time.clone().is_not_null();
        let inequality = AsOfMatch::new(moment, operator(nearest.inequality), time);
        let join = AsOfJoin::try_new(
            Arc::new(rows.plan),
            Arc::new(inner.plan),
            keys,
            inequality,
            JoinConstraint::On,
        )?;
        rows.plan = LogicalPlan::AsOfJoin(join);
        rows.columns.extend(inner.columns);
        rows.keep(&is_found);
        for add in nearest.computed.into_iter().rev() {
            let guarded = add.iter().map(|(id, value)| {
                Ok((*id, when(is_found.clone(), self.expression(&rows, value, none)?).end()?))
            });
            let guarded = guarded.collect::<Result<_, Error>>()?;
            rows = self.extend(rows, guarded)?;
        }
        Ok((rows, is_found))
    }

    /// Returns an operand in the form that it shares with one of another type.
    fn sorted_operand(&self, rows: &Rows, operand: &Scalar, other: PgType) -> Result<Expr, Error> {
        let pg_type = operand.pg_type;
        let expr = self.expression(rows, operand, &Domain::none())?;
        if pg_type.oid != other.oid && is_integer(pg_type) {
            return Ok(cast(expr, DataType::Int64));
        }
        match time_conversion(pg_type, other).filter(|_| pg_type.oid != PgType::TIMESTAMPTZ.oid) {
            Some(kernel) => self.calls.call(
                kernel,
                vec![TypedExpr { expr, pg_type }],
                catalog().arrow_type(other),
            ),
            None => self.comparable(expr, pg_type),
        }
    }
}

impl NearestRow<'_> {
    /// Returns true if an order puts the nearest row first.
    fn is_first_in(&self, order: &[SortKey]) -> bool {
        let ([_, time], keys) = self.operands.split_last().expect("there is an inequality");
        let is_fixed = |by: &&SortKey| {
            keys.iter().any(|[_, key]| self.definition(&by.expression).kind == key.kind)
        };
        let [by] = order.iter().filter(|by| !is_fixed(by)).collect::<Vec<_>>()[..] else {
            return false;
        };
        self.definition(&by.expression).kind == time.kind
            && match self.inequality {
                Comparison::Greater | Comparison::GreaterOrEqual => by.descending,
                Comparison::Less | Comparison::LessOrEqual => !by.descending,
                _ => false,
            }
    }

    fn definition<'s>(&'s self, value: &'s Scalar) -> &'s Scalar {
        let computed = self.computed.iter().copied().flatten();
        computed.fold(
            value,
            |value, (id, own)| if value.kind == ScalarKind::Column(*id) { own } else { value },
        )
    }
}

fn below_maps<'r>(mut relation: &'r Relation, computed: &mut ComputedColumns<'r>) -> &'r Relation {
    while let Relation::Map { input, add } = relation {
        computed.push(add);
        relation = input;
    }
    relation
}

fn is_integer(pg_type: PgType) -> bool {
    matches!(PgType::of(pg_type.oid), PgType::INT2 | PgType::INT4 | PgType::INT8)
}

/// Returns true if two types have a common form that keeps the order of the inner one. Local times lose theirs when clocks change.
fn sort_alike(outer: PgType, inner: PgType) -> bool {
    match (PgType::of(outer.oid), PgType::of(inner.oid)) {
        (a, b) if a == b => a != PgType::RECORD && !catalog().arrow_type(a).is_nested(),
        (PgType::TIMESTAMPTZ, PgType::TIMESTAMP) => false,
        (a, b) => {
            is_integer(a) && is_integer(b)
                || time_conversion(a, b).or(time_conversion(b, a)).is_some()
        }
    }
}
