//! The context in which DataFusion plans and runs the queries of one statement.
//!
//! DataFusion's own `SessionState` is not used, for two reasons. Creating one for each statement copies all its tables of
//! functions. And for each async method of a service that holds one, the compiler proves again that every type in `Expr` and
//! `LogicalPlan` is `Send`, which made this crate take 160 s to compile instead of 25 s.

use std::{
    any::Any,
    collections::HashMap,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use async_trait::async_trait;
use datafusion::{
    catalog::{CatalogProviderList, MemoryCatalogProviderList, Session},
    common::{
        DFSchema,
        config::{SpillCompression, TableOptions},
        tree_node::{TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    execution::{
        TaskContext,
        memory_pool::FairSpillPool,
        object_store::ObjectStoreUrl,
        runtime_env::{RuntimeEnv, RuntimeEnvBuilder},
    },
    logical_expr::{
        AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, ScalarUDF, WindowUDF,
        execution_props::ExecutionProps,
        physical_planning_context::PhysicalPlanningContext,
        registry::{ExtensionTypeRegistryRef, MemoryExtensionTypeRegistry},
    },
    physical_expr::{PhysicalExpr, create_physical_expr},
    physical_optimizer::{PhysicalOptimizerRule as _, projection_pushdown::ProjectionPushdown},
    physical_plan::{ExecutionPlan, execution_plan::InvariantLevel},
    physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner as _},
    prelude::SessionConfig,
};
use hypertide_distributed::{
    LocalRules, OwnRows, PlanAttempt, PlanRecorder, ShareStore, Snapshot, StatementContext,
};
use hypertide_meta::Image;
use hypertide_runtime::{statistics::NodeStatistics, worker_pool::cores};
use hypertide_sql::{
    functions::aggregate::{aggregate_functions, window_functions},
    lower::{self, only_projects},
};

use super::{
    asof_join::{AsofPlanner, with_own_asof_joins},
    cagg::{cagg_table::CaggTable, plan_capture::PlanCapture},
    gap_fill::GapFillPlanner,
    plan_cache::PlanCache,
    rules::{
        JoinSpilling, PhysicalRule, SPLIT_FILTERS, all_rules, allow_spilling, last_local_rule,
        own_rules, prepare_expressions, search_ranges, speed_up_windows, yield_in_joins,
    },
};

/// Folder in the directory of a node for rows that do not fit into the memory of queries.
const SPILL_DIR: &str = "spill";
/// Spill files that a sort merges at a time. Without a limit it takes all free memory, and leaves none for other operators.
const SPILL_MERGE_FILES: usize = 2;
/// Part of the free disk space that queries may use: one in this number.
const SPILL_SHARE: u64 = 4;
/// Rows of a batch between operators.
pub(super) const BATCH_ROWS: usize = 8192;

/// Rules, configuration and cached plans that all statements of an access node share.
#[derive(Clone)]
pub struct PlannerSetup {
    config: SessionConfig,
    runtime: Arc<RuntimeEnv>,
    all_rules: Arc<[PhysicalRule]>,
    own_rules: Arc<[PhysicalRule]>,
    join_spilling: JoinSpilling,
    cache: Arc<PlanCache>,
    properties: ExecutionProps,
    extension_types: ExtensionTypeRegistryRef,
    table_options: TableOptions,
}

impl PlannerSetup {
    /// Creates the setup for queries that take their memory from `runtime` and use up to `partitions` cores each.
    pub fn new(runtime: Arc<RuntimeEnv>, partitions: usize) -> Arc<Self> {
        let config =
            configuration(partitions).with_extension(Arc::new(LocalRules(prepare_fragment)));
        let mut properties = ExecutionProps::new();
        // Otherwise DataFusion builds default options for each function call that it plans.
        properties.config_options = Some(Arc::clone(config.options()));
        Arc::new(Self {
            config,
            runtime,
            all_rules: all_rules().into(),
            own_rules: own_rules().into(),
            join_spilling: JoinSpilling::WhenFull,
            cache: Arc::default(),
            properties,
            extension_types: Arc::new(MemoryExtensionTypeRegistry::default()),
            table_options: TableOptions::default(),
        })
    }

    /// Returns the setup with the same caches for another environment.
    pub fn with_runtime(&self, runtime: Arc<RuntimeEnv>) -> Arc<Self> {
        Arc::new(Self { runtime, ..self.clone() })
    }
}

impl fmt::Debug for PlannerSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlannerSetup").finish_non_exhaustive()
    }
}

/// Context of the queries of one statement; cheap to create and to clone.
#[derive(Clone, Debug)]
pub struct QueryContext {
    setup: Arc<PlannerSetup>,
    rules: Arc<[PhysicalRule]>,
    statement: Arc<StatementContext>,
    task: Arc<TaskContext>,
}

