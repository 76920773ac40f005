//! The routines of users in `pg_proc`, and the functions that describe any routine.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{AclObject, Routine},
};
use hypertide_proto::routine::{
    DEFAULT_COST, DEFAULT_ROWS, ParallelSafety, ParameterMode, RoutineKind, RoutineVolatility,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::routine::value_type,
    parser::definition::routine::RoutineName,
    pg_types::catalog::{Procedure, catalog, variadic_element},
};

use super::{
    definitions::{default_tree, show_tree},
    dump::portable_text,
    functions::{number, text},
    oid::{self, SessionCatalog},
    roles::{self, access_lists},
    routines::{self, ProcedureRow, language_oid},
};
use crate::{
    routine_ddl::RoutineWriter,
    typed_row::signed,
    user_routines::{
        UserRoutines, routine_of_oid, routine_oid, standard_body::current_definition, type_oid,
    },
    user_types::domains::base_type,
    view_query::full_name,
};

type Values<'a> = &'a [ScalarValue];

/// Functions that take the place of their kernels in a database with routines of users.
pub const ROUTINE_NAME_FUNCTIONS: [&str; 3] = ["regprocin", "regprocout", "to_regproc"];

impl SessionCatalog {
    pub(super) fn user_routines(&self) -> UserRoutines<'_> {
        UserRoutines { image: &self.image, path: &self.path }
    }

    pub(super) fn user_routine(&self, oid: i64) -> Option<&Routine> {
        routine_of_oid(&self.catalog, oid.try_into().ok()?)
    }
}

pub(super) fn routine_row(image: &Image, routine: &Routine) -> ProcedureRow {
    let Routine { id, header, definition, .. } = routine;
    let attributes = &definition.attributes;
    let all = || definition.parameters.iter();
    let has_modes = all().any(|own| own.mode != ParameterMode::In);
    let defaults: Vec<&str> = all().filter_map(|own| own.default.as_deref()).collect();
    let array = all().find(|own| own.mode == ParameterMode::Variadic);
    let settings = attributes.settings.iter().map(|(name, value)| format!("{name}={value}"));
    let estimate = |text: &String| text.parse().expect("the statement has written a number");
    let rows = if definition.returns_set { DEFAULT_ROWS } else { 0.0 };
    ProcedureRow {
        oid: routine_oid(*id).into(),
        proname: header.name.clone(),
        pronamespace: oid::of_schema(&header.schema),
        proowner: roles::of_owner(image, &header.owner),
        prolang: definition
            .aggregate
            .as_ref()
            .map_or(language_oid(definition.language), |_| routines::INTERNAL),
        procost: attributes.cost.as_ref().map_or(DEFAULT_COST, estimate),
        prorows: attributes.rows.as_ref().map_or(rows, estimate),
        provariadic: array
            .and_then(|own| variadic_element(type_oid(own.declared)))
            .map_or(0, i64::from),
        prokind: match definition.kind {
            RoutineKind::Function => 'f',
            RoutineKind::Procedure => 'p',
            RoutineKind::Aggregate => 'a',
        },
        prosecdef: attributes.is_security_definer,
        proleakproof: attributes.is_leakproof,
        proisstrict: attributes.is_strict,
        proretset: definition.returns_set,
        provolatile: match attributes.volatility {
            RoutineVolatility::Immutable => 'i',
            RoutineVolatility::Stable => 's',
            RoutineVolatility::Volatile => 'v',
        },
        proparallel: match attributes.parallel {
            ParallelSafety::Safe => 's',
            ParallelSafety::Restricted => 'r',
            ParallelSafety::Unsafe => 'u',
        },
        pronargs: signed(definition.inputs().count()),
        pronargdefaults: signed(defaults.len()),
        prorettype: type_oid(definition.result).into(),
        proargtypes: definition.input_types().map(|own| type_oid(own).into()).collect(),
        proallargtypes: has_modes.then(|| all().map(|own| type_oid(own.declared).into()).collect()),
        proargmodes: has_modes.then(|| all().map(|own| mode_letter(own.mode)).collect()),
        proargnames: all()
            .any(|own| !own.name.is_empty())
            .then(|| all().map(|own| own.name.clone()).collect()),
        proargdefaults: (!defaults.is_empty()).then(|| defaults.join(", ")),
        prosrc: if definition.has_standard_body { String::new() } else { definition.body.clone() },
        prosqlbody: definition.has_standard_body.then(|| definition.body.clone()),
        proconfig: (!attributes.settings.is_empty()).then(|| settings.collect()),
        proacl: access_lists::changed_list(image, &AclObject::Routine(*id)),
    }
}

