//! The queries of views that users define, after changes of the relations that they read.
//!
//! As in PostgreSQL, a view keeps its meaning when a relation or a column is renamed, and when a column is added. The stored
//! text does not change. Its items in FROM are replaced when it is read:
//!
//! ```text
//! stored                        SELECT * FROM public.t
//! t is renamed to u             SELECT * FROM public.u AS t
//! a is renamed to b, c added    SELECT * FROM (SELECT b AS a FROM public.u) AS t
//! ```

pub mod policy_text;
pub mod warnings;

use hypertide_meta::{
    Image,
    catalog::{AnyView, Catalog, Relation, TEMP_SCHEMA, ViewSource},
};
use hypertide_proto::{ids::TableId, row_security::ViewOption, schema::ColumnReference};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::schema::ViewDefinition,
    functions::quote_identifier,
    parser::{
        definition::{
            portable_text::relation_literals,
            user_type::replace_spans,
            view_text::{NamedRelation, ViewText},
        },
        limits::check_expressions,
        one_statement, regclass, unsupported_statement,
    },
    quoting::standard_literal,
};
use sqlparser::{
    ast::{Query, Statement as Ast},
    tokenizer::Span,
};

use super::{
    chunk_relations::ChunkRelation, pg_catalog::dump::store_in_name, search_path::SearchPath,
};

/// Finds a relation by its schema, if there is one, and its name.
type RelationLookup<'a, 'f> = dyn Fn(Option<&str>, &str) -> Option<Relation<'a>> + 'f;

/// Defines a view for the binder.
pub fn definition<'a>(
    catalog: &Catalog,
    view: impl Into<AnyView<'a>>,
) -> Result<ViewDefinition, Error> {
    let view: AnyView<'_> = view.into();
    let columns = view.query.columns.iter().map(|column| column.name.clone()).collect();
    let is_barrier = view.query.options.contains(&ViewOption::Barrier);
    Ok(ViewDefinition {
        is_barrier,
        ..definition_of_text(view.relation.schema(), columns, &current_text(catalog, view))?
    })
}

/// Defines a view by the text of its query.
pub fn definition_of_text(
    schema: &str,
    columns: Vec<String>,
    text: &str,
) -> Result<ViewDefinition, Error> {
    let query = parse_query(text)?;
    let expressions = check_expressions(&Ast::Query(Box::new(query.clone())))?;
    Ok(ViewDefinition { schema: schema.to_owned(), columns, query, expressions, is_barrier: false })
}

/// Returns a text that has the meaning of the view's query in this catalog.
pub fn current_text<'a>(catalog: &Catalog, view: impl Into<AnyView<'a>>) -> String {
    let view: AnyView<'_> = view.into();
    // A text that this version cannot parse is shown as it is. Statements that need it report the error.
    let Ok(text) = analyse(&view.query.text) else { return view.query.text.clone() };
    let text = text.with_items(|named| {
        let is_named = |source: &&ViewSource| {
            named.schema.as_ref() == Some(&source.schema) && named.name == source.name
        };
        let source = view.query.sources.iter().find(is_named)?;
        let relation =
            catalog.relation(source.relation).expect("the catalog keeps the sources of views");
        changed_item(&text, named, source, relation)
    });
    if view.query.sources.iter().all(|source| catalog.sequence(source.relation).is_none()) {
        return text;
    }
    let find = |schema: Option<&str>, name: &str| {
        let mut sources = view.query.sources.iter();
        catalog
            .relation(
                sources
                    .find(|own| Some(own.schema.as_str()) == schema && own.name == name)?
                    .relation,
            )
            .filter(|own| matches!(own, Relation::Sequence(_)))
    };
    write_literals(&text, &find).unwrap_or(text)
}

/// Returns true if [`current_text`] needs aliases or subqueries to show a source as it was.
pub(crate) fn has_former_names(catalog: &Catalog, view: AnyView<'_>) -> bool {
    let Ok(text) = analyse(&view.query.text) else { return false };
    view.query.sources.iter().any(|source| match catalog.relation(source.relation) {
        None | Some(Relation::Sequence(_)) => false,
        Some(own) => {
            own.name() != source.name || columns_read(&text, &source.name, own) != source.columns
        }
    })
}

/// Adds their schemas to the relations in the literals of a new view, as in `nextval('s')` and `'t'::regclass`.
pub fn qualify_literals(image: &Image, path: &SearchPath, text: &str) -> Result<String, Error> {
    write_literals(text, &|schema, name| {
        image.catalog.relation_named(schema.or_else(|| path.schema_of(image, name))?, name)
    })
}

/// Gives each literal that names a relation the present full name of that.
fn write_literals(text: &str, find: &RelationLookup<'_, '_>) -> Result<String, Error> {
    let edits = quoted_relations(text, find)?
        .into_iter()
        .map(|(span, own)| (span, standard_literal(&full_name(own.schema(), own.name()))));
    Ok(replace_spans(text, edits.collect()))
}