impl QueryContext {
    /// Creates the context of a statement. It has no tables of functions, since a plan holds the functions that it calls.
    pub fn new(setup: &Arc<PlannerSetup>, statement: StatementContext) -> Self {
        let statement = Arc::new(statement);
        let config = setup.config.clone().with_extension(Arc::clone(&statement));
        let task = task_context(config, Arc::clone(&setup.runtime), Vec::new(), Vec::new());
        Self { setup: Arc::clone(setup), rules: Arc::clone(&setup.all_rules), statement, task }
    }

    /// Returns the context in which DataFusion plans the scan of a table.
    pub(super) fn of(session: &dyn Session) -> &Self {
        session.as_any().downcast_ref().expect("access nodes have no other sessions")
    }

    /// Returns the snapshot, deadline and other facts of the statement.
    pub fn statement(&self) -> &StatementContext {
        &self.statement
    }

    /// Returns the plans of earlier statements; `None` if the session has turned the cache off.
    pub(super) fn plan_cache(&self) -> Option<&PlanCache> {
        self.statement.caches_plans.then_some(&self.setup.cache)
    }

    /// Returns false if a setting of the session changes the plans of joins.
    pub(super) fn plans_joins_as_usual(&self) -> bool {
        self.config().options().optimizer.prefer_hash_join
            && self.statement.pushdown
            && self.statement.uses_statistics
    }

    /// Plans a query with DataFusion's rules only, so that all its operators are still on the access node.
    pub(super) async fn create_local_plan(
        &self,
        plan: &LogicalPlan,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let count = self.setup.all_rules.len() - self.setup.own_rules.len();
        let rules =
            self.setup.all_rules.iter().take(count).cloned().chain([last_local_rule()]).collect();
        Self { rules, ..self.clone() }.plan_operators(plan).await
    }

    /// Turns an optimized plan into operators, and applies the rules of this context.
    async fn plan_operators(&self, plan: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
        let planner = DefaultPhysicalPlanner::with_extension_planners(vec![
            Arc::new(GapFillPlanner),
            Arc::new(AsofPlanner),
        ]);
        let own = with_own_asof_joins(plan)?;
        planner.create_physical_plan(own.as_ref().unwrap_or(plan), self).await
    }

    /// Finishes a plan from [`Self::create_local_plan`] by Hypertide's rules.
    pub(super) fn distribute_plan(
        &self,
        mut plan: Arc<dyn ExecutionPlan>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        for rule in self.setup.own_rules.iter() {
            plan = rule.optimize(plan, self.config().options())?;
        }
        plan.apply(|node| {
            node.check_invariants(InvariantLevel::Executable).map(|()| TreeNodeRecursion::Continue)
        })?;
        self.prepare_to_run(plan)
    }

    fn prepare_to_run(&self, mut plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
        if self.setup.join_spilling == JoinSpilling::WhenFull
            && self.config().options().optimizer.join_reordering
        {
            plan = speed_up_windows(search_ranges(&plan)?)?;
        }
        allow_spilling(&prepare_expressions(&plan)?, self.setup.join_spilling)
    }

    /// Returns the context in which plans run.
    pub fn task(&self) -> &Arc<TaskContext> {
        &self.task
    }

    /// Returns the context in which a statement that writes looks for rows with the keys of new ones. Unlike its queries,
    /// this must find what the statement has written so far, also in chunks that were created for it.
    pub fn with_written_rows(&self, own: Option<OwnRows>, image: Arc<Image>) -> Self {
        let mut statement = self.statement().clone();
        statement.snapshot.own = own;
        statement.snapshot.image = image;
        Self::new(&self.setup, statement)
    }

    /// Returns the context in which queries read another snapshot, until another deadline.
    pub fn at(&self, snapshot: Snapshot, deadline: Instant) -> Self {
        Self::new(&self.setup, StatementContext { snapshot, deadline, ..self.statement().clone() })
    }

    /// Returns the context of queries whose rows the transaction block does not see, and so cannot have copied.
    pub fn without_block_reads(&self) -> Self {
        Self::new(&self.setup, StatementContext { block_reads: None, ..self.statement().clone() })
    }

    /// Returns the context for scans that the statistics views do not show.
    pub fn without_statistics(&self) -> Self {
        let statistics = Arc::new(NodeStatistics::new(Arc::clone(&self.statement().catalog)));
        Self::new(&self.setup, StatementContext { statistics, ..self.statement().clone() })
    }

    /// Returns the context for scans of the newest committed rows that may outlast the statement, and that no view shows.
    pub(crate) fn for_background(&self, deadline: Instant) -> Self {
        let own = self.statement();
        let statement = StatementContext {
            snapshot: Snapshot::newest_of(own.catalog.image()),
            attempt: Arc::default(),
            plans: Arc::new(own.plans.new_empty()),
            block_reads: None,
            recorder: None,
            pushdown: true,
            summaries: true,
            deadline,
            ..own.clone()
        };
        Self::new(&self.setup, statement).without_statistics()
    }

