//! Tables and functions that the binder finds in a session.
//!
//! Some views ask other nodes, and the binder cannot wait. So all tables that a query may name are looked up before it is
//! bound; an error, such as a missing right, counts only if the binder really asks for the table.

pub(super) mod named_tables;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, PoisonError},
};

use datafusion::logical_expr::ScalarUDF;
use hypertide_meta::catalog::Relation;
use hypertide_planner::{
    cagg::cagg_table::CaggTable,
    catalog_function::{entry::ConversionTypes, state_use::StateUse},
    stored_table::StoredTable,
};
use hypertide_proto::{ids::TableId, row_security::PolicyCommand};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::{
    binder::{
        routine::{QueryBody, RoutineInstance, RowFields, UserRoutine},
        schema::{
            DomainRules, KeyDefinition, Schema, SessionFunction, TableDefinition, ViewDefinition,
            VisibleRows,
        },
        tree::{OutputColumn, Relation as BoundRelation, Scalar, SortKey},
    },
    functions::find_function,
    nearest_name,
    parser::tree_walk::SyntaxTree,
    pg_types::{
        catalog::{ResolvedFunction, catalog, enums::EnumDefinition, resolve_function},
        pg_type::PgType,
        time_zone::Zone,
    },
};
use hypertide_system_catalog::columns::find_domain_table;
use hypertide_system_catalog::{
    chunk_relations::{ChunkRelation, chunk_oid},
    columns::column_domains,
    pg_catalog,
    row_expression::KeyTexts,
    system_tables,
    user_types::call_as_cast,
    view_query::warnings::find_outdated_row,
};
use hypertide_write::row_places::place_columns;
use sqlparser::ast::{Expr, Function};
use xxhash_rust::xxh3::xxh3_64;

use self::named_tables::{Found, FoundRelation, Name, look_up};
use super::{
    frame::{CatalogUse, Frame},
    resolve_table::{check_writable, default_of, find_changed, find_lockable},
    routine_bodies::QueryBodies,
    routine_code::RoutineCode,
    routines::transition_table::transition_domains,
    row_security::affected_by_policies,
    sequences,
    statement_cache::function_slots::SlotSource,
};

/// SQLSTATE of a table that does not exist.
const UNDEFINED_TABLE: &str = "42P01";

/// Tables that a query names, and the functions of its session.
pub(crate) struct SessionSchema<'a> {
    frame: &'a Frame,
    tables: HashMap<Name, Found>,
    /// The enums that the binder has met so far.
    enums: Mutex<BTreeSet<PgType>>,
    bodies: QueryBodies,
    /// The routines whose names the binder has resolved outside of stored texts.
    called: Mutex<BTreeSet<TableId>>,
}

impl<'a> SessionSchema<'a> {
    /// Looks up the tables of a statement and of its views. References to computed rows become plain names of tables.
    pub(crate) async fn load(frame: &'a Frame, query: &mut (dyn SyntaxTree + Send)) -> Self {
        let (tables, bodies) = look_up(frame, query).await;
        Self { frame, tables, enums: Mutex::default(), bodies, called: Mutex::default() }
    }

    /// Returns a hash of each routine that was called by name. The catalog stores them, so they must not change.
    pub(super) fn named_calls(&self) -> BTreeSet<u64> {
        let catalog = &self.frame.snapshot.defining().catalog;
        let called = self.called.lock().unwrap_or_else(PoisonError::into_inner);
        let hashes = called.iter().filter_map(|id| catalog.routine(*id)).map(|routine| {
            let own = &routine.definition;
            // The text of a standard body follows the renaming of other objects.
            let body =
                if own.has_standard_body { routine.id.0.to_string() } else { own.body.clone() };
            let parameters: Vec<_> =
                own.parameters.iter().map(|one| (&one.name, &one.default)).collect();
            let types: Vec<_> = own.input_types().collect();
            let facts = serde_json::json!([
                routine.header.name,
                parameters,
                types,
                own.result,
                own.attributes.is_strict,
                body
            ]);
            xxh3_64(facts.to_string().as_bytes())
        });
        hashes.collect()
    }

