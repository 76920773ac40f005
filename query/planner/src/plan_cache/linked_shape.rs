//! The optimized plan of a shape, with the tables of one execution.
//!
//! The scan of a continuous aggregate stands for a plan that depends on the snapshot. That plan is a shape again, *nested* in the first.

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::{
    catalog::{Session, TableProvider},
    common::tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    datasource::provider_as_source,
    error::Result,
    logical_expr::{
        Expr, LogicalPlan, TableScan, TableSource, TableType, expr_rewriter::unnormalize_cols,
    },
    physical_plan::ExecutionPlan,
};
use futures::future::BoxFuture;
use hypertide_distributed::CHUNK_COLUMN;

use super::{
    PlanCache,
    local_plans::{FoundPlans, LocalPlans},
    query_shape::QueryShape,
    shape_constants::{ShapeConstants, has_constant_slot},
    shape_sources::{ShapeSource, SourceSlot},
    slot_conditions::SlotConditions,
};
use crate::{
    cagg::cagg_table::CaggTable,
    context::QueryContext,
    filtered_scan::{FilteredTable, expression_test::as_test_slot, is_term},
};

/// One in this number of rows is expected to pass the conditions of a scan, as DataFusion assumes for a filter.
const PASSING_SHARE: u64 = 5;

/// A shape in one execution.
pub(super) struct LinkedShape {
    pub(super) plans: Arc<LocalPlans>,
    pub(super) constants: ShapeConstants,
    /// True if no optimizer has run for it, nor for a nested shape.
    pub(super) was_cached: bool,
    /// True if other executions can use its operators.
    pub(super) shares_operators: bool,
    plan: LogicalPlan,
    /// The rows of the scans that the optimizer has left, from left to right.
    pub(super) inputs: Vec<ScanInput>,
}

pub(super) enum ScanInput {
    Stored(Arc<FilteredTable>),
    Nested(Box<LinkedShape>, SchemaRef),
    /// A table that is scanned as in a plan without a shape.
    Other(Arc<dyn TableSource>),
}

/// Links the shapes of one execution.
pub(super) struct ShapeLinker<'a> {
    pub(super) cache: &'a PlanCache,
    pub(super) ctx: &'a QueryContext,
    pub(super) conditions: &'a mut SlotConditions,
}

