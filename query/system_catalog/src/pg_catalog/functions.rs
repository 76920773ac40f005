//! Functions used in queries of `pg_catalog`. They work value by value, since catalogs are small.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::TEMP_SCHEMA;
use hypertide_planner::catalog_function::entry::{
    FunctionEntry, FunctionInContext,
    ScalarBody::{
        CheckedBigint, CheckedOid, CheckedOids, CheckedText, Flag, Integer, Oid, Text,
        TextsWithNulls,
    },
    find_entry, function, input, output,
};
use hypertide_sql::pg_types::pg_type::PgType;

use super::{
    definitions, descriptions, object_names,
    oid::{self, SessionCatalog},
    roles, sequences, triggers, user_routines, user_types,
};

type Values<'a> = &'a [ScalarValue];

const REGPROCEDURE: PgType = PgType::of(2202);
const REGROLE: PgType = PgType::of(4096);
const REGNAMESPACE: PgType = PgType::of(4089);
/// The encodings of clients with their numbers.
const ENCODINGS: [(&str, i32); 5] =
    [("SQL_ASCII", 0), ("UTF8", 6), ("LATIN1", 8), ("LATIN9", 16), ("WIN1252", 24)];

/// Functions by name.
const FUNCTIONS: &[FunctionEntry<SessionCatalog>] = &[
    function("pg_table_is_visible", Flag(table_is_visible)),
    function("pg_type_is_visible", Flag(user_types::is_visible)),
    function("pg_collation_is_visible", Flag(|_, _| Some(true))),
    function("pg_function_is_visible", Flag(user_routines::is_visible)),
    function("pg_operator_is_visible", Flag(|_, _| Some(true))),
    function("pg_opclass_is_visible", Flag(|_, _| Some(true))),
    function("pg_opfamily_is_visible", Flag(|_, _| Some(true))),
    function("pg_conversion_is_visible", Flag(|_, _| Some(true))),
    function("pg_statistics_obj_is_visible", Flag(|_, _| Some(true))),
    function("pg_ts_config_is_visible", Flag(|_, _| Some(true))),
    function("pg_ts_dict_is_visible", Flag(|_, _| Some(true))),
    function("pg_ts_parser_is_visible", Flag(|_, _| Some(true))),
    function("pg_ts_template_is_visible", Flag(|_, _| Some(true))),
    function("pg_relation_is_publishable", Flag(|_, _| Some(false))),
    function("pg_get_userbyid", Text(userbyid)),
    function("format_type", Text(user_types::format_type)),
    function("pg_get_expr", CheckedText(definitions::of_expression)),
    function("pg_encoding_to_char", Text(encoding_name)),
    function("obj_description", Text(descriptions::of_object)),
    function("col_description", Text(descriptions::of_column)),
    function("shobj_description", Text(descriptions::of_shared_object)),
    function(
        "pg_my_temp_schema",
        Oid(|image, _| {
            Some(image.catalog.scope().temporary.map_or(0, |_| oid::of_schema(TEMP_SCHEMA)))
        }),
    ),
    // No session sees the temporary schema of another one.
    function("pg_is_other_temp_schema", Flag(|_, values| number(values, 0).and(Some(false)))),
    function("pg_get_constraintdef", CheckedText(definitions::of_constraint)),
    function("pg_get_indexdef", CheckedText(definitions::of_index)),
    function("pg_get_viewdef", CheckedText(definitions::of_view)),
    function("pg_get_statisticsobjdef_columns", Text(|_, _| None)),
    function("pg_get_function_arguments", CheckedText(user_routines::arguments::<true>)),
    function("pg_get_function_identity_arguments", CheckedText(user_routines::arguments::<false>)),
    function("pg_get_function_result", CheckedText(user_routines::result)),
    function("pg_get_function_arg_default", CheckedText(user_routines::argument_default)),
    function("pg_get_function_sqlbody", CheckedText(user_routines::standard_body)),
    function("to_regproc", Oid(|image, values| user_routines::name_in(image, values).ok()?)),
    input("regprocin", PgType::REGPROC, CheckedOid(user_routines::name_in)),
    output("regprocout", PgType::REGPROC, Text(user_routines::name_out)),
    function("pg_get_ruledef", CheckedText(definitions::of_rule)),
    function("row_security_active", Flag(roles::policies::is_active)),
    function("pg_get_triggerdef", CheckedText(triggers::definition)),
    function("pg_get_functiondef", CheckedText(user_routines::definition)),
    function("pg_get_partition_constraintdef", Text(|_, _| None)),
    function("pg_get_statisticsobjdef", Text(|_, _| None)),
    function("pg_char_to_encoding", Integer(encoding_number)),
    function("pg_describe_object", CheckedText(object_names::describe_object)),
    function("to_regnamespace", Oid(|image, values| object_names::schema_in(image, values).ok()?)),
    function("to_regrole", Oid(|image, values| object_names::role_in(image, values).ok()?)),
    function(
        "to_regprocedure",
        Oid(|image, values| object_names::procedure_in(image, values).ok()?),
    ),
    input("regprocedurein", REGPROCEDURE, CheckedOid(object_names::procedure_in)),
    output("regprocedureout", REGPROCEDURE, Text(object_names::procedure_out)),
    function("pg_get_serial_sequence", CheckedText(sequences::of_column)),
    function("pg_sequence_last_value", CheckedBigint(sequences::last_value)),
    function("pg_get_partkeydef", Text(|_, _| None)),
    function("pg_tablespace_location", Text(|_, _| Some(String::new()))),
    function("to_regclass", Oid(regclass)),
    input("regclassin", PgType::REGCLASS, CheckedOid(object_names::relation_in)),
    output("regclassout", PgType::REGCLASS, Text(object_names::relation_out)),
    input("_regclassin", PgType::REGCLASS_ARRAY, CheckedOids(object_names::relations_in)),
    output("_regclassout", PgType::REGCLASS_ARRAY, TextsWithNulls(object_names::relations_out)),
    input("regnamespacein", REGNAMESPACE, CheckedOid(object_names::schema_in)),
    output("regnamespaceout", REGNAMESPACE, Text(object_names::schema_out)),
    input("regrolein", REGROLE, CheckedOid(object_names::role_in)),
    output("regroleout", REGROLE, Text(object_names::role_out)),
    function("to_regtype", CheckedOid(user_types::to_regtype)),
    input("regtypein", PgType::REGTYPE, CheckedOid(user_types::type_in)),
    output("regtypeout", PgType::REGTYPE, Text(user_types::type_out)),
];

