//! Looks up the tables that a statement may name, before it is bound.

use std::{
    collections::{BTreeSet, HashMap},
    ops::ControlFlow,
    sync::Arc,
};

use datafusion::{catalog::TableProvider, datasource::provider_as_source};
use hypertide_meta::catalog::{Relation, Table};
use hypertide_planner::{chosen_chunks::ChosenChunks, stored_table::StoredTable};
use hypertide_runtime::{
    Error,
    access::{Object, Right, Rights},
};
use hypertide_sql::{
    binder::schema::{ColumnDefinition, TableDefinition, ViewDefinition},
    parser::{
        fold, parse_expression,
        tree_walk::{SyntaxTree, WalkStepMut, walk_mut},
    },
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::{
    chunk_relations::ChunkRelation, pg_catalog, row_source::SystemTableContext, system_tables,
    view_query,
};
use sqlparser::ast::{ObjectName, SetExpr, TableFactor, TableFunctionArgs};

use crate::session::{
    frame::{CatalogUse, Frame},
    routine_bodies::QueryBodies,
    sequences,
    statistics::count_rows,
};

/// Name of a table as written: schema and name.
pub(super) type Name = (Option<String>, String);
/// Result of looking up a name.
pub(super) type Found = Result<Option<FoundRelation>, Error>;

/// The meaning of a name in FROM.
pub(in crate::session) enum FoundRelation {
    Rows(Arc<TableDefinition>),
    View(Arc<ViewDefinition>),
}

/// Returns the meaning of each name in a statement and in its views, and the bodies that may take the place of its calls.
pub(super) async fn look_up(
    frame: &Frame,
    query: &mut (dyn SyntaxTree + Send),
) -> (HashMap<Name, Found>, QueryBodies) {
    let mut named = NamedTables { frame, names: Vec::new(), bodies: QueryBodies::default() };
    named.add_tree(query);
    let mut tables = HashMap::with_capacity(named.names.len());
    while let Some(name) = named.names.pop() {
        if tables.contains_key(&name) {
            continue;
        }
        let mut found = find_table(frame, name.0.as_deref(), &name.1).await;
        if let Ok(Some(FoundRelation::View(view))) = &mut found {
            named.add_tree(&mut Arc::make_mut(view).query);
        } else if let Ok(Some(FoundRelation::Rows(rows))) = &found
            && let Some(table) = secured_table(frame, rows)
        {
            named.add_policies(table);
        }
        tables.insert(name, found);
    }
    (tables, named.bodies)
}

/// Returns the table of some rows, also of a chunk's, if it has row security now.
pub(super) fn secured_table<'a>(frame: &'a Frame, rows: &TableDefinition) -> Option<&'a Table> {
    table_of(frame, &rows.schema, &rows.name).filter(|table| is_secured(frame, table))
}

/// Returns true if a table or a chunk has no row security, and both the client's role and that of the frame may read it. A statement
/// and its routines need one answer, so it fails in a routine that must hide from its own role what its caller shows.
pub(super) fn shows_all_rows(frame: &Frame, schema: &str, name: &str) -> Result<bool, Error> {
    let Some(table) = table_of(frame, schema, name) else { return Ok(false) };
    let may_read = |role: &str| {
        let rights = Rights::of_name(&frame.snapshot.image, role);
        rights.check(Right::Read, Object::Table(table)).is_ok()
    };
    let is_shown = !is_secured(frame, table) && may_read(&frame.facts.client_role);
    let role = &frame.facts.current_user;
    if is_shown && !may_read(role) {
        let what =
            format_args!("ctid of table \"{name}\" in a function that runs as role \"{role}\"");
        return Err(Error::unsupported(what)
            .with_detail("The caller's ctid holds keys of the table, which that role may not read.")
            .with_hint("Grant it SELECT on the table."));
    }
    Ok(is_shown && may_read(frame.rights.name()))
}

fn table_of<'a>(frame: &'a Frame, schema: &str, name: &str) -> Option<&'a Table> {
    let catalog = &frame.snapshot.defining().catalog;
    catalog
        .table_named(schema, name)
        .or_else(|| Some(ChunkRelation::named(catalog, schema, name)?.table))
}

