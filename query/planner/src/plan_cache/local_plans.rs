//! Cached plans of [all other shapes](super::query_shape) than filtered scans, with each operator still on the access node.
//!
//! The cache saves both of DataFusion's optimizers, or only the logical one if the operators hold something of their execution.
//! Hypertide's own rules run for each execution, since the place of a join depends on the replicas of all its chunks.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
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

use super::{
    KeptPlans, PlanCache, PlanKey, PlanVariants, RowTraits, is_small,
    linked_shape::{LinkedShape, ScanInput, ShapeLinker},
    plan_copy::replace_rows,
    query_shape::QueryShape,
    shape_calls::needs_functions,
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
    let local = conditions.put_into_operators(find_operators(&linked, ctx).await?, ctx)?;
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

impl PlanCache {
    /// Returns the plans of a shape, and true if the cache had them. It is kept from its second use on, since one with the clock among
    /// its constants never returns.
    pub(super) fn local_plans_of(
        &self,
        shape: &QueryShape,
        ctx: &QueryContext,
    ) -> Result<(Arc<LocalPlans>, bool)> {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
        let sources = shape.sources.iter().map(ShapeSource::kind).collect();
        let key = PlanKey { plan: shape.plan.clone(), sources, is_nested: shape.is_nested };
        let tables = || shape.sources.iter().filter_map(ShapeSource::stored);
        if let Some(KeptPlans::Local(plans)) = self.plans.get(&key)
            && zip(&plans.tables, tables())
                .all(|(old, new)| old.table().has_definition_of(new.table()))
        {
            return Ok((plans, true));
        }
        let optimized = ctx.optimize(&shape.plan)?;
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&key);
        let is_kept =
            self.sightings.get(&hash).is_some() && is_small(&shape.plan) && is_small(&optimized);
        let plans = Arc::new(LocalPlans {
            number: is_kept.then(|| NEXT_NUMBER.fetch_add(1, Ordering::Relaxed)),
            stranded: find_stranded(&optimized, shape.is_nested)?,
            needs_functions: !shape.calls.is_empty() && needs_functions(&optimized)?,
            optimized,
            tables: tables().cloned().collect(),
            variants: PlanVariants::new(),
        });
        match is_kept {
            true => self.plans.insert(key, KeptPlans::Local(Arc::clone(&plans))),
            false => self.sightings.insert(hash, ()),
        }
        Ok((plans, false))
    }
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
