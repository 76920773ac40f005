//! The functions and procedures that users define, as a session names them.

pub mod aggregates;
mod calls;
pub mod standard_body;

use hypertide_meta::{
    Image,
    catalog::{Catalog, Relation, Routine, StoredText, TEMP_SCHEMA},
};
use hypertide_proto::{
    ids::TableId,
    routine::{ParameterMode, RoutineKind, RoutineType},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::routine::{RowFields, UserRoutine},
    functions::quote_identifier,
    parser::{
        definition::routine::{RoutineName, WrittenType, called_names},
        table_name,
    },
    pg_types::{
        catalog::catalog as built_in,
        pg_type::PgType,
        type_names::{innermost_type, written_name},
    },
};

use super::{
    columns::ColumnDescription, search_path::SearchPath, user_types::UserTypes,
    view_query::full_name,
};

/// First OID of row types, first OID of routines, and the size of both ranges.
pub(crate) const ROW_TYPES: u32 = 2_100_000_000;
const ROUTINES: u32 = ROW_TYPES + OID_COUNT;
const OID_COUNT: u32 = 23_000_000;

/// The routines of a catalog image under a search path.
#[derive(Clone, Copy, Debug)]
pub struct UserRoutines<'a> {
    pub image: &'a Image,
    pub path: &'a SearchPath,
}

impl<'a> UserRoutines<'a> {
    /// Finds the routines of a name; without `schema`, in the order of the search path, which never finds temporary ones.
    pub fn named(self, schema: Option<&str>, name: &str) -> Vec<&'a Routine> {
        let mut found: Vec<_> = self.image.catalog.routines_named(name).collect();
        if !found.is_empty() {
            let mut path =
                schema.map_or_else(|| self.path.existing(self.image, false), |schema| vec![schema]);
            path.retain(|own| schema.is_some() || *own != TEMP_SCHEMA);
            let position =
                |routine: &&Routine| path.iter().position(|own| *own == routine.header.schema);
            found.retain(|routine| position(routine).is_some());
            found.sort_by_key(position);
        }
        found
    }

    /// Finds the routine that a statement names.
    pub fn find(self, wanted: &RoutineName) -> Result<&'a Routine, Error> {
        let (schema, name) = table_name(&wanted.name)?;
        let noun = wanted.kind.map_or("routine", RoutineKind::noun);
        let mut found = self.named(schema.as_deref(), &name);
        found.retain(|routine| schema.is_some() || self.is_first(routine));
        let name = schema.map_or(name.clone(), |schema| format!("{schema}.{name}"));
        // GRANT and ALTER also name an aggregate as a function.
        let has_kind = |routine: &Routine| {
            wanted.kind.is_none_or(|kind| {
                kind == routine.definition.kind
                    || (kind, routine.definition.kind)
                        == (RoutineKind::Function, RoutineKind::Aggregate)
            })
        };
        let mut missing = format!("could not find a {noun} named \"{name}\"");
        if let Some(parameters) = &wanted.parameters {
            let inputs = parameters.iter().filter(|own| own.mode != Some(ParameterMode::Out));
            let types: Vec<_> =
                inputs.map(|own| self.resolve_type(&own.written)).collect::<Result<_, _>>()?;
            let may_list_all = wanted.kind != Some(RoutineKind::Function)
                && parameters.iter().all(|own| own.mode.is_none());
            found.retain(|Routine { definition, .. }| {
                let all = definition.parameters.iter().map(|own| &own.declared);
                definition.input_types().eq(types.iter().copied())
                    || (may_list_all && all.eq(&types))
            });
            let types: Vec<_> = types.into_iter().map(|own| self.type_name(own)).collect();
            let call = format!("{name}({})", types.join(", "));
            if !found.is_empty() && !found.iter().copied().any(has_kind) {
                let article = if wanted.kind == Some(RoutineKind::Aggregate) { "an" } else { "a" };
                return Err(Error::of("42809", format_args!("{call} is not {article} {noun}")));
            }
            missing = format!("{noun} {call} does not exist");
        }
        found.retain(|routine| has_kind(routine));
        match found.as_slice() {
            [only] => Ok(only),
            [] => Err(Error::of("42883", missing)),
            _ => Err(Error::of("42725", format_args!("{noun} name \"{name}\" is not unique"))
                .with_hint(format_args!(
                    "Specify the argument list to select the {noun} unambiguously."
                ))),
        }
    }

    /// Returns the type that a signature names.
    pub fn resolve_type(self, written: &WrittenType) -> Result<RoutineType, Error> {
        match written {
            WrittenType::Named(name) => {
                self.types().named_type(name).map(|own| RoutineType::Oid(own.oid)).or_else(
                    |error| {
                        let parts = written_name(name);
                        let (schema, table) = match parts.as_slice() {
                            [table] => (None, table),
                            [schema, table] => (Some(schema.as_str()), table),
                            _ => return Err(error),
                        };
                        let relation = self.find_relation(schema, table);
                        if relation.is_none() && self.types().has_row_type(schema, table) {
                            return Err(Error::unsupported("the row type of a system relation")
                                .with_hint("List its columns with RETURNS TABLE."));
                        }
                        let row = RoutineType::Row(relation.ok_or(error)?.id());
                        (innermost_type(name) == name)
                            .then_some(row)
                            .ok_or_else(|| Error::unsupported("an array of a row type"))
                    },
                )
            }
            WrittenType::OfColumn(relation, column) => {
                let (schema, name) = table_name(relation)?;
                let relation = self
                    .find_relation(schema.as_deref(), &name)
                    .ok_or_else(|| Error::no_relation(&name))?;
                let found =
                    ColumnDescription::all(relation).into_iter().find(|own| own.name == column);
                Ok(RoutineType::Oid(
                    found
                        .ok_or_else(|| hypertide_sql::Error::no_column(column, &name))?
                        .declared_type()
                        .oid,
                ))
            }
        }
    }

    /// Returns true if its name and input types alone find a routine.
    pub(crate) fn is_visible(self, routine: &Routine) -> bool {
        let mut rivals = built_in().procedures(&routine.header.name).iter();
        let types = routine.definition.input_types().map(type_oid);
        self.is_first(routine)
            && !rivals.any(|own| {
                own.schema() == "pg_catalog" && types.clone().eq(own.arguments.iter().copied())
            })
    }

    /// Returns the name of a routine, with its schema if it needs one.
    pub(crate) fn shown_name(self, routine: &Routine) -> String {
        match self.is_visible(routine) {
            true => quote_identifier(&routine.header.name).into_owned(),
            false => full_name(&routine.header.schema, &routine.header.name),
        }
    }

    /// Returns a routine as a value of `regprocedure`, such as `f(integer,text)`.
    pub fn signature(self, routine: &Routine) -> String {
        let types: Vec<_> =
            routine.definition.input_types().map(|own| self.type_name(own)).collect();
        format!("{}({})", self.shown_name(routine), types.join(","))
    }

    /// Returns the name of a type, with its schema if it needs one.
    pub fn type_name(self, declared: RoutineType) -> String {
        match declared {
            RoutineType::Oid(oid) => self.types().shown_name(PgType::of(oid)),
            RoutineType::Row(id) => {
                let relation = row_relation(&self.image.catalog, id);
                let name = relation.name();
                match self.path.schema_of(self.image, name) == Some(relation.schema())
                    && built_in().type_named(name).is_none()
                {
                    true => quote_identifier(name).into_owned(),
                    false => full_name(relation.schema(), name),
                }
            }
        }
    }

    /// Describes a routine for the binder.
    pub fn describe(self, routine: &Routine) -> UserRoutine {
        let row_types =
            row_types(routine).map(|id| (id, fields_of(row_relation(&self.image.catalog, id))));
        UserRoutine {
            id: routine.id,
            schema: routine.header.schema.clone(),
            name: routine.header.name.clone(),
            definition: std::sync::Arc::clone(&routine.definition),
            row_types: row_types.collect(),
        }
    }

    /// Returns the fields of the row type of a table or view.
    pub fn row_fields(self, schema: Option<&str>, name: &str) -> Option<RowFields> {
        self.find_relation(schema, name).map(fields_of)
    }

    /// Returns true if the path has the routine, and none with its name and input types before it.
    fn is_first(self, routine: &Routine) -> bool {
        let mut named = self.named(None, &routine.header.name).into_iter();
        let first =
            named.find(|own| own.definition.input_types().eq(routine.definition.input_types()));
        first.is_some_and(|first| first.id == routine.id)
    }

    fn find_relation(self, schema: Option<&str>, name: &str) -> Option<Relation<'a>> {
        let catalog = &self.image.catalog;
        let found =
            catalog.relation_named(schema.or_else(|| self.path.schema_of(self.image, name))?, name);
        found.filter(|own| {
            !matches!(own, Relation::Sequence(_)) && catalog.cagg_stored_in(own.id()).is_none()
        })
    }

    const fn types(self) -> UserTypes<'a> {
        UserTypes { image: self.image, path: self.path }
    }
}

