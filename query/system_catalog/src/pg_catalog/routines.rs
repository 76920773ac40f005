//! Functions, operators and casts in `pg_catalog`. The rows come from the tables by which the binder resolves calls, so they
//! include entries that are refused with 0A000. `pg_proc` also lists the administrative functions.

use hypertide_meta::{Image, catalog::Routine};
use hypertide_proto::routine::{RoutineLanguage, SupportFunction};
use hypertide_sql::pg_types::{
    catalog::{CastContext, CastMethod, Procedure, ProcedureKind, catalog, format_type},
    pg_type::{Oid, PgType},
};

use super::{
    PG_CATALOG,
    data::OperatorDetails,
    oid::{self, SessionCatalog},
    user_routines::routine_row,
};
use crate::{
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
    user_routines::{routine_oid, type_oid},
};

/// OID of the language `internal`, in which all built-in functions are written.
pub(super) const INTERNAL: i64 = 12;
/// OID of the type `internal`, which the states of all aggregates have.
const INTERNAL_TYPE: i64 = 2281;
/// OID of the first cast. As in PostgreSQL, casts have no fixed OIDs.
const FIRST_CAST: i64 = 10_000;

/// A function in `pg_proc` that the binder does not resolve: an administrative one.
#[derive(Debug)]
pub struct ListedRoutine {
    pub procedure: Procedure,
    /// Text for `obj_description`.
    pub summary: &'static str,
}

typed_row! {
    /// Row of `pg_proc`.
    pub(crate) struct ProcedureRow {
        oid: Oid,
        proname: Name,
        pronamespace: Oid,
        proowner: Oid,
        prolang: Oid,
        procost: Float4,
        prorows: Float4,
        provariadic: Oid,
        prosupport: RegProc = 0,
        prokind: Char,
        prosecdef: Bool,
        proleakproof: Bool,
        proisstrict: Bool,
        proretset: Bool,
        provolatile: Char,
        proparallel: Char,
        pronargs: Int2,
        pronargdefaults: Int2,
        prorettype: Oid,
        proargtypes: OidVector,
        proallargtypes: Option<OidArray>,
        proargmodes: Option<CharArray>,
        proargnames: Option<TextArray>,
        proargdefaults: Option<NodeTree>,
        protrftypes: Option<OidArray> = None,
        prosrc: Text,
        probin: Option<Text> = None,
        prosqlbody: Option<NodeTree>,
        proconfig: Option<TextArray>,
        proacl: Option<AclArray>,
    }
}

typed_row! {
    /// Row of `pg_aggregate`.
    pub(crate) struct AggregateRow {
        aggfnoid: RegProc,
        aggkind: Char,
        aggnumdirectargs: Int2,
        aggtransfn: RegProc,
        aggfinalfn: RegProc,
        aggcombinefn: RegProc,
        aggserialfn: RegProc = 0,
        aggdeserialfn: RegProc = 0,
        aggmtransfn: RegProc = 0,
        aggminvtransfn: RegProc = 0,
        aggmfinalfn: RegProc = 0,
        aggfinalextra: Bool,
        aggmfinalextra: Bool = false,
        aggfinalmodify: Char = 'r',
        aggmfinalmodify: Char = 'r',
        aggsortop: Oid = 0,
        aggtranstype: Oid,
        aggtransspace: Int4,
        aggmtranstype: Oid = 0,
        aggmtransspace: Int4 = 0,
        agginitval: Option<Text>,
        aggminitval: Option<Text> = None,
    }
}

typed_row! {
    /// Row of `pg_operator`.
    pub(crate) struct OperatorRow {
        oid: Oid,
        oprname: Name,
        oprnamespace: Oid = oid::of_schema(PG_CATALOG),
        oprowner: Oid = oid::ROLE,
        oprkind: Char,
        oprcanmerge: Bool,
        oprcanhash: Bool,
        oprleft: Oid,
        oprright: Oid,
        oprresult: Oid,
        oprcom: Oid,
        oprnegate: Oid,
        oprcode: RegProc,
        oprrest: RegProc = 0,
        oprjoin: RegProc = 0,
    }
}

