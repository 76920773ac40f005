//! Cached plans of [all other shapes](super::query_shape) than filtered scans, with each operator still on the access node.
//!
//! The cache saves both of DataFusion's optimizers. Hypertide's own rules run for each execution, since the place of a join
//! depends on the replicas of all its chunks.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    iter::zip,
    ptr,
    sync::Arc,
};

use datafusion::{
    catalog::Session as _,
    common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    datasource::provider_as_source,
    error::Result,
    logical_expr::{LogicalPlan, TableScan},
    physical_plan::ExecutionPlan,
};
use hypertide_distributed::{ChunkScanExec, ScanRows, ScanSpec};

use super::{
    KeptPlans, PlanCache, PlanVariants, RowTraits, is_small,
    query_shape::{QueryShape, find_stranded},
};
use crate::{
    catalog_function::calls_catalog_function,
    context::QueryContext,
    filtered_scan::{FilteredTable, is_term},
    rules::estimate_scan,
    stored_table::StoredTable,
};

/// One in this number of rows is expected to pass the conditions of a scan, as DataFusion assumes for a filter.
const PASSING_SHARE: u64 = 5;

type Plan = Arc<dyn ExecutionPlan>;

/// Returns the plan of a query, from the cache if possible; `None` if it cannot be cached.
pub(super) async fn plan_by_shape(plan: &LogicalPlan, ctx: &QueryContext) -> Result<Option<Plan>> {
    let Some(cache) = ctx.plan_cache().filter(|_| ctx.plans_joins_as_usual()) else {
        return Ok(None);
    };
    let Some(mut shape) = QueryShape::split(plan)? else { return Ok(None) };
    if calls_catalog_function(&shape.plan) || !is_small(&shape.plan) {
        return Ok(None);
    }
    let mut plans = cache.local_plans_of(&shape, ctx)?;
    while !plans.stranded.is_empty() {
        shape.fill(&plans.stranded)?;
        plans = cache.local_plans_of(&shape, ctx)?;
    }
    let Some(tables) = plans.find_rows(&shape, ctx)? else { return Ok(None) };
    let traits: Vec<_> = tables.iter().map(|table| ScanTraits::of(table)).collect();
    let rows: Vec<_> = tables.iter().map(|table| table.rows.clone()).collect();
    let finish = |local| ctx.distribute_plan(shape.gap_bounds.put_into(local)?).map(Some);
    if let Some(variant) = plans.variants.find(|variant| variant.traits == traits) {
        return finish(replace_rows(&variant.plan, &variant.rows, &rows)?);
    }
    let local = ctx.create_local_plan(&plans.over(tables)?).await?;
    let blank: Vec<_> = rows.iter().map(|_| ScanRows::default()).collect();
    plans.variants.keep(LocalVariant {
        traits,
        plan: replace_rows(&local, &rows, &blank)?,
        rows: blank,
    });
    finish(local)
}

impl PlanCache {
    /// Returns the plans of a shape. It is kept from its second use on, since one with the clock among its constants never returns.
    fn local_plans_of(&self, shape: &QueryShape, ctx: &QueryContext) -> Result<Arc<LocalPlans>> {
        let key = (shape.plan.clone(), shape.tables.iter().map(|own| own.table().id).collect());
        if let Some(KeptPlans::Local(plans)) = self.plans.get(&key)
            && zip(&plans.tables, &shape.tables)
                .all(|(old, new)| old.table().has_definition_of(new.table()))
        {
            return Ok(plans);
        }
        let optimized = ctx.optimize(&shape.plan)?;
        let plans = Arc::new(LocalPlans {
            stranded: find_stranded(&optimized)?,
            optimized,
            tables: shape.tables.clone(),
            variants: PlanVariants::new(),
        });
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&key);
        if self.sightings.get(&hash).is_none() {
            self.sightings.insert(hash, ());
        } else if is_small(&shape.plan) && is_small(&plans.optimized) {
            self.plans.insert(key, KeptPlans::Local(Arc::clone(&plans)));
        }
        Ok(plans)
    }
}

