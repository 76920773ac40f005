//! Lets a scan use indexes for expressions, as in `lower(email) = 'a' OR id = 7` or `ORDER BY lower(name) LIMIT 9`. The filter or sort stays above it.
//!
//! A data node repeats this step, so that a fragment carries each expression once. A template does not know the indexes yet, so the
//! scan chooses the lookups that they serve.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use arrow::{
    compute::SortOptions,
    datatypes::{DataType, Schema},
};
use bytes::Bytes;
use datafusion::{
    common::{
        plan_datafusion_err,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    },
    error::Result,
    execution::TaskContext,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{BinaryExpr, CastExpr, Column},
        split_conjunction,
        utils::collect_columns,
    },
    physical_plan::{
        aggregates::{AggregateExec, AggregateMode},
        filter::FilterExec,
        projection::ProjectionExec,
        sorts::sort::SortExec,
    },
};
use hypertide_distributed::{
    ChunkScanExec, EncodedLookup, ExpressionKey, ExpressionLookup, ExpressionOrder, ScanExpression,
    ScanSpec, scalar::has_values,
};
use hypertide_proto::{
    predicate::{Test, Value},
    schema,
};
use hypertide_sql::{
    functions::{KERNEL_PREFIX, call::key_kernel},
    pg_types::pg_type::PgType,
};

use super::scan_filters::{literal, test_of};
use crate::{
    implied_tests::{OrBranches, PrefixMatch},
    rules::{
        Plan,
        column_source::{ExpressionSource, expression_source, with_changed_scan},
        prepare_expression, with_inputs,
    },
};

/// Greatest size of an encoded expression that is indexed, in bytes.
const DEFINITION_BYTES_MAX: usize = 16 << 10;

/// Lets all scans of a fragment look up expressions.
pub(crate) fn look_up_expressions(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| Ok(Transformed::yes(with_lookups(node)?))).data()
}

/// Lets all scans of a received fragment look up the keys of joins on the access node.
pub(crate) fn decode_joined_lookups(plan: Plan, context: &TaskContext) -> Result<Plan> {
    let plan = plan.transform_up(|node| {
        let scan = node
            .downcast_ref::<ChunkScanExec>()
            .filter(|own| !own.spec().joined_lookups.is_empty());
        let Some(scan) = scan else { return Ok(Transformed::no(node)) };
        let mut spec = scan.spec().clone();
        for EncodedLookup { columns, definition, test } in std::mem::take(&mut spec.joined_lookups)
        {
            let expression = ScanExpression::decode(&definition, context)?;
            let key = expression_key(&expression, &ScanSpec { columns, ..ScanSpec::default() })?;
            spec.expression_lookups.extend(key.map(|key| ExpressionLookup { key, test }));
        }
        Ok(Transformed::yes(Arc::new(scan.with_similar(spec)) as Plan))
    });
    plan.data()
}

/// Adds lookups to the scan below a filter, or an order to that below a sort or an aggregate. Returns any other operator as it is.
pub(super) fn with_lookups(node: Plan) -> Result<Plan> {
    if let Some((scan, order)) = find_order(&node)? {
        return with_changed_scan(&node, scan, &|spec| {
            spec.expression_order = Some(Arc::clone(&order))
        });
    }
    let Some(filter) = node.downcast_ref::<FilterExec>() else { return Ok(node) };
    // It computes the expressions that a condition repeats, as BETWEEN does.
    let shared = filter.input().downcast_ref::<ProjectionExec>();
    let scan = shared.map_or(filter.input(), ProjectionExec::input).downcast_ref::<ChunkScanExec>();
    let Some(scan) = scan.filter(|scan| scan.spec().time.is_none()) else { return Ok(node) };
    let mut keys = HashMap::new();
    let mut lookups_of = |tests: Vec<(&PhysicalExprRef, Test)>| -> Result<Vec<_>> {
        let mut lookups = Vec::new();
        for (operand, test) in tests {
            let key = match keys.entry(Arc::clone(operand)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let whole = shared.map(|own| own.projection_expr().unproject_expr(operand));
                    let whole = whole.transpose()?;
                    new.insert(expression_key(whole.as_ref().unwrap_or(operand), scan.spec())?)
                }
            };
            lookups.extend(key.clone().map(|key| ExpressionLookup { key, test }));
        }
        Ok(lookups)
    };
    let (mut expression_lookups, mut branch_lookups) = (Vec::new(), Vec::new());
    for part in split_conjunction(filter.predicate()) {
        let branches = branches_of(part, &filter.input().schema()).with_merged_lists();
        expression_lookups.extend(lookups_of(branches.common_tests())?);
        if branches.0.len() > 1 && !branches.0.iter().any(Vec::is_empty) {
            branch_lookups
                .push(branches.0.into_iter().map(&mut lookups_of).collect::<Result<_>>()?);
        }
    }
    if expression_lookups.is_empty() && branch_lookups.is_empty() {
        return Ok(node);
    }
    let scan =
        scan.with_similar(ScanSpec { expression_lookups, branch_lookups, ..scan.spec().clone() });
    let mut input: Plan = Arc::new(scan);
    if shared.is_some() {
        input = with_inputs(filter.input(), vec![input])?;
    }
    with_inputs(&node, vec![input])
}