typed_row! {
    /// Row of `pg_cast`.
    pub(crate) struct CastRow {
        oid: Oid,
        castsource: Oid,
        casttarget: Oid,
        castfunc: Oid,
        castcontext: Char,
        castmethod: Char,
    }
}

typed_row! {
    /// Row of `pg_language`.
    pub(crate) struct LanguageRow {
        oid: Oid,
        lanname: Name,
        lanowner: Oid = oid::ROLE,
        lanispl: Bool,
        lanpltrusted: Bool,
        lanplcallfoid: Oid,
        laninline: Oid,
        lanvalidator: Oid,
        lanacl: Option<AclArray> = None,
    }
}

/// Rows of `pg_proc`.
pub(crate) fn procedures(context: &SystemTableContext<'_>) -> Vec<ProcedureRow> {
    let image = context.snapshot.defining();
    let own = image.catalog.routines().map(|routine| routine_row(image, routine));
    list_all(context.routines).map(procedure_row).chain(own).collect()
}

/// Returns the functions of the binder, followed by the administrative ones.
pub(crate) fn list_all(listed: &[ListedRoutine]) -> impl Iterator<Item = &Procedure> {
    catalog().all_procedures().iter().chain(listed.iter().map(|routine| &routine.procedure))
}

/// Returns `prosrc`.
pub(crate) fn source(procedure: &Procedure) -> &'static str {
    if procedure.kernel.is_empty() { procedure.name } else { procedure.kernel }
}

fn procedure_row(procedure: &Procedure) -> ProcedureRow {
    let kind = match procedure.kind {
        ProcedureKind::Function => 'f',
        ProcedureKind::Aggregate => 'a',
        ProcedureKind::Window => 'w',
    };
    let Procedure { arguments, columns, .. } = procedure;
    let mut names = procedure.argument_names.clone();
    if !columns.is_empty() {
        names.resize(arguments.len(), "");
        names.extend(columns.iter().map(|(name, _)| *name));
    }
    let has_modes = !columns.is_empty() || procedure.variadic != 0;
    let types = arguments.iter().chain(columns.iter().map(|(_, oid)| oid));
    let inputs = (0..arguments.len()).map(|at| if is_variadic(procedure, at) { 'v' } else { 'i' });
    let defaults: Vec<String> =
        (0..arguments.len()).filter_map(|at| default_text(procedure, at)).collect();
    ProcedureRow {
        oid: procedure.oid.into(),
        proname: procedure.name.into(),
        pronamespace: oid::of_schema(procedure.schema()),
        prorows: if procedure.returns_set { 1000.0 } else { 0.0 },
        provariadic: procedure.variadic.into(),
        prokind: kind,
        proisstrict: procedure.strict,
        proretset: procedure.returns_set,
        provolatile: procedure.volatility,
        pronargs: signed(arguments.len()),
        pronargdefaults: signed(procedure.defaults.len()),
        prorettype: procedure.result.into(),
        proargtypes: arguments.iter().copied().map(i64::from).collect(),
        proallargtypes: has_modes.then(|| types.copied().map(i64::from).collect()),
        proargmodes: has_modes.then(|| inputs.chain(columns.iter().map(|_| 'o')).collect()),
        proargnames: (!names.is_empty()).then(|| names.into_iter().map(str::to_owned).collect()),
        proargdefaults: (!defaults.is_empty()).then(|| defaults.join(", ")),
        prosrc: source(procedure).into(),
        proowner: oid::ROLE,
        prolang: INTERNAL,
        procost: 1.0,
        prosecdef: false,
        proleakproof: false,
        proparallel: 's',
        prosqlbody: None,
        proconfig: None,
        proacl: None,
    }
}

fn is_variadic(procedure: &Procedure, at: usize) -> bool {
    procedure.variadic != 0 && at + 1 == procedure.arguments.len()
}

