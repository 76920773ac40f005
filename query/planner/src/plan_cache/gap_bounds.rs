//! The start and the end of gap filling, which move with the time range of a panel. A shape has NULL in their columns.

use std::sync::Arc;

use datafusion::{
    common::{
        ScalarValue,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    },
    error::Result,
    logical_expr::{LogicalPlan, Projection, lit},
    physical_expr::expressions::{self, Column},
    physical_plan::{ExecutionPlan, projection::ProjectionExec},
};
use hypertide_sql::lower::{GapFillNode, constant_value};

use crate::{gap_fill::GapFillExec, rules::with_inputs};

/// Names of columns that gap filling reads, with their values in one execution. No two columns of a plan have the same name.
#[derive(Default)]
pub(super) struct GapBounds(Vec<(String, ScalarValue)>);

impl GapBounds {
    /// Takes the constant bounds out of a plan.
    pub(super) fn take_from(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        plan.transform_up(|node| {
            let LogicalPlan::Extension(own) = &node else { return Ok(Transformed::no(node)) };
            let gaps = own.node.as_any().downcast_ref::<GapFillNode>();
            let (Some(gaps), [LogicalPlan::Projection(input)]) = (gaps, &node.inputs()[..]) else {
                return Ok(Transformed::no(node));
            };
            let mut columns = input.expr.clone();
            for (_, at) in &gaps.layout.range.bounds {
                let at = gaps.layout.columns.len() + at;
                let column = columns.get_mut(at).expect("it is a column's position");
                // The plan reports the error of a bound.
                if let Ok(Some(value)) = constant_value(column) {
                    let name = input.schema.field(at).name();
                    *column = lit(ScalarValue::try_from(&value.data_type())?).alias(name);
                    self.0.push((name.clone(), value));
                }
            }
            let input = Projection::try_new(columns, Arc::clone(&input.input))?;
            node.with_new_exprs(Vec::new(), vec![LogicalPlan::Projection(input)])
                .map(Transformed::yes)
        })
        .data()
    }

    /// Puts them into the operators of that plan.
    pub(super) fn put_into(&self, plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
        if self.0.is_empty() {
            return Ok(plan);
        }
        plan.transform_up(|node| {
            let (true, [input]) = (node.is::<GapFillExec>(), &node.children()[..]) else {
                return Ok(Transformed::no(node));
            };
            let schema = input.schema();
            let columns = schema.fields().iter().enumerate().map(|(at, field)| {
                let values = match self.0.iter().find(|(name, _)| name == field.name()) {
                    Some((_, value)) => expressions::lit(value.clone()),
                    None => Arc::new(Column::new(field.name(), at)),
                };
                (values, field.name().clone())
            });
            let input = ProjectionExec::try_new(columns, Arc::clone(input))?;
            with_inputs(&node, vec![Arc::new(input)]).map(Transformed::yes)
        })
        .data()
    }
}
