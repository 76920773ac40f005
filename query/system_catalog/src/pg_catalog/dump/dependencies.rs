//! `pg_depend`. Tools find in it the sequence of a column and the views over a table. pg_dump also takes from it the order of a
//! dump, and the objects that it leaves out because they belong to an extension.

use std::collections::BTreeSet;

use hypertide_meta::{
    Image,
    catalog::{
        AnyView, DEFAULT_CHUNK_SCHEMA, DEFAULT_SCHEMA, Relation, StoredText, Table, TextPlace,
    },
};
use hypertide_proto::ids::TableId;
use hypertide_sql::{
    parser::definition::portable_text::grouped_columns, pg_types::catalog::catalog,
};

use super::{JobView, restore_steps::LateStep};
use crate::{
    columns::ColumnDescription,
    indexes::{IndexOrigin, RelationIndex},
    pg_catalog::{
        PG_CATALOG, extensions, oid,
        oid::{PG_CLASS, PG_EXTENSION, PG_NAMESPACE, PG_PROC, PG_REWRITE},
        row_types::RowType,
        tables,
        triggers::{PG_TRIGGER, trigger_oid},
    },
    row_source::SystemTableContext,
    system_tables::SYSTEM_TABLES,
    typed_row::{signed, typed_row},
    user_routines::{all_texts, named_routines, routine_oid, type_oid},
    user_types::{may_name, needed_types},
    view_query,
};

const PG_ATTRDEF: i64 = 2604;
const PG_CONSTRAINT: i64 = 2606;
const PG_TYPE: i64 = 1247;
/// Kinds of dependencies.
const NORMAL: char = 'n';
const AUTOMATIC: char = 'a';
const INTERNAL: char = 'i';
const MEMBER: char = 'e';

typed_row! {
    /// Row of `pg_depend`.
    pub(crate) struct DependencyRow {
        classid: Oid,
        objid: Oid,
        objsubid: Int4,
        refclassid: Oid,
        refobjid: Oid,
        refobjsubid: Int4,
        deptype: Char,
    }
}

/// An object: the OID of its system table, its own OID, and the number of a column or 0.
#[derive(Clone, Copy)]
struct ObjectAddress(i64, i64, i64);

/// Collects the rows for one catalog.
struct DependencyList<'a> {
    image: &'a Image,
    rows: Vec<DependencyRow>,
}

pub(crate) fn dependencies(context: &SystemTableContext<'_>) -> Vec<DependencyRow> {
    let image = context.snapshot.defining();
    let mut list = DependencyList { image, rows: Vec::new() };
    image.catalog.relations().for_each(|relation| list.add_relation(relation));
    list.add_types();
    list.add_routines();
    all_texts(&image.catalog).iter().for_each(|text| list.add_calls(text));
    for (table, trigger) in image.catalog.triggers() {
        let own = object(PG_TRIGGER, trigger_oid(table, trigger));
        list.add(own, relation(table.id), AUTOMATIC);
        list.add(own, routine(trigger.rule.function), NORMAL);
    }
    list.add_sequences();
    list.add_constraints_and_indexes();
    list.add_extensions(context);
    if context.settings.is_dumping() {
        image.catalog.views_of_any_kind().for_each(|view| list.add_grouped_keys(view));
        LateStep::all(image).for_each(|step| list.add_step(step));
        JobView::all(&image.catalog).for_each(|view| list.add_job_view(view));
    }
    list.rows
}

