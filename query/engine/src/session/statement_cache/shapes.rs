//! The shapes of a statement, which are its keys in the cache. The first one with an entry counts.
//!
//! ```text
//! whole        SELECT left('a', 7) FROM t WHERE id > 3 LIMIT 5
//! filters      SELECT left('a', 7) FROM t WHERE id > ? LIMIT 5     only without parameters
//! all values   SELECT left('a', ?) FROM t WHERE id > ? LIMIT ?     compiled once two texts have differed in these
//! arguments    SELECT left(?, ?)   FROM t WHERE id > ? LIMIT ?     likewise
//! ```

use std::{
    hash::{Hash, Hasher},
    sync::{Arc, OnceLock},
};

use arrow::datatypes::SchemaRef;
use datafusion::{catalog::TableProvider as _, common::ScalarValue};
use hypertide_meta::catalog::{Catalog, CatalogScope};
use hypertide_sql::{
    functions::io::read_constant,
    parser::{
        LiteralReach, ShapeLiterals, role::is_cut_off, value_list::TemplateText,
        without_outer_comments,
    },
    pg_types::{pg_type::PgType, text_output::TextStyle},
};
use sqlparser::ast::Statement as Ast;

use super::{CachedStatement, StatementCache, StatementHit};
use crate::{
    Prepared, Session,
    session::{
        Frame,
        bound_caggs::USE_CAGGS,
        frame::{PLAN_CACHE, PUSHDOWN},
        row_security::ROW_SECURITY,
    },
};

/// Greatest length of a cached text with its search path, in bytes. An ORM names each column of a wide table twice.
const KEY_BYTES_MAX: usize = 32 << 10;
/// The same for a text with the literals that its shapes leave out.
const TEXT_BYTES_MAX: usize = 256 << 10;

/// A text, and all that gives it a meaning.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StatementKey {
    text: String,
    pub(super) kind: TextKind,
    /// Declared types of the parameters, and then of the literals.
    pub(super) parameters: Vec<Option<PgType>>,
    /// For the arguments of EXECUTE, the types that they get.
    pub(super) targets: Vec<PgType>,
    context: Arc<BindingContext>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum TextKind {
    Whole,
    /// Marks stand for literals.
    Masked,
    /// A text of a routine. Its last comment stands for its variables.
    WithVariables,
    /// The template of an INSERT.
    Template,
    /// A foreign key runs it, with other rights than the session.
    Constraint,
}

/// The facts that the binder takes from a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BindingContext {
    /// Login role, session user, the client's role and current user.
    roles: [String; 4],
    scope: CatalogScope,
    search_path: Option<String>,
    style: TextStyle,
    /// A warning depends on its spelling.
    zone_name: Option<String>,
    uses_caggs: bool,
    row_security: bool,
    /// Their names hide those of other tables.
    transition_tables: Vec<(String, SchemaRef)>,
}

impl BindingContext {
    pub(crate) fn of(session: &Session) -> Arc<Self> {
        let transitions = session.routines.scope.iter().flat_map(|own| &own.transition_tables);
        Arc::new(Self {
            roles: roles_of(session).map(str::to_owned),
            scope: session.engine.scope(),
            search_path: session.settings.get("search_path").map(str::to_owned),
            style: session.settings.text_style(),
            zone_name: session.settings.get("timezone").map(str::to_owned),
            uses_caggs: session.settings.on(USE_CAGGS),
            row_security: session.settings.on(ROW_SECURITY),
            transition_tables: transitions
                .map(|(name, rows)| (name.clone(), rows.schema()))
                .collect(),
        })
    }

    /// Returns the context of a text from the catalog or the server.
    pub(super) fn of_frame(frame: &Frame) -> Self {
        Self {
            roles: ["", &frame.facts.current_user, &frame.facts.client_role, frame.rights.name()]
                .map(str::to_owned),
            scope: frame.engine.scope(),
            search_path: frame.facts.settings.get("search_path").map(str::to_owned),
            style: frame.text_style(),
            zone_name: frame.facts.settings.get("timezone").map(str::to_owned),
            uses_caggs: false,
            row_security: frame.facts.settings.on(ROW_SECURITY),
            transition_tables: Vec::new(),
        }
    }

