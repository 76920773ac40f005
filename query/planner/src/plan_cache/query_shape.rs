//! Splits a query into a plan that is the same for many executions, and what each of them brings: its
//! [conditions](super::slot_conditions), [tables](super::shape_sources), [functions](super::shape_calls) and
//! [bounds of gap filling](super::gap_bounds). The cache takes out [further constants](super::shape_constants) once they vary.

use std::{
    collections::{HashMap, HashSet},
    iter::zip,
    sync::LazyLock,
};

use datafusion::{
    common::{
        Column,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    logical_expr::{
        BinaryExpr, Expr, LogicalPlan, MaterializedCteId, MaterializedCtePlan, Operator,
        expr::InList, ident,
    },
};
use hypertide_sql::lower::GapFillNode;

use super::{
    gap_bounds::GapBounds,
    is_small,
    shape_calls::{ShapeCalls, fold_calls},
    shape_sources::{ShapeSource, SourceSlot},
    slot_conditions::{SlotConditions, source_of_rows, with_operand},
};
use crate::{
    catalog_function::calls_catalog_function,
    context::QueryContext,
    filtered_scan::{is_term, with_constants_computed},
    first_chunks::unaliased,
};

/// Greatest number of scans in a shape, and of its relations that are computed once.
const SCANS_MAX: usize = 16;

/// The ids that such relations have in every shape. DataFusion gives each physical plan ids of its own.
static CTE_IDS: LazyLock<[MaterializedCteId; SCANS_MAX]> =
    LazyLock::new(|| std::array::from_fn(|_| MaterializedCteId::next()));

/// A query, taken apart.
pub(super) struct QueryShape {
    pub(super) plan: LogicalPlan,
    /// The table of each scan, by its number.
    pub(super) sources: Vec<ShapeSource>,
    pub(super) calls: ShapeCalls,
    pub(super) gap_bounds: GapBounds,
    /// True for the plan of a continuous aggregate within another one.
    pub(super) is_nested: bool,
    /// True if its operators hold rows, functions or computed values of their execution.
    pub(super) has_own_operators: bool,
}

/// The columns of a plan that only repeat one of a table, each with the number of that table and its name there.
#[derive(Default)]
struct ColumnOrigins {
    origins: HashMap<Column, (usize, String)>,
    /// The columns with results of aggregate functions.
    aggregated: HashSet<Column>,
    has_volatile_values: bool,
}

impl QueryShape {
    /// Splits a plan, and adds its conditions to those of the execution; `None` if it is large, or has unknown operators.
    pub(super) fn split(
        plan: &LogicalPlan,
        is_nested: bool,
        conditions: &mut SlotConditions,
        ctx: &QueryContext,
    ) -> Result<Option<Self>> {
        let Some((mut plan, sources)) = take_sources(plan)? else { return Ok(None) };
        let mut columns = ColumnOrigins::default();
        if (sources.is_empty() && !is_nested) || columns.collect(&plan).is_none() {
            return Ok(None);
        }
        let (mut calls, mut gap_bounds) = (ShapeCalls::default(), GapBounds::default());
        if calls_catalog_function(&plan) {
            plan = calls.take_from(fold_calls(plan, ctx)?)?;
        }
        let plan = conditions.take_from(gap_bounds.take_from(plan)?, &|condition| {
            columns.compute_comparison(condition, &sources, is_nested)
        })?;
        let has_own_operators = columns.has_volatile_values
            || !calls.is_empty()
            || sources.iter().any(|own| matches!(own, ShapeSource::Rows(_)));
        let shape = Self { plan, sources, calls, gap_bounds, is_nested, has_own_operators };
        Ok(is_small(&shape.plan).then_some(shape))
    }

    /// Returns the table for a slot in this plan, or in that of an equal shape.
    pub(super) fn source_of(&self, slot: &SourceSlot) -> &ShapeSource {
        self.sources.get(slot.number).expect("equal shapes have equal scans")
    }
}

/// Takes the tables out of a plan, and gives it the [`CTE_IDS`]; `None` if there are too many.
fn take_sources(plan: &LogicalPlan) -> Result<Option<(LogicalPlan, Vec<ShapeSource>)>> {
    let (mut sources, mut ids) = (Vec::new(), HashMap::new());
    let mut rename = |id: &mut MaterializedCteId| {
        let next = ids.len();
        *id = *CTE_IDS.get(*ids.entry(*id).or_insert(next)).unwrap_or(id);
    };
    let plan = plan.clone().transform_up(|mut node| {
        match &mut node {
            LogicalPlan::TableScan(scan) => {
                sources.push(ShapeSource::take_from(scan, sources.len()));
            }
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(own)) => rename(&mut own.id),
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(own)) => rename(&mut own.id),
            _ => return Ok(Transformed::no(node)),
        }
        Ok(Transformed::yes(node))
    })?;
    Ok((sources.len().max(ids.len()) <= SCANS_MAX).then_some((plan.data, sources)))
}