/// The plans of one shape.
pub(super) struct LocalPlans {
    optimized: LogicalPlan,
    /// If there are any, the shape has no plans. Those with their conditions do.
    stranded: BTreeSet<usize>,
    tables: Vec<StoredTable>,
    variants: PlanVariants<LocalVariant>,
}

impl LocalPlans {
    /// Returns the rows of the scans that the optimizer has left, from left to right; `None` if one cannot test its conditions.
    fn find_rows(
        &self,
        shape: &QueryShape,
        ctx: &QueryContext,
    ) -> Result<Option<Vec<Arc<FilteredTable>>>> {
        let mut tables = Vec::new();
        self.optimized.apply(|node| {
            if let LogicalPlan::TableScan(scan) = node {
                tables.push(filter_table(scan, shape, ctx)?.map(Arc::new));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(tables.into_iter().collect())
    }

    /// Returns the logical plan over the result of [`Self::find_rows`].
    fn over(&self, tables: Vec<Arc<FilteredTable>>) -> Result<LogicalPlan> {
        let mut tables = tables.into_iter();
        let plan = self.optimized.clone().transform_up(|mut node| {
            if let LogicalPlan::TableScan(scan) = &mut node {
                scan.source = provider_as_source(tables.next().expect("each scan has its rows"));
            }
            Ok(Transformed::yes(node))
        });
        Ok(plan?.data)
    }
}

/// Returns the rows of one scan, with the conditions of this execution for its slots.
fn filter_table(
    scan: &TableScan,
    shape: &QueryShape,
    ctx: &QueryContext,
) -> Result<Option<FilteredTable>> {
    let table = StoredTable::of_scan(scan).expect("a shape scans only stored tables");
    let (mut tested, mut others) = (Vec::new(), Vec::new());
    for filter in &scan.filters {
        match shape.condition_of(filter) {
            // A join or a union has carried the slot to a column of another type.
            Some(condition) if !is_term(&condition, &table) => return Ok(None),
            Some(condition) if tested.contains(&condition) => {}
            Some(condition) => tested.push(condition),
            None => others.push(filter.clone()),
        }
    }
    let tested_terms = tested.len();
    let lacks_estimate = shape.tables.len() > 1 && tested_terms > 0 && others.is_empty();
    tested.append(&mut others);
    let mut rows = table.rows(&tested, ctx.statement())?;
    if lacks_estimate {
        let expected = &mut Arc::make_mut(&mut rows.plan).rows;
        *expected = expected.div_ceil(PASSING_SHARE);
    }
    Ok(Some(FilteredTable { table, rows, tested_terms }))
}

/// A physical plan for scans with certain traits. It never runs.
struct LocalVariant {
    traits: Vec<ScanTraits>,
    plan: Plan,
    /// The empty rows of each scan, whose address tells the scans apart.
    rows: Vec<ScanRows>,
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
    fn of(FilteredTable { table, rows, tested_terms }: &FilteredTable) -> Self {
        let size_class = rows.plan.rows.checked_ilog2();
        let estimate = || {
            estimate_scan(&ChunkScanExec::planned(ScanSpec::of(table.table(), Some(&[])), rows))
                .rows
        };
        let estimated_class = rows.plan.profile.as_ref().map(|_| estimate().log2() as u32);
        Self { rows: RowTraits::of(rows), tested_terms: *tested_terms, size_class, estimated_class }
    }
}

/// Copies a plan whose scans have the rows `old`, with the rows at the same positions of `new`.
fn replace_rows(plan: &Plan, old: &[ScanRows], new: &[ScanRows]) -> Result<Plan> {
    let copy = Arc::clone(plan).transform_up(|node| {
        let Some(scan) = node.downcast_ref::<ChunkScanExec>() else {
            return node.reset_state().map(Transformed::yes);
        };
        let found = zip(old, new).find(|(old, _)| ptr::eq(scan.plan(), &*old.plan));
        let (_, rows) = found.expect("DataFusion's rules leave scans as they are");
        Ok(Transformed::yes(Arc::new(scan.with_rows(rows)) as Plan))
    });
    Ok(copy?.data)
}
