//! Statement cache: [reusable queries](ReusableQuery) and [compiled changes](changes) by their text, shared by all sessions of an access node.
//!
//! - The key has all that the binder takes from a session. An entry is used only while the definitions of the catalog, which
//!   include roles and rights, are those that it was bound with. In REPEATABLE READ, so must be those of the snapshot.
//! - Queries that hold values of a session or of the clock, or rows of system tables, are not cached.
//! - A query is prepared at its second execution, since many texts run only once.
//! - Texts without parameters that differ only in the [literals of WHERE and SET](FilterLiterals) share an entry. The cache reports no
//!   error for a literal: the query is then planned from its own syntax tree.

pub(crate) mod changes;
pub(super) mod named;

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::{Catalog, CatalogScope};
use hypertide_planner::{
    cagg::finer_cagg::add_bucketed_tables, query_task::on_query_threads,
    reusable_query::ReusableQuery,
};
use hypertide_runtime::{Error, generation_cache::GenerationCache};
use hypertide_sql::{
    binder::tree::BoundQuery,
    functions::io::read_constant,
    parser::{FilterLiterals, Statement, role::is_cut_off},
    pg_types::{catalog::catalog, pg_type::PgType},
};
use sqlparser::ast::Statement as Ast;

use self::changes::ChangePool;
use super::{
    bound_caggs::{USE_CAGGS, use_caggs},
    frame::{CatalogUse, Frame, PLAN_CACHE, PUSHDOWN},
    plan_query::{bind_timeless, lowering_environment},
};
use crate::{Prepared, Session};

/// Greatest length of a cached text with its search path, in bytes.
const KEY_BYTES_MAX: usize = 8 << 10;

/// The cache. The value is `None` for a text that has run only once.
pub(crate) type StatementCache = GenerationCache<StatementKey, Option<Arc<CachedStatement>>>;

/// The text of a query, and the facts of a session that give it a meaning.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StatementKey {
    text: String,
    /// True if marks stand for the literals of WHERE and SET.
    is_masked: bool,
    /// Declared types of the parameters, or of these literals.
    parameters: Vec<Option<PgType>>,
    /// Login role, session user and current user.
    roles: [String; 3],
    scope: CatalogScope,
    search_path: Option<String>,
    text_style: String,
    uses_caggs: bool,
}

/// The outcome of preparing a text.
#[derive(Debug)]
pub struct CachedStatement {
    /// The catalog that the text was bound with; `None` if it names nothing in it.
    definitions: Option<Catalog>,
    /// Types of the parameters, or of the literals that became parameters.
    pub(crate) parameters: Vec<PgType>,
    /// `None` if each execution must be planned.
    pub(crate) query: Option<ReusableQuery>,
    /// The same for a statement that changes or locks rows.
    changes: Option<ChangePool>,
}

impl CachedStatement {
    /// Returns true if binding the text with this catalog would give the same query.
    fn is_valid_in(&self, catalog: &Catalog) -> bool {
        self.definitions.as_ref().is_none_or(|own| own.shares_definitions(catalog))
    }

    /// The same for both catalogs of a snapshot.
    pub(crate) fn is_valid_at(&self, snapshot: &Snapshot) -> bool {
        snapshot.view.iter().chain([&snapshot.image]).all(|own| self.is_valid_in(&own.catalog))
    }

    pub(crate) const fn uses_catalog(&self) -> bool {
        self.definitions.is_some()
    }
}

/// An entry with a reusable query, as found for one statement.
#[derive(Debug)]
pub(crate) struct StatementHit {
    pub(crate) entry: Arc<CachedStatement>,
    /// Values of the statement's literals, if the entry has parameters in their place.
    pub(crate) literals: Option<Vec<ScalarValue>>,
}

impl Session {
    /// Returns the reusable query of a statement, if it is valid in the local catalog.
    pub(crate) fn cached_statement(&self, prepared: &Prepared) -> Option<StatementHit> {
        let Statement::Query(ast) = &*prepared.statement else { return None };
        let hit = self.cached_text(&prepared.sql, ast, declared(&prepared.parameters))?;
        // A simple query has no values for the parameters that a client left to be inferred.
        (hit.literals.is_some() || hit.entry.parameters == prepared.parameters).then_some(hit)
    }