/// Returns tests on operands that each row passes for which a condition is true.
fn branches_of<'a>(
    condition: &'a PhysicalExprRef,
    rows: &Schema,
) -> OrBranches<(&'a PhysicalExprRef, Test)> {
    if let Some(call) = condition.downcast_ref::<ScalarFunctionExpr>()
        && let Some(kind) = call.name().strip_prefix(KERNEL_PREFIX).and_then(PrefixMatch::of_kernel)
        && let [operand, argument, ..] = call.args()
        && let Some(argument) = literal(argument).and_then(|own| own.try_as_str().flatten())
    {
        return OrBranches::all_of(kind.tests(argument).into_iter().map(|test| (operand, test)));
    }
    let combined = condition.downcast_ref::<BinaryExpr>().and_then(|binary| {
        let combine = match binary.op() {
            Operator::And => OrBranches::and,
            Operator::Or => OrBranches::or,
            _ => return None,
        };
        combine(branches_of(binary.left(), rows), branches_of(binary.right(), rows))
    });
    combined.unwrap_or_else(|| OrBranches::all_of(test_of(condition, rows)))
}

/// Returns the order and the number of the only rows that an operator needs, as a sort with a limit or a single `max` does.
fn needed_rows(node: &Plan) -> Option<(Vec<(ExpressionSource<'_>, SortOptions)>, usize)> {
    if let Some(sort) = node.downcast_ref::<SortExec>() {
        let keys = sort.expr().iter();
        let keys =
            keys.map_while(|by| Some((expression_source(&by.expr, sort.input())?, by.options)));
        return sort.fetch().map(|rows| (keys.collect(), rows));
    }
    let aggregate = node.downcast_ref::<AggregateExec>().filter(|own| {
        *own.mode() == AggregateMode::Partial && own.group_expr().is_true_no_grouping()
    })?;
    let ([call], [None]) = (aggregate.aggr_expr(), aggregate.filter_expr()) else { return None };
    let (name @ ("min" | "max"), [value]) = (call.fun().name(), &call.expressions()[..]) else {
        return None;
    };
    let options = SortOptions::new(name == "max", false);
    Some((vec![(expression_source(value, aggregate.input())?, options)], 1))
}

/// Returns the order of these rows, if they come from an ordinary table.
fn find_order(node: &Plan) -> Result<Option<(&ChunkScanExec, Arc<ExpressionOrder>)>> {
    let (order, rows) = needed_rows(node).unwrap_or_default();
    let Some((source, _)) = order.first() else { return Ok(None) };
    let spec = source.scan.spec();
    let keys = order.iter().map_while(|(own, options)| {
        Some(expression_key(&own.value, spec).transpose()?.map(|key| (key, *options)))
    });
    let keys: Vec<_> = keys.collect::<Result<_>>()?;
    if keys.is_empty() || !(ScanSpec { order: None, answer: None, ..spec.clone() }).gives_all() {
        return Ok(None);
    }
    let condition = |own| Ok((scan_expression(own, spec)?, Test::In(vec![Value::Bool(true)])));
    let conditions = source.conditions.iter().map(condition).collect::<Result<_>>()?;
    Ok(Some((source.scan, Arc::new(ExpressionOrder { keys, rows, conditions }))))
}

/// Like [`expression_key`]; `None` also if no index serves it.
pub(crate) fn indexed_key(
    operand: &PhysicalExprRef,
    spec: &ScanSpec,
) -> Result<Option<Arc<ExpressionKey>>> {
    Ok(expression_key(operand, spec)?.filter(|key| spec.index_for(key).is_some()))
}

/// Returns an expression over the output of a scan as a key; `None` if no index could serve it.
fn expression_key(
    operand: &PhysicalExprRef,
    spec: &ScanSpec,
) -> Result<Option<Arc<ExpressionKey>>> {
    let value = over_own_columns(operand, spec)?;
    let (data_type, is_column) = (value.data_type()?, operand.is::<Column>());
    // A condition such as LIKE would get an index for each of its constants.
    if value.columns.is_empty()
        || !has_values(&data_type)
        || (data_type == DataType::Boolean && !is_column)
    {
        return Ok(None);
    }
    let definition = if is_column { Some(Bytes::new()) } else { value.encode().ok() };
    let Some(definition) = definition.filter(|own| own.len() <= DEFINITION_BYTES_MAX) else {
        return Ok(None);
    };
    let compares_column =
        is_column || matches!(value.columns.as_slice(), [only] if is_comparison_key(operand, only));
    Ok(Some(Arc::new(ExpressionKey { value: prepared(value)?, definition, compares_column })))
}

/// Returns an expression over the output of a scan, ready to run.
pub(crate) fn scan_expression(expr: &PhysicalExprRef, spec: &ScanSpec) -> Result<ScanExpression> {
    prepared(over_own_columns(expr, spec)?)
}

fn prepared(value: ScanExpression) -> Result<ScanExpression> {
    Ok(ScanExpression {
        expression: prepare_expression(&value.expression, &value.schema())?.data,
        ..value
    })
}

fn over_own_columns(operand: &PhysicalExprRef, spec: &ScanSpec) -> Result<ScanExpression> {
    let mut positions: Vec<usize> = collect_columns(operand).iter().map(Column::index).collect();
    // The order of the scan's columns differs from query to query.
    positions.sort_by_key(|at| spec.columns.get(*at).map(schema::Column::stored_name));
    positions.dedup();
    let columns: Vec<_> =
        positions.iter().filter_map(|at| spec.columns.get(*at)).cloned().collect();
    let alone = Arc::clone(operand).transform_up(|expr| {
        let Some(column) = expr.downcast_ref::<Column>() else { return Ok(Transformed::no(expr)) };
        let at = positions.iter().position(|at| *at == column.index()).expect("it is collected");
        let name =
            &columns.get(at).ok_or_else(|| plan_datafusion_err!("a scan lacks a column"))?.name;
        Ok(Transformed::yes(Arc::new(Column::new(name, at)) as PhysicalExprRef))
    })?;
    Ok(ScanExpression { columns, expression: alone.data })
}

/// Returns true for the key by which a column of a type such as `numeric`, `real` or `char(n)` is compared.
fn is_comparison_key(operand: &PhysicalExprRef, column: &schema::Column) -> bool {
    if let Some(cast) = operand.downcast_ref::<CastExpr>() {
        return column.column_type == schema::ColumnType::Real
            && *cast.cast_type() == DataType::Float64
            && cast.expr().is::<Column>();
    }
    let call = operand.downcast_ref::<ScalarFunctionExpr>();
    let kernel = key_kernel(PgType::of_column(column.column_type));
    call.zip(kernel).is_some_and(|(call, (kernel, _))| {
        call.name().strip_prefix(KERNEL_PREFIX) == Some(kernel)
            && call.args().first().is_some_and(|value| value.is::<Column>())
    })
}
