//! Splits an aggregate with `count(DISTINCT …)` or `sum(DISTINCT …)` into shares that have no value in common.
//!
//! The state of such a function lists its values. An exchange divides these lists, and gives each share all other states whole:
//!
//! ```text
//! shares  SELECT k, count(DISTINCT a) AS a, count(DISTINCT b) AS b, max(v) AS m FROM t GROUP BY k
//! totals  SELECT k, sum(a), sum(b), first_value(m) FROM shares GROUP BY k
//! ```

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_expr::{
        PhysicalExprRef,
        aggregate::{AggregateExprBuilder, AggregateFunctionExpr},
        expressions::{Column, case, cast, is_not_null, lit},
    },
    physical_plan::{
        aggregates::{AggregateExec, AggregateMode},
        projection::ProjectionExec,
    },
};
use hypertide_distributed::StateLayout;
use hypertide_sql::functions::aggregate::{CheckedSum, first_value_udaf};

use crate::rules::{Plan, push_down::gathered};

pub(super) struct DistinctSplit<'a> {
    aggregate: &'a AggregateExec,
    /// The arguments with DISTINCT.
    pub(super) arguments: Vec<PhysicalExprRef>,
    /// The columns of the states that list their values.
    pub(super) lists: Vec<PhysicalExprRef>,
}

impl<'a> DistinctSplit<'a> {
    /// Takes the step of an aggregate that reads the rows. Returns `None` if it has no DISTINCT, or a function that does not fit.
    pub(super) fn of(aggregate: &'a AggregateExec) -> Result<Option<Self>> {
        let layout =
            StateLayout::of(aggregate)?.filter(|_| !aggregate.group_expr().has_grouping_set());
        let distinct = aggregate.aggr_expr().iter().filter(|own| own.is_distinct());
        Ok(layout.map(|StateLayout { schema, lists, .. }| Self {
            aggregate,
            arguments: distinct.flat_map(|own| own.expressions()).collect(),
            lists: lists
                .into_iter()
                .map(|at| Arc::new(Column::new(schema.field(at).name(), at)) as _)
                .collect(),
        }))
    }

    /// Returns the totals.
    pub(super) fn add_shares(&self, shares: Plan) -> Result<Plan> {
        let keys = self.aggregate.group_expr().as_final();
        let mut functions = Vec::new();
        for (at, own) in (keys.expr().len()..).zip(self.aggregate.aggr_expr()) {
            let function = match own.is_distinct() {
                true => Arc::new(CheckedSum::default().into()),
                false => first_value_udaf(),
            };
            let call = AggregateExprBuilder::new(function, vec![column_of(&shares, at)]);
            functions.push(Arc::new(call.schema(shares.schema()).alias(own.name()).build()?));
        }
        let filters = vec![None; functions.len()];
        let totals = AggregateExec::try_new(
            AggregateMode::Single,
            keys,
            functions,
            filters,
            gathered(&shares),
            shares.schema(),
        )?;
        self.restore_types(Arc::new(totals))
    }

    /// Gives the totals the types that the operators above have seen. Adding makes a count nullable, and a decimal wider.
    fn restore_types(&self, totals: Plan) -> Result<Plan> {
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
                if let Some(own) = own {
                    value = cast(value, &schema, own.field().data_type().clone())?;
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
