//! Finds tables by name, and parses the defaults of their columns.

use std::{ops::ControlFlow, sync::Arc};

use hypertide_meta::{Image, catalog::Table};
use hypertide_proto::schema::Column;
use hypertide_sql::parser::{self, parse_expression};
use sqlparser::{
    ast::{Expr, Function, ObjectName, ObjectNamePart, visit_expressions, visit_expressions_mut},
    tokenizer::Span,
};

use super::Frame;
use crate::{
    Error,
    access::{Object, Right},
    system_catalog::search_path::{SearchPath, is_system},
};

/// Functions that may return another value at every call.
const VOLATILE: [&str; 6] =
    ["random", "gen_random_uuid", "uuid", "uuid_generate_v4", "clock_timestamp", "nextval"];

/// Finds the table that a statement names. A name without a schema is looked up in the search path.
pub(crate) fn find(
    image: &Image,
    name: &ObjectName,
    path: &SearchPath,
) -> Result<Arc<Table>, Error> {
    let (schema, table) = parser::table_name(name)?;
    find_named(image, schema.as_deref(), &table, path)
}

/// Finds the table whose rows a statement changes, if its role may do so.
pub(crate) fn find_writable(frame: &Frame, name: &ObjectName) -> Result<Arc<Table>, Error> {
    let table = find(&frame.snapshot.image, name, &frame.path)?;
    frame.rights.check(Right::Write, Object::Table(&table))?;
    Ok(table)
}

/// Finds a table by its schema and name.
pub(crate) fn find_named(
    image: &Image,
    schema: Option<&str>,
    table: &str,
    path: &SearchPath,
) -> Result<Arc<Table>, Error> {
    let shown = schema.map_or_else(|| table.to_owned(), |schema| format!("{schema}.{table}"));
    let found = schema.or_else(|| path.schema_of(image, table));
    if found.is_some_and(|schema| is_system(schema, table)) {
        let message = format_args!("permission denied: \"{table}\" is a system catalog");
        return Err(Error::of("42501", message));
    }
    let found = found.and_then(|schema| image.catalog.table_named(schema, table));
    found.cloned().map(Arc::new).ok_or_else(|| Error::no_relation(&shown))
}

/// Returns the schema of a new table: the given one, or the first of the search path that exists.
pub(crate) fn new_schema(
    image: &Image,
    schema: Option<String>,
    path: &SearchPath,
) -> Result<String, Error> {
    let first = || path.creation_schema(image).map(str::to_owned);
    schema.or_else(first).ok_or_else(|| {
        Error::of("3F000", "no schema has been selected to create in").with_hint(
            "A schema exists while it has a table. Name the schema of its first table: CREATE TABLE schema.table (…).",
        )
    })
}

/// Parses the default of a column. Its parts have no positions, since errors would refer to the text of the statement.
pub(crate) fn default_of(column: &Column) -> Result<Option<Expr>, Error> {
    let Some(default) = &column.default else { return Ok(None) };
    let mut default = parse_expression(default)?;
    let _ = visit_expressions_mut(&mut default, |expr| {
        match expr {
            Expr::Identifier(name) => name.span = Span::empty(),
            Expr::CompoundIdentifier(names) => {
                names.iter_mut().for_each(|name| name.span = Span::empty());
            }
            Expr::Value(value) => value.span = Span::empty(),
            Expr::TypedString(typed) => typed.value.span = Span::empty(),
            Expr::Function(function) => {
                for part in &mut function.name.0 {
                    if let ObjectNamePart::Identifier(name) = part {
                        name.span = Span::empty();
                    }
                }
            }
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(Some(default))
}

/// Returns the first volatile function that an expression calls. Its value may differ for every row.
pub(crate) fn volatile_function(expr: &Expr) -> Option<String> {
    let found = visit_expressions(expr, |expr| {
        let Expr::Function(Function { name, .. }) = expr else {
            return ControlFlow::Continue(());
        };
        let name = parser::table_name(name).map_or_else(|_| String::new(), |(_, name)| name);
        match VOLATILE.contains(&name.as_str()) {
            true => ControlFlow::Break(name),
            false => ControlFlow::Continue(()),
        }
    });
    found.break_value()
}
