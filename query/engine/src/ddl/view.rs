//! CREATE VIEW and ALTER VIEW.

use hypertide_meta::catalog::{Relation, RelationChange, ViewColumn, ViewQuery};
use hypertide_proto::row_security::ViewOption;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::match_catalog_columns,
    parser::definition::{CreateView, view_text::ViewText},
    pg_types::catalog::catalog,
};
use hypertide_system_catalog::view_query;
use sqlparser::ast::Query;

use super::column_names;
use crate::session::{Frame, plan_query, resolve_table::new_header};

/// Returns the change for a CREATE VIEW that was parsed from `sql`.
pub(super) async fn create(
    frame: &Frame,
    create: &CreateView,
    sql: &str,
) -> Result<RelationChange, Error> {
    let header = new_header(frame, &create.name)?;
    let existing = frame.snapshot.image.catalog.relation_named(&header.schema, &header.name);
    if create.or_replace && existing.is_some_and(|relation| relation.kind() != "view") {
        return Err(Error::wrong_kind(&header.name, "view"));
    }
    let query = define_query(frame, create, sql).await?;
    Ok(RelationChange::CreateView { header, query, or_replace: create.or_replace })
}

/// Returns the query of a view of any kind, which was parsed from `sql`, in the form that the catalog keeps.
pub(super) async fn define_query(
    frame: &Frame,
    create: &CreateView,
    sql: &str,
) -> Result<ViewQuery, Error> {
    let CreateView { columns, query, query_bytes, .. } = create;
    let frame = &frame.for_definition();
    let image = &frame.snapshot.image;
    let (mut bound, relation_starts) =
        plan_query::bind_defining_query(frame, query, Vec::new()).await?;
    if !bound.parameters.is_empty() {
        return Err(Error::of("42P02", "a view cannot have parameters"));
    }
    // The view must depend neither on the time zone and date order of its readers, nor on their search path.
    let literals =
        plan_query::query_literals(frame, Box::new(Query::clone(query)), Vec::new()).await?;
    let text = ViewText::new(sql, query_bytes.clone(), query)?.with_literals(&literals)?;
    let text = text.with_items(|named| {
        let schema =
            named.schema.as_deref().or_else(|| frame.path.schema_of(image, &named.name))?;
        relation_starts.contains(&named.start).then(|| view_query::full_name(schema, &named.name))
    });
    let text = frame.user_types().qualify(&text, &view_query::parse_query(&text)?)?;
    let text = view_query::qualify_literals(image, &frame.path, &text)?;
    match_catalog_columns(&view_query::parse_query(&text)?, columns, &mut bound.output);
    if !bound.lost_domains.is_empty() {
        frame.warn(hypertide_sql::binder::lost_domain_warning("a new column"));
    }
    let columns = column_names(&bound.output, columns)?.into_iter().zip(&bound.output);
    let columns = columns.enumerate().map(|(at, (name, column))| {
        let domain_oid = bound.domains.get(&at).map(|own| own.oid);
        let (type_oid, type_modifier) = (column.pg_type.oid, column.pg_type.modifier);
        match catalog().type_entry(type_oid).filter(|entry| entry.kind == 'p') {
            Some(entry) => Err(Error::of(
                "42P16",
                format_args!("column \"{name}\" has pseudo-type {}", entry.title),
            )),
            None => Ok(ViewColumn { name, type_oid, type_modifier, domain_oid }),
        }
    });
    let columns = columns.collect::<Result<_, _>>()?;
    // A query that cannot be planned is refused now, not at its first use.
    plan_query::plan_bound(frame, bound, &[]).await?;
    Ok(ViewQuery {
        sources: view_query::sources(&image.catalog, &text)?,
        text,
        columns,
        options: create.options.iter().copied().collect(),
    })
}

/// Returns the change that renames a view.
pub(super) fn rename(relation: Relation<'_>, to: &str) -> Result<RelationChange, Error> {
    match relation {
        Relation::View(view) => Ok(RelationChange::RenameView { view: view.id, to: to.to_owned() }),
        other => Err(Error::wrong_kind(other.name(), "view")),
    }
}

/// Returns the change that turns options of a view on or off.
pub(super) fn set_options(
    relation: Relation<'_>,
    options: &[(ViewOption, bool)],
) -> Result<RelationChange, Error> {
    let (Relation::View(view), "view") = (relation, relation.kind()) else {
        return Err(Error::wrong_kind(relation.name(), "view"));
    };
    let mut query = view.query.clone();
    for &(option, is_on) in options {
        _ = if is_on { query.options.insert(option) } else { query.options.remove(&option) };
    }
    Ok(RelationChange::CreateView { header: view.header.clone(), query, or_replace: true })
}
