//! Execution context of one statement: its snapshot, and the facts of its session that give names and times their meaning.

mod snapshots;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use datafusion::{
    datasource::MemTable, execution::memory_pool::MemoryConsumer, logical_expr::ScalarUDF,
};
use hypertide_distributed::{Snapshot, StatementContext};
use hypertide_meta::{
    Image,
    catalog::{Relation, Routine},
};
use hypertide_planner::context::QueryContext;
use hypertide_runtime::{Error, access::Rights};
use hypertide_sql::{
    binder::{routine::UserRoutine, schema::TableDefinition},
    pg_types::{
        datetime_parse::DateOrder, pg_type::PgType, text_output::TextStyle, time_zone::Zone,
    },
};
use hypertide_storage::ScanShortcuts;
use hypertide_system_catalog::{
    search_path::SearchPath, user_routines::UserRoutines, user_types::UserTypes,
};
use uuid::Uuid;

use super::{
    CurrentStatement,
    routines::{lock, plan_link::PlanLink},
    session_functions::SessionFacts,
    statement_cache::function_slots::OpenSlots,
};
use crate::{Engine, Session};

/// Setting that turns off push-down to data nodes.
pub(crate) const PUSHDOWN: &str = "hypertide.enable_pushdown";
/// Setting that turns off hedged reads, which send slow fragments to a second replica.
const HEDGED: &str = "hypertide.enable_hedged_reads";
/// Setting that replaces hash joins by merge joins.
const HASH_JOINS: &str = "enable_hashjoin";
/// Setting that makes all joins of the access node spill to disk.
const IN_MEMORY_JOINS: &str = "hypertide.enable_in_memory_joins";
/// Setting that turns off the plan cache and the statement cache.
pub(super) const PLAN_CACHE: &str = "hypertide.enable_plan_cache";
/// Setting that turns off the lookup cache.
const LOOKUP_CACHE: &str = "hypertide.enable_lookup_cache";
/// Setting that turns off answers from zone maps and scans that end early.
pub(crate) const SUMMARIES: &str = "hypertide.enable_summaries";
/// Setting that turns off the indexes of ordinary tables.
const INDEXES: &str = "hypertide.enable_indexes";
/// Setting that turns off the samples of tables and the ordering of joins.
const EXCHANGE_ROWS: &str = "hypertide.exchange_min_rows";
const STATISTICS: &str = "hypertide.enable_statistics";
/// Setting that turns off the Bloom filters of blocks.
pub(crate) const BLOOM_FILTERS: &str = "hypertide.enable_bloom_filters";
/// Setting that turns off the cache of blocks in which no row passed a filter.
pub(crate) const FILTER_CACHE: &str = "hypertide.enable_filter_cache";

/// Rows that were computed before the query that reads them is planned, such as the results of administrative functions.
/// The query refers to them by these names, as table functions without arguments.
pub(crate) type ComputedTables = Vec<(String, Arc<MemTable>)>;

/// Execution context of one statement.
#[derive(Clone)]
pub(crate) struct Frame {
    /// Snapshot that the statement reads.
    pub(crate) snapshot: Snapshot,
    /// Context in which its queries run.
    pub(crate) ctx: QueryContext,
    /// Deadline of the statement.
    pub(crate) deadline: Instant,
    /// The session's time zone.
    pub(crate) zone: Zone,
    /// Order in which the binder reads literals of dates.
    pub(super) literal_order: DateOrder,
    /// True if results hold the sort keys of enums instead of their labels.
    pub(super) keeps_sort_keys: bool,
    /// True if texts come from the catalog or the server, and name the routines of users with their schemas.
    pub(super) has_stored_names: bool,
    /// True if each row of an INSERT counts as a statement of its own.
    pub(crate) is_batch: bool,
    /// True if a constraint runs the statement, so that its rows need not pass policies.
    pub(super) is_for_constraint: bool,
    /// True if queries are only bound, and read no rows.
    pub(super) is_for_definition: bool,
    /// Schemas of names without a schema.
    pub(crate) path: SearchPath,
    /// Rights of the role that runs the statement.
    pub(crate) rights: Arc<Rights>,
    pub(crate) engine: Arc<Engine>,
    pub(super) statement: CurrentStatement,
    /// Start of the transaction in microseconds since the Unix epoch.
    pub(super) transaction_start: i64,
    pub(super) facts: Arc<SessionFacts>,
    /// The way back to the session, for calls of routines.
    pub(crate) link: Arc<PlanLink>,
    /// Set while a statement is bound for many executions.
    pub(crate) slots: Option<Arc<OpenSlots>>,
    /// The functions for the slots of a compiled statement. They hold a copy of the frame without them.
    pub(super) functions: Vec<Arc<ScalarUDF>>,
    /// The same for its tables.
    pub(super) tables: Vec<Arc<TableDefinition>>,
    /// Strongest use that binding has made of the catalog so far.
    catalog_use: Arc<Mutex<CatalogUse>>,
    computed: Arc<Mutex<BTreeMap<String, Arc<MemTable>>>>,
}