impl DependencyList<'_> {
    fn add(&mut self, dependent: ObjectAddress, needed: ObjectAddress, deptype: char) {
        let ObjectAddress(classid, objid, objsubid) = dependent;
        let ObjectAddress(refclassid, refobjid, refobjsubid) = needed;
        self.rows.push(DependencyRow {
            classid,
            objid,
            objsubid,
            refclassid,
            refobjid,
            refobjsubid,
            deptype,
        });
    }

    fn add_relation(&mut self, found: Relation<'_>) {
        let id = found.id();
        self.add(relation(id), schema(found.schema()), NORMAL);
        if let Some(own) = RowType::of(found) {
            self.add(object(PG_TYPE, own.oid()), relation(id), INTERNAL);
            self.add(object(PG_TYPE, own.array().oid()), object(PG_TYPE, own.oid()), INTERNAL);
        }
        for (number, described) in (1..).zip(ColumnDescription::all(found)) {
            let type_oid = described.declared_type().oid;
            if catalog().types().iter().all(|entry| entry.oid != type_oid) {
                self.add(column(id, number), object(PG_TYPE, type_oid.into()), NORMAL);
            }
            if described.default.is_some() {
                self.add(default(id, number), column(id, number), AUTOMATIC);
            }
        }
        if let Some(view) = found.as_view() {
            self.add(rule(id), relation(id), INTERNAL);
            for source in &view.query.sources {
                self.add(rule(id), relation(source.relation), NORMAL);
            }
        }
    }

    fn add_types(&mut self) {
        let catalog = &self.image.catalog;
        let texts: Vec<_> =
            catalog.relations().flat_map(|found| catalog.stored_texts(found.id())).collect();
        for own in catalog.user_types() {
            let address = object(PG_TYPE, own.oid(false).into());
            self.add(address, schema(&own.header.schema), NORMAL);
            self.add(object(PG_TYPE, own.oid(true).into()), address, INTERNAL);
            if !own.attributes().is_empty() {
                self.add(relation(own.id), address, INTERNAL);
            }
            for needed in needed_types(catalog, own) {
                self.add(address, object(PG_TYPE, needed.oid(false).into()), NORMAL);
            }
            for text in texts.iter().filter(|text| may_name(catalog, text, own)) {
                self.add(relation(text.relation), address, NORMAL);
            }
        }
    }

    fn add_routines(&mut self) {
        let defined = &self.image.catalog;
        for own in defined.routines() {
            self.add(routine(own.id), schema(&own.header.schema), NORMAL);
            for called in own.definition.support_routines() {
                self.add(routine(own.id), routine(called), NORMAL);
            }
            let texts = defined.stored_texts(own.id);
            let named = defined
                .user_types()
                .filter(|named| texts.iter().any(|text| may_name(defined, text, named)));
            let mut types: BTreeSet<_> = own
                .definition
                .used_types()
                .map(type_oid)
                .chain(named.map(|named| named.oid(false)))
                .collect();
            types.retain(|oid| catalog().types().iter().all(|entry| entry.oid != *oid));
            types
                .into_iter()
                .for_each(|oid| self.add(routine(own.id), object(PG_TYPE, oid.into()), NORMAL));
            for id in own.sources.iter().map(|source| source.relation) {
                self.add(routine(own.id), relation(id), NORMAL);
            }
        }
    }

    /// Lets a text depend on all overloads that its calls may mean.
    fn add_calls(&mut self, text: &StoredText) {
        let catalog = &self.image.catalog;
        let id = text.relation;
        let called = named_routines(catalog, &text.content.text).into_iter().map(|own| own.id);
        for called in called.filter(|called| *called != id).collect::<BTreeSet<_>>() {
            let part = match (&text.place, catalog.user_type(id)) {
                (_, Some(domain)) => Some(object(PG_TYPE, domain.oid(false).into())),
                (TextPlace::RoutineBody | TextPlace::ParameterDefault(_), _) => Some(routine(id)),
                (TextPlace::Query, _) => Some(rule(id)),
                (TextPlace::Default(name) | TextPlace::Generated(name), _) => catalog
                    .table(id)
                    .and_then(|table| table.columns.position(name))
                    .map(|at| default(id, signed(at + 1))),
                (TextPlace::Check(name), _) => oid::checks(self.image)
                    .find(|(_, table, check)| table.id == id && check.name == *name)
                    .map(|(oid, ..)| object(PG_CONSTRAINT, oid)),
                // A dump has these after all routines.
                (TextPlace::Index(_) | TextPlace::Trigger(_) | TextPlace::Policy(_), _) => None,
            };
            part.into_iter().for_each(|part| self.add(part, routine(called), NORMAL));
        }
    }

    fn add_sequences(&mut self) {
        let catalog = &self.image.catalog;
        for sequence in catalog.sequences() {
            for (own, _) in catalog.domains_calling(sequence) {
                self.add(object(PG_TYPE, own.oid(false).into()), relation(sequence.id), NORMAL);
            }
            if let Some(owner) = &sequence.owned_by {
                let table =
                    catalog.table(owner.table).expect("a sequence is dropped with its owner");
                let kind =
                    if catalog.is_identity_sequence(sequence) { INTERNAL } else { AUTOMATIC };
                self.add(
                    relation(sequence.id),
                    column(table.id, number_of(table, &owner.stored)),
                    kind,
                );
            }
            for (table, calling) in
                catalog.dependent_defaults(sequence).filter(|(_, column)| !column.is_identity())
            {
                self.add(
                    default(table.id, number_of(table, calling.stored_name())),
                    relation(sequence.id),
                    NORMAL,
                );
            }
        }
    }

    fn add_constraints_and_indexes(&mut self) {
        for row in tables::constraints(self.image) {
            let constraint = object(PG_CONSTRAINT, row.oid);
            let Some(columns) = row.conkey else {
                self.add(constraint, object(PG_TYPE, row.contypid), AUTOMATIC);
                continue;
            };
            for number in columns.iter().copied().chain(columns.is_empty().then_some(0)) {
                self.add(constraint, ObjectAddress(PG_CLASS, row.conrelid, number), AUTOMATIC);
            }
            if let Some(numbers) = row.confkey {
                self.add(constraint, object(PG_CLASS, row.conindid), NORMAL);
                for number in numbers {
                    self.add(constraint, ObjectAddress(PG_CLASS, row.confrelid, number), NORMAL);
                }
            }
        }
        for index in RelationIndex::all(&self.image.catalog) {
            let oid = oid::of_index(&index);
            if matches!(index.origin, IndexOrigin::Constraint { .. }) {
                self.add(object(PG_CLASS, oid), object(PG_CONSTRAINT, oid), INTERNAL);
                continue;
            }
            for position in BTreeSet::from_iter(index.column_positions()) {
                let number = position.map_or(0, |at| signed(at + 1));
                self.add(object(PG_CLASS, oid), column(index.relation.id(), number), AUTOMATIC);
            }
        }
    }

    /// Makes all built-in objects that PostgreSQL lacks members of the extension timescaledb.
    fn add_extensions(&mut self, context: &SystemTableContext<'_>) {
        let listed = context.routines.iter().map(|routine| &routine.procedure);
        let functions = catalog()
            .all_procedures()
            .iter()
            .chain(listed)
            .filter(|own| own.schema() == DEFAULT_SCHEMA);
        let mut members: Vec<_> =
            functions.map(|function| object(PG_PROC, function.oid.into())).collect();
        let types = catalog().types().iter().filter(|entry| entry.schema() == DEFAULT_SCHEMA);
        members.extend(types.map(|entry| object(PG_TYPE, entry.oid.into())));
        let mut schemas = BTreeSet::new();
        for view in SYSTEM_TABLES
            .iter()
            .filter(|view| ![PG_CATALOG, "information_schema"].contains(&view.schema))
        {
            members.push(object(PG_CLASS, view.oid));
            schemas.insert(view.schema);
        }
        let defined = &self.image.catalog;
        let mut internal =
            defined.relations().filter(|relation| relation.schema() == DEFAULT_CHUNK_SCHEMA);
        if defined.schema_named(DEFAULT_CHUNK_SCHEMA).is_some()
            && internal.all(|relation| defined.cagg_stored_in(relation.id()).is_some())
        {
            schemas.insert(DEFAULT_CHUNK_SCHEMA);
        }
        members.extend(schemas.into_iter().map(schema));
        for (oid, extension, name) in extensions::numbered(self.image) {
            self.add(object(PG_EXTENSION, oid), schema(name), NORMAL);
            for member in members.iter().filter(|_| extension.name == "timescaledb") {
                self.add(*member, object(PG_EXTENSION, oid), MEMBER);
            }
        }
    }

    /// Lets a view follow the primary keys on which its GROUP BY may rely. A needless row only postpones the view.
    fn add_grouped_keys(&mut self, view: AnyView<'_>) {
        // pg_get_viewdef reports a text that cannot be parsed.
        let Ok(query) = view_query::parse_query(&view.query.text) else { return };
        let clauses = grouped_columns(&query);
        for source in &view.query.sources {
            let Some(table) = self.image.catalog.table(source.relation) else { continue };
            for (at, key) in table.columns.keys.iter().enumerate().filter(|(_, key)| key.primary) {
                let relies_on_key = |names: &BTreeSet<String>| {
                    let grouped =
                        source.columns.iter().filter(|column| names.contains(&column.name));
                    let grouped: Vec<_> = grouped.map(|column| &column.stored).collect();
                    grouped.len() < source.columns.len()
                        && key.columns.iter().all(|stored| grouped.contains(&stored))
                };
                if clauses.iter().any(relies_on_key) {
                    self.add(rule(view.id), object(PG_CONSTRAINT, oid::of_key(table, at)), NORMAL);
                }
            }
        }
    }

    /// Lets jobs wait for the rows of all tables, also in a parallel restore.
    fn add_job_view(&mut self, view: JobView<'_>) {
        let trigger = object(PG_TRIGGER, view.oid());
        self.add(object(PG_CLASS, view.oid()), schema(view.schema()), NORMAL);
        self.add(trigger, object(PG_CLASS, view.oid()), AUTOMATIC);
        for table in self.image.catalog.tables() {
            self.add(trigger, relation(table.id), NORMAL);
        }
    }

    fn add_step(&mut self, step: LateStep<'_>) {
        let catalog = &self.image.catalog;
        let trigger = object(PG_TRIGGER, step.oid());
        self.add(trigger, relation(step.relation()), AUTOMATIC);
        let earlier: Vec<_> = match step {
            LateStep::Aggregate(cagg) => {
                let sources =
                    cagg.view.query.sources.iter().map(|source| relation(source.relation));
                for needed in sources.chain([rule(cagg.view.id), relation(cagg.cagg.store)]) {
                    self.add(trigger, needed, NORMAL);
                }
                self.add(relation(cagg.cagg.store), schema(&cagg.view.header.schema), NORMAL);
                catalog.cagg_stored_in(cagg.cagg.source).into_iter().collect()
            }
            // A retention policy must not drop chunks before the aggregates exist that keep their history.
            LateStep::Policies(table, _) => {
                catalog.caggs_of(table.id).chain(catalog.cagg_stored_in(table.id)).collect()
            }
        };
        for cagg in earlier {
            self.add(trigger, object(PG_TRIGGER, LateStep::Aggregate(cagg).oid()), NORMAL);
        }
    }
}

const fn object(class: i64, oid: i64) -> ObjectAddress {
    ObjectAddress(class, oid, 0)
}

fn schema(name: &str) -> ObjectAddress {
    object(PG_NAMESPACE, oid::of_schema(name))
}

fn relation(id: TableId) -> ObjectAddress {
    column(id, 0)
}

fn column(id: TableId, number: i64) -> ObjectAddress {
    ObjectAddress(PG_CLASS, oid::of_relation(id), number)
}

fn default(id: TableId, number: i64) -> ObjectAddress {
    object(PG_ATTRDEF, oid::of_default(oid::of_relation(id), number))
}

fn routine(id: TableId) -> ObjectAddress {
    object(PG_PROC, routine_oid(id).into())
}

fn rule(view: TableId) -> ObjectAddress {
    object(PG_REWRITE, oid::of_relation(view))
}

fn number_of(table: &Table, stored: &str) -> i64 {
    let position = table.columns.columns.iter().position(|column| column.stored_name() == stored);
    signed(position.expect("it is a column of the table") + 1)
}
