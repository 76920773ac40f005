//! Overload resolution: finds the function or operator that a call means, by PostgreSQL's rules.
//!
//! 1. Candidates are the entries of this name that can take this number of arguments. An exact match of all types wins.
//! 2. `name(x)` with the name of a type is a cast, unless the cast needs a function.
//! 3. Candidates that the arguments reach by implicit casts remain. `Selection` chooses the best of several.

use std::borrow::Cow;

use super::{
    ArgumentSource, CastContext, CastMethod, OperatorEntry, Procedure, Resolution, ResolvedCall,
    ResolvedFunction, cast, catalog,
    overload::{ArgumentPlaces, CallSignature, GivenArguments},
    polymorphic::Bindings,
    selection::{Candidate, NoMatch, select},
};
use crate::{
    Error,
    pg_types::pg_type::{Oid, PgType},
};

const UNKNOWN: Oid = PgType::UNKNOWN.oid;

/// Finds the operator for these operands. A prefix operator has no left one.
pub fn resolve_operator(
    name: &str,
    left: Option<PgType>,
    right: PgType,
) -> Resolution<(&'static OperatorEntry, ResolvedCall)> {
    let operands: Vec<PgType> = left.into_iter().chain([right]).collect();
    let given: Vec<Oid> = operands.iter().map(|operand| operand.oid).collect();
    let entries = || {
        let same_kind = |entry: &&OperatorEntry| (entry.left != 0) == left.is_some();
        catalog().operators(name).iter().filter(same_kind)
    };
    // An unknown operand is first taken for one of the other operand's type.
    let known = given.iter().copied().find(|oid| *oid != UNKNOWN).unwrap_or(UNKNOWN);
    let assumed: Vec<Oid> =
        given.iter().map(|oid| if *oid == UNKNOWN { known } else { *oid }).collect();
    let found = match entries().find(|entry| entry.procedure.arguments == assumed) {
        Some(entry) => Ok(entry),
        None => {
            let candidate = |entry: &'static OperatorEntry| Candidate {
                item: entry,
                types: Cow::from(&entry.procedure.arguments),
            };
            select(&given, entries().map(candidate).collect()).map(|chosen| chosen.item)
        }
    };
    let entry = found.map_err(|reason| no_operator(reason, name, left, right))?;
    let matched = Match { procedure: entry.procedure, positions: None, expanded: false };
    let call = resolved_call(&matched, &entry.procedure.arguments, &operands)?;
    Ok((entry, call))
}

fn no_operator(reason: NoMatch, name: &str, left: Option<PgType>, right: PgType) -> Error {
    let left_title = left.map(|left| format!("{} ", cast::title(left.oid))).unwrap_or_default();
    let call = format!("{left_title}{name} {}", cast::title(right.oid));
    let (types, casts) = match left {
        Some(_) => ("types", "explicit type casts"),
        None => ("type", "an explicit type cast"),
    };
    match reason {
        NoMatch::Several => Error::of("42725", format_args!("operator is not unique: {call}"))
            .with_hint(several_candidates("operator")),
        NoMatch::None => Error::of("42883", format_args!("operator does not exist: {call}"))
            .with_hint(format_args!(
                "No operator matches the given name and argument {types}. \
                 You might need to add {casts}."
            )),
    }
}

