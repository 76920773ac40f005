//! GROUP BY, DISTINCT and DISTINCT ON.
//!
//! Values that are equal but look different, such as the numerics 1.0 and 1.00, are grouped by their keys; the first of them
//! stands for the group:
//!
//! ```text
//! SELECT price, count(*) FROM t GROUP BY price
//!
//! Projection  c2 := first_value(r1.price), c3 := count(*)
//!   Aggregate  group by numeric_key(r1.price)
//! ```

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    common::Column,
    functions_aggregate::expr_fn::count,
    logical_expr::{
        Aggregate as AggregatePlan, Expr, GroupingSet, JoinType, LogicalPlan, SortExpr,
    },
    prelude::lit,
};

use super::{
    Lowering,
    comparison::is_float,
    domain::{Domain, DomainColumns},
    rows::{NodeExprs, Rows},
    scalar::Scope,
    subquery::filled_groups,
};
use crate::{
    Error,
    binder::tree::{Aggregate, AggregateCall, Relation, Scalar, SortKey},
    functions::aggregate::{AggregateRequest, OrderKey, first_value_by, plan_aggregate},
};

/// Expressions of an aggregate node.
#[derive(Default)]
pub(super) struct Grouping {
    keys: NodeExprs,
    pub(super) aggregates: NodeExprs,
}

impl Grouping {
    /// Returns the aggregate node.
    pub(super) fn plan(
        mut self,
        input: LogicalPlan,
        sets: Option<Vec<Vec<Expr>>>,
    ) -> Result<LogicalPlan, Error> {
        if self.keys.is_empty() && self.aggregates.is_empty() {
            // DataFusion needs at least one expression.
            self.aggregates.add(count(lit(1_i64)));
        }
        let keys = match sets {
            Some(sets) => vec![Expr::GroupingSet(GroupingSet::GroupingSets(sets))],
            None => self.keys.into_vec(),
        };
        let plan = AggregatePlan::try_new(Arc::new(input), keys, self.aggregates.into_vec())?;
        Ok(LogicalPlan::Aggregate(plan))
    }
}

