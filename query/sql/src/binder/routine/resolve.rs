//! Finds the routine that a call means, and a value for each of its input parameters.

use hypertide_proto::routine::{ARGUMENTS_MAX, ParameterMode, RoutineKind, RoutineParameter};
use sqlparser::ast::{Function, Ident};

use super::{RoutineCall, UserRoutine, value_type};
use crate::{
    Error,
    binder::{
        Binder,
        expression::{CallSyntax, call_syntax, check_plain, title},
        names::name_parts,
        operand::{Bound, NOWHERE, Operand, PointTo as _},
        refuse_timescale_function,
        tree::{Scalar, ScalarKind},
    },
    parser::fold,
    pg_types::{
        catalog::{
            CastContext, catalog,
            overload::{
                ArgumentPlaces, CallSignature, GivenArguments, RankedSignature, choose_signature,
                polymorphic_types,
            },
            variadic_element,
        },
        pg_type::{Oid, PgType},
    },
};

/// The routines of users that the name in a call may stand for.
#[derive(Debug)]
pub(in crate::binder) struct RoutineSearch {
    /// The schema in the call.
    schema: Option<String>,
    /// In the order of the search path.
    routines: Vec<UserRoutine>,
    /// The kind that the statement can call.
    wanted: RoutineKind,
}

/// The parameters for which a call of a routine has arguments.
struct CalledParameters<'a> {
    routine: &'a UserRoutine,
    parameters: Vec<&'a RoutineParameter>,
    types: Vec<Oid>,
    names: Vec<&'a str>,
}

impl RoutineSearch {
    pub(in crate::binder) const fn is_empty(&self) -> bool {
        self.routines.is_empty()
    }

    /// Takes a call apart.
    pub(in crate::binder) fn syntax_of<'a>(
        &self,
        call: &'a Function,
        parts: &[&Ident],
    ) -> Bound<CallSyntax<'a>> {
        call_syntax(call, parts, !self.routines.is_empty() || self.wanted == RoutineKind::Procedure)
    }
}

impl CalledParameters<'_> {
    fn signature(&self) -> CallSignature<'_> {
        let is_variadic =
            self.parameters.last().is_some_and(|last| last.mode == ParameterMode::Variadic);
        let array = self.types.last().filter(|_| is_variadic);
        CallSignature {
            types: &self.types,
            names: &self.names,
            defaults: self.parameters.iter().rev().take_while(|own| own.default.is_some()).count(),
            variadic: array.and_then(|array| variadic_element(*array)).unwrap_or(0),
        }
    }
}