/// Finds the function for these arguments.
///
/// `names` are the names of the last arguments, for those written as `name => value`. `variadic` is true if the last
/// argument is marked with VARIADIC.
pub fn resolve_function(
    name: &str,
    arguments: &[PgType],
    names: &[&str],
    variadic: bool,
) -> Resolution<ResolvedFunction> {
    let twice = names
        .iter()
        .enumerate()
        .find(|(at, name)| names.iter().take(*at).any(|other| other == *name));
    if let Some((_, name)) = twice {
        return Err(Error::of(
            "42601",
            format_args!("argument name \"{name}\" used more than once"),
        ));
    }
    let given: Vec<Oid> = arguments.iter().map(|argument| argument.oid).collect();
    let mut candidates: Vec<Candidate<Match>> = catalog()
        .callable_procedures(name)
        .iter()
        .filter_map(|procedure| {
            candidate(procedure, GivenArguments { types: arguments, names, is_variadic: variadic })
        })
        .collect();
    // A time of unknown type stays a timestamp: the forms for UUIDs would make the call ambiguous.
    if name == "time_bucket" && !given.contains(&PgType::UUID.oid) {
        candidates.retain(|candidate| !candidate.types.contains(&PgType::UUID.oid));
    }
    // The accessors of summaries must not make `stddev($1)` ambiguous.
    let is_built_in = |one: &Candidate<Match>| one.item.procedure.schema() == "pg_catalog";
    if candidates.iter().any(is_built_in) && given.iter().all(|oid| *oid == UNKNOWN) {
        candidates.retain(is_built_in);
    }
    prefer_plain(&mut candidates);
    let found = match candidates.iter().position(|candidate| *candidate.types == *given) {
        Some(at) => Ok(candidates.swap_remove(at)),
        None => {
            if let ([argument], [], false) = (arguments, names, variadic)
                && let Some(target) = cast_target(name, *argument)
            {
                return Ok(ResolvedFunction::Cast(target));
            }
            select(&given, candidates)
        }
    };
    let Candidate { item, types } =
        found.map_err(|reason| no_function(reason, name, arguments, names))?;
    if variadic && item.procedure.variadic == cast::ANY {
        let last = arguments.last().and_then(|last| catalog().element_of(*last));
        last.ok_or_else(|| Error::of("42804", "VARIADIC argument must be an array"))?;
    }
    resolved_call(&item, &types, arguments).map(ResolvedFunction::Call)
}

pub(super) fn no_function(
    reason: NoMatch,
    name: &str,
    arguments: &[PgType],
    names: &[&str],
) -> Error {
    let positional = arguments.len().saturating_sub(names.len());
    let argument = |(at, argument): (usize, &PgType)| {
        let title = cast::title(argument.oid);
        match at.checked_sub(positional).and_then(|at| names.get(at)) {
            Some(name) => format!("{name} => {title}"),
            None => title,
        }
    };
    let arguments: Vec<String> = arguments.iter().enumerate().map(argument).collect();
    let call = format_args!("{name}({})", arguments.join(", "));
    match reason {
        NoMatch::Several => Error::of("42725", format_args!("function {call} is not unique"))
            .with_hint(several_candidates("function")),
        NoMatch::None => Error::of("42883", format_args!("function {call} does not exist"))
            .with_hint(no_candidate(name)),
    }
}

/// Returns the hint for a call that no function takes: the nearest name if there is no function of this one.
fn no_candidate(name: &str) -> String {
    let names = catalog().all_procedures().iter().map(|procedure| procedure.name);
    let is_unknown = catalog().callable_procedures(name).is_empty();
    match is_unknown.then(|| crate::nearest_name(name, names)).flatten() {
        Some(nearest) => format!("Perhaps you meant to call the function \"{nearest}\"."),
        None => "No function matches the given name and argument types. \
                 You might need to add explicit type casts."
            .to_owned(),
    }
}

/// Returns the hint for a call that several functions or operators take equally well.
fn several_candidates(kind: &str) -> String {
    format!("Could not choose a best candidate {kind}. You might need to add explicit type casts.")
}

/// A function that can take the number and names of a call's arguments.
struct Match {
    procedure: &'static Procedure,
    /// For calls with names: position of the parameter that each argument is for.
    positions: Option<Vec<usize>>,
    /// True if the last arguments are elements of the VARIADIC array.
    expanded: bool,
}

