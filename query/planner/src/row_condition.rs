//! The condition under which a lookup makes a [reservation](hypertide_distributed::lookup::reservation), at the access node that
//! compiles it and at the data node that tests it.

use std::{iter::zip, sync::Arc};

use arrow::{
    array::{BooleanArray, RecordBatch, UInt32Array, new_null_array},
    compute::{cast, filter_record_batch, take},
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
    decoded: DecodedFilter,
    inputs: Vec<ExpressionInput>,
    /// For each input, the name of its column if it has one.
    columns: Vec<String>,
}

impl CompiledCondition {
    /// Compiles the conditions on a scan; `None` unless a data node gets the same result as the statement.
    pub fn new(
        conditions: &[&Scalar],
        scan: &TableScan,
        style: TextStyle,
        ctx: &QueryContext,
    ) -> Option<Self> {
        let kind = ScalarKind::And(conditions.iter().copied().cloned().collect());
        let all = Scalar { kind, pg_type: PgType::BOOL };
        if conditions.is_empty() || all.any(&mut is_volatile_call) {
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
            decoded: DecodedFilter::of(&condition, Arc::clone(schema.inner())).ok()?,
            filter: encode_filter(condition, Arc::clone(schema.inner())).ok()?,
            columns: inputs.iter().map(name).collect::<Option<_>>()?,
            inputs,
        })
    }

    /// Returns the condition with the values of one execution.
    pub fn with_values(&self, execution: &ExecutionValues<'_>) -> Result<RowCondition, Error> {
        Ok(encode_condition(
            self.filter.clone(),
            self.columns.clone(),
            &self.inputs_of(execution)?,
        )?)
    }

    /// Returns the names of the columns that it reads.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns true if one of these rows passes.
    pub fn passes_any(
        &self,
        rows: &RecordBatch,
        execution: &ExecutionValues<'_>,
    ) -> Result<bool, Error> {
        Ok(self.decoded.test_rows(self.inputs_of(execution)?, &self.columns, rows)?.true_count()
            > 0)
    }

    fn inputs_of(&self, execution: &ExecutionValues<'_>) -> Result<RecordBatch, Error> {
        let values = zip(&self.inputs, self.decoded.inputs.fields()).map(|(input, field)| {
            let own = field.data_type();
            Ok(match *input {
                ExpressionInput::Column(_) => new_null_array(own, 1),
                ExpressionInput::Parameter(at) => cast(&execution.parameter(at)?.to_array()?, own)?,
                ExpressionInput::Clock(value) => execution.clock(value, 1, own),
            })
        });
        let values = values.collect::<Result<_, Error>>()?;
        Ok(RecordBatch::try_new(Arc::clone(&self.decoded.inputs), values)?)
    }
}

/// The filter of a condition, ready to run.
#[derive(Debug)]
pub(crate) struct DecodedFilter {
    condition: PhysicalExprRef,
    inputs: SchemaRef,
}

impl DecodedFilter {
    pub(crate) fn new(plan: &Arc<dyn ExecutionPlan>) -> Result<Self> {
        let filter = plan.downcast_ref::<FilterExec>();
        let filter = filter.ok_or_else(|| plan_datafusion_err!("a condition must be a filter"))?;
        Self::of(filter.predicate(), filter.input().schema())
    }

    fn of(condition: &PhysicalExprRef, inputs: SchemaRef) -> Result<Self> {
        Ok(Self { condition: prepare_expression(condition, &inputs)?.data, inputs })
    }

    /// Returns the rows that pass.
    pub(crate) fn filter_rows(
        &self,
        condition: &RowCondition,
        rows: &RecordBatch,
    ) -> Result<RecordBatch> {
        let RowCondition { header, body, columns, filter: _ } = condition;
        let inputs = decode_rows(header.clone(), body.clone(), &self.inputs)?;
        Ok(filter_record_batch(rows, &self.test_rows(inputs, columns, rows)?)?)
    }

    /// Tests rows, whose `columns` replace some values of the one row of `inputs`.
    fn test_rows(
        &self,
        inputs: RecordBatch,
        columns: &[String],
        rows: &RecordBatch,
    ) -> Result<BooleanArray> {
        let (schema, mut inputs, _) = inputs.into_parts();
        let repeated = UInt32Array::from_value(0, rows.num_rows());
        for (input, name) in zip(&mut inputs, columns) {
            *input = match name.is_empty() {
                true => take(input, &repeated, None)?,
                false => cast(rows.column(rows.schema_ref().index_of(name)?), input.data_type())?,
            };
        }
        let passed = self.condition.evaluate(&RecordBatch::try_new(schema, inputs)?)?;
        Ok(as_boolean_array(&passed.into_array(rows.num_rows())?)?.clone())
    }
}