    /// Returns true if a session binds an INSERT in this context.
    pub(crate) fn is_of(&self, session: &Session) -> bool {
        let Self {
            roles,
            scope,
            search_path,
            style,
            zone_name,
            uses_caggs: _,
            row_security: _,
            transition_tables: _,
        } = self;
        *roles == roles_of(session)
            && *scope == session.engine.scope()
            && search_path.as_deref() == session.settings.get("search_path")
            && *style == session.settings.text_style()
            && zone_name.as_deref() == session.settings.get("timezone")
    }
}

impl Hash for BindingContext {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.roles, &self.scope, &self.search_path, &self.transition_tables).hash(state);
    }
}

fn roles_of(session: &Session) -> [&str; 4] {
    [&session.login.user, session.session_user(), session.client_role(), session.current_user()]
}

impl StatementKey {
    pub(crate) fn of_template(template: &TemplateText, context: &Arc<BindingContext>) -> Self {
        Self {
            text: without_outer_comments(&template.text).to_owned(),
            kind: TextKind::Template,
            parameters: template.parameters.clone(),
            targets: Vec::new(),
            context: Arc::clone(context),
        }
    }

    /// Returns true if the cache may hold this key.
    pub(super) fn is_short(&self) -> bool {
        self.text.len() + self.context.search_path.as_ref().map_or(0, String::len) <= KEY_BYTES_MAX
    }
}

/// A key, and the literals that it leaves out.
pub(crate) struct StatementShape {
    pub(super) key: StatementKey,
    pub(super) literals: Option<ShapeLiterals>,
}

/// The shapes of one statement, each computed when it is needed.
pub(crate) struct StatementShapes<'a> {
    pub(super) cache: Arc<StatementCache>,
    sql: &'a str,
    pub(super) ast: &'a Ast,
    pub(super) whole: StatementShape,
    filters: OnceLock<Option<StatementShape>>,
    all_values: OnceLock<Option<StatementShape>>,
    arguments: OnceLock<Option<StatementShape>>,
    /// True for a text of a routine or a constraint, whose literals never change.
    is_fixed: bool,
    transaction_start: i64,
}

impl<'a> StatementShapes<'a> {
    /// Returns the shapes of the running statement; `None` if the session cannot use the cache for it.
    pub(crate) fn of(session: &Session, prepared: &'a Prepared, ast: &'a Ast) -> Option<Self> {
        let declared = prepared.parameters.iter().copied().map(Some).collect();
        Self::of_text(session, &prepared.sql, ast, declared).filter(|_| !prepared.is_rewritten)
    }

    /// Like [`Self::of`], for the parameter types that a client declared.
    pub(crate) fn of_text(
        session: &Session,
        sql: &'a str,
        ast: &'a Ast,
        parameters: Vec<Option<PgType>>,
    ) -> Option<Self> {
        let settings = &session.settings;
        let is_cacheable = sql.len() <= TEXT_BYTES_MAX
            && !is_cut_off(sql)
            && settings.on(PLAN_CACHE)
            && settings.on(PUSHDOWN);
        is_cacheable.then(|| {
            let is_fixed =
                session.current.variables.as_ref().is_some_and(|own| !own.shapes.is_empty());
            let text = if is_fixed { sql } else { without_outer_comments(sql) }.to_owned();
            let key = StatementKey {
                text,
                kind: if is_fixed { TextKind::WithVariables } else { TextKind::Whole },
                parameters,
                targets: Vec::new(),
                context: BindingContext::of(session),
            };
            let shapes = Self::new(&session.engine.statements, sql, ast, key);
            Self { is_fixed, transaction_start: session.transaction_start(), ..shapes }
        })
    }

    /// Returns the shape of the statement that a constraint runs in this frame.
    pub(crate) fn of_constraint(frame: &Frame, sql: &'a str, ast: &'a Ast) -> Option<Self> {
        let key = StatementKey {
            text: sql.to_owned(),
            kind: TextKind::Constraint,
            parameters: frame.declared_parameters(),
            targets: Vec::new(),
            context: Arc::new(BindingContext::of_frame(frame)),
        };
        let statement = frame.ctx.statement();
        (statement.caches_plans && statement.pushdown)
            .then(|| Self::new(&frame.engine.statements, sql, ast, key))
    }

    fn new(cache: &Arc<StatementCache>, sql: &'a str, ast: &'a Ast, key: StatementKey) -> Self {
        Self {
            cache: Arc::clone(cache),
            sql,
            ast,
            whole: StatementShape { key, literals: None },
            filters: OnceLock::new(),
            all_values: OnceLock::new(),
            arguments: OnceLock::new(),
            is_fixed: true,
            transaction_start: 0,
        }
    }

