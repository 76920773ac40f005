//! Definitions for a session with an empty search path, such as that of pg_dump.
//!
//! The catalog keeps texts as their authors wrote them. A restore reads them with an empty search path, and creates views without
//! a list of columns.

use hypertide_meta::catalog::{AnyView, DEFAULT_SCHEMA};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::quote_identifier,
    parser::definition::portable_text::{SearchedName, add_schemas, has_column_names},
    pg_types::catalog::catalog,
};

use crate::{
    pg_catalog::{extensions::AvailableExtension, oid, oid::SessionCatalog},
    view_query,
};

/// Returns the text of an expression, a constraint or an index for this session.
pub(in crate::pg_catalog) fn of_expression(
    relations: &SessionCatalog,
    text: &str,
) -> Result<String, Error> {
    if relations.path.is_empty() { with_schemas(relations, text) } else { Ok(text.to_owned()) }
}

/// Returns a text that has the same meaning in every search path.
pub(in crate::pg_catalog) fn with_schemas(
    relations: &SessionCatalog,
    text: &str,
) -> Result<String, Error> {
    Ok(add_schemas(text, None, &|name| schema_of(relations, name))?)
}

/// Returns the query of a view for this session, with a semicolon.
pub(in crate::pg_catalog) fn of_view(
    relations: &SessionCatalog,
    view: AnyView<'_>,
) -> Result<String, Error> {
    let text = view_query::current_text(&relations.catalog, view);
    if !relations.path.is_empty() {
        return Ok(text + ";");
    }
    let query = view_query::parse_query(&text)?;
    let text = add_schemas(&text, Some(&query), &|name| schema_of(relations, name))?;
    let columns = view.relation.columns();
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    let columns_of = |schema: &str, name: &str| {
        let columns = relations.catalog.relation_named(schema, name)?.columns();
        Some(columns.into_iter().map(|column| column.name).collect())
    };
    if names.is_empty() || has_column_names(&query, &names, &columns_of) {
        return Ok(text + ";");
    }
    let list = names.into_iter().map(quote_identifier).collect::<Vec<_>>().join(", ");
    Ok(format!("SELECT {list} FROM ({text}) AS named ({list});"))
}

fn schema_of(relations: &SessionCatalog, name: SearchedName<'_>) -> Option<String> {
    let schema = match name {
        SearchedName::Function(name) => {
            let forms = catalog().procedures(name);
            let is_own =
                !forms.is_empty() && forms.iter().all(|form| form.schema() == DEFAULT_SCHEMA);
            match catalog().extension_function(name) {
                Some(own) => {
                    AvailableExtension::find(own.extension)?.installed_schema(&relations.catalog)?
                }
                None => is_own.then_some(DEFAULT_SCHEMA)?,
            }
        }
        SearchedName::OperatorClass("gin_trgm_ops" | "gist_trgm_ops") => {
            AvailableExtension::find("pg_trgm")?.installed_schema(&relations.catalog)?
        }
        SearchedName::OperatorClass(_) => return None,
        // Defaults leave out only this schema.
        SearchedName::Relation(text) => match oid::split(text) {
            (None, name) => relations.catalog.relation_named(DEFAULT_SCHEMA, &name)?.schema(),
            (Some(_), _) => return None,
        },
    };
    Some(quote_identifier(schema).into_owned())
}
