//! Lets a scan use indexes for conditions on expressions, such as `lower(email) = 'a'`. The filter stays above it.
//!
//! A data node repeats this step, since the specification of a scan has no wire format for expressions.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    common::tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    error::Result,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{CastExpr, Column},
        split_conjunction,
        utils::collect_columns,
    },
    physical_plan::{filter::FilterExec, projection::ProjectionExec},
};
use hypertide_distributed::{ChunkScanExec, ExpressionLookup, ScanSpec};
use hypertide_proto::{predicate::Test, schema};
use hypertide_sql::{functions::call::key_kernel, pg_types::pg_type::PgType};
use hypertide_storage::IndexLookup;

use super::scan_filters::test_of;
use crate::rules::{Plan, prepare_expression, with_inputs};

/// Greatest size of an encoded expression that is indexed, in bytes.
const DEFINITION_BYTES_MAX: usize = 16 << 10;

/// Lets all scans of a fragment look up expressions.
pub(crate) fn look_up_expressions(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| Ok(Transformed::yes(with_lookups(node)?))).data()
}

/// Adds lookups to the scan below a filter. Returns any other operator as it is.
pub(super) fn with_lookups(node: Plan) -> Result<Plan> {
    let Some(filter) = node.downcast_ref::<FilterExec>() else { return Ok(node) };
    // It computes the expressions that a condition repeats, as BETWEEN does.
    let shared = filter.input().downcast_ref::<ProjectionExec>();
    let scan = shared.map_or(filter.input(), ProjectionExec::input).downcast_ref::<ChunkScanExec>();
    let Some(scan) = scan.filter(|scan| !scan.spec().indexes.is_empty()) else { return Ok(node) };
    let mut expression_lookups = Vec::new();
    for part in split_conjunction(filter.predicate()) {
        if let Some((operand, test)) = test_of(part, &filter.input().schema())
            && IndexLookup::supports(&test)
        {
            let whole =
                shared.map(|own| own.projection_expr().unproject_expr(operand)).transpose()?;
            let operand = whole.as_ref().unwrap_or(operand);
            if !operand.is::<Column>() {
                expression_lookups.extend(lookup_of(operand, test, scan.spec())?);
            }
        }
    }
    if expression_lookups.is_empty() {
        return Ok(node);
    }
    let scan = scan.with_similar(ScanSpec { expression_lookups, ..scan.spec().clone() });
    let mut input: Plan = Arc::new(scan);
    if shared.is_some() {
        input = with_inputs(filter.input(), vec![input])?;
    }
    with_inputs(&node, vec![input])
}

/// Returns the lookup of a test on an expression over the columns of a scan; `None` if no index serves it.
pub(crate) fn lookup_of(
    operand: &PhysicalExprRef,
    test: Test,
    spec: &ScanSpec,
) -> Result<Option<ExpressionLookup>> {
    let mut positions: Vec<usize> = collect_columns(operand).iter().map(Column::index).collect();
    // The order of the scan's columns differs from query to query.
    positions.sort_by_key(|at| spec.columns.get(*at).map(schema::Column::stored_name));
    positions.dedup();
    let columns: Vec<_> =
        positions.iter().filter_map(|at| spec.columns.get(*at)).cloned().collect();
    let index = match columns.as_slice() {
        [only] if is_comparison_key(operand, only) => spec.index_on(&only.name),
        _ => None,
    };
    let Some(index) = index.or_else(|| spec.index_on_expression(&columns)) else { return Ok(None) };
    let alone = Arc::clone(operand).transform_up(|expr| {
        let Some(column) = expr.downcast_ref::<Column>() else { return Ok(Transformed::no(expr)) };
        let at = positions.iter().position(|at| *at == column.index()).expect("it is collected");
        let name = &columns.get(at).expect("a filter reads columns of its input").name;
        Ok(Transformed::yes(Arc::new(Column::new(name, at)) as PhysicalExprRef))
    })?;
    let definition = ExpressionLookup::encode(&alone.data, &columns)?;
    if columns.is_empty() || definition.len() > DEFINITION_BYTES_MAX {
        return Ok(None);
    }
    let expression = prepare_expression(&alone.data, &ExpressionLookup::schema_of(&columns))?.data;
    Ok(Some(ExpressionLookup { index: index.to_owned(), columns, expression, definition, test }))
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
        call.name().strip_prefix("pg.") == Some(kernel)
            && call.args().first().is_some_and(|value| value.is::<Column>())
    })
}