impl ShapeLinker<'_> {
    /// Finds the plans of a shape and the rows of its scans; `None` if it has no plans. `has_other_tables` is true if the plan around it has any.
    pub(super) fn link<'a>(
        &'a mut self,
        shape: &'a mut QueryShape,
        has_other_tables: bool,
    ) -> BoxFuture<'a, Result<Option<LinkedShape>>> {
        Box::pin(async move {
            let FoundPlans { plans, constants, was_cached } = self.find_plans(shape)?;
            if plans.needs_functions {
                return Ok(None);
            }
            let mut plan = plans.optimized.clone();
            if shape.has_own_operators {
                plan = self.conditions.put_into(shape.calls.put_into(plan)?, &|_| true)?;
            }
            let mut inputs = Vec::new();
            let mut shares_operators = plans.number.is_some() && !shape.has_own_operators;
            let has_several = shape.sources.len() > 1;
            if !constants.is_empty() {
                // The order of joins follows from the share of a sample that passes each filter.
                let is_estimated = has_several
                    && scans_of(&plan).iter().flat_map(|own| &own.filters).any(has_constant_slot);
                shares_operators &= !is_estimated;
                plan = constants.put_into_conditions(plan, is_estimated)?;
            }
            for scan in scans_of(&plan) {
                let source = shape.source_of(SourceSlot::of_scan(scan));
                inputs.push(match source {
                    ShapeSource::Groups(groups) => {
                        let input =
                            self.nest(groups, scan, has_other_tables || has_several).await?;
                        shares_operators &=
                            matches!(&input, ScanInput::Nested(own, _) if own.shares_operators);
                        input
                    }
                    ShapeSource::LastStep(own) | ShapeSource::Rows(own) => {
                        ScanInput::Other(Arc::clone(own))
                    }
                    ShapeSource::Stored(_) => {
                        self.filter_table(source, scan, has_other_tables || has_several)?
                    }
                    ShapeSource::Chunks(_) => self.filter_table(source, scan, has_other_tables)?,
                });
            }
            let is_new = |input: &_| matches!(input, ScanInput::Nested(own, _) if !own.was_cached);
            let was_cached = was_cached && !inputs.iter().any(is_new);
            Ok(Some(LinkedShape { plans, constants, was_cached, shares_operators, plan, inputs }))
        })
    }

    /// Fills slots until none is stranded. The plans count as cached if all on the way were.
    fn find_plans(&self, shape: &mut QueryShape) -> Result<FoundPlans> {
        let mut were_cached = true;
        loop {
            let found = self.cache.local_plans_of(shape, self.ctx)?;
            were_cached &= found.was_cached;
            let plans = &found.plans;
            let stranded = &plans.stranded | &self.find_untestable(&plans.optimized, shape);
            if stranded.is_empty() {
                return Ok(FoundPlans { was_cached: were_cached, ..found });
            }
            let plan = std::mem::take(&mut shape.plan);
            shape.plan = self.conditions.put_into(plan, &|at| stranded.contains(&at))?;
        }
    }

    /// Returns the slots that have reached a scan which cannot test them, as on a column of another type.
    fn find_untestable(&self, optimized: &LogicalPlan, shape: &QueryShape) -> BTreeSet<usize> {
        let mut slots = BTreeSet::new();
        for scan in scans_of(optimized) {
            let Some(table) = shape.source_of(SourceSlot::of_scan(scan)).stored() else { continue };
            slots.extend(scan.filters.iter().filter_map(|filter| {
                let (at, operand) = as_test_slot(filter)?;
                let is_stored = operand.try_as_col()?.name != CHUNK_COLUMN;
                (!is_stored || !is_term(&self.conditions.condition_of(filter)?, table))
                    .then_some(at)
            }));
        }
        slots
    }

    /// Returns the rows of a scan on data nodes, with the conditions of this execution for its slots.
    fn filter_table(
        &self,
        source: &ShapeSource,
        scan: &TableScan,
        is_joined: bool,
    ) -> Result<ScanInput> {
        let (mut tested, mut others) = (Vec::new(), Vec::new());
        for filter in &scan.filters {
            match self.conditions.condition_of(filter) {
                Some(condition) if tested.contains(&condition) => {}
                Some(condition) => tested.push(condition),
                None => others.push(filter.clone()),
            }
        }
        let tested_terms = tested.len();
        let lacks_estimate = is_joined && tested_terms > 0 && others.is_empty();
        tested.append(&mut others);
        let table = source.stored().expect("data nodes scan it").clone();
        let (mut rows, has_single_groups) = match source {
            ShapeSource::Chunks(own) => {
                (own.rows(&tested, self.ctx.statement())?, own.has_single_groups)
            }
            _ => (table.rows(&tested, self.ctx.statement())?, false),
        };
        if lacks_estimate {
            let expected = &mut Arc::make_mut(&mut rows.plan).rows;
            *expected = expected.div_ceil(PASSING_SHARE);
        }
        let table = FilteredTable { table, rows, tested_terms, has_single_groups };
        Ok(ScanInput::Stored(Arc::new(table)))
    }

    async fn nest(
        &mut self,
        groups: &CaggTable,
        scan: &TableScan,
        has_other_tables: bool,
    ) -> Result<ScanInput> {
        let filled = |own: &Expr| self.conditions.condition_of(own).unwrap_or_else(|| own.clone());
        let filters = unnormalize_cols(scan.filters.iter().map(filled));
        let plan = groups.plan_rows(self.ctx, scan.projection.as_deref(), &filters).await?;
        let columns = groups.schema();
        if let Some(mut shape) = QueryShape::split(&plan, true, self.conditions, self.ctx)?
            && let Some(linked) = self.link(&mut shape, has_other_tables).await?
        {
            return Ok(ScanInput::Nested(Box::new(linked), columns));
        }
        Ok(ScanInput::Other(PlannedRows::source(self.ctx.optimize(&plan)?, columns)))
    }
}

impl LinkedShape {
    /// Returns the logical plan over the tables of this execution.
    pub(super) fn to_plan(&self) -> Result<LogicalPlan> {
        let mut inputs = self.inputs.iter();
        let plan = self.plan.clone().transform_up(|mut node| {
            if let LogicalPlan::TableScan(scan) = &mut node {
                scan.source = match inputs.next().expect("each scan has its rows") {
                    ScanInput::Stored(table) => {
                        provider_as_source(Arc::<FilteredTable>::clone(table))
                    }
                    ScanInput::Nested(own, columns) => {
                        PlannedRows::source(own.to_plan()?, Arc::clone(columns))
                    }
                    ScanInput::Other(source) => Arc::clone(source),
                };
            }
            Ok(Transformed::yes(node))
        });
        plan.data()
    }
}

/// Returns the scans of a plan from left to right.
fn scans_of(plan: &LogicalPlan) -> Vec<&TableScan> {
    match plan {
        LogicalPlan::TableScan(scan) => vec![scan],
        other => other.inputs().into_iter().flat_map(scans_of).collect(),
    }
}

/// A table for one scan, whose optimized plan has the columns and the filters of that scan already.
#[derive(Debug)]
struct PlannedRows {
    plan: LogicalPlan,
    columns: SchemaRef,
}

impl PlannedRows {
    fn source(plan: LogicalPlan, columns: SchemaRef) -> Arc<dyn TableSource> {
        provider_as_source(Arc::new(Self { plan, columns }))
    }
}

#[async_trait]
impl TableProvider for PlannedRows {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.columns)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    async fn scan(
        &self,
        session: &dyn Session,
        _projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        QueryContext::of(session).create_input_plan(&self.plan).await
    }
}
