//! Names of built-in objects, as values of `regtype`, `regproc`, `regoper` and `regoperator` show them.

use super::{catalog, format_type};
use crate::pg_types::pg_type::{Oid, PgType};

/// Returns the function that writes the values of a type; `None` unless they are OIDs of built-in objects.
pub(in crate::pg_types) fn object_namer(pg_type: PgType) -> Option<fn(Oid) -> String> {
    match pg_type {
        PgType::REGTYPE => Some(|oid| name_or_number(oid, type_name(oid))),
        PgType::REGPROC => Some(|oid| name_or_number(oid, procedure_name(oid))),
        PgType::REGOPER => Some(|oid| name_or_number(oid, operator_name(oid))),
        PgType::REGOPERATOR => Some(|oid| name_or_number(oid, operator_signature(oid))),
        _ => None,
    }
}

fn name_or_number(oid: Oid, name: Option<String>) -> String {
    name.unwrap_or_else(|| if oid == 0 { "-".to_owned() } else { oid.to_string() })
}

fn type_name(oid: Oid) -> Option<String> {
    // Only the session knows the name of an enum.
    if PgType::of(oid).enum_id().is_some() {
        return None;
    }
    catalog().type_entry(oid).map(|_| format_type(PgType::of(oid)))
}

fn procedure_name(oid: Oid) -> Option<String> {
    let procedure = catalog().procedure(oid)?;
    Some(qualify_shared(
        procedure.schema(),
        procedure.name,
        catalog().procedures(procedure.name).len(),
    ))
}

fn operator_name(oid: Oid) -> Option<String> {
    let name = catalog().all_operators().iter().find(|operator| operator.oid == oid)?.name;
    Some(qualify_shared("pg_catalog", name, catalog().operators(name).len()))
}

fn operator_signature(oid: Oid) -> Option<String> {
    let operator = catalog().all_operators().iter().find(|operator| operator.oid == oid)?;
    let left = type_name(operator.left).unwrap_or_else(|| "NONE".to_owned());
    Some(format!("{}({left},{})", operator.name, type_name(operator.right)?))
}

/// Adds the schema to a name that several objects have.
fn qualify_shared(schema: &str, name: &str, objects: usize) -> String {
    if objects == 1 { name.to_owned() } else { format!("{schema}.{name}") }
}
