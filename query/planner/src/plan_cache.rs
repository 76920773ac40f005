//! Plan cache: the physical plans of [filtered scans](super::filtered_scan) and [other queries](local_plans), shared by all sessions of an access node.
//!
//! The key is the query after binding, not its text. So one plan serves prepared statements and statements with literals
//! alike, and nothing has to be invalidated: names, rights and settings are checked before, by the binder or by the
//! statement cache. This cache saves both optimizers.
//!
//! - A plan is used only for the same table definition, and for chunks that are spread over nodes in the same way.
//! - A cached plan never runs. Each use gets operators with state and metrics of their own.
//! - The cache is a [`GenerationCache`] of shapes, each with at most [`VARIANTS_MAX`] plans.

mod gap_bounds;
mod linked_shape;
mod local_plans;
mod plan_copy;
mod query_shape;
mod shape_calls;
mod shape_constants;
mod shape_sources;
mod slot_conditions;

use std::{
    collections::VecDeque,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::{Arc, Mutex, PoisonError},
};

use datafusion::{
    catalog::Session as _,
    common::tree_node::{TreeNode, TreeNodeRecursion},
    error::Result,
    logical_expr::{Expr, LogicalPlan},
    physical_plan::ExecutionPlan,
};
use hypertide_distributed::{
    ChunkScanExec, RemoteFragmentExec, ScanRows, copy_plan, fixes_value, route::buckets_apart,
};
use hypertide_proto::predicate::Term;
use hypertide_runtime::{generation_cache::GenerationCache, metrics};
use hypertide_sql::lower::only_projects;

use self::{local_plans::LocalPlans, shape_constants::ConstantHistory, shape_sources::SourceKind};
use super::{
    cagg::cagg_table::CaggTable,
    catalog_function::calls_catalog_function,
    context::{BATCH_ROWS, QueryContext},
    filtered_scan::{ScanShape, TestedRows, expression_test::fill_slots},
    rules::{LARGE_QUERY_ROWS, estimate_memory, has_exchange},
    table_sampling::refresh_profiles,
};

/// Number of shapes in one generation of the cache.
const GENERATION_SHAPES: usize = 512;
/// Greatest number of plans for one shape.
const VARIANTS_MAX: usize = 16;
/// Greatest size of the expressions in a cached plan, with their constants.
const EXPRESSION_BYTES_MAX: usize = 64 << 10;

/// Returns the plan by which a query runs, from the cache if possible.
pub(super) async fn physical_plan(
    plan: &LogicalPlan,
    ctx: &QueryContext,
) -> Result<Arc<dyn ExecutionPlan>> {
    let scan = ScanShape::split(plan, ctx.statement())?;
    let plans = scan.as_ref().and_then(|(shape, rows)| {
        let may_have_slots = rows.tests.is_empty() && !only_projects(&shape.plan);
        ctx.plan_cache()?.plans_of(shape, may_have_slots)
    });
    let planned = match (scan, plans) {
        (Some((_, rows)), Some(plans)) => {
            return match plans.cached(&rows, ctx)? {
                Some(plan) => Ok(plan),
                None => plans.create(rows, ctx).await,
            };
        }
        (Some((shape, mut rows)), None) => {
            let has_slots = rows.tests.is_empty() && !only_projects(&shape.plan);
            if has_slots && let Some(planned) = local_plans::plan_by_shape(plan, ctx).await? {
                planned
            } else {
                let optimized = optimize_shape(&shape, &mut rows, ctx).await?;
                fill_slots(ctx.create_physical_plan(&optimized).await?, &rows.tests)?
            }
        }
        (None, _) => {
            refresh_profiles(plan, 2, ctx).await?;
            let is_optimized = !only_projects(plan) || CaggTable::is_scanned_by(plan);
            if is_optimized && let Some(planned) = local_plans::plan_by_shape(plan, ctx).await? {
                planned
            } else {
                ctx.create_physical_plan(&ctx.optimize(plan)?).await?
            }
        }
    };
    ctx.statement().attempt.expect_bytes(estimate_memory(&planned));
    Ok(planned)
}

