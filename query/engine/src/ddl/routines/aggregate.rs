//! Checks the options of CREATE AGGREGATE, and finds the functions that they name.

use hypertide_meta::catalog::TEMP_SCHEMA;
use hypertide_proto::routine::{
    AggregateDefinition, ParameterMode, RoutineAttributes, RoutineDefinition, RoutineKind,
    RoutineLanguage, RoutineParameter, RoutineType, RoutineVolatility, SupportFunction,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::routine::value_type,
    functions::{find_function, io::read_constant},
    parser::{definition::routine::AggregateOptions, table_name},
    pg_types::{
        catalog::{
            ProcedureKind, catalog, determines_type, format_type, is_polymorphic, is_pseudo,
            overload::{
                CallSignature, GivenArguments, RankedSignature, choose_signature, polymorphic_types,
            },
        },
        pg_type::{Oid, PgType},
    },
};
use hypertide_system_catalog::{
    user_routines::{aggregates::SupportProperties, type_oid},
    user_types::read_labels,
};
use sqlparser::ast::ObjectName;

use crate::session::Frame;

/// A function that an option may mean.
struct SupportCandidate {
    function: SupportFunction,
    arguments: Vec<Oid>,
    result: PgType,
}

/// Returns the definition of an aggregate with these parameters.
pub(super) fn define_aggregate(
    frame: &Frame,
    parameters: Vec<RoutineParameter>,
    options: &AggregateOptions,
) -> Result<RoutineDefinition, Error> {
    let missing = |option| Error::of("42P13", format!("aggregate {option} must be specified"));
    let state = frame
        .user_routines()
        .resolve_type(options.state.as_ref().ok_or_else(|| missing("stype"))?)?;
    if parameters.iter().any(|own| own.mode != ParameterMode::In) {
        return Err(Error::unsupported("an aggregate with an output or a VARIADIC parameter"));
    }
    let state_type = check_type(value_type(state))?;
    let inputs = parameters.iter().map(|own| match own.declared {
        RoutineType::Row(_) => Ok(PgType::of(type_oid(own.declared))),
        RoutineType::Oid(oid) => check_type(PgType::of(oid)),
    });
    let types: Vec<PgType> =
        std::iter::once(Ok(state_type)).chain(inputs).collect::<Result<_, _>>()?;
    if is_polymorphic(state_type.oid)
        && !types.iter().skip(1).any(|own| determines_type(own.oid, state_type.oid))
    {
        return Err(Error::of("42P13", "cannot determine transition data type"));
    }
    let find_step = |name: &ObjectName, given: &[PgType]| match find_support(frame, name, given)? {
        (function, result) if result == state_type => Ok(function),
        _ => Err(Error::of(
            "42804",
            format!("return type of function {name} is not {}", format_type(state_type)),
        )),
    };
    let transition =
        find_step(options.transition.as_ref().ok_or_else(|| missing("sfunc"))?, &types)?;
    let final_types = types.split_at(if options.has_final_extra { types.len() } else { 1 }).0;
    let finalizer = options
        .finalizer
        .as_ref()
        .map(|name| find_support(frame, name, final_types))
        .transpose()?;
    let aggregate = AggregateDefinition {
        transition,
        state,
        state_bytes: options.state_bytes,
        initial_state: options.initial_state.clone(),
        finalizer: finalizer.map(|(function, _)| function),
        has_final_extra: options.has_final_extra,
        combiner: options
            .combiner
            .as_ref()
            .map(|name| find_step(name, &[state_type; 2]))
            .transpose()?,
    };
    check_states(frame, &aggregate, types.get(1).copied())?;
    Ok(RoutineDefinition {
        kind: RoutineKind::Aggregate,
        parameters,
        result: finalizer.map_or(state, |(_, result)| RoutineType::Oid(result.oid)),
        returns_set: false,
        language: RoutineLanguage::PlPgSql,
        body: String::new(),
        has_standard_body: false,
        attributes: RoutineAttributes {
            volatility: RoutineVolatility::Immutable,
            ..RoutineAttributes::default()
        },
        aggregate: Some(Box::new(aggregate)),
    })
}

/// Returns the error for a statement that only functions have.
pub(super) fn not_a_function(name: &str) -> Error {
    Error::of("42809", format_args!("\"{name}\" is an aggregate function"))
}