    /// Returns the context of one run of a query's plan.
    pub(crate) fn with_attempt(&self, attempt: PlanAttempt) -> Self {
        let attempt = Arc::new(attempt);
        Self::new(&self.setup, StatementContext { attempt, ..self.statement().clone() })
    }

    /// Returns the context for a plan whose functions have effects: a single stream of rows stays one, and no column is
    /// computed below a filter or a limit. If it runs row by row, no rows are spread, no condition beside a call is tested ahead,
    /// and a join reads its left side first.
    pub(super) fn with_rows_in_order(&self, is_row_by_row: bool) -> Self {
        let mut setup = PlannerSetup::clone(&self.setup);
        if is_row_by_row {
            setup.config = setup.config.with_target_partitions(1);
            setup.config.options_mut().optimizer.join_reordering = false;
        }
        let options = &mut setup.config.options_mut().optimizer;
        options.enable_round_robin_repartition = false;
        options.enable_topk_aggregation = false;
        let moves_columns = ProjectionPushdown::new();
        let rules = setup.all_rules.iter().filter(|rule| {
            rule.name() != moves_columns.name() && !(is_row_by_row && rule.name() == SPLIT_FILTERS)
        });
        setup.all_rules = rules.cloned().collect();
        Self::new(
            &Arc::new(setup),
            StatementContext { caches_plans: false, ..self.statement().clone() },
        )
    }

    /// Returns the context in which joins sort both sides and merge them.
    pub fn with_merge_joins(&self) -> Self {
        let mut setup = PlannerSetup::clone(&self.setup);
        // DataFusion plans merge joins only for several partitions.
        let partitions = setup.config.target_partitions().max(2);
        setup.config = setup.config.with_target_partitions(partitions);
        setup.config.options_mut().optimizer.prefer_hash_join = false;
        Self::new(&Arc::new(setup), self.statement().clone())
    }

    /// Returns the context in which the joins of the access node write their inputs to disk, even if they fit into memory.
    pub fn with_spilling_joins(&self) -> Self {
        let mut setup = PlannerSetup::clone(&self.setup);
        setup.config.options_mut().optimizer.prefer_hash_join = true;
        setup.join_spilling = JoinSpilling::Always;
        Self::new(&Arc::new(setup), self.statement().clone())
    }

    /// Plans the operators that a table's scan consists of. The physical rules run later, over the whole plan.
    pub(super) async fn create_input_plan(
        &self,
        plan: &LogicalPlan,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let capture = Arc::new(PlanCapture::default());
        let context =
            Self { rules: Arc::new([Arc::clone(&capture) as PhysicalRule]), ..self.clone() };
        DefaultPhysicalPlanner::default().create_physical_plan(plan, &context).await?;
        Ok(capture.plan())
    }

    /// Returns the context in which plans are recorded, and data nodes report theirs with the metrics of each operator.
    pub fn with_recorder(&self, recorder: Arc<PlanRecorder>) -> Self {
        Self::new(
            &self.setup,
            StatementContext { recorder: Some(recorder), ..self.statement().clone() },
        )
    }
}

#[async_trait]
impl Session for QueryContext {
    fn session_id(&self) -> &str {
        &self.statement.trace
    }

    fn config(&self) -> &SessionConfig {
        self.task.session_config()
    }

    /// Returns an empty list: the binder has resolved all names.
    fn catalog_list(&self) -> Arc<dyn CatalogProviderList> {
        Arc::new(MemoryCatalogProviderList::new())
    }

    fn optimize(&self, plan: &LogicalPlan) -> Result<LogicalPlan> {
        Ok(lower::optimize(plan.clone(), Arc::clone(self.config().options()))?)
    }

    fn physical_optimizers(&self) -> &[PhysicalRule] {
        &self.rules
    }

    async fn create_physical_plan(&self, plan: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
        let mut context = self.clone();
        if only_projects(plan) && !CaggTable::is_scanned_by(plan) {
            context.rules = Arc::clone(&self.setup.own_rules);
        }
        self.prepare_to_run(context.plan_operators(plan).await?)
    }

    fn create_physical_expr(&self, expr: Expr, schema: &DFSchema) -> Result<Arc<dyn PhysicalExpr>> {
        let context = PhysicalPlanningContext::default();
        create_physical_expr(&expr, schema, &self.setup.properties, &context)
    }

    fn scalar_functions(&self) -> &HashMap<String, Arc<ScalarUDF>> {
        self.task.scalar_functions()
    }

    fn higher_order_functions(&self) -> &HashMap<String, Arc<HigherOrderUDF>> {
        self.task.higher_order_functions()
    }