impl Frame {
    /// Creates the context of a session's statement that reads `snapshot` and must end before `deadline`.
    pub(super) fn new(
        session: &Session,
        snapshot: Snapshot,
        deadline: Instant,
    ) -> Result<Self, Error> {
        session.check_scope(&snapshot.image)?;
        if let Some(backend) = &session.backend {
            backend.note_snapshot(snapshot.csn);
        }
        let Session { engine, settings, .. } = session;
        let plans = MemoryConsumer::new("the plans of a statement");
        let statement = StatementContext {
            catalog: Arc::clone(&engine.catalog),
            channels: engine.channels.clone(),
            suspects: engine.suspects.clone(),
            attempt: Arc::default(),
            statistics: Arc::clone(&engine.waits.statistics),
            latencies: engine.latencies.clone(),
            queries: Arc::clone(&engine.queries),
            plans: Arc::new(plans.register(&engine.runtime.memory_pool)),
            admission: Arc::clone(&engine.admission),
            backend: session.backend.clone(),
            exchange_rows: settings.get(EXCHANGE_ROWS).and_then(|rows| rows.parse().ok()),
            hedged: settings.on(HEDGED),
            snapshot: snapshot.clone(),
            _lease: Arc::new(engine.leases.acquire(snapshot.csn)),
            block_reads: session.block.reads(),
            deadline,
            recorder: None,
            pushdown: settings.on(PUSHDOWN),
            summaries: settings.on(SUMMARIES),
            uses_indexes: settings.on(INDEXES),
            uses_statistics: settings.on(STATISTICS),
            shortcuts: ScanShortcuts {
                bloom_filters: settings.on(BLOOM_FILTERS),
                filter_cache: settings.on(FILTER_CACHE),
            },
            caches_plans: settings.on(PLAN_CACHE),
            lookups: settings.on(LOOKUP_CACHE).then(|| Arc::clone(&engine.lookups)),
            trace: Uuid::new_v4().simple().to_string(),
        };
        let mut ctx = QueryContext::new(&engine.planner, statement);
        if !settings.on(HASH_JOINS) {
            ctx = ctx.with_merge_joins();
        }
        if !settings.on(IN_MEMORY_JOINS) {
            ctx = ctx.with_spilling_joins();
        }
        let transitions =
            session.routines.scope.iter().flat_map(|scope| scope.transition_tables.clone());
        Ok(Self {
            rights: session.rights(&snapshot.image)?,
            snapshot,
            ctx,
            deadline,
            zone: settings.zone(),
            keeps_sort_keys: false,
            has_stored_names: false,
            is_for_constraint: false,
            is_for_definition: false,
            literal_order: settings.date_order(),
            path: session.search_path(),
            engine: Arc::clone(engine),
            statement: session.current.clone(),
            transaction_start: session.transaction_start(),
            facts: Arc::new(SessionFacts::of(session)),
            link: Arc::new(PlanLink::of(session)),
            is_batch: session.routines.scope.as_ref().is_some_and(|scope| scope.code.is_batch),
            slots: None,
            functions: Vec::new(),
            tables: Vec::new(),
            catalog_use: Arc::default(),
            computed: Arc::new(Mutex::new(transitions.collect())),
        })
    }

    /// Returns the context in which queries read the newest rows of a catalog image, until another deadline.
    pub(crate) fn at(&self, image: Arc<Image>, deadline: Instant) -> Self {
        let snapshot = Snapshot::newest_of(image);
        Self { ctx: self.ctx.at(snapshot.clone(), deadline), snapshot, deadline, ..self.clone() }
    }

    /// Returns the types of the running statement's parameters.
    pub(crate) fn declared_parameters(&self) -> Vec<Option<PgType>> {
        self.statement.parameters.iter().copied().map(Some).collect()
    }

    /// Adds computed rows for the statement's queries.
    pub(crate) fn add_computed(&self, tables: ComputedTables) {
        self.computed.lock().unwrap_or_else(PoisonError::into_inner).extend(tables);
    }

