//! Statement cache: queries, changes and calls, each compiled once for its [shape](shapes) and shared by all sessions of an access node.
//! So are the [parts of tables](table_parts) that writers run.
//!
//! - An entry is used only while the definitions of the catalog, which include roles and rights, are those that it was bound with. In
//!   REPEATABLE READ, so must be those of the snapshot.
//! - An entry holds nothing of a session. Its [functions](function_slots) and [computed tables](table_slots) are slots, which each
//!   execution fills. That also gives it the warnings of the binder.
//! - A query that needs a plan gets it from its [bound form](bound_queries).
//! - Statements that hold a value of the clock are bound each time.
//! - The cache reports no error of binding: the statement is then planned from its own syntax tree.

mod admission;
mod arguments;
mod bound_queries;
pub(crate) mod changes;
pub(crate) mod function_slots;
pub(super) mod named;
pub(crate) mod shapes;
pub(crate) mod spare_rows;
pub(crate) mod table_parts;
mod table_slots;

use std::{
    borrow::Cow,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use arrow::datatypes::SchemaRef;
use datafusion::common::ScalarValue;
use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::Catalog;
use hypertide_planner::{
    cagg::cagg_table::BoundCagg, reusable_query::ReusableQuery, row_program::RowProgram,
};
use hypertide_runtime::{generation_cache::GenerationCache, metrics};
use hypertide_sql::{parser::Statement, pg_types::pg_type::PgType};
use sqlparser::ast::Statement as Ast;

pub(crate) use self::{admission::StatementKind, bound_queries::QuerySource};
use self::{
    bound_queries::KeptQuery,
    changes::ChangePool,
    function_slots::FunctionSlots,
    shapes::{StatementKey, StatementShapes},
    table_parts::{FilledSlots, KeptPart, PartKey},
    table_slots::SlotTable,
};
use super::{
    Frame,
    compiled::{CompiledInsert, InsertTemplate},
    definition_versions::BoundDefinitions,
    routine_code::RoutineCode,
};
use crate::{Engine, Prepared, Session};

/// Numbers of entries, and of shapes without one, in a generation.
const GENERATION_STATEMENTS: usize = 512;
const GENERATION_SIGHTINGS: usize = 4096;

#[derive(Debug, Default)]
pub struct StatementCache {
    pub(super) entries: GenerationCache<StatementKey, Arc<CachedStatement>, GENERATION_STATEMENTS>,
    /// Hashes of the shapes that have run without an entry, each with that of its last variant. They displace no entry.
    sightings: GenerationCache<u64, u64, GENERATION_SIGHTINGS>,
    parts: GenerationCache<PartKey, Arc<CachedStatement>, GENERATION_STATEMENTS>,
    /// Numbers of the texts that were bound, and of the queries that were planned.
    pub(crate) bindings: AtomicU64,
    pub(crate) plans: AtomicU64,
}

impl StatementCache {
    pub(super) fn count_binding(&self) {
        self.bindings.fetch_add(1, Ordering::Relaxed);
        metrics::compile_step("bind");
    }

    pub(super) fn count_plan(&self) {
        self.plans.fetch_add(1, Ordering::Relaxed);
        metrics::compile_step("plan");
    }
}

/// The outcome of compiling a shape.
#[derive(Debug)]
pub(crate) struct CachedStatement {
    definitions: BoundDefinitions,
    /// False for a query that names nothing in the catalog.
    pub(crate) uses_catalog: bool,
    /// Types of the parameters, followed by those of the literals that became parameters.
    parameters: Vec<PgType>,
    functions: FunctionSlots,
    tables: Vec<SlotTable>,
    warnings: Vec<String>,
    /// The columns of its result, once it was described.
    pub(crate) columns: OnceLock<Option<SchemaRef>>,
    pub(crate) form: StatementForm,
    /// A query, for the executions that its form leaves to a plan.
    bound: Option<KeptQuery>,
    /// The continuous aggregates that may answer it, once it was planned.
    pub(crate) caggs: OnceLock<Vec<Arc<BoundCagg>>>,
}

#[derive(Debug)]
pub(crate) enum StatementForm {
    /// Each execution must be planned.
    Planned,
    Query(Box<ReusableQuery>),
    /// A procedure, and the query of its inputs unless it has none.
    Call(Arc<RoutineCode>, Option<Box<RowProgram>>),
    /// A statement that changes or locks rows.
    Change(ChangePool),
    /// An INSERT of any number of listed rows; `None` if it runs like other changes.
    Listed(Arc<InsertTemplate>, Option<Arc<CompiledInsert>>),
    Part(Box<KeptPart>),
}

impl CachedStatement {
    /// Creates an entry without parameters and slots.
    pub(super) fn new(engine: &Engine, catalog: &Catalog, form: StatementForm) -> Self {
        Self {
            definitions: engine.share_definitions(catalog),
            uses_catalog: true,
            parameters: Vec::new(),
            functions: FunctionSlots::default(),
            tables: Vec::new(),
            warnings: Vec::new(),
            columns: OnceLock::new(),
            form,
            bound: None,
            caggs: OnceLock::new(),
        }
    }

    /// Returns true if binding the text with this catalog would give the same statement.
    pub(super) fn is_valid_in(&self, catalog: &Catalog) -> bool {
        self.definitions.hold_in(catalog)
    }

    /// The same for both catalogs of a snapshot.
    pub(crate) fn is_valid_at(&self, snapshot: &Snapshot) -> bool {
        snapshot.view.iter().chain([&snapshot.image]).all(|own| self.is_valid_in(&own.catalog))
    }

    /// Returns true if each execution must be [linked](Self::link).
    pub(crate) const fn has_slots(&self) -> bool {
        !self.functions.is_empty() || !self.tables.is_empty() || self.has_warnings()
    }

    pub(crate) const fn has_warnings(&self) -> bool {
        !self.warnings.is_empty()
    }

    /// Takes the slots and the warnings of all that was bound in a frame for the cache.
    fn take_slots_of(&mut self, frame: &Frame) {
        self.functions = frame.take_slots();
        self.tables = frame.take_slot_tables();
        self.warnings = frame.take_warnings();
    }

    /// Gives a frame its tables and functions, as binding the statement would. Returns false if it must be bound after all.
    pub(crate) async fn link(&self, frame: &mut Frame) -> bool {
        let Some(slots) = self.fill_slots(frame).await else { return false };
        (frame.functions, frame.tables) = (slots.functions, slots.tables);
        true
    }

    async fn fill_slots(&self, frame: &Frame) -> Option<FilledSlots> {
        let tables = frame.find_slot_tables(&self.tables).await?;
        self.warnings.iter().for_each(|message| frame.warn(message.clone()));
        Some(FilledSlots { functions: self.functions.fill(frame)?, tables })
    }

    const fn is_compiled(&self) -> bool {
        !matches!(self.form, StatementForm::Planned)
    }

    /// Returns false for a shape that each execution must bind.
    const fn is_bound(&self) -> bool {
        self.is_compiled() || self.bound.is_some()
    }

    pub(crate) fn query(&self) -> Option<&ReusableQuery> {
        if let StatementForm::Query(query) = &self.form { Some(query) } else { None }
    }
}

/// An entry, as found for one statement.
#[derive(Clone, Debug)]
pub(crate) struct StatementHit {
    pub(crate) entry: Arc<CachedStatement>,
    /// Values of the literals in whose place the entry has parameters.
    pub(crate) literals: Vec<ScalarValue>,
}

impl StatementHit {
    /// Returns the types of the statement's own parameters.
    pub(crate) fn parameters(&self) -> &[PgType] {
        self.entry.parameters.split_at(self.entry.parameters.len() - self.literals.len()).0
    }

    /// Returns the values of all parameters of the entry.
    pub(crate) fn values<'a>(&'a self, given: &'a [ScalarValue]) -> Cow<'a, [ScalarValue]> {
        match (given, self.literals.as_slice()) {
            (all, []) | ([], all) => Cow::Borrowed(all),
            (given, literals) => Cow::Owned([given, literals].concat()),
        }
    }
}

impl Session {
    /// Returns the entry of a query, if it is valid in the local catalog.
    pub(crate) fn cached_statement(&self, prepared: &Prepared) -> Option<StatementHit> {
        let Statement::Query(ast) = &*prepared.statement else { return None };
        let shapes = StatementShapes::of(self, prepared, ast)?;
        Some(
            shapes
                .find_runnable(&self.engine.catalog.image().catalog, CachedStatement::is_compiled)?
                .1,
        )
    }

    /// Notes that the running query is about to be planned, and compiles its shape if that has run before. Returns its entry, if it
    /// need not be bound.
    pub(crate) async fn admit_statement(
        &self,
        prepared: &Prepared,
        query: &Ast,
        values: &[ScalarValue],
    ) -> Option<StatementHit> {
        let shapes = StatementShapes::of(self, prepared, query)?;
        // The plan meets an error of the frame again, unless it finds a newer catalog.
        let frame = self.frame_of(Snapshot::newest_of(self.engine.catalog.image())).ok()?;
        shapes.admit_query(&frame, values).await
    }
}
