//! Functions, operators and casts in `pg_catalog`. The rows come from the tables by which the binder resolves calls, so they
//! include entries that are refused with 0A000.

use hypertide_meta::Image;
use hypertide_sql::pg_types::{
    catalog::{CastContext, CastMethod, Procedure, ProcedureKind, catalog, format_type},
    pg_type::{Oid, PgType},
};

use super::{
    PG_CATALOG,
    cells::{CatalogValue, Row, row},
    oid,
};

/// Columns of `pg_proc`.
pub(super) const PROCEDURES: &str = "oid:oid proname:name pronamespace:oid proowner:oid prolang:oid procost:float4 \
     prorows:float4 provariadic:oid prosupport:regproc prokind:char prosecdef:bool \
     proleakproof:bool proisstrict:bool proretset:bool provolatile:char proparallel:char \
     pronargs:int2 pronargdefaults:int2 prorettype:oid proargtypes:_oid \
     proallargtypes:_oid proargmodes:_char proargnames:_text proargdefaults:pg_node_tree \
     protrftypes:_oid prosrc:text probin:text prosqlbody:pg_node_tree proconfig:_text \
     proacl:_text";
/// Columns of `pg_aggregate`.
pub(super) const AGGREGATES: &str = "aggfnoid:regproc aggkind:char aggnumdirectargs:int2 aggtransfn:regproc \
     aggfinalfn:regproc aggcombinefn:regproc aggserialfn:regproc aggdeserialfn:regproc \
     aggmtransfn:regproc aggminvtransfn:regproc aggmfinalfn:regproc aggfinalextra:bool \
     aggmfinalextra:bool aggfinalmodify:char aggmfinalmodify:char aggsortop:oid \
     aggtranstype:oid aggtransspace:int4 aggmtranstype:oid aggmtransspace:int4 \
     agginitval:text aggminitval:text";
/// Columns of `pg_operator`.
pub(super) const OPERATORS: &str = "oid:oid oprname:name oprnamespace:oid oprowner:oid oprkind:char oprcanmerge:bool \
     oprcanhash:bool oprleft:oid oprright:oid oprresult:oid oprcom:oid oprnegate:oid \
     oprcode:regproc oprrest:regproc oprjoin:regproc";
/// Columns of `pg_cast`.
pub(super) const CASTS: &str =
    "oid:oid castsource:oid casttarget:oid castfunc:oid castcontext:char castmethod:char";
/// Columns of `pg_language`.
pub(super) const LANGUAGES: &str = "oid:oid lanname:name lanowner:oid lanispl:bool lanpltrusted:bool lanplcallfoid:oid \
     laninline:oid lanvalidator:oid lanacl:_text";

/// OID of the language `internal`, in which all functions are written.
const INTERNAL: i64 = 12;
/// OID of the first cast. As in PostgreSQL, casts have no fixed OIDs.
const FIRST_CAST: i64 = 10_000;

/// Rows of `pg_proc`.
pub(super) fn procedures(_image: &Image) -> Vec<Row> {
    catalog().all_procedures().iter().map(procedure_row).collect()
}

fn procedure_row(procedure: &Procedure) -> Row {
    let kind = match procedure.kind {
        ProcedureKind::Function => 'f',
        ProcedureKind::Aggregate => 'a',
        ProcedureKind::Window => 'w',
    };
    let inputs: Vec<i64> = procedure.arguments.iter().copied().map(i64::from).collect();
    let mut row = row![
        i64::from(procedure.oid),
        procedure.name,
        oid::of_schema(procedure.schema()),
        oid::ROLE,
        INTERNAL,
        1,
        if procedure.returns_set { 1000 } else { 0 },
        i64::from(procedure.variadic),
        0,
        kind,
        false,
        false,
        procedure.strict,
        procedure.returns_set,
        procedure.volatility,
        's',
        procedure.arguments.len() as i64,
        procedure.defaults.len() as i64,
        i64::from(procedure.result),
        inputs,
    ];
    row.extend(all_arguments(procedure));
    row.extend([CatalogValue::Null, CatalogValue::Null, procedure.kernel.into()]);
    row
}