fn check_type(own: PgType) -> Result<PgType, Error> {
    match is_pseudo(own) && !is_polymorphic(own.oid) {
        true => Err(Error::unsupported(format!("type {} in an aggregate", format_type(own)))),
        false => Ok(own),
    }
}

/// Refuses an aggregate that has no first state, or that could never pass its last one to FINALFUNC.
fn check_states(
    frame: &Frame,
    own: &AggregateDefinition,
    first_argument: Option<PgType>,
) -> Result<(), Error> {
    let types = frame.user_types();
    let is_strict = |function| SupportProperties::of(&types.image.catalog, function).is_strict;
    if own.has_final_extra && own.finalizer.is_some_and(is_strict) {
        return Err(Error::of(
            "42P13",
            "final function with extra arguments must not be declared STRICT",
        ));
    }
    let state = types.base_type(value_type(own.state));
    match &own.initial_state {
        Some(text) if !is_polymorphic(state.oid) => {
            let value = read_constant(state, text, frame.text_style(), 0)?;
            read_labels(value.to_array()?, types.enum_definition(state).as_ref()).map(drop)
        }
        None if is_strict(own.transition)
            && first_argument.is_none_or(|own| types.base_type(own).oid != state.oid) =>
        {
            Err(Error::of(
                "42P13",
                "a strict transition function needs an initial value or an input of the state's type",
            ))
        }
        _ => Ok(()),
    }
}

/// Finds the function for arguments of these types, and the type of its result.
fn find_support(
    frame: &Frame,
    name: &ObjectName,
    types: &[PgType],
) -> Result<(SupportFunction, PgType), Error> {
    let types: Vec<PgType> = types.iter().map(|own| frame.user_types().base_type(*own)).collect();
    let mut candidates = list_candidates(frame, name)?;
    let signatures = candidates.iter().enumerate().map(|(at, own)| RankedSignature {
        signature: CallSignature { types: &own.arguments, names: &[], defaults: 0, variadic: 0 },
        rank: (0, at),
    });
    let given = GivenArguments { types: &types, names: &[], is_variadic: false };
    let (at, _) = choose_signature(&name.to_string(), &signatures.collect::<Vec<_>>(), given)?;
    let SupportCandidate { function, arguments, mut result } = candidates.swap_remove(at);
    let is_usable = match function {
        SupportFunction::BuiltIn(oid) => {
            catalog().procedure(oid).and_then(|own| find_function(own.kernel)).is_some()
        }
        SupportFunction::Routine(id) => {
            let routine =
                frame.user_routines().image.catalog.routine(id).expect("it was found there");
            frame.rights.check_execute(routine)?;
            routine.header.schema != TEMP_SCHEMA
        }
    };
    if !is_usable {
        return Err(Error::unsupported(format_args!("function {name} in an aggregate")));
    }
    let oids: Vec<Oid> = types.iter().map(|own| own.oid).collect();
    if oids != arguments
        && let Some(resolve) = polymorphic_types(&oids, &arguments)
    {
        result = PgType::of(resolve(result.oid)?);
    }
    Ok((function, check_type(result)?))
}

fn list_candidates(frame: &Frame, name: &ObjectName) -> Result<Vec<SupportCandidate>, Error> {
    let (schema, name) = table_name(name)?;
    let built_in = catalog().procedures(&name).iter().filter(|own| {
        own.kind == ProcedureKind::Function
            && !own.returns_set
            && schema.as_ref().is_none_or(|schema| schema == own.schema())
    });
    let built_in = built_in.map(|own| SupportCandidate {
        function: SupportFunction::BuiltIn(own.oid),
        arguments: own.arguments.clone(),
        result: PgType::of(own.result),
    });
    let mut routines = frame.user_routines().named(schema.as_deref(), &name);
    routines
        .retain(|own| own.definition.kind == RoutineKind::Function && !own.definition.returns_set);
    let base_oid = |declared| frame.user_types().base_type(PgType::of(type_oid(declared))).oid;
    let routines = routines.into_iter().map(|own| SupportCandidate {
        function: SupportFunction::Routine(own.id),
        arguments: own.definition.input_types().map(base_oid).collect(),
        result: value_type(own.definition.result),
    });
    Ok(built_in.chain(routines).collect())
}