    fn aggregate_functions(&self) -> &HashMap<String, Arc<AggregateUDF>> {
        self.task.aggregate_functions()
    }

    fn window_functions(&self) -> &HashMap<String, Arc<WindowUDF>> {
        self.task.window_functions()
    }

    fn extension_type_registry(&self) -> &ExtensionTypeRegistryRef {
        &self.setup.extension_types
    }

    fn runtime_env(&self) -> &Arc<RuntimeEnv> {
        &self.setup.runtime
    }

    fn execution_props(&self) -> &ExecutionProps {
        &self.setup.properties
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn table_options(&self) -> &TableOptions {
        &self.setup.table_options
    }

    fn table_options_mut(&mut self) -> &mut TableOptions {
        &mut Arc::make_mut(&mut self.setup).table_options
    }

    fn task_ctx(&self) -> Arc<TaskContext> {
        Arc::clone(&self.task)
    }
}

/// Makes a fragment ready to run on the access node.
fn prepare_fragment(plan: &Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    allow_spilling(
        &prepare_expressions(&search_ranges(&yield_in_joins(plan)?)?)?,
        JoinSpilling::WhenFull,
    )
}

/// Creates the context in which a data node decodes and runs all fragments. No setting of a session belongs to it: a
/// function that needs the time zone has it as an argument.
pub(crate) fn fragment_context(
    runtime: Arc<RuntimeEnv>,
    shares: Arc<ShareStore>,
) -> Arc<TaskContext> {
    task_context(
        configuration(cores()).with_extension(shares),
        runtime,
        aggregate_functions(),
        window_functions(),
    )
}

fn task_context(
    config: SessionConfig,
    runtime: Arc<RuntimeEnv>,
    aggregates: Vec<Arc<AggregateUDF>>,
    windows: Vec<Arc<WindowUDF>>,
) -> Arc<TaskContext> {
    Arc::new(TaskContext::new(
        None,
        String::new(),
        config,
        HashMap::new(),
        HashMap::new(),
        aggregates.into_iter().map(|function| (function.name().to_owned(), function)).collect(),
        windows.into_iter().map(|function| (function.name().to_owned(), function)).collect(),
        runtime,
    ))
}

/// Creates the environment of all plans of a node, which together use at most `memory_bytes`.
///
/// It knows no object store, not even the one for local files that DataFusion adds: no plan may read or write files,
/// wherever it comes from. Large sorts and aggregates write to a folder in `node_dir`, which is emptied now, or without one to the
/// system's temporary directory. They leave most of the disk's space free, since a node stops when that is full.
pub fn runtime_env(memory_bytes: usize, node_dir: Option<&Path>) -> Result<Arc<RuntimeEnv>> {
    // A node uses the time zone data of its start, not that of its first query.
    hypertide_sql::pg_types::time_zone::ZoneDatabase::get();
    let memory = Arc::new(FairSpillPool::new(memory_bytes));
    let spill_dir = match node_dir {
        Some(dir) => empty_spill_dir(dir)?,
        None => std::env::temp_dir(),
    };
    let disk = nix::sys::statvfs::statvfs(&spill_dir).map_err(io::Error::from)?;
    let free_bytes = disk.blocks_available() * disk.fragment_size();
    let runtime = RuntimeEnvBuilder::new()
        .with_memory_pool(memory)
        .with_temp_file_path(spill_dir)
        .with_max_spill_merge_fan_in(SPILL_MERGE_FILES)
        .with_max_temp_directory_size(free_bytes / SPILL_SHARE)
        .build_arc()?;
    runtime.deregister_object_store(ObjectStoreUrl::local_filesystem().as_ref())?;
    Ok(runtime)
}

/// Creates the folder for spill files, without those that a crash has left.
fn empty_spill_dir(node_dir: &Path) -> io::Result<PathBuf> {
    let dir = node_dir.join(SPILL_DIR);
    let emptied = match fs::remove_dir_all(&dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir(&dir),
    };
    emptied.map_err(|error| {
        io::Error::new(error.kind(), format!("create {}: {error}", dir.display()))
    })?;
    Ok(dir)
}

fn configuration(partitions: usize) -> SessionConfig {
    let mut config =
        SessionConfig::new().with_target_partitions(partitions).with_batch_size(BATCH_ROWS);
    let options = config.options_mut();
    options.execution.spill_compression = SpillCompression::Lz4Frame;
    // Operators that move to the data nodes take the distribution with them that an interleaved union requires.
    options.optimizer.prefer_existing_union = true;
    // After constants are folded, the inputs of a union may differ from its schema in nullability and metadata.
    options.execution.skip_physical_aggregate_schema_check = true;
    // A dynamic filter works within one process only, but its producer and consumer may run on two
    // nodes.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    config
}