fn is_secured(frame: &Frame, table: &Table) -> bool {
    frame.snapshot.image.catalog.table(table.id).unwrap_or(table).security.is_enabled
}

/// Finds computed rows, a relation of the system or one of the catalog. Relations of the system always need the right of the
/// session, also within a view; the binder's `check_read` decides on the others.
pub(in crate::session) async fn find_table(
    frame: &Frame,
    schema: Option<&str>,
    name: &str,
) -> Found {
    let Frame { snapshot, rights, engine, .. } = frame;
    if let (None, Some(rows)) = (schema, frame.computed_table(name)) {
        return Ok(Some(frame.slot_or_table(definition_of("", name, rows))));
    }
    frame.note_catalog_use(CatalogUse::Definitions);
    let Some(schema) = schema.or_else(|| frame.path.schema_of(snapshot.defining(), name)) else {
        return Ok(None);
    };
    let rows = if system_tables::is_system_schema(schema) {
        if count_rows::reads_estimates(frame, name) {
            count_rows::count_outdated(frame).await;
        }
        let context = SystemTableContext {
            snapshot,
            rights,
            settings: &frame.facts.settings,
            cursors: &frame.facts.cursors,
            waits: &engine.waits,
            waiter: &frame.facts.waiter,
            survey: &frame.facts.survey,
            statistics: &frame.facts.statistics,
            prepared: &frame.facts.prepared,
            catalog: engine.catalog.as_ref(),
            routines: engine.routines,
            sequences: &engine.sequences,
            session: &|| frame.session_catalog(),
        };
        let missing = system_tables::find_missing_rows(schema, name);
        // Each execution of a cached statement comes here again.
        missing
            .filter(|_| !context.settings.is_dumping() && !frame.is_for_cache())
            .into_iter()
            .for_each(|own| frame.warn(own));
        system_tables::read_table(schema, name, &context).await?
    } else {
        let catalog = &snapshot.defining().catalog;
        let Some(relation) = catalog.relation_named(schema, name) else {
            return find_chunk(frame, schema, name);
        };
        match relation {
            Relation::Table(table) => {
                return Ok(Some(FoundRelation::Rows(StoredTable::definition(table))));
            }
            Relation::View(view) => {
                return Ok(Some(FoundRelation::View(Arc::new(view_query::definition(
                    catalog, view,
                )?))));
            }
            Relation::Sequence(sequence) => {
                Some(Arc::new(sequences::position_row(frame, sequence)?) as _)
            }
        }
    };
    Ok(rows.map(|rows| frame.slot_or_table(definition_of(schema, name, rows))))
}

/// Finds a chunk or a dump's table of partials by its name, and checks the right to read its hypertable.
fn find_chunk(frame: &Frame, schema: &str, name: &str) -> Found {
    let catalog = &frame.snapshot.defining().catalog;
    if let Some((store, query)) =
        pg_catalog::dump::find_partials(&frame.facts.settings, catalog, schema, name)
    {
        frame.rights.check(Right::Read, Object::Table(store))?;
        let columns = store.columns.columns.iter().map(|column| column.name.clone()).collect();
        return Ok(Some(FoundRelation::View(Arc::new(view_query::definition_of_text(
            schema, columns, &query,
        )?))));
    }
    let Some(ChunkRelation { table, chunk, .. }) = ChunkRelation::named(catalog, schema, name)
    else {
        return Ok(None);
    };
    frame.rights.check(Right::Read, Object::Table(table))?;
    // The chunk may be dropped while its table stays.
    Ok(Some(frame.slot_or_table(ChosenChunks::definition_of_chunk(table, schema, chunk))))
}