/// Returns the plan of a shape over some rows. If these are many, they get the newest profile first.
async fn optimize_shape(
    shape: &ScanShape,
    rows: &mut TestedRows,
    ctx: &QueryContext,
) -> Result<LogicalPlan> {
    if rows.scanned.plan.rows >= LARGE_QUERY_ROWS && ctx.statement().uses_statistics {
        refresh_profiles(&shape.plan, 2, ctx).await?;
        Arc::make_mut(&mut rows.scanned.plan).profile =
            ctx.statement().statistics.profiles.get(shape.table.table().id);
    }
    ctx.optimize(&shape.over(rows)?)
}

/// Physical plans by the queries that they answer.
#[derive(Default)]
pub(super) struct PlanCache {
    plans: GenerationCache<PlanKey, KeptPlans, GENERATION_SHAPES>,
    /// Hashes of the keys that were planned, but perhaps not kept.
    sightings: GenerationCache<u64, (), GENERATION_SHAPES>,
    constants: ConstantHistory,
}

/// A shape. Plans that differ only in the tables of their scans are equal, so it also has these.
#[derive(PartialEq, Eq, Hash)]
struct PlanKey {
    plan: LogicalPlan,
    sources: Vec<SourceKind>,
    kind: ShapeKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ShapeKind {
    FilteredScan,
    Query,
    /// The plan of a continuous aggregate within a query.
    Nested,
}

impl PlanKey {
    fn with_plan(&self, plan: LogicalPlan) -> Self {
        Self { plan, sources: self.sources.clone(), kind: self.kind }
    }
}

#[derive(Clone)]
enum KeptPlans {
    Scan(Arc<ShapePlans>),
    Local(Arc<LocalPlans>),
    /// The optimizer makes use of the constants for which the shape has slots.
    NeedsConstants,
}

/// The plans of one shape for rows with different traits. The oldest comes first.
#[derive(Debug)]
struct PlanVariants<V>(Mutex<VecDeque<Arc<V>>>);

impl<V> PlanVariants<V> {
    const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    fn find(&self, fits: impl Fn(&V) -> bool) -> Option<Arc<V>> {
        let variants = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = variants.iter().find(|own| fits(own)).cloned();
        metrics::plan_cache_lookup(found.is_some());
        found
    }

    fn keep(&self, variant: V) {
        let mut variants = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if variants.len() == VARIANTS_MAX {
            variants.pop_front();
        }
        variants.push_back(Arc::new(variant));
    }
}

impl PlanCache {
    /// Returns the plans of a shape, of which there may be none yet; `None` if its plans must not be cached. If it `may_have_slots`,
    /// also `None` for the first use of a shape whose constants vary: one of the [`local_plans`] serves them all.
    pub(super) fn plans_of(
        &self,
        shape: &ScanShape,
        may_have_slots: bool,
    ) -> Option<Arc<ShapePlans>> {
        if !is_worth_caching(&shape.plan) {
            return None;
        }
        let table = shape.table.table();
        let sources = vec![SourceKind::Stored(table.id)];
        let key = PlanKey { plan: shape.plan.clone(), sources, kind: ShapeKind::FilteredScan };
        if let Some(KeptPlans::Scan(plans)) = self.plans.get(&key)
            && plans.shape.table.table().has_definition_of(table)
        {
            return Some(plans);
        }
        is_small(&shape.plan).then_some(())?;
        if may_have_slots && !self.was_seen(&key) && self.constants.take_varying(&key).is_some() {
            return None;
        }
        let plans = Arc::new(ShapePlans { shape: shape.clone(), variants: PlanVariants::new() });
        self.plans.insert(key, KeptPlans::Scan(Arc::clone(&plans)));
        Some(plans)
    }