impl Lowering<'_> {
    /// Plans GROUP BY or DISTINCT.
    pub(super) fn aggregate(
        &mut self,
        aggregate: &Aggregate,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        if let Some(sets) = &aggregate.grouping_sets {
            return self.grouping_sets(aggregate, sets, domain);
        }
        let groups = self.groups(aggregate, domain)?;
        if !aggregate.keys.is_empty() || groups.domain.is_empty() {
            return Ok(groups);
        }
        // Without GROUP BY, there is a row also for outer rows to which no inner row belongs.
        let outer = self.domain_rows(domain)?;
        let conditions = self.same_domain(&outer, &groups, domain)?;
        let rows = outer.join(groups, JoinType::Left, conditions)?;
        let filled = filled_groups(&rows, aggregate)?;
        self.extend(rows, filled)
    }

    /// Plans the groups of the rows that exist.
    pub(super) fn groups(&mut self, aggregate: &Aggregate, domain: &Domain) -> Result<Rows, Error> {
        let computed = self.compute_below_groups(aggregate);
        let aggregate = computed.as_ref().unwrap_or(aggregate);
        let rows = self.relation(&aggregate.input, domain)?;
        let rows = self.settle(rows, domain)?;
        let (rows, subqueries) = self.attach(rows, &expressions(aggregate), domain)?;
        let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &subqueries };
        let mut grouping = Grouping::default();
        let mut results = Vec::new();
        for (id, key) in &aggregate.keys {
            let value = scope.expression(key)?;
            let by = self.key(&rows, value.clone(), key.pg_type)?;
            let same = by == value || is_float(key.pg_type);
            let column = grouping.keys.add(by);
            let first = |grouping: &mut Grouping| {
                grouping.aggregates.add(first_value_by(value, Vec::new()))
            };
            results.push((*id, if same { column } else { first(&mut grouping) }));
        }
        for (id, call) in &aggregate.aggregates {
            results.push((*id, scope.aggregate(call, &mut grouping)?));
        }
        // Without grouping sets, no key is left out.
        results.extend(aggregate.grouping_calls.iter().map(|(id, _)| (*id, lit(0_i32))));
        for column in rows.domain.values() {
            grouping.keys.add(Expr::Column(column.column.clone()));
        }
        let mut groups = Rows::new(grouping.plan(rows.plan, None)?, BTreeMap::new());
        groups.domain = rows.domain;
        self.extend(groups, results)
    }

    /// Groups rows by the domain and by further keys. Returns the columns of these keys and of the aggregates. No column has
    /// the name of a column of the rows.
    pub(super) fn group_by_domain(
        &mut self,
        rows: Rows,
        keys: Vec<Expr>,
        aggregates: Vec<Expr>,
    ) -> Result<(Rows, Vec<Column>), Error> {
        let mut grouping = Grouping::default();
        let keys = keys.into_iter().map(|key| grouping.keys.add(key)).collect::<Vec<_>>();
        let aggregates = aggregates.into_iter().map(|call| grouping.aggregates.add(call));
        let results: Vec<Expr> = keys.into_iter().chain(aggregates).collect();
        for column in rows.domain.values() {
            grouping.keys.add(Expr::Column(column.column.clone()));
        }
        let plan = grouping.plan(rows.plan, None)?;
        let mut columns = Vec::new();
        let mut named = |lowering: &mut Self, expr: Expr| {
            let name = lowering.column_name();
            columns.push(expr.alias(&name));
            Column::new_unqualified(name)
        };
        let mut domain = DomainColumns::new();
        for (at, mut column) in rows.domain {
            column.column = named(self, Expr::Column(column.column));
            domain.insert(at, column);
        }
        let results = results.into_iter().map(|result| named(self, result)).collect();
        let mut groups = Rows::new(super::rows::project(plan, columns)?, BTreeMap::new());
        groups.domain = domain;
        Ok((groups, results))
    }

    /// Plans DISTINCT ON.
    pub(super) fn distinct_on(
        &mut self,
        input: &Relation,
        keys: &[Scalar],
        order: &[SortKey],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let rows = self.relation(input, domain)?;
        let rows = self.settle(rows, domain)?;
        let scalars: Vec<_> = keys.iter().collect();
        let (rows, exprs) = self.scalars(rows, &scalars, domain)?;
        let by = exprs.into_iter().zip(keys).map(|(expr, key)| self.key(&rows, expr, key.pg_type));
        let by = by.collect::<Result<Vec<_>, _>>()?;
        // Keys are equal within a group, so comparing them only costs time.
        let first = order.iter().position(|by| !keys.contains(&by.expression));
        let (rows, order) =
            self.sorts(rows, order.split_at(first.unwrap_or(0)).1, false, domain)?;
        self.first_of_each(rows, by, &order)
    }

    /// Keeps the first row of each group and value of the domain. Its columns are aggregates of their own, so that the plan
    /// reads only those of use; all of them choose the same row.
    pub(super) fn first_of_each(
        &mut self,
        rows: Rows,
        keys: Vec<Expr>,
        order: &[SortExpr],
    ) -> Result<Rows, Error> {
        let mut grouping = Grouping::default();
        for key in keys {
            grouping.keys.add(key);
        }
        for column in rows.domain.values() {
            grouping.keys.add(Expr::Column(column.column.clone()));
        }
        let mut results = Vec::new();
        for (id, column) in &rows.columns {
            let column = Expr::Column(column.clone());
            results.push((
                *id,
                match grouping.keys.contains(&column) {
                    true => grouping.keys.add(column),
                    false => grouping.aggregates.add(first_value_by(column, order.to_vec())),
                },
            ));
        }
        let mut groups = Rows::new(grouping.plan(rows.plan, None)?, BTreeMap::new());
        groups.domain = rows.domain;
        self.extend(groups, results)
    }
}

/// Returns all expressions that are computed for the rows before they are grouped.
pub(super) fn expressions(aggregate: &Aggregate) -> Vec<&Scalar> {
    let mut all: Vec<&Scalar> = aggregate.keys.iter().map(|(_, key)| key).collect();
    for (_, call) in &aggregate.aggregates {
        call.each_scalar(&mut |scalar| all.push(scalar));
    }
    all
}

impl Scope<'_> {
    /// Returns what an aggregate function is asked to compute.
    pub(super) fn request<'c>(
        &'c self,
        call: &'c AggregateCall,
    ) -> Result<AggregateRequest<'c>, Error> {
        let order = call.order.iter().map(|key| {
            Ok(OrderKey {
                value: self.typed(&key.expression)?,
                descending: key.descending,
                nulls_first: key.nulls_first,
            })
        });
        Ok(AggregateRequest {
            procedure: call.procedure.0,
            arguments: self.typed_all(&call.arguments)?,
            distinct: call.distinct,
            order: order.collect::<Result<_, Error>>()?,
            filter: call.filter.as_ref().map(|filter| self.expression(filter)).transpose()?,
            result: call.pg_type,
            schema: self.rows.plan.schema(),
        })
    }

    pub(super) fn aggregate(
        &self,
        call: &AggregateCall,
        grouping: &mut Grouping,
    ) -> Result<Expr, Error> {
        let request = self.request(call)?;
        plan_aggregate(request, &self.lowering.calls, &mut |call| grouping.aggregates.add(call))
    }
}
