//! Lets the scan below an aggregate pass on numerics without a precision in their stored form.
//!
//! Expressions then read them as integers. The scan would write PostgreSQL's binary form, only for each of them to parse it again.

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::{DataType, Schema};
use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    error::Result,
    physical_expr::{PhysicalExprRef, expressions::Column},
    physical_plan::{
        ExecutionPlan as _,
        aggregates::{AggregateExec, AggregateMode},
        filter::{FilterExec, FilterExecBuilder},
        projection::{ProjectionExec, ProjectionExpr},
    },
};
use hypertide_distributed::{ChunkScanExec, ScanSpec};
use hypertide_sql::functions::read_stored_numeric;

use super::{
    Plan,
    group_by_runs::{replace_columns, with_operands},
};

/// Applies the rule to a fragment.
pub(crate) fn keep_stored_numerics(plan: Plan) -> Result<Plan> {
    let plan = plan.transform_up(|node| {
        let aggregate = node.downcast_ref::<AggregateExec>().filter(|own| {
            *own.mode() == AggregateMode::Partial
                && own.aggr_expr().iter().all(|function| function.order_bys().is_empty())
        });
        let Some(aggregate) = aggregate else { return Ok(Transformed::no(node)) };
        let Some(input) = with_stored_columns(aggregate.input())? else {
            return Ok(Transformed::no(node));
        };
        let [old, new] = [aggregate.input(), &input].map(|own| own.schema());
        let changed = with_operands(aggregate, input, &|expr| over_stored(expr, &old, &new))?;
        Ok(if changed.schema() == node.schema() {
            Transformed::yes(changed)
        } else {
            Transformed::no(node)
        })
    });
    Ok(plan?.data)
}

/// Returns a plan whose numerics from the scan have their stored form; `None` if it has none, or other operators.
fn with_stored_columns(plan: &Plan) -> Result<Option<Plan>> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        let schema = scan.schema();
        let unconverted: BTreeSet<_> = (0..schema.fields().len())
            .filter(|at| *schema.field(*at).data_type() == DataType::LargeBinary)
            .collect();
        let fits =
            !unconverted.is_empty() && scan.spec().gives_all() && !scan.spec().has_single_groups;
        return Ok(fits.then(|| {
            Arc::new(scan.with_leaf(ScanSpec { unconverted, ..scan.spec().clone() })) as Plan
        }));
    }
    let [below] = plan.children()[..] else { return Ok(None) };
    let Some(input) = with_stored_columns(below)? else { return Ok(None) };
    let [old, new] = [below, &input].map(|own| own.schema());
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let condition = over_stored(filter.predicate(), &old, &new)?;
        return Ok(Some(Arc::new(
            FilterExecBuilder::from(filter).with_input(input).with_predicate(condition).build()?,
        )));
    }
    let Some(projection) = plan.downcast_ref::<ProjectionExec>() else { return Ok(None) };
    let columns = projection.expr().iter().map(|own| match own.expr.is::<Column>() {
        true => Ok(own.clone()),
        false => Ok(ProjectionExpr::new(over_stored(&own.expr, &old, &new)?, &own.alias)),
    });
    Ok(Some(Arc::new(ProjectionExec::try_new(columns.collect::<Result<Vec<_>>>()?, input)?)))
}

fn over_stored(expr: &PhysicalExprRef, old: &Schema, new: &Schema) -> Result<PhysicalExprRef> {
    replace_columns(expr, |own| {
        let is_stored = old.field(own.index()).data_type() != new.field(own.index()).data_type();
        is_stored.then(|| read_stored_numeric(Arc::new(own.clone())))
    })
}