/// Finds a function by its name.
pub fn find(name: &str, relations: impl Fn() -> SessionCatalog) -> Option<FunctionInContext> {
    find_entry(FUNCTIONS, name, &relations)
        .or_else(|| find_entry(roles::privileges::FUNCTIONS, name, &relations))
}

pub(super) fn number(values: Values<'_>, at: usize) -> Option<i64> {
    match values.get(at)?.cast_to(&DataType::Int64) {
        Ok(ScalarValue::Int64(value)) => value,
        _ => None,
    }
}

pub(super) fn text(values: Values<'_>, at: usize) -> Option<String> {
    match values.get(at)?.cast_to(&DataType::Utf8) {
        Ok(ScalarValue::Utf8(value)) => value,
        _ => None,
    }
}

/// Returns an empty text for an encoding that does not exist here.
fn encoding_name(_: &SessionCatalog, values: Values<'_>) -> Option<String> {
    let wanted = number(values, 0)?;
    Some(
        ENCODINGS
            .iter()
            .find(|(_, number)| i64::from(*number) == wanted)
            .map_or("", |(name, _)| name)
            .to_owned(),
    )
}

fn encoding_number(_: &SessionCatalog, values: Values<'_>) -> Option<i32> {
    let wanted = text(values, 0)?.to_ascii_uppercase().replace('-', "");
    Some(ENCODINGS.iter().find(|(name, _)| *name == wanted).map_or(-1, |(_, number)| *number))
}

fn table_is_visible(image: &SessionCatalog, values: Values<'_>) -> Option<bool> {
    image.sees(number(values, 0)?)
}

fn userbyid(image: &SessionCatalog, values: Values<'_>) -> Option<String> {
    let oid = number(values, 0)?;
    Some(roles::name(image, oid).unwrap_or_else(|| format!("unknown (OID={oid})")))
}

fn regclass(image: &SessionCatalog, values: Values<'_>) -> Option<i64> {
    oid::of_name(image, &text(values, 0)?)
}