impl ColumnOrigins {
    /// Adds those of a plan; `None` unless copies of its operators are known to share no state.
    fn collect(&mut self, plan: &LogicalPlan) -> Option<()> {
        use LogicalPlan::{
            Aggregate, AsOfJoin, Distinct, EmptyRelation, Extension, Filter, Join, Limit,
            MaterializedCte, Projection, RecursiveQuery, Sort, SubqueryAlias, TableScan, Union,
            Unnest, Values, Window,
        };
        plan.inputs().into_iter().try_for_each(|input| self.collect(input))?;
        match plan {
            TableScan(scan) => {
                let number = SourceSlot::of_scan(scan).number;
                for column in plan.schema().columns() {
                    self.origins.insert(column.clone(), (number, column.name));
                }
            }
            Projection(own) => {
                self.add_copies(plan, &own.expr);
                if matches!(source_of_rows(plan), Aggregate(_)) {
                    self.add_results(plan, &own.expr);
                }
            }
            Aggregate(own) => {
                self.add_copies(plan, &own.group_expr);
                let columns = plan.schema().columns().into_iter();
                self.aggregated.extend(columns.rev().take(own.aggr_expr.len()));
            }
            SubqueryAlias(_) | Union(_) => {
                let first = plan.inputs().first()?.schema().columns();
                self.add_copies(plan, &Vec::from_iter(first.into_iter().map(Expr::Column)));
            }
            Values(own) => {
                self.has_volatile_values |= own.values.iter().flatten().any(Expr::is_volatile);
            }
            Extension(own) if own.node.as_any().is::<GapFillNode>() => {}
            AsOfJoin(_) | Distinct(_) | EmptyRelation(_) | Filter(_) | Join(_) | Limit(_)
            | MaterializedCte(_) | RecursiveQuery(_) | Sort(_) | Unnest(_) | Window(_) => {}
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

    fn add_results(&mut self, plan: &LogicalPlan, values: &[Expr]) {
        for (field, value) in zip(plan.schema().iter(), values) {
            if value.column_refs().iter().any(|own| self.aggregated.contains(own)) {
                self.aggregated.insert(field.into());
            }
        }
    }

    /// Returns a condition with computed constants, if it is on one column, rejects NULL, and its slot is unlikely to strand.
    fn compute_comparison(
        &self,
        condition: &Expr,
        sources: &[ShapeSource],
        is_nested: bool,
    ) -> Option<Expr> {
        let [column] = Vec::from_iter(condition.column_refs())[..] else { return None };
        if is_nested || self.aggregated.contains(column) {
            return with_constants_computed(condition).filter(is_comparison);
        }
        let (number, name) = self.origins.get(column)?;
        let computed = with_constants_computed(&with_operand(condition, &ident(name)))?;
        let is_fit = match sources.get(*number)?.stored() {
            Some(table) => {
                is_term(&computed, table)
                    && !matches!(computed, Expr::IsNull(_) | Expr::IsNotNull(_))
            }
            None => is_comparison(&computed),
        };
        is_fit.then_some(computed)
    }
}

/// Returns true for `column < literal`, `column IN (literal, …)` and their like. With NULL, the optimizer drops the other
/// conditions, which might fail.
fn is_comparison(condition: &Expr) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq};
    let is_column = |part: &Expr| matches!(part, Expr::Column(_));
    let is_literal = |part: &Expr| part.as_literal().is_some_and(|value| !value.is_null());
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Eq | Lt | LtEq | Gt | GtEq, right }) => {
            (is_column(left) && is_literal(right)) || (is_literal(left) && is_column(right))
        }
        Expr::InList(InList { expr, list, negated: false }) => {
            is_column(expr) && !list.is_empty() && list.iter().all(is_literal)
        }
        _ => false,
    }
}
