//! Functions used in queries of `pg_catalog`. They work value by value, since catalogs are small.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{common::ScalarValue, error::Result, logical_expr::ScalarUDF};
use hypertide_meta::catalog::Relation;

use super::{
    descriptions, object_names,
    oid::{self, Relations},
    privileges, roles, routines, sequences,
};
use crate::{
    planner::catalog_function::CatalogFunction,
    system_catalog::{row_expression, view_query},
};

type Values<'a> = &'a [ScalarValue];

/// Implementation of a function, by its result type.
#[derive(Clone, Copy)]
enum Body {
    Text(fn(&Relations, Values<'_>) -> Option<String>),
    Flag(fn(&Relations, Values<'_>) -> Option<bool>),
    Number(fn(&Relations, Values<'_>) -> Option<i64>),
    Oid(fn(&Relations, Values<'_>) -> Option<i64>),
    /// Returns a text or an error.
    CheckedText(fn(&Relations, Values<'_>) -> std::result::Result<Option<String>, crate::Error>),
    /// Returns a boolean or an error.
    CheckedFlag(fn(&Relations, Values<'_>) -> std::result::Result<Option<bool>, crate::Error>),
    /// Returns a number or an error.
    CheckedNumber(fn(&Relations, Values<'_>) -> std::result::Result<Option<i64>, crate::Error>),
    /// Returns an OID or an error.
    CheckedOid(fn(&Relations, Values<'_>) -> std::result::Result<Option<i64>, crate::Error>),
}

/// Functions by name.
const FUNCTIONS: &[(&str, Body)] = &[
    ("pg_table_is_visible", Body::Flag(table_is_visible)),
    ("pg_type_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_collation_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_function_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_operator_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_opclass_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_opfamily_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_conversion_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_statistics_obj_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_ts_config_is_visible", Body::Flag(|_, _| Some(true))),
    ("pg_relation_is_publishable", Body::Flag(|_, _| Some(false))),
    ("has_table_privilege", Body::CheckedFlag(privileges::table)),
    ("has_any_column_privilege", Body::CheckedFlag(privileges::table)),
    ("has_column_privilege", Body::CheckedFlag(privileges::column)),
    ("has_schema_privilege", Body::CheckedFlag(privileges::schema)),
    ("has_database_privilege", Body::CheckedFlag(privileges::database)),
    ("has_function_privilege", Body::CheckedFlag(privileges::function)),
    ("pg_has_role", Body::CheckedFlag(privileges::membership)),
    ("pg_get_userbyid", Body::Text(userbyid)),
    ("format_type", Body::Text(format_type)),
    // Expressions are stored as text.
    ("pg_get_expr", Body::Text(|_, values| text(values, 0))),
    ("pg_encoding_to_char", Body::CheckedText(encoding_name)),
    // Chunks are stored on data nodes; the catalog does not know their size.
    ("pg_table_size", Body::Number(|_, _| None)),
    ("pg_relation_size", Body::Number(|_, _| None)),
    ("pg_total_relation_size", Body::Number(|_, _| None)),
    ("pg_database_size", Body::Number(|_, _| None)),
    // There are no advisory locks. Connection pools call this function when a connection is
    // returned.
    ("pg_advisory_unlock_all", Body::Text(|_, _| Some(String::new()))),
    ("obj_description", Body::Text(descriptions::of_object)),
    ("col_description", Body::Text(descriptions::of_column)),
    ("shobj_description", Body::Text(|_, _| None)),
    ("pg_get_constraintdef", Body::Text(constraint_definition)),
    ("pg_get_indexdef", Body::Text(index_definition)),
    ("pg_get_viewdef", Body::Text(view_definition)),
    ("pg_get_statisticsobjdef_columns", Body::Text(|_, _| None)),
    ("pg_get_function_arguments", Body::Text(|_, values| function_arguments(values, true))),
    (
        "pg_get_function_identity_arguments",
        Body::Text(|_, values| function_arguments(values, false)),
    ),
    ("pg_get_function_result", Body::Text(function_result)),
    // There are no rules and triggers.
    ("pg_get_ruledef", Body::Text(|_, _| None)),
    ("pg_get_triggerdef", Body::Text(|_, _| None)),
    ("pg_get_functiondef", Body::Text(|_, _| None)),
    ("pg_get_serial_sequence", Body::CheckedText(sequences::of_column)),
    ("pg_sequence_last_value", Body::CheckedNumber(sequences::last_value)),
    ("pg_get_partkeydef", Body::Text(|_, _| None)),
    ("pg_tablespace_location", Body::Text(|_, _| Some(String::new()))),
    ("to_regclass", Body::Oid(regclass)),
    ("regclassin", Body::CheckedOid(object_names::relation_in)),
    ("regclassout", Body::Text(object_names::relation_out)),
    ("regnamespacein", Body::CheckedOid(object_names::schema_in)),
    ("regnamespaceout", Body::Text(object_names::schema_out)),
    ("regrolein", Body::CheckedOid(object_names::role_in)),
    ("regroleout", Body::Text(object_names::role_out)),
    ("to_regtype", Body::Number(|_, values| oid::of_type_name(text(values, 0)?.trim()))),
];

fn constraint_definition(image: &Relations, values: Values<'_>) -> Option<String> {
    let wanted = number(values, 0)?;
    if let Some((_, table, check)) = oid::checks(image).find(|(oid, ..)| *oid == wanted) {
        return Some(format!(
            "CHECK ({})",
            row_expression::current_text(&table.columns, &check.condition)
        ));
    }
    let (table, key) = oid::key(image, wanted)?;
    Some(oid::constraint_definition(table, key))
}

fn view_definition(image: &Relations, values: Values<'_>) -> Option<String> {
    let Relation::View(view) = oid::relation_named(image, &text(values, 0)?)? else { return None };
    Some(format!("{};", view_query::current_text(&image.catalog, view)))
}

/// Returns the definition of an index, or of its column with the number in the second argument.
fn index_definition(image: &Relations, values: Values<'_>) -> Option<String> {
    let (table, key) = oid::key(image, number(values, 0)?)?;
    Some(match number(values, 1) {
        None | Some(0) => oid::index_definition(table, key),
        Some(wanted) => {
            let column = oid::key_columns(table, key).zip(1..).find(|(_, at)| *at == wanted);
            column.map(|(name, _)| name).unwrap_or_default()
        }
    })
}

fn function_arguments(values: Values<'_>, with_defaults: bool) -> Option<String> {
    Some(routines::arguments(routines::procedure(number(values, 0)?)?, with_defaults))
}

fn function_result(_: &Relations, values: Values<'_>) -> Option<String> {
    Some(routines::result(routines::procedure(number(values, 0)?)?))
}

/// Finds a function by its name.
pub(super) fn find(name: &str, relations: impl FnOnce() -> Relations) -> Option<ScalarUDF> {
    let (_, body) = FUNCTIONS.iter().find(|(known, _)| *known == name)?;
    let relations = relations();
    let apply = move |values: &[ScalarValue]| body.apply(&relations, values);
    Some(CatalogFunction::udf(name, body.return_type(), Arc::new(apply)))
}

impl Body {
    const fn return_type(self) -> DataType {
        match self {
            Self::Text(_) | Self::CheckedText(_) => DataType::Utf8,
            Self::Flag(_) | Self::CheckedFlag(_) => DataType::Boolean,
            Self::Number(_) | Self::CheckedNumber(_) => DataType::Int64,
            Self::Oid(_) | Self::CheckedOid(_) => DataType::UInt32,
        }
    }

    fn apply(self, image: &Relations, values: Values<'_>) -> Result<ScalarValue> {
        Ok(match self {
            Self::Text(body) => ScalarValue::Utf8(body(image, values)),
            Self::CheckedText(body) => ScalarValue::Utf8(body(image, values)?),
            Self::Flag(body) => ScalarValue::Boolean(body(image, values)),
            Self::Number(body) => ScalarValue::Int64(body(image, values)),
            Self::CheckedNumber(body) => ScalarValue::Int64(body(image, values)?),
            Self::Oid(body) => ScalarValue::UInt32(body(image, values).and_then(as_oid)),
            Self::CheckedOid(body) => ScalarValue::UInt32(body(image, values)?.and_then(as_oid)),
            Self::CheckedFlag(body) => ScalarValue::Boolean(body(image, values)?),
        })
    }
}

fn as_oid(number: i64) -> Option<u32> {
    u32::try_from(number).ok()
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

fn encoding_name(
    _: &Relations,
    values: Values<'_>,
) -> std::result::Result<Option<String>, crate::Error> {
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