/// Rows of `pg_aggregate`. Built-in aggregates have no transition functions here.
pub(crate) fn aggregates(image: &Image) -> Vec<AggregateRow> {
    let all = catalog().all_procedures().iter();
    let row = |procedure: &Procedure| {
        let kind = match procedure.direct_arguments {
            None => 'n',
            Some(_) if procedure.variadic != 0 => 'h',
            Some(_) => 'o',
        };
        AggregateRow {
            aggfnoid: procedure.oid.into(),
            aggkind: kind,
            aggnumdirectargs: procedure.direct_arguments.map_or(0, signed),
            aggtransfn: 0,
            aggfinalfn: 0,
            aggcombinefn: 0,
            aggfinalextra: false,
            aggtranstype: INTERNAL_TYPE,
            aggtransspace: 0,
            agginitval: None,
        }
    };
    let own = image.catalog.routines().filter_map(user_aggregate_row);
    all.filter(|procedure| procedure.kind == ProcedureKind::Aggregate).map(row).chain(own).collect()
}

fn user_aggregate_row(routine: &Routine) -> Option<AggregateRow> {
    let own = routine.definition.aggregate.as_ref()?;
    let oid = |function| {
        i64::from(match function {
            SupportFunction::BuiltIn(oid) => oid,
            SupportFunction::Routine(id) => routine_oid(id),
        })
    };
    Some(AggregateRow {
        aggfnoid: routine_oid(routine.id).into(),
        aggkind: 'n',
        aggnumdirectargs: 0,
        aggtransfn: oid(own.transition),
        aggfinalfn: own.finalizer.map_or(0, oid),
        aggcombinefn: own.combiner.map_or(0, oid),
        aggfinalextra: own.has_final_extra,
        aggtranstype: type_oid(own.state).into(),
        aggtransspace: own.state_bytes.into(),
        agginitval: own.initial_state.clone(),
    })
}

/// Rows of `pg_operator`.
pub(crate) fn operators(_image: &Image) -> Vec<OperatorRow> {
    let rows = catalog()
        .all_operators()
        .iter()
        .map(|operator| (operator, OperatorDetails::of(operator.oid)));
    let rows = rows.map(|(operator, details)| OperatorRow {
        oid: operator.oid.into(),
        oprname: operator.name.into(),
        oprkind: if operator.left == 0 { 'l' } else { 'b' },
        oprleft: operator.left.into(),
        oprright: operator.right.into(),
        oprresult: operator.result.into(),
        oprcanmerge: details.can_merge,
        oprcanhash: details.can_hash,
        oprcom: details.commutator,
        oprnegate: details.negator,
        oprcode: operator.procedure.oid.into(),
    });
    rows.collect()
}

/// Rows of `pg_cast`.
pub(crate) fn casts(_image: &Image) -> Vec<CastRow> {
    let mut casts: Vec<_> = catalog().casts().collect();
    casts.sort_unstable_by_key(|(types, _)| *types);
    let rows = casts.into_iter().zip(FIRST_CAST..).map(|(((source, target), cast), oid)| {
        let context = match cast.context {
            CastContext::Implicit => 'i',
            CastContext::Assignment => 'a',
            CastContext::Explicit => 'e',
        };
        let (method, function) = match cast.method {
            CastMethod::Function(procedure) => ('f', procedure.oid),
            CastMethod::Relabel => ('b', 0),
            CastMethod::Text | CastMethod::Elements => ('i', 0),
        };
        CastRow {
            oid,
            castsource: source.into(),
            casttarget: target.into(),
            castfunc: function.into(),
            castcontext: context,
            castmethod: method,
        }
    });
    rows.collect()
}

/// Rows of `pg_language`.
pub(crate) fn languages(_image: &Image) -> Vec<LanguageRow> {
    let function =
        |name: String| catalog().procedures(&name).first().map_or(0, |own| i64::from(own.oid));
    let own =
        [RoutineLanguage::Sql, RoutineLanguage::PlPgSql].map(|own| (language_oid(own), own.name()));
    let rows = [(INTERNAL, "internal")].into_iter().chain(own).map(|(oid, name)| {
        let is_procedural = oid == language_oid(RoutineLanguage::PlPgSql);
        LanguageRow {
            oid,
            lanname: name.into(),
            lanispl: is_procedural,
            lanpltrusted: oid != INTERNAL,
            lanplcallfoid: function(format!("{name}_call_handler")),
            laninline: function(format!("{name}_inline_handler")),
            lanvalidator: function(format!(
                "{}{name}_validator",
                if is_procedural { "" } else { "fmgr_" }
            )),
        }
    });
    rows.collect()
}

