//! Lets the scan below an aggregate pass on numerics in their stored form.
//!
//! Expressions then read them as integers. The scan would write PostgreSQL's binary form, only for each of them to parse it again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        JoinSide,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    physical_expr::{PhysicalExprRef, ScalarFunctionExpr, expressions::Column},
    physical_plan::{
        ExecutionPlan as _,
        aggregates::{AggregateExec, AggregateMode},
        filter::{FilterExec, FilterExecBuilder},
        joins::HashJoinExec,
        projection::ProjectionExec,
    },
};
use hypertide_distributed::{ChunkScanExec, ScanSpec};
use hypertide_sql::functions::read_stored_numeric;

use super::{
    JoinParts, Plan,
    column_source::before_projection,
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
        let Some((input, conversions)) = without_conversions(aggregate.input())? else {
            return Ok(Transformed::no(node));
        };
        let changed = with_operands(aggregate, input, &|expr| converted(expr, &conversions))?;
        Ok(if changed.schema() == node.schema() {
            Transformed::yes(changed)
        } else {
            Transformed::no(node)
        })
    });
    Ok(plan?.data)
}

/// The expressions that give some columns of a plan their former values, by position. Each reads only its own column.
type Conversions = BTreeMap<usize, PhysicalExprRef>;

/// Returns a plan that leaves the conversions of numerics to its reader; `None` if it has none, or other operators.
fn without_conversions(plan: &Plan) -> Result<Option<(Plan, Conversions)>> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        let schema = scan.schema();
        let unconverted: BTreeSet<_> = (0..schema.fields().len())
            .filter(|at| *schema.field(*at).data_type() == DataType::LargeBinary)
            .collect();
        let fits =
            !unconverted.is_empty() && scan.spec().gives_all() && !scan.spec().has_single_groups;
        let conversions = unconverted
            .iter()
            .map(|at| (*at, read_stored_numeric(Arc::new(Column::new("", *at)))))
            .collect();
        return Ok(fits.then(|| {
            (
                Arc::new(scan.with_leaf(ScanSpec { unconverted, ..scan.spec().clone() })) as Plan,
                conversions,
            )
        }));
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return projection_without_conversions(projection);
    }
    let Some((input, below)) =
        plan.children().pop().map(without_conversions).transpose()?.flatten()
    else {
        return Ok(None);
    };
    let passed_on = |source: &dyn Fn(usize) -> Option<usize>| {
        (0..plan.schema().fields().len())
            .filter_map(|at| Some((at, Arc::clone(below.get(&source(at)?)?))))
            .collect()
    };
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let changed = FilterExecBuilder::from(filter)
            .with_input(input)
            .with_predicate(converted(filter.predicate(), &below)?);
        return Ok(Some((
            Arc::new(changed.build()?),
            passed_on(&|at| before_projection(at, filter.projection().as_deref())),
        )));
    }
    let parts = JoinParts::of(plan).filter(|own| {
        own.compared_columns(JoinSide::Right).iter().all(|at| !below.contains_key(at))
    });
    let Some((join, parts)) = plan.downcast_ref::<HashJoinExec>().zip(parts) else {
        return Ok(None);
    };
    let changed = join
        .builder()
        .with_new_children(vec![Arc::clone(join.left()), input])?
        .recompute_properties()
        .build_exec()?;
    Ok(Some((
        changed,
        passed_on(&|at| Some(parts.source_of(at).filter(|(side, _)| *side == JoinSide::Right)?.1)),
    )))
}

/// DataFusion moves a conversion into a projection if several expressions need it.
fn projection_without_conversions(
    projection: &ProjectionExec,
) -> Result<Option<(Plan, Conversions)>> {
    let (input, below) = without_conversions(projection.input())?
        .unwrap_or_else(|| (Arc::clone(projection.input()), Conversions::new()));
    let mut conversions = Conversions::new();
    let mut columns = projection.expr().to_vec();
    for (at, column) in columns.iter_mut().enumerate() {
        column.expr = converted(&column.expr, &below)?;
        if let Some(source) =
            converted_column(&column.expr).filter(|_| !column.expr.is::<Column>()).cloned()
        {
            conversions.insert(at, std::mem::replace(&mut column.expr, source));
        }
    }
    if conversions.is_empty() && Arc::ptr_eq(&input, projection.input()) {
        return Ok(None);
    }
    Ok(Some((Arc::new(ProjectionExec::try_new(columns, input)?), conversions)))
}

/// Returns the column of which an expression only changes the form.
fn converted_column(expr: &PhysicalExprRef) -> Option<&PhysicalExprRef> {
    let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() else {
        return Some(expr).filter(|own| own.is::<Column>());
    };
    match (call.name(), call.return_type(), call.args()) {
        ("pg.numeric_key", _, [value])
        | (
            "pg.stored_numeric" | "pg.relabel" | "pg.int4_numeric" | "pg.int8_numeric",
            DataType::LargeBinary,
            [value],
        ) => converted_column(value),
        _ => None,
    }
}

fn converted(expr: &PhysicalExprRef, conversions: &Conversions) -> Result<PhysicalExprRef> {
    replace_columns(expr, |own| {
        let conversion =
            replace_columns(conversions.get(&own.index())?, |_| Some(Arc::new(own.clone())));
        Some(conversion.expect("a call takes any arguments"))
    })
}