    /// Like [`Session::cached_statement`], for the parameter types that a client declared.
    pub(crate) fn cached_text(
        &self,
        sql: &str,
        ast: &Ast,
        parameters: Vec<Option<PgType>>,
    ) -> Option<StatementHit> {
        let key = self.statement_key(sql, parameters)?;
        if let Some(entry) = self.reusable_entry(&key) {
            return Some(StatementHit { entry, literals: None });
        }
        let literals = key.literals_of(ast)?;
        let entry = self.reusable_entry(&key.without_literals(&literals))?;
        let values = self.read_literals(&literals, &entry.parameters)?;
        Some(StatementHit { entry, literals: Some(values) })
    }

    /// Lets later statements find the entry of a text by the types that the client declared. The binder has completed them to
    /// `inferred`, with `catalog`.
    pub(crate) fn note_inferred_types(
        &self,
        sql: &str,
        hints: &[Option<PgType>],
        inferred: &[PgType],
        catalog: &Catalog,
    ) {
        if let Some(key) = self.statement_key(sql, declared(inferred))
            && let Some(entry) =
                self.reusable_entry(&key).filter(|entry| entry.is_valid_in(catalog))
        {
            self.engine
                .statements
                .insert(StatementKey { parameters: hints.to_vec(), ..key }, Some(entry));
        }
    }

    /// Notes that the running query is about to be planned. If it has run before, prepares it for later executions.
    pub(crate) async fn admit_statement(
        &mut self,
        prepared: &Prepared,
        query: &Ast,
        values: &[ScalarValue],
    ) -> Result<(), Error> {
        let Some(key) = self.statement_key(&prepared.sql, declared(&prepared.parameters)) else {
            return Ok(());
        };
        if let Some(literals) = key.literals_of(query) {
            let key = key.clone().without_literals(&literals);
            if self.note_execution(&key) {
                let entry = Box::pin(self.prepare_for_literals(query, &literals)).await?;
                self.engine.statements.insert(key.clone(), entry.map(Arc::new));
            }
            if self.reusable_entry(&key).is_some() {
                return Ok(());
            }
        }
        if self.note_execution(&key) {
            let entry = Box::pin(self.prepare_for_parameters(query, values)).await?;
            self.engine.statements.insert(key, Some(Arc::new(entry)));
        }
        Ok(())
    }

    /// Notes an execution without the cache. Returns true if the text has run before and has no valid entry.
    fn note_execution(&self, key: &StatementKey) -> bool {
        let Some(entry) = self.engine.statements.get(key) else {
            self.engine.statements.insert(key.clone(), None);
            return false;
        };
        entry.is_none_or(|entry| !entry.is_valid_in(&self.engine.catalog.image().catalog))
    }

    fn reusable_entry(&self, key: &StatementKey) -> Option<Arc<CachedStatement>> {
        let entry = self.engine.statements.get(key).flatten()?;
        (entry.query.is_some() && entry.is_valid_in(&self.engine.catalog.image().catalog))
            .then_some(entry)
    }

    /// Returns `None` if the session cannot use the cache for this statement.
    fn statement_key(&self, sql: &str, parameters: Vec<Option<PgType>>) -> Option<StatementKey> {
        let setting = |name| self.settings.get(name).map(str::to_owned);
        let path_bytes = self.settings.get("search_path").map_or(0, str::len);
        let is_cacheable = sql.len() + path_bytes <= KEY_BYTES_MAX
            && !is_cut_off(sql)
            && self.settings.on(PLAN_CACHE)
            && self.settings.on(PUSHDOWN)
            && self.routines.scope.as_ref().is_none_or(|scope| scope.transition_tables.is_empty());
        is_cacheable.then(|| StatementKey {
            text: sql.to_owned(),
            is_masked: false,
            parameters,
            roles: [&self.login.user, self.session_user(), self.current_user()].map(str::to_owned),
            scope: self.engine.scope(),
            search_path: setting("search_path"),
            text_style: self.settings.text_style().to_string(),
            uses_caggs: self.settings.on(USE_CAGGS),
        })
    }