/// Defines a relation of the system, a sequence or computed rows. Their fields tell the types.
pub(in crate::session) fn definition_of(
    schema: &str,
    name: &str,
    rows: Arc<dyn TableProvider>,
) -> Arc<TableDefinition> {
    let fields = rows.schema();
    let columns = fields.fields().iter().map(|field| ColumnDefinition {
        name: field.name().clone(),
        pg_type: PgType::of_arrow_field(field),
        nullable: field.is_nullable(),
        generation: None,
    });
    Arc::new(TableDefinition {
        schema: schema.to_owned(),
        name: name.to_owned(),
        columns: columns.collect(),
        primary_key: Vec::new(),
        source: provider_as_source(rows),
    })
}

/// Collects the names in FROM clauses. Some are those of common table expressions.
struct NamedTables<'a> {
    frame: &'a Frame,
    names: Vec<Name>,
    bodies: QueryBodies,
}

impl NamedTables<'_> {
    fn add(&mut self, name: &ObjectName) {
        let parts = name.0.iter().map(|part| part.as_ident().map(fold));
        match parts.collect::<Option<Vec<_>>>().as_deref() {
            Some([name]) => self.names.push((None, name.clone())),
            Some([.., schema, name]) => self.names.push((Some(schema.clone()), name.clone())),
            _ => {}
        }
    }

    fn add_policies(&mut self, table: &Table) {
        let snapshot = &self.frame.snapshot;
        let catalog = &snapshot.defining().catalog;
        let policies = snapshot.image.catalog.table(table.id).unwrap_or(table).policies();
        for condition in policies
            .flat_map(|own| &own.policy.using)
            .filter(|own| catalog.has_inputs_of(table, own))
        {
            // The binder gets the error if the policy applies.
            if let Ok(mut tree) = parse_expression(&view_query::policy_text::current_condition(
                catalog, table, condition,
            )) {
                self.add_tree(&mut tree);
            }
        }
    }

    /// Adds the tables of `TABLE name`.
    fn add_bodies(&mut self, body: &SetExpr) {
        match body {
            SetExpr::Table(table) => {
                let name = table.table_name.as_ref().map(fold);
                let schema = table.schema_name.as_ref().map(fold);
                self.names.extend(name.map(|name| (schema, name)));
            }
            SetExpr::SetOperation { left, right, .. } => {
                self.add_bodies(left);
                self.add_bodies(right);
            }
            _ => {}
        }
    }

    /// Adds the tables of a tree, and of the bodies that may take the place of its calls.
    fn add_tree(&mut self, tree: &mut dyn SyntaxTree) {
        self.add_own_tables(tree);
        let mut pending = self.frame.user_routines().called_in(tree);
        let mut seen = BTreeSet::new();
        while let Some(routine) = pending.pop() {
            if seen.insert(routine.id)
                && let Some(body) = self.bodies.get(self.frame, routine)
            {
                self.add_own_tables(&mut body.query.clone());
                pending.extend(self.frame.user_routines().called_in(&body.query));
            }
        }
    }

    fn add_own_tables(&mut self, tree: &mut dyn SyntaxTree) {
        let _: ControlFlow<()> = walk_mut(tree, |step| {
            match step {
                WalkStepMut::Query(query) => self.add_bodies(&query.body),
                WalkStepMut::TableFactor(factor) => self.add_factor(factor),
                WalkStepMut::ExprEnd(_) => {}
            }
            ControlFlow::Continue(())
        });
    }

    fn add_factor(&mut self, factor: &mut TableFactor) {
        let TableFactor::Table { name, args, alias, .. } = factor else { return };
        if let (Some(TableFunctionArgs { args: arguments, .. }), [only]) =
            (&args, name.0.as_slice())
            && let Some(only) = only.as_ident()
            && arguments.is_empty()
            && self.frame.computed_table(&only.value).is_some()
        {
            *args = None;
        }
        if args.is_some() {
            let function = name.0.last().and_then(|part| part.as_ident()).map(fold);
            let table = function.and_then(|function| system_tables::function_table(&function));
            self.names.extend(table.map(|table| (Some(pg_catalog::PG_CATALOG.to_owned()), table)));
        } else {
            self.add(name);
            // The parser takes the table of `ONLY table` for an alias.
            self.names.extend(alias.as_ref().map(|alias| (None, fold(&alias.name))));
        }
    }
}
