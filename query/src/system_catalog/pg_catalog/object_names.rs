//! Input and output functions of the types whose values are OIDs of relations, schemas and roles: `regclass`, `regnamespace`
//! and `regrole`.

use datafusion::common::ScalarValue;

use super::{
    database,
    functions::{number, text},
    oid::{self, Relations},
    roles,
};
use crate::Error;

/// Text of the OID 0.
const NONE: &str = "-";

/// Reads an OID, `-` for none, or a name that `find` knows.
fn read(
    values: &[ScalarValue],
    find: impl FnOnce(&str) -> Option<i64>,
    missing: impl FnOnce(&str) -> Error,
) -> Result<Option<i64>, Error> {
    let Some(name) = text(values, 0) else { return Ok(None) };
    if name == NONE {
        return Ok(Some(0));
    }
    let found = name.parse().ok().or_else(|| find(&name));
    found.map(Some).ok_or_else(|| missing(&name))
}

/// Writes the name of an object, or its OID if there is none.
fn write(values: &[ScalarValue], find: impl FnOnce(i64) -> Option<String>) -> Option<String> {
    Some(match number(values, 0)? {
        0 => NONE.to_owned(),
        oid => find(oid).unwrap_or_else(|| oid.to_string()),
    })
}

/// `regclassin(text)`.
pub(super) fn relation_in(
    relations: &Relations,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    read(
        values,
        |name| oid::of_name(relations, name),
        |name| {
            let (schema, name) = oid::split(name);
            Error::no_relation(&schema.map_or(name.clone(), |schema| format!("{schema}.{name}")))
        },
    )
}

/// `regclassout(regclass)`.
pub(super) fn relation_out(relations: &Relations, values: &[ScalarValue]) -> Option<String> {
    write(values, |oid| oid::name(relations, oid))
}

/// `regnamespacein(text)`.
pub(super) fn schema_in(
    relations: &Relations,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    let find = |name: &str| {
        let (_, name) = oid::split(name);
        let known = database::schema_names(relations).contains(&name.as_str());
        known.then(|| oid::of_schema(&name))
    };
    read(values, find, |name| Error::of("3F000", format_args!("schema \"{name}\" does not exist")))
}

/// `regnamespaceout(regnamespace)`.
pub(super) fn schema_out(relations: &Relations, values: &[ScalarValue]) -> Option<String> {
    write(values, |oid| {
        let names = database::schema_names(relations);
        names.into_iter().find(|name| oid::of_schema(name) == oid).map(oid::quoted)
    })
}

/// `regrolein(text)`.
pub(super) fn role_in(relations: &Relations, values: &[ScalarValue]) -> Result<Option<i64>, Error> {
    let find = |name: &str| roles::oid(relations, &oid::split(name).1);
    read(values, find, |name| Error::of("42704", format_args!("role \"{name}\" does not exist")))
}

/// `regroleout(regrole)`.
pub(super) fn role_out(relations: &Relations, values: &[ScalarValue]) -> Option<String> {
    write(values, |oid| roles::name(relations, oid).map(|name| oid::quoted(&name)))
}
