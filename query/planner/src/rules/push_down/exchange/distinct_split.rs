//! Splits an aggregate with `count(DISTINCT …)` or `sum(DISTINCT …)` into two, so that an exchange can remove the duplicates.
//!
//! ```text
//! SELECT k, count(DISTINCT a), count(DISTINCT b), max(v) FROM t GROUP BY k
//!
//! totals  SELECT k, count(a), count(b), first_value(m) FILTER (WHERE grouping(a, b) = 3) FROM values GROUP BY k
//! values  SELECT k, a, b, max(v) AS m FROM t GROUP BY GROUPING SETS ((k, a), (k, b), (k))
//! ```

use std::sync::Arc;

use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExprRef,
        aggregate::{AggregateExprBuilder, AggregateFunctionExpr},
        expressions::{BinaryExpr, Column, case, is_not_null, lit},
    },
    physical_plan::{
        aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy},
        projection::ProjectionExec,
    },
};
use hypertide_sql::functions::aggregate::{first_value_udaf, has_small_states};

use crate::rules::Plan;

/// Keys and arguments together; each takes a bit of the number that tells the grouping sets apart.
const COLUMNS_MAX: usize = 32;

pub(super) struct DistinctSplit<'a> {
    aggregate: &'a AggregateExec,
    /// The different arguments with DISTINCT, as NULL where FILTER leaves out the row.
    arguments: Vec<PhysicalExprRef>,
    /// For each function, its position in `arguments`; `None` without DISTINCT.
    positions: Vec<Option<usize>>,
}

impl<'a> DistinctSplit<'a> {
    /// Takes the step of an aggregate that reads the rows. Returns `None` if it has no DISTINCT, or a function that does not fit.
    pub(super) fn of(aggregate: &'a AggregateExec) -> Result<Option<Self>> {
        let (mut arguments, mut positions) = (Vec::new(), Vec::new());
        for (function, filter) in aggregate.aggr_expr().iter().zip(aggregate.filter_expr()) {
            let name = function.fun().name();
            match (function.is_distinct(), &function.expressions()[..]) {
                _ if !function.order_bys().is_empty() => return Ok(None),
                // Each distinct value gets a state of its own.
                (false, _) if has_small_states(name) => positions.push(None),
                (true, [value]) if matches!(name, "count" | "sum") => {
                    let value = match filter.clone() {
                        Some(filter) => case(None, vec![(filter, Arc::clone(value))], None)?,
                        None => Arc::clone(value),
                    };
                    if !arguments.contains(&value) {
                        arguments.push(Arc::clone(&value));
                    }
                    positions.push(arguments.iter().position(|own| own.eq(&value)));
                }
                _ => return Ok(None),
            }
        }
        let keys = aggregate.group_expr();
        let fits = !arguments.is_empty()
            && !keys.has_grouping_set()
            && keys.expr().len() + arguments.len() <= COLUMNS_MAX;
        Ok(fits.then_some(Self { aggregate, arguments, positions }))
    }

    /// Returns the partial step of `values`.
    pub(super) fn group_values(&self, rows: &Plan) -> Result<AggregateExec> {
        let mut columns = self.aggregate.group_expr().expr().to_vec();
        let keys = columns.len();
        let arguments = self.arguments.iter().enumerate();
        columns.extend(arguments.map(|(at, own)| (Arc::clone(own), format!("distinct {at}"))));
        let nulls = columns.iter().map(|(own, name)| {
            Ok((lit(ScalarValue::try_from(own.data_type(&rows.schema())?)?), name.clone()))
        });
        let nulls = nulls.collect::<Result<_>>()?;
        let calls = self.aggregate.aggr_expr().iter().zip(self.aggregate.filter_expr());
        let (functions, filters): (Vec<_>, _) = calls
            .filter(|(own, _)| !own.is_distinct())
            .map(|(own, filter)| (Arc::clone(own), filter.clone()))
            .unzip();
        let sets = (keys..columns.len() + usize::from(!functions.is_empty()))
            .map(|kept| (0..columns.len()).map(|at| at >= keys && at != kept).collect())
            .collect();
        let groups = PhysicalGroupBy::new(columns, nulls, sets, true);
        let (input, schema) = (Arc::clone(rows), rows.schema());
        AggregateExec::try_new(AggregateMode::Partial, groups, functions, filters, input, schema)
    }

    /// Returns the partial step of `totals`.
    pub(super) fn group_totals(&self, values: Plan) -> Result<AggregateExec> {
        let (schema, keys) = (values.schema(), self.aggregate.group_expr().as_final());
        let set_at = keys.expr().len() + self.arguments.len();
        let whole_group = ScalarValue::from((1_u64 << self.arguments.len()) - 1);
        let whole_group = lit(whole_group.cast_to(schema.field(set_at).data_type())?);
        let is_whole: PhysicalExprRef =
            Arc::new(BinaryExpr::new(column_of(&values, set_at), Operator::Eq, whole_group));
        let (mut functions, mut filters, mut result_at) = (Vec::new(), Vec::new(), set_at);
        for (own, position) in self.aggregate.aggr_expr().iter().zip(&self.positions) {
            result_at += usize::from(position.is_none());
            let (function, at) = match position {
                Some(at) => (Arc::new(own.fun().clone()), keys.expr().len() + at),
                None => (first_value_udaf(), result_at),
            };
            let call = AggregateExprBuilder::new(function, vec![column_of(&values, at)]);
            functions.push(Arc::new(call.schema(Arc::clone(&schema)).alias(own.name()).build()?));
            filters.push(position.is_none().then(|| Arc::clone(&is_whole)));
        }
        AggregateExec::try_new(AggregateMode::Partial, keys, functions, filters, values, schema)
    }

    /// Declares the counts among the totals as never NULL, as the operators above have seen them.
    pub(super) fn restore_counts(&self, totals: Plan) -> Result<Plan> {
        let keys = self.aggregate.group_expr().expr().iter().map(|_| None);
        let functions = keys.chain(self.aggregate.aggr_expr().iter().map(|own| Some(&**own)));
        let schema = totals.schema();
        let columns =
            functions.enumerate().map(|(at, own): (_, Option<&AggregateFunctionExpr>)| {
                let (field, mut value) = (schema.field(at), column_of(&totals, at));
                if let Some(count) = own.filter(|own| !own.is_nullable() && field.is_nullable()) {
                    let zero = lit(count.default_value(field.data_type())?);
                    value =
                        case(None, vec![(is_not_null(Arc::clone(&value))?, value)], Some(zero))?;
                }
                Ok((value, field.name().clone()))
            });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        Ok(Arc::new(ProjectionExec::try_new(columns, totals)?))
    }
}

fn column_of(plan: &Plan, at: usize) -> PhysicalExprRef {
    Arc::new(Column::new(plan.schema().field(at).name(), at))
}