/// Returns a function with the type that it wants for each argument; `None` if it cannot take the arguments.
fn candidate(procedure: &'static Procedure, given: GivenArguments<'_>) -> Option<Candidate<Match>> {
    let (ArgumentPlaces { positions, expanded }, types) =
        CallSignature::of(procedure).place(given)?;
    Some(Candidate { item: Match { procedure, positions, expanded }, types })
}

/// Removes functions that take the arguments as elements of an array if another one takes arguments of the same types
/// as they are.
fn prefer_plain(candidates: &mut Vec<Candidate<Match>>) {
    if !candidates.iter().any(|candidate| candidate.item.expanded) {
        return;
    }
    let plain = candidates.iter().filter(|candidate| !candidate.item.expanded);
    let plain: Vec<Cow<'static, [Oid]>> = plain.map(|candidate| candidate.types.clone()).collect();
    candidates.retain(|candidate| !candidate.item.expanded || !plain.contains(&candidate.types));
}

/// Returns the type with this name if `name(argument)` is a cast: from an unknown literal, or where values stay the
/// same or go through their text.
fn cast_target(name: &str, argument: PgType) -> Option<PgType> {
    let target = PgType::of(catalog().type_named(name)?.oid);
    let method = cast::method(argument.oid, target.oid, CastContext::Explicit);
    let is_cast = match method {
        _ if argument.oid == UNKNOWN => true,
        // text(record) does not exist, although records can be cast to text.
        Some(CastMethod::Text) => argument.oid != PgType::RECORD.oid,
        Some(CastMethod::Relabel) => true,
        _ => false,
    };
    is_cast.then_some(target)
}

/// Replaces polymorphic types and puts the arguments into the order of the parameters. `types` are the declared types
/// for the arguments as written.
fn resolved_call(matched: &Match, types: &[Oid], given: &[PgType]) -> Resolution<ResolvedCall> {
    let &Match { procedure, ref positions, expanded } = matched;
    let oids: Vec<Oid> = given.iter().map(|argument| argument.oid).collect();
    let bindings = Bindings::new(&oids, types).unwrap_or_default();
    // Functions of records take composite values as they are.
    let composite = given.iter().copied().find(|own| own.is_composite());
    let wanted = |(declared, given): (&Oid, &PgType)| match *declared {
        cast::ANY if *given == PgType::UNKNOWN => Ok(PgType::TEXT),
        cast::ANY => Ok(*given),
        declared
            if declared == PgType::RECORD.oid
                && let Some(composite) = composite =>
        {
            Ok(composite)
        }
        declared if declared == given.oid => Ok(*given),
        declared => bindings.resolve(declared).map(PgType::of),
    };
    let wanted: Vec<PgType> = types.iter().zip(given).map(wanted).collect::<Resolution<_>>()?;
    let result = PgType::of(bindings.resolve(procedure.result)?);
    let call =
        |arguments, sources| ResolvedCall { procedure, arguments, sources, expanded, result };
    if expanded {
        let sources = (0..wanted.len()).map(ArgumentSource::Given).collect();
        return Ok(call(wanted, sources));
    }
    let without_default = procedure.arguments.len() - procedure.defaults.len();
    let argument = |(position, declared): (usize, &Oid)| {
        let given = match positions {
            Some(positions) => positions.iter().position(|parameter| *parameter == position),
            None => Some(position),
        };
        let given = given.and_then(|at| Some((*wanted.get(at)?, ArgumentSource::Given(at))));
        match given {
            Some(given) => Ok(given),
            None => {
                let default =
                    position.checked_sub(without_default).and_then(|at| procedure.defaults.get(at));
                let source = ArgumentSource::Default(default.copied().flatten());
                Ok((PgType::of(bindings.resolve(*declared)?), source))
            }
        }
    };
    let arguments: Vec<(PgType, ArgumentSource)> =
        procedure.arguments.iter().enumerate().map(argument).collect::<Resolution<_>>()?;
    let (arguments, sources) = arguments.into_iter().unzip();
    Ok(call(arguments, sources))
}
