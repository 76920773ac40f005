//! Input and output functions of the types whose values are OIDs of relations, schemas, roles and functions: `regclass`,
//! `regnamespace`, `regrole` and `regprocedure`.

use arrow::{array::AsArray as _, datatypes::UInt32Type};
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Relation;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::find_type,
    pg_types::pg_type::{Oid, PgType},
};

use super::{
    attributes, database, extensions,
    functions::{number, text},
    oid::{self, SessionCatalog},
    roles, routines,
    row_types::RowType,
    tables, user_routines,
};
use crate::{user_routines::routine_oid, user_types::sql_name};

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
pub(super) fn write(
    values: &[ScalarValue],
    find: impl FnOnce(i64) -> Option<String>,
) -> Option<String> {
    Some(match number(values, 0)? {
        0 => NONE.to_owned(),
        oid => find(oid).unwrap_or_else(|| oid.to_string()),
    })
}

/// `regclassin(text)`.
pub(super) fn relation_in(
    relations: &SessionCatalog,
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
pub(super) fn relation_out(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    write(values, |oid| oid::name(relations, oid))
}

/// Reads the elements of a `regclass[]`.
pub(super) fn relations_in(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<Vec<Option<i64>>>, Error> {
    let [ScalarValue::List(list)] = values else { return Ok(None) };
    let Some(names) = list.iter().next().flatten() else { return Ok(None) };
    let oids = names.as_string::<i32>().iter().map(|name| relation_in(relations, &[name.into()]));
    oids.collect::<Result<_, _>>().map(Some)
}

/// Writes the elements of a `regclass[]`.
pub(super) fn relations_out(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Option<Vec<Option<String>>> {
    let [ScalarValue::List(list)] = values else { return None };
    let oids = list.iter().next()??;
    Some(
        oids.as_primitive::<UInt32Type>()
            .iter()
            .map(|oid| relation_out(relations, &[oid.into()]))
            .collect(),
    )
}

/// `regnamespacein(text)`.
pub(super) fn schema_in(
    relations: &SessionCatalog,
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
pub(super) fn schema_out(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    write(values, |oid| {
        let names = database::schema_names(relations);
        names.into_iter().find(|name| oid::of_schema(name) == oid).map(oid::quoted)
    })
}

/// `regrolein(text)`.
pub(super) fn role_in(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    let find = |name: &str| roles::oid(relations, &oid::split(name).1);
    read(values, find, |name| Error::of("42704", format_args!("role \"{name}\" does not exist")))
}

/// `regroleout(regrole)`.
pub(super) fn role_out(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    write(values, |oid| roles::name(relations, oid).map(|name| oid::quoted(&name)))
}

/// `regprocedurein(text)`.
pub(super) fn procedure_in(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    let find = |text: &str| {
        if let Some(own) = user_routines::find_signature(relations, text) {
            return Some(routine_oid(own.id).into());
        }
        let (name, types) = text.trim().strip_suffix(')')?.split_once('(')?;
        let (schema, name) = oid::split(name);
        let types: Vec<Oid> = types
            .trim()
            .split_terminator(',')
            .map(|name| find_type(name).ok())
            .collect::<Option<_>>()?;
        let mut named = routines::list_all(relations.routines).filter(|known| {
            known.name == name && schema.as_deref().is_none_or(|schema| schema == known.schema())
        });
        named.find(|known| known.arguments == types).map(|known| known.oid.into())
    };
    read(values, find, |name| {
        Error::of("42883", format_args!("function \"{name}\" does not exist"))
    })
}

/// `regprocedureout(regprocedure)`.
pub(super) fn procedure_out(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    write(values, |oid| user_routines::signature(relations, oid))
}

/// `pg_describe_object(catalog, object, column)`.
pub(super) fn describe_object(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<String>, Error> {
    let [Some(class @ 1..), Some(object), Some(column)] = [0, 1, 2].map(|at| number(values, at))
    else {
        return Ok(None);
    };
    Ok(match oid::name(relations, class).as_deref() {
        Some("pg_class") => describe_relation(relations, object, column),
        Some("pg_rewrite") => {
            describe_relation(relations, object, 0).map(|view| format!("rule _RETURN on {view}"))
        }
        Some("pg_proc") => {
            user_routines::signature(relations, object).map(|name| format!("function {name}"))
        }
        Some("pg_type") => object
            .try_into()
            .ok()
            .map(|oid| match RowType::with_oid(relations, oid) {
                Some(own) => own.shown_name(relations),
                None => sql_name(&relations.catalog, PgType::of(oid)),
            })
            .map(|name| format!("type {name}")),
        Some("pg_namespace") => {
            schema_out(relations, &[object.into()]).map(|name| format!("schema {name}"))
        }
        Some("pg_attrdef") => attributes::defaults(relations)
            .into_iter()
            .find(|row| row.oid == object)
            .and_then(|row| {
                Some(format!(
                    "default value for {}",
                    describe_relation(relations, row.adrelid, row.adnum)?
                ))
            }),
        Some("pg_constraint") => tables::constraints(relations)
            .into_iter()
            .find(|row| row.oid == object)
            .and_then(|row| {
                Some(format!(
                    "constraint {} on {}",
                    row.conname,
                    describe_relation(relations, row.conrelid, 0)?
                ))
            }),
        Some("pg_extension") => extensions::numbered(relations)
            .find(|(oid, ..)| *oid == object)
            .map(|(_, found, _)| format!("extension {}", found.name)),
        Some("pg_authid") => roles::name(relations, object).map(|name| format!("role {name}")),
        _ => {
            return Err(Error::unsupported(format_args!(
                "pg_describe_object for the catalog {class}"
            )));
        }
    })
}

fn describe_relation(relations: &SessionCatalog, object: i64, column: i64) -> Option<String> {
    let relation = oid::relation(relations, object);
    let kind = match relation {
        Some(Relation::Table(table)) if table.materialized.is_some() => "materialized view",
        Some(Relation::View(_)) => "view",
        Some(Relation::Sequence(_)) => "sequence",
        None if oid::index(relations, object).is_some() => "index",
        None if oid::system_tables().any(|(oid, table)| oid == object && table.is_view()) => "view",
        Some(Relation::Table(_)) | None => "table",
    };
    let whole = format!("{kind} {}", oid::name(relations, object)?);
    match usize::try_from(column - 1) {
        Ok(at) => Some(format!("column {} of {whole}", relation?.columns().get(at)?.name)),
        Err(_) => Some(whole),
    }
}
