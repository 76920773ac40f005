//! Tables and functions that the binder finds in a session.
//!
//! Some views ask other nodes, and the binder cannot wait. So all tables that a query may name are looked up before it is
//! bound; an error, such as a missing right, counts only if the binder really asks for the table.

use std::{collections::HashMap, ops::ControlFlow, sync::Arc};

use datafusion::{catalog::TableProvider, datasource::provider_as_source};
use hypertide_meta::catalog::Relation;
use hypertide_sql::{
    binder::schema::{ColumnDefinition, Schema, SessionFunction, TableDefinition, ViewDefinition},
    binder::tree::{Relation as BoundRelation, SortKey},
    functions::find_function,
    nearest_name,
    parser::{
        fold,
        tree_walk::{SyntaxTree, WalkStepMut, walk_mut},
    },
    pg_types::{
        catalog::{ResolvedFunction, catalog, resolve_function},
        pg_type::PgType,
    },
};
use sqlparser::ast::{Expr, ObjectName, SetExpr, TableFactor, TableFunctionArgs};

use super::{
    frame::{CatalogUse, Frame},
    resolve_table::{check_writable, default_of, find_changed, find_lockable},
    sequences, session_functions,
};
use crate::{
    Error,
    access::{Object, Right},
    planner::{
        cagg::cagg_table::CaggTable, catalog_function::entry::ConversionTypes,
        chosen_chunks::ChosenChunks, stored_table::StoredTable,
    },
    system_catalog::{
        chunk_relations::ChunkRelation, pg_catalog, row_source::SystemTableContext, system_tables,
        view_query,
    },
};

/// SQLSTATE of a table that does not exist.
const UNDEFINED_TABLE: &str = "42P01";

/// Name of a table as written: schema and name.
type Name = (Option<String>, String);
/// Result of looking up a name.
type Found = Result<Option<FoundRelation>, Error>;

/// The meaning of a name in FROM.
enum FoundRelation {
    Rows(Arc<TableDefinition>),
    View(Arc<ViewDefinition>),
}

/// Tables that a query names, and the functions of its session.
pub(crate) struct SessionSchema<'a> {
    frame: &'a Frame,
    tables: HashMap<Name, Found>,
}

impl<'a> SessionSchema<'a> {
    /// Looks up the tables of a statement and of its views. References to computed rows become plain names of tables.
    pub(crate) async fn load(frame: &'a Frame, query: &mut (dyn SyntaxTree + Send)) -> Self {
        let mut named = NamedTables { frame, names: Vec::new() };
        named.add_tree(query);
        let mut tables = HashMap::with_capacity(named.names.len());
        while let Some(name) = named.names.pop() {
            if tables.contains_key(&name) {
                continue;
            }
            let mut found = find_table(frame, name.0.as_deref(), &name.1).await;
            if let Ok(Some(FoundRelation::View(view))) = &mut found {
                named.add_tree(&mut Arc::make_mut(view).query);
            }
            tables.insert(name, found);
        }
        Self { frame, tables }
    }
}

