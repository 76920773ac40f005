//! Lets a data node group by numbers that stand for texts instead of by the texts themselves.
//!
//! This runs on the data node, since only it knows how many distinct texts the chunks hold. All of them stay in
//! memory until the fragment ends, so there must not be too many.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use datafusion::{
    arrow::datatypes::DataType,
    common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion},
    error::Result,
    physical_expr::{PhysicalExpr, expressions::Column},
    physical_plan::{
        ExecutionPlan,
        aggregates::{AggregateExec, AggregateMode},
        filter::FilterExec,
        projection::ProjectionExec,
    },
};
use hypertide_distributed::{ScanSpec, TextsExec};

use super::push_down::{
    aggregate::with_limit_of,
    scan_hints::{column_below, scan_below, with_scan},
};

/// Rewrites aggregates to group by numbers for text columns with few distinct values. `few` decides by position in
/// the scan.
pub(crate) fn group_by_ids(
    plan: Arc<dyn ExecutionPlan>,
    few: &dyn Fn(&ScanSpec, usize) -> bool,
) -> Result<Arc<dyn ExecutionPlan>> {
    plan.transform_up(|node| {
        Ok(match node.downcast_ref::<AggregateExec>() {
            Some(aggregate) => match by_ids(aggregate, few)? {
                Some(by_ids) => Transformed::yes(by_ids),
                None => Transformed::no(node),
            },
            None => Transformed::no(node),
        })
    })
    .data()
}

fn by_ids(
    aggregate: &AggregateExec,
    few: &dyn Fn(&ScanSpec, usize) -> bool,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    use AggregateMode::{Partial, Single, SinglePartitioned};
    let groups = aggregate.group_expr();
    if !matches!(aggregate.mode(), Partial | Single | SinglePartitioned)
        || groups.has_grouping_set()
    {
        return Ok(None);
    }
    let input = aggregate.input();
    let Some(spec) = scan_below(input, true).map(|scan| scan.spec()) else { return Ok(None) };
    if spec.latest.is_some() || spec.chunks.is_empty() {
        return Ok(None);
    }
    let looked_at = looked_at(aggregate)?;
    let columns: BTreeMap<usize, usize> = groups
        .expr()
        .iter()
        .enumerate()
        .filter_map(|(at, (expr, _))| {
            let column = column_below(input, expr)?;
            let texts = column.column_type.to_arrow() == DataType::Utf8;
            let constant = spec.constants().any(|name| name == column.name);
            let only_grouped = texts && !constant && !looked_at.contains(&column.name);
            let position = spec.columns.iter().position(|other| other.name == column.name)?;
            (only_grouped && few(spec, position)).then_some((at, position))
        })
        .collect();
    if columns.is_empty() {
        return Ok(None);
    }
    let ids: BTreeSet<usize> = columns.values().copied().collect();
    let input = with_scan(input, &|spec| ScanSpec { ids: ids.clone(), ..spec.clone() })?;
    let input_schema = input.schema();
    let by_ids = AggregateExec::try_new(
        *aggregate.mode(),
        groups.clone(),
        aggregate.aggr_expr().to_vec(),
        aggregate.filter_expr().to_vec(),
        input,
        input_schema,
    )?;
    // Without a function, a limit keeps the first groups in the order of their keys, and ids have another order than
    // their texts. The sort above applies the limit anyway.
    let orders_keys = aggregate.aggr_expr().is_empty()
        && aggregate.limit_options().is_some_and(|limit| limit.descending().is_some());
    let by_ids = if orders_keys { by_ids } else { with_limit_of(aggregate, by_ids) };
    Ok(Some(Arc::new(TextsExec::new(Arc::new(by_ids), columns, aggregate.schema())?)))
}

/// Returns the scan columns that are used for anything but plain grouping.
fn looked_at(aggregate: &AggregateExec) -> Result<BTreeSet<String>> {
    let input = aggregate.input();
    let mut names = BTreeSet::new();
    for function in aggregate.aggr_expr() {
        let orders = function.order_bys().iter().map(|by| Arc::clone(&by.expr));
        for expr in function.expressions().into_iter().chain(orders) {
            add_columns(input, &expr, &mut names)?;
        }
    }
    for filter in aggregate.filter_expr().iter().flatten() {
        add_columns(input, filter, &mut names)?;
    }
    let groups = aggregate.group_expr().expr().iter().map(|(expr, _)| expr);
    for expr in groups.filter(|expr| !expr.is::<Column>()) {
        add_columns(input, expr, &mut names)?;
    }
    let mut below = input;
    loop {
        if let Some(projection) = below.downcast_ref::<ProjectionExec>() {
            let made = projection.expr().iter().filter(|made| !made.expr.is::<Column>());
            for made in made {
                add_columns(projection.input(), &made.expr, &mut names)?;
            }
            below = projection.input();
        } else if let Some(filter) = below.downcast_ref::<FilterExec>() {
            add_columns(filter.input(), filter.predicate(), &mut names)?;
            below = filter.input();
        } else {
            return Ok(names);
        }
    }
}

fn add_columns(
    input: &Arc<dyn ExecutionPlan>,
    expr: &Arc<dyn PhysicalExpr>,
    names: &mut BTreeSet<String>,
) -> Result<()> {
    expr.apply(|part| {
        names.extend(column_below(input, part).map(|column| column.name.clone()));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}