/// Returns the permanent relations that the literals of a text name, with their places.
fn quoted_relations<'a>(
    text: &str,
    find: &RelationLookup<'a, '_>,
) -> Result<Vec<(Span, Relation<'a>)>, Error> {
    let named = relation_literals(text)?.into_iter().filter_map(|(span, name)| {
        let (schema, name) = regclass(&name).ok()?;
        Some((span, find(schema.as_deref(), &name)?))
    });
    Ok(named.filter(|(_, own)| own.schema() != TEMP_SCHEMA).collect())
}

/// Returns the query of a view as if a table had one of its columns twice, so that each reference to that is ambiguous.
/// Returns `None` if the view reads columns of the table without naming them.
pub fn with_ambiguous_column(
    catalog: &Catalog,
    view: AnyView<'_>,
    table: TableId,
    stored: &str,
) -> Result<Option<Query>, Error> {
    let text = analyse(&view.query.text)?;
    let mut query = view.query.clone();
    for source in query.sources.iter_mut().filter(|source| source.relation == table) {
        // No word of a text is empty.
        if text.may_read(&source.name, "") {
            return Ok(None);
        }
        let twin = source.columns.iter().find(|column| column.stored == stored).cloned();
        source.columns.extend(twin);
    }
    parse_query(&current_text(catalog, AnyView { query: &query, ..view })).map(Some)
}

/// Returns the relations that the text of a new view names. All its relations must have schemas.
pub fn sources(catalog: &Catalog, text: &str) -> Result<Vec<ViewSource>, Error> {
    let mut sequences =
        quoted_relations(text, &|schema, name| catalog.relation_named(schema?, name))?;
    sequences.retain(|(_, own)| matches!(own, Relation::Sequence(_)));
    let text = analyse(text)?;
    // A policy may drop a chunk at any time, and a restore gives it another name.
    let mut names = text.relations.iter();
    let chunk =
        names.find_map(|named| ChunkRelation::named(catalog, named.schema.as_ref()?, &named.name));
    if let Some(ChunkRelation { chunk, .. }) = chunk {
        return Err(Error::unsupported(format_args!("a view of chunk \"{}\"", chunk.name)));
    }
    // Only the session of a dump finds a table of partials.
    let partials = text.relations.iter().find(|named| {
        let is_missing = |schema| catalog.relation_named(schema, &named.name).is_none();
        store_in_name(&named.name).is_some() && named.schema.as_deref().is_some_and(is_missing)
    });
    if let Some(named) = partials {
        return Err(Error::unsupported(format_args!("a view of store \"{}\"", named.name)));
    }
    let relations = text.relations.iter();
    let relations =
        relations.filter_map(|named| catalog.relation_named(named.schema.as_deref()?, &named.name));
    let sources =
        relations.chain(sequences.into_iter().map(|(_, own)| own)).map(|relation| ViewSource {
            relation: relation.id(),
            schema: relation.schema().to_owned(),
            name: relation.name().to_owned(),
            columns: columns_read(&text, relation.name(), relation),
        });
    let mut sources: Vec<ViewSource> = sources.collect();
    // A restore gives a store another name, too.
    if let Some(store) =
        sources.iter().find(|source| catalog.cagg_stored_in(source.relation).is_some())
    {
        return Err(Error::unsupported(format_args!("a view of store \"{}\"", store.name)));
    }
    sources.sort_by_key(|source| source.relation);
    sources.dedup();
    Ok(sources)
}

/// Returns a schema and a name in SQL syntax, in quotes where they need them.
pub fn full_name(schema: &str, name: &str) -> String {
    format!("{}.{}", quote_identifier(schema), quote_identifier(name))
}

/// Returns the item of FROM that shows a relation as it was when the view was defined; `None` if the name still does.
pub(super) fn changed_item(
    text: &ViewText<'_>,
    named: &NamedRelation,
    source: &ViewSource,
    relation: Relation<'_>,
) -> Option<String> {
    let mut item = full_name(relation.schema(), relation.name());
    if columns_read(text, &source.name, relation) != source.columns {
        let current = relation.columns();
        let selected = source.columns.iter().map(|old| {
            let new = current.iter().find(|new| new.stored == old.stored);
            let new = new.expect("the catalog keeps the columns that views read");
            match new.name == old.name {
                true => quote_identifier(&new.name).into_owned(),
                false => {
                    format!("{} AS {}", quote_identifier(&new.name), quote_identifier(&old.name))
                }
            }
        });
        item = format!("(SELECT {} FROM {item})", selected.collect::<Vec<_>>().join(", "));
    } else if relation.name() == source.name && relation.schema() == source.schema {
        return None;
    }
    Some(if named.alias.is_some() {
        item
    } else {
        format!("{item} AS {}", quote_identifier(&source.name))
    })
}

/// Returns the columns that a query may read of the relation that it calls `name`.
pub(super) fn columns_read(
    text: &ViewText<'_>,
    name: &str,
    relation: Relation<'_>,
) -> Vec<ColumnReference> {
    relation.columns().into_iter().filter(|column| text.may_read(name, &column.name)).collect()
}

fn analyse(text: &str) -> Result<ViewText<'_>, Error> {
    Ok(ViewText::new(text, 0..text.len(), &parse_query(text)?)?)
}

pub fn parse_query(text: &str) -> Result<Query, Error> {
    match one_statement(text)? {
        Ast::Query(query) => Ok(*query),
        other => Err(unsupported_statement(&other).into()),
    }
}