    /// Reads literals as the binder does; `None` if one of them is invalid.
    fn read_literals(
        &self,
        literals: &FilterLiterals,
        types: &[PgType],
    ) -> Option<Vec<ScalarValue>> {
        let style = self.settings.text_style();
        let read = |(text, pg_type): (&str, &PgType)| match *pg_type {
            PgType::TEXT => Some(ScalarValue::from(text)),
            other => read_constant(other, text, style, self.transaction_start()).ok(),
        };
        literals.texts().zip(types).map(read).collect()
    }

    async fn prepare_for_parameters(
        &mut self,
        query: &Ast,
        values: &[ScalarValue],
    ) -> Result<CachedStatement, Error> {
        let frame = self.frame_of(Snapshot::newest_of(self.engine.catalog.image()))?;
        let bound = bind_timeless(&frame, query, frame.declared_parameters()).await?;
        prepare_entry(&frame, bound, values).await
    }

    /// Prepares a query for all values of its literals; `None` if one of them is invalid in this execution.
    async fn prepare_for_literals(
        &mut self,
        query: &Ast,
        literals: &FilterLiterals,
    ) -> Result<Option<CachedStatement>, Error> {
        let frame = self.frame_of(Snapshot::newest_of(self.engine.catalog.image()))?;
        let bound = match literals.parameterize(query) {
            Some(query) => bind_timeless(&frame, &query, literals.declared_types()).await?,
            None => None,
        };
        let bound = bound.filter(|bound| !depends_on_literals(&frame, bound));
        let types = bound.as_ref().map_or(&[][..], |bound| &bound.parameters);
        let Some(values) = self.read_literals(literals, types) else { return Ok(None) };
        prepare_entry(&frame, bound, &values).await.map(Some)
    }
}

impl StatementKey {
    fn literals_of(&self, query: &Ast) -> Option<FilterLiterals> {
        self.parameters.is_empty().then(|| FilterLiterals::of(query, &self.text))?
    }

    /// Returns the key of all texts that differ from this one only in these literals.
    fn without_literals(self, literals: &FilterLiterals) -> Self {
        let text = literals.mask_text(&self.text);
        Self { text, is_masked: true, parameters: literals.declared_types(), ..self }
    }
}

/// Creates the entry of a query that was bound in this frame. `values` are the parameters of one execution.
async fn prepare_entry(
    frame: &Frame,
    bound: Option<BoundQuery>,
    values: &[ScalarValue],
) -> Result<CachedStatement, Error> {
    let uses_catalog = bound.is_none() || frame.catalog_use() != CatalogUse::None;
    let definitions = uses_catalog.then(|| frame.snapshot.image.catalog.only_definitions());
    let Some(mut bound) = bound.filter(|_| frame.catalog_use() <= CatalogUse::Definitions) else {
        return Ok(CachedStatement {
            definitions,
            parameters: Vec::new(),
            query: None,
            changes: None,
        });
    };
    let parameters = bound.parameters.clone();
    let example = lowering_environment(frame, values);
    let owned = frame.clone();
    let preparing = async move {
        // A query that a continuous aggregate answers is not reusable.
        use_caggs(&owned, &mut bound, &example.parameters).await?;
        Ok(ReusableQuery::new(&bound, &example, &owned.ctx))
    };
    let query = on_query_threads(&frame.ctx, Box::pin(preparing)).await?;
    Ok(CachedStatement { definitions, parameters, query, changes: None })
}

/// Returns true if planning needs the literals that became parameters: they may name objects, or decide whether a continuous
/// aggregate answers the query.
fn depends_on_literals(frame: &Frame, query: &BoundQuery) -> bool {
    let mut aggregated = BTreeSet::new();
    if frame.facts.settings.on(USE_CAGGS) {
        add_bucketed_tables(&query.relation, &frame.snapshot.defining().catalog, &mut aggregated);
    }
    !aggregated.is_empty() || query.parameters.iter().any(is_oid)
}

fn is_oid(pg_type: &PgType) -> bool {
    catalog().arrow_type(*pg_type) == DataType::UInt32
}

fn declared(types: &[PgType]) -> Vec<Option<PgType>> {
    types.iter().copied().map(Some).collect()
}
