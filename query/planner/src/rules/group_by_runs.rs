//! Lets a data node look up groups once for each run of rows with equal keys.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    common::{
        ScalarValue,
        tree_node::{Transformed, TransformedResult, TreeNode},
    },
    error::Result,
    physical_expr::{
        PhysicalExprRef,
        expressions::{Column, lit},
        utils::collect_columns,
    },
    physical_plan::{
        aggregates::{AggregateExec, PhysicalGroupBy},
        projection::{ProjectionExec, ProjectionExpr},
    },
};
use hypertide_distributed::{RunAggregateExec, takes_first_row};
use hypertide_sql::functions::short_operand;

use super::{Plan, push_down::aggregate::with_limit_of};

/// Replaces partial aggregates by [`RunAggregateExec`]. No rule may follow, because others look for the replaced operator.
pub(crate) fn group_by_runs(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| {
        Ok(match node.downcast_ref::<AggregateExec>().and_then(RunAggregateExec::replacing) {
            Some(by_runs) => Transformed::yes(Arc::new(by_runs) as Plan),
            None => Transformed::no(node),
        })
    })
    .data()
}

/// Moves the numerics that such aggregates group by from the projections below into them. They compute their binary form for few rows.
pub(crate) fn inline_numeric_keys(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| {
        let aggregate = node
            .downcast_ref::<AggregateExec>()
            .filter(|own| RunAggregateExec::replacing(own).is_some());
        let inlined = aggregate
            .and_then(|own| with_inlined_keys(own, own.input().downcast_ref()?).transpose())
            .transpose()?;
        Ok(inlined
            .filter(|own| own.schema() == node.schema())
            .map_or_else(|| Transformed::no(node), Transformed::yes))
    })
    .data()
}

/// The other columns keep their positions, and those of the projection's input follow.
fn with_inlined_keys(
    aggregate: &AggregateExec,
    projection: &ProjectionExec,
) -> Result<Option<Plan>> {
    let others = aggregate
        .aggr_expr()
        .iter()
        .filter(|own| !takes_first_row(own))
        .flat_map(|own| own.expressions());
    let others: Vec<_> = others
        .chain(aggregate.filter_expr().iter().flatten().cloned())
        .flat_map(|own| collect_columns(&own))
        .collect();
    let mut columns = projection.expr().to_vec();
    let shifted = |own: &Column| {
        Some(Arc::new(Column::new(own.name(), projection.expr().len() + own.index())) as _)
    };
    let mut moved = BTreeMap::new();
    for (at, column) in columns.iter_mut().enumerate() {
        if short_operand(&column.expr).is_some() && others.iter().all(|own| own.index() != at) {
            moved.insert(
                at,
                replace_columns(
                    &std::mem::replace(&mut column.expr, lit(ScalarValue::Null)),
                    shifted,
                )?,
            );
        }
    }
    if moved.is_empty() {
        return Ok(None);
    }
    let below = projection.input().schema();
    columns.extend(
        below.fields().iter().enumerate().map(|(at, own)| {
            ProjectionExpr::new(Arc::new(Column::new(own.name(), at)), own.name())
        }),
    );
    let input = Arc::new(ProjectionExec::try_new(columns, Arc::clone(projection.input()))?);
    with_operands(aggregate, input, &|expr| {
        replace_columns(expr, |own| moved.get(&own.index()).cloned())
    })
    .map(Some)
}

/// Returns an aggregate whose functions have no order over another input, with other keys, arguments and filters of the same types.
pub(super) fn with_operands(
    aggregate: &AggregateExec,
    input: Plan,
    change: &dyn Fn(&PhysicalExprRef) -> Result<PhysicalExprRef>,
) -> Result<Plan> {
    let groups = aggregate.group_expr();
    let keys = groups.expr().iter().map(|(key, name)| Ok((change(key)?, name.clone())));
    let functions = aggregate.aggr_expr().iter().map(|own| {
        let arguments = own.expressions().iter().map(change).collect::<Result<_>>()?;
        Ok(Arc::new(own.with_new_expressions(arguments, Vec::new()).expect("it has no order")))
    });
    let filters = aggregate.filter_expr().iter().map(|own| own.as_ref().map(change).transpose());
    let changed = AggregateExec::try_new(
        *aggregate.mode(),
        PhysicalGroupBy::new(
            keys.collect::<Result<_>>()?,
            groups.null_expr().to_vec(),
            groups.groups().to_vec(),
            groups.has_grouping_set(),
        ),
        functions.collect::<Result<_>>()?,
        filters.collect::<Result<Vec<_>>>()?,
        input,
        aggregate.input_schema(),
    )?;
    Ok(Arc::new(with_limit_of(aggregate, changed)))
}

pub(super) fn replace_columns(
    expr: &PhysicalExprRef,
    replacement: impl Fn(&Column) -> Option<PhysicalExprRef>,
) -> Result<PhysicalExprRef> {
    Arc::clone(expr)
        .transform_up(|part| {
            Ok(part
                .downcast_ref()
                .and_then(&replacement)
                .map_or_else(|| Transformed::no(part), Transformed::yes))
        })
        .data()
}