    /// Returns the computed rows with this name.
    pub(super) fn computed_table(&self, name: &str) -> Option<Arc<MemTable>> {
        self.computed.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    /// Returns how the queries that were bound in this frame depend on its catalog image.
    pub(crate) fn catalog_use(&self) -> CatalogUse {
        *self.catalog_use.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a frame that notes its own use of the catalog.
    pub(super) fn with_own_catalog_use(self) -> Self {
        Self { catalog_use: Arc::default(), ..self }
    }

    pub(crate) fn note_catalog_use(&self, new: CatalogUse) {
        let mut known = self.catalog_use.lock().unwrap_or_else(PoisonError::into_inner);
        *known = new.max(*known);
    }

    /// Warns the client, once for the statement. An entry of the statement cache repeats the warning, and no other cache keeps the query.
    pub(crate) fn warn(&self, message: String) {
        match self.slots.as_ref().filter(|open| open.is_for_cache) {
            Some(open) => lock(&open.warnings).push(message),
            None => {
                self.note_catalog_use(CatalogUse::Content);
                self.facts.waiter.warn_once(message);
            }
        }
    }

    /// Returns false if its snapshot is older than some DDL.
    pub(super) fn has_latest_definitions(&self) -> bool {
        let latest = &self.snapshot.image.catalog;
        self.snapshot.view.as_ref().is_none_or(|own| own.catalog.has_definitions_of(latest))
    }

    /// Returns the types that users have defined.
    pub(crate) fn user_types(&self) -> UserTypes<'_> {
        UserTypes { image: self.snapshot.defining(), path: &self.path }
    }

    /// Returns the routines that users have defined.
    pub(crate) fn user_routines(&self) -> UserRoutines<'_> {
        UserRoutines { image: self.snapshot.defining(), path: &self.path }
    }

    /// Returns the row of a routine that the binder has found in this frame.
    pub(crate) fn bound_routine(&self, found: &UserRoutine) -> &Routine {
        self.snapshot.defining().catalog.routine(found.id).expect("it is from this catalog")
    }

    /// Returns the context in which the search path cannot put a user's function in the place of a built-in one.
    pub(crate) fn with_stored_names(&self) -> Self {
        Self { has_stored_names: true, ..self.clone() }
    }

    /// Returns the context for a query whose rows the server writes or compares, and no client sees.
    pub(crate) fn with_sort_keys(&self) -> Self {
        Self { keeps_sort_keys: true, ..self.clone() }
    }

    /// Returns the context for an expression from the catalog. Its dates are either unambiguous or have the month first.
    pub(crate) fn for_stored_text(&self) -> Self {
        Self { literal_order: DateOrder::Mdy, ..self.with_stored_names() }
    }

    /// Returns the context in which the stored texts of a relation run: with the rights of its owner.
    pub(crate) fn as_owner_of(&self, relation: Relation<'_>) -> Self {
        Self { rights: Arc::new(self.rights.of_owner(relation)), ..self.with_stored_names() }
    }

    /// Returns the context of a query that the server has written. It may use the rows of all tables and views.
    pub(crate) fn for_server(&self) -> Self {
        Self { rights: Arc::new(self.rights.for_server()), ..self.with_stored_names() }
    }

    /// Returns the context of a statement that a constraint runs. As in PostgreSQL, the session needs no rights for it.
    pub(crate) fn for_constraint(&self, text: &str, parameters: &[PgType]) -> Self {
        let statement = CurrentStatement {
            text: text.into(),
            parameters: parameters.into(),
            began: self.statement.began,
            ..CurrentStatement::default()
        };
        Self {
            rights: Arc::new(self.rights.for_server()),
            ctx: self.ctx.without_block_reads(),
            is_for_constraint: true,
            statement,
            computed: Arc::default(),
            ..self.for_stored_text()
        }
    }

    /// Returns the session's settings for the texts of values.
    pub(crate) fn text_style(&self) -> TextStyle {
        self.facts.settings.text_style()
    }
}

impl fmt::Debug for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Frame").field("csn", &self.snapshot.csn).finish_non_exhaustive()
    }
}

/// Dependence of a bound query on the catalog image that it was bound with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CatalogUse {
    /// The query names nothing in the catalog.
    #[default]
    None,
    /// It holds definitions of tables, and the rights to read them were checked.
    Definitions,
    /// It holds rows of system tables, or functions that read the image.
    Content,
}
