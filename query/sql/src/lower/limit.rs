//! ORDER BY, LIMIT, OFFSET and WITH TIES.

use std::{collections::BTreeMap, sync::Arc};

use arrow::datatypes::DataType;
use datafusion::{
    common::{Column, ScalarValue},
    functions::expr_fn::coalesce,
    functions_window::expr_fn::{first_value, rank, row_number},
    logical_expr::{
        Expr, ExprFunctionExt as _, Limit as LimitPlan, LogicalPlan, LogicalPlanBuilder, Sort,
        SortExpr, WindowFrame, cast,
    },
    prelude::lit,
};

use super::{
    Lowering, constant::constant_value, domain::Domain, rows::Rows, scalar::has_volatile,
    window::window_plan,
};
use crate::{
    Error,
    binder::tree::{Limit, Relation, Scalar},
    functions::call::TypedExpr,
    pg_types::pg_type::PgType,
};

/// More rows than any query can produce. Larger bounds would overflow when the optimizer adds them up.
pub(super) const ROWS_MAX: i64 = 1 << 52;

/// Number of rows in LIMIT or OFFSET.
#[derive(Clone, Copy)]
enum Bound<'s> {
    /// No bound: there is none, or it is NULL.
    None,
    /// A constant.
    Rows(i64),
    /// An expression with a subquery, an outer column or a volatile function.
    Computed(&'s Scalar),
}

