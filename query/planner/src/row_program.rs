//! The conditions and columns of a query, ready to run over rows that are already in memory. For a few rows this is many
//! times faster than optimizing a plan and running its operators.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::filter_record_batch,
    datatypes::{Field, Schema},
};
use datafusion::{
    catalog::Session as _,
    common::{Column, ScalarValue, cast::as_boolean_array},
    error::Result,
    logical_expr::{BinaryExpr, Expr, Operator},
    physical_expr::PhysicalExpr,
};
use hypertide_sql::lower::{RowExpressions, constant_value};

use super::{context::QueryContext, rules::prepare_expression};

/// A query that filters one table and computes values from each row.
#[derive(Debug)]
pub struct RowProgram {
    /// Positions of the scanned columns in the table.
    scanned: Vec<usize>,
    conditions: Vec<Arc<dyn PhysicalExpr>>,
    outputs: Vec<Arc<dyn PhysicalExpr>>,
    /// Positions of the table's columns that a condition compares with a constant by `=`, and these constants.
    fixed: Vec<(usize, ScalarValue)>,
}

impl RowProgram {
    /// Prepares the expressions of a query.
    pub fn new(query: RowExpressions, ctx: &QueryContext) -> Result<Self> {
        let RowExpressions { scanned, schema, conditions, outputs } = query;
        let fixed = conditions.iter().filter_map(fixed_column).filter_map(|(column, value)| {
            Some((*scanned.get(schema.maybe_index_of_column(column)?)?, value))
        });
        let fixed = fixed.collect();
        let physical = |exprs: Vec<Expr>| -> Result<_> {
            let exprs = exprs.into_iter().map(|expr| ctx.create_physical_expr(expr, &schema));
            exprs.map(|expr| Ok(prepare_expression(&expr?, schema.as_arrow())?.data)).collect()
        };
        Ok(Self { conditions: physical(conditions)?, outputs: physical(outputs)?, scanned, fixed })
    }

    /// Returns the only value that the table's column at a position has in the rows that pass; `None` if there may be several.
    pub fn fixed_value(&self, position: usize) -> Option<&ScalarValue> {
        self.fixed.iter().find(|(at, _)| *at == position).map(|(_, value)| value)
    }

    /// Runs the query over rows with all columns of its table; `None` if no row passes.
    pub fn run(&self, rows: &RecordBatch) -> Result<Option<RecordBatch>> {
        let mut rows = rows.project(&self.scanned)?;
        for condition in &self.conditions {
            let passed = condition.evaluate(&rows)?.into_array(rows.num_rows())?;
            rows = filter_record_batch(&rows, as_boolean_array(&passed)?)?;
            if rows.num_rows() == 0 {
                return Ok(None);
            }
        }
        let columns =
            self.outputs.iter().map(|expr| expr.evaluate(&rows)?.into_array(rows.num_rows()));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        // The caller finds the columns by position.
        let fields = columns.iter().map(|column| Field::new("", column.data_type().clone(), true));
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        Ok(Some(RecordBatch::try_new_with_options(schema, columns, &options)?))
    }
}

/// Returns column and value of a condition `column = constant`.
fn fixed_column(condition: &Expr) -> Option<(&Column, ScalarValue)> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else {
        return None;
    };
    let ((Expr::Column(column), value) | (value, Expr::Column(column))) =
        (left.as_ref(), right.as_ref())
    else {
        return None;
    };
    // A constant that fails is left to the plan, which reports the error if a row needs the value.
    Some((column, constant_value(value).ok()??))
}
