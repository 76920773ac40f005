//! Checks the signature and the attributes of a routine by PostgreSQL's rules.

use hypertide_meta::catalog::Routine;
use hypertide_proto::routine::{
    ARGUMENTS_MAX, DEFAULT_COST, DEFAULT_ROWS, ParameterMode, RoutineAttributes, RoutineDefinition,
    RoutineKind, RoutineLanguage, RoutineParameter, RoutineType,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        definition::routine::{AttributeClause, CreateRoutine, WrittenParameter, WrittenResult},
        role::SettingAction,
    },
    pg_types::catalog::{catalog, determines_type, is_polymorphic, variadic_element},
};
use hypertide_system_catalog::user_routines::type_oid;

use super::aggregate::define_aggregate;
use crate::{
    Session, routines::effects::name_reach::names_in, session::Frame,
    statements::role::stored_setting,
};

pub(crate) fn find_language(name: &str) -> Result<RoutineLanguage, Error> {
    let known = [RoutineLanguage::Sql, RoutineLanguage::PlPgSql];
    known.into_iter().find(|own| own.name() == name).ok_or_else(|| {
        let error = match name {
            "c" | "internal" => Error::unsupported(format_args!("language \"{name}\"")),
            _ => Error::of("42704", format_args!("language \"{name}\" does not exist")),
        };
        error.with_hint("The languages are sql and plpgsql.")
    })
}

/// Returns the definition in a statement, with its texts as they are written.
pub(super) fn define(
    session: &Session,
    frame: &Frame,
    new: &CreateRoutine,
) -> Result<RoutineDefinition, Error> {
    let implied =
        new.standard_body.as_ref().map(|_| "sql").or(new.aggregate.as_ref().map(|_| "plpgsql"));
    let language = find_language(
        new.language.as_deref().or(implied).ok_or_else(|| invalid("no language specified"))?,
    )?;
    let columns = if let Some(WrittenResult::Table(columns)) = &new.result {
        columns.as_slice()
    } else {
        &[]
    };
    let mut parameters = Vec::new();
    for WrittenParameter { name, mode, written, default } in new.parameters.iter().chain(columns) {
        let parameter = RoutineParameter {
            name: name.clone(),
            mode: mode.unwrap_or(ParameterMode::In),
            declared: frame.user_routines().resolve_type(written)?,
            default: default.clone(),
        };
        check_parameter(new.kind, &parameters, &parameter)?;
        if default
            .as_deref()
            .and_then(names_in)
            .is_some_and(|names| names.contains("nextval") || names.contains("currval"))
        {
            frame.warn("the default of a parameter finds its sequence by name at each call, and does not follow RENAME".to_owned());
        }
        parameters.push(parameter);
    }
    let mut definition = match &new.aggregate {
        Some(options) => define_aggregate(frame, parameters, options)?,
        None => RoutineDefinition {
            kind: new.kind,
            result: result_type(frame, new, &parameters)?,
            returns_set: matches!(
                new.result,
                Some(WrittenResult::Set(_) | WrittenResult::Table(_))
            ),
            parameters,
            language,
            body: body_text(new, language)?.to_owned(),
            has_standard_body: new.standard_body.is_some(),
            attributes: RoutineAttributes::default(),
            aggregate: None,
        },
    };
    definition.attributes = with_clauses(session, frame, &definition, &new.attributes)?;
    check_types(frame, &definition)?;
    Ok(definition)
}

fn body_text(new: &CreateRoutine, language: RoutineLanguage) -> Result<&str, Error> {
    match (new.quoted_body.as_slice(), &new.standard_body) {
        ([body], None) => Ok(body),
        ([], Some(body)) if language == RoutineLanguage::Sql => Ok(body),
        ([], Some(_)) => Err(invalid("inline SQL function body only valid for language SQL")),
        ([], None) => Err(invalid("no function body specified")),
        (_, Some(_)) => Err(invalid("duplicate function body specified")),
        (_, None) => Err(invalid(format_args!(
            "only one AS item needed for language \"{}\"",
            language.name()
        ))),
    }
}

