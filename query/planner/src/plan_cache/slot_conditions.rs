//! The comparisons of columns with constants that a query has. In a shape, a [slot](test_slot) takes the place of each.
//!
//! The optimizer moves a slot like any condition: through views, groups, windows and unions, and to both sides of a join. One that ends
//! where the optimizer could have used its constants is *stranded*: it gets its condition back, which makes another shape.

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::{Field, Schema};
use datafusion::{
    catalog::Session as _,
    common::{
        DFSchema,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, ident, utils::split_conjunction},
    physical_expr::expressions,
    physical_plan::ExecutionPlan,
};
use hypertide_sql::functions::KERNEL_PREFIX;

use super::shape_sources::{SourceKind, SourceSlot};
use crate::{
    context::QueryContext,
    filtered_scan::expression_test::{as_test_slot, replace_slots, test_slot},
};

/// The condition of each slot in one execution, also of those in the plans of its continuous aggregates.
#[derive(Default)]
pub(super) struct SlotConditions(Vec<Expr>);

impl SlotConditions {
    /// Takes the conditions out of a plan for which `computed` returns a form whose constants are literals.
    pub(super) fn take_from(
        &mut self,
        plan: LogicalPlan,
        computed: &dyn Fn(&Expr) -> Option<Expr>,
    ) -> Result<LogicalPlan> {
        replace_conditions(plan, &mut |part| {
            let condition = computed(part)?;
            let column = part.column_refs().into_iter().next()?.clone();
            self.0.push(condition);
            Some(test_slot(self.0.len() - 1, Expr::Column(column)))
        })
    }

    /// Gives some slots of a plan their conditions back, except in its scans.
    pub(super) fn put_into(
        &self,
        plan: LogicalPlan,
        is_chosen: &dyn Fn(usize) -> bool,
    ) -> Result<LogicalPlan> {
        replace_conditions(plan, &mut |part| {
            as_test_slot(part).filter(|(at, _)| is_chosen(*at))?;
            self.condition_of(part)
        })
    }

    /// The same for all slots in the filters of a physical plan.
    pub(super) fn put_into_operators(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        ctx: &QueryContext,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        replace_slots(plan, &|at, operand, rows| {
            let field = Field::new("operand", operand.data_type(rows)?, true);
            let condition = with_operand(self.get(at), &ident(field.name()));
            let schema = DFSchema::try_from(Schema::new(vec![field]))?;
            let filled = ctx.create_physical_expr(condition, &schema)?.transform_up(|part| {
                Ok(match part.is::<expressions::Column>() {
                    true => Transformed::yes(Arc::clone(operand)),
                    false => Transformed::no(part),
                })
            });
            filled.data()
        })
    }

    /// Returns the condition for which a slot stands; `None` for other expressions.
    pub(super) fn condition_of(&self, slot: &Expr) -> Option<Expr> {
        let (at, operand) = as_test_slot(slot)?;
        Some(with_operand(self.get(at), operand))
    }

    fn get(&self, at: usize) -> &Expr {
        self.0.get(at).expect("equal shapes have equal slots")
    }
}

/// Returns the stranded slots of an optimized plan. In a join by time buckets all are, since the optimizer derives the bounds of
/// one side from the constants of the other.
///
/// A slot may stay right above groups, or rows of the access node, where no constant excludes a chunk. If the plan `has_chosen_times`, as that of
/// a continuous aggregate, it may stay above any scan.
pub(super) fn find_stranded(plan: &LogicalPlan, has_chosen_times: bool) -> Result<BTreeSet<usize>> {
    let needs_constants = plan.exists(|node| Ok(joins_by_bucket(node)))?;
    let keeps_slots = |rows: &LogicalPlan| match source_of_rows(rows) {
        LogicalPlan::TableScan(scan) => {
            has_chosen_times || SourceSlot::of_scan(scan).kind == SourceKind::Rows
        }
        other => matches!(other, LogicalPlan::Aggregate(_)),
    };
    let mut stranded = BTreeSet::new();
    let mut add = |part: &Expr| {
        stranded.extend(as_test_slot(part).map(|(at, _)| at));
        Ok(TreeNodeRecursion::Continue)
    };
    plan.apply(|node| {
        let conditions = match node {
            LogicalPlan::TableScan(scan) if !needs_constants => Vec::from_iter(&scan.filters),
            LogicalPlan::Filter(own) if !needs_constants && keeps_slots(&own.input) => {
                split_conjunction(&own.predicate)
            }
            other => return other.apply_expressions(|expr| expr.apply(&mut add)),
        };
        for other in conditions.into_iter().filter(|own| as_test_slot(own).is_none()) {
            other.apply(&mut add)?;
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(stranded)
}

/// Returns the operator whose rows a plan only filters and projects.
pub(super) fn source_of_rows(plan: &LogicalPlan) -> &LogicalPlan {
    match plan {
        LogicalPlan::Projection(own) => source_of_rows(&own.input),
        LogicalPlan::Filter(own) => source_of_rows(&own.input),
        other => other,
    }
}

fn joins_by_bucket(node: &LogicalPlan) -> bool {
    let LogicalPlan::Join(join) = node else { return false };
    join.on.iter().flat_map(|(left, right)| [left, right]).any(|key| {
        let Expr::ScalarFunction(call) = key else { return false };
        call.name().strip_prefix(KERNEL_PREFIX) == Some("time_bucket")
    })
}

/// Offers each operand of AND in the filters and joins of a plan for replacement.
fn replace_conditions(
    plan: LogicalPlan,
    replace: &mut dyn FnMut(&Expr) -> Option<Expr>,
) -> Result<LogicalPlan> {
    plan.transform_up(|mut node| {
        let mut open = Vec::from_iter(match &mut node {
            LogicalPlan::Filter(filter) => Some(&mut filter.predicate),
            LogicalPlan::Join(join) => join.filter.as_mut(),
            _ => None,
        });
        while let Some(part) = open.pop() {
            if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) = part {
                open.extend([&mut **right, &mut **left]);
            } else if let Some(new) = replace(part) {
                *part = new;
            }
        }
        Ok(Transformed::yes(node))
    })
    .data()
}

/// Returns a condition with another value in the place of its only column.
pub(super) fn with_operand(condition: &Expr, operand: &Expr) -> Expr {
    let changed = condition.clone().transform_up(|part| {
        Ok(match part {
            Expr::Column(_) => Transformed::yes(operand.clone()),
            other => Transformed::no(other),
        })
    });
    changed.data().expect("replacing a column cannot fail")
}
