//! Statement cache: [reusable queries](ReusableQuery) by their text, shared by all sessions of an access node.
//!
//! - The key has all that the binder takes from a session. An entry is used only while the definitions of the catalog, which
//!   include roles and rights, are those that it was bound with.
//! - Queries that hold values of a session or of the clock, or rows of system tables, are not cached.
//! - A text is prepared at its second execution, since many texts run only once.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Catalog;
use hypertide_sql::pg_types::pg_type::PgType;
use sqlparser::ast::Query;

use super::{
    bound_caggs::{USE_CAGGS, use_caggs},
    frame::{CatalogUse, PLAN_CACHE, PUSHDOWN},
    plan_query::{bind_timeless, lowering_environment},
};
use crate::{
    Error, Prepared, Session,
    generation_cache::GenerationCache,
    planner::{query_task::on_query_threads, reusable_query::ReusableQuery},
};

/// Greatest length of a cached text with its search path, in bytes.
const KEY_BYTES_MAX: usize = 8 << 10;

/// The cache. The value is `None` for a text that has run only once.
pub(crate) type StatementCache = GenerationCache<StatementKey, Option<Arc<CachedStatement>>>;

/// The text of a query, and the facts of a session that give it a meaning.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct StatementKey {
    text: Arc<str>,
    parameters: Vec<PgType>,
    /// Login role, session user and current user.
    roles: [String; 3],
    search_path: Option<String>,
    text_style: String,
    uses_caggs: bool,
}

/// The outcome of preparing a text.
#[derive(Debug)]
pub(crate) struct CachedStatement {
    /// The catalog that the text was bound with; `None` if it names nothing in it.
    definitions: Option<Catalog>,
    /// `None` if each execution must be planned.
    pub(crate) query: Option<ReusableQuery>,
}

impl CachedStatement {
    /// Returns true if binding the text with this catalog would give the same query.
    pub(crate) fn is_valid_in(&self, catalog: &Catalog) -> bool {
        self.definitions.as_ref().is_none_or(|own| own.shares_definitions(catalog))
    }
}

impl Session {
    /// Returns the entry of a statement, if it is valid in the local catalog.
    pub(crate) fn cached_statement(&self, prepared: &Prepared) -> Option<Arc<CachedStatement>> {
        let key = self.statement_key(prepared)?;
        let entry = self.engine.statements.get(&key).flatten()?;
        entry.is_valid_in(&self.engine.catalog.image().catalog).then_some(entry)
    }

    /// Notes that the running query is about to be planned. If it has run before, prepares it for later executions.
    pub(crate) async fn admit_statement(
        &mut self,
        prepared: &Prepared,
        query: &Query,
        values: &[ScalarValue],
    ) -> Result<(), Error> {
        let Some(key) = self.statement_key(prepared) else { return Ok(()) };
        let entry = match self.engine.statements.get(&key) {
            None => None,
            Some(Some(entry)) if entry.is_valid_in(&self.engine.catalog.image().catalog) => {
                return Ok(());
            }
            Some(_) => Some(Arc::new(Box::pin(self.prepare_for_cache(query, values)).await?)),
        };
        self.engine.statements.insert(key, entry);
        Ok(())
    }

    /// Returns `None` if the session cannot use the cache for this statement.
    fn statement_key(&self, prepared: &Prepared) -> Option<StatementKey> {
        let setting = |name| self.settings.get(name).map(str::to_owned);
        let path_bytes = self.settings.get("search_path").map_or(0, str::len);
        let is_cacheable = prepared.sql.len() + path_bytes <= KEY_BYTES_MAX
            && !mentions_password(&prepared.sql)
            && self.settings.on(PLAN_CACHE)
            && self.settings.on(PUSHDOWN)
            && !self.repeats_reads();
        is_cacheable.then(|| StatementKey {
            text: Arc::clone(&prepared.sql),
            parameters: prepared.parameters.clone(),
            roles: [&self.user, self.session_user(), self.current_user()].map(str::to_owned),
            search_path: setting("search_path"),
            text_style: self.settings.text_style().to_string(),
            uses_caggs: self.settings.on(USE_CAGGS),
        })
    }

    async fn prepare_for_cache(
        &mut self,
        query: &Query,
        values: &[ScalarValue],
    ) -> Result<CachedStatement, Error> {
        let snapshot = self.near_snapshot();
        let frame = self.frame_of(snapshot)?;
        let bound = bind_timeless(&frame, query).await?;
        let uses_catalog = bound.is_none() || frame.catalog_use() != CatalogUse::None;
        let definitions = uses_catalog.then(|| frame.snapshot.image.catalog.only_definitions());
        let Some(mut bound) = bound.filter(|_| frame.catalog_use() <= CatalogUse::Definitions)
        else {
            return Ok(CachedStatement { definitions, query: None });
        };
        let example = lowering_environment(&frame, values);
        let owned = frame.clone();
        let preparing = async move {
            // A query that a continuous aggregate answers is not reusable.
            use_caggs(&owned, &mut bound, &example.parameters).await?;
            Ok(ReusableQuery::new(&bound, &example, &owned.ctx))
        };
        let query = on_query_threads(&frame.ctx, Box::pin(preparing)).await?;
        // A constant takes no read barrier, so it must not come from a view.
        let query =
            query.filter(|query| !(uses_catalog && matches!(query, ReusableQuery::Constant(_))));
        Ok(CachedStatement { definitions, query })
    }
}

/// Returns true for a text that PREPARE may have cut off to hide a password. Different queries then have the same text.
fn mentions_password(text: &str) -> bool {
    const WORD: &[u8] = b"password";
    text.as_bytes().windows(WORD.len()).any(|place| place.eq_ignore_ascii_case(WORD))
}
