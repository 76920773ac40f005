//! Plans DataFusion's logical ASOF joins with [our operator](AsofJoinExec).
//!
//! They stay DataFusion's nodes while its optimizer runs, which can move filters only into those.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    catalog::Session,
    common::{
        DFSchemaRef, internal_err,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    logical_expr::{
        AsOfJoin, Expr, Extension, LogicalPlan, Operator, UserDefinedLogicalNode,
        UserDefinedLogicalNodeCore, physical_planning_context::PhysicalPlanningContext,
    },
    physical_plan::ExecutionPlan,
    physical_planner::{ExtensionPlanner, PhysicalPlanner},
};
use hypertide_distributed::{AsofCondition, AsofDirection, AsofJoinExec};

/// Returns an optimized plan whose ASOF joins reach [`AsofPlanner`]; `None` if it has none.
pub(super) fn with_own_asof_joins(plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    if !plan.exists(|node| Ok(matches!(node, LogicalPlan::AsOfJoin(_))))? {
        return Ok(None);
    }
    let plan = plan.clone().transform_up(|node| {
        let LogicalPlan::AsOfJoin(join) = node else { return Ok(Transformed::no(node)) };
        Ok(Transformed::yes(LogicalPlan::Extension(Extension { node: Arc::new(AsofNode(join)) })))
    });
    Ok(Some(plan?.data))
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Hash)]
struct AsofNode(AsOfJoin);

impl UserDefinedLogicalNodeCore for AsofNode {
    fn name(&self) -> &'static str {
        "AsofJoin"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.0.left, &self.0.right]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.0.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AsofJoin: {}", self.0.match_condition)
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        let Ok([left, right]) = <[_; 2]>::try_from(inputs) else {
            return internal_err!("a join has two inputs");
        };
        Ok(Self(AsOfJoin { left: Arc::new(left), right: Arc::new(right), ..self.0.clone() }))
    }
}

pub(super) struct AsofPlanner;

#[async_trait]
impl ExtensionPlanner for AsofPlanner {
    async fn plan_extension(
        &self,
        _planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _logical_inputs: &[&LogicalPlan],
        inputs: &[Arc<dyn ExecutionPlan>],
        _session: &dyn Session,
        _context: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let (Some(AsofNode(join)), [left, right]) = (node.as_any().downcast_ref(), inputs) else {
            return Ok(None);
        };
        let positions = |a: &Expr, b: &Expr| match a.try_as_col().zip(b.try_as_col()) {
            Some((a, b)) => Ok([
                join.left.schema().index_of_column(a)?,
                join.right.schema().index_of_column(b)?,
            ]),
            None => internal_err!("an ASOF join compares columns"),
        };
        let inequality = &join.match_condition;
        let condition = AsofCondition {
            keys: join.on.iter().map(|(a, b)| positions(a, b)).collect::<Result<_>>()?,
            time: positions(&inequality.left, &inequality.right)?,
            direction: AsofDirection {
                looks_ahead: matches!(inequality.op, Operator::Lt | Operator::LtEq),
                is_strict: matches!(inequality.op, Operator::Lt | Operator::Gt),
            },
        };
        AsofJoinExec::over([left, right].map(Arc::clone), condition).map(Some)
    }
}