fn check_parameter(
    kind: RoutineKind,
    earlier: &[RoutineParameter],
    new: &RoutineParameter,
) -> Result<(), Error> {
    let RoutineParameter { name, mode, declared, default } = new;
    let follows = |wanted| earlier.iter().any(|own| own.mode == wanted);
    let has_argument = mode.is_input() || kind == RoutineKind::Procedure;
    let collides = |own: &RoutineParameter| {
        own.name == *name
            && ((own.mode.is_input() && mode.is_input())
                || (own.mode.is_output() && mode.is_output()))
    };
    Err(
        if *mode == ParameterMode::Table
            && (follows(ParameterMode::Out) || follows(ParameterMode::InOut))
        {
            Error::of("42601", "OUT and INOUT arguments aren't allowed in TABLE functions")
        } else if has_argument && follows(ParameterMode::Variadic) {
            invalid("VARIADIC parameter must be the last input parameter")
        } else if *mode == ParameterMode::Variadic
            && variadic_element(type_oid(*declared)).is_none()
        {
            invalid("VARIADIC parameter must be an array")
        } else if !name.is_empty() && earlier.iter().any(collides) {
            invalid(format_args!("parameter name \"{name}\" used more than once"))
        } else if default.is_some() && !mode.is_input() {
            invalid("only input parameters can have default values")
        } else if has_argument
            && default.is_none()
            && earlier.iter().any(|own| own.default.is_some())
        {
            invalid(match mode.is_input() {
                true => "input parameters after one with a default value must also have defaults",
                false => "procedure OUT parameters cannot appear after one with a default value",
            })
        } else {
            return Ok(());
        },
    )
}

fn result_type(
    frame: &Frame,
    new: &CreateRoutine,
    parameters: &[RoutineParameter],
) -> Result<RoutineType, Error> {
    let outputs: Vec<_> = parameters.iter().filter(|own| own.mode.is_output()).collect();
    let implied = match (new.kind, outputs.as_slice()) {
        (RoutineKind::Function | RoutineKind::Aggregate, []) => None,
        (RoutineKind::Function, [only]) => Some(only.declared),
        (RoutineKind::Procedure, []) => Some(RoutineType::VOID),
        _ if outputs.iter().any(|own| own.declared == RoutineType::RECORD) => {
            return Err(Error::unsupported(
                "a record without known fields as a column of a routine's result",
            ));
        }
        _ => Some(RoutineType::RECORD),
    };
    let Some(WrittenResult::Value(written) | WrittenResult::Set(written)) = &new.result else {
        return implied.ok_or_else(|| invalid("function result type must be specified"));
    };
    let result = frame.user_routines().resolve_type(written)?;
    implied.filter(|implied| *implied != result).map_or(Ok(result), |implied| {
        let name = frame.user_routines().type_name(implied);
        Err(invalid(format_args!("function result type must be {name} because of OUT parameters")))
    })
}

fn check_types(frame: &Frame, definition: &RoutineDefinition) -> Result<(), Error> {
    let inputs = || definition.input_types().map(type_oid);
    if inputs().count() > ARGUMENTS_MAX {
        return Err(Error::of(
            "54023",
            format_args!("functions cannot have more than {ARGUMENTS_MAX} arguments"),
        ));
    }
    if definition.has_standard_body && inputs().any(is_polymorphic) {
        return Err(invalid(
            "SQL function with unquoted function body cannot have polymorphic arguments",
        ));
    }
    let is_sql = definition.language == RoutineLanguage::Sql;
    for (at, used) in definition.used_types().enumerate() {
        let oid = type_oid(used);
        let name = || frame.user_routines().type_name(used);
        let is_result = at == definition.parameters.len();
        let is_allowed = match used {
            RoutineType::VOID => is_result,
            RoutineType::RECORD => is_result || !is_sql,
            RoutineType::TRIGGER => is_result && !is_sql,
            _ => {
                is_polymorphic(oid)
                    || catalog().type_entry(oid).is_none_or(|entry| entry.kind != 'p')
            }
        };
        if !is_allowed && name().ends_with("range") {
            return Err(Error::unsupported(format_args!("type {}", name())));
        } else if !is_allowed {
            let verb = if is_result { "return" } else { "have arguments of" };
            let (state, language) = if is_sql { ("42P13", "SQL") } else { ("0A000", "PL/pgSQL") };
            return Err(Error::of(
                state,
                format_args!("{language} functions cannot {verb} type {}", name()),
            ));
        }
        if is_polymorphic(oid) && !inputs().any(|input| determines_type(input, oid)) {
            return Err(invalid("cannot determine result data type").with_detail(format_args!(
                "A result of type {} requires an input of a matching polymorphic type.",
                name()
            )));
        }
    }
    match definition.result == RoutineType::TRIGGER && inputs().next().is_some() {
        true => Err(invalid("trigger functions cannot have declared arguments")
            .with_hint("Use TG_NARGS and TG_ARGV.")),
        false => Ok(()),
    }
}

