//! Splits a query into a plan that is the same for all constants, and the conditions that its scans test.
//!
//! A [slot](test_slot) takes the place of each comparison of a stored column with constants. The optimizer moves it like any
//! condition: through views, groups, windows and unions, and to both sides of a join. One that does not end in scans is *stranded*,
//! and gets its condition back.

use std::{
    collections::{BTreeSet, HashMap},
    iter::zip,
};

use datafusion::{
    common::{
        Column,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, ident},
};
use hypertide_sql::{functions::KERNEL_PREFIX, lower::GapFillNode};

use super::gap_bounds::GapBounds;
use crate::{
    filtered_scan::{
        as_scan_condition,
        expression_test::{as_test_slot, test_slot},
    },
    first_chunks::unaliased,
    stored_table::StoredTable,
};

/// Greatest number of scans in a shape.
const SCANS_MAX: usize = 16;

/// A query over stored tables.
pub(super) struct QueryShape {
    pub(super) plan: LogicalPlan,
    /// The table of each scan, from left to right.
    pub(super) tables: Vec<StoredTable>,
    /// The condition of each slot.
    conditions: Vec<Expr>,
    pub(super) gap_bounds: GapBounds,
}

/// The tables of a plan, and the columns that only repeat one of theirs.
#[derive(Default)]
struct StoredColumns {
    tables: Vec<StoredTable>,
    origins: HashMap<Column, (StoredTable, String)>,
}

impl QueryShape {
    /// Splits a plan; `None` if it has other operators or sources.
    pub(super) fn split(plan: &LogicalPlan) -> Result<Option<Self>> {
        let mut stored = StoredColumns::default();
        if stored.collect(plan).is_none() || stored.tables.is_empty() {
            return Ok(None);
        }
        let (mut conditions, mut gap_bounds) = (Vec::new(), GapBounds::default());
        let plan = replace_conditions(gap_bounds.take_from(plan.clone())?, &mut |part| {
            let (column, condition) = stored.find_comparison(part)?;
            conditions.push(condition);
            Some(test_slot(conditions.len() - 1, Expr::Column(column.clone())))
        })?;
        Ok(Some(Self { plan, tables: stored.tables, conditions, gap_bounds }))
    }

    /// Gives some slots their conditions back.
    pub(super) fn fill(&mut self, slots: &BTreeSet<usize>) -> Result<()> {
        self.plan = replace_conditions(self.plan.clone(), &mut |part| {
            as_test_slot(part).filter(|(at, _)| slots.contains(at))?;
            self.condition_of(part)
        })?;
        Ok(())
    }

    /// Returns the condition for which a slot stands; `None` for other expressions.
    pub(super) fn condition_of(&self, slot: &Expr) -> Option<Expr> {
        let (at, operand) = as_test_slot(slot)?;
        Some(with_operand(self.conditions.get(at).expect("equal shapes have equal slots"), operand))
    }
}

impl StoredColumns {
    /// Adds those of a plan; `None` unless copies of its operators are known to share no state.
    fn collect(&mut self, plan: &LogicalPlan) -> Option<()> {
        use LogicalPlan::{
            Aggregate, AsOfJoin, Distinct, EmptyRelation, Extension, Filter, Join, Limit,
            Projection, Sort, SubqueryAlias, TableScan, Union, Unnest, Values, Window,
        };
        plan.inputs().into_iter().try_for_each(|input| self.collect(input))?;
        match plan {
            TableScan(scan) if self.tables.len() < SCANS_MAX => {
                let table = StoredTable::of_scan(scan)?;
                for column in plan.schema().columns() {
                    self.origins.insert(column.clone(), (table.clone(), column.name));
                }
                self.tables.push(table);
            }
            Projection(own) => self.add_copies(plan, &own.expr),
            Aggregate(own) => self.add_copies(plan, &own.group_expr),
            SubqueryAlias(_) | Union(_) => {
                let first = plan.inputs().first()?.schema().columns();
                self.add_copies(plan, &Vec::from_iter(first.into_iter().map(Expr::Column)));
            }
            // The physical plan holds the computed values.
            Values(own) if !own.values.iter().flatten().any(Expr::is_volatile) => {}
            Extension(own) if own.node.as_any().is::<GapFillNode>() => {}
            AsOfJoin(_) | Distinct(_) | EmptyRelation(_) | Filter(_) | Join(_) | Limit(_)
            | Sort(_) | Unnest(_) | Window(_) => {}
            _ => return None,
        }
        Some(())
    }

    fn add_copies(&mut self, plan: &LogicalPlan, values: &[Expr]) {
        for (field, value) in zip(plan.schema().iter(), values) {
            let origin = unaliased(value).try_as_col().and_then(|own| self.origins.get(own));
            if let Some(origin) = origin.cloned() {
                self.origins.insert(field.into(), origin);
            }
        }
    }

    /// Returns the column of a condition that a scan could test and that rejects NULL, and the condition with computed constants.
    fn find_comparison<'a>(&self, condition: &'a Expr) -> Option<(&'a Column, Expr)> {
        let [column] = Vec::from_iter(condition.column_refs())[..] else { return None };
        let (table, name) = self.origins.get(column)?;
        let computed = as_scan_condition(&with_operand(condition, &ident(name)), table)?;
        (!matches!(computed, Expr::IsNull(_) | Expr::IsNotNull(_))).then_some((column, computed))
    }
}

/// Returns the stranded slots of an optimized plan. In a join by time buckets all are, since the optimizer derives the bounds of
/// one side from the constants of the other.
pub(super) fn find_stranded(plan: &LogicalPlan) -> Result<BTreeSet<usize>> {
    let needs_constants = plan.exists(|node| Ok(joins_by_bucket(node)))?;
    let mut stranded = BTreeSet::new();
    let mut add = |part: &Expr| {
        stranded.extend(as_test_slot(part).map(|(at, _)| at));
        Ok(TreeNodeRecursion::Continue)
    };
    plan.apply(|node| match node {
        LogicalPlan::TableScan(_) if !needs_constants => Ok(TreeNodeRecursion::Continue),
        other => other.apply_expressions(|expr| expr.apply(&mut add)),
    })?;
    Ok(stranded)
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
fn with_operand(condition: &Expr, operand: &Expr) -> Expr {
    let changed = condition.clone().transform_up(|part| {
        Ok(match part {
            Expr::Column(_) => Transformed::yes(operand.clone()),
            other => Transformed::no(other),
        })
    });
    changed.data().expect("replacing a column cannot fail")
}
