//! Plan cache: the physical plans of [filtered scans](super::filtered_scan), shared by all sessions of an access node.
//!
//! The key is the query after binding, not its text. So one plan serves prepared statements and statements with literals
//! alike, and nothing has to be invalidated: names, rights and settings are checked each time by the binder, which is
//! quick. The cache saves both optimizers, which are not.
//!
//! - A plan is used only for the same table definition, and for chunks that are spread over nodes in the same way.
//! - A cached plan never runs. Each use gets operators with state and metrics of their own.
//! - The cache holds at most twice [`GENERATION_PLANS`] plans, and evicts those that were not used during a generation.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use datafusion::{
    catalog::Session as _,
    common::tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    error::Result,
    logical_expr::{Expr, LogicalPlan},
    physical_plan::ExecutionPlan,
};
use hypertide_meta::catalog::Table;
use hypertide_proto::{ids::TableId, predicate::Term};
use hypertide_sql::lower::only_projects;

use super::{
    catalog_function::calls_catalog_function,
    context::{BATCH_ROWS, QueryContext},
    filtered_scan::FilteredScan,
};
use crate::{
    distributed::{ChunkScanExec, RemoteFragmentExec, ScanRows, fixes_value, route::buckets_apart},
    metrics,
};

/// Number of plans after which a new generation begins.
const GENERATION_PLANS: usize = 256;
/// Greatest size of the expressions in a cached plan, with their constants.
const EXPRESSION_BYTES_MAX: usize = 64 << 10;

/// Returns the plan by which a query runs, from the cache if possible.
pub(super) async fn physical_plan(
    plan: &LogicalPlan,
    ctx: &QueryContext,
) -> Result<Arc<dyn ExecutionPlan>> {
    let Some(scan) = FilteredScan::split(plan, ctx.statement())? else {
        return ctx.create_physical_plan(&ctx.optimize(plan)?).await;
    };
    let Some(cache) = ctx.plan_cache().filter(|_| is_worth_caching(&scan.shape)) else {
        return ctx.create_physical_plan(&ctx.optimize(&scan.logical_plan()?)?).await;
    };
    let key = PlanKey::of(&scan);
    let cached = cache.get(&key).filter(|cached| cached.table == *scan.table.table());
    metrics::plan_cache_lookup(cached.is_some());
    if let Some(cached) = cached {
        return with_rows(&cached.plan, &scan.rows);
    }
    let optimized = ctx.optimize(&scan.logical_plan()?)?;
    let plan = ctx.create_physical_plan(&optimized).await?;
    if expression_bytes(&scan.shape)?.max(expression_bytes(&optimized)?) <= EXPRESSION_BYTES_MAX {
        let table = Arc::clone(scan.table.table());
        cache.insert(key, CachedPlan { table, plan: with_rows(&plan, &ScanRows::default())? });
    }
    Ok(plan)
}

/// Physical plans by the queries that they answer.
#[derive(Default)]
pub(super) struct PlanCache(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    current: HashMap<PlanKey, CachedPlan>,
    previous: HashMap<PlanKey, CachedPlan>,
}

impl PlanCache {
    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, key: &PlanKey) -> Option<CachedPlan> {
        let mut plans = self.lock();
        if let Some(plan) = plans.current.get(key) {
            return Some(plan.clone());
        }
        let (key, plan) = plans.previous.remove_entry(key)?;
        drop(plans);
        self.insert(key, plan.clone());
        Some(plan)
    }

    fn insert(&self, key: PlanKey, plan: CachedPlan) {
        let mut plans = self.lock();
        if plans.current.len() >= GENERATION_PLANS {
            plans.previous = std::mem::take(&mut plans.current);
        }
        plans.current.insert(key, plan);
    }
}

/// All facts about a filtered scan on which the optimizers decide.
#[derive(PartialEq, Eq, Hash)]
struct PlanKey {
    shape: LogicalPlan,
    table: TableId,
    /// Column of each condition, and true if the condition allows only one value.
    conditions: Vec<(String, bool)>,
    nodes: usize,
    buckets_apart: bool,
    has_several_batches: bool,
    summaries: bool,
}

impl PlanKey {
    fn of(scan: &FilteredScan) -> Self {
        let ScanRows { predicate, plan } = &scan.rows;
        let condition = |term: &Term| (term.column.clone(), fixes_value(term));
        Self {
            shape: scan.shape.clone(),
            table: scan.table.table().id,
            conditions: predicate.terms.iter().map(condition).collect(),
            nodes: plan.fragments.len(),
            buckets_apart: buckets_apart(&plan.fragments),
            has_several_batches: plan.rows > BATCH_ROWS as u64,
            summaries: plan.summaries,
        }
    }
}

/// A plan without chunks and conditions, and the definition of its table.
#[derive(Clone)]
struct CachedPlan {
    table: Arc<Table>,
    plan: Arc<dyn ExecutionPlan>,
}

/// Returns false for a plan that holds values of its session. Also for one that only computes values for each row: it is
/// planned quickly, and its constants, such as the new values of an UPDATE, would displace other plans.
fn is_worth_caching(shape: &LogicalPlan) -> bool {
    let computes_values =
        only_projects(shape) && shape.inputs().iter().any(|input| !input.inputs().is_empty());
    !computes_values && !calls_catalog_function(shape)
}

/// Copies a plan, with other rows for its scan.
fn with_rows(plan: &Arc<dyn ExecutionPlan>, rows: &ScanRows) -> Result<Arc<dyn ExecutionPlan>> {
    let copy = Arc::clone(plan).transform_up(|node| {
        Ok(Transformed::yes(if let Some(fragment) = node.downcast_ref::<RemoteFragmentExec>() {
            Arc::new(fragment.with_rows(rows)?)
        } else if let Some(scan) = node.downcast_ref::<ChunkScanExec>() {
            Arc::new(scan.with_rows(rows))
        } else {
            node.reset_state()?
        }))
    });
    Ok(copy?.data)
}

fn expression_bytes(plan: &LogicalPlan) -> Result<usize> {
    let mut bytes = 0;
    let mut add = |part: &Expr| {
        bytes += size_of::<Expr>() + part.as_literal().map_or(0, |value| value.size());
        Ok(TreeNodeRecursion::Continue)
    };
    plan.apply(|node| node.apply_expressions(|expr| expr.apply(&mut add)))?;
    Ok(bytes)
}
