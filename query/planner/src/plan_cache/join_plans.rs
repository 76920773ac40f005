//! Cached plans of [queries with joins](super::join_shape).
//!
//! The cache saves both of DataFusion's optimizers. Hypertide's own rules run for each execution, since the place of a join
//! depends on the replicas of all its chunks.

use std::{iter::zip, ptr, sync::Arc};

use datafusion::{
    catalog::Session as _,
    common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    datasource::provider_as_source,
    error::Result,
    logical_expr::LogicalPlan,
    physical_plan::ExecutionPlan,
};
use hypertide_distributed::{ChunkScanExec, ScanRows, ScanSpec};

use super::{
    KeptPlans, PlanCache, PlanVariants, RowTraits, is_small,
    join_shape::{JoinShape, JoinedScan},
};
use crate::{
    catalog_function::calls_catalog_function, context::QueryContext, filtered_scan::FilteredTable,
    rules::estimate_scan, stored_table::StoredTable,
};

/// One in this number of rows is expected to pass the conditions of a scan, as DataFusion assumes for a filter.
const PASSING_SHARE: u64 = 5;

type Plan = Arc<dyn ExecutionPlan>;

/// Returns the plan of a query with joins, from the cache if possible; `None` if it cannot be cached.
pub(super) async fn plan_joins(plan: &LogicalPlan, ctx: &QueryContext) -> Result<Option<Plan>> {
    let Some(cache) = ctx.plan_cache().filter(|_| ctx.plans_joins_as_usual()) else {
        return Ok(None);
    };
    let Some(JoinShape { plan, scans }) = JoinShape::split(plan)? else { return Ok(None) };
    if calls_catalog_function(&plan) || !is_small(&plan) {
        return Ok(None);
    }
    let plans = cache.plans_of_joins(plan, &scans, ctx)?;
    let tables = plans.find_rows(&scans, ctx)?;
    let traits: Vec<_> = tables.iter().map(|table| ScanTraits::of(table)).collect();
    let rows: Vec<_> = tables.iter().map(|table| table.rows.clone()).collect();
    if let Some(variant) = plans.variants.find(|variant| variant.traits == traits) {
        return ctx.distribute_plan(replace_rows(&variant.plan, &variant.rows, &rows)?).map(Some);
    }
    let local = ctx.create_local_plan(&plans.over(tables)?).await?;
    let blank: Vec<_> = rows.iter().map(|_| ScanRows::default()).collect();
    plans.variants.keep(JoinVariant {
        traits,
        plan: replace_rows(&local, &rows, &blank)?,
        rows: blank,
    });
    ctx.distribute_plan(local).map(Some)
}

impl PlanCache {
    fn plans_of_joins(
        &self,
        shape: LogicalPlan,
        scans: &[JoinedScan],
        ctx: &QueryContext,
    ) -> Result<Arc<JoinPlans>> {
        let definitions = || scans.iter().map(|scan| scan.table.table());
        let key = (shape, definitions().map(|table| table.id).collect());
        if let Some(KeptPlans::Join(plans)) = self.0.get(&key)
            && plans.tables.iter().map(StoredTable::table).eq(definitions())
        {
            return Ok(plans);
        }
        let plans = Arc::new(JoinPlans {
            optimized: ctx.optimize(&key.0)?,
            tables: scans.iter().map(|scan| scan.table.clone()).collect(),
            variants: PlanVariants::new(),
        });
        if is_small(&plans.optimized) {
            self.0.insert(key, KeptPlans::Join(Arc::clone(&plans)));
        }
        Ok(plans)
    }
}

/// The plans of one shape.
pub(super) struct JoinPlans {
    optimized: LogicalPlan,
    tables: Vec<StoredTable>,
    variants: PlanVariants<JoinVariant>,
}

impl JoinPlans {
    /// Returns the rows of the scans that the optimizer has left, from left to right.
    fn find_rows(
        &self,
        scans: &[JoinedScan],
        ctx: &QueryContext,
    ) -> Result<Vec<Arc<FilteredTable>>> {
        let mut tables = Vec::new();
        self.optimized.apply(|node| {
            if let LogicalPlan::TableScan(planned) = node {
                let scan = scans.iter().find(|scan| scan.name == planned.table_name);
                let JoinedScan { table, conditions, .. } = scan.expect("no rule renames a scan");
                let filters = [&conditions[..], &planned.filters].concat();
                let mut rows = table.rows(&filters, ctx.statement())?;
                if !conditions.is_empty() && planned.filters.is_empty() {
                    let expected = &mut Arc::make_mut(&mut rows.plan).rows;
                    *expected = expected.div_ceil(PASSING_SHARE);
                }
                let tested_terms = conditions.len();
                tables.push(Arc::new(FilteredTable { table: table.clone(), rows, tested_terms }));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(tables)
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

/// A physical plan for scans with certain traits. It never runs.
struct JoinVariant {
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