/// Returns the OID of a routine in `pg_proc`.
pub(crate) const fn routine_oid(id: TableId) -> u32 {
    ROUTINES + (id.0 % OID_COUNT as u64) as u32
}

/// Returns the routine of the scope with this OID.
pub fn routine_of_oid(catalog: &Catalog, oid: u32) -> Option<&Routine> {
    (oid >= ROUTINES).then(|| catalog.routines().find(|routine| routine_oid(routine.id) == oid))?
}

/// Returns the OID of a type in `pg_type`.
pub const fn type_oid(declared: RoutineType) -> u32 {
    match declared {
        RoutineType::Oid(oid) => oid,
        RoutineType::Row(id) => routine_oid(id) - OID_COUNT,
    }
}

/// Returns the relations whose row types a signature has.
pub(crate) fn row_types(routine: &Routine) -> impl Iterator<Item = TableId> {
    routine.definition.used_types().filter_map(|used| match used {
        RoutineType::Row(id) => Some(id),
        RoutineType::Oid(_) => None,
    })
}

pub(super) fn row_relation(catalog: &Catalog, id: TableId) -> Relation<'_> {
    catalog.relation(id).expect("the catalog keeps the row types of routines")
}

/// Returns the texts of all relations, routines and domains.
pub fn all_texts(catalog: &Catalog) -> Vec<StoredText> {
    let ids = catalog.relations().map(Relation::id).chain(catalog.routines().map(|own| own.id));
    ids.chain(catalog.user_types().map(|own| own.id))
        .flat_map(|id| catalog.stored_texts(id))
        .collect()
}

/// Returns the routines whose names a stored text calls, with all their overloads.
pub fn named_routines<'a>(catalog: &'a Catalog, text: &str) -> Vec<&'a Routine> {
    // A text that this version cannot read is older than routines.
    let names =
        catalog.all_routines().next().and_then(|_| called_names(text).ok()).into_iter().flatten();
    let named = names.flat_map(|called| {
        catalog.routines_named(&called.name).filter(move |own| own.header.schema == called.schema)
    });
    named.collect()
}

fn fields_of(relation: Relation<'_>) -> RowFields {
    let columns = ColumnDescription::all(relation);
    columns.into_iter().map(|own| (own.name.to_owned(), own.pg_type)).collect()
}
