//! Rebuilds filters, projections, aggregates and the filters of joins with other expressions.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    physical_expr::{PhysicalExprRef, aggregate::AggregateFunctionExpr},
    physical_plan::{
        ExecutionPlan as _,
        aggregates::{AggregateExec, PhysicalGroupBy},
        filter::{FilterExec, FilterExecBuilder},
        joins::{
            HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder, SortMergeJoinExec,
            utils::JoinFilter,
        },
        projection::{ProjectionExec, ProjectionExpr},
    },
};

use super::{Plan, push_down::aggregate::with_limit_of};

type ExpressionRewrite<'a> =
    dyn Fn(&PhysicalExprRef, &Schema) -> Result<Transformed<PhysicalExprRef>> + 'a;
type ArgumentRewrite<'a> =
    dyn Fn(&AggregateFunctionExpr, PhysicalExprRef, &Schema) -> Result<PhysicalExprRef> + 'a;

/// A change of expressions that keeps their types. Both functions also get the schema of the rows.
pub(crate) struct OperatorRewrite<'a> {
    pub(crate) expression: &'a ExpressionRewrite<'a>,
    /// A further step for each argument of an aggregate function.
    pub(crate) argument: &'a ArgumentRewrite<'a>,
}

impl OperatorRewrite<'_> {
    /// Returns an operator with new expressions; `None` if none of them changes.
    pub(crate) fn apply(&self, node: &Plan) -> Result<Option<Plan>> {
        if let Some(filter) = node.downcast_ref::<FilterExec>() {
            let condition = (self.expression)(filter.predicate(), &filter.input().schema())?;
            if !condition.transformed {
                return Ok(None);
            }
            let filter = FilterExecBuilder::from(filter).with_predicate(condition.data);
            return Ok(Some(Arc::new(filter.build()?)));
        }
        if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
            return self.rewrite_projection(projection);
        }
        match node.downcast_ref::<AggregateExec>() {
            Some(aggregate) => self.rewrite_aggregate(aggregate),
            None => self.rewrite_join(node),
        }
    }

    fn rewrite_projection(&self, projection: &ProjectionExec) -> Result<Option<Plan>> {
        let (rows, mut has_changed) = (projection.input().schema(), false);
        let columns = projection.expr().iter().map(|column| {
            let expr = (self.expression)(&column.expr, &rows)?;
            has_changed |= expr.transformed;
            Ok(ProjectionExpr { expr: expr.data, alias: column.alias.clone() })
        });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        if !has_changed {
            return Ok(None);
        }
        let input = Arc::clone(projection.input());
        let new =
            ProjectionExec::try_new_with_schema_metadata(columns, input, &projection.schema())?;
        Ok(Some(Arc::new(new)))
    }

    fn rewrite_aggregate(&self, aggregate: &AggregateExec) -> Result<Option<Plan>> {
        let rows = aggregate.input().schema();
        let functions = aggregate.aggr_expr().iter().map(|own| self.rewrite_call(own, &rows));
        let functions = functions.collect::<Result<Vec<_>>>()?;
        let mut has_changed =
            aggregate.aggr_expr().iter().zip(&functions).any(|(old, new)| !Arc::ptr_eq(old, new));
        let mut rewrite = |expr| -> Result<PhysicalExprRef> {
            let expr = (self.expression)(expr, &rows)?;
            has_changed |= expr.transformed;
            Ok(expr.data)
        };
        let group_by = aggregate.group_expr();
        let keys = group_by.expr().iter().map(|(key, name)| Ok((rewrite(key)?, name.clone())));
        let keys = keys.collect::<Result<_>>()?;
        let filters = aggregate.filter_expr().iter();
        let filters = filters.map(|filter| filter.as_ref().map(&mut rewrite).transpose());
        let filters: Vec<_> = filters.collect::<Result<_>>()?;
        if !has_changed {
            return Ok(None);
        }
        let (nulls, groups) = (group_by.null_expr().to_vec(), group_by.groups().to_vec());
        let new = AggregateExec::try_new(
            *aggregate.mode(),
            PhysicalGroupBy::new(keys, nulls, groups, group_by.has_grouping_set()),
            functions,
            filters,
            Arc::clone(aggregate.input()),
            aggregate.input_schema(),
        )?;
        Ok(Some(Arc::new(with_limit_of(aggregate, new))))
    }

    fn rewrite_call(
        &self,
        function: &Arc<AggregateFunctionExpr>,
        rows: &Schema,
    ) -> Result<Arc<AggregateFunctionExpr>> {
        let old = function.all_expressions();
        let rewrite = |own| (self.argument)(function, (self.expression)(own, rows)?.data, rows);
        let arguments = old.args.iter().map(rewrite).collect::<Result<Vec<_>>>()?;
        if old.args.iter().zip(&arguments).all(|(old, new)| Arc::ptr_eq(old, new)) {
            return Ok(Arc::clone(function));
        }
        let new = function.with_new_expressions(arguments, old.order_by_exprs);
        Ok(Arc::new(new.expect("the number of expressions is the same")))
    }

    fn rewrite_join(&self, node: &Plan) -> Result<Option<Plan>> {
        if let Some(join) = node.downcast_ref::<HashJoinExec>()
            && let filter @ Some(_) = self.rewrite_join_filter(join.filter())?
        {
            return join.builder().with_filter(filter).build_exec().map(Some);
        }
        if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>()
            && let filter @ Some(_) = self.rewrite_join_filter(join.filter())?
        {
            let join = NestedLoopJoinExecBuilder::from(join).with_filter(filter);
            return Ok(Some(Arc::new(join.build()?)));
        }
        if let Some(join) = node.downcast_ref::<SortMergeJoinExec>()
            && let filter @ Some(_) = self.rewrite_join_filter(join.filter().as_ref())?
        {
            let mut join = join.clone();
            join.filter = filter;
            return Ok(Some(Arc::new(join)));
        }
        Ok(None)
    }

    /// Returns the new filter of a join; `None` if it does not change.
    fn rewrite_join_filter(&self, filter: Option<&JoinFilter>) -> Result<Option<JoinFilter>> {
        let Some(filter) = filter else { return Ok(None) };
        let condition = (self.expression)(filter.expression(), filter.schema())?;
        Ok(condition.transformed.then(|| {
            let columns = filter.column_indices().to_vec();
            JoinFilter::new(condition.data, columns, Arc::clone(filter.schema()))
        }))
    }
}