const fn mode_letter(mode: ParameterMode) -> char {
    match mode {
        ParameterMode::In => 'i',
        ParameterMode::Out => 'o',
        ParameterMode::InOut => 'b',
        ParameterMode::Variadic => 'v',
        ParameterMode::Table => 't',
    }
}

/// Describes the routine whose OID is the first value. Its defaults get their normal form if the description shows them.
fn describe(
    relations: &SessionCatalog,
    values: Values<'_>,
    shows_defaults: bool,
    built_in: impl FnOnce(&Procedure) -> Option<String>,
    own: impl FnOnce(&Routine, RoutineWriter<'_>) -> Option<String>,
) -> Result<Option<String>, Error> {
    let Some(oid) = number(values, 0) else { return Ok(None) };
    let Some(routine) = relations.user_routine(oid) else {
        return Ok(routines::procedure(relations, oid).and_then(built_in));
    };
    let mut definition = Arc::unwrap_or_clone(current_definition(&relations.catalog, routine));
    for parameter in definition.parameters.iter_mut().filter(|_| shows_defaults) {
        if let Some(text) = &mut parameter.default {
            let pg_type = base_type(&relations.catalog, value_type(parameter.declared));
            *text = show_tree(relations, &default_tree(text, pg_type), 0, false)?;
        }
    }
    let type_name = &|own| relations.user_routines().type_name(own);
    Ok(own(routine, RoutineWriter { definition: &definition, type_name }))
}

/// `pg_get_function_arguments` and `pg_get_function_identity_arguments`.
pub(super) fn arguments<const WITH_DEFAULTS: bool>(
    relations: &SessionCatalog,
    values: Values<'_>,
) -> Result<Option<String>, Error> {
    let built_in = |known: &Procedure| Some(routines::arguments(known, WITH_DEFAULTS));
    describe(relations, values, WITH_DEFAULTS, built_in, |_, writer| {
        Some(writer.write_parameters(WITH_DEFAULTS))
    })
}

/// `pg_get_function_arg_default`.
pub(super) fn argument_default(
    relations: &SessionCatalog,
    values: Values<'_>,
) -> Result<Option<String>, Error> {
    let Some(at) = number(values, 1).and_then(|own| usize::try_from(own - 1).ok()) else {
        return Ok(None);
    };
    describe(
        relations,
        values,
        true,
        |known| routines::default_text(known, at),
        |_, writer| writer.definition.parameters.get(at)?.default.clone(),
    )
}

/// `pg_get_function_result`.
pub(super) fn result(
    relations: &SessionCatalog,
    values: Values<'_>,
) -> Result<Option<String>, Error> {
    describe(
        relations,
        values,
        false,
        |known| Some(routines::result(known)),
        |_, writer| writer.write_result(),
    )
}

/// `pg_get_function_sqlbody`.
pub(super) fn standard_body(
    relations: &SessionCatalog,
    values: Values<'_>,
) -> Result<Option<String>, Error> {
    let routine = number(values, 0).and_then(|oid| relations.user_routine(oid));
    let Some(routine) = routine.filter(|own| own.definition.has_standard_body) else {
        return Ok(None);
    };
    portable_text::of_expression(relations, &relations.binder.deparse_body(routine)?).map(Some)
}

/// `pg_get_functiondef`.
pub(super) fn definition(
    relations: &SessionCatalog,
    values: Values<'_>,
) -> Result<Option<String>, Error> {
    let routine = number(values, 0).and_then(|oid| relations.user_routine(oid));
    if let Some(Routine { header, .. }) = routine.filter(|own| own.definition.aggregate.is_some()) {
        return Err(Error::of("42809", format!("\"{}\" is an aggregate function", header.name)));
    }
    let body = standard_body(relations, values)?;
    describe(
        relations,
        values,
        true,
        |known| Some(routines::definition(known)),
        |routine, writer| {
            let mut definition = writer.definition.clone();
            definition.body = body.unwrap_or(definition.body);
            let rest = RoutineWriter { definition: &definition, type_name: writer.type_name }
                .write_definition();
            let kind = definition.kind.noun().to_ascii_uppercase();
            let name = full_name(&routine.header.schema, &routine.header.name);
            Some(format!("CREATE OR REPLACE {kind} {name}{rest}\n"))
        },
    )
}

/// `pg_function_is_visible`.
pub(super) fn is_visible(relations: &SessionCatalog, values: Values<'_>) -> Option<bool> {
    let oid = number(values, 0)?;
    let own = relations.user_routine(oid).map(|own| relations.user_routines().is_visible(own));
    own.or_else(|| routines::procedure(relations, oid).map(|_| true))
}

/// Returns any routine as a value of `regprocedure`.
pub(super) fn signature(relations: &SessionCatalog, oid: i64) -> Option<String> {
    let own = relations.user_routine(oid).map(|own| relations.user_routines().signature(own));
    own.or_else(|| routines::procedure(relations, oid).map(routines::signature))
}

/// Finds a user's routine by a value of `regprocedure`.
pub(super) fn find_signature<'a>(relations: &'a SessionCatalog, text: &str) -> Option<&'a Routine> {
    let mut name = RoutineName::of_text(text).ok()?;
    name.parameters.as_mut()?.iter_mut().for_each(|own| own.mode = Some(ParameterMode::In));
    relations.user_routines().find(&name).ok()
}

