//! Functions used in queries of `pg_catalog`. They work value by value, since catalogs are small.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use hypertide_sql::pg_types::pg_type::PgType;

use super::{
    descriptions, object_names,
    oid::{self, Relations},
    privileges, roles, routines, sequences,
};
use crate::{
    planner::catalog_function::entry::{
        FunctionEntry, FunctionInContext,
        ScalarBody::{
            Bigint, CheckedBigint, CheckedFlag, CheckedOid, CheckedText, Flag, Oid, Text,
        },
        find_entry, function, input, output,
    },
    system_catalog::{foreign_key_ddl, row_expression, view_query},
};

type Values<'a> = &'a [ScalarValue];

const REGROLE: PgType = PgType::of(4096);
const REGNAMESPACE: PgType = PgType::of(4089);

/// Functions by name.
const FUNCTIONS: &[FunctionEntry<Relations>] = &[
    function("pg_table_is_visible", Flag(table_is_visible)),
    function("pg_type_is_visible", Flag(|_, _| Some(true))),
    function("pg_collation_is_visible", Flag(|_, _| Some(true))),
    function("pg_function_is_visible", Flag(|_, _| Some(true))),
    function("pg_operator_is_visible", Flag(|_, _| Some(true))),
    function("pg_opclass_is_visible", Flag(|_, _| Some(true))),
    function("pg_opfamily_is_visible", Flag(|_, _| Some(true))),
    function("pg_conversion_is_visible", Flag(|_, _| Some(true))),
    function("pg_statistics_obj_is_visible", Flag(|_, _| Some(true))),
    function("pg_ts_config_is_visible", Flag(|_, _| Some(true))),
    function("pg_relation_is_publishable", Flag(|_, _| Some(false))),
    function("has_table_privilege", CheckedFlag(privileges::table)),
    function("has_any_column_privilege", CheckedFlag(privileges::table)),
    function("has_column_privilege", CheckedFlag(privileges::column)),
    function("has_schema_privilege", CheckedFlag(privileges::schema)),
    function("has_database_privilege", CheckedFlag(privileges::database)),
    function("has_function_privilege", CheckedFlag(privileges::function)),
    function("pg_has_role", CheckedFlag(privileges::membership)),
    function("pg_get_userbyid", Text(userbyid)),
    function("format_type", Text(format_type)),
    // Expressions are stored as text.
    function("pg_get_expr", Text(|_, values| text(values, 0))),
    function("pg_encoding_to_char", CheckedText(encoding_name)),
    function("obj_description", Text(descriptions::of_object)),
    function("col_description", Text(descriptions::of_column)),
    function("shobj_description", Text(|_, _| None)),
    function("pg_get_constraintdef", Text(constraint_definition)),
    function("pg_get_indexdef", Text(index_definition)),
    function("pg_get_viewdef", Text(view_definition)),
    function("pg_get_statisticsobjdef_columns", Text(|_, _| None)),
    function(
        "pg_get_function_arguments",
        Text(|image, values| function_arguments(image, values, true)),
    ),
    function(
        "pg_get_function_identity_arguments",
        Text(|image, values| function_arguments(image, values, false)),
    ),
    function("pg_get_function_result", Text(function_result)),
    // No function is written in SQL.
    function("pg_get_function_sqlbody", Text(|_, _| None)),
    // There are no rules and triggers.
    function("pg_get_ruledef", Text(|_, _| None)),
    function("pg_get_triggerdef", Text(|_, _| None)),
    function("pg_get_functiondef", Text(|_, _| None)),
    function("pg_get_serial_sequence", CheckedText(sequences::of_column)),
    function("pg_sequence_last_value", CheckedBigint(sequences::last_value)),
    function("pg_get_partkeydef", Text(|_, _| None)),
    function("pg_tablespace_location", Text(|_, _| Some(String::new()))),
    function("to_regclass", Oid(regclass)),
    input("regclassin", PgType::REGCLASS, CheckedOid(object_names::relation_in)),
    output("regclassout", PgType::REGCLASS, Text(object_names::relation_out)),
    input("regnamespacein", REGNAMESPACE, CheckedOid(object_names::schema_in)),
    output("regnamespaceout", REGNAMESPACE, Text(object_names::schema_out)),
    input("regrolein", REGROLE, CheckedOid(object_names::role_in)),
    output("regroleout", REGROLE, Text(object_names::role_out)),
    function("to_regtype", Bigint(|_, values| oid::of_type_name(text(values, 0)?.trim()))),
];

fn constraint_definition(image: &Relations, values: Values<'_>) -> Option<String> {
    let wanted = number(values, 0)?;
    if let Some((_, table, check)) = oid::checks(image).find(|(oid, ..)| *oid == wanted) {
        return Some(format!(
            "CHECK ({})",
            row_expression::current_text(&table.columns, &check.condition)
        ));
    }
    if let Some((_, link)) = oid::foreign_keys(image).find(|(oid, _)| *oid == wanted) {
        return Some(foreign_key_ddl::definition(
            link,
            &oid::name(image, oid::of_table(link.parent))?,
        ));
    }
    let index = oid::index(image, wanted).filter(|index| index.definition.unique)?;
    let kind = if index.is_primary() { "PRIMARY KEY" } else { "UNIQUE" };
    Some(format!("{kind} ({})", index.value_texts().join(", ")))
}

fn view_definition(image: &Relations, values: Values<'_>) -> Option<String> {
    let view = oid::relation_named(image, &text(values, 0)?)?.as_view()?;
    Some(format!("{};", view_query::current_text(&image.catalog, view)))
}

/// Returns the definition of an index, or of its column with the number in the second argument.
fn index_definition(image: &Relations, values: Values<'_>) -> Option<String> {
    let index = oid::index(image, number(values, 0)?)?;
    Some(match number(values, 1) {
        None | Some(0) => index.create_statement(),
        Some(wanted) => {
            let column = index.value_texts().into_iter().zip(1..).find(|(_, at)| *at == wanted);
            column.map(|(name, _)| name).unwrap_or_default()
        }
    })
}

fn function_arguments(
    image: &Relations,
    values: Values<'_>,
    with_defaults: bool,
) -> Option<String> {
    Some(routines::arguments(routines::procedure(image, number(values, 0)?)?, with_defaults))
}

fn function_result(image: &Relations, values: Values<'_>) -> Option<String> {
    Some(routines::result(routines::procedure(image, number(values, 0)?)?))
}

/// Finds a function by its name.
pub(super) fn find(name: &str, relations: impl FnOnce() -> Relations) -> Option<FunctionInContext> {
    find_entry(FUNCTIONS, name, relations)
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

fn encoding_name(_: &Relations, values: Values<'_>) -> Result<Option<String>, crate::Error> {
    match number(values, 0) {
        None => Ok(None),
        Some(oid::UTF8) => Ok(Some("UTF8".to_owned())),
        Some(other) => Err(crate::Error::unsupported(format_args!("encoding number {other}"))),
    }
}

fn table_is_visible(image: &Relations, values: Values<'_>) -> Option<bool> {
    image.sees(number(values, 0)?)
}

fn userbyid(image: &Relations, values: Values<'_>) -> Option<String> {
    let oid = number(values, 0)?;
    Some(roles::name(image, oid).unwrap_or_else(|| format!("unknown (OID={oid})")))
}

fn format_type(_: &Relations, values: Values<'_>) -> Option<String> {
    Some(oid::format_type(number(values, 0)?, number(values, 1)))
}

fn regclass(image: &Relations, values: Values<'_>) -> Option<i64> {
    oid::of_name(image, &text(values, 0)?)
}
