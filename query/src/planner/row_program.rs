//! Filters and projections of a plan, ready to run over rows that are already in memory. For a few rows this is many times
//! faster than optimizing the plan and running its operators.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::filter_record_batch,
    datatypes::{Field, Schema},
};
use datafusion::{
    catalog::Session as _,
    common::{ScalarValue, cast::as_boolean_array},
    error::Result,
    logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, utils::split_conjunction},
    physical_expr::PhysicalExpr,
};
use hypertide_sql::lower::constant_value;

use super::context::QueryContext;

/// A plan that consists of a scan, filters and projections.
#[derive(Debug, Default)]
pub(crate) struct RowProgram {
    /// Positions of the scanned columns in the table.
    scanned: Option<Vec<usize>>,
    steps: Vec<RowStep>,
    /// Columns of the table that a condition compares with a constant by `=`.
    fixed: Vec<(String, ScalarValue)>,
}

#[derive(Debug)]
enum RowStep {
    Filter(Arc<dyn PhysicalExpr>),
    Project(Vec<Arc<dyn PhysicalExpr>>),
}

impl RowProgram {
    /// Prepares a plan; `None` if it has other operators.
    pub(super) fn of(plan: &LogicalPlan, ctx: &QueryContext) -> Result<Option<Self>> {
        let (input, expressions) = match plan {
            LogicalPlan::TableScan(scan) => {
                return Ok(Some(Self { scanned: scan.projection.clone(), ..Self::default() }));
            }
            LogicalPlan::Filter(filter) => (&filter.input, split_conjunction(&filter.predicate)),
            LogicalPlan::Projection(node) => (&node.input, node.expr.iter().collect()),
            _ => return Ok(None),
        };
        let Some(mut program) = Self::of(input, ctx)? else { return Ok(None) };
        let physical = expressions
            .iter()
            .map(|expr| ctx.create_physical_expr(Expr::clone(expr), input.schema()));
        let physical = physical.collect::<Result<Vec<_>>>()?;
        if matches!(plan, LogicalPlan::Projection(_)) {
            program.steps.push(RowStep::Project(physical));
            return Ok(Some(program));
        }
        if program.steps.is_empty() {
            program.fixed = expressions.into_iter().filter_map(fixed_column).collect();
        }
        program.steps.extend(physical.into_iter().map(RowStep::Filter));
        Ok(Some(program))
    }

    /// Returns the only value that a column of the table has in the rows that pass; `None` if there may be several.
    pub(crate) fn fixed_value(&self, column: &str) -> Option<&ScalarValue> {
        self.fixed.iter().find(|(name, _)| name == column).map(|(_, value)| value)
    }

    /// Runs the plan over rows with all columns of its table; `None` if no row passes.
    pub(crate) fn run(&self, rows: &RecordBatch) -> Result<Option<RecordBatch>> {
        let mut rows = match &self.scanned {
            Some(positions) => rows.project(positions)?,
            None => rows.clone(),
        };
        for step in &self.steps {
            let evaluate =
                |expr: &Arc<dyn PhysicalExpr>| expr.evaluate(&rows)?.into_array(rows.num_rows());
            rows = match step {
                RowStep::Filter(condition) => {
                    filter_record_batch(&rows, as_boolean_array(&evaluate(condition)?)?)?
                }
                RowStep::Project(expressions) => {
                    let columns = expressions.iter().map(evaluate).collect::<Result<Vec<_>>>()?;
                    // Physical expressions find their columns by position.
                    let fields = columns
                        .iter()
                        .map(|column| Field::new("", column.data_type().clone(), true));
                    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
                    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
                    RecordBatch::try_new_with_options(schema, columns, &options)?
                }
            };
            if rows.num_rows() == 0 {
                return Ok(None);
            }
        }
        Ok(Some(rows))
    }
}

/// Returns column and value of a condition `column = constant`.
fn fixed_column(condition: &Expr) -> Option<(String, ScalarValue)> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else {
        return None;
    };
    let ((Expr::Column(column), value) | (value, Expr::Column(column))) =
        (left.as_ref(), right.as_ref())
    else {
        return None;
    };
    // A constant that fails is left to the plan, which reports the error if a row needs the value.
    Some((column.name.clone(), constant_value(value).ok()??))
}