    /// Returns the shapes of the arguments of EXECUTE, for parameters of these types.
    pub(super) fn with_targets(mut self, types: &[PgType]) -> Self {
        self.whole.key.targets = types.to_vec();
        self
    }

    /// Returns the shape without some literals; `None` if the statement has none of them.
    pub(super) fn without(&self, reach: LiteralReach) -> Option<&StatementShape> {
        let whole = &self.whole.key;
        let known = match reach {
            _ if self.is_fixed => return None,
            LiteralReach::Filters if !whole.parameters.is_empty() => return None,
            LiteralReach::Filters => &self.filters,
            LiteralReach::AllValues => &self.all_values,
            LiteralReach::Arguments => &self.arguments,
        };
        let compute = || {
            let literals = ShapeLiterals::of(self.ast, self.sql, reach)?;
            let key = StatementKey {
                text: without_outer_comments(&literals.mask_text(self.sql)).to_owned(),
                kind: TextKind::Masked,
                parameters: [whole.parameters.clone(), literals.declared_types()].concat(),
                targets: whole.targets.clone(),
                context: Arc::clone(&whole.context),
            };
            Some(StatementShape { key, literals: Some(literals) })
        };
        known.get_or_init(compute).as_ref()
    }

    /// Returns the first entry that is valid in a catalog and saves binding; `None` also if a literal is invalid.
    pub(crate) fn find(&self, catalog: &Catalog) -> Option<(&StatementShape, StatementHit)> {
        self.find_by(catalog, CachedStatement::is_compiled)
            .or_else(|| self.find_by(catalog, CachedStatement::is_bound))
    }

    fn find_by(
        &self,
        catalog: &Catalog,
        is_wanted: fn(&CachedStatement) -> bool,
    ) -> Option<(&StatementShape, StatementHit)> {
        let masked =
            [LiteralReach::Filters, LiteralReach::AllValues, LiteralReach::Arguments].into_iter();
        let mut all =
            std::iter::once(&self.whole).chain(masked.filter_map(|reach| self.without(reach)));
        let (shape, entry) = all.find_map(|shape| {
            let entry = shape.key.is_short().then(|| self.cache.entries.get(&shape.key))??;
            (is_wanted(&entry) && entry.is_valid_in(catalog)).then_some((shape, entry))
        })?;
        Some((
            shape,
            StatementHit { literals: self.read_literals(shape, &entry.parameters)?, entry },
        ))
    }

    /// Like [`Self::find`]. A simple query has no values for the parameters that a client left to be inferred.
    pub(super) fn find_runnable(
        &self,
        catalog: &Catalog,
        is_wanted: fn(&CachedStatement) -> bool,
    ) -> Option<(&StatementShape, StatementHit)> {
        let declared = self.whole.key.parameters.iter().flatten();
        self.find_by(catalog, is_wanted).filter(|(_, hit)| hit.parameters().iter().eq(declared))
    }

    /// Keeps the description of a statement that has an entry. Later ones find it by the `hints` that the binder has completed.
    pub(crate) fn note_description(
        &self,
        catalog: &Catalog,
        hints: &[Option<PgType>],
        columns: Option<&SchemaRef>,
    ) {
        let compiled = self.find_runnable(catalog, CachedStatement::is_compiled);
        let found = compiled.or_else(|| self.find_runnable(catalog, CachedStatement::is_bound));
        let Some((shape, hit)) = found else { return };
        hit.entry.columns.get_or_init(|| columns.cloned());
        let of_literals = shape.literals.iter().flat_map(ShapeLiterals::declared_types);
        let parameters = hints.iter().copied().chain(of_literals).collect();
        self.cache.entries.insert(StatementKey { parameters, ..shape.key.clone() }, hit.entry);
    }

    /// Reads literals as the binder does, by the last of these types; `None` if one of them is invalid.
    pub(super) fn read_literals(
        &self,
        shape: &StatementShape,
        types: &[PgType],
    ) -> Option<Vec<ScalarValue>> {
        let Some(literals) = &shape.literals else { return Some(Vec::new()) };
        let read = |(text, pg_type): (&str, &PgType)| match *pg_type {
            PgType::TEXT => Some(ScalarValue::from(text)),
            other => {
                read_constant(other, text, shape.key.context.style, self.transaction_start).ok()
            }
        };
        let types = types.iter().skip(types.len().checked_sub(literals.texts().len())?);
        literals.texts().zip(types).map(read).collect()
    }
}
