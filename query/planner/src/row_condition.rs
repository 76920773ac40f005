//! The condition under which a lookup makes a [reservation](hypertide_distributed::lookup::reservation), at the access node that
//! compiles it and at the data node that tests it.

use std::{iter::zip, sync::Arc};

use arrow::{
    array::{RecordBatch, new_null_array},
    compute::cast,
    datatypes::SchemaRef,
};
use bytes::Bytes;
use datafusion::{
    catalog::Session as _,
    common::{cast::as_boolean_array, plan_datafusion_err},
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{ExecutionPlan, filter::FilterExec},
};
use hypertide_distributed::lookup::{
    decode_rows,
    reservation::{encode_condition, encode_filter},
};
use hypertide_proto::wire::query::RowCondition;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        is_volatile_call,
        tree::{Scalar, ScalarKind, TableScan},
    },
    lower::{ExpressionInput, OpenExpression},
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

use crate::{
    compiled_expression::ExecutionValues, context::QueryContext, rules::prepare_expression,
};

/// A condition that is ready for any parameters.
#[derive(Debug)]
pub struct CompiledCondition {
    filter: Bytes,
    inputs: Vec<ExpressionInput>,
    /// A field for each input, and the name of its column if it has one.
    schema: SchemaRef,
    columns: Vec<String>,
}

impl CompiledCondition {
    /// Compiles the conditions on a scan; `None` unless a data node gets the same result as the statement.
    pub fn new(
        conditions: &[Scalar],
        scan: &TableScan,
        style: TextStyle,
        ctx: &QueryContext,
    ) -> Option<Self> {
        let all = Scalar { kind: ScalarKind::And(conditions.to_vec()), pg_type: PgType::BOOL };
        if all.any(&mut is_volatile_call) {
            return None;
        }
        let OpenExpression { expr, schema, inputs, .. } =
            OpenExpression::of(&all, Some(scan), style, Arc::clone(ctx.config().options()))
                .ok()??;
        // A constant such as `id = 1 AND false` wants no row.
        if inputs.is_empty() {
            return None;
        }
        let condition = ctx.create_physical_expr(expr, &schema).ok()?;
        let name = |input: &ExpressionInput| match input {
            ExpressionInput::Column(at) => Some(scan.table.columns.get(*at)?.name.clone()),
            ExpressionInput::Parameter(_) | ExpressionInput::Clock(_) => Some(String::new()),
        };
        Some(Self {
            filter: encode_filter(condition, Arc::clone(schema.inner())).ok()?,
            columns: inputs.iter().map(name).collect::<Option<_>>()?,
            schema: Arc::clone(schema.inner()),
            inputs,
        })
    }

    /// Returns the condition with the values of one execution.
    pub fn with_values(&self, execution: &ExecutionValues<'_>) -> Result<RowCondition, Error> {
        let values = zip(&self.inputs, self.schema.fields()).map(|(input, field)| {
            let own = field.data_type();
            Ok(match *input {
                ExpressionInput::Column(_) => new_null_array(own, 1),
                ExpressionInput::Parameter(at) => cast(&execution.parameter(at)?.to_array()?, own)?,
                ExpressionInput::Clock(value) => execution.clock(value, 1, own),
            })
        });
        let values = values.collect::<Result<_, Error>>()?;
        let row = RecordBatch::try_new(Arc::clone(&self.schema), values)?;
        Ok(encode_condition(self.filter.clone(), self.columns.clone(), &row)?)
    }
}

/// The filter of a received condition.
pub(crate) struct DecodedFilter {
    condition: PhysicalExprRef,
    inputs: SchemaRef,
}

impl DecodedFilter {
    pub(crate) fn new(plan: &Arc<dyn ExecutionPlan>) -> Result<Self> {
        let filter = plan.downcast_ref::<FilterExec>();
        let filter = filter.ok_or_else(|| plan_datafusion_err!("a condition must be a filter"))?;
        let inputs = filter.input().schema();
        Ok(Self { condition: prepare_expression(filter.predicate(), &inputs)?.data, inputs })
    }

    /// Returns true if there is exactly one row, and it passes.
    pub(crate) fn accepts(&self, condition: &RowCondition, row: &RecordBatch) -> Result<bool> {
        if row.num_rows() != 1 {
            return Ok(false);
        }
        let RowCondition { header, body, columns, filter: _ } = condition;
        let (schema, mut inputs, _) =
            decode_rows(header.clone(), body.clone(), &self.inputs)?.into_parts();
        for (input, name) in zip(&mut inputs, columns).filter(|(_, name)| !name.is_empty()) {
            let Some(value) = row.column_by_name(name) else { return Ok(false) };
            *input = cast(value, input.data_type())?;
        }
        let passed = self.condition.evaluate(&RecordBatch::try_new(schema, inputs)?)?;
        Ok(as_boolean_array(&passed.into_array(1)?)?.true_count() > 0)
    }
}