impl Lowering<'_> {
    /// Plans ORDER BY with LIMIT and OFFSET. The rows keep the order only if they do not depend on the domain.
    pub(super) fn limit(&mut self, limit: &Limit, domain: &Domain) -> Result<Rows, Error> {
        let rows = self.relation(&limit.input, domain)?;
        let rows = self.settle(rows, domain)?;
        let skip = self.bound(limit.skip.as_ref(), "OFFSET", "2201X")?;
        let fetch = self.bound(limit.fetch.as_ref(), "LIMIT", "2201W")?;
        let all = matches!((&skip, &fetch), (Bound::None | Bound::Rows(0), Bound::None));
        if all && !rows.domain.is_empty() {
            return Ok(rows);
        }
        let (rows, order) = self.sorts(rows, &limit.order, limit.with_ties, domain)?;
        match (skip, fetch) {
            (Bound::None | Bound::Rows(0), Bound::Rows(1))
                if !rows.domain.is_empty() && !limit.with_ties =>
            {
                self.first_of_each(rows, Vec::new(), &order)
            }
            (Bound::None | Bound::Rows(_), Bound::None | Bound::Rows(_))
                if rows.domain.is_empty() && !limit.with_ties =>
            {
                Ok(Rows { plan: limited(rows.plan, order, &skip, &fetch), ..rows })
            }
            (skip, fetch) => {
                let mut rows =
                    self.ranked(rows, &order, (&skip, &fetch), limit.with_ties, domain)?;
                if rows.domain.is_empty() && !order.is_empty() {
                    rows.plan = limited(rows.plan, order, &Bound::None, &Bound::None);
                }
                Ok(rows)
            }
        }
    }

    /// Returns true if a relation has no more than one row for each value of its outer columns.
    pub(super) fn is_at_most_one(&self, relation: &Relation) -> bool {
        match relation {
            Relation::Map { input, .. } | Relation::Filter { input, .. } => {
                self.is_at_most_one(input)
            }
            Relation::Limit(limit) => {
                let fetch = self.bound(limit.fetch.as_ref(), "LIMIT", "2201W");
                matches!(fetch, Ok(Bound::Rows(0 | 1))) && !limit.with_ties
                    || self.is_at_most_one(&limit.input)
            }
            Relation::OneRow => true,
            Relation::Aggregate(aggregate) => {
                aggregate.keys.is_empty() && aggregate.grouping_sets.is_none()
            }
            _ => false,
        }
    }

    fn bound<'s>(
        &self,
        rows: Option<&'s Scalar>,
        clause: &str,
        state: &'static str,
    ) -> Result<Bound<'s>, Error> {
        let Some(scalar) = rows else { return Ok(Bound::None) };
        if !scalar.outer_columns().is_empty() || super::scalar::has_subquery(scalar) {
            return Ok(Bound::Computed(scalar));
        }
        let nothing = Rows::new(LogicalPlanBuilder::empty(true).build()?, BTreeMap::new());
        let value = self.expression(&nothing, scalar, &Domain::none())?;
        Ok(match constant_value(&value)? {
            None => Bound::Computed(scalar),
            Some(ScalarValue::Int64(Some(rows @ 0..))) => Bound::Rows(rows.min(ROWS_MAX)),
            Some(ScalarValue::Int64(Some(_))) => {
                return Err(Error::of(state, format_args!("{clause} must not be negative")));
            }
            Some(_) => Bound::None,
        })
    }

    /// Keeps rows by their number in the order, counted for each value of the domain.
    fn ranked(
        &mut self,
        rows: Rows,
        order: &[SortExpr],
        (skip, fetch): (&Bound<'_>, &Bound<'_>),
        with_ties: bool,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let (rows, skipped) = self.bound_value(rows, (skip, "OFFSET"), domain)?;
        let (rows, fetched) = self.bound_value(rows, (fetch, "LIMIT"), domain)?;
        let partition = rows.domain.values().map(|column| Expr::Column(column.column.clone()));
        let partition: Vec<Expr> = partition.collect();
        let number = |function: Expr| {
            function.partition_by(partition.clone()).order_by(order.to_vec()).build()
        };
        let mut numbers = vec![number(row_number())?];
        if with_ties {
            numbers.push(number(rank())?);
        }
        let columns = numbers.iter().map(window_result).collect();
        let plan = window_plan(rows.plan, numbers)?;
        let (rows, columns) = self.as_columns(Rows { plan, ..rows }, columns)?;
        let mut columns = columns.into_iter().map(Expr::Column);
        let mut conditions = Vec::new();
        if let Some(number) = columns.next() {
            // The last row that counts may have peers after it.
            let last = columns.next().unwrap_or_else(|| number.clone());
            let skipped = skipped.map(|skipped| coalesce(vec![skipped, lit(0_i64)]));
            let skipped = skipped.unwrap_or_else(|| lit(0_i64));
            conditions.push(number.gt(skipped.clone()));
            conditions.extend(fetched.map(|fetched| match (skip, fetch) {
                // In this form, the scan can leave out the other rows.
                (Bound::None, Bound::Rows(_)) => last.lt_eq(fetched),
                (Bound::Rows(skip), Bound::Rows(fetch)) => last.lt_eq(lit(skip + fetch)),
                _ => (last - skipped).lt_eq(fetched.clone()).or(fetched.is_null()),
            }));
        }
        rows.filter(conditions)
    }

    /// Gives all rows with the same value of the domain the values that the first of them has.
    fn first_values(&mut self, rows: Rows, values: Vec<Expr>) -> Result<(Rows, Vec<Expr>), Error> {
        let (rows, columns) = self.as_columns(rows, values)?;
        let partition = rows.domain.values().map(|column| Expr::Column(column.column.clone()));
        let partition: Vec<Expr> = partition.collect();
        let first = |column| {
            let call = first_value(Expr::Column(column)).partition_by(partition.clone());
            call.window_frame(WindowFrame::new(Some(true))).build()
        };
        let calls: Vec<Expr> = columns.into_iter().map(first).collect::<Result<_, _>>()?;
        let results = calls.iter().map(window_result).collect();
        let plan = window_plan(rows.plan, calls)?;
        let (rows, columns) = self.as_columns(Rows { plan, ..rows }, results)?;
        Ok((rows, columns.into_iter().map(Expr::Column).collect()))
    }

    /// Returns a bound as an expression over the rows, where NULL means none.
    fn bound_value(
        &mut self,
        rows: Rows,
        (bound, clause): (&Bound<'_>, &str),
        domain: &Domain,
    ) -> Result<(Rows, Option<Expr>), Error> {
        Ok(match bound {
            Bound::None => (rows, None),
            Bound::Rows(count) => (rows, Some(lit(*count))),
            Bound::Computed(scalar) => {
                let (mut rows, mut values) = self.scalars(rows, &[scalar], domain)?;
                if has_volatile(scalar) {
                    (rows, values) = self.first_values(rows, values)?;
                }
                let checked = values.into_iter().map(|value| {
                    let value = TypedExpr { expr: value, pg_type: scalar.pg_type };
                    let clause = TypedExpr { expr: lit(clause), pg_type: PgType::TEXT };
                    self.calls.call("row_count", vec![value, clause], DataType::Int64)
                });
                let mut checked = checked.collect::<Result<Vec<_>, _>>()?;
                let value = checked.pop();
                value.iter().for_each(|value| rows.keep(value));
                (rows, value)
            }
        })
    }
}

/// Reads the result of a window function that returns an integer.
fn window_result(call: &Expr) -> Expr {
    cast(Expr::Column(Column::new_unqualified(call.schema_name().to_string())), DataType::Int64)
}

/// Orders and limits a plan.
fn limited(
    mut plan: LogicalPlan,
    order: Vec<SortExpr>,
    skip: &Bound<'_>,
    fetch: &Bound<'_>,
) -> LogicalPlan {
    if !order.is_empty() {
        plan = LogicalPlan::Sort(Sort { expr: order, input: Arc::new(plan), fetch: None });
    }
    let rows = |bound: &Bound<'_>| match bound {
        Bound::Rows(rows) => Some(Box::new(lit(*rows))),
        _ => None,
    };
    let (skip, fetch) = (rows(skip), rows(fetch));
    if skip.is_some() || fetch.is_some() {
        plan = LogicalPlan::Limit(LimitPlan { skip, fetch, input: Arc::new(plan) });
    }
    plan
}