impl Schema for SessionSchema<'_> {
    fn table(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, hypertide_sql::Error> {
        match self.tables.get(&(schema.map(str::to_owned), name.to_owned())) {
            Some(Ok(Some(FoundRelation::Rows(table)))) => Ok(Some(Arc::clone(table))),
            Some(Err(error)) => Err(error.clone().into_inner()),
            Some(Ok(_)) | None => Ok(None),
        }
    }

    fn view(&self, schema: Option<&str>, name: &str) -> Option<Arc<ViewDefinition>> {
        match self.tables.get(&(schema.map(str::to_owned), name.to_owned())) {
            Some(Ok(Some(FoundRelation::View(view)))) => Some(Arc::clone(view)),
            _ => None,
        }
    }

    /// Lets a continuous aggregate read its store.
    fn rewrite_view(
        &self,
        schema: &str,
        name: &str,
        relation: &mut BoundRelation,
        order: &[SortKey],
    ) -> Result<(), hypertide_sql::Error> {
        let catalog = &self.frame.snapshot.defining().catalog;
        match catalog.relation_named(schema, name).and_then(|view| catalog.cagg(view.id())) {
            Some(cagg) => {
                CaggTable::replace_groups(catalog, cagg, relation, order).map_err(Error::into_inner)
            }
            None => Ok(()),
        }
    }

    /// Finds a table by the search path. As in PostgreSQL, a missing right to change it counts before one to read others.
    fn target(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, hypertide_sql::Error> {
        let table = match find_changed(&self.frame.snapshot.image, schema, name, &self.frame.path) {
            Ok(table) => table,
            Err(error) if error.state.0 == UNDEFINED_TABLE => return Ok(None),
            Err(error) => return Err(error.into_inner()),
        };
        check_writable(self.frame, &table).map_err(Error::into_inner)?;
        Ok(Some(StoredTable::definition(&table)))
    }

    fn lock_columns(&self, table: &TableDefinition) -> Result<Vec<usize>, hypertide_sql::Error> {
        let table = find_lockable(self.frame, table).map_err(Error::into_inner)?;
        let columns = &table.columns;
        Ok(match table.hypertable() {
            Some(hypertable) => hypertable
                .dimensions
                .iter()
                .filter_map(|dimension| columns.position(&dimension.column))
                .collect(),
            None => columns.keys.iter().flat_map(|key| columns.key_positions(key)).collect(),
        })
    }

    fn default_value(
        &self,
        table: &TableDefinition,
        column: usize,
    ) -> Result<Option<Expr>, hypertide_sql::Error> {
        let table = self.frame.snapshot.image.catalog.table_named(&table.schema, &table.name);
        let column = table.and_then(|table| table.columns.columns.get(column));
        column.map_or(Ok(None), default_of).map_err(Error::into_inner)
    }

    /// Finds a function of the session. Functions of PostgreSQL have the argument and result types of its catalog; if there is
    /// a kernel, that one computes them.
    fn function(&self, name: &str, arguments: &[PgType]) -> Option<SessionFunction> {
        let Frame { snapshot, path, rights, engine, .. } = self.frame;
        let found = session_functions::find(name, self.frame).or_else(|| {
            pg_catalog::find_function(
                name,
                &snapshot.image,
                path,
                rights,
                engine.routines,
                &engine.sequences,
            )
        })?;
        let udf = Arc::new(found.udf);
        self.frame.note_catalog_use(CatalogUse::Content);
        if let Some(ConversionTypes { argument, result }) = found.conversion {
            return Some(SessionFunction { udf, arguments: vec![argument], result });
        }
        if catalog().procedures(name).is_empty() {
            let types: Vec<_> = arguments.iter().map(|own| catalog().arrow_type(*own)).collect();
            let result = udf.return_type(&types).ok()?;
            let result = arrow::datatypes::Field::new(name, result, true);
            let result = PgType::of_arrow_field(&result);
            return Some(SessionFunction { udf, arguments: arguments.to_vec(), result });
        }
        match resolve_function(name, arguments, &[], false) {
            Ok(ResolvedFunction::Call(call)) if find_function(call.procedure.kernel).is_none() => {
                Some(SessionFunction { udf, arguments: call.arguments, result: call.result })
            }
            _ => None,
        }
    }

    fn similar_table(&self, name: &str) -> Option<String> {
        let image = &self.frame.snapshot.image;
        let names = image.catalog.relations().map(Relation::name);
        let visible = names.filter(|name| self.frame.path.schema_of(image, name).is_some());
        nearest_name(name, visible).map(str::to_owned)
    }
}

/// Finds computed rows, a relation of the system or one of the catalog, and checks the right to read it.
async fn find_table(frame: &Frame, schema: Option<&str>, name: &str) -> Found {
    let Frame { snapshot, rights, engine, .. } = frame;
    if let (None, Some(rows)) = (schema, frame.computed_table(name)) {
        return Ok(Some(definition_of("", name, rows)));
    }
    frame.note_catalog_use(CatalogUse::Definitions);
    let Some(schema) = schema.or_else(|| frame.path.schema_of(snapshot.defining(), name)) else {
        return Ok(None);
    };
    let rows = if system_tables::is_system_schema(schema) {
        let context = SystemTableContext {
            snapshot,
            rights,
            settings: &frame.facts.settings,
            waits: &engine.waits,
            waiter: &frame.facts.waiter,
            survey: &frame.facts.survey,
            catalog: engine.catalog.as_ref(),
            routines: engine.routines,
            sequences: &engine.sequences,
        };
        system_tables::read_table(schema, name, &context).await?
    } else {
        let catalog = &snapshot.defining().catalog;
        let Some(relation) = catalog.relation_named(schema, name) else {
            return find_chunk(frame, schema, name);
        };
        rights.check(Right::Read, relation.into())?;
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
    frame.note_catalog_use(CatalogUse::Content);
    Ok(rows.map(|rows| definition_of(schema, name, rows)))
}

/// Finds a chunk by its name, and checks the right to read its hypertable.
fn find_chunk(frame: &Frame, schema: &str, name: &str) -> Found {
    let catalog = &frame.snapshot.defining().catalog;
    let Some(ChunkRelation { table, chunk, .. }) = ChunkRelation::named(catalog, schema, name)
    else {
        return Ok(None);
    };
    frame.rights.check(Right::Read, Object::Table(table))?;
    // The query must be bound again, since the chunk may be dropped while its table stays.
    frame.note_catalog_use(CatalogUse::Content);
    Ok(Some(FoundRelation::Rows(ChosenChunks::definition_of_chunk(table, schema, chunk))))
}

/// Defines a relation of the system, a sequence or computed rows. Their fields tell the types.
fn definition_of(schema: &str, name: &str, rows: Arc<dyn TableProvider>) -> FoundRelation {
    let fields = rows.schema();
    let columns = fields.fields().iter().map(|field| ColumnDefinition {
        name: field.name().clone(),
        pg_type: PgType::of_arrow_field(field),
        nullable: field.is_nullable(),
        generation: None,
    });
    FoundRelation::Rows(Arc::new(TableDefinition {
        schema: schema.to_owned(),
        name: name.to_owned(),
        columns: columns.collect(),
        primary_key: Vec::new(),
        source: provider_as_source(rows),
    }))
}

/// Collects the names in FROM clauses. Some are those of common table expressions.
struct NamedTables<'a> {
    frame: &'a Frame,
    names: Vec<Name>,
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

    /// Adds the tables of `TABLE name`.
    fn add_bodies(&mut self, body: &SetExpr) {
        match body {
            SetExpr::Table(table) => {
                // The parser does not tell if the name was quoted.
                let folded = |name: &String| name.to_ascii_lowercase();
                let name = table.table_name.as_ref().map(folded);
                let schema = table.schema_name.as_ref().map(folded);
                self.names.extend(name.map(|name| (schema, name)));
            }
            SetExpr::SetOperation { left, right, .. } => {
                self.add_bodies(left);
                self.add_bodies(right);
            }
            _ => {}
        }
    }

    fn add_tree(&mut self, tree: &mut dyn SyntaxTree) {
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
        if args.is_none() {
            self.add(name);
            // The parser takes the table of `ONLY table` for an alias.
            self.names.extend(alias.as_ref().map(|alias| (None, fold(&alias.name))));
        }
    }
}
