//! Values of expressions that are the same for all rows.

use std::sync::{Arc, LazyLock};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::Schema,
};
use datafusion::{
    common::{DFSchema, ScalarValue},
    logical_expr::{
        ColumnarValue, Expr, execution_props::ExecutionProps,
        physical_planning_context::PhysicalPlanningContext,
    },
    physical_expr::{PhysicalExpr, create_physical_expr},
};

use super::{Environment, Lowering, Strictness, domain::Domain, scalar::has_subquery};
use crate::{
    Error,
    binder::tree::{Relation, Scalar},
};

/// Properties with options. Without them, DataFusion builds default options for each function call that it plans.
static PROPERTIES: LazyLock<ExecutionProps> = LazyLock::new(|| {
    let mut properties = ExecutionProps::new();
    properties.config_options = Some(Arc::default());
    properties
});

/// Computes an expression without columns; `None` if it has columns or calls volatile functions.
pub fn constant_value(expr: &Expr) -> Result<Option<ScalarValue>, Error> {
    if let Expr::Literal(value, _) = expr {
        return Ok(Some(value.clone()));
    }
    if expr.any_column_refs() || expr.is_volatile() {
        return Ok(None);
    }
    let expr = physical_expression(expr, &DFSchema::empty())?;
    let one = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one)?;
    Ok(Some(match expr.evaluate(&row)? {
        ColumnarValue::Scalar(value) => value,
        ColumnarValue::Array(values) => ScalarValue::try_from_array(&values, 0)?,
    }))
}

/// Computes a bound expression; `None` if it has columns or subqueries, or calls volatile functions.
pub fn scalar_value(
    scalar: &Scalar,
    environment: &Environment,
) -> Result<Option<ScalarValue>, Error> {
    if has_subquery(scalar) || !scalar.outer_columns().is_empty() {
        return Ok(None);
    }
    let mut lowering = Lowering::new(environment, Strictness::Strict);
    let row = lowering.relation(&Relation::OneRow, &Domain::none())?;
    constant_value(&lowering.expression(&row, scalar, &Domain::none())?)
}

/// Prepares an expression over these columns for evaluation.
pub(super) fn physical_expression(
    expr: &Expr,
    schema: &DFSchema,
) -> Result<Arc<dyn PhysicalExpr>, Error> {
    Ok(create_physical_expr(expr, schema, &PROPERTIES, &PhysicalPlanningContext::default())?)
}