/// Returns the OIDs of all routines that a name finds.
fn named_oids(relations: &SessionCatalog, schema: Option<&str>, name: &str) -> Vec<u32> {
    let own = relations.user_routines().named(schema, name).into_iter();
    let own = own.filter(|own| schema.is_some() || relations.user_routines().is_visible(own));
    let listed = relations
        .routines
        .iter()
        .map(|listed| &listed.procedure)
        .filter(|known| known.name == name);
    let built_in = catalog().procedures(name).iter().chain(listed);
    let built_in = built_in.filter(|known| schema.is_none_or(|schema| schema == known.schema()));
    own.map(|own| routine_oid(own.id)).chain(built_in.map(|known| known.oid)).collect()
}

/// `regprocin(text)`.
pub(super) fn name_in(
    relations: &SessionCatalog,
    values: Values<'_>,
) -> Result<Option<i64>, Error> {
    let Some(text) = text(values, 0) else { return Ok(None) };
    if let Some(oid) = text.parse::<u32>().ok().or((text == "-").then_some(0)) {
        return Ok(Some(oid.into()));
    }
    let (schema, name) = oid::split(&text);
    match named_oids(relations, schema.as_deref(), &name).as_slice() {
        [oid] => Ok(Some((*oid).into())),
        [] => Err(Error::of("42883", format_args!("function \"{text}\" does not exist"))),
        _ => Err(Error::of("42725", format_args!("more than one function named \"{text}\""))),
    }
}

/// `regprocout(regproc)`.
pub(super) fn name_out(relations: &SessionCatalog, values: Values<'_>) -> Option<String> {
    super::object_names::write(values, |oid| {
        let (schema, name) = match relations.user_routine(oid) {
            Some(Routine { header, .. }) => (header.schema.as_str(), header.name.as_str()),
            None => {
                routines::procedure(relations, oid).map(|known| (known.schema(), known.name))?
            }
        };
        let is_unique = named_oids(relations, None, name).into_iter().map(i64::from).eq([oid]);
        Some(if is_unique { oid::quoted(name) } else { full_name(schema, name) })
    })
}
