//! Cached plans of [all other shapes](super::query_shape) than filtered scans, with each operator still on the access node.
//!
//! The cache saves both of DataFusion's optimizers, or only the logical one if the operators hold something of their execution.
//! Hypertide's own rules run for each execution, since the place of a join depends on the replicas of all its chunks.

use std::{
    collections::BTreeSet,
    iter::zip,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use datafusion::{
    catalog::Session as _, error::Result, logical_expr::LogicalPlan, physical_plan::ExecutionPlan,
};
use hypertide_distributed::{ChunkScanExec, ScanRows, ScanSpec};
use hypertide_runtime::metrics;
use hypertide_sql::interrupt::check_interrupt;

use super::{
    KeptPlans, PlanCache, PlanKey, PlanVariants, RowTraits, ShapeKind, is_small,
    linked_shape::{LinkedShape, ScanInput, ShapeLinker},
    plan_copy::replace_rows,
    query_shape::QueryShape,
    shape_calls::needs_functions,
    shape_constants::{ShapeConstants, VaryingConstants, with_slots},
    shape_sources::ShapeSource,
    slot_conditions::{SlotConditions, find_stranded},
};
use crate::{
    context::QueryContext, filtered_scan::FilteredTable, rules::estimate_scan,
    stored_table::StoredTable,
};

type Plan = Arc<dyn ExecutionPlan>;

/// Returns the plan of a query, from the cache if possible; `None` if it cannot be cached.
pub(super) async fn plan_by_shape(plan: &LogicalPlan, ctx: &QueryContext) -> Result<Option<Plan>> {
    let Some(cache) = ctx.plan_cache().filter(|_| ctx.plans_joins_as_usual()) else {
        return Ok(None);
    };
    let mut conditions = SlotConditions::default();
    let Some(mut shape) = QueryShape::split(plan, false, &mut conditions, ctx)? else {
        return Ok(None);
    };
    let mut linker = ShapeLinker { cache, ctx, conditions: &mut conditions };
    let Some(linked) = linker.link(&mut shape, false).await? else { return Ok(None) };
    let mut local = find_operators(&linked, ctx).await;
    if !linked.constants.is_empty() {
        // An error may come from a slot. If not, the plan with the constants reports it.
        match local.and_then(|own| linked.constants.put_into_operators(own)) {
            Ok(Some(filled)) => local = Ok(filled),
            Ok(None) | Err(_) => return Ok(None),
        }
    }
    let local = conditions.put_into_operators(local?, ctx)?;
    ctx.distribute_plan(shape.gap_bounds.put_into(local)?).map(Some)
}

/// Returns the operators of a shape over the rows of this execution.
async fn find_operators(linked: &LinkedShape, ctx: &QueryContext) -> Result<Plan> {
    if !linked.shares_operators {
        metrics::plan_cache_lookup(linked.was_cached);
        return ctx.create_local_plan(&linked.to_plan()?).await;
    }
    let (mut traits, mut rows) = (Vec::new(), Vec::new());
    describe_inputs(linked, &mut traits, &mut rows);
    if let Some(variant) = linked.plans.variants.find(|variant| variant.traits == traits) {
        return replace_rows(&variant.plan, &variant.rows, &rows);
    }
    let local = ctx.create_local_plan(&linked.to_plan()?).await?;
    let blank: Vec<_> = rows.iter().map(|_| ScanRows::default()).collect();
    let plan = replace_rows(&local, &rows, &blank)?;
    linked.plans.variants.keep(LocalVariant { traits, plan, rows: blank });
    Ok(local)
}

/// Adds the traits of all inputs, and the rows of the scans on data nodes.
fn describe_inputs(linked: &LinkedShape, traits: &mut Vec<InputTraits>, rows: &mut Vec<ScanRows>) {
    for input in &linked.inputs {
        match input {
            ScanInput::Stored(table) => {
                traits.push(InputTraits::Stored(ScanTraits::of(table)));
                rows.push(table.rows.clone());
            }
            ScanInput::Nested(own, _) => {
                traits.extend(own.plans.number.map(InputTraits::Nested));
                describe_inputs(own, traits, rows);
            }
            ScanInput::Other(_) => {}
        }
    }
}

/// The plans for one execution of a shape.
pub(super) struct FoundPlans {
    pub(super) plans: Arc<LocalPlans>,
    pub(super) constants: ShapeConstants,
    /// True if no optimizer has run.
    pub(super) was_cached: bool,
}

impl PlanCache {
    /// Returns the plans of a shape. It is kept from its second use on. Its first use may take the plans of other constants.
    pub(super) fn local_plans_of(
        &self,
        shape: &QueryShape,
        ctx: &QueryContext,
    ) -> Result<FoundPlans> {
        let sources = shape.sources.iter().map(ShapeSource::kind).collect();
        let kind = if shape.is_nested { ShapeKind::Nested } else { ShapeKind::Query };
        let key = PlanKey { plan: shape.plan.clone(), sources, kind };
        let constants = ShapeConstants::default();
        if let Some(KeptPlans::Local(plans)) = self.kept_for(&key, shape) {
            return Ok(FoundPlans { plans, constants, was_cached: true });
        }
        let was_seen = self.was_seen(&key);
        let varying = (!was_seen && !shape.is_nested).then(|| self.constants.take_varying(&key));
        let mut untried = None;
        if let Some(varying) = varying.flatten() {
            match self.kept_for(&varying.key, shape) {
                Some(KeptPlans::Local(plans)) if let Some(constants) = varying.compute() => {
                    return Ok(FoundPlans { plans, constants, was_cached: true });
                }
                Some(_) => {}
                None => untried = Some(varying),
            }
        }
        let optimized = ctx.optimize(&shape.plan)?;
        if let Some(varying) = untried {
            self.try_slots(varying, &optimized, shape, ctx)?;
        }
        let is_kept = was_seen && is_small(&shape.plan) && is_small(&optimized);
        let plans = LocalPlans::new(optimized, shape, is_kept)?;
        if is_kept {
            self.plans.insert(key, KeptPlans::Local(Arc::clone(&plans)));
        }
        Ok(FoundPlans { plans, constants, was_cached: false })
    }

    /// Returns the entry of a key, unless the shape's tables have other definitions by now.
    fn kept_for(&self, key: &PlanKey, shape: &QueryShape) -> Option<KeptPlans> {
        self.plans.get(key).filter(|kept| match kept {
            KeptPlans::Local(plans) => zip(&plans.tables, stored_tables(shape))
                .all(|(old, new)| old.table().has_definition_of(new.table())),
            KeptPlans::Scan(_) | KeptPlans::NeedsConstants => true,
        })
    }

    /// Optimizes a shape with slots, and keeps the plan if it is like the one that was `optimized` with their values.
    fn try_slots(
        &self,
        varying: VaryingConstants,
        optimized: &LogicalPlan,
        shape: &QueryShape,
        ctx: &QueryContext,
    ) -> Result<()> {
        let Some(constants) = varying.compute() else { return Ok(()) };
        let kept = match ctx.optimize(&varying.key.plan).and_then(with_slots) {
            Ok(own) if is_small(&own) && constants.are_alike(&own, optimized)? => {
                KeptPlans::Local(LocalPlans::new(own, shape, true)?)
            }
            // Some functions take only literals.
            Ok(_) | Err(_) => KeptPlans::NeedsConstants,
        };
        check_interrupt()?;
        self.plans.insert(varying.key, kept);
        Ok(())
    }
}

fn stored_tables(shape: &QueryShape) -> impl Iterator<Item = &StoredTable> {
    shape.sources.iter().filter_map(ShapeSource::stored)
}

/// The plans of one shape.
pub(super) struct LocalPlans {
    /// Tells them from all others that the cache has ever kept; `None` if it has not kept these.
    pub(super) number: Option<u64>,
    pub(super) optimized: LogicalPlan,
    /// If there are any, the shape has no plans. Those with their conditions do.
    pub(super) stranded: BTreeSet<usize>,
    /// True if each execution must be optimized with its own functions.
    pub(super) needs_functions: bool,
    tables: Vec<StoredTable>,
    variants: PlanVariants<LocalVariant>,
}

impl LocalPlans {
    fn new(optimized: LogicalPlan, shape: &QueryShape, is_kept: bool) -> Result<Arc<Self>> {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
        Ok(Arc::new(Self {
            number: is_kept.then(|| NEXT_NUMBER.fetch_add(1, Ordering::Relaxed)),
            stranded: find_stranded(&optimized, shape.is_nested)?,
            needs_functions: !shape.calls.is_empty() && needs_functions(&optimized)?,
            optimized,
            tables: stored_tables(shape).cloned().collect(),
            variants: PlanVariants::new(),
        }))
    }
}

/// A physical plan for inputs with certain traits. It never runs.
struct LocalVariant {
    traits: Vec<InputTraits>,
    plan: Plan,
    /// The empty rows of each scan, whose address tells the scans apart.
    rows: Vec<ScanRows>,
}

#[derive(PartialEq, Eq)]
enum InputTraits {
    Stored(ScanTraits),
    /// The number of a nested shape. The traits of its inputs follow.
    Nested(u64),
}

/// All facts about one scan on which DataFusion's physical rules decide.
#[derive(PartialEq, Eq)]
struct ScanTraits {
    rows: RowTraits,
    tested_terms: usize,
    /// Logarithm of the number of rows. The smaller side of a join becomes its hash table.
    size_class: Option<u32>,
    /// The same by the sample of the table, if there is one.
    estimated_class: Option<u32>,
}

impl ScanTraits {
    fn of(
        FilteredTable { table, rows, tested_terms, has_single_groups: _ }: &FilteredTable,
    ) -> Self {
        let size_class = rows.plan.rows.checked_ilog2();
        let estimate = || {
            estimate_scan(&ChunkScanExec::planned(ScanSpec::of(table.table(), Some(&[])), rows))
                .rows
        };
        let estimated_class = rows.plan.profile.as_ref().map(|_| estimate().log2() as u32);
        Self { rows: RowTraits::of(rows), tested_terms: *tested_terms, size_class, estimated_class }
    }
}