    fn note_type(&self, pg_type: PgType) {
        if pg_type.enum_id().is_some() {
            self.enums.lock().unwrap_or_else(PoisonError::into_inner).insert(pg_type);
        }
    }

    fn note_columns(&self, table: Arc<TableDefinition>) -> Arc<TableDefinition> {
        table.columns.iter().for_each(|column| self.note_type(column.pg_type));
        table
    }
}

impl Schema for SessionSchema<'_> {
    fn database_name(&self) -> &str {
        self.frame.snapshot.image.catalog.database_name()
    }

    fn table(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, hypertide_sql::Error> {
        match self.tables.get(&(schema.map(str::to_owned), name.to_owned())) {
            Some(Ok(Some(FoundRelation::Rows(table)))) => {
                Ok(Some(self.note_columns(Arc::clone(table))))
            }
            Some(Err(error)) => Err(error.clone().into_inner()),
            Some(Ok(_)) | None => Ok(None),
        }
    }

    fn check_read(
        &self,
        schema: Option<&str>,
        name: &str,
        view: Option<&(String, String)>,
    ) -> Result<(), hypertide_sql::Error> {
        let Frame { snapshot, rights, .. } = self.frame;
        if view.is_none() && rights.is_superuser() {
            return Ok(());
        }
        let catalog = &snapshot.defining().catalog;
        let found = match self.tables.get(&(schema.map(str::to_owned), name.to_owned())) {
            Some(Ok(Some(FoundRelation::Rows(table)))) => {
                catalog.relation_named(&table.schema, name)
            }
            Some(Ok(Some(FoundRelation::View(view)))) => catalog.relation_named(&view.schema, name),
            Some(Ok(None) | Err(_)) | None => None,
        };
        let Some(relation) = found else { return Ok(()) };
        // The views that only dumps see have no owner.
        let view = view.and_then(|(schema, name)| catalog.relation_named(schema, name));
        let owner = view.map(|view| rights.of_owner(view));
        owner
            .as_ref()
            .unwrap_or(rights)
            .check(Right::Read, relation.into())
            .map_err(Error::into_inner)
    }

    fn visible_rows(
        &self,
        found: &TableDefinition,
        commands: &[PolicyCommand],
        view: Option<&(String, String)>,
    ) -> Result<Option<VisibleRows>, hypertide_sql::Error> {
        let catalog = &self.frame.snapshot.defining().catalog;
        let Some(table) = named_tables::secured_table(self.frame, found) else { return Ok(None) };
        let view = view.and_then(|(schema, name)| catalog.relation_named(schema, name));
        let owner = view.map(|view| self.frame.rights.of_owner(view));
        match self.frame.visible_rows(owner.as_ref().unwrap_or(&self.frame.rights), table, commands)
        {
            Ok(Some(_)) if view.is_some_and(|view| catalog.cagg(view.id()).is_some()) => {
                Err(affected_by_policies(table).into_inner())
            }
            rows => rows.map_err(Error::into_inner),
        }
    }

    fn shows_all_rows(&self, schema: &str, table: &str) -> Result<bool, hypertide_sql::Error> {
        named_tables::shows_all_rows(self.frame, schema, table).map_err(Error::into_inner)
    }

    fn view(&self, schema: Option<&str>, name: &str) -> Option<Arc<ViewDefinition>> {
        let found = self.tables.get(&(schema.map(str::to_owned), name.to_owned()))?;
        let Ok(Some(FoundRelation::View(view))) = found else { return None };
        let catalog = &self.frame.snapshot.defining().catalog;
        let stored = catalog.relation_named(&view.schema, name).and_then(Relation::as_view);
        if let Some(message) = stored.and_then(|stored| find_outdated_row(catalog, stored)) {
            self.frame.warn(message);
        }
        Some(Arc::clone(view))
    }

    fn relation_oid(&self, schema: &str, name: &str) -> Option<u32> {
        let catalog = &self.frame.snapshot.defining().catalog;
        let own =
            catalog.relation_named(schema, name).map(|own| pg_catalog::oid::of_relation(own.id()));
        let of_chunk = || Some(chunk_oid(ChunkRelation::named(catalog, schema, name)?.chunk));
        own.or_else(|| system_tables::relation_oid(schema, name)).or_else(of_chunk)?.try_into().ok()
    }

    /// Lets a continuous aggregate read its store.
    fn rewrite_view(
        &self,
        schema: &str,
        name: &str,
        relation: &mut BoundRelation,
        order: &[SortKey],
        output: &[OutputColumn],
    ) -> Result<(), hypertide_sql::Error> {
        let catalog = &self.frame.snapshot.defining().catalog;
        match catalog.relation_named(schema, name).and_then(|view| catalog.cagg(view.id())) {
            Some(found) if !found.cagg.calls.is_subset(&self.named_calls()) => {
                let message = format!(
                    "a function that continuous aggregate \"{name}\" uses was dropped or renamed"
                );
                Err(Error::of("42883", message)
                    .with_hint("Restore the function as it was, or create the view again.")
                    .into_inner())
            }
            Some(cagg) => CaggTable::replace_groups(catalog, cagg, relation, order, output)
                .map_err(Error::into_inner),
            None => Ok(()),
        }
    }

    /// Finds a table by the search path. The rights to change it are known only when the statement is bound.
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
        check_writable(self.frame, Right::Any, &table).map_err(Error::into_inner)?;
        Ok(Some(self.note_columns(StoredTable::definition(&table))))
    }

    fn lock_columns(&self, table: &TableDefinition) -> Result<Vec<usize>, hypertide_sql::Error> {
        let table = find_lockable(self.frame, table).map_err(Error::into_inner)?;
        Ok(place_columns(&table))
    }

    fn user_type(&self, schema: Option<&str>, name: &str) -> Option<PgType> {
        self.frame.note_catalog_use(CatalogUse::Definitions);
        self.frame.user_types().find_oid(schema, name).inspect(|own| self.note_type(*own))
    }

    fn cast_of_call<'c>(&self, call: &'c Function) -> Option<(PgType, &'c Expr)> {
        let types = self.frame.user_types();
        let (name, value) = call_as_cast(&types.image.catalog, call)?;
        Some((types.named_type(&name).ok().filter(|own| own.enum_id().is_some())?, value))
    }

    fn has_row_type(&self, schema: Option<&str>, name: &str) -> bool {
        self.frame.user_types().has_row_type(schema, name)
    }

    fn row_fields(&self, schema: Option<&str>, name: &str) -> Option<RowFields> {
        self.frame.note_catalog_use(CatalogUse::Definitions);
        let fields = self.frame.user_routines().row_fields(schema, name)?;
        fields.iter().for_each(|(_, own)| self.note_type(self.base_type(*own)));
        Some(fields)
    }

    fn base_type(&self, declared: PgType) -> PgType {
        self.frame.user_types().base_type(declared)
    }

    fn domain_rules(&self, declared: PgType) -> Result<Option<DomainRules>, hypertide_sql::Error> {
        self.frame.note_catalog_use(CatalogUse::Definitions);
        self.note_type(self.base_type(declared));
        self.frame.user_types().domain_rules(declared).map_err(Error::into_inner)
    }

    fn attribute_rules(
        &self,
        composite: PgType,
    ) -> Result<Option<DomainRules>, hypertide_sql::Error> {
        self.frame.user_types().attribute_rules(composite).map_err(Error::into_inner)
    }

    fn column_domains(&self, schema: &str, name: &str) -> Vec<Option<PgType>> {
        let catalog = &self.frame.snapshot.defining().catalog;
        if catalog.domains().next().is_none() {
            return Vec::new();
        }
        if let ("", Some(rows)) = (schema, self.frame.computed_table(name)) {
            return transition_domains(&rows);
        }
        let of_chunk = || Some(Relation::Table(ChunkRelation::named(catalog, schema, name)?.table));
        catalog.relation_named(schema, name).or_else(of_chunk).map_or_else(Vec::new, column_domains)
    }

    fn enum_definition(&self, pg_type: PgType) -> Option<EnumDefinition> {
        self.frame.note_catalog_use(CatalogUse::Definitions);
        self.note_type(pg_type);
        let definition = self.frame.user_types().enum_definition(pg_type)?;
        definition.attributes.iter().for_each(|own| self.note_type(own.pg_type));
        Some(definition)
    }

    fn enums_in_use(&self) -> Vec<EnumDefinition> {
        let enums = self.enums.lock().unwrap_or_else(PoisonError::into_inner);
        enums.iter().filter_map(|own| self.frame.user_types().enum_definition(*own)).collect()
    }

    fn unique_keys(
        &self,
        table: &TableDefinition,
    ) -> Result<Vec<KeyDefinition>, hypertide_sql::Error> {
        let table = self.frame.snapshot.image.catalog.table_named(&table.schema, &table.name);
        let columns = &table.expect("the binder has found the table in this catalog").columns;
        columns.keys.iter().map(|key| KeyTexts::of(columns, key).parse(&key.name)).collect()
    }

    fn default_value(
        &self,
        table: &TableDefinition,
        column: usize,
    ) -> Result<Option<Expr>, hypertide_sql::Error> {
        let table = self.frame.snapshot.image.catalog.table_named(&table.schema, &table.name);
        let column = table.and_then(|table| table.columns.columns.get(column));
        column.iter().for_each(|column| sequences::note_bound_default(self.frame, column));
        column.map_or(Ok(None), default_of).map_err(Error::into_inner)
    }

    /// Finds a function of the session. Functions of PostgreSQL have the argument and result types of its catalog; if there is
    /// a kernel, that one computes them.
    fn function(&self, name: &str, arguments: &[PgType]) -> Option<SessionFunction> {
        let snapshot = &self.frame.snapshot;
        let names_types = pg_catalog::user_types::TYPE_NAME_FUNCTIONS.contains(&name);
        if names_types {
            self.frame.note_catalog_use(CatalogUse::Definitions);
            let defined = &snapshot.image.catalog;
            (defined.user_types().next().is_some() || defined.relations().next().is_some())
                .then_some(())?;
        }
        let names_routines = pg_catalog::user_routines::ROUTINE_NAME_FUNCTIONS.contains(&name);
        if names_routines {
            self.frame.note_catalog_use(CatalogUse::Definitions);
            snapshot.image.catalog.routines().next()?;
        }
        let found = self.frame.built_in_function(name)?;
        let udf =
            self.frame.slot_or_function(SlotSource::BuiltIn(name.to_owned()), Arc::new(found.udf));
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
            Ok(ResolvedFunction::Call(call))
                if names_types
                    || names_routines
                    || find_function(call.procedure.kernel).is_none() =>
            {
                Some(SessionFunction { udf, arguments: call.arguments, result: call.result })
            }
            _ => None,
        }
    }

    fn routines(&self, schema: Option<&str>, name: &str) -> Vec<UserRoutine> {
        let routines = self.frame.user_routines();
        let found = routines.named(schema, name).into_iter().filter(|routine| {
            self.frame.note_catalog_use(CatalogUse::Definitions);
            schema.is_some()
                || self.frame.rights.allows(Right::Usage, Object::Schema(&routine.header.schema))
        });
        found.map(|routine| routines.describe(routine)).collect()
    }

    fn is_for_stored_text(&self) -> bool {
        self.frame.has_stored_names
    }

    fn has_side_effects(&self, call: &Scalar) -> bool {
        !StateUse::of_call(call).changes.is_empty()
    }

    fn warn(&self, message: String) {
        self.frame.warn(message);
    }

    fn is_for_definition(&self) -> bool {
        self.frame.is_for_definition
    }

    fn has_user_types(&self) -> bool {
        self.frame.snapshot.defining().catalog.user_types().next().is_some()
    }

    fn precedes_catalog(&self, schema: &str) -> bool {
        let path = self.frame.path.existing(&self.frame.snapshot.image, true);
        path.into_iter().take_while(|own| *own != "pg_catalog").any(|own| own == schema)
    }

    fn has_domain_over(&self, base: u32) -> bool {
        let mut domains = self.frame.snapshot.defining().catalog.domains();
        domains.any(|(own, _)| {
            let values = self.base_type(PgType::of(own.oid(false)));
            hypertide_sql::pg_types::catalog::catalog().element_of(values).unwrap_or(values).oid
                == base
        })
    }

    fn has_domain_rules(&self, fields: &[(String, PgType)]) -> bool {
        let names = fields.iter().map(|(name, _)| name);
        find_domain_table(&self.frame.snapshot.defining().catalog, names).is_some()
    }

    fn has_row_triggers(&self, table: &TableDefinition) -> bool {
        let table = self.frame.snapshot.image.catalog.table_named(&table.schema, &table.name);
        table.is_some_and(|table| table.triggers.iter().any(|own| own.rule.clauses.is_for_row))
    }

    fn is_cagg(&self, schema: &str, name: &str) -> bool {
        let catalog = &self.frame.snapshot.defining().catalog;
        catalog.relation_named(schema, name).is_some_and(|view| catalog.cagg(view.id()).is_some())
    }

    fn note_stored_call(&self, routine: &UserRoutine) {
        let name = (routine.schema.clone(), routine.name.clone());
        super::routines::lock(&self.frame.link.routines.shared.stored_calls)
            .insert(routine.id, name);
    }

    fn check_execute(
        &self,
        routine: &UserRoutine,
        is_stored: bool,
    ) -> Result<(), hypertide_sql::Error> {
        let routine = self.frame.bound_routine(routine);
        if !is_stored {
            self.called.lock().unwrap_or_else(PoisonError::into_inner).insert(routine.id);
        }
        let checked = match is_stored {
            true => self.frame.rights.check(Right::Execute, Object::Routine(routine)),
            false => self.frame.rights.check_execute(routine),
        };
        checked.map_err(Error::into_inner)
    }

    fn query_body(&self, routine: &UserRoutine) -> Option<Arc<QueryBody>> {
        self.bodies.get(self.frame, self.frame.bound_routine(routine))
    }

    fn routine_function(
        &self,
        instance: &RoutineInstance,
    ) -> Result<Arc<ScalarUDF>, hypertide_sql::Error> {
        let code = RoutineCode::of_instance(
            self.frame,
            self.frame.bound_routine(&instance.routine),
            instance,
        );
        Ok(self.frame.routine_udf(Arc::new(code.map_err(Error::into_inner)?)))
    }

    /// A hypertable has no `tableoid`, which would differ from chunk to chunk.
    fn system_column(&self, schema: &str, table: &str, column: &str) -> Option<(u32, PgType)> {
        let (value, pg_type) = match (column, system_tables::table_oid(schema, table)) {
            ("tableoid", Some(oid)) => (oid, PgType::OID),
            ("xmin", Some(_)) => {
                self.frame.warn(format!("xmin of {table} is always 2, so it shows no change"));
                (pg_catalog::oid::FROZEN_XID, PgType::XID)
            }
            ("tableoid", None) => {
                let table = self.frame.snapshot.defining().catalog.table_named(schema, table);
                (
                    pg_catalog::oid::of_table(table.filter(|table| table.hypertable().is_none())?),
                    PgType::OID,
                )
            }
            _ => return None,
        };
        Some((value.try_into().ok()?, pg_type))
    }

    /// Warns of a zone such as `GMT+2`, of which plans know only the offset.
    fn note_zone_abbreviation(&self) {
        let zone @ Zone::Fixed(_) = self.frame.zone else { return };
        let Some(setting) = self.frame.facts.settings.get("timezone") else { return };
        let shown = zone.abbreviation_at(0);
        if !setting.trim_start_matches('<').starts_with(&shown) {
            self.frame.warn(format!("to_char abbreviates time zone \"{setting}\" as \"{shown}\""));
        }
    }

    fn variables(&self) -> Option<&hypertide_sql::binder::StatementVariables> {
        self.frame.statement.variables.as_deref().filter(|_| !self.frame.has_stored_names)
    }

    fn similar_table(&self, name: &str) -> Option<String> {
        let image = &self.frame.snapshot.image;
        let names = image.catalog.relations().map(Relation::name);
        let visible = names.filter(|name| self.frame.path.schema_of(image, name).is_some());
        nearest_name(name, visible).map(str::to_owned)
    }
}