/// Returns the attributes of a routine after these clauses.
pub(super) fn with_clauses(
    session: &Session,
    frame: &Frame,
    definition: &RoutineDefinition,
    clauses: &[AttributeClause],
) -> Result<RoutineAttributes, Error> {
    let mut own = definition.attributes.clone();
    let estimate =
        |value: &f32, usual: f32| (value.to_bits() != usual.to_bits()).then(|| value.to_string());
    for clause in clauses {
        match clause {
            AttributeClause::SecurityDefiner(value) => own.is_security_definer = *value,
            AttributeClause::Setting(action) => change_setting(session, &mut own.settings, action)?,
            _ if definition.kind == RoutineKind::Procedure => {
                return Err(invalid("invalid attribute in procedure definition"));
            }
            AttributeClause::Volatility(value) => own.volatility = *value,
            AttributeClause::Strict(value) => own.is_strict = *value,
            AttributeClause::Leakproof(true) if !frame.rights.is_superuser() => {
                return Err(Error::of("42501", "only superuser can define a leakproof function"));
            }
            AttributeClause::Leakproof(value) => own.is_leakproof = *value,
            AttributeClause::Parallel(value) => own.parallel = *value,
            AttributeClause::Cost(value) => own.cost = estimate(value, DEFAULT_COST),
            AttributeClause::Rows(value) if definition.returns_set => {
                own.rows = estimate(value, DEFAULT_ROWS)
            }
            AttributeClause::Rows(_) => {
                return Err(Error::of(
                    "22023",
                    "ROWS is not applicable when function does not return a set",
                ));
            }
        }
    }
    Ok(own)
}

fn change_setting(
    session: &Session,
    settings: &mut Vec<(String, String)>,
    action: &SettingAction,
) -> Result<(), Error> {
    match stored_setting(session, action, "routine")? {
        (None, _) => settings.clear(),
        (Some(name), None) => settings.retain(|(own, _)| *own != name),
        (Some(name), Some(value)) => match settings.iter_mut().find(|(own, _)| *own == name) {
            Some((_, old)) => *old = value,
            None => settings.push((name, value)),
        },
    }
    Ok(())
}

/// Refuses a new definition that would break the existing calls.
pub(super) fn check_replacement(
    frame: &Frame,
    routine: &Routine,
    new: &RoutineDefinition,
) -> Result<(), Error> {
    let old = &routine.definition;
    if old.kind != new.kind {
        let detail = format_args!("\"{}\" is a {}.", routine.header.name, old.kind.noun());
        return Err(Error::of("42809", "cannot change routine kind").with_detail(detail));
    }
    let same_columns = old
        .outputs()
        .map(|own| (&own.name, own.declared))
        .eq(new.outputs().map(|own| (&own.name, own.declared)));
    let inputs = || old.inputs().zip(new.inputs());
    let error = if old.result != new.result
        || old.returns_set != new.returns_set
        || (old.result == RoutineType::RECORD && !same_columns)
    {
        invalid("cannot change return type of existing function")
    } else if let Some((renamed, _)) =
        inputs().find(|(old, new)| !old.name.is_empty() && old.name != new.name)
    {
        invalid(format_args!("cannot change name of input parameter \"{}\"", renamed.name))
    } else if inputs().any(|(old, new)| old.default.is_some() && new.default.is_none()) {
        invalid("cannot remove parameter defaults from existing function")
    } else {
        return Ok(());
    };
    let kind = old.kind.noun().to_ascii_uppercase();
    Err(error.with_hint(format_args!(
        "Use DROP {kind} {} first.",
        frame.user_routines().signature(routine)
    )))
}

fn invalid(message: impl std::fmt::Display) -> Error {
    Error::of("42P13", message)
}