pub(super) const fn language_oid(language: RoutineLanguage) -> i64 {
    match language {
        RoutineLanguage::Sql => 14,
        RoutineLanguage::PlPgSql => 13_565,
    }
}

/// Finds a function by its OID.
pub(super) fn procedure(relations: &SessionCatalog, oid: i64) -> Option<&'static Procedure> {
    let built_in = catalog().procedure(oid.try_into().ok()?);
    built_in.or_else(|| Some(&find_listed(relations, oid)?.procedure))
}

/// Finds an administrative function by its OID.
pub(super) fn find_listed(relations: &SessionCatalog, oid: i64) -> Option<&'static ListedRoutine> {
    relations.routines.iter().find(|routine| i64::from(routine.procedure.oid) == oid)
}

/// Returns the arguments of a function as in CREATE FUNCTION, with their default values if `with_defaults`.
pub(super) fn arguments(procedure: &Procedure, with_defaults: bool) -> String {
    let input = |(at, oid): (usize, &Oid)| {
        let mode = if is_variadic(procedure, at) { "VARIADIC " } else { "" };
        let name = procedure.argument_names.get(at).map(|name| format!("{} ", oid::quoted(name)));
        let default = default_text(procedure, at)
            .filter(|_| with_defaults)
            .map(|text| format!(" DEFAULT {text}"));
        format!(
            "{mode}{}{}{}",
            name.unwrap_or_default(),
            type_name(*oid),
            default.unwrap_or_default()
        )
    };
    let output =
        |(name, oid): &(&str, Oid)| format!("OUT {} {}", oid::quoted(name), type_name(*oid));
    let inputs = procedure.arguments.iter().enumerate().map(input);
    let all: Vec<String> = inputs.chain(procedure.columns.iter().map(output)).collect();
    let Some(direct) = procedure.direct_arguments else { return all.join(", ") };
    // A hypothetical-set aggregate has the same arguments on both sides.
    let (before, ordered) = all.split_at(direct);
    let ordered = if ordered.is_empty() { before } else { ordered };
    format!("{} ORDER BY {}", before.join(", "), ordered.join(", ")).trim_start().to_owned()
}

/// Returns the default of the argument at a position as an expression.
pub(crate) fn default_text(procedure: &Procedure, at: usize) -> Option<String> {
    let Procedure { arguments, defaults, .. } = procedure;
    let value = defaults.get(at.checked_sub(arguments.len() - defaults.len())?)?;
    let pg_type = type_name(*arguments.get(at)?);
    Some(match *value {
        None => format!("NULL::{pg_type}"),
        Some(plain) if plain.parse::<f64>().is_ok() || plain.parse::<bool>().is_ok() => {
            plain.to_owned()
        }
        Some(text) => format!("'{text}'::{pg_type}"),
    })
}

/// Returns a function as a value of `regprocedure`.
pub(super) fn signature(procedure: &Procedure) -> String {
    let types: Vec<String> = procedure.arguments.iter().copied().map(type_name).collect();
    format!("{}({})", oid::quoted(procedure.name), types.join(","))
}

/// Returns the CREATE FUNCTION statement.
pub(super) fn definition(procedure: &Procedure) -> String {
    let volatility = match procedure.volatility {
        'i' => " IMMUTABLE",
        's' => " STABLE",
        _ => "",
    };
    format!(
        "CREATE OR REPLACE FUNCTION {}.{}({})\n RETURNS {}\n LANGUAGE internal\n{volatility} PARALLEL SAFE{}\nAS $function${}$function$\n",
        procedure.schema(),
        oid::quoted(procedure.name),
        arguments(procedure, true),
        result(procedure),
        if procedure.strict { " STRICT" } else { "" },
        source(procedure),
    )
}

/// Returns the result type of a function as in CREATE FUNCTION.
pub(super) fn result(procedure: &Procedure) -> String {
    let set = if procedure.returns_set { "SETOF " } else { "" };
    format!("{set}{}", type_name(procedure.result))
}

fn type_name(oid: Oid) -> String {
    format_type(PgType::of(oid))
}