    /// Notes the use of a shape that has no plans, and returns true if there was an earlier one.
    fn was_seen(&self, key: &PlanKey) -> bool {
        let hash = hash_of(key);
        let was_seen = self.sightings.get(&hash).is_some();
        if !was_seen {
            self.sightings.insert(hash, ());
        }
        was_seen
    }
}

fn hash_of(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// The plans of one shape, without chunks and conditions.
#[derive(Debug)]
pub(super) struct ShapePlans {
    pub(super) shape: ScanShape,
    variants: PlanVariants<ShapeVariant>,
}

/// A plan for similar rows, whose tests have these operands.
#[derive(Debug)]
struct ShapeVariant {
    traits: RowTraits,
    operands: Vec<Expr>,
    plan: Arc<dyn ExecutionPlan>,
    expected_bytes: usize,
}

impl ShapePlans {
    /// Returns a copy of the plan that fits these rows; `None` if there is none yet.
    pub(super) fn cached(
        &self,
        rows: &TestedRows,
        ctx: &QueryContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let traits = RowTraits::of(&rows.scanned);
        let operands = || rows.tests.iter().map(|test| &test.operand);
        let found =
            self.variants.find(|own| own.traits == traits && own.operands.iter().eq(operands()));
        found.iter().for_each(|own| ctx.statement().attempt.expect_bytes(own.expected_bytes));
        found.map(|own| fill_slots(with_rows(&own.plan, &rows.scanned)?, &rows.tests)).transpose()
    }

    /// Runs the optimizers, and keeps the plan for similar rows.
    pub(super) async fn create(
        &self,
        mut rows: TestedRows,
        ctx: &QueryContext,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let optimized = optimize_shape(&self.shape, &mut rows, ctx).await?;
        let plan = ctx.create_physical_plan(&optimized).await?;
        let filled = fill_slots(Arc::clone(&plan), &rows.tests)?;
        let expected_bytes = estimate_memory(&filled);
        ctx.statement().attempt.expect_bytes(expected_bytes);
        // An exchange names its nodes.
        if is_small(&optimized) && !has_exchange(&plan) {
            let variant = ShapeVariant {
                traits: RowTraits::of(&rows.scanned),
                operands: rows.tests.iter().map(|test| test.operand.clone()).collect(),
                plan: with_rows(&plan, &ScanRows::default())?,
                expected_bytes,
            };
            self.variants.keep(variant);
        }
        Ok(filled)
    }
}

/// All facts about the scanned rows on which the optimizers decide.
#[derive(Debug, PartialEq, Eq)]
struct RowTraits {
    /// Column of each condition, and true if the condition allows only one value.
    conditions: Vec<(String, bool)>,
    nodes: usize,
    buckets_apart: bool,
    has_several_batches: bool,
    summaries: bool,
    exchange_rows: Option<u64>,
    /// For many rows, their order of magnitude, and true if they have a profile.
    magnitude: Option<(u32, bool)>,
}

impl RowTraits {
    fn of(ScanRows { predicate, plan, indexes: _, since: _ }: &ScanRows) -> Self {
        let condition = |term: &Term| (term.column.clone(), fixes_value(term));
        Self {
            conditions: predicate.terms.iter().map(condition).collect(),
            nodes: plan.fragments.len(),
            buckets_apart: buckets_apart(&plan.fragments),
            has_several_batches: plan.rows > BATCH_ROWS as u64,
            summaries: plan.summaries,
            exchange_rows: plan.exchange_rows,
            magnitude: (plan.rows / LARGE_QUERY_ROWS)
                .checked_ilog2()
                .map(|log| (log, plan.profile.is_some())),
        }
    }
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
    copy_plan(plan, |node| {
        if let Some(fragment) = node.downcast_ref::<RemoteFragmentExec>() {
            return Ok(Some(Arc::new(fragment.with_rows(rows)?)));
        }
        Ok(node.downcast_ref::<ChunkScanExec>().map(|scan| Arc::new(scan.with_rows(rows)) as _))
    })
}

/// Returns true if the expressions of a plan take at most [`EXPRESSION_BYTES_MAX`].
fn is_small(plan: &LogicalPlan) -> bool {
    let mut bytes = 0;
    let mut add = |part: &Expr| {
        bytes += size_of::<Expr>() + part.as_literal().map_or(0, |value| value.size());
        Ok(TreeNodeRecursion::Continue)
    };
    let walked = plan.apply(|node| node.apply_expressions(|expr| expr.apply(&mut add)));
    walked.is_ok() && bytes <= EXPRESSION_BYTES_MAX
}
