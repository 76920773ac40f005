//! Functions that tell whether a role may do something: `has_table_privilege` and its like, and `pg_has_role`.
//!
//! Without the name of a role as their first argument, they answer for the current user. The answers are those of
//! [`Rights::allows`], which decides on statements as well.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Privilege;

use super::{
    functions::{number, text},
    oid::{self, Relations},
    roles,
};
use crate::{
    Error,
    access::{Object, Right, Rights},
    system_catalog::system_tables::find_table,
};

type Decision = Result<Option<bool>, Error>;
/// Rights in question, and the arguments after the role.
type Asked<'v> = (Arc<Rights>, &'v [ScalarValue]);

/// `has_table_privilege([role,] table, privilege)`.
pub(super) fn table(relations: &Relations, values: &[ScalarValue]) -> Decision {
    on_table(relations, values, 2)
}

/// `has_column_privilege([role,] table, column, privilege)`. Privileges apply to whole tables.
pub(super) fn column(relations: &Relations, values: &[ScalarValue]) -> Decision {
    on_table(relations, values, 3)
}

fn on_table(relations: &Relations, values: &[ScalarValue], own: usize) -> Decision {
    let Some((rights, values)) = role_of(relations, values, own)? else { return Ok(None) };
    let Some(wanted) = wanted(values, right_on_table)? else { return Ok(None) };
    let Some(name) = text(values, 0) else { return Ok(None) };
    let oid = oid::of_name(relations, &name);
    if let Some(relation) = oid.and_then(|oid| oid::relation(relations, oid)) {
        return Ok(Some(wanted.iter().any(|right| rights.allows(*right, relation.into()))));
    }
    let name = match oid {
        Some(oid) => oid::name(relations, oid),
        None => Some(name),
    };
    // No relation has this OID.
    let Some(name) = name else { return Ok(None) };
    let (schema, view) = oid::split(&name);
    let schema = schema.as_deref().or_else(|| relations.path.schema_of(relations, &view));
    let table = schema.and_then(|schema| find_table(schema, &view));
    let readable = table.ok_or_else(|| Error::no_relation(&name))?.right;
    // Views and system catalogs can only be read.
    Ok(Some(wanted.contains(&Right::Read) && rights.allows(readable, Object::View(&view))))
}

/// `has_schema_privilege([role,] schema, privilege)`.
pub(super) fn schema(relations: &Relations, values: &[ScalarValue]) -> Decision {
    on_other(relations, values, |privilege| match privilege {
        "USAGE" => Some(Right::Any),
        "CREATE" => Some(Right::Define),
        _ => None,
    })
}

/// `has_database_privilege([role,] database, privilege)`.
pub(super) fn database(relations: &Relations, values: &[ScalarValue]) -> Decision {
    on_other(relations, values, |privilege| match privilege {
        "CONNECT" => Some(Right::Any),
        "CREATE" | "TEMPORARY" | "TEMP" => Some(Right::Define),
        _ => None,
    })
}

/// `has_function_privilege([role,] function, privilege)`.
pub(super) fn function(relations: &Relations, values: &[ScalarValue]) -> Decision {
    on_other(relations, values, |privilege| (privilege == "EXECUTE").then_some(Right::Any))
}

fn on_other(
    relations: &Relations,
    values: &[ScalarValue],
    right: fn(&str) -> Option<Right>,
) -> Decision {
    let Some((rights, values)) = role_of(relations, values, 2)? else { return Ok(None) };
    let wanted = wanted(values, right)?;
    let allows = |right: &Right| rights.allows(*right, Object::Catalog);
    Ok(wanted.map(|wanted| wanted.iter().any(allows)))
}

/// `pg_has_role([role,] other, privilege)`.
pub(super) fn membership(relations: &Relations, values: &[ScalarValue]) -> Decision {
    let Some((rights, values)) = role_of(relations, values, 2)? else { return Ok(None) };
    let kind =
        |privilege: &str| ["MEMBER", "USAGE", "SET"].contains(&privilege).then_some(Right::Any);
    if wanted(values, kind)?.is_none() {
        return Ok(None);
    }
    let name = number(values, 0).and_then(|oid| roles::name(relations, oid));
    let Some(name) = name.or_else(|| text(values, 0)) else { return Ok(None) };
    if let Some(privilege) = Privilege::named(&name) {
        return Ok(Some(rights.has(privilege)));
    }
    match relations.catalog.role(&name) {
        Some(_) => Ok(Some(rights.is_superuser() || rights.name() == name)),
        None => Err(no_role(&name)),
    }
}

/// Takes the role from the arguments, if there are more than a function's `own`. Returns its rights and the other
/// arguments; `None` if the role is NULL.
fn role_of<'v>(
    relations: &Relations,
    values: &'v [ScalarValue],
    own: usize,
) -> Result<Option<Asked<'v>>, Error> {
    let Some((_, others)) = values.split_first().filter(|(_, others)| others.len() == own) else {
        return match values.len() == own {
            true => Ok(Some((Arc::clone(&relations.rights), values))),
            false => Err(Error::of("42883", "wrong number of arguments")),
        };
    };
    let Some(name) = text(values, 0) else { return Ok(None) };
    let role = roles::argument(relations, values).ok_or_else(|| no_role(&name))?;
    Ok(Some((Arc::new(Rights::of_role(role)), others)))
}

fn no_role(name: &str) -> Error {
    Error::of("42704", format_args!("role \"{name}\" does not exist"))
}

/// Parses the last argument, a list of privileges of which one is enough; `None` if it is NULL.
fn wanted(
    values: &[ScalarValue],
    right: impl Fn(&str) -> Option<Right>,
) -> Result<Option<Vec<Right>>, Error> {
    let Some(list) = text(values, values.len().saturating_sub(1)) else { return Ok(None) };
    let one = |word: &str| {
        let word = word.trim().to_ascii_uppercase();
        let (plain, grants) = match word.strip_suffix(" WITH GRANT OPTION") {
            Some(plain) => (plain, true),
            None => (word.as_str(), false),
        };
        let right = right(plain).map(|right| if grants { Right::Define } else { right });
        let message = format_args!("unrecognized privilege type: \"{word}\"");
        right.ok_or_else(|| Error::of("22023", message))
    };
    list.split(',').map(one).collect::<Result<_, _>>().map(Some)
}

fn right_on_table(privilege: &str) -> Option<Right> {
    Some(match privilege {
        "SELECT" => Right::Read,
        "INSERT" | "UPDATE" | "DELETE" => Right::Write,
        "TRUNCATE" | "REFERENCES" | "TRIGGER" => Right::Define,
        _ => return None,
    })
}