/// Returns types, modes and names of input and output arguments. Types and modes are NULL if all arguments are plain inputs.
fn all_arguments(procedure: &Procedure) -> [CatalogValue; 3] {
    let Procedure { arguments, argument_names, columns, variadic, .. } = procedure;
    let mut names = argument_names.clone();
    if !columns.is_empty() {
        names.resize(arguments.len(), "");
        names.extend(columns.iter().map(|(name, _)| *name));
    }
    if columns.is_empty() && *variadic == 0 {
        return [CatalogValue::Null, CatalogValue::Null, names.into()];
    }
    let types = arguments.iter().chain(columns.iter().map(|(_, oid)| oid));
    let inputs = (0..arguments.len()).map(|at| if is_variadic(procedure, at) { "v" } else { "i" });
    let modes: Vec<_> = inputs.chain(columns.iter().map(|_| "o")).collect();
    [CatalogValue::Numbers(types.copied().map(i64::from).collect()), modes.into(), names.into()]
}

fn is_variadic(procedure: &Procedure, at: usize) -> bool {
    procedure.variadic != 0 && at + 1 == procedure.arguments.len()
}

/// Rows of `pg_aggregate`. The columns for transition functions are NULL, since aggregates do not consist of such functions here.
pub(super) fn aggregates(_image: &Image) -> Vec<Row> {
    let all = catalog().all_procedures().iter();
    let row = |procedure: &Procedure| {
        let kind = match procedure.direct_arguments {
            None => 'n',
            Some(_) if procedure.variadic != 0 => 'h',
            Some(_) => 'o',
        };
        row![i64::from(procedure.oid), kind, procedure.direct_arguments.unwrap_or(0) as i64]
    };
    all.filter(|procedure| procedure.kind == ProcedureKind::Aggregate).map(row).collect()
}

/// Rows of `pg_operator`.
pub(super) fn operators(_image: &Image) -> Vec<Row> {
    let rows = catalog().all_operators().iter().map(|operator| {
        let kind = if operator.left == 0 { 'l' } else { 'b' };
        let mut row = row![i64::from(operator.oid), operator.name, oid::of_schema(PG_CATALOG)];
        row.extend(row![oid::ROLE, kind, None, None]);
        let oids =
            [operator.left, operator.right, operator.result, 0, 0, operator.procedure.oid, 0, 0];
        row.extend(oids.map(|oid| CatalogValue::Number(oid.into())));
        row
    });
    rows.collect()
}

/// Rows of `pg_cast`.
pub(super) fn casts(_image: &Image) -> Vec<Row> {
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
        row![oid, i64::from(source), i64::from(target), i64::from(function), context, method]
    });
    rows.collect()
}

/// Rows of `pg_language`.
pub(super) fn languages(_image: &Image) -> Vec<Row> {
    vec![row![INTERNAL, "internal", oid::ROLE, false, false, 0, 0, 0]]
}

/// Finds a function by its OID.
pub(super) fn procedure(oid: i64) -> Option<&'static Procedure> {
    catalog().procedure(oid.try_into().ok()?)
}

/// Returns the arguments of a function as in CREATE FUNCTION, with their default values if `with_defaults`.
pub(super) fn arguments(procedure: &Procedure, with_defaults: bool) -> String {
    let first_default = procedure.arguments.len() - procedure.defaults.len();
    let input = |(at, oid): (usize, &Oid)| {
        let mode = if is_variadic(procedure, at) { "VARIADIC " } else { "" };
        let name = procedure.argument_names.get(at).map(|name| format!("{} ", oid::quoted(name)));
        let default = at.checked_sub(first_default).and_then(|at| procedure.defaults.get(at));
        let default = default.filter(|_| with_defaults).map(|value| default_clause(*value, *oid));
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

fn default_clause(value: Option<&str>, oid: Oid) -> String {
    match value {
        None => format!(" DEFAULT NULL::{}", type_name(oid)),
        Some(plain) if plain.parse::<f64>().is_ok() || plain.parse::<bool>().is_ok() => {
            format!(" DEFAULT {plain}")
        }
        Some(text) => format!(" DEFAULT '{text}'::{}", type_name(oid)),
    }
}

/// Returns the result type of a function as in CREATE FUNCTION.
pub(super) fn result(procedure: &Procedure) -> String {
    let set = if procedure.returns_set { "SETOF " } else { "" };
    format!("{set}{}", type_name(procedure.result))
}

fn type_name(oid: Oid) -> String {
    format_type(PgType::of(oid))
}