impl Binder<'_> {
    /// Looks up the name of a call among the routines of users.
    pub(in crate::binder) fn search_routines(
        &self,
        parts: &[&Ident],
        wanted: RoutineKind,
    ) -> RoutineSearch {
        let (schema, name) = match parts {
            [name] if !self.binds_stored_text() => (None, Some(name)),
            [schema, name] => (Some(fold(schema)), Some(name)),
            _ => (None, None),
        };
        let routines = name.copied().map(fold).map(|name| match &self.routines.body {
            // All sessions share the bound checks and continuous aggregates, so no search path may decide on their calls.
            Some(body)
                if schema.is_none()
                    && !self.routines.callers.is_empty()
                    && (self.routines.is_in_cagg || self.schema.is_for_stored_text()) =>
            {
                let mut path = vec![body.schema.as_str(), "public"];
                path.dedup();
let found: Vec<UserRoutine> = path.into_iter().flat_map(|schema| self.schema.routines(Some(schema), &name)).collect();
if let (Some(used), Some(on_path)) = (found.first(), self.schema.routines(None, &name).first()) && used.schema != on_path.schema {
self.schema.warn(format!("a stored definition calls function {name} of schema {}, although the search path finds it in {}", used.schema, on_path.schema));
}
found
            }
            _ => self.schema.routines(schema.as_deref(), &name),
        });
        RoutineSearch { schema, routines: routines.unwrap_or_default(), wanted }
    }

    pub(super) fn resolve_procedure(&mut self, call: &Function) -> Bound<RoutineCall> {
        let parts = name_parts(&call.name)?;
        let search = self.search_routines(&parts, RoutineKind::Procedure);
        if let Some(error) = parts.last().and_then(|name| refuse_timescale_function(&fold(name)))
            && search.is_empty()
        {
            return Err(error.into());
        }
        let syntax = search.syntax_of(call, &parts)?;
        let mut operands = self.bind_operands(&syntax)?;
        let found = self.resolve_routine(&search, &syntax, &mut operands).at(syntax.start)?;
        found.ok_or_else(|| wrong_kind(&syntax, &operands, search.wanted)).at(syntax.start)
    }

    /// Resolves a call and takes its operands; `None` if it means a built-in function.
    pub(in crate::binder) fn resolve_routine(
        &mut self,
        search: &RoutineSearch,
        syntax: &CallSyntax<'_>,
        operands: &mut Vec<Operand>,
    ) -> Bound<Option<RoutineCall>> {
        let has_rivals = search.schema.is_none() && !catalog().procedures(&syntax.name).is_empty();
        if search.wanted == RoutineKind::Function
            && (search.routines.is_empty() || (has_rivals && !syntax.within_group.is_empty()))
        {
            return Ok(None);
        }
        let routines = search.routines.iter().map(|own| self.called_parameters(own, search.wanted));
        let routines: Vec<_> = routines.collect();
        let (at, places) = match self.choose_routine(search, &routines, syntax, operands) {
            Err(error)
                if error.state.0 == "42883"
                    && catalog().extension_function(&syntax.name).is_some() =>
            {
                return Ok(None);
            }
            chosen => chosen?,
        };
        let Some(called) = routines.get(at) else { return Ok(None) };
        let kind = called.routine.definition.kind;
        if (kind == RoutineKind::Procedure) != (search.wanted == RoutineKind::Procedure) {
            return Err(wrong_kind(syntax, operands, search.wanted).into());
        }
        if operands.len() > ARGUMENTS_MAX {
            let message =
                format_args!("cannot pass more than {ARGUMENTS_MAX} arguments to a function");
            return Err(Error::of("54023", message).into());
        }
        if kind != RoutineKind::Aggregate {
            check_plain(syntax)?;
        }
        self.note_call(called.routine, syntax.start)?;
        self.note_returned_domains(called.routine);
        let call = self.pass_arguments(called, &places, std::mem::take(operands))?;
        Ok(Some(RoutineCall { start: syntax.start, ..call }))
    }

    /// Notes the domains among the results of a routine, which its rows do not keep.
    fn note_returned_domains(&self, routine: &UserRoutine) {
        let outputs = routine.definition.parameters.iter().filter(|own| own.mode.is_output());
        for declared in outputs.map(|own| own.declared).chain([routine.definition.result]) {
            let fields = routine.fields_of(declared).iter().map(|(_, own)| *own);
            let types = fields.chain([value_type(declared)]);
            types
                .filter(|own| self.base_type(*own) != *own)
                .for_each(|own| self.note_lost_domain(own));
        }
    }

    /// CALL also has arguments for output parameters.
    fn called_parameters<'r>(
        &self,
        routine: &'r UserRoutine,
        wanted: RoutineKind,
    ) -> CalledParameters<'r> {
        let all = routine.definition.parameters.iter();
        let parameters: Vec<_> =
            all.filter(|own| own.mode.is_input() || wanted == RoutineKind::Procedure).collect();
        CalledParameters {
            routine,
            types: parameters
                .iter()
                .map(|own| self.base_type(value_type(own.declared)).oid)
                .collect(),
            names: parameters.iter().map(|own| own.name.as_str()).collect(),
            parameters,
        }
    }

    /// Returns the position of the best routine. Built-in functions count on after those of users.
    fn choose_routine(
        &self,
        search: &RoutineSearch,
        routines: &[CalledParameters<'_>],
        syntax: &CallSyntax<'_>,
        operands: &[Operand],
    ) -> Result<(usize, ArgumentPlaces), Error> {
        let types: Vec<PgType> = operands.iter().map(Operand::pg_type).collect();
        let names: Vec<&str> = syntax.argument_names.iter().map(String::as_str).collect();
        let given =
            GivenArguments { types: &types, names: &names, is_variadic: syntax.is_variadic };
        let schemas = routines.chunk_by(|one, next| one.routine.schema == next.routine.schema);
        let follows_path = !self.routines.is_in_cagg && !self.schema.is_for_stored_text();
        let hiding = routines
            .chunk_by(|one, next| one.routine.schema == next.routine.schema)
            .filter_map(<[_]>::first)
            .filter(|own| follows_path && self.schema.precedes_catalog(&own.routine.schema))
            .count();
        let positions = (0_usize..).filter(|position| *position != hiding);
        let own = positions.zip(schemas).flat_map(|(position, alike)| {
            alike.iter().map(move |own| RankedSignature {
                signature: own.signature(),
                rank: (self.count_inexact(own, given, operands), position),
            })
        });
        let built_in = catalog().procedures(&syntax.name).iter();
        let built_in = built_in
            .filter(|known| search.schema.as_deref().is_none_or(|schema| schema == known.schema()))
            .map(|known| RankedSignature {
                signature: CallSignature::of(known),
                rank: (0, if known.schema() == "pg_catalog" { hiding } else { usize::MAX }),
            });
        let signatures: Vec<_> = own.chain(built_in).collect();
        let schema = search.schema.iter().flat_map(|schema| [schema, "."]);
        let name: String = schema.chain([syntax.name.as_str()]).collect();
        let has_domain = |declared| self.base_type(value_type(declared)) != value_type(declared);
        if signatures.len() > 1
            && operands.iter().any(|own| self.may_lack_domain(&own.scalar))
            && routines.iter().flat_map(|own| &own.parameters).any(|own| has_domain(own.declared))
        {
            let routine = format!("overloaded {} {name}", search.wanted.noun());
            self.schema.warn(crate::binder::lost_domain_warning(&routine));
        }
        choose_signature(&name, &signatures, given).map_err(|mut error| {
            let noun = search.wanted.noun();
            error.message = error.message.replacen("function", noun, 1);
            let advice = match error.state.0 {
                "42883" => format!("No {noun} matches the given name and argument types."),
                _ => format!("Could not choose a best candidate {noun}."),
            };
            error.with_hint(format_args!("{advice} You might need to add explicit type casts."))
        })
    }

    /// Weighs the arguments that have another domain or row type than their parameters, which the types of values do not tell.
    fn count_inexact(
        &self,
        called: &CalledParameters<'_>,
        given: GivenArguments<'_>,
        operands: &[Operand],
    ) -> usize {
        let Some((places, _)) = called.signature().place(given) else { return 0 };
        let weights = operands.iter().enumerate().filter_map(|(at, operand)| {
            let declared =
                called.parameters.get(places.parameter_of(at, called.types.len()))?.declared;
            let (wanted, fields) = (value_type(declared), called.routine.fields_of(declared));
            let own = self.declared_type(&operand.scalar);
            let is_domain = |pg_type| self.base_type(pg_type) != pg_type;
            Some(match fields {
                [] if own.oid == wanted.oid => 0,
                [] => usize::from(is_domain(own)) + usize::from(is_domain(wanted)),
                fields => usize::from(self.fields_of(&operand.scalar) != self.base_fields(fields)),
            })
        });
        weights.sum()
    }

    /// Orders and converts the arguments, and adds defaults.
    fn pass_arguments(
        &mut self,
        called: &CalledParameters<'_>,
        places: &ArgumentPlaces,
        operands: Vec<Operand>,
    ) -> Bound<RoutineCall> {
        let CalledParameters { routine, parameters, types, .. } = called;
        let placed = operands.into_iter().enumerate();
        let mut values: Vec<_> =
            placed.map(|(at, own)| (places.parameter_of(at, types.len()), own)).collect();
        for (at, parameter) in parameters.iter().enumerate() {
            if let Some(text) = &parameter.default
                && values.iter().all(|(position, _)| *position != at)
            {
                values.push((at, self.bind_parameter_default(routine, text)?));
            }
        }
        let is_expanded = |at: usize| places.expanded && at + 1 == types.len();
        let element = called.signature().variadic;
        let (given, declared): (Vec<Oid>, Vec<Oid>) = values
            .iter()
            .filter_map(|(at, own)| {
                Some((own.pg_type().oid, if is_expanded(*at) { element } else { *types.get(*at)? }))
            })
            .unzip();
        let resolve = polymorphic_types(&given, &declared).ok_or_else(|| {
            Error::of("42804", "arguments of polymorphic types are not all alike")
        })?;
        let instance = routine.instantiate(&resolve)?;
        let mut arguments = Vec::with_capacity(parameters.len());
        for (at, parameter) in parameters.iter().enumerate() {
            let pg_type = PgType::of(resolve(value_type(parameter.declared).oid)?);
            let target =
                catalog().element_of(pg_type).filter(|_| is_expanded(at)).unwrap_or(pg_type);
            let own = values.extract_if(.., |(position, _)| *position == at);
            let own = own.map(|(_, value)| {
                self.convert_argument(value, target, routine.fields_of(parameter.declared))
            });
            let own: Vec<Scalar> = own.collect::<Bound<_>>()?;
            if is_expanded(at) {
                arguments.push(Scalar {
                    kind: ScalarKind::Array(own),
                    pg_type: self.base_type(pg_type),
                });
            } else if parameter.mode.is_input() {
                arguments.extend(own);
            }
        }
        Ok(RoutineCall { instance, arguments, start: NOWHERE })
    }

    /// Converts a value to a type without a modifier, or to a row with these fields.
    fn convert_argument(
        &mut self,
        value: Operand,
        target: PgType,
        fields: &[(String, PgType)],
    ) -> Bound<Scalar> {
        if fields.is_empty() || value.unknown_text().is_some() {
            return Ok(self.cast(value, target, CastContext::Assignment)?.scalar);
        }
        self.convert_row(value, fields, CastContext::Implicit)
    }
}

fn wrong_kind(syntax: &CallSyntax<'_>, operands: &[Operand], wanted: RoutineKind) -> Error {
    let types: Vec<String> = operands.iter().map(|own| title(own.pg_type())).collect();
    let (verb, hint) = match wanted {
        RoutineKind::Function | RoutineKind::Aggregate => ("is", "To call a procedure, use CALL."),
        RoutineKind::Procedure => ("is not", "To call a function, use SELECT."),
    };
    Error::of("42809", format_args!("{}({}) {verb} a procedure", syntax.name, types.join(", ")))
        .with_hint(hint)
}
